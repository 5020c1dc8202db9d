//! Knows how far each source partition is read and forwarded.

use std::collections::{BTreeMap, HashMap};

use admin_client::wire::{EpochEnd, TopicInfo, TopicPartition};
use uuid::Uuid;

use super::progress::{Progress, Stored};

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
    /// Whether the log was checked because the next record has an earlier epoch than the last one.
    is_earlier_epoch_checked: bool,
    /// Whether the last forwarded record is read again, to compare its timestamp.
    reads_last: bool,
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
    Read,
    /// The target refuses the next record, which is tried again later.
    Waiting,
}

/// A record that the target refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) offset: i64,
    pub(super) cause: String,
    /// Whether the record is too large for the dead-letter topic.
    pub(super) is_too_large: bool,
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
        let Bounds {
            first,
            end,
            epoch_end,
        } = bounds;
        let partition = self.all.get_mut(place)?;
        partition.state = State::Read;
        partition.first = first;
        partition.checked_epoch = partition.checked_epoch.max(epoch_end.current_epoch);
        let Progress {
            next_offset: next,
            leader_epoch,
            epoch_start,
            ..
        } = partition.next;
        let has_ended = leader_epoch.is_some_and(|epoch| epoch < epoch_end.current_epoch);
        // A log that lacks the whole epoch differs from its start on.
        let lacks_from = epoch_start.filter(|_| leader_epoch > Some(epoch_end.epoch));
        // A restored cluster below level 3 uses the epochs after its backup again. Their ends do not show where the log differs.
        let of_backup = of_node.filter(|known| known.leader_epoch < leader_epoch);
        let of_node = of_node.map(|known| known.next_offset);
        let truncated = epoch_end
            .offset
            .map(|offset| lacks_from.map_or(offset, |start| start.min(offset)))
            .filter(|offset| has_ended && *offset < next)
            .map(|offset| of_backup.map_or(offset, |known| known.next_offset.min(offset)));
        // The topic may have been deleted and created again after the backup.
        let stored = self.stored.get(place);
        let is_replaced = stored.is_some_and(|stored| stored.topic_id != partition.next.topic_id);
        // A restored node has its progress of that time, and may have delivered records since its start.
        let restored = of_node.filter(|_| next > end || (is_replaced && next == 0));
        // Without that progress, any record of the log can be new.
        let restored = restored.or((next > end).then_some(first));
        let wanted = truncated.or(restored).unwrap_or(next);
        let start = wanted.min(end).max(first);
        if start == next && truncated.is_none() {
            partition.of_node = of_node;
            partition.reads_last = next > first && partition.next.last_timestamp.is_some();
            return None;
        }
        // The node keeps the whole log while the progress names an epoch that the log lacks.
        let epoch = (truncated.is_some() && start <= wanted).then_some(epoch_end.epoch);
        partition.move_to(start, epoch);
        if truncated.is_some() {
            Some(format!(
                "the job was at offset {next}, but the log has other records from offset {wanted} on: was there an unclean election or a restore? They are forwarded from offset {start} on"
            ))
        } else if next > end {
            Some(format!(
                "the target has the records up to offset {next}, but the partition ends at {end}: was an older copy of the node's data restored? {}",
                forwarded_again(start, end, of_node)
            ))
        } else {
            (next > 0).then(|| {
                format!("offsets {next} to {first} were deleted from the log; if they had records that must be forwarded, raise forward.retention.ms or forward.retention.bytes")
            })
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
        if offset + 1 != next
            || partition.state != State::Read
            || !std::mem::take(&mut partition.reads_last)
            || timestamp == partition.next.last_timestamp
        {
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
        (partition.reads_last && partition.of_node < Some(next)).then(|| next - 1)
    }

    /// Gives up all comparisons of last records, because a record cannot be read. A damaged one that is forwarded must not stop its partition.
    pub(super) fn skip_comparisons(&mut self) {
        for partition in self
            .all
            .values_mut()
            .filter(|partition| partition.reads_last)
        {
            partition.next.last_timestamp = None;
            partition.committed.last_timestamp = None;
        }
    }

    /// Returns the progress that the node may learn. Until the last record is compared, it must keep its own: the job may have to go back there.
    pub(super) fn confirmed(&self, place: &TopicPartition) -> Option<Progress> {
        let partition = self.all.get(place)?;
        (!partition.reads_last).then_some(partition.committed)
    }

    /// Returns whether a record is the first one of a leader whose log is not checked. Its log may lack forwarded records, and have others at
    /// their offsets. All partitions are checked again then, because a node mostly takes over many of them.
    pub(super) fn has_new_leader(&mut self, place: &TopicPartition, epoch: Option<i32>) -> bool {
        let (Some(partition), Some(epoch)) = (self.all.get_mut(place), epoch) else {
            return false;
        };
        let is_earlier =
            Some(epoch) < partition.next.leader_epoch && !partition.is_earlier_epoch_checked;
        let is_new = is_earlier || epoch > partition.checked_epoch;
        if is_new {
            partition.checked_epoch = partition.checked_epoch.max(epoch);
            partition.is_earlier_epoch_checked |= is_earlier;
            self.revalidate_start_offsets();
        }
        is_new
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
        read.map(|(place, partition)| {
            (
                place,
                partition.next.next_offset - i64::from(partition.reads_last),
            )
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
            partition.reads_last = false;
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
    /// Continues at an offset that new records have. This progress must replace that of the target, even if there is no record yet.
    fn move_to(&mut self, offset: i64, leader_epoch: Option<i32>) {
        self.next.next_offset = offset;
        self.next.leader_epoch = leader_epoch;
        self.next.last_timestamp = None;
        self.committed = self.next;
        self.is_moved = true;
        self.reads_last = false;
        self.refused = None;
    }

    fn new(next: Progress) -> Self {
        Self {
            checked_epoch: NO_EPOCH,
            is_earlier_epoch_checked: false,
            reads_last: false,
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
