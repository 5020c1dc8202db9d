//! Remembers where the protected groups have their first unfinished records, also while a shard does not respond.

use std::{collections::BTreeMap, time::Duration};

use common::units::{PartitionKey, TopicId};
use partition::{Protection, Protector};
use serde::{Deserialize, Serialize};
use storage::log::NeededRecords;
use tokio::time::Instant;

/// The progress of a group in a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GroupStart {
    /// The id of the group. A node of release 0.4.0 leaves it empty, unless dead letters wait.
    pub(crate) group: String,
    pub(crate) key: PartitionKey,
    /// The first unfinished offset.
    pub(crate) start: i64,
    pub(crate) has_dead_letters: bool,
}

/// The groups that a call asks for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum WantedGroups {
    /// The groups that have parked records, or the settings for it. Retention keeps their records.
    Protected,
    /// The groups that have read a topic.
    OfTopic(TopicId),
}

/// While a shard is silent for at most this long, no record expires by its age. So a failover costs no old job.
const SILENCE_MAX: Duration = Duration::from_hours(24);
/// After that, records that only the silent shard could need are kept up to this age.
const UNKNOWN_RETENTION_MS: i64 = 14 * 86_400_000;

/// The first unfinished offsets of the protected groups: by topic, group and partition.
pub(crate) type Starts = BTreeMap<TopicId, BTreeMap<String, BTreeMap<i32, i64>>>;

/// The knowledge about the protected groups that outlasts a silent shard.
#[derive(Debug, Default)]
pub struct KnownStarts {
    pub(crate) starts: Starts,
    silent_since: Option<Instant>,
}

impl KnownStarts {
    /// Takes the responses of the shards. The groups of a silent one keep their last offsets.
    pub(crate) fn update(&mut self, groups: Vec<GroupStart>, is_complete: bool, now: Instant) {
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
    pub(crate) fn of_silent_shard(
        &self,
        limits: NeededRecords,
        now: Instant,
    ) -> Option<Protection> {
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
pub(crate) fn readers(
    starts: &Starts,
    key: PartitionKey,
) -> impl Iterator<Item = (Protector, i64)> {
    let groups = starts.get(&key.topic).into_iter().flatten();
    groups.filter_map(move |(group, starts)| {
        // The shard may not know an added partition yet.
        let is_added = key.index > *starts.last_key_value()?.0;
        let start = starts.get(&key.index).copied().or(is_added.then_some(0))?;
        Some((Protector::ShareGroup(group.clone()), start))
    })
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
        let mut known = KnownStarts::default();
        let now = Instant::now();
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
