//! A group of the consumer protocol (KIP-848): the broker assigns partitions, and the heartbeats of each member move it towards its
//! assignment.
//!
//! ```text
//! a member joins, leaves or changes its subscription; a topic changes ──> group epoch + 1
//! group epoch > assignment epoch ──assign/──> target: the partitions of each member; assignment epoch = group epoch
//! a member's heartbeat ──reconcile.rs──> revokes partitions that are not in its target (Unrevoked)
//!                                    ──> gets partitions that no other member owns (Unreleased until all are free)
//!                                    ──> Stable: member epoch = assignment epoch
//! ```
//! A partition has one owner at a time: it is in `assigned` or `revoking` of one member, and other members get it when it is in neither.
//! Only [`ConsumerGroup::replay`] changes a group; `heartbeat.rs`, `leave.rs`, `regex.rs`, `classic.rs` and `convert.rs` decide, and return
//! records. Source: Apache Kafka 4.3, `GroupMetadataManager`, `ConsumerGroup`.

mod assign;
mod classic;
mod convert;
mod describe;
mod hash;
mod heartbeat;
mod images;
mod leave;
mod member;
mod offsets;
mod protocol;
mod reconcile;
mod record;
mod regex;
mod shard;
mod subscription;
mod target;
#[cfg(test)]
pub(super) mod tests;
mod validate;

use std::collections::{BTreeMap, HashMap};

use common::units::{TimestampMs, TopicId};
use metadata::Image;
use scheduler::TimingWheel;
use settings::ConsumerConfig;

pub use self::protocol::read_assignment;
pub use self::{
    heartbeat::{ConsumerHeartbeatRequest, ConsumerHeartbeatResponse, Refused},
    images::Images,
    validate::validate,
};
pub(super) use self::{
    member::Member,
    record::{DecodedRecord, key, read, value},
    validate::{invalid, refuse_blank},
};
use self::{
    member::{Owned, Target},
    record::{RecordContent, Resolved},
};
use super::{
    deadline::{ConsumerDeadline, Deadline},
    supported_protocols::SupportedProtocols,
};
use crate::{KeyValue, Now};

/// The group epoch and the assignment epoch of a new group.
const FIRST_EPOCH: i32 = 1;

/// The parts of the shard that decisions use.
#[derive(Clone, Copy)]
struct ConsumerContext<'a> {
    image: &'a Image,
    config: &'a ConsumerConfig,
    now: Now,
}

/// A change to a deadline.
#[derive(Debug)]
enum Timer {
    Set(ConsumerDeadline, i64),
    SetIfNone(ConsumerDeadline, i64),
    Cancel(ConsumerDeadline),
}

/// The result of a decision.
#[derive(Debug)]
struct Outcome<R> {
    records: Vec<KeyValue>,
    timers: Vec<Timer>,
    reply: R,
    /// Whether the topics are those that the group's hash was computed for.
    is_current: bool,
}

impl<R> Outcome<R> {
    fn reply(reply: R) -> Self {
        Self {
            records: Vec::new(),
            timers: Vec::new(),
            reply,
            is_current: false,
        }
    }
}

fn wait(deadlines: &mut TimingWheel<Deadline>, timers: Vec<Timer>, now: Now) {
    for timer in timers {
        match timer {
            Timer::Set(deadline, ms) => {
                deadlines.set(Deadline::Consumer(deadline), now.steady.saturating_add(ms));
            }
            Timer::SetIfNone(deadline, ms) => {
                let deadline = Deadline::Consumer(deadline);
                if !deadlines.is_set(&deadline) {
                    deadlines.set(deadline, now.steady.saturating_add(ms));
                }
            }
            Timer::Cancel(deadline) => deadlines.cancel(&Deadline::Consumer(deadline)),
        }
    }
}

/// A group of the consumer protocol.
#[derive(Clone, Debug)]
pub(super) struct ConsumerGroup {
    pub(super) id: String,
    /// The group epoch. It grows when something changes that the assignment depends on.
    pub(super) epoch: i32,
    /// The hash of the topics at that epoch.
    hash: i64,
    /// The group epoch of the present targets; -1 if they were removed.
    assignment_epoch: i32,
    /// When the targets were computed; 0 if unknown.
    assigned_at_ms: i64,
    members: BTreeMap<String, Member>,
    /// Static members by their instance ids.
    instances: HashMap<String, String>,
    targets: BTreeMap<String, Target>,
    /// The member that owns each partition, or has to revoke it.
    owners: HashMap<TopicId, HashMap<i32, String>>,
    resolved: BTreeMap<String, Resolved>,
    /// The number of members that subscribe with each regular expression.
    regexes: BTreeMap<String, usize>,
    /// The number of members that use the classic protocol.
    classic_members: usize,
    /// The protocols that the classic members support.
    classic_protocols: SupportedProtocols,
    /// Whether the log has a record of an older release that must be removed.
    has_partitions_record: bool,
    /// The version of the metadata that the hash was last compared with. Not stored in the log.
    seen_version: Option<u64>,
    /// When the last member left. After a start of the node: the time of the start, since the log does not have it.
    pub(super) empty_since: TimestampMs,
}

/// The state of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Empty,
    Assigning,
    Reconciling,
    Stable,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

impl ConsumerGroup {
    pub(super) fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            epoch: FIRST_EPOCH,
            hash: 0,
            assignment_epoch: FIRST_EPOCH,
            assigned_at_ms: 0,
            members: BTreeMap::new(),
            instances: HashMap::new(),
            targets: BTreeMap::new(),
            owners: HashMap::new(),
            resolved: BTreeMap::new(),
            regexes: BTreeMap::new(),
            classic_members: 0,
            classic_protocols: SupportedProtocols::default(),
            has_partitions_record: false,
            seen_version: None,
            empty_since: TimestampMs(0),
        }
    }

    pub(super) fn state(&self) -> State {
        if self.members.is_empty() {
            return State::Empty;
        }
        if self.epoch > self.assignment_epoch {
            return State::Assigning;
        }
        let mut members = self.members.values();
        if members.all(|member| member.is_reconciled_to(self.assignment_epoch)) {
            State::Stable
        } else {
            State::Reconciling
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the number of members.
    pub(super) fn size(&self) -> usize {
        self.members.len()
    }

    fn member(&self, id: &str) -> Result<&Member, Refused> {
        let member = self.members.get(id);
        member.ok_or_else(|| Refused::unknown_member(id, &self.id))
    }

    fn static_member(&self, instance: &str) -> Option<&Member> {
        self.members.get(self.instances.get(instance)?)
    }

    /// Returns the owner of a partition.
    fn owner(&self, topic: TopicId, partition: i32) -> Option<&String> {
        self.owners.get(&topic)?.get(&partition)
    }

    /// Applies a record. Returns false if it removes the group.
    pub(super) fn replay(&mut self, what: RecordContent) -> bool {
        match what {
            RecordContent::Group(None) => return false,
            RecordContent::Group(Some((epoch, hash))) => {
                self.epoch = epoch;
                self.hash = hash;
            }
            RecordContent::Partitions(is_there) => self.has_partitions_record = is_there,
            RecordContent::Member(id, None) => self.remove(&id),
            RecordContent::Member(id, Some(said)) => {
                let had = self.members.get(&id);
                let had = had.cloned().unwrap_or_else(|| Member::new(&id));
                self.put(Member {
                    epoch: had.epoch,
                    previous_epoch: had.previous_epoch,
                    state: had.state,
                    assigned: had.assigned,
                    revoking: had.revoking,
                    ..*said
                });
            }
            RecordContent::Target(None) => (self.assignment_epoch, self.assigned_at_ms) = (-1, 0),
            RecordContent::Target(Some((epoch, at_ms))) => {
                (self.assignment_epoch, self.assigned_at_ms) = (epoch, at_ms);
            }
            RecordContent::TargetOf(id, None) => {
                self.targets.remove(&id);
            }
            RecordContent::TargetOf(id, Some(target)) => {
                self.targets.insert(id, target);
            }
            RecordContent::Current(id, current) => {
                let had = self.members.get(&id).cloned();
                match (had, current) {
                    // The member's other records follow, or were removed.
                    (None, None) => {}
                    (Some(had), None) => self.put(Member {
                        epoch: member::LEAVES,
                        previous_epoch: member::LEAVES,
                        assigned: Owned::new(),
                        revoking: Owned::new(),
                        ..had
                    }),
                    (had, Some(current)) => self.put(Member {
                        epoch: current.epoch,
                        previous_epoch: current.previous_epoch,
                        state: current.state,
                        assigned: current.assigned,
                        revoking: current.revoking,
                        ..had.unwrap_or_else(|| Member::new(&id))
                    }),
                }
            }
            RecordContent::Regex(regex, None) => {
                self.resolved.remove(&regex);
            }
            RecordContent::Regex(regex, Some(resolved)) => {
                self.resolved.insert(regex, resolved);
            }
        }
        true
    }

    fn put(&mut self, member: Member) {
        if let Some(old) = self.members.remove(&member.id) {
            self.uncount(&old);
        }
        for owned in [&member.assigned, &member.revoking] {
            for (topic, partitions) in owned {
                let owners = self.owners.entry(*topic).or_default();
                owners.extend(partitions.keys().map(|p| (*p, member.id.clone())));
            }
        }
        if let Some(regex) = member.regex() {
            *self.regexes.entry(regex.to_owned()).or_default() += 1;
        }
        if let Some(classic) = &member.classic {
            self.classic_members += 1;
            self.classic_protocols.add(&classic.protocols);
        }
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), member.id.clone());
        }
        self.members.insert(member.id.clone(), member);
    }

    fn remove(&mut self, id: &str) {
        let Some(member) = self.members.remove(id) else {
            return;
        };
        self.uncount(&member);
        if let Some(instance) = &member.instance
            && self
                .instances
                .get(instance)
                .is_some_and(|owner| owner == id)
        {
            self.instances.remove(instance);
        }
    }

    fn uncount(&mut self, member: &Member) {
        for owned in [&member.assigned, &member.revoking] {
            for (topic, partitions) in owned {
                let Some(owners) = self.owners.get_mut(topic) else {
                    continue;
                };
                for partition in partitions.keys() {
                    if owners.get(partition) == Some(&member.id) {
                        owners.remove(partition);
                    }
                }
                if owners.is_empty() {
                    self.owners.remove(topic);
                }
            }
        }
        if let Some(regex) = member.regex()
            && let Some(count) = self.regexes.get_mut(regex)
        {
            *count -= 1;
            if *count == 0 {
                self.regexes.remove(regex);
            }
        }
        if let Some(classic) = &member.classic {
            self.classic_members -= 1;
            self.classic_protocols.remove(&classic.protocols);
        }
    }

    /// Returns the records that remove the group, in an order that Kafka can replay.
    pub(super) fn removal(&self) -> Vec<KeyValue> {
        self.removal_with(|id| id)
    }

    /// Returns the records that remove the group, with other ids for some members.
    fn removal_with<'a>(&'a self, named: impl Fn(&'a str) -> &'a str) -> Vec<KeyValue> {
        let ids: Vec<_> = self.members.keys().map(|id| named(id)).collect();
        let ids = || ids.iter();
        let id = self.id.as_str();
        let mut records: Vec<_> = ids().map(|member| record::no_current(id, member)).collect();
        records.extend(ids().map(|member| record::target_of(id, member, None)));
        records.push(record::target(id, None));
        records.extend(ids().map(|member| record::no_member(id, member)));
        records.extend(
            self.resolved
                .keys()
                .map(|regex| record::regex(id, regex, None)),
        );
        records.push(record::no_partitions(id));
        records.push(record::group(id, None));
        records
    }
}

impl Member {
    /// Returns the records that remove a member.
    fn removal(&self, group: &str) -> [KeyValue; 3] {
        [
            record::no_current(group, &self.id),
            record::target_of(group, &self.id, None),
            record::no_member(group, &self.id),
        ]
    }
}
