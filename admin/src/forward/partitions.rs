//! Knows how far each source partition is read and forwarded.

use std::collections::{BTreeMap, HashMap};

use super::progress::{Progress, Stored};
use crate::wire::{EpochEnd, Place, TopicInfo};

/// Stands for an unknown leader epoch in Kafka's protocol.
const NO_EPOCH: i32 = -1;

/// The offsets that the log of a partition has.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) first: i64,
    pub(super) end: i64,
    /// Where the epoch of the last forwarded record ends.
    pub(super) epoch_end: EpochEnd,
}

/// A partition of a source topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    /// How far the partition is read. Records below are forwarded, skipped or in the open transaction.
    next: Progress,
    /// How far the partition is committed.
    committed: Progress,
    /// The latest leader epoch whose log is known to continue the forwarded records.
    checked_epoch: i32,
    /// The record that the target refused.
    refused: Option<Refusal>,
    state: State,
    /// Whether the progress must be stored although nothing was read.
    is_moved: bool,
}

/// Whether a partition is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The log must be asked first whether it has the records at the next offset.
    Unchecked,
    Read,
    /// The target refuses the next record, which is tried again later.
    Waiting,
}

/// A record that the target refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) offset: i64,
    pub(super) cause: String,
}

/// All partitions of the job.
#[derive(Debug)]
pub(super) struct Partitions {
    all: BTreeMap<Place, Partition>,
    /// The progress that the target has, also of partitions that are gone and may come back.
    stored: HashMap<Place, Progress>,
}

impl Partitions {
    /// Creates an empty list for a job with this progress.
    pub(super) fn new(stored: Stored) -> Self {
        Self {
            all: BTreeMap::new(),
            stored: stored.partitions,
        }
    }

    /// Returns whether one of the topics was deleted and created again.
    pub(super) fn is_recreated(&self, topics: &BTreeMap<String, TopicInfo>) -> bool {
        self.all.iter().any(|(place, partition)| {
            let topic = topics.get(&place.topic);
            topic.is_some_and(|topic| topic.id != partition.next.topic_id)
        })
    }

    /// Adds new partitions, which continue at the stored progress, and removes those that are gone. Returns whether there were any.
    pub(super) fn update(&mut self, topics: &BTreeMap<String, TopicInfo>) -> bool {
        let count = self.all.len();
        self.all.retain(|place, partition| {
            let topic = topics.get(&place.topic);
            topic.is_some_and(|topic| topic.id == partition.next.topic_id)
        });
        let mut is_changed = self.all.len() != count;
        for (name, topic) in topics {
            for partition in 0..i32::try_from(topic.partitions).unwrap_or(i32::MAX) {
                let place = Place {
                    topic: name.clone(),
                    partition,
                };
                self.all.entry(place).or_insert_with_key(|place| {
                    is_changed = true;
                    let progress = self.stored.get(place);
                    let progress = progress.filter(|progress| progress.topic_id == topic.id);
                    Partition::new(progress.copied().unwrap_or(Progress {
                        next_offset: 0,
                        topic_id: topic.id,
                        leader_epoch: None,
                    }))
                });
            }
        }
        is_changed
    }

    /// Returns the partitions whose start [`Self::start`] must check, with the leader epoch of their last record.
    pub(super) fn unchecked(&self) -> HashMap<Place, i32> {
        let all = self.all.iter();
        let unchecked = all.filter(|(_, partition)| partition.state == State::Unchecked);
        unchecked
            .map(|(place, partition)| {
                (
                    place.clone(),
                    partition.next.leader_epoch.unwrap_or(NO_EPOCH),
                )
            })
            .collect()
    }

    /// Compares the start of a partition with the offsets that its log has. Returns a sentence if records are missing.
    pub(super) fn start(&mut self, place: &Place, bounds: Bounds) -> Option<String> {
        let Bounds {
            first,
            end,
            epoch_end,
        } = bounds;
        let partition = self.all.get_mut(place)?;
        partition.state = State::Read;
        partition.checked_epoch = partition.checked_epoch.max(epoch_end.current_epoch);
        let Progress {
            next_offset: next,
            leader_epoch,
            ..
        } = partition.next;
        let has_ended = leader_epoch.is_some_and(|epoch| epoch < epoch_end.current_epoch);
        let truncated = epoch_end
            .offset
            .filter(|offset| has_ended && *offset < next);
        let wanted = truncated.unwrap_or(next);
        let start = wanted.min(end).max(first);
        if start == next && truncated.is_none() {
            return None;
        }
        // New records have these offsets. The new progress must replace that of the target, even if there is no record yet.
        partition.next.next_offset = start;
        partition.next.leader_epoch =
            leader_epoch.filter(|_| truncated.is_some() && start <= wanted);
        partition.committed = partition.next;
        partition.is_moved = true;
        if truncated.is_some() {
            Some(format!(
                "the job was at offset {next}, but the log has other records from offset {wanted} on: was there an unclean election? They are forwarded from offset {start} on"
            ))
        } else if next > end {
            Some(format!(
                "the target has the records up to offset {next}, but the partition ends at {end}: was an older copy of the node's data restored? New records are forwarded from offset {end} on"
            ))
        } else {
            (next > 0).then(|| {
                format!("offsets {next} to {first} were deleted from the log; if they had records that must be forwarded, raise forward.retention.ms")
            })
        }
    }

    /// Returns whether a record is the first one of a leader whose log is not checked. Its log may lack forwarded records, and have others at
    /// their offsets. All partitions are checked again then, because a node mostly takes over many of them.
    pub(super) fn has_new_leader(&mut self, place: &Place, epoch: Option<i32>) -> bool {
        let (Some(partition), Some(epoch)) = (self.all.get_mut(place), epoch) else {
            return false;
        };
        let is_new = epoch > partition.checked_epoch;
        if is_new {
            partition.checked_epoch = epoch;
            self.check_again();
        }
        is_new
    }

    /// Checks the starts of all partitions again, because the log did not have the next offset of one.
    pub(super) fn check_again(&mut self) {
        for partition in self.all.values_mut() {
            if partition.state == State::Read {
                partition.state = State::Unchecked;
            }
        }
    }

    /// Returns the next offset of each partition that is to be read.
    pub(super) fn positions(&self) -> impl Iterator<Item = (&Place, i64)> {
        let all = self.all.iter();
        let read = all.filter(|(_, partition)| partition.state == State::Read);
        read.map(|(place, partition)| (place, partition.next.next_offset))
    }

    /// Returns whether the record at `offset` is the next one of its partition. Records of partitions that wait or are read again are not.
    pub(super) fn is_next(&self, place: &Place, offset: i64) -> bool {
        let partition = self.all.get(place);
        partition.is_some_and(|partition| {
            offset >= partition.next.next_offset && partition.state == State::Read
        })
    }

    /// Returns why the target refused the record at `offset`, if it did.
    pub(super) fn refusal(&self, place: &Place, offset: i64) -> Option<&Refusal> {
        let refused = self.all.get(place)?.refused.as_ref();
        refused.filter(|refused| refused.offset == offset)
    }

    /// Notes that the record at `offset` is skipped or in the open transaction.
    pub(super) fn read(&mut self, place: &Place, offset: i64, leader_epoch: Option<i32>) {
        if let Some(partition) = self.all.get_mut(place) {
            partition.next.next_offset = offset + 1;
            partition.next.leader_epoch = leader_epoch;
        }
    }

    /// Notes that the target refused a record.
    pub(super) fn refuse(&mut self, place: &Place, refusal: Refusal) {
        if let Some(partition) = self.all.get_mut(place) {
            partition.refused = Some(refusal);
        }
    }

    /// Stops reading a partition until [`Self::resume`].
    pub(super) fn wait(&mut self, place: &Place) {
        if let Some(partition) = self.all.get_mut(place) {
            partition.state = State::Waiting;
        }
    }

    /// Reads a waiting partition again, beginning with the record that the target refused.
    pub(super) fn resume(&mut self, place: &Place) {
        let partition = self.all.get_mut(place);
        if let Some(partition) = partition.filter(|partition| partition.state == State::Waiting) {
            partition.state = State::Unchecked;
            partition.refused = None;
        }
    }

    /// Returns the committed progress of a partition.
    pub(super) fn committed(&self, place: &Place) -> Option<Progress> {
        Some(self.all.get(place)?.committed)
    }

    /// Returns the progress that is not committed.
    pub(super) fn uncommitted(&self) -> Vec<(Place, Progress)> {
        let changed = self.all.iter();
        let changed = changed
            .filter(|(_, partition)| partition.next != partition.committed || partition.is_moved);
        changed
            .map(|(place, partition)| (place.clone(), partition.next))
            .collect()
    }

    /// Notes that the progress is committed.
    pub(super) fn commit(&mut self) {
        self.stored.extend(self.uncommitted());
        for partition in self.all.values_mut() {
            partition.committed = partition.next;
            partition.is_moved = false;
        }
    }

    /// Goes back to the committed progress.
    pub(super) fn abort(&mut self) {
        for partition in self.all.values_mut() {
            partition.next = partition.committed;
        }
    }
}

impl Partition {
    fn new(next: Progress) -> Self {
        Self {
            checked_epoch: NO_EPOCH,
            next,
            committed: next,
            refused: None,
            state: State::Unchecked,
            is_moved: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn place(partition: i32) -> Place {
        Place {
            topic: "t".into(),
            partition,
        }
    }

    fn topics(id: u128, partitions: usize) -> BTreeMap<String, TopicInfo> {
        let id = Uuid::from_u128(id);
        BTreeMap::from([("t".to_owned(), TopicInfo { id, partitions })])
    }

    fn stored(id: u128, next_offset: i64) -> Stored {
        let topic_id = Uuid::from_u128(id);
        let progress = Progress {
            next_offset,
            topic_id,
            leader_epoch: None,
        };
        Stored {
            partitions: [(place(0), progress)].into(),
            owner: None,
        }
    }

    fn bounds(first: i64, end: i64) -> Bounds {
        Bounds {
            first,
            end,
            epoch_end: EpochEnd::default(),
        }
    }

    /// Returns the partitions of a topic whose logs have all records.
    fn started(topics: &BTreeMap<String, TopicInfo>, stored: &Stored) -> Partitions {
        let mut partitions = Partitions::new(stored.clone());
        assert!(partitions.update(topics));
        for place in partitions.unchecked().into_keys() {
            assert_eq!(partitions.start(&place, bounds(0, 100)), None);
        }
        partitions
    }

    fn positions(partitions: &Partitions) -> Vec<i64> {
        partitions.positions().map(|(_, next)| next).collect()
    }

    #[test]
    fn a_partition_continues_at_its_progress_unless_the_topic_is_new() {
        assert_eq!(positions(&started(&topics(1, 2), &stored(1, 7))), [7, 0]);
        let mut partitions = started(&topics(2, 1), &stored(1, 7));
        assert_eq!(positions(&partitions), [0]);
        partitions.read(&place(0), 3, Some(0));
        assert!(!partitions.is_recreated(&topics(2, 2)) && partitions.is_recreated(&topics(3, 1)));
        assert!(partitions.update(&topics(3, 1)));
        assert_eq!(partitions.start(&place(0), bounds(0, 9)), None);
        assert_eq!(positions(&partitions), [0]);
        assert!(!partitions.update(&topics(3, 1)));
        assert!(partitions.update(&BTreeMap::new()));
        assert!(positions(&partitions).is_empty());
    }

    #[test]
    fn an_aborted_transaction_is_read_again() {
        let mut partitions = started(&topics(1, 2), &stored(1, 7));
        assert!(partitions.is_next(&place(0), 7) && !partitions.is_next(&place(0), 6));
        partitions.read(&place(0), 9, Some(0));
        let progress = partitions.uncommitted();
        assert_eq!((progress.len(), progress[0].1.next_offset), (1, 10));
        partitions.abort();
        assert_eq!(positions(&partitions), [7, 0]);
        partitions.read(&place(1), 0, Some(0));
        partitions.commit();
        partitions.abort();
        assert_eq!(positions(&partitions), [7, 1]);
        assert!(partitions.uncommitted().is_empty());
    }

    /// The node may not list a topic while it starts.
    #[test]
    fn a_partition_that_comes_back_continues_where_it_was() {
        let mut partitions = started(&topics(1, 1), &stored(1, 7));
        partitions.read(&place(0), 9, Some(0));
        partitions.commit();
        assert!(partitions.update(&BTreeMap::new()) && partitions.update(&topics(1, 1)));
        assert_eq!(partitions.start(&place(0), bounds(0, 100)), None);
        assert_eq!(positions(&partitions), [10]);
    }

    #[test]
    fn missing_records_are_reported() {
        let mut partitions = started(&topics(1, 1), &stored(1, 7));
        partitions.check_again();
        assert!(positions(&partitions).is_empty());
        let lost = partitions.start(&place(0), bounds(9, 12)).unwrap();
        assert!(lost.starts_with("offsets 7 to 9 were deleted"));
        assert_eq!(positions(&partitions), [9]);
        partitions.check_again();
        let restored = partitions.start(&place(0), bounds(0, 3)).unwrap();
        assert!(restored.contains("ends at 3"), "{restored}");
        partitions.abort();
        assert_eq!(
            positions(&partitions),
            [3],
            "new records have these offsets"
        );
        assert_eq!(partitions.uncommitted()[0].1.next_offset, 3);
        partitions.commit();
        assert!(partitions.uncommitted().is_empty());
    }

    #[test]
    fn a_partition_goes_back_only_if_a_new_leader_lacks_forwarded_records() {
        for (epoch_end, expected) in [
            (Some(10), 10),
            (Some(15), 10),
            (None, 10),
            (Some(4), 4),
            (Some(1), 2),
        ] {
            let mut partitions = started(&topics(1, 1), &Stored::default());
            assert!(!partitions.has_new_leader(&place(0), Some(0)));
            partitions.read(&place(0), 9, Some(0));
            partitions.commit();
            assert!(partitions.has_new_leader(&place(0), Some(1)));
            assert!(!partitions.is_next(&place(0), 10));
            assert_eq!(partitions.unchecked(), [(place(0), 0)].into());
            let epoch_end = EpochEnd {
                offset: epoch_end,
                current_epoch: 2,
            };
            let problem = partitions.start(
                &place(0),
                Bounds {
                    epoch_end,
                    ..bounds(2, 20)
                },
            );
            assert_eq!(
                (positions(&partitions), problem.is_some()),
                (vec![expected], expected < 10)
            );
            assert_eq!(partitions.uncommitted().len(), usize::from(expected < 10));
            assert!(!partitions.has_new_leader(&place(0), Some(2)));
        }
    }

    #[test]
    fn a_refused_record_is_known_when_it_is_read_again() {
        let mut partitions = started(&topics(1, 2), &Stored::default());
        let refusal = Refusal {
            offset: 4,
            cause: "too large".into(),
        };
        partitions.refuse(&place(1), refusal.clone());
        assert_eq!(partitions.refusal(&place(1), 4), Some(&refusal));
        assert_eq!(partitions.refusal(&place(1), 3), None);
        partitions.wait(&place(1));
        partitions.check_again();
        assert!(!partitions.is_next(&place(1), 4));
        assert_eq!(partitions.unchecked().len(), 1);
        partitions.resume(&place(1));
        assert_eq!(partitions.refusal(&place(1), 4), None);
        assert_eq!(partitions.unchecked().len(), 2);
    }
}
