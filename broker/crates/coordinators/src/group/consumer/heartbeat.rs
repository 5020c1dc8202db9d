//! Handles ConsumerGroupHeartbeat: a member joins or stays, sends its subscription and the partitions it owns, and gets its assignment.
//! Source: Apache Kafka, `GroupMetadataManager.consumerGroupHeartbeat`.

use std::collections::BTreeMap;

use common::units::TopicId;
use kafka_compat::protocol::error::ResponseError as Kafka;

use super::{
    ConsumerContext, ConsumerDeadline, ConsumerGroup, Member, Outcome, Timer,
    member::{LEAVES_FOR_A_WHILE, MemberState},
    reconcile::{Claimed, Goal},
    record,
};
use crate::KeyValue;
use crate::group::member_log;

/// A ConsumerGroupHeartbeat request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerHeartbeatRequest {
    /// The group id.
    pub group: String,
    /// The member id; empty if the member needs one.
    pub member: String,
    /// The member epoch; 0 to join, -1 to leave, -2 to leave temporarily.
    pub epoch: i32,
    /// The instance id of a static member (KIP-345).
    pub instance: Option<String>,
    /// The rack of the client.
    pub rack: Option<String>,
    /// How long the member may take to revoke partitions; -1 if unchanged.
    pub rebalance_timeout_ms: i32,
    /// The names of the topics that the member subscribes to; `None` if unchanged.
    pub names: Option<Vec<String>>,
    /// The regular expression that the member subscribes with; `None` if unchanged.
    pub regex: Option<String>,
    /// The assignor that the member prefers; `None` if unchanged.
    pub assignor: Option<String>,
    /// The partitions that the member owns; `None` if unchanged.
    pub owned: Option<Vec<(TopicId, Vec<i32>)>>,
    /// The client id.
    pub client_id: String,
    /// The address of the client.
    pub client_host: String,
}

/// The response to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeatResponse {
    /// The member id.
    pub member: String,
    /// The member epoch.
    pub epoch: i32,
    /// When to send the next heartbeat; 0 for a member that left.
    pub interval_ms: i32,
    /// The partitions that the member may use; `None` if unchanged.
    pub assignment: Option<BTreeMap<TopicId, Vec<i32>>>,
}

/// Why a member is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Kafka's error code.
    pub code: Kafka,
    /// Kafka's message; `None` for the default message of the code.
    pub why: Option<String>,
}

impl From<Kafka> for Refused {
    fn from(code: Kafka) -> Self {
        Self { code, why: None }
    }
}

impl Refused {
    /// Returns a refusal with a message.
    pub fn new(code: Kafka, why: String) -> Self {
        Self {
            code,
            why: Some(why),
        }
    }

    pub(in crate::group) fn unknown_member(member: &str, group: &str) -> Self {
        let why = format!("Member {member} is not a member of group {group}.");
        Self::new(Kafka::UnknownMemberId, why)
    }

    pub(super) fn unknown_state() -> Self {
        let why = "The consumer group member is in a unknown state. \
                   The member must abandon all its partitions and rejoin.";
        Self::new(Kafka::FencedMemberEpoch, why.to_owned())
    }

    fn unknown_instance(instance: &str) -> Self {
        let why = format!("Instance id {instance} is unknown.");
        Self::new(Kafka::UnknownMemberId, why)
    }
}

/// The identity that a request claims, and its epoch.
pub(super) struct Claim<'a> {
    pub(super) member: &'a str,
    pub(super) epoch: i32,
    pub(super) instance: Option<&'a str>,
    pub(super) owned: Claimed<'a>,
    /// Whether the member may be new.
    pub(super) joins: bool,
    pub(super) is_classic: bool,
}

impl ConsumerGroup {
    /// Decides on a heartbeat of a member that does not leave. `records` come before the records of this decision.
    pub(super) fn heartbeat(
        &self,
        request: &ConsumerHeartbeatRequest,
        mut records: Vec<KeyValue>,
        context: ConsumerContext<'_>,
    ) -> Result<Outcome<ConsumerHeartbeatResponse>, Refused> {
        let owned = request.owned.as_deref();
        let claim = Claim {
            member: &request.member,
            epoch: request.epoch,
            instance: request.instance.as_deref(),
            owned,
            joins: request.epoch == 0,
            is_classic: false,
        };
        self.refuse_if_full(&request.member, context)?;
        let member = self.admit(&claim, &mut records)?;
        let mut updated = member.clone();
        subscribe(&mut updated, request);
        let changed = self.changed(&member, updated, context, records)?;
        let Changed {
            updated,
            records,
            mut timers,
            is_current,
            ..
        } = self.assigned(changed, owned, context)?;
        self.log_if_new(&updated);
        timers.push(Timer::Set(
            ConsumerDeadline::Session(self.id.clone(), updated.id.clone()),
            i64::from(context.config.session_timeout_ms),
        ));
        // A client that sends all fields may have lost its assignment.
        let says_all = request.rebalance_timeout_ms != -1
            && (request.names.is_some() || request.regex.is_some())
            && request.owned.is_some();
        let tells = request.epoch == 0 || says_all || member.assigned != updated.assigned;
        let assignment = tells.then(|| {
            let topics = updated.assigned.iter();
            topics
                .map(|(topic, partitions)| (*topic, partitions.keys().copied().collect()))
                .collect()
        });
        Ok(Outcome {
            records,
            timers,
            reply: ConsumerHeartbeatResponse {
                member: updated.id,
                epoch: updated.epoch,
                interval_ms: context.config.heartbeat_interval_ms,
                assignment,
            },
            is_current,
        })
    }

    /// Logs a member that the group does not have yet, and the static member that it replaces.
    pub(super) fn log_if_new(&self, member: &Member) {
        if !self.members.contains_key(&member.id) {
            let instance = member.instance.as_deref();
            if let Some(old) = instance.and_then(|instance| self.static_member(instance)) {
                member_log::removed(&self.id, &old.id, member_log::REPLACED);
            }
            member_log::joined(&self.id, &member.id, &member.client_id, &member.client_host);
        }
    }

    pub(super) fn refuse_if_full(
        &self,
        member: &str,
        context: ConsumerContext<'_>,
    ) -> Result<(), Refused> {
        let max = context.config.max_size;
        if self.members.len() >= max && !self.members.contains_key(member) {
            let why =
                format!("The consumer group has reached its maximum capacity of {max} members.");
            return Err(Refused::new(Kafka::GroupMaxSizeReached, why));
        }
        Ok(())
    }

    /// Returns the member, which may be new. A static member that comes back replaces its old member id.
    pub(super) fn admit(
        &self,
        claim: &Claim<'_>,
        records: &mut Vec<KeyValue>,
    ) -> Result<Member, Refused> {
        let new = || Member::new(claim.member);
        let Some(instance) = claim.instance else {
            let member = match self.members.get(claim.member) {
                Some(member) => member.clone(),
                None if claim.joins => new(),
                None => return Err(Refused::unknown_member(claim.member, &self.id)),
            };
            refuse_wrong_epoch(&member, claim)?;
            return Ok(member);
        };
        match self.static_member(instance) {
            None if claim.joins => {
                let known = self.members.get(claim.member);
                Ok(known.cloned().unwrap_or_else(new))
            }
            None => Err(Refused::unknown_instance(instance)),
            Some(there) if claim.joins => {
                if !claim.is_classic && !there.is_classic() && there.epoch != LEAVES_FOR_A_WHILE {
                    return Err(unreleased(there, claim.member, instance));
                }
                let back = Member {
                    id: claim.member.to_owned(),
                    epoch: 0,
                    previous_epoch: 0,
                    ..there.clone()
                };
                records.extend(there.removal(&self.id));
                records.push(record::member(&self.id, &back));
                let target = self.targets.get(&there.id).cloned().unwrap_or_default();
                records.push(record::target_of(&self.id, &back.id, Some(&target)));
                records.push(record::current(&self.id, &back));
                Ok(back)
            }
            Some(there) => {
                refuse_other_id(there, claim.member, instance)?;
                refuse_wrong_epoch(there, claim)?;
                Ok(there.clone())
            }
        }
    }

    /// Returns the static member that leaves.
    pub(super) fn identified(&self, member: &str, instance: &str) -> Result<&Member, Refused> {
        let there = self.static_member(instance);
        let there = there.ok_or_else(|| Refused::unknown_instance(instance))?;
        refuse_other_id(there, member, instance)?;
        Ok(there)
    }

    /// Returns the records and the group epoch that follow from a change of a member.
    pub(super) fn changed(
        &self,
        member: &Member,
        updated: Member,
        context: ConsumerContext<'_>,
        mut records: Vec<KeyValue>,
    ) -> Result<Changed, Refused> {
        let mut timers = Vec::new();
        if updated != *member {
            records.push(record::member(&self.id, &updated));
        }
        let has_other_names = updated.names != member.names;
        let regex = self.regex_changed(member, &updated, context, &mut records, &mut timers)?;
        // The group epoch grows when the regular expression is resolved.
        let grows = has_other_names || regex.is_resolved || (updated.is_classic() && regex.is_new);
        let is_seen = self.seen_version == Some(context.image.version);
        let (mut epoch, mut is_current) = (self.epoch, false);
        let mut is_homogeneous = true;
        let mut must_know_type = self.assignment_epoch < self.epoch;
        if grows || !is_seen {
            let all = self.subscriptions(self.members_with(&updated));
            let hash = all.hash(context.image);
            is_homogeneous = all.is_homogeneous();
            must_know_type = false;
            if grows || hash != self.hash {
                epoch += 1;
                records.push(record::group(&self.id, Some((epoch, hash))));
            } else {
                is_current = true;
            }
            if self.has_partitions_record {
                records.push(record::no_partitions(&self.id));
            }
        }
        if must_know_type {
            let all = self.subscriptions(self.members_with(&updated));
            is_homogeneous = all.is_homogeneous();
        }
        Ok(Changed {
            updated,
            records,
            timers,
            epoch,
            is_homogeneous,
            has_subscribed_anew: has_other_names || regex.is_new,
            is_current,
        })
    }

    /// Assigns partitions to a member that may have changed, and reconciles what it owns with them.
    pub(super) fn assigned(
        &self,
        changed: Changed,
        claimed: Claimed<'_>,
        context: ConsumerContext<'_>,
    ) -> Result<Changed, Refused> {
        let Changed {
            updated,
            mut records,
            mut timers,
            epoch,
            is_homogeneous,
            ..
        } = changed;
        let targeted = self.targeted(epoch, &updated, is_homogeneous, context, &mut records);
        let goal = Goal {
            epoch: targeted.epoch,
            target: &targeted.target,
            has_subscribed_anew: changed.has_subscribed_anew,
            claimed,
        };
        let updated = self.reconcile(updated, &goal, context, &mut records, &mut timers)?;
        Ok(Changed {
            updated,
            records,
            timers,
            ..changed
        })
    }

    /// Moves a member towards its assignment. If the member has to revoke partitions, sets a deadline for that.
    pub(super) fn reconcile(
        &self,
        member: Member,
        goal: &Goal<'_>,
        context: ConsumerContext<'_>,
        records: &mut Vec<KeyValue>,
        timers: &mut Vec<Timer>,
    ) -> Result<Member, Refused> {
        let next = self.reconciled(&member, goal, context.image)?;
        if next == member {
            return Ok(member);
        }
        records.push(record::current(&self.id, &next));
        // Classic members have deadlines of their own. The deadline is never canceled, because writing the member's new state may fail. It
        // does nothing if the member has revoked its partitions in time.
        if !next.is_classic() && next.state == MemberState::Unrevoked {
            let deadline = ConsumerDeadline::Revoke(self.id.clone(), next.id.clone());
            timers.push(Timer::Set(deadline, i64::from(next.rebalance_timeout_ms)));
        }
        Ok(next)
    }
}

/// A member that changed, and the consequences for the group.
pub(super) struct Changed {
    pub(super) updated: Member,
    pub(super) records: Vec<KeyValue>,
    pub(super) timers: Vec<Timer>,
    pub(super) epoch: i32,
    pub(super) is_homogeneous: bool,
    pub(super) has_subscribed_anew: bool,
    pub(super) is_current: bool,
}

/// Updates a member with the fields of a request.
fn subscribe(member: &mut Member, request: &ConsumerHeartbeatRequest) {
    let over = |known: &mut Option<String>, said: &Option<String>| {
        if said.is_some() {
            known.clone_from(said);
        }
    };
    over(&mut member.instance, &request.instance);
    over(&mut member.rack, &request.rack);
    over(&mut member.assignor, &request.assignor);
    if request.rebalance_timeout_ms != -1 {
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if let Some(names) = &request.names {
        member.names = names.iter().cloned().collect();
    }
    if let Some(regex) = &request.regex {
        member.regex.clone_from(regex);
    }
    member.client_id.clone_from(&request.client_id);
    member.client_host.clone_from(&request.client_host);
    member.classic = None;
}

/// Refuses a wrong member epoch. Epoch 0 is always accepted. The previous epoch is accepted if its response may have been lost, and the
/// member owns only assigned partitions.
fn refuse_wrong_epoch(member: &Member, claim: &Claim<'_>) -> Result<(), Refused> {
    let (said, is) = (claim.epoch, member.epoch);
    if claim.is_classic || said == 0 || said == is {
        return Ok(());
    }
    let fenced = |how: &str| {
        let why = format!(
            "The consumer group member has a {how} member epoch ({said}) than the one known by the group coordinator \
             ({is}). The member must abandon all its partitions and rejoin."
        );
        Err(Refused::new(Kafka::FencedMemberEpoch, why))
    };
    if said > is {
        return fenced("greater");
    }
    let has_only_its_own = claim.owned.is_some_and(|owned| {
        owned.iter().all(|(topic, partitions)| {
            let assigned = member.assigned.get(topic);
            assigned.is_some_and(|assigned| partitions.iter().all(|p| assigned.contains_key(p)))
        })
    });
    if said == member.previous_epoch && has_only_its_own {
        Ok(())
    } else {
        fenced("smaller")
    }
}

fn refuse_other_id(there: &Member, member: &str, instance: &str) -> Result<(), Refused> {
    if there.id == member {
        return Ok(());
    }
    let why = format!(
        "Static member {member} with instance id {instance} was fenced by member {}.",
        there.id
    );
    Err(Refused::new(Kafka::FencedInstanceId, why))
}

fn unreleased(there: &Member, member: &str, instance: &str) -> Refused {
    let why = format!(
        "Static member {member} with instance id {instance} cannot join the group because the instance id is owned by {} \
         member.",
        there.id
    );
    Refused::new(Kafka::UnreleasedInstanceId, why)
}
