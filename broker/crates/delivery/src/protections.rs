//! Finds the records that retention must keep for share groups: unfinished ones, and open dead letters.

use std::{collections::BTreeMap, time::Duration};

use common::units::{Offset, PartitionKey, TopicId};
use partition::{Partition, Protection, Protector};
use storage::log::NeededRecords;
use tokio::time::Instant;

use crate::{
    context::DeliveryContext,
    dead_letters::takes_dead_letters,
    group_starts::{GroupStart, WantedGroups},
};

/// While a shard is silent for at most this long, no record expires by its age. So a failover costs no old job.
const SILENCE_MAX: Duration = Duration::from_hours(24);
/// After that, records that only the silent shard could need are kept up to this age.
const UNKNOWN_RETENTION_MS: i64 = 14 * 86_400_000;

/// The first unfinished offsets of the protected groups: by topic, group and partition.
type Starts = BTreeMap<TopicId, BTreeMap<String, BTreeMap<i32, i64>>>;

/// The knowledge about the protected groups that outlasts a silent shard.
#[derive(Debug, Default)]
pub struct KnownStarts {
    starts: Starts,
    silent_since: Option<Instant>,
}

impl KnownStarts {
    /// Takes the responses of the shards. The groups of a silent one keep their last offsets.
    fn update(&mut self, groups: Vec<GroupStart>, is_complete: bool, now: Instant) {
        let mut reported = Starts::new();
        for GroupStart {
            group, key, start, ..
        } in groups
        {
            let of_group = reported
                .entry(key.topic)
                .or_default()
                .entry(group)
                .or_default();
            // A deposed leader of a shard can respond, too.
            let known = of_group.entry(key.index).or_insert(start);
            *known = start.min(*known);
        }
        if is_complete {
            self.starts.clear();
        }
        for (topic, groups) in reported {
            self.starts.entry(topic).or_default().extend(groups);
        }
        self.silent_since = (!is_complete).then(|| self.silent_since.unwrap_or(now));
    }

    /// Returns the protection of all records while a shard is silent. `limits` are those of the node's settings.
    fn of_silent_shard(&self, limits: NeededRecords, now: Instant) -> Option<Protection> {
        let has_lasted = now - self.silent_since? > SILENCE_MAX;
        Some(Protection {
            by: Protector::Unknown,
            records: NeededRecords {
                retention_ms: limits
                    .retention_ms
                    .or(has_lasted.then_some(UNKNOWN_RETENTION_MS)),
                ..limits
            },
        })
    }
}

/// Returns the groups that read a partition, each with its first unfinished offset.
fn readers(starts: &Starts, key: PartitionKey) -> impl Iterator<Item = (Protector, i64)> {
    let groups = starts.get(&key.topic).into_iter().flatten();
    groups.filter_map(move |(group, starts)| {
        // The shard may not know an added partition yet.
        let is_added = key.index > *starts.last_key_value()?.0;
        let start = starts.get(&key.index).copied().or(is_added.then_some(0))?;
        Some((Protector::ShareGroup(group.clone()), start))
    })
}

impl DeliveryContext {
    /// Returns a function that finds the records of a partition that share groups need. That function blocks on the disk.
    pub async fn protections(&self) -> impl Fn(&Partition) -> Vec<Protection> + Send + use<> {
        let (groups, mut is_complete) = self.group_starts(WantedGroups::Protected).await;
        let image = self.store.metadata.image();
        let mut redriven = None;
        if image.topics.values().any(|topic| takes_dead_letters(topic)) {
            let letters = self.store.redriven(None).await;
            is_complete &= letters.is_ok();
            redriven = Some(letters.unwrap_or_default());
        }
        let config = self.config.get().groups.share;
        let limits = NeededRecords {
            from: Offset(0),
            retention_ms: config.retention_ms,
            retention_bytes: config.retention_bytes,
        };
        let mut known = self.known_starts.lock();
        known.update(groups, is_complete, Instant::now());
        let starts = known.starts.clone();
        let of_silent_shard = known.of_silent_shard(limits, Instant::now());
        move |partition| {
            let topic = image.topic_by_id(partition.key.topic);
            let has_letters = topic.is_some_and(|topic| takes_dead_letters(topic));
            let open = redriven.as_ref().filter(|_| has_letters).map(|set| {
                // An unreadable letter counts as open.
                let next = |from| Some(partition.log().next_visible(Offset(from)).ok()??.0);
                let first = set.first_missing(partition.key, partition.offsets().log_start.0, next);
                (Protector::DeadLetters, first)
            });
            let known = readers(&starts, partition.key)
                .chain(open)
                .map(|(by, from)| Protection {
                    by,
                    records: NeededRecords {
                        from: Offset(from),
                        ..limits
                    },
                });
            known.chain(of_silent_shard.clone()).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(index: i32) -> PartitionKey {
        let topic = TopicId::from_u128(1);
        PartitionKey { topic, index }
    }

    fn at(group: &str, start: i64) -> GroupStart {
        GroupStart {
            group: group.into(),
            key: key(0),
            start,
            has_dead_letters: false,
        }
    }

    fn starts(known: &KnownStarts, index: i32) -> Vec<i64> {
        readers(&known.starts, key(index))
            .map(|(_, start)| start)
            .collect()
    }

    #[test]
    fn a_silent_shard_costs_no_known_job_and_keeps_other_records_for_a_limited_time() {
        let (mut known, now) = (KnownStarts::default(), Instant::now());
        let limit = |known: &KnownStarts, now| {
            let protection = known.of_silent_shard(NeededRecords::ALL, now);
            protection.map(|protection| protection.records.retention_ms)
        };
        known.update(vec![at("a", 5), at("b", 7)], true, now);
        assert_eq!(limit(&known, now), None);
        assert_eq!(starts(&known, 1), [0, 0], "an added partition");

        known.update(vec![at("b", 9)], false, now);
        assert_eq!(limit(&known, now + SILENCE_MAX), Some(None));
        let later = now + 2 * SILENCE_MAX;
        known.update(Vec::new(), false, later);
        assert_eq!(starts(&known, 0), [5, 9]);
        assert_eq!(limit(&known, later), Some(Some(UNKNOWN_RETENTION_MS)));

        known.update(vec![at("b", 10)], true, later);
        assert_eq!((starts(&known, 0), limit(&known, later)), (vec![10], None));
    }
}
