//! A group of the classic protocol: members join, the leader assigns partitions, and this generation lasts until a member joins or leaves.
//!
//! ```text
//! Empty ──join──> PreparingRebalance ──all joined, or time is over──> CompletingRebalance ──leader synced──> Stable
//!   ^                 ^    │ nobody joined                                   │ join, leave, no sync              │ join, leave,
//!   └─────────────────│────┘                                                 v                                   │ no heartbeat
//!                     └──────────────────────────────────────────────────────┴───────────────────────────────────┘
//! ```
//! Source: Apache Kafka, `ClassicGroup`, `GroupMetadataManager.classicGroupJoin` and what follows it.

mod convert;
mod join;
mod leave;
mod member;
mod pending_joins;
mod rebalance;
mod sync;

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use common::units::TimestampMs;
use indexmap::IndexMap;
use kafka_compat::{
    fields::FieldReader,
    protocol::{
        error::ResponseError as Kafka,
        messages::{JoinGroupResponse, join_group_response},
        protocol::StrBytes,
    },
};
use scheduler::TimingWheel;
use settings::GroupConfig;

use self::pending_joins::PendingJoins;
pub(super) use self::{convert::Converted, member::Member};
pub use self::{join::JoinRequest, leave::Leaving, member::Identity, sync::SyncRequest};
use super::{
    deadline::Deadline,
    record::{self, GroupValue, MemberValue},
    supported_protocols::SupportedProtocols,
};
use crate::{KeyValue, Now};

/// The protocol type of consumers.
pub(super) const CONSUMER: &str = "consumer";

/// The state of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// The parts of the shard that the methods of a group use.
pub(super) struct ClassicContext<'a> {
    pub(super) deadlines: &'a mut TimingWheel<Deadline>,
    pub(super) config: &'a GroupConfig,
    pub(super) now: Now,
}

impl ClassicContext<'_> {
    fn set(&mut self, deadline: Deadline, in_ms: i64) {
        let at = self.now.steady.saturating_add(in_ms);
        self.deadlines.set(deadline, at);
    }
}

/// The work that a group does after its records are committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AfterCommit {
    /// Sends the leader's assignments to all members.
    Assign {
        generation: i32,
        assignments: BTreeMap<String, Bytes>,
    },
    /// Tells a static member that came back that nothing changed.
    Welcome {
        generation: i32,
        member: String,
        skips: bool,
        leader_before: String,
    },
}

/// The result of a step: records to append, and what to do after their commit.
#[derive(Debug, Default)]
pub(super) struct Step {
    pub(super) records: Vec<KeyValue>,
    pub(super) after_commit: Option<AfterCommit>,
}

/// A group.
#[derive(Debug)]
pub(super) struct ClassicGroup {
    pub(super) id: String,
    pub(super) state: State,
    previous: State,
    pub(super) since: TimestampMs,
    pub(super) generation: i32,
    pub(super) protocol_type: Option<String>,
    pub(super) protocol: Option<String>,
    leader: Option<String>,
    /// The members, in the order in which they joined.
    members: IndexMap<String, Member>,
    /// The protocols that the members support.
    supported: SupportedProtocols,
    /// Static members by their instance ids.
    instances: HashMap<String, String>,
    /// Member ids that were given to clients and have not joined yet.
    pending_joins: PendingJoins,
    /// Members that joined this generation and have not synced yet.
    pending_syncs: HashSet<String>,
    /// Whether a member joined while the group waited for its first members.
    new_member_added: bool,
    /// How much longer the group may wait for its first members after the present deadline.
    join_left_ms: i64,
}

impl ClassicGroup {
    pub(super) fn new(id: String, now: TimestampMs) -> Self {
        Self {
            id,
            state: State::Empty,
            previous: State::Empty,
            since: now,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: IndexMap::new(),
            supported: SupportedProtocols::default(),
            instances: HashMap::new(),
            pending_joins: PendingJoins::default(),
            pending_syncs: HashSet::new(),
            new_member_added: false,
            join_left_ms: 0,
        }
    }

    /// Returns the group of a record. A group with members is stable.
    pub(super) fn from_value(id: String, value: GroupValue) -> Self {
        let state = if value.members.is_empty() {
            State::Empty
        } else {
            State::Stable
        };
        let mut group = Self {
            state,
            previous: state,
            since: TimestampMs(value.since_ms),
            generation: value.generation,
            protocol_type: Some(value.protocol_type).filter(|kind| !kind.is_empty()),
            leader: value.leader,
            ..Self::new(id, TimestampMs(value.since_ms))
        };
        for member in value.members {
            let protocol = value.protocol.clone().unwrap_or_default();
            group.add(Member::from_value(member, protocol));
        }
        group.protocol = value.protocol;
        group
    }

    /// Returns the record of the group with new assignments, if there are any.
    fn record(&self, assignments: Option<&BTreeMap<String, Bytes>>) -> KeyValue {
        let protocol = self.protocol.as_deref();
        let members = self.members.values().map(|member| {
            let assigned = match assignments {
                Some(assignments) => assignments.get(&member.id).cloned().unwrap_or_default(),
                None => member.assignment.clone(),
            };
            MemberValue {
                id: member.id.clone(),
                instance: member.instance.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: member.session_timeout_ms,
                subscription: member.metadata(protocol),
                assignment: assigned,
            }
        });
        let value = GroupValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            since_ms: self.since.0,
            members: members.collect(),
        };
        record::group(&self.id, Some(&value))
    }

    fn go(&mut self, state: State, now: Now) {
        self.previous = self.state;
        self.state = state;
        self.since = now.wall;
    }

    fn is(&self, state: State) -> bool {
        self.state == state
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// Returns whether all members support a protocol.
    fn is_common(&self, protocol: &str) -> bool {
        self.supported.is_common(protocol, self.members.len())
    }

    /// Returns the number of members, including ids that have not joined yet.
    pub(super) fn size(&self) -> usize {
        self.members.len() + self.pending_joins.len()
    }

    fn is_leader(&self, member: &str) -> bool {
        self.leader.as_deref() == Some(member)
    }

    fn add(&mut self, member: Member) {
        if self.members.is_empty() && self.protocol_type.is_none() {
            self.protocol_type = Some(member.protocol_type.clone());
        }
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), member.id.clone());
        }
        self.leader.get_or_insert_with(|| member.id.clone());
        self.pending_joins.remove(&member.id);
        self.supported.add(&member.protocols);
        if let Some(replaced) = self.members.insert(member.id.clone(), member) {
            self.supported.remove(&replaced.protocols);
        }
    }

    fn remove(&mut self, id: &str, why: &str, context: &mut ClassicContext<'_>) {
        context
            .deadlines
            .cancel(&Deadline::Session(self.id.clone(), id.to_owned()));
        self.pending_syncs.remove(id);
        self.pending_joins.remove(id);
        let Some(member) = self.members.shift_remove(id) else {
            return;
        };
        super::member_log::removed(&self.id, id, why);
        self.supported.remove(&member.protocols);
        if let Some(instance) = &member.instance {
            self.instances.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Checks member id and instance id of a request.
    pub(super) fn identify(&self, who: &Identity) -> Result<(), Kafka> {
        if let Some(instance) = &who.instance {
            match self.instances.get(instance) {
                None => return Err(Kafka::UnknownMemberId),
                Some(id) if *id != who.member => return Err(Kafka::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(&who.member) {
            Ok(())
        } else {
            Err(Kafka::UnknownMemberId)
        }
    }

    /// Restarts the session of a member.
    pub(super) fn renew_session(&mut self, id: &str, context: &mut ClassicContext<'_>) {
        if let Some(member) = self.members.get_mut(id) {
            member.is_new = false;
            let session = i64::from(member.session_timeout_ms);
            context.set(Deadline::Session(self.id.clone(), id.to_owned()), session);
        }
    }

    /// Restarts all sessions, after the group was read from the log.
    pub(super) fn loaded(&mut self, context: &mut ClassicContext<'_>) {
        let ids: Vec<_> = self.members.keys().cloned().collect();
        for id in ids {
            self.renew_session(&id, context);
        }
    }

    /// Returns the members for the response to their leader.
    fn joined_members(&self) -> Vec<join_group_response::JoinGroupResponseMember> {
        let protocol = self.protocol.as_deref();
        let to_response = |member: &Member| {
            join_group_response::JoinGroupResponseMember::default()
                .with_member_id(text(&member.id))
                .with_group_instance_id(member.instance.as_deref().map(text))
                .with_metadata(member.metadata(protocol))
        };
        self.members.values().map(to_response).collect()
    }

    /// Returns the response to a join. The leader's response has all members.
    fn joined(&self, member: &str, with_members: bool) -> JoinGroupResponse {
        let members = if with_members {
            self.joined_members()
        } else {
            Vec::new()
        };
        JoinGroupResponse::default()
            .with_generation_id(self.generation)
            .with_protocol_type(self.protocol_type.as_deref().map(text))
            .with_protocol_name(self.protocol.as_deref().map(text))
            .with_leader(text(self.leader.as_deref().unwrap_or_default()))
            .with_member_id(text(member))
            .with_members(members)
    }

    /// Returns the topics that the members are subscribed to; `None` if that is unknown.
    pub(super) fn subscribed(&self) -> Option<HashSet<String>> {
        if self.protocol_type.as_deref() != Some(CONSUMER) {
            return None;
        }
        let mut topics = HashSet::new();
        let protocol = self.protocol.as_deref()?;
        for member in self.members.values() {
            topics.extend(topics_of(member.metadata(Some(protocol)))?);
        }
        Some(topics)
    }

    /// Checks whether offsets may be committed in a transaction. A client without a member id is not checked, and a rebalance does not
    /// matter.
    pub(super) fn may_commit_in_transaction(
        &self,
        who: &Identity,
        generation: i32,
    ) -> Result<(), Kafka> {
        let is_member = !who.member.is_empty() || who.instance.is_some();
        if generation < 0 && (self.is(State::Empty) || !is_member) {
            return Ok(());
        }
        self.identify(who)?;
        if generation != self.generation {
            return Err(Kafka::IllegalGeneration);
        }
        Ok(())
    }

    /// Checks whether a client may commit offsets in a generation.
    pub(super) fn may_commit(&self, who: &Identity, generation: i32) -> Result<(), Kafka> {
        let is_member = !who.member.is_empty() || who.instance.is_some();
        if generation < 0 && self.is(State::Empty) {
            return Ok(());
        }
        if generation < 0 && !is_member {
            return if self.is(State::Empty) {
                Ok(())
            } else {
                Err(Kafka::UnknownMemberId)
            };
        }
        self.identify(who)?;
        if generation != self.generation {
            return Err(Kafka::IllegalGeneration);
        }
        if self.is(State::CompletingRebalance) {
            return Err(Kafka::RebalanceInProgress);
        }
        Ok(())
    }
}

/// Reads the topics of a consumer's subscription of any version: later versions add fields behind them. The codec is not used, since
/// it allocates as many elements as a count announces. Source: Apache Kafka, `ConsumerProtocolSubscription`.
fn topics_of(subscription: Bytes) -> Option<Vec<String>> {
    let mut from = FieldReader::new(subscription);
    let _version = from.i16()?;
    from.array(FieldReader::string)
}

/// Returns a response that refuses a join.
pub(super) fn refused_join(code: Kafka, member: &str) -> JoinGroupResponse {
    JoinGroupResponse::default()
        .with_error_code(code.code())
        .with_generation_id(-1)
        .with_protocol_name(None)
        .with_member_id(text(member))
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
