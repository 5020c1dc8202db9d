//! The groups of one partition of `__consumer_offsets`.

mod census;
mod expiry;
mod offsets;

use std::{collections::HashMap, time::Duration};

use common::units::TimestampMs;
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{
        JoinGroupResponse, SyncGroupResponse,
        describe_groups_response::{DescribedGroup, DescribedGroupMember},
    },
};
use scheduler::TimingWheel;
use settings::{GroupConfig, LiveConfig};
use storage::control::MarkerKind;
use tokio::sync::oneshot;

pub use self::expiry::{DueTimes, LatestDueTime, Position};
use super::{
    Images,
    classic::{
        AfterCommit as GroupAfterCommit, ClassicContext, ClassicGroup, Identity, JoinRequest,
        Leaving, State, Step, SyncRequest, refused_join, text,
    },
    consumer::{self, ConsumerGroup},
    deadline::Deadline,
    offsets::Offsets,
    rebalances::Rebalances,
    record::{self, DecodedRecord},
    share::{self, ShareGroup},
    subscriber::Subscriber,
    transactional_offsets::{GroupPartition, TransactionalOffsets},
};
use crate::{Decided, IsGone, KeyValue, Now, Shard};

/// Kafka's name of groups of the classic protocol.
const CLASSIC: &str = "classic";

/// The work that a group does after its records are committed.
#[derive(Debug)]
pub struct AfterCommit {
    group: String,
    task: GroupAfterCommit,
}

/// The groups of a partition, and their committed offsets.
#[derive(Debug)]
pub struct GroupShard {
    live: LiveConfig,
    pub(super) images: Images,
    pub(super) groups: HashMap<String, ClassicGroup>,
    /// Groups of the consumer protocol. A group id is either here or in `groups`.
    pub(super) consumers: HashMap<String, ConsumerGroup>,
    /// Share groups. Their ids are in no other map.
    pub(super) shares: HashMap<String, ShareGroup>,
    /// The client of the last heartbeat of each group with regular expressions. They match only topics that it may describe.
    pub(super) regex_subscribers: HashMap<String, Box<dyn Subscriber>>,
    pub(super) offsets: Offsets,
    transactional_offsets: TransactionalOffsets,
    pub(super) deadlines: TimingWheel<Deadline>,
    rebalances: Rebalances,
}

/// A group in the response to ListGroups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The group id.
    pub group: String,
    /// The protocol type: `consumer`, `connect`, …; empty if the group only commits offsets.
    pub protocol_type: String,
    /// Kafka's name of the group's state.
    pub state: &'static str,
    /// Kafka's name of the group's type: `classic`, `consumer` or `share`.
    pub kind: &'static str,
}

pub(super) type Decision<R> = Decided<R, AfterCommit>;

impl GroupShard {
    /// Returns whether ACLs are in force.
    pub(super) fn has_authorizer(&self) -> bool {
        self.live.get().access.has_authorizer
    }

    /// Returns an empty shard.
    pub fn new(live: LiveConfig, images: Images) -> Self {
        Self {
            live,
            images,
            groups: HashMap::new(),
            consumers: HashMap::new(),
            shares: HashMap::new(),
            regex_subscribers: HashMap::new(),
            offsets: Offsets::default(),
            transactional_offsets: TransactionalOffsets::default(),
            deadlines: TimingWheel::default(),
            rebalances: Rebalances::default(),
        }
    }

    pub(super) fn config(&self) -> GroupConfig {
        self.live.get().groups
    }

    /// Calls `step` with a group; returns `None` if there is no such group.
    pub(super) fn with<R>(
        &mut self,
        id: &str,
        now: Now,
        step: impl FnOnce(&mut ClassicGroup, &mut ClassicContext<'_>) -> R,
    ) -> Option<R> {
        let config = self.config();
        let group = self.groups.get_mut(id)?;
        let mut context = ClassicContext {
            deadlines: &mut self.deadlines,
            config: &config,
            now,
        };
        let before = group.state;
        let stepped = step(group, &mut context);
        self.rebalances.stepped(id, before, group.state, now);
        Some(stepped)
    }

    /// Handles a join. The response comes through the channel.
    pub fn join(
        &mut self,
        request: &JoinRequest,
        now: Now,
    ) -> Decision<oneshot::Receiver<JoinGroupResponse>> {
        let id = &request.group;
        let config = self.config();
        let timeout = i64::from(request.session_timeout_ms);
        if !(config.min_session_timeout_ms..=config.max_session_timeout_ms).contains(&timeout) {
            return Decided::reply(answered(refused_join(
                Kafka::InvalidSessionTimeout,
                &request.who.member,
            )));
        }
        if self.shares.contains_key(id) {
            let refused = refused_join(Kafka::InconsistentGroupProtocol, &request.who.member);
            return Decided::reply(answered(refused));
        }
        let is_consumer = self.consumers.get(id).map(ConsumerGroup::is_empty);
        if is_consumer == Some(false) {
            return self.join_consumers(request, now);
        }
        // If the client sends a member id, an empty group does not know it.
        let mut before = if request.who.member.is_empty() {
            self.make_way(id)
        } else {
            Vec::new()
        };
        if !self.groups.contains_key(id) {
            if !request.who.member.is_empty() {
                return Decided::reply(answered(refused_join(
                    Kafka::UnknownMemberId,
                    &request.who.member,
                )));
            }
            let group = ClassicGroup::new(id.clone(), now.wall);
            self.groups.insert(id.clone(), group);
        }
        let joined = self.with(id, now, |group, context| group.join(request, context));
        match joined {
            Some(mut join) => {
                before.append(&mut join.step.records);
                join.step.records = before;
                decided(id, join.step, join.answer)
            }
            None => Decided::reply(answered(refused_join(Kafka::UnknownMemberId, ""))),
        }
    }

    /// Handles a sync. The response comes through the channel.
    pub fn sync(
        &mut self,
        request: SyncRequest,
        now: Now,
    ) -> Decision<oneshot::Receiver<SyncGroupResponse>> {
        let id = request.group.clone();
        if self.is_consumer_group(&id) {
            let synced = self.sync_consumers(&request, now);
            let refused = |code: Kafka| SyncGroupResponse::default().with_error_code(code.code());
            return Decided::reply(answered(synced.unwrap_or_else(refused)));
        }
        let synced = self.with(&id, now, |group, context| group.sync(request, context));
        match synced.unwrap_or(Err(Kafka::UnknownMemberId)) {
            Ok(sync) => decided(&id, sync.step, sync.answer),
            Err(code) => Decided::reply(answered(
                SyncGroupResponse::default().with_error_code(code.code()),
            )),
        }
    }

    /// Handles a heartbeat.
    pub fn heartbeat(
        &mut self,
        id: &str,
        who: &Identity,
        generation: i32,
        now: Now,
    ) -> Decision<Result<(), Kafka>> {
        if self.is_consumer_group(id) {
            return Decided::reply(self.heartbeat_consumers(id, who, generation, now));
        }
        let outcome = self.with(id, now, |group, context| {
            group.heartbeat(who, generation, context)
        });
        Decided::reply(outcome.unwrap_or(Err(Kafka::UnknownMemberId)))
    }

    /// Removes members. The reply has a result for each, or one error for all.
    pub fn leave(
        &mut self,
        id: &str,
        leaving: &[Leaving],
        now: Now,
    ) -> Decision<Result<Vec<Result<(), Kafka>>, Kafka>> {
        if self.is_consumer_group(id) {
            return self.leave_consumers(id, leaving, now);
        }
        match self.with(id, now, |group, context| group.leave(leaving, context)) {
            Some((answers, step)) => decided(id, step, Ok(answers)),
            None => Decided::reply(Err(Kafka::UnknownMemberId)),
        }
    }

    /// Returns all groups.
    pub fn list(&self) -> Vec<Listed> {
        let groups = self.groups.values().map(|group| Listed {
            group: group.id.clone(),
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            state: group.state.name(),
            kind: CLASSIC,
        });
        let consumers = self.consumers.values().map(ConsumerGroup::listed);
        let shares = self.shares.iter().map(|(id, group)| group.listed(id));
        groups.chain(consumers).chain(shares).collect()
    }

    /// Describes a group and its members; `None` if there is no such group.
    pub fn describe(&self, id: &str) -> Option<DescribedGroup> {
        let group = self.groups.get(id)?;
        let protocol = (group.state == State::Stable)
            .then_some(group.protocol.as_deref())
            .flatten();
        let members = group.members().map(|member| {
            let described_member = DescribedGroupMember::default()
                .with_member_id(text(&member.id))
                .with_group_instance_id(member.instance.as_deref().map(text))
                .with_client_id(text(&member.client_id))
                .with_client_host(text(&member.client_host))
                .with_member_assignment(member.assignment.clone());
            match protocol {
                Some(_) => described_member.with_member_metadata(member.metadata(protocol)),
                None => described_member,
            }
        });
        let described = DescribedGroup::default()
            .with_group_id(text(id).into())
            .with_group_state(text(group.state.name()))
            .with_protocol_type(text(group.protocol_type.as_deref().unwrap_or_default()))
            .with_protocol_data(text(protocol.unwrap_or_default()))
            .with_members(members.collect());
        Some(described)
    }

    /// Deletes a group without members, and its committed offsets.
    pub fn delete(&mut self, id: &str) -> Decision<Result<(), Kafka>> {
        match self.groups.get(id) {
            None if self.is_consumer_group(id) => self.delete_consumers(id),
            None => Decided::reply(Err(Kafka::GroupIdNotFound)),
            Some(group) if group.state != State::Empty => Decided::reply(Err(Kafka::NonEmptyGroup)),
            Some(_) => {
                let mut records = self.removals_of_all(id);
                records.push(record::group(id, None));
                Decided::write(records, Ok(()))
            }
        }
    }

    fn on(&mut self, deadline: Deadline, now: Now) -> Decision<()> {
        let (id, step) = match deadline {
            Deadline::Join(id) => {
                let step = self.with(&id, now, ClassicGroup::on_join_deadline);
                (id, step)
            }
            Deadline::Sync(id) => {
                let step = self.with(&id, now, ClassicGroup::on_sync_deadline);
                (id, step)
            }
            Deadline::PendingJoins(id) => {
                let step = self.with(&id, now, ClassicGroup::on_pending_joins_deadline);
                (id, step)
            }
            Deadline::Session(id, member) => {
                let step = self.with(&id, now, |group, context| {
                    group.on_session_deadline(&member, context)
                });
                (id, step)
            }
            Deadline::Consumer(deadline) => return self.on_consumer_deadline(&deadline, now),
            Deadline::ShareSession(id, member) => return self.on_share_deadline(&id, &member, now),
        };
        decided(&id, step.unwrap_or_default(), ())
    }
}

impl Shard for GroupShard {
    type AfterCommit = AfterCommit;

    fn replay(&mut self, record: &KeyValue) {
        match record::read(record) {
            Some(DecodedRecord::Offset {
                group,
                topic,
                partition,
                value,
            }) => {
                if let Some(value) = &value
                    && !self.is_consumer_group(&group)
                {
                    let since = TimestampMs(value.committed_ms);
                    let known = self.groups.entry(group.clone());
                    known.or_insert_with(|| ClassicGroup::new(group.clone(), since));
                }
                if let Some(value) = value {
                    self.transactional_offsets
                        .invalidate(&group, &topic, partition);
                    self.offsets.insert(&group, topic, partition, value);
                } else {
                    self.transactional_offsets.remove(&group, &topic, partition);
                    self.offsets.remove(&group, &topic, partition);
                }
            }
            Some(DecodedRecord::Group { group, value }) => {
                if let Some(value) = value {
                    let known = ClassicGroup::from_value(group.clone(), value);
                    self.consumers.remove(&group);
                    self.groups.insert(group, known);
                } else {
                    self.groups.remove(&group);
                    self.rebalances.forget(&group);
                }
            }
            None => {
                if let Some(said) = consumer::read(record) {
                    self.replay_consumer(said);
                } else if let Some((id, change)) = share::read(record) {
                    self.replay_share(id, change);
                }
            }
        }
    }

    fn replay_in_transaction(&mut self, producer_id: i64, record: &KeyValue) {
        if let Some(DecodedRecord::Offset {
            group,
            topic,
            partition,
            value: Some(value),
        }) = record::read(record)
        {
            if !self.is_consumer_group(&group) {
                let since = TimestampMs(value.committed_ms);
                let known = self.groups.entry(group.clone());
                known.or_insert_with(|| ClassicGroup::new(group.clone(), since));
            }
            let place = GroupPartition {
                group,
                topic,
                partition,
            };
            self.transactional_offsets.add(producer_id, place, value);
        }
    }

    fn on_marker(&mut self, producer_id: i64, kind: MarkerKind) {
        let commits = kind == MarkerKind::Commit;
        let committed = self.transactional_offsets.end(producer_id, commits);
        for (place, value) in committed {
            self.offsets
                .insert(&place.group, place.topic, place.partition, value);
        }
    }

    fn loaded(&mut self, now: Now) {
        let ids: Vec<_> = self.groups.keys().cloned().collect();
        for id in ids {
            self.with(&id, now, ClassicGroup::loaded);
        }
        self.consumers_loaded(now);
        self.shares_loaded(now);
    }

    fn report_load(&self, records: u64, took: Duration) {
        self.report_load_time(records, took);
    }

    fn next_deadline(&self) -> Option<i64> {
        self.deadlines.next()
    }

    fn on_deadline(&mut self, now: Now) -> Option<Decision<()>> {
        let deadline = self.deadlines.pop(now.steady)?;
        Some(self.on(deadline, now))
    }

    fn removals_of_topics(&self, is_gone: IsGone<'_>) -> Vec<KeyValue> {
        let groups = self.groups.keys().chain(self.consumers.keys());
        groups
            .flat_map(|group| self.removals_of_deleted(group, is_gone))
            .collect()
    }

    fn after_commit(&mut self, task: AfterCommit, committed: bool, now: Now) -> Decision<()> {
        let AfterCommit { group: id, task } = task;
        let step = self.with(&id, now, |group, context| match task {
            GroupAfterCommit::Assign {
                generation,
                assignments,
            } => group.assign(generation, assignments, committed, context),
            task @ GroupAfterCommit::Welcome { .. } => {
                group.welcome(&task, committed);
                Step::default()
            }
        });
        decided(&id, step.unwrap_or_default(), ())
    }
}

/// Converts a group's step to a decision. The records are not replayed, because the step has changed the group already.
pub(super) fn decided<R>(group: &str, step: Step, reply: R) -> Decision<R> {
    Decided {
        records: step.records,
        replay: false,
        reply,
        after_commit: step.after_commit.map(|task| AfterCommit {
            group: group.to_owned(),
            task,
        }),
    }
}

pub(super) fn answered<T>(answer: T) -> oneshot::Receiver<T> {
    let (tell, hear) = oneshot::channel();
    drop(tell.send(answer));
    hear
}
