//! The partitions of a request to the group coordinator, by topic. Partitions that do not exist get an error code, the others go to the
//! coordinator.
//!
//! The response has Kafka's order: first the partitions that do not exist, with one entry per topic, then those of the coordinator, as
//! requested. If some do not exist, all partitions of a topic are in one entry. Source: Apache Kafka, `OffsetCommitResponse.Builder`,
//! `OffsetDeleteResponse.Builder`.

use std::hash::Hash;

use data_plane::api::{error_code::Kafka, lookup};
use indexmap::IndexMap;
use metadata::Topic;

use super::group_id;

/// A partition of a response: its number, and its error code, 0 for success.
pub(super) type PartitionCode = (i32, i16);

/// Partitions, each with a `P` for the coordinator. `T` identifies a topic in the request and in the response.
pub(super) struct PartitionsByTopic<T, P> {
    missing: IndexMap<T, Vec<PartitionCode>>,
    existing: Vec<(T, Vec<(i32, P)>)>,
}

impl<T: Hash + Eq + Clone, P> PartitionsByTopic<T, P> {
    pub(super) fn new() -> Self {
        Self {
            missing: IndexMap::new(),
            existing: Vec::new(),
        }
    }

    /// Adds the next topic of the request. `topic` is the one that exists, or the error for all its partitions.
    pub(super) fn add(
        &mut self,
        id: &T,
        topic: Result<&Topic, Kafka>,
        partitions: impl Iterator<Item = (i32, P)>,
    ) {
        let mut existing = Vec::new();
        for (index, partition) in partitions {
            match topic.and_then(|topic| lookup::is_there(topic, index)) {
                Ok(()) => existing.push((index, partition)),
                Err(code) => {
                    let missing = self.missing.entry(id.clone()).or_default();
                    missing.push((index, code.code()));
                }
            }
        }
        if !existing.is_empty() {
            self.existing.push((id.clone(), existing));
        }
    }

    /// Returns the partitions that exist, in the order of the request.
    pub(super) fn existing(&self) -> impl Iterator<Item = (&T, i32, &P)> {
        let topics = self.existing.iter();
        topics.flat_map(|(id, partitions)| partitions.iter().map(move |(i, p)| (id, *i, p)))
    }

    /// Returns the response. `result` is called for each partition that exists, in the order of the request.
    pub(super) fn respond(
        self,
        mut result: impl FnMut(&P) -> Result<(), Kafka>,
    ) -> Vec<(T, Vec<PartitionCode>)> {
        let topics = self.existing.into_iter().map(|(id, partitions)| {
            let partitions = partitions.iter();
            let codes = partitions.map(|(index, p)| (*index, group_id::code(&result(p))));
            (id, codes.collect::<Vec<_>>())
        });
        if self.missing.is_empty() {
            return topics.collect();
        }
        let mut all = self.missing;
        for (id, codes) in topics {
            all.entry(id).or_default().extend(codes);
        }
        all.into_iter().collect()
    }
}
