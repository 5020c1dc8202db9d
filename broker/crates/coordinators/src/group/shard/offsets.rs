//! Commits and deletes the offsets of groups.

use std::collections::HashMap;

use kafka_compat::protocol::error::ResponseError as Kafka;

use super::{Decision, GroupShard};
use crate::{
    Decided, IsGone, KeyValue, Now,
    group::{
        classic::{CONSUMER, ClassicGroup, Identity, State},
        consumer::ConsumerGroup,
        offsets::{Commit, Committed},
        record::{self, OffsetValue},
    },
};

impl GroupShard {
    /// Commits offsets, all or none. `expires_ms` is -1 unless an old client has set how long they are kept.
    pub fn commit(
        &mut self,
        id: &str,
        who: &Identity,
        generation: i32,
        (commits, expires_ms): (&[Commit], i64),
        now: Now,
    ) -> Decision<Result<(), Kafka>> {
        let allowed = self.with(id, now, |group, context| {
            group.may_commit(who, generation)?;
            group.renew_session(&who.member, context);
            Ok(())
        });
        let allowed = match allowed {
            Some(allowed) => allowed,
            None if self.is_consumer_group(id) => {
                self.consumers_may_commit(id, who, generation, commits)
            }
            // A client without a group membership may commit under any group id.
            None if generation < 0 && !self.shares.contains_key(id) => Ok(()),
            None => Err(Kafka::GroupIdNotFound),
        };
        if let Err(code) = allowed {
            return Decided::reply(Err(code));
        }
        Decided::write(commit_records(id, commits, expires_ms, now), Ok(()))
    }

    /// Commits offsets in a transaction. They take effect when it is committed.
    pub fn commit_in_transaction(
        &mut self,
        id: &str,
        who: &Identity,
        generation: i32,
        commits: &[Commit],
        now: Now,
    ) -> Decision<Result<(), Kafka>> {
        let allowed = self.with(id, now, |group, context| {
            group.may_commit_in_transaction(who, generation)?;
            group.renew_session(&who.member, context);
            Ok(())
        });
        let allowed = match allowed {
            Some(allowed) => allowed,
            None if self.is_consumer_group(id) => {
                self.consumers_may_commit_in_transaction(id, who, generation, commits)
            }
            None if generation < 0 && !self.shares.contains_key(id) => Ok(()),
            None => Err(Kafka::IllegalGeneration),
        };
        match allowed {
            Ok(()) => Decided::write(commit_records(id, commits, -1, now), Ok(())),
            Err(code) => Decided::reply(Err(code)),
        }
    }

    /// Returns whether an open transaction commits an offset for a partition.
    pub fn is_unstable(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.transactional_offsets.has(group, topic, partition)
    }

    /// Returns the committed offset of a partition.
    pub fn committed(&self, group: &str, topic: &str, partition: i32) -> Option<Committed> {
        let value = self.offsets.get(group, topic, partition);
        value.map(Committed::from)
    }

    /// Returns all committed offsets of a group, by topic.
    pub fn all_committed(&self, group: &str) -> Vec<(String, Vec<(i32, Committed)>)> {
        let topics = self.offsets.of(group).map(|(topic, of_topic)| {
            let of_topic = of_topic.iter();
            let committed = of_topic.map(|(partition, value)| (*partition, Committed::from(value)));
            (topic.clone(), committed.collect())
        });
        topics.collect()
    }

    /// Returns the partitions that a group committed offsets for, including open transactions.
    fn all_partitions(&self, id: &str) -> Vec<(String, i32)> {
        let committed = self.offsets.partitions(id);
        let pending = self.transactional_offsets.partitions(id);
        let mut partitions: Vec<_> = committed.chain(pending).collect();
        partitions.sort_unstable();
        partitions.dedup();
        partitions
    }

    /// Returns the records that remove the offsets that a group has committed for deleted topics.
    pub(super) fn removals_of_deleted(&self, id: &str, is_gone: IsGone<'_>) -> Vec<KeyValue> {
        let mut partitions = self.all_partitions(id);
        partitions.retain(|(topic, partition)| {
            let last = self.transactional_offsets.last(id, topic, *partition);
            let last = last.or_else(|| self.offsets.get(id, topic, *partition));
            is_gone(topic, last.and_then(|value| value.topic_id))
        });
        removals(id, &partitions)
    }

    /// Returns the records that remove all committed offsets of a group, including those of open transactions.
    pub(in crate::group) fn removals_of_all(&self, id: &str) -> Vec<KeyValue> {
        removals(id, &self.all_partitions(id))
    }

    /// Deletes the committed offsets of partitions, unless the group is subscribed to their topic. The reply has a result for each.
    pub fn delete_offsets(
        &mut self,
        id: &str,
        places: &[(String, i32)],
    ) -> Decision<Result<Vec<Result<(), Kafka>>, Kafka>> {
        let consumers = self.consumers.get(id);
        let Some(is_empty) = consumers
            .map(ConsumerGroup::is_empty)
            .or_else(|| self.groups.get(id).map(|group| group.state == State::Empty))
        else {
            return Decided::reply(Err(Kafka::GroupIdNotFound));
        };
        let classic = self.groups.get(id);
        let is_other = classic.is_some_and(|g| g.protocol_type.as_deref() != Some(CONSUMER));
        if !is_empty && is_other {
            return Decided::reply(Err(Kafka::NonEmptyGroup));
        }
        let read = classic.and_then(ClassicGroup::subscribed);
        let reads = |topic: &String| match consumers {
            Some(group) => group.reads(topic),
            // If the subscription cannot be read, the group may be subscribed to any topic.
            None => read.as_ref().is_none_or(|read| read.contains(topic)),
        };
        // A request may name the same topic thousands of times.
        let mut known = HashMap::new();
        let (mut answers, mut gone) = (Vec::new(), Vec::new());
        for (topic, partition) in places {
            if !is_empty && *known.entry(topic).or_insert_with(|| reads(topic)) {
                answers.push(Err(Kafka::GroupSubscribedToTopic));
                continue;
            }
            answers.push(Ok(()));
            let is_there = self.offsets.get(id, topic, *partition).is_some();
            if is_there || self.is_unstable(id, topic, *partition) {
                gone.push((topic.clone(), *partition));
            }
        }
        Decided::write(removals(id, &gone), Ok(answers))
    }
}

fn commit_records(group: &str, commits: &[Commit], expires_ms: i64, now: Now) -> Vec<KeyValue> {
    let records = commits.iter().map(|commit| {
        let value = OffsetValue {
            offset: commit.offset,
            leader_epoch: commit.leader_epoch,
            metadata: commit.metadata.clone(),
            committed_ms: now.wall.0,
            expires_ms,
            topic_id: Some(commit.topic_id),
            last_due: None,
        };
        record::offset(group, &commit.topic, commit.partition, Some(&value))
    });
    records.collect()
}

fn removals(group: &str, places: &[(String, i32)]) -> Vec<KeyValue> {
    let places = places.iter();
    places
        .map(|(topic, partition)| record::offset(group, topic, *partition, None))
        .collect()
}
