//! Defines how the progress of a job is stored: one entry per source partition.

use std::{collections::HashMap, fmt};

use admin_client::wire::TopicPartition;
use anyhow::ensure;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ledger::Ledger;
pub(super) use crate::job::progress::Progress;

/// The topic of the target that stores the progress of all jobs.
pub(super) const TOPIC: &str = "chronos-forward-progress";

/// The worker that last started. An earlier worker finds out here whether another worker has replaced it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    pub(super) worker: Uuid,
}

/// The stored progress of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) partitions: HashMap<TopicPartition, Progress>,
    pub(super) owner: Option<Uuid>,
    pub(super) ledger: Ledger,
}

/// A job: it has its own progress, and one worker at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    cluster: String,
    name: String,
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Job {
    /// Creates a job of a source cluster. Fails if the name would be ambiguous in keys.
    pub fn new(cluster: &str, name: &str) -> anyhow::Result<Self> {
        ensure!(
            (1..=100).contains(&name.len()) && name.chars().all(common::is_name_char),
            "'{name}' is not a job name: use up to 100 letters, digits, '.', '_' and '-'"
        );
        Ok(Self {
            cluster: cluster.to_owned(),
            name: name.to_owned(),
        })
    }

    /// Returns whether the job's records come from this cluster.
    pub(super) fn is_from(&self, cluster: &str) -> bool {
        self.cluster == cluster
    }

    /// Returns the transactional id of the job's worker. A newer worker with the same id fences the older one.
    pub(super) fn transactional_id(&self) -> String {
        format!("chronos-forward-{}-{}", self.cluster, self.name)
    }

    /// Returns the key of the job's owner.
    pub(super) fn owner_key(&self) -> String {
        format!("{}/{}", self.cluster, self.name)
    }

    /// Returns the key of the job's ledger.
    pub(super) fn ledger_key(&self) -> String {
        format!("{}/ledger", self.owner_key())
    }

    /// Returns the key of a partition's progress.
    pub(super) fn key(&self, place: &TopicPartition) -> String {
        let TopicPartition { topic, partition } = place;
        format!("{}/{topic}/{partition}", self.owner_key())
    }

    /// Returns the partition that a key is about, if it is one of this job.
    pub(super) fn place(&self, key: &str) -> Option<TopicPartition> {
        let key = key.strip_prefix(&self.owner_key())?.strip_prefix('/')?;
        let (topic, partition) = key.split_once('/')?;
        Some(TopicPartition {
            topic: topic.to_owned(),
            partition: partition.parse().ok()?,
        })
    }
}

impl Stored {
    /// Adds the progress that is known from elsewhere: a progress file stays behind when the worker moves to another node, and the target can lose
    /// entries. With `is_exact`, an entry counts even if it is lower. Returns the entries that were added or raised.
    pub(super) fn complete(
        &mut self,
        known: Vec<(TopicPartition, Progress)>,
        is_exact: bool,
    ) -> Vec<(TopicPartition, Progress)> {
        let mut added = Vec::new();
        for (place, known) in known.into_iter().filter(|(_, known)| known.next_offset > 0) {
            match self.partitions.get(&place) {
                Some(own)
                    if own.topic_id == known.topic_id && (is_exact || !own.is_before(&known)) =>
                {
                    continue;
                }
                // The entry can be that of a newer topic with this name.
                Some(_) if is_exact => continue,
                _ => added.push((place.clone(), known)),
            }
            self.partitions.insert(place, known);
        }
        added
    }

    /// Applies an entry of any job. Later entries replace earlier ones.
    pub(super) fn apply(&mut self, job: &Job, key: &str, value: &[u8]) -> serde_json::Result<()> {
        if key == job.owner_key() {
            self.owner = Some(serde_json::from_slice::<Owner>(value)?.worker);
        } else if key == job.ledger_key() {
            self.ledger = serde_json::from_slice(value)?;
        } else if let Some(place) = job.place(key) {
            self.partitions
                .insert(place, serde_json::from_slice(value)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition {
            topic: topic.into(),
            partition,
        }
    }

    #[test]
    fn the_last_entry_of_each_partition_counts() {
        let job = Job::new("c", "j").unwrap();
        let mut stored = Stored::default();
        let id = Uuid::nil();
        let value = |next| format!(r#"{{"next_offset":{next},"topic_id":"{id}"}}"#);
        for (key, next) in [
            ("c/j/t/0", 5),
            ("c/j/t/1", 6),
            ("c/j/t/0", 7),
            ("c/k/t/0", 8),
        ] {
            stored.apply(&job, key, value(next).as_bytes()).unwrap();
        }
        let owner = format!(r#"{{"worker":"{id}"}}"#);
        stored.apply(&job, "c/j", owner.as_bytes()).unwrap();
        let next = |partition| stored.partitions[&place("t", partition)].next_offset;
        assert_eq!((next(0), next(1)), (7, 6));
        assert_eq!((stored.partitions.len(), stored.owner), (2, Some(id)));
        assert!(stored.apply(&job, "c/j/t/0", b"?").is_err());
        assert!(stored.apply(&job, "c/other/t/0", b"?").is_ok());
    }

    #[test]
    fn the_progress_that_the_node_knows_fills_gaps() {
        let at = |partition, next_offset| {
            (
                place("t", partition),
                Progress {
                    next_offset,
                    topic_id: Uuid::nil(),
                    leader_epoch: None,
                    epoch_start: None,
                    last_timestamp: None,
                },
            )
        };
        for (is_exact, expected) in [(true, [5, 9, 7]), (false, [7, 9, 7])] {
            let mut stored = Stored {
                partitions: [at(0, 5), at(1, 9)].into(),
                ..Stored::default()
            };
            let added = stored.complete(vec![at(0, 7), at(1, 7), at(2, 7)], is_exact);
            assert_eq!(added.len(), if is_exact { 1 } else { 2 });
            assert_eq!(
                [0, 1, 2].map(|p| stored.partitions[&place("t", p)].next_offset),
                expected
            );
        }
    }

    #[test]
    fn keys_and_values_have_the_documented_form() {
        let job = Job::new("c", "j").unwrap();
        assert_eq!(job.key(&place("a.b", 3)), "c/j/a.b/3");
        assert_eq!(job.place("c/j/a.b/3"), Some(place("a.b", 3)));
        assert_eq!(job.transactional_id(), "chronos-forward-c-j");
        let progress = Progress {
            next_offset: 123,
            leader_epoch: Some(4),
            epoch_start: None,
            last_timestamp: None,
            topic_id: Uuid::nil(),
        };
        assert_eq!(
            serde_json::to_string(&progress).unwrap(),
            r#"{"next_offset":123,"topic_id":"00000000-0000-0000-0000-000000000000","leader_epoch":4}"#
        );
        for wrong in ["", "a/b", "a b"] {
            assert!(Job::new("c", wrong).is_err(), "{wrong}");
        }
    }
}
