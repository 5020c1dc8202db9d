//! Knows how far each source partition is read and forwarded.

use std::collections::{BTreeMap, HashMap};

use admin_client::wire::{TopicInfo, TopicPartition};
use uuid::Uuid;

use super::{
    cause::Cause,
    continuation::{Bounds, Continuation},
    progress::{Progress, Stored},
};

/// Stands for an unknown leader epoch in Kafka's protocol.
const NO_EPOCH: i32 = -1;

/// A partition of a source topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    /// How far the partition is read. Records below are forwarded, skipped or in the open transaction.
    next: Progress,
    /// How far the partition is committed.
    committed: Progress,
    /// The latest leader epoch whose log is known to continue the forwarded records.
    checked_epoch: i32,
    /// Whether the log was checked because the next record has an earlier epoch than the last one.
    is_earlier_epoch_checked: bool,
    last_record: LastRecord,
    /// The start of the log at the last check.
    first: i64,
    /// The next offset as the node knew it at the last check.
    of_node: Option<i64>,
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
    /// The reader has the partition.
    Read,
    /// The target refuses the next record, which is tried again later.
    Waiting,
}

/// Whether the log is known to have the last forwarded record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastRecord {
    /// The record is read again, to compare its timestamp. A restored log can have another record at its offset.
    ToCompare,
    /// The record was compared, or cannot be. Reading begins behind it.
    Trusted,
}

/// A record that the target refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) offset: i64,
    pub(super) cause: Cause,
}

/// The refused record of each partition, by the id of its topic, too.
pub(super) type Refusals = HashMap<(TopicPartition, Uuid), Refusal>;

/// All partitions of the job.
#[derive(Debug)]
pub(super) struct Partitions {
    all: BTreeMap<TopicPartition, Partition>,
    /// The progress that the target has, also of partitions that are gone and may come back.
    stored: HashMap<TopicPartition, Progress>,
    /// The refusals of the last session, until their partitions are added.
    pub(super) inherited: Refusals,
}

impl Partitions {
    /// Creates an empty list for a job with this progress.
    pub(super) fn new(stored: Stored) -> Self {
        Self {
            all: BTreeMap::new(),
            stored: stored.partitions,
            inherited: Refusals::new(),
        }
    }

    /// Returns the refusals whose dead letters are still to be written.
    pub(super) fn into_refusals(self) -> Refusals {
        let active = self
            .all
            .into_iter()
            .filter(|(_, partition)| partition.state != State::Waiting);
        active
            .filter_map(|(place, partition)| {
                Some(((place, partition.next.topic_id), partition.refused?))
            })
            .collect()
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
                let place = TopicPartition {
                    topic: name.clone(),
                    partition,
                };
                self.all.entry(place).or_insert_with_key(|place| {
                    is_changed = true;
                    let progress = self.stored.get(place);
                    let progress = progress.filter(|progress| progress.topic_id == topic.id);
                    Partition {
                        refused: self.inherited.remove(&(place.clone(), topic.id)),
                        ..Partition::new(progress.copied().unwrap_or(Progress {
                            next_offset: 0,
                            topic_id: topic.id,
                            leader_epoch: None,
                            epoch_start: None,
                            last_timestamp: None,
                        }))
                    }
                });
            }
        }
        is_changed
    }

    /// Returns the partitions whose start [`Self::start`] must check, with the leader epoch of their last record.
    pub(super) fn unchecked(&self) -> HashMap<TopicPartition, i32> {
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

    /// Compares the start of a partition with the offsets that its log has. `of_node` is the progress as the node knows it. Returns a sentence if
    /// records are missing.
    pub(super) fn start(
        &mut self,
        place: &TopicPartition,
        bounds: Bounds,
        of_node: Option<Progress>,
    ) -> Option<String> {
        let partition = self.all.get_mut(place)?;
        partition.state = State::Read;
        partition.first = bounds.first;
        partition.checked_epoch = partition.checked_epoch.max(bounds.epoch_end.current_epoch);

        let progress = partition.next;
        let stored = self.stored.get(place);
        let is_replaced = stored.is_some_and(|stored| stored.topic_id != progress.topic_id);
        let continuation = Continuation::decide(progress, of_node, is_replaced, bounds);
        let next = progress.next_offset;
        let of_node = of_node.map(|known| known.next_offset);
        match continuation {
            Continuation::AtProgress => {
                let can_compare = next > bounds.first && progress.last_timestamp.is_some();
                partition.last_record = if can_compare {
                    LastRecord::ToCompare
                } else {
                    LastRecord::Trusted
                };
                partition.of_node = of_node;
                None
            }
            Continuation::Diverged {
                differs_from,
                start,
            } => {
                // The node keeps the whole log while the progress names an epoch that the log lacks.
                let epoch = (start <= differs_from).then_some(bounds.epoch_end.epoch);
                partition.move_to(start, epoch);
                Some(format!(
                    "the job was at offset {next}, but the log has other records from offset {differs_from} on: was there an unclean election or a restore? They are forwarded from offset {start} on"
                ))
            }
            Continuation::Shorter { start } => {
                partition.move_to(start, None);
                Some(format!(
                    "the target has the records up to offset {next}, but the partition ends at {}: was an older copy of the node's data restored? {}",
                    bounds.end,
                    forwarded_again(start, bounds.end, of_node)
                ))
            }
            Continuation::Deleted { start } => {
                partition.move_to(start, None);
                Some(format!(
                    "offsets {next} to {} were deleted from the log; if they had records that must be forwarded, raise forward.retention.ms or forward.retention.bytes",
                    bounds.first
                ))
            }
            Continuation::Unstarted { start } => {
                partition.move_to(start, None);
                None
            }
        }
    }

    /// Compares a record with the last forwarded one, if it has that offset. If they differ, goes back to the progress that the node knows, or
    /// else to the start of the log, and returns a sentence.
    pub(super) fn compare_last(
        &mut self,
        place: &TopicPartition,
        offset: i64,
        timestamp: Option<i64>,
    ) -> Option<String> {
        let partition = self.all.get_mut(place)?;
        let next = partition.next.next_offset;
        let is_awaited =
            partition.state == State::Read && partition.last_record == LastRecord::ToCompare;
        if !is_awaited || offset + 1 != next {
            return None;
        }
        partition.last_record = LastRecord::Trusted;
        if timestamp == partition.next.last_timestamp {
            return None;
        }
        let start = partition.of_node.unwrap_or(partition.first).min(next);
        partition.move_to(start, None);
        Some(format!(
            "the log lacks the record that was forwarded from offset {offset}: was an older copy of the node's data restored? {}",
            forwarded_again(start, next, partition.of_node)
        ))
    }

    /// Returns the offset of the last forwarded record, if it has not been read again yet, and the node does not know this progress.
    pub(super) fn unconfirmed_last(&self, place: &TopicPartition) -> Option<i64> {
        let partition = self.all.get(place)?;
        let next = partition.next.next_offset;
        (partition.last_record == LastRecord::ToCompare && partition.of_node < Some(next))
            .then(|| next - 1)
    }

    /// Returns whether only the last forwarded record can show that the log of a partition has no other records below the progress.
    pub(super) fn needs_last_record(&self, place: &TopicPartition) -> bool {
        self.all
            .get(place)
            .is_some_and(Partition::needs_last_record)
    }

    /// Gives up the comparisons that are not needed, because a record cannot be read. A damaged one that is forwarded must not stop its partition.
    pub(super) fn skip_comparisons(&mut self) {
        for partition in self.all.values_mut().filter(|partition| {
            partition.last_record == LastRecord::ToCompare && !partition.needs_last_record()
        }) {
            partition.next.last_timestamp = None;
            partition.committed.last_timestamp = None;
        }
    }

    /// Returns the progress that the node may learn. Until the last record is compared, it must keep its own: the job may have to go back there.
    pub(super) fn confirmed(&self, place: &TopicPartition) -> Option<Progress> {
        let partition = self.all.get(place)?;
        (partition.last_record == LastRecord::Trusted).then_some(partition.committed)
    }

    /// Returns whether a record with this epoch is the first one of a leader whose log is not checked. That log may lack forwarded records, and
    /// have others at their offsets.
    pub(super) fn has_new_leader(&self, place: &TopicPartition, epoch: i32) -> bool {
        self.all.get(place).is_some_and(|partition| {
            let is_unchecked_earlier =
                Some(epoch) < partition.next.leader_epoch && !partition.is_earlier_epoch_checked;
            is_unchecked_earlier || epoch > partition.checked_epoch
        })
    }

    /// Checks all partitions again, because one has a new leader: a node mostly takes over many of them.
    pub(super) fn on_new_leader(&mut self, place: &TopicPartition, epoch: i32) {
        if let Some(partition) = self.all.get_mut(place) {
            partition.checked_epoch = partition.checked_epoch.max(epoch);
            partition.is_earlier_epoch_checked |= Some(epoch) < partition.next.leader_epoch;
        }
        self.revalidate_start_offsets();
    }

    /// Checks the starts of all partitions again, because the log did not have the next offset of one.
    pub(super) fn revalidate_start_offsets(&mut self) {
        for partition in self.all.values_mut() {
            if partition.state == State::Read {
                partition.state = State::Unchecked;
            }
        }
    }

    /// Returns the offset from which each partition is to be read.
    pub(super) fn positions(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        let all = self.all.iter();
        let read = all.filter(|(_, partition)| partition.state == State::Read);
        read.map(|(place, partition)| match partition.last_record {
            LastRecord::ToCompare => (place, partition.next.next_offset - 1),
            LastRecord::Trusted => (place, partition.next.next_offset),
        })
    }

    /// Returns whether the record at `offset` is the next one of its partition. Records of partitions that wait or are read again are not.
    pub(super) fn is_next(&self, place: &TopicPartition, offset: i64) -> bool {
        let partition = self.all.get(place);
        partition.is_some_and(|partition| {
            offset >= partition.next.next_offset && partition.state == State::Read
        })
    }

    /// Returns why the target refused the record at `offset`, if it did.
    pub(super) fn refusal(&self, place: &TopicPartition, offset: i64) -> Option<&Refusal> {
        let refused = self.all.get(place)?.refused.as_ref();
        refused.filter(|refused| refused.offset == offset)
    }

    /// Notes that the record at `offset` is skipped or in the open transaction.
    pub(super) fn read(
        &mut self,
        place: &TopicPartition,
        offset: i64,
        leader_epoch: Option<i32>,
        timestamp: Option<i64>,
    ) {
        if let Some(partition) = self.all.get_mut(place) {
            partition.is_earlier_epoch_checked = false;
            partition.last_record = LastRecord::Trusted;
            let next = &mut partition.next;
            if next.leader_epoch != leader_epoch {
                // The epoch can begin before its first record, with held or aborted ones.
                next.epoch_start = Some(next.next_offset);
            }
            next.next_offset = offset + 1;
            next.leader_epoch = leader_epoch;
            next.last_timestamp = timestamp;
        }
    }

    /// Notes that the target refused a record.
    pub(super) fn refuse(&mut self, place: &TopicPartition, refusal: Refusal) {
        if let Some(partition) = self.all.get_mut(place) {
            partition.refused = Some(refusal);
        }
    }

    /// Forgets the refusal of a record that is sent in another form.
    pub(super) fn forget_refusal(&mut self, place: &TopicPartition) {
        if let Some(partition) = self.all.get_mut(place) {
            partition.refused = None;
        }
    }

    /// Stops reading a partition until [`Self::resume`].
    pub(super) fn wait(&mut self, place: &TopicPartition) {
        if let Some(partition) = self.all.get_mut(place) {
            partition.state = State::Waiting;
        }
    }

    /// Reads a waiting partition again, beginning with the record that the target refused.
    pub(super) fn resume(&mut self, place: &TopicPartition) {
        let partition = self.all.get_mut(place);
        if let Some(partition) = partition.filter(|partition| partition.state == State::Waiting) {
            partition.state = State::Unchecked;
            partition.refused = None;
        }
    }

    /// Returns the committed progress of a partition.
    pub(super) fn committed(&self, place: &TopicPartition) -> Option<Progress> {
        Some(self.all.get(place)?.committed)
    }

    /// Returns the progress that is not committed.
    pub(super) fn uncommitted(&self) -> Vec<(TopicPartition, Progress)> {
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

/// Returns the sentence for a partition that goes back to `start`. The target may have records of the offsets up to `end`.
fn forwarded_again(start: i64, end: i64, of_node: Option<i64>) -> String {
    let text = format!("Its records are forwarded from offset {start} on");
    match of_node {
        Some(_) => text,
        None => format!(
            "{text}, because the node has no progress of the job; up to {} records may repeat",
            end - start
        ),
    }
}

impl Partition {
    /// A restored node knows an earlier progress than the target. If it has a later leader epoch, the end of the earlier one shows the restore.
    fn needs_last_record(&self) -> bool {
        let is_ahead_of_node = self
            .of_node
            .is_some_and(|known| known < self.next.next_offset);
        let has_later_epoch =
            (self.next.leader_epoch).is_some_and(|epoch| epoch < self.checked_epoch);
        self.last_record == LastRecord::ToCompare && is_ahead_of_node && !has_later_epoch
    }

    /// Continues at an offset that new records have. This progress must replace that of the target, even if there is no record yet.
    fn move_to(&mut self, offset: i64, leader_epoch: Option<i32>) {
        self.next.next_offset = offset;
        self.next.leader_epoch = leader_epoch;
        self.next.last_timestamp = None;
        self.committed = self.next;
        self.is_moved = true;
        self.last_record = LastRecord::Trusted;
        self.refused = None;
    }

    fn new(next: Progress) -> Self {
        Self {
            checked_epoch: NO_EPOCH,
            is_earlier_epoch_checked: false,
            last_record: LastRecord::Trusted,
            first: 0,
            of_node: None,
            next,
            committed: next,
            refused: None,
            state: State::Unchecked,
            is_moved: false,
        }
    }
}

#[cfg(test)]
mod tests;
