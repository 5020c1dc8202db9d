//! Decides what the headers of a produced record ask for. These functions change nothing, so a record that they refuse can be set aside.

use bytes::Bytes;
use storage::{batch::BatchHeader, record::RecordRef};

use super::timing::{self, Timing};
use crate::{
    partitioner::partition_for_key,
    record_headers::{CANCEL, Cancelled, ChronosHeaders, HeaderRefused, SCHEDULE_KEY},
    records::RecordRules,
};

/// The number of a batch's cancels whose schedules are sought in all partitions, and the most whose schedules are sought at all.
const SOUGHT_EVERYWHERE: usize = 8;
const SOUGHT_MAX: usize = 1_000;

/// The effect of a produced record.
pub(super) enum Command<'a> {
    /// The record is delivered, and replaces the held record with this schedule key.
    Deliver(Timing, Option<&'a [u8]>),
    /// The record cancels a held one, and is not stored.
    Cancel(Cancelled<'a>),
}

/// A cancel by key whose recurring schedule may be in another partition, because its producer has another partitioner or record key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MisplacedCancel {
    /// The schedule key.
    pub key: Bytes,
    /// The only partition to search; `None` for all.
    pub expected: Option<usize>,
}

impl MisplacedCancel {
    /// Returns the search for a cancel, if `earlier` ones of its batch are sought. A few are enough to find a producer with other record keys, so
    /// later ones are sought only in the partition of their record key.
    pub(super) fn of(
        record: &RecordRef<'_>,
        key: &Bytes,
        earlier: usize,
        rules: &RecordRules,
    ) -> Option<Self> {
        let (index, count) = rules.schedules.as_ref()?.checked_partition?;
        let expected = match earlier {
            ..SOUGHT_EVERYWHERE => None,
            SOUGHT_MAX.. => return None,
            _ => Some(partition_for_key(record.key()?, count)),
        };
        (count > 1 && expected != Some(index)).then(|| Self {
            key: key.clone(),
            expected,
        })
    }
}

/// Returns the headers of a record as they count in its topic.
pub(super) fn acting<'a>(sent: &ChronosHeaders<'a>, rules: &RecordRules) -> ChronosHeaders<'a> {
    if rules.headers.obeys_copies || !sent.has_reserved {
        return sent.with_key_of(rules.headers);
    }
    sent.without_copied_times().with_key_of(rules.headers)
}

/// Returns the effect of a record with these [acting] headers.
pub(super) fn of<'a>(
    record: &RecordRef<'_>,
    parsed: &ChronosHeaders<'a>,
    batch: &BatchHeader,
    rules: &RecordRules,
) -> Result<Command<'a>, HeaderRefused> {
    let schedules = rules.schedules.as_ref();
    parsed.check_names()?;
    parsed.message_id()?;
    // An abort could not undo the effect of these headers on other held records.
    let refuse_in_transaction = |header: &str| {
        if batch.is_transactional() {
            let why = format!("{header} is not possible in a transaction");
            return Err(HeaderRefused::Malformed(why));
        }
        Ok(())
    };
    if let Some(cancelled) = parsed.cancelled()? {
        refuse_in_transaction(CANCEL)?;
        let elsewhere = schedules.and_then(|schedules| schedules.held_elsewhere.as_ref());
        if let (Cancelled::Key(key), Some(elsewhere)) = (cancelled, elsewhere)
            && let Some(partition) = elsewhere.get(key)
        {
            return Err(HeaderRefused::Malformed(format!(
                "header {CANCEL} would cancel nothing here: the schedule of its key is in partition {partition}; send the record key of the schedule, with Java's partitioner (librdkafka: partitioner=murmur2_random)"
            )));
        }
        return Ok(Command::Cancel(cancelled));
    }
    let timing = timing::of(record, parsed, batch, rules)?;
    parsed.check_units()?;
    // A copied schedule key acts only beside a new time or rule.
    let is_plain_copy = !rules.headers.obeys_copies
        && matches!(timing, Timing::Now)
        && !parsed.has_time()
        && parsed.has_copied_key();
    let key = parsed.schedule_key()?.filter(|_| !is_plain_copy);
    if key.is_some() {
        refuse_in_transaction(SCHEDULE_KEY)?;
    }
    Ok(Command::Deliver(timing, key))
}
