//! Lets the debug level follow a held record by its schedule id.

use scheduler::TimerEntry;
use tracing::{Level, debug, enabled};

/// Logs what an append does to held records of a partition. Without the debug level, it does not look at them.
pub(crate) fn log(topic: &str, partition: i32, records: &[TimerEntry], change: &str) {
    if enabled!(Level::DEBUG) {
        for TimerEntry { key, .. } in records {
            debug!(
                topic,
                partition,
                schedule_id = key.id.0,
                due = key.due.0,
                "record {change}"
            );
        }
    }
}
