//! The progress of a job, as the node stores it. **This is a disk format.**

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::job::request::{Outcome, Redrive};

/// The stored offset of the last record if there is none to look for.
const NO_OFFSET: i64 = -1;

/// The progress of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct State {
    /// The cluster of the inbox.
    pub(super) cluster_id: String,
    /// Nil if that cluster has no topic ids.
    pub(super) inbox_id: Uuid,
    pub(super) topic_id: String,
    /// The creation time of the last job.
    pub(super) job_created_ms: i64,
    /// The option with which the progress has begun.
    pub(super) start: i64,
    pub(super) dead_letters: u64,
    /// Whether a job has had `--back`.
    pub(super) goes_back: bool,
    /// Records that were due before this time are dropped.
    pub(super) drops_before: Option<i64>,
    /// The ends of the partitions at that time. No later record is dropped.
    pub(super) drops_below: BTreeMap<i32, i64>,
    /// Records that were due before this time are delivered at once. Later ones wait for their cancels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) delivers_before: Option<i64>,
    pub(super) partitions: Vec<Partition>,
    /// The dead letters below this offset have a verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) redriven_below: Option<i64>,
    /// The time from which the dead letters behind that offset may have been sent; `None` if none was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) redriven_since: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) redrive: Option<Redrive>,
    /// The outcome of the last request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) outcome: Option<Outcome>,
}

/// The progress in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Partition {
    pub(super) mark: Mark,
    /// The time from which records behind the mark may have been sent; `None` if none was.
    pub(super) sent_since: Option<i64>,
    /// Earlier values of both, for a log that loses its end. The oldest comes first.
    pub(super) earlier: Vec<EarlierMark>,
}

/// A mark to which a partition can go back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(Mark, i64)", into = "(Mark, i64)")]
pub(super) struct EarlierMark {
    pub(super) mark: Mark,
    /// The time from which records behind the mark may have been sent.
    pub(super) sent_since: i64,
}

impl From<(Mark, i64)> for EarlierMark {
    fn from((mark, sent_since): (Mark, i64)) -> Self {
        Self { mark, sent_since }
    }
}

impl From<EarlierMark> for (Mark, i64) {
    fn from(earlier: EarlierMark) -> Self {
        (earlier.mark, earlier.sent_since)
    }
}

/// A position in the inbox, and the position of our log that has everything before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    /// The first offset that is not pulled.
    pub(super) next: i64,
    /// The last pulled record. Without one, this has the time and the leader epoch of the start, and the offset before it, or [`NO_OFFSET`] without an epoch.
    pub(super) last: Origin,
    /// Where our log ended with that record; `None` if that is not known.
    pub(super) own: Option<OwnEnd>,
}

/// An end of our log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(i32, i64)", into = "(i32, i64)")]
pub(super) struct OwnEnd {
    pub(super) leader_epoch: i32,
    pub(super) offset: i64,
}

impl From<(i32, i64)> for OwnEnd {
    fn from((leader_epoch, offset): (i32, i64)) -> Self {
        Self {
            leader_epoch,
            offset,
        }
    }
}

impl From<OwnEnd> for (i32, i64) {
    fn from(end: OwnEnd) -> Self {
        (end.leader_epoch, end.offset)
    }
}

/// Tells a record from others that its partition has had at the same offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) offset: i64,
    pub(super) epoch: Option<i32>,
    pub(super) timestamp: i64,
}

impl State {
    /// Returns whether a topic with the inbox's name is the inbox. A restored cluster keeps its topic ids, and an upgraded one can gain them.
    pub(super) fn is_inbox(&self, cluster_id: &str, id: Uuid) -> bool {
        if id.is_nil() || self.inbox_id.is_nil() {
            cluster_id == self.cluster_id
        } else {
            id == self.inbox_id
        }
    }
}

impl Partition {
    pub(super) fn starting_at(next: i64, epoch: Option<i32>, now: i64) -> Self {
        let mark = Mark {
            next,
            last: Origin {
                offset: epoch.map_or(NO_OFFSET, |_| next - 1),
                epoch,
                timestamp: now,
            },
            own: None,
        };
        Self {
            mark,
            sent_since: None,
            earlier: vec![EarlierMark {
                mark,
                sent_since: now,
            }],
        }
    }

    /// Continues at a later offset.
    pub(super) fn move_to(&mut self, next: i64, epoch: Option<i32>, now: i64) {
        // Records behind the stored mark may have been sent before a crash.
        let sent_since = self.sent_since;
        *self = Self {
            sent_since,
            ..Self::starting_at(next, epoch, now)
        };
    }

    /// Notes that our topic is another one, which has no record of the job.
    pub(super) fn forget_own_log(&mut self, now: i64) {
        self.mark.own = None;
        self.sent_since = None;
        self.earlier = vec![EarlierMark {
            mark: self.mark,
            sent_since: now,
        }];
    }
}

impl Mark {
    /// Returns whether a record is not pulled. After a truncation, such records can have lower offsets.
    pub(super) fn lacks(&self, record: Origin) -> bool {
        record.offset >= self.next
            || match record.epoch.zip(self.last.epoch) {
                Some((epoch, last)) => epoch > last,
                None => record.timestamp > self.last.timestamp,
            }
    }

    /// Returns the offset of the last pulled record, or of the one before the start; `None` if there is none to look for.
    pub(super) fn last_offset(&self) -> Option<i64> {
        Some(self.last.offset).filter(|offset| *offset > NO_OFFSET)
    }

    /// Moves the mark behind a record.
    pub(super) fn pass(&mut self, record: Origin) {
        self.next = record.offset + 1;
        self.last = record;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_names_do_not_change() {
        let mark =
            json!({"next": 8, "last": {"offset": 6, "epoch": 1, "timestamp": 5}, "own": [2, 9]});
        let stored = json!({
            "cluster_id": "c", "inbox_id": Uuid::nil(), "topic_id": "t", "job_created_ms": 1, "start": -2, "dead_letters": 3, "goes_back": true,
            "drops_before": 1, "drops_below": {"0": 4}, "partitions": [{"mark": mark, "sent_since": 4, "earlier": [[mark, 4]]}],
        });
        assert_eq!(json!(State::deserialize(&stored).unwrap()), stored);
    }
}
