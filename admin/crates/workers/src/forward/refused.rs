//! Remembers the records that the target refuses, and when to try them again.

use std::{collections::BTreeMap, time::Duration};

use admin_client::wire::TopicPartition;
use common::Retry;
use tokio::time::Instant;

/// The pauses before a refused record is tried again.
const RETRY: Retry = Retry::doubling(Duration::from_secs(10), Duration::from_mins(1));
/// Attempts within this time are made together.
const TOGETHER: Duration = Duration::from_secs(5);

/// The partitions that wait because the target refuses their next record.
#[derive(Debug, Default)]
pub(super) struct RefusedRecords(BTreeMap<TopicPartition, RefusedRecord>);

#[derive(Debug)]
struct RefusedRecord {
    offset: i64,
    cause: String,
    retry: Retry,
    /// When to try the record again; absent while that happens.
    retry_at: Option<Instant>,
}

impl RefusedRecords {
    /// Notes that the target refuses a record. Returns whether this or its cause is new.
    pub(super) fn add(
        &mut self,
        place: &TopicPartition,
        offset: i64,
        cause: &str,
        now: Instant,
    ) -> bool {
        let known = self.0.get(place).filter(|known| known.offset == offset);
        let mut retry = known.map_or(RETRY, |known| known.retry);
        let is_new = known.is_none_or(|known| known.cause != cause);
        let refused = RefusedRecord {
            offset,
            cause: cause.to_owned(),
            retry_at: Some(now + retry.next_pause()),
            retry,
        };
        self.0.insert(place.clone(), refused);
        is_new
    }

    /// Returns whether the target has refused this record before.
    pub(super) fn contains(&self, place: &TopicPartition, offset: i64) -> bool {
        let known = self.0.get(place);
        known.is_some_and(|known| known.offset == offset)
    }

    /// Returns the partitions whose record is to be tried again. If one is due, those that follow soon come with it, because the consumer drops
    /// what it has fetched each time.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<TopicPartition> {
        let times = self.0.values().filter_map(|refused| refused.retry_at);
        if times.min().is_none_or(|first| first > now) {
            return Vec::new();
        }
        let now = now + TOGETHER;
        let due = self.0.iter_mut().filter_map(|(place, refused)| {
            refused.retry_at.take_if(|at| *at <= now)?;
            Some(place.clone())
        });
        due.collect()
    }

    /// Forgets the records below the committed offsets, and those of partitions without one. Returns the partitions of the former.
    pub(super) fn take_committed(
        &mut self,
        committed: impl Fn(&TopicPartition) -> Option<i64>,
    ) -> Vec<TopicPartition> {
        let mut passed = Vec::new();
        self.0.retain(|place, refused| match committed(place) {
            Some(next) if next > refused.offset => {
                passed.push(place.clone());
                false
            }
            next => next.is_some(),
        });
        passed
    }

    /// Forgets the record of a partition.
    pub(super) fn forget(&mut self, place: &TopicPartition) {
        self.0.remove(place);
    }

    /// Forgets the records of a topic.
    pub(super) fn forget_topic(&mut self, topic: &str) {
        self.0.retain(|place, _| place.topic != topic);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(partition: i32) -> TopicPartition {
        TopicPartition {
            topic: "t".into(),
            partition,
        }
    }

    #[test]
    fn a_refused_record_is_tried_again_after_longer_and_longer_pauses() {
        let mut refused = RefusedRecords::default();
        let mut now = Instant::now();
        for (attempt, pause) in [10, 20, 40, 60, 60].into_iter().enumerate() {
            let is_new = refused.add(&place(0), 5, "too large", now);
            assert_eq!(is_new, attempt == 0);
            let pause = Duration::from_secs(pause);
            let just_before = now + pause - Duration::from_millis(1);
            assert!(refused.take_due(just_before).is_empty());
            now += pause;
            assert_eq!(refused.take_due(now), [place(0)]);
            assert!(refused.take_due(now).is_empty());
        }
        assert!(refused.add(&place(0), 5, "no such topic", now));
        assert!(refused.add(&place(0), 6, "no such topic", now));
        assert_eq!(
            refused.take_due(now + Duration::from_secs(10)),
            [place(0)],
            "another record begins with the shortest pause"
        );
    }

    #[test]
    fn a_record_is_forgotten_when_it_is_committed_or_gone() {
        let mut refused = RefusedRecords::default();
        let now = Instant::now();
        for partition in 0..3 {
            refused.add(&place(partition), 5, "too large", now);
        }
        let committed = |place: &TopicPartition| match place.partition {
            0 => Some(5),
            1 => Some(6),
            _ => None,
        };
        assert_eq!(refused.take_committed(committed), [place(1)]);
        assert!(refused.contains(&place(0), 5) && !refused.contains(&place(0), 6));
        assert!(!refused.contains(&place(1), 5) && !refused.contains(&place(2), 5));
        refused.forget_topic("t");
        assert!(!refused.contains(&place(0), 5));
    }
}
