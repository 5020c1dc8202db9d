//! Finds out whether records were fired or cancelled, from the FIRE and CANCEL frames behind their HOLD frames.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use common::units::{Offset, ScheduleId};
use storage::{
    batch::BatchHeader,
    frame::{CancelAction, CancelFrame, EXPIRED},
    log::{Log, ReadError},
};

use super::{
    change_request::{Change, Outcome},
    frames::{fired_key, fired_records},
};

/// How records were settled.
#[derive(Debug, Default)]
pub struct Settled {
    /// The outcome of each record that was found to be settled.
    pub outcomes: BTreeMap<ScheduleId, Outcome>,
    /// The records that were dropped, because they had missed their deadlines.
    pub expired: BTreeSet<ScheduleId>,
    /// The log end that must be committed before a client gets the outcomes.
    pub committed_at: Offset,
}

/// Searches the log for the frames that settled these records: CANCEL frames and, if `fires` is true, FIRE frames. The log is read once for
/// all records, until the last of them is found. If the request with `request_id` already made this change to a record, the outcome is
/// [`Outcome::Done`], whatever happened later. An empty `request_id` matches no request.
pub fn find(
    log: &Log,
    mut sought: BTreeSet<ScheduleId>,
    fires: bool,
    change: Change,
    request_id: &[u8],
) -> Result<Settled, ReadError> {
    let mut settled = Settled::default();
    let Some(first) = sought.first().copied() else {
        return Ok(settled);
    };
    let may_settle =
        |header: &BatchHeader| (fires && header.is_fire()) || CancelFrame::may_be(header);
    log.scan_special_where(Offset(first.0), &may_settle, &mut |frame| {
        let before = sought.len();
        if frame.header.is_fire() {
            let records = fired_records(&frame).into_iter().flatten().flatten();
            for (delta, record) in (0i64..).zip(records) {
                if let Some(key) = fired_key(&record)
                    && sought.remove(&key.id)
                {
                    let at = Offset(frame.header.base_offset + delta);
                    settled.outcomes.insert(key.id, Outcome::AlreadyFired(at));
                }
            }
        } else if let Ok(Some(cancel)) = CancelFrame::parse(&frame) {
            let is_repeated = !request_id.is_empty() && cancel.request_id == request_id;
            for entry in cancel.entries {
                let outcome = match entry.action {
                    action if is_repeated && change.is(action) => Outcome::Done,
                    CancelAction::Cancelled | CancelAction::Replaced => Outcome::NotFound,
                    // A rescheduled record is still held.
                    CancelAction::Rescheduled(_) => continue,
                };
                if sought.remove(&entry.id) {
                    settled.outcomes.insert(entry.id, outcome);
                    if cancel.request_id == EXPIRED && entry.action == CancelAction::Cancelled {
                        settled.expired.insert(entry.id);
                    }
                }
            }
        }
        if sought.len() < before {
            settled.committed_at = Offset(frame.header.last_offset() + 1);
        }
        if sought.is_empty() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })?;
    Ok(settled)
}
