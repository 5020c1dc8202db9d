//! The words in which `chronosctl` and the console show the history of a held record.

use crate::{admin::v1 as pb, time::millis};

/// The meaning of a history without events.
pub const NO_EVENTS: &str = "the log has no event for this record; check the topic and the key. Duplicates, records without a due time, and records that were cancelled in their own batch leave no event";

/// Returns the warning for a history whose log is complete only from this time on.
pub fn incomplete_before(time: &str) -> String {
    format!(
        "records that were held before {time} can be missing: retention or compaction has removed that part of the log"
    )
}

/// Returns the kind of an event in lower case, such as `set_aside`.
pub fn name(event: &pb::ScheduleEvent) -> String {
    let name = event.kind().as_str_name();
    name.trim_start_matches("SCHEDULE_EVENT_KIND_")
        .to_lowercase()
}

/// Returns the rest of an event as a text; empty if it has nothing more. `time` formats milliseconds since the epoch.
pub fn detail(event: &pb::ScheduleEvent, time: impl Fn(i64) -> String) -> String {
    let due = event.deliver_time.as_ref().map(|due| millis(Some(due)));
    let parts = [
        due.map(|due| format!("due {}", time(due))),
        event.offset.map(|offset| format!("offset {offset}")),
        (event.missed > 0).then(|| format!("occurrences: {}", event.missed)),
        (!event.request_id.is_empty()).then(|| format!("request {}", event.request_id)),
        (!event.set_aside_reason.is_empty()).then(|| event.set_aside_reason.clone()),
        (event.undecided).then(|| "its transaction is open".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}
