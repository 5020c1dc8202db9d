//! The states in one partition of `__share_group_state`. Calls can arrive late and twice, so each one is fenced.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    convert::Infallible,
    hash::Hash,
};

use common::units::{PartitionKey, TopicId};
use coordinators::{Decided, IsGone, KeyValue, Now, Shard};
use kafka_compat::protocol::error::ResponseError as Kafka;
use scheduler::TimingWheel;
use serde::{Deserialize, Serialize};
use tracing::error;
use uuid::Uuid;

use super::{
    missing::{self, PartitionCount},
    page::Pages,
    redriven::{LetterPosition, LetterSet},
    snapshot::{self, Content, Progress, Snapshot},
};

/// How long a prepared change may take.
const PREPARED_MS: i64 = 30_000;
/// The most bytes of pages in a response, before its last page.
const RESPONSE_BYTES_MAX: usize = 1_000_000;

/// States of a group, by partition.
pub(crate) type States = BTreeMap<PartitionKey, Snapshot>;

/// The response to a call.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Response {
    pub(crate) states: States,
    pub(crate) pages: Pages,
}

/// A call about one group. Variants are sent by their position, so new ones go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// Creates the missing states in the topics of partitions that a member is about to get, and cancels a prepared change.
    Initialize(Vec<PartitionKey>),
    /// Returns a state to its leader in this epoch, and fences all earlier writers.
    Load(PartitionKey, i32),
    /// Stores a state and its changed pages, in one batch.
    Write(PartitionKey, Box<Snapshot>, Pages),
    /// Returns all states.
    Describe,
    /// Announces a change. The caller then checks that the group has no members.
    Prepare(Uuid),
    /// Makes the announced change. Returns the deleted states.
    Change(Uuid, StateChange),
    /// Returns some pages from this number on.
    ReadPages(PartitionKey, u16),
    /// Works like `Write`, and notes in the same batch that dead letters are redriven.
    WriteRedrive(PartitionKey, Box<Snapshot>, Pages, Vec<LetterPosition>),
}

/// A change of a group without members.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum StateChange {
    /// Sets start offsets. After a negative one, `share.auto.offset.reset` applies again.
    Reset(BTreeMap<PartitionKey, i64>),
    /// Deletes the progress in these topics.
    DeleteTopics(BTreeSet<TopicId>),
    /// Deletes all progress.
    DeleteAll,
}

#[derive(Debug, Default)]
pub(super) struct StateShard {
    groups: HashMap<String, States>,
    pages: HashMap<(String, PartitionKey), Pages>,
    /// The blocks of redriven dead letters, by group. They outlast the group, so that its dead letters do not become open again.
    redriven: HashMap<String, BTreeMap<LetterPosition, Vec<u8>>>,
    /// The prepared change of each group. A new leader of the shard has none.
    prepared: HashMap<String, Uuid>,
    prepared_until: TimingWheel<String>,
    /// Whether a record could not be read. Without it, accepted records could return and others vanish.
    is_incomplete: bool,
}

impl StateShard {
    /// Returns the records and the response of a call.
    pub(super) fn decide(
        &mut self,
        group: &str,
        operation: Operation,
        count: PartitionCount<'_>,
        now: Now,
    ) -> Result<(Vec<KeyValue>, Response), Kafka> {
        if self.is_incomplete {
            return Err(Kafka::CoordinatorNotAvailable);
        }
        let none = States::new();
        let stored = self.groups.get(group).unwrap_or(&none);
        let (mut written, mut records, mut response) =
            (States::new(), Vec::new(), Response::default());
        match operation {
            Operation::Initialize(keys) => {
                self.prepared.remove(group);
                written = missing::of_topics(stored, keys.into_iter(), count);
                // Only a commit proves that no other node has the shard, and a prepared change in it.
                written.extend(
                    stored
                        .first_key_value()
                        .map(|(key, state)| (*key, state.clone())),
                );
            }
            Operation::Load(key, leader_epoch) => {
                if !stored.contains_key(&key) {
                    written = missing::of_group(stored, count);
                }
                let state = stored
                    .get(&key)
                    .or(written.get(&key))
                    .ok_or(Kafka::UnknownTopicOrPartition)?;
                if leader_epoch < state.leader_epoch {
                    return Err(Kafka::FencedLeaderEpoch);
                }
                let loaded = Snapshot {
                    leader_epoch,
                    writer: Uuid::new_v4(),
                    number: 0,
                    ..state.clone()
                };
                response.states.insert(key, loaded.clone());
                written.insert(key, loaded);
            }
            Operation::Write(key, new, pages) => {
                let old = stored.get(&key).filter(|old| old.writer == new.writer);
                // An unclean election can lose a write, and the next one does not repeat its pages.
                let old = old.filter(|old| new.number <= old.number + 1);
                if new.number > old.ok_or(Kafka::FencedStateEpoch)?.number {
                    written.insert(key, *new);
                    records.extend(
                        pages
                            .into_iter()
                            .map(|(number, page)| snapshot::page(group, key, number, page)),
                    );
                }
            }
            Operation::WriteRedrive(key, new, pages, letters) => {
                (records, _) = self.decide(group, Operation::Write(key, new, pages), count, now)?;
                records.extend(self.mark_redriven(group, letters));
            }
            Operation::Describe => {
                response.states = missing::of_group(stored, count);
                response.states.extend(stored.clone());
            }
            Operation::Prepare(id) => {
                self.prepared.insert(group.to_owned(), id);
                self.prepared_until
                    .set(group.to_owned(), now.steady + PREPARED_MS);
            }
            Operation::Change(id, change) => {
                if self.prepared.get(group) != Some(&id) {
                    return Err(Kafka::CoordinatorLoadInProgress);
                }
                self.prepared.remove(group);
                if let StateChange::Reset(offsets) = &change {
                    written = missing::of_topics(stored, offsets.keys().copied(), count);
                    written.retain(|key, _| !offsets.contains_key(key));
                }
                (records, response.states) = self.apply(change, group, stored, now);
            }
            Operation::ReadPages(key, from) => {
                let mut bytes = 0;
                let pages = self.pages_of(group, key, from).take_while(|(_, page)| {
                    bytes += page.len();
                    bytes - page.len() < RESPONSE_BYTES_MAX
                });
                response.pages = pages
                    .map(|(number, page)| (*number, page.clone()))
                    .collect();
            }
        }
        records.extend(
            written
                .iter()
                .map(|(key, state)| state.record(group, *key, now.wall)),
        );
        Ok((records, response))
    }

    /// Calls `each` with the progress of each group in each partition; `None` if the shard is not served.
    pub(super) fn read(
        &self,
        count: PartitionCount<'_>,
        mut each: impl FnMut(&str, PartitionKey, &Progress),
    ) -> Option<()> {
        for (group, states) in &self.groups {
            for (key, state) in states.iter().chain(&missing::of_group(states, count)) {
                if let Some(progress) = &state.progress {
                    each(group, *key, progress);
                }
            }
        }
        (!self.is_incomplete).then_some(())
    }

    /// Returns the redriven dead letters of all groups, in one topic or in all; `None` if the shard is not served.
    pub(super) fn redriven(&self, topic: Option<TopicId>) -> Option<LetterSet> {
        let mut all = LetterSet::default();
        for (block, bits) in self.redriven.values().flatten() {
            if topic.is_none_or(|topic| topic == block.0.topic) {
                all.merge(*block, bits);
            }
        }
        (!self.is_incomplete).then_some(all)
    }

    fn mark_redriven(&self, group: &str, letters: Vec<LetterPosition>) -> Vec<KeyValue> {
        let mut changed = LetterSet::default();
        for letter in letters {
            changed.insert(letter);
        }
        for (block, bits) in self.redriven.get(group).into_iter().flatten() {
            if changed.blocks.contains_key(block) {
                changed.merge(*block, bits);
            }
        }
        let blocks = changed.blocks.into_iter();
        blocks
            .map(|(block, bits)| snapshot::redriven(group, block, Some(bits)))
            .collect()
    }

    fn pages_of<'a>(
        &'a self,
        group: &str,
        key: PartitionKey,
        from: u16,
    ) -> impl Iterator<Item = (&'a u16, &'a Vec<u8>)> + use<'a> {
        self.pages
            .get(&(group.to_owned(), key))
            .into_iter()
            .flat_map(move |pages| pages.range(from..))
    }

    /// Returns the records that remove a state and its pages.
    fn removals(&self, group: &str, key: PartitionKey) -> Vec<KeyValue> {
        let pages = self
            .pages_of(group, key, 0)
            .map(|(number, _)| snapshot::page(group, key, *number, Vec::new()));
        pages.chain([snapshot::removal(group, key)]).collect()
    }

    fn apply(
        &self,
        change: StateChange,
        group: &str,
        stored: &States,
        now: Now,
    ) -> (Vec<KeyValue>, States) {
        let mut deleted = stored.clone();
        match change {
            StateChange::Reset(offsets) => {
                let records = offsets.into_iter().flat_map(|(key, offset)| {
                    let state = Snapshot {
                        progress: (offset >= 0).then(|| Progress::at(offset)),
                        ..Snapshot::default()
                    };
                    self.removals(group, key)
                        .into_iter()
                        .chain([state.record(group, key, now.wall)])
                });
                return (records.collect(), States::new());
            }
            StateChange::DeleteTopics(topics) => {
                deleted.retain(|key, _| topics.contains(&key.topic));
            }
            StateChange::DeleteAll => {}
        }
        (
            deleted
                .keys()
                .flat_map(|key| self.removals(group, *key))
                .collect(),
            deleted,
        )
    }
}

/// Sets or removes an entry of an inner map. No inner map stays empty.
fn put<O: Eq + Hash, K: Ord, V>(
    maps: &mut HashMap<O, BTreeMap<K, V>>,
    outer: O,
    key: K,
    value: Option<V>,
) {
    if let Some(value) = value {
        maps.entry(outer).or_default().insert(key, value);
    } else if let Some(inner) = maps.get_mut(&outer) {
        inner.remove(&key);
        if inner.is_empty() {
            maps.remove(&outer);
        }
    }
}

impl Shard for StateShard {
    type AfterCommit = Infallible;

    fn replay(&mut self, record: &KeyValue) {
        match snapshot::read(record) {
            Some((group, key, Content::Snapshot(state))) => {
                put(&mut self.groups, group, key, state.map(|state| *state));
            }
            Some((group, key, Content::Page(number, page))) => {
                put(&mut self.pages, (group, key), number, page);
            }
            Some((group, key, Content::Redriven(first, bits))) => {
                put(&mut self.redriven, group, (key, first), bits);
            }
            None => self.is_incomplete = true,
        }
    }

    fn loaded(&mut self, _now: Now) {
        if self.is_incomplete {
            error!(
                "__share_group_state has records of a later release, so some share groups are not served; upgrade this node"
            );
        }
    }

    fn next_deadline(&self) -> Option<i64> {
        self.prepared_until.next()
    }

    fn on_deadline(&mut self, now: Now) -> Option<Decided<(), Infallible>> {
        self.prepared.remove(&self.prepared_until.pop(now.steady)?);
        Some(Decided::reply(()))
    }

    fn removals_of_topics(&self, is_gone: IsGone<'_>) -> Vec<KeyValue> {
        let removals = self.groups.iter().flat_map(|(group, states)| {
            let gone = states.keys().filter(|key| is_gone("", Some(key.topic)));
            gone.flat_map(|key| self.removals(group, *key))
        });
        let of_letters = self.redriven.iter().flat_map(|(group, blocks)| {
            let gone = blocks
                .keys()
                .filter(|(key, _)| is_gone("", Some(key.topic)));
            gone.map(|block| snapshot::redriven(group, *block, None))
        });
        removals.chain(of_letters).collect()
    }

    fn after_commit(&mut self, task: Infallible, _: bool, _: Now) -> Decided<(), Infallible> {
        match task {}
    }
}
