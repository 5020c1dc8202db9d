//! Appends FIRE frames of a partition's due records.

use std::sync::Arc;

use common::units::{DueTime, TimestampMs};
use scheduler::{TimerEntry, TimerKey};
use storage::log::{AppendError, Noted};
use tracing::{error, warn};

use super::{FireLoop, Fired, RECORDS_PER_TURN_MAX, events::FiredFrame};
use crate::{
    Partition,
    firing::fire::{self, FIRE_BYTES_MAX, Fire, FireRules},
    held::hold_cache::HoldError,
    held_log,
};

/// A dropped record counts as so many appended bytes. They limit a turn, and reading the record takes time, too.
const DROPPED_BYTES: usize = 128;

/// The result of firing a partition's due records.
#[derive(Default)]
struct Turn {
    /// Records whose FIRE or CANCEL frames are appended.
    settled: Vec<TimerKey>,
    /// The number of records that may still be delivered.
    tokens: usize,
}

impl FireLoop {
    /// Fires as many due records of a partition as fit into a frame. Each delivered record uses one of the `tokens`.
    pub(super) fn fire(
        &mut self,
        partition: &Arc<Partition>,
        now: TimestampMs,
        tokens: &mut usize,
    ) -> Fired {
        // One record more than fits, so that frames are full.
        let fit = FIRE_BYTES_MAX / self.record_bytes.max(1) + 1;
        // Dropped records use no tokens. After some, more are likely to follow.
        let wanted = if self.dropping.remove(&partition.key) {
            fit
        } else {
            fit.min(*tokens)
        };
        let up_to = TimestampMs(now.0.min(partition.inbox_wait().deliverable_up_to().0));
        let due = match partition
            .held()
            .pop_due(up_to, wanted.min(RECORDS_PER_TURN_MAX))
        {
            Ok(due) => due,
            Err(error) => {
                self.retry_after(partition, &error);
                return Fired::Later;
            }
        };
        let mut turn = Turn {
            tokens: *tokens,
            ..Turn::default()
        };
        let fired = match self.write(partition, &due, now, &mut turn) {
            Ok(0) => Fired::Nothing,
            Ok(bytes) => Fired::Appended(bytes),
            Err(error) => {
                // A log closes when its topic is deleted: its held records end with it. If another node leads, it fires them.
                let is_over = matches!(error, AppendError::Closed | AppendError::Fenced { .. });
                let retry = !is_over && !matches!(error, AppendError::Poisoned);
                if !is_over {
                    warn!(topic = %partition.topic, partition = partition.key.index, %error, retry,
                          records = due.len(), "due records could not be appended");
                }
                if retry {
                    self.retry(partition);
                }
                Fired::Later
            }
        };
        if turn.settled.len() > *tokens - turn.tokens && partition.max_deliveries().is_some() {
            self.dropping.insert(partition.key);
        }
        *tokens = turn.tokens;
        partition.held().empty_hand(&turn.settled);
        fired
    }

    /// Appends a FIRE frame of these records, as far as they fit and can be read. Returns its size.
    fn write(
        &mut self,
        partition: &Arc<Partition>,
        due: &[TimerEntry],
        now: TimestampMs,
        turn: &mut Turn,
    ) -> Result<usize, AppendError> {
        let config = partition.config();
        let rules = FireRules {
            zones: &config.zones,
            remembers_ended: config.remembers_ended,
            max_records: turn.tokens,
            now,
            inbox_read_up_to: partition.inbox_wait().deliverable_up_to(),
            log_append_time: config.log_append_time,
            codec: config.codec,
        };
        let Fire {
            frame,
            own,
            dropped,
            expired,
            missed,
            copied,
            plain_bytes,
            fired,
            failed,
            ..
        } = fire::build(partition.held(), &mut self.holds, due, rules);
        self.put_aside(partition, failed);
        if frame.is_none() && own.is_empty() {
            return Ok(0);
        }
        let fire_bytes = frame.as_ref().map_or(0, |frame| frame.header.total_len());
        let bytes = fire_bytes + own.hold_bytes() + dropped.len() * DROPPED_BYTES;
        self.record_bytes = plain_bytes.max(own.hold_bytes()) / (fired.len() + dropped.len());
        let mut dues: Vec<_> = fired.iter().map(|entry| entry.key.due).collect();
        let noted = Noted {
            copied: &copied,
            // Very late records get the time of their delivery as timestamp, which is not smaller.
            oldest: dues.first().map(|first| first.0),
        };
        let appended = if own.hold_bytes() > 0 && self.handle.reserve().is_nearly_used(now) {
            Err(AppendError::StorageFull)
        } else {
            partition.append_fire(own, frame.zip(Some(noted)), now)
        };
        let end = appended?.committed_at;
        held_log::log(&partition.topic, partition.key.index, &fired, "fired");
        held_log::log(&partition.topic, partition.key.index, &dropped, "dropped");
        turn.tokens -= fired.len();
        turn.settled
            .extend(fired.iter().chain(&dropped).map(|entry| entry.key));
        partition.metrics.dropped(expired, missed);
        if config.max_deliveries.is_some() {
            // The wait for the topic's limit is no lateness.
            for due in &mut dues {
                *due = DueTime(now.0).max(*due);
            }
        }
        self.await_commit(FiredFrame {
            partition: Arc::clone(partition),
            end,
            dues,
        });
        Ok(bytes)
    }

    /// Handles records that cannot be read. If the disk may return them soon, they are tried again. The others are set aside.
    fn put_aside(&mut self, partition: &Arc<Partition>, failed: Vec<(TimerEntry, HoldError)>) {
        for (entry, error) in failed {
            if error.is_passing() {
                warn!(topic = %partition.topic, partition = partition.key.index,
                      schedule_id = entry.key.id.0, %error, "a held record cannot be read now");
                self.retry(partition);
                continue;
            }
            if error.is_bad_sector() {
                self.retry_unreadable(partition);
            }
            // The record is still held, and its HOLD stays in the log.
            error!(topic = %partition.topic, partition = partition.key.index,
                   schedule_id = entry.key.id.0, %error, "a held record cannot be fired");
            partition.log().suspect(entry.place.hold);
            partition.metrics.fire_failed();
            partition.held().set_aside(entry);
        }
    }
}
