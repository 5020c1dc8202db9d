//! Expires the offsets of groups. Source: Apache Kafka, `OffsetMetadataManager`.
//!
//! Unlike in Kafka, a group that reads a topic with held records must first have had a chance to read them. Its `offsets.retention.minutes` begin
//! when a check finds an unread record, and not before the records are due that are held then. That time is stored with the offsets. So records
//! that are held later do not keep an abandoned group, and a new coordinator knows the time.

use std::collections::{HashMap, HashSet};

use common::units::{DueTime, TimestampMs, TopicId};

use super::{Decision, GroupShard};
use crate::{
    Decided, KeyValue, Now,
    group::{
        classic::State,
        record::{self, LastDue, OffsetValue},
    },
};

/// A batch of a check ends with the record that reaches this size.
const BATCH_BYTES: usize = 512 << 10;
/// Marks an offset whose group has read all records, and whose topic has held some; a replica that began empty does not know that. No idle period
/// has this number.
const AWAITS_RECORD: LastDue = LastDue {
    idle_period: i64::MIN,
    due_ms: 0,
};

/// The latest due time of a topic's records.
#[derive(Clone, Copy, Debug)]
pub struct LatestDueTime {
    /// The id of the topic.
    pub id: TopicId,
    /// The time; 0 if the topic has never held a record.
    pub due: DueTime,
}

/// A committed offset, without its group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Position {
    /// The name of the topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

/// The latest due times of topics.
#[derive(Clone, Debug)]
pub struct DueTimes {
    /// When the leaders of the partitions were asked.
    pub asked: TimestampMs,
    /// The topics of which all leaders have answered.
    pub topics: HashMap<String, LatestDueTime>,
    /// The positions behind which a record is known to lie.
    pub unread: HashSet<Position>,
    /// The time that does not count for retention, because the cluster was being restored.
    pub paused_ms: i64,
}

/// When Kafka's retention time of a group's offsets begins.
enum KeptSince {
    /// When the last member left the group, or when the offset was committed, if that was later. `period` is different each time that the
    /// group becomes empty, and the same for a new coordinator.
    Empty { since_ms: i64, period: i64 },
    /// When the offset was committed. Offsets of the topics that the group is subscribed to do not expire.
    Commit { subscribed: HashSet<String> },
}

/// An offset that no member reads from.
struct Idle<'a> {
    topic: &'a String,
    partition: i32,
    value: &'a OffsetValue,
    since_ms: i64,
    period: i64,
}

impl Idle<'_> {
    /// Returns the due time that an earlier check has found for this period.
    fn last_found_due_time(&self) -> Option<i64> {
        let last = self.value.last_due;
        last.filter(|last| last.idle_period == self.period)
            .map(|last| last.due_ms)
    }

    fn awaits_record(&self) -> bool {
        self.value.last_due == Some(AWAITS_RECORD)
    }

    fn position(&self) -> Position {
        Position {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: self.value.offset,
        }
    }
}

/// Returns the time before which the retention of a group's idle offsets does not begin; 0 if there is none. Returns `None` while that time is
/// not known, or the group has nothing to read yet. A group that returns for one record needs all of its offsets, so they share the time.
fn last_due_ms(idle: &[Idle<'_>], due_times: &DueTimes) -> Option<i64> {
    let stored = idle.iter().filter_map(Idle::last_found_due_time).max();
    let new = || {
        idle.iter()
            .filter(|idle| idle.last_found_due_time().is_none())
    };
    let mut answered = 0;
    for idle in new() {
        answered = answered.max(due_times.topics.get(idle.topic)?.due.0);
    }
    if answered == 0 && !new().any(Idle::awaits_record) {
        return Some(stored.unwrap_or(0));
    }
    let has_unread = new().any(|idle| due_times.unread.contains(&idle.position()));
    has_unread.then(|| answered.max(due_times.asked.0).max(stored.unwrap_or(0)))
}

impl GroupShard {
    /// Returns the offsets about which [`Self::expire`] needs answers.
    pub fn positions_without_due_time(&self) -> HashSet<Position> {
        let mut positions = HashSet::new();
        for (id, kept) in self.expiring_groups() {
            let idle = self.idle_offsets(id, &kept).into_iter();
            positions.extend(
                idle.filter(|idle| idle.last_found_due_time().is_none())
                    .map(|idle| idle.position()),
            );
        }
        positions
    }

    /// Stores due times, and removes expired offsets and the groups that are empty without them. The reply is false if more is left to do.
    pub fn expire(&mut self, due_times: &DueTimes, now: Now) -> Decision<bool> {
        let mut records = Vec::new();
        for (id, kept) in self.expiring_groups() {
            let expired = self.expire_offsets((id, &kept), due_times, now.wall, &mut records);
            let has_offsets = self.offsets.partitions(id).count() > expired
                || self.transactional_offsets.has_group(id);
            if !has_offsets {
                records.extend(self.removal_if_empty(id));
            }
        }
        let (all, mut bytes) = (records.len(), 0);
        records.retain(|record| {
            let has_space = bytes < BATCH_BYTES;
            bytes += record.key.len() + record.value.as_ref().map_or(0, bytes::Bytes::len);
            has_space
        });
        self.count_expired(&records);
        let is_done = records.len() == all;
        Decided::write(records, is_done)
    }

    /// Returns the groups whose offsets can expire.
    fn expiring_groups(&self) -> impl Iterator<Item = (&String, KeptSince)> {
        let classic = self.groups.iter().filter_map(|(id, group)| {
            let kept = match (&group.protocol_type, group.state) {
                (None, _) => KeptSince::Commit {
                    subscribed: HashSet::new(),
                },
                (Some(_), State::Empty) => KeptSince::Empty {
                    since_ms: group.since.0,
                    period: group.since.0,
                },
                (Some(_), State::Stable) => KeptSince::Commit {
                    subscribed: group.subscribed()?,
                },
                (Some(_), _) => return None,
            };
            Some((id, kept))
        });
        let consumers = self.consumers.iter().map(|(id, group)| {
            if group.is_empty() {
                let (since_ms, period) = (group.empty_since.0, group.epoch.into());
                return (id, KeptSince::Empty { since_ms, period });
            }
            let topics = self.offsets.of(id).map(|(topic, _)| topic);
            let subscribed = topics.filter(|topic| group.reads(topic)).cloned().collect();
            (id, KeptSince::Commit { subscribed })
        });
        classic.chain(consumers)
    }

    fn idle_offsets(&self, id: &str, kept: &KeptSince) -> Vec<Idle<'_>> {
        let mut idle = Vec::new();
        for (topic, of_topic) in self.offsets.of(id) {
            for (partition, value) in of_topic {
                let (since_ms, period) = match kept {
                    KeptSince::Empty { since_ms, period } => {
                        (value.committed_ms.max(*since_ms), *period)
                    }
                    KeptSince::Commit { subscribed } if subscribed.contains(topic) => break,
                    KeptSince::Commit { .. } => (value.committed_ms, value.committed_ms),
                };
                idle.push(Idle {
                    topic,
                    partition: *partition,
                    value,
                    since_ms,
                    period,
                });
            }
        }
        idle
    }

    /// Adds the changes of a group's offsets. Returns the number of those that have expired.
    fn expire_offsets(
        &self,
        (id, kept): (&str, &KeptSince),
        due_times: &DueTimes,
        now: TimestampMs,
        records: &mut Vec<KeyValue>,
    ) -> usize {
        let retention_ms = (self.config().offsets_retention_ms).saturating_add(due_times.paused_ms);
        let idle = self.idle_offsets(id, kept);
        let due_ms = last_due_ms(&idle, due_times);
        let mut expired = 0;
        // A record for an offset would replace the one that an open transaction commits.
        for idle in idle
            .iter()
            .filter(|idle| !self.is_unstable(id, idle.topic, idle.partition))
        {
            let Idle {
                topic,
                partition,
                value,
                since_ms,
                period,
            } = *idle;
            let until = match value.expires_ms {
                set @ 0.. => set,
                _ => due_ms.map_or(i64::MAX, |due_ms| {
                    since_ms.max(due_ms).saturating_add(retention_ms)
                }),
            };
            if now.0 >= until {
                records.push(record::offset(id, topic, partition, None));
                expired += 1;
                continue;
            }
            // The group may have held records between the question and its last commit.
            let is_new = idle.last_found_due_time().is_none() && since_ms < due_times.asked.0;
            let Some(answer) = due_times.topics.get(topic).filter(|_| is_new) else {
                continue;
            };
            let last_due = match due_ms {
                None if answer.due.0 > 0 && !idle.awaits_record() => Some(AWAITS_RECORD),
                None | Some(0) => None,
                Some(due_ms) => Some(LastDue {
                    idle_period: period,
                    due_ms,
                }),
            };
            if last_due.is_some() {
                let value = OffsetValue {
                    topic_id: value.topic_id.or(Some(answer.id)),
                    last_due,
                    ..value.clone()
                };
                records.push(record::offset(id, topic, partition, Some(&value)));
            }
        }
        expired
    }

    /// Returns the records that remove a group, if it has no members.
    fn removal_if_empty(&self, id: &str) -> Vec<KeyValue> {
        match (self.groups.get(id), self.consumers.get(id)) {
            (Some(group), _) if group.state == State::Empty && group.size() == 0 => {
                vec![record::group(id, None)]
            }
            (_, Some(group)) if group.is_empty() => group.removal(),
            _ => Vec::new(),
        }
    }
}
