//! Limits the number of partitions. The limit also counts those that this node has accepted and the metadata does not have yet, so that the
//! entries of one request, or requests at the same time, cannot exceed it together.
//!
//! The sums are kept between calls, because one request can have thousands of topics.

use std::{collections::BTreeMap, sync::Arc};

use metadata::Image;
use parking_lot::Mutex;

/// Counts the partitions of the cluster, and those that this node is adding.
#[derive(Debug, Default)]
pub struct PartitionLimit(Arc<Mutex<Counts>>);

/// The numbers of a change that would exceed the limit.
#[derive(Debug, PartialEq, Eq)]
pub struct TooManyPartitions {
    /// The partitions in the metadata.
    pub existing: usize,
    /// The partitions that this change and all reserved ones would add.
    pub added: usize,
}

/// Counts the new partitions of a topic until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct ReservedPartitions {
    counts: Arc<Mutex<Counts>>,
    topic: String,
    count: usize,
    limit: usize,
}

#[derive(Debug, Default)]
struct Counts {
    /// The version of the metadata in which the existing partitions were counted.
    version: Option<u64>,
    existing: usize,
    /// The sum of [`GrowingTopic::added`].
    added: usize,
    topics: BTreeMap<String, GrowingTopic>,
}

/// A topic that is being created or grown.
#[derive(Debug, Default)]
struct GrowingTopic {
    existing: usize,
    /// The total number of partitions that each change asks for.
    requested: Vec<usize>,
}

impl GrowingTopic {
    fn added(&self) -> usize {
        let largest = self.requested.iter().max();
        largest.map_or(0, |count| count.saturating_sub(self.existing))
    }
}

impl PartitionLimit {
    /// Reserves the partitions that a topic lacks to have `count`, unless the cluster would have more than `limit`.
    ///
    /// `image` is called under the lock. An earlier image could lack a topic whose reservation has just ended.
    pub fn reserve(
        &self,
        topic: &str,
        count: usize,
        limit: usize,
        image: impl FnOnce() -> Arc<Image>,
    ) -> Result<ReservedPartitions, TooManyPartitions> {
        let mut counts = self.0.lock();
        let image = image();
        counts.recount(&image);
        counts.change(topic, |growing| {
            growing.existing = partitions_of(&image, topic);
            growing.requested.push(count);
        });
        let (existing, added) = (counts.existing, counts.added);
        if existing + added > limit {
            counts.release(topic, count);
            return Err(TooManyPartitions { existing, added });
        }
        Ok(ReservedPartitions {
            counts: Arc::clone(&self.0),
            topic: topic.to_owned(),
            count,
            limit,
        })
    }
}

impl ReservedPartitions {
    /// Returns whether the limit would hold even if each of so many nodes added all that this one has reserved. Nodes do not know each other's
    /// reservations.
    pub fn is_far_from_limit(&self, image: &Image, nodes: usize) -> bool {
        let mut counts = self.counts.lock();
        counts.recount(image);
        counts.existing + counts.added * nodes <= self.limit
    }

    /// Checks that these partitions still fit. Other nodes may have added some since the reservation.
    pub fn check_again(&self, image: &Image) -> Result<(), TooManyPartitions> {
        let mut counts = self.counts.lock();
        counts.recount(image);
        let existing = counts.existing;
        let added = self.count.saturating_sub(partitions_of(image, &self.topic));
        if existing + added > self.limit {
            return Err(TooManyPartitions { existing, added });
        }
        Ok(())
    }
}

impl Drop for ReservedPartitions {
    fn drop(&mut self) {
        self.counts.lock().release(&self.topic, self.count);
    }
}

impl Counts {
    /// Counts all partitions again if the metadata has changed.
    fn recount(&mut self, image: &Image) {
        if self.version.replace(image.version) == Some(image.version) {
            return;
        }
        self.existing = image.topics.values().map(|t| t.partitions.len()).sum();
        for (name, growing) in &mut self.topics {
            growing.existing = partitions_of(image, name);
        }
        self.added = self.topics.values().map(GrowingTopic::added).sum();
    }

    fn release(&mut self, topic: &str, count: usize) {
        self.change(topic, |growing| {
            if let Some(at) = growing.requested.iter().position(|other| *other == count) {
                growing.requested.swap_remove(at);
            }
        });
    }

    /// Changes the entry of a topic, and updates the sum.
    fn change(&mut self, topic: &str, change: impl FnOnce(&mut GrowingTopic)) {
        let mut growing = self.topics.remove(topic).unwrap_or_default();
        self.added -= growing.added();
        change(&mut growing);
        self.added += growing.added();
        if !growing.requested.is_empty() {
            self.topics.insert(topic.to_owned(), growing);
        }
    }
}

fn partitions_of(image: &Image, topic: &str) -> usize {
    image.topics.get(topic).map_or(0, |t| t.partitions.len())
}

#[cfg(test)]
mod tests {
    use common::units::NodeId;

    use common::units::TopicId;
    use metadata::{Command, HeaderVersion};

    use super::*;

    const LIMIT: usize = 10;

    fn with_topic(name: &str, partitions: usize) -> Arc<Image> {
        let mut image = Image::default();
        image.apply(Command::CreateTopic {
            name: name.into(),
            topic_id: TopicId::from_u128(1),
            assignments: vec![vec![NodeId(1)]; partitions],
            configs: BTreeMap::new(),
            header_version: HeaderVersion::LATEST,
        });
        Arc::new(image)
    }

    fn too_many(existing: usize, added: usize) -> TooManyPartitions {
        TooManyPartitions { existing, added }
    }

    #[test]
    fn reserved_partitions_count_until_they_are_dropped_and_refused_ones_never() {
        let limit = PartitionLimit::default();
        let reserve = |topic, count| limit.reserve(topic, count, LIMIT, Arc::default);
        let first = reserve("a", 6).unwrap();
        assert_eq!(reserve("b", 5).unwrap_err(), too_many(0, 11));
        let _second = reserve("c", 4).unwrap();
        drop(first);
        let _third = reserve("b", 6).unwrap();
    }

    #[test]
    fn only_the_largest_change_of_a_topic_counts() {
        let limit = PartitionLimit::default();
        let reserve = |topic, count| limit.reserve(topic, count, LIMIT, || with_topic("a", 2));
        let (_small, large) = (reserve("a", 7).unwrap(), reserve("a", 10).unwrap());
        assert_eq!(reserve("b", 1).unwrap_err(), too_many(2, 9));
        drop(large);
        assert_eq!(reserve("b", 4).unwrap_err(), too_many(2, 9));
    }

    #[test]
    fn a_reservation_notices_the_partitions_of_other_nodes() {
        let reserved = PartitionLimit::default()
            .reserve("a", 3, LIMIT, Arc::default)
            .unwrap();
        assert!(reserved.is_far_from_limit(&Image::default(), 3));
        assert!(!reserved.is_far_from_limit(&Image::default(), 4));
        let image = with_topic("b", 8);
        assert!(!reserved.is_far_from_limit(&image, 1));
        assert_eq!(reserved.check_again(&image), Err(too_many(8, 3)));
    }

    #[test]
    fn a_committed_topic_counts_once() {
        let limit = PartitionLimit::default();
        let reserved = limit.reserve("a", 6, LIMIT, Arc::default).unwrap();
        let reserve = |count| limit.reserve("b", count, LIMIT, || with_topic("a", 6));
        drop(reserve(4).unwrap());
        drop(reserved);
        assert_eq!(reserve(5).unwrap_err(), too_many(6, 5));
        assert!(limit.0.lock().topics.is_empty());
    }
}
