//! Appends FIRE frames of a partition's due records.

use std::{sync::Arc, time::Duration};

use common::units::{DueTime, TimestampMs};
use replication::takeover::FIRE_AHEAD_MS_MAX;
use scheduler::{TimerEntry, TimerKey};
use storage::log::{AppendError, Noted};
use tracing::{error, warn};

use super::{FireLoop, Fired, RECORDS_PER_TURN_MAX};
use crate::{
    Partition,
    firing::{
        fire::{self, FIRE_BYTES_MAX, Fire, FireRules},
        fired_ahead::FiredFrame,
    },
    held::hold_cache::HoldError,
    held_log,
};

/// A frame with at least this many records of one millisecond also gets those of the next one. A frame for each millisecond would cost the
/// node and consumers more than its records do.
const WORTH_SHARING: usize = 2;

/// A dropped record counts as so many appended bytes. They limit a turn, and reading the record takes time, too.
const DROPPED_BYTES: usize = 128;

/// The result of firing a partition's due records.
#[derive(Default)]
struct Turn {
    /// Records whose FIRE or CANCEL frames are appended.
    settled: Vec<TimerKey>,
    /// The number of records that may still be delivered.
    tokens: usize,
    /// The number of records that were tried and are still to be fired.
    left: usize,
}

impl FireLoop {
    /// Fires the records of a partition that are due at `up_to` or before: one frame has those that are due now, and others have those that are due later.
    /// Each delivered record uses one of the `tokens`.
    pub(super) fn fire(
        &mut self,
        partition: &Arc<Partition>,
        now: TimestampMs,
        up_to: TimestampMs,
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
        let mut bytes = 0;
        let mut turn = Turn {
            tokens: *tokens,
            ..Turn::default()
        };
        let mut is_stopped = false;
        for due in frames(due, now) {
            match self.write(partition, &due, now, &mut turn) {
                Ok(written) => bytes += written,
                Err(error) => {
                    is_stopped = true;
                    // A log closes when its topic is deleted: its held records end with it. If another node leads, it fires them.
                    let is_over = matches!(error, AppendError::Closed | AppendError::Fenced { .. });
                    let retry = !is_over && !matches!(error, AppendError::Poisoned);
                    if !is_over {
                        warn!(topic = %partition.topic, partition = partition.key.index, %error, retry,
                              records = turn.left, "due records could not be appended");
                    }
                    if retry {
                        self.retry(partition);
                    }
                }
            }
            // Later records must not overtake these.
            if turn.left > 0 {
                break;
            }
        }
        if turn.settled.len() > *tokens - turn.tokens && partition.max_deliveries().is_some() {
            self.dropping.insert(partition.key);
        }
        *tokens = turn.tokens;
        partition.held().empty_hand(&turn.settled);
        match bytes {
            _ if is_stopped => Fired::Later,
            0 => Fired::Nothing,
            bytes => Fired::Appended(bytes),
        }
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
        let last = due.last().map_or(now, |entry| TimestampMs(entry.key.due.0));
        let rules = FireRules {
            zones: &config.zones,
            remembers_ended: config.remembers_ended,
            max_records: turn.tokens,
            wall: now,
            now: now.max(last),
            inbox_read_up_to: partition.inbox_wait().deliverable_up_to(),
            deadline_grace_ms: partition.inbox_wait().deadline_grace_ms(),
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
            left,
            failed,
            ..
        } = fire::build(partition.held(), &mut self.holds, due, rules);
        turn.left += left.len();
        turn.left += self.put_aside(partition, failed);
        if frame.is_none() && own.is_empty() {
            return Ok(0);
        }
        let fire_bytes = frame.as_ref().map_or(0, |frame| frame.header.total_len());
        let bytes = fire_bytes + own.hold_bytes() + dropped.len() * DROPPED_BYTES;
        self.record_bytes = plain_bytes.max(own.hold_bytes()) / (fired.len() + dropped.len());
        let mut dues: Vec<_> = fired.iter().map(|entry| entry.key.due).collect();
        let ahead = dues.last().map_or(0, |last| last.0 - now.0);
        // The next leader withholds the end of the log only for this long.
        assert!(
            ahead <= FIRE_AHEAD_MS_MAX,
            "a record is fired {ahead} ms early"
        );
        let shown_in = (ahead > 0).then(|| Duration::from_millis(ahead.unsigned_abs()));
        let noted = Noted {
            copied: &copied,
            shown_in,
            // Very late records get the time of their delivery as timestamp, which is not smaller.
            oldest: dues.first().map(|first| first.0),
        };
        let appended = if own.hold_bytes() > 0 && self.handle.reserve().is_nearly_used(now) {
            Err(AppendError::StorageFull)
        } else {
            partition.append_fire(own, frame.zip(Some(noted)), now)
        };
        let end = match appended {
            Ok(appended) => appended.committed_at,
            Err(error) => {
                turn.left += fired.len() + dropped.len();
                return Err(error);
            }
        };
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
        let frame = FiredFrame {
            partition: Arc::clone(partition),
            end,
            dues,
        };
        if shown_in.is_some() {
            self.show.show(frame);
        } else {
            // A turn may take a millisecond.
            let by_disk = last.0 + 1 >= now.0;
            self.await_commit(frame, by_disk);
        }
        Ok(bytes)
    }

    /// Handles records that cannot be read. If the disk may return them soon, they are tried again; their number is returned. The others are set
    /// aside.
    fn put_aside(
        &mut self,
        partition: &Arc<Partition>,
        failed: Vec<(TimerEntry, HoldError)>,
    ) -> usize {
        let mut left = 0;
        for (entry, error) in failed {
            if error.is_passing() {
                warn!(topic = %partition.topic, partition = partition.key.index,
                      schedule_id = entry.key.id.0, %error, "a held record cannot be read now");
                left += 1;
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
        left
    }
}

/// Groups records by frame. The first frame has all records that are due now. The others have the records of one millisecond, since consumers get a
/// frame when its last record is due. If there are many records, a frame has those of two milliseconds, and begins with an even one in all partitions:
/// a consumer of several partitions wakes up once.
fn frames(due: Vec<TimerEntry>, now: TimestampMs) -> Vec<Vec<TimerEntry>> {
    let mut frames: Vec<Vec<TimerEntry>> = Vec::new();
    for entry in due {
        let at = entry.key.due.0;
        let fits = frames.last().and_then(|frame| {
            let first = frame.first()?.key.due.0.max(now.0);
            let is_next = at == first + 1 && first > now.0 && first % 2 == 0;
            Some(at <= first || is_next && frame.len() >= WORTH_SHARING)
        });
        match frames.last_mut() {
            Some(frame) if fits == Some(true) => frame.push(entry),
            _ => frames.push(vec![entry]),
        }
    }
    frames
}

#[cfg(test)]
mod tests {
    use common::units::{DueTime, Offset, ScheduleId};
    use scheduler::{HoldPlace, TimerKey};

    use super::*;

    fn entry(due: i64) -> TimerEntry {
        TimerEntry {
            key: TimerKey {
                due: DueTime(due),
                id: ScheduleId(0),
            },
            place: HoldPlace {
                hold: Offset(0),
                index: 0,
                moved: false,
                bytes: 0,
            },
        }
    }

    fn sizes(dues: &[i64], now: i64) -> Vec<usize> {
        let due = dues.iter().copied().map(entry).collect();
        frames(due, TimestampMs(now)).iter().map(Vec::len).collect()
    }

    #[test]
    fn due_records_share_a_frame_and_later_ones_are_grouped_by_time() {
        assert_eq!(sizes(&[], 10), [0usize; 0]);
        assert_eq!(sizes(&[1, 5, 10, 11, 11, 13, 14], 10), [3, 2, 1, 1]);
        assert_eq!(sizes(&[12, 13, 14, 14, 15, 15, 16], 10), [1, 1, 4, 1]);
        assert_eq!(
            sizes(&[11, 11, 12, 12], 10),
            [2, 2],
            "others pair 12 and 13"
        );
    }
}
