//! Decides what the headers of a produced record ask for. These functions change nothing, so a record that they refuse can be set aside.

use common::record_defaults::{Implied, ImpliedAction, RecordDefaults};
use storage::{batch::BatchHeader, record::RecordRef};

use super::timing::{self, Timing};
use crate::{
    record_headers::{Cancelled, ChronosHeaders, HeaderRefused},
    records::RecordRules,
};

/// The effect of a produced record.
pub(super) enum Command<'a> {
    /// The record is delivered, and replaces the held record with this schedule key.
    Deliver(Timing, Option<&'a [u8]>),
    /// The record cancels a held one, and is not stored.
    Cancel(Cancelled<'a>),
}

/// Returns the headers of a record as they count in its topic.
pub(super) fn acting<'a>(sent: &ChronosHeaders<'a>, rules: &RecordRules) -> ChronosHeaders<'a> {
    if rules.headers.obeys_copies || !sent.has_reserved {
        return sent.with_key_of(rules.headers);
    }
    sent.without_copied_times().with_key_of(rules.headers)
}

/// Returns the commands that the defaults of the topic add to a record with these [acting] headers.
pub(super) fn implied<'r>(
    record: &RecordRef<'r>,
    parsed: &ChronosHeaders<'_>,
    defaults: RecordDefaults,
    rules: &RecordRules,
) -> Implied<'r> {
    let mut implied = defaults.implied(parsed.facts(record));
    // A compacted topic needs the tombstone to delete its key. It is stored at once, and so replaces the held record.
    let is_stored = rules.headers.stores_tombstones || rules.keys_of.is_some();
    if implied.action == ImpliedAction::Cancel && is_stored {
        implied.action = ImpliedAction::None;
    }
    implied
}

/// Returns the effect of a record with these [acting] headers.
pub(super) fn of<'a>(
    record: &RecordRef<'_>,
    parsed: &ChronosHeaders<'a>,
    batch: &BatchHeader,
    rules: &RecordRules,
) -> Result<Command<'a>, HeaderRefused> {
    parsed.check_names()?;
    parsed.message_id()?;
    if let Some(cancelled) = parsed.cancelled()? {
        return Ok(Command::Cancel(cancelled));
    }
    let timing = timing::of(record, parsed, batch, rules)?;
    parsed.check_units()?;
    // A copied schedule key acts only beside a new time or rule.
    let is_plain_copy = !rules.headers.obeys_copies
        && matches!(timing, Timing::Now | Timing::Overdue(_))
        && !parsed.has_time()
        && parsed.has_copied_key();
    let key = parsed.schedule_key()?.filter(|_| !is_plain_copy);
    Ok(Command::Deliver(timing, key))
}
