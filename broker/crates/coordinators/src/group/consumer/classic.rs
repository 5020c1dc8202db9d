//! Members that use the classic protocol in a consumer group. For them every reconciliation is a rebalance. Source: Apache Kafka,
//! `GroupMetadataManager.classicGroupJoinToConsumerGroup`.

use std::collections::HashSet;

use bytes::Bytes;
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{JoinGroupResponse, SyncGroupResponse},
};
use metadata::random_uuid;
use settings::Migration;

use super::{
    ConsumerContext, ConsumerDeadline, ConsumerGroup, Member, Outcome, Refused, Timer,
    convert::Downgrade,
    heartbeat::{Changed, Claim},
    member::{ClassicPart, MemberState, without_epochs},
    protocol,
    reconcile::Goal,
};
use crate::group::classic::{
    CONSUMER, Identity, JoinRequest, Leaving, SyncRequest, refused_join, text,
};

/// The result of a join.
pub(super) struct Joined {
    pub(super) outcome: Outcome<JoinGroupResponse>,
    /// Set if the group is converted to a classic group.
    pub(super) downgrade: Option<Downgrade>,
}

impl ConsumerGroup {
    /// Handles JoinGroup.
    pub(super) fn classic_join(
        &self,
        request: &JoinRequest,
        context: ConsumerContext<'_>,
        classic_max_size: usize,
    ) -> Result<Joined, Refused> {
        if context.config.migration == Migration::Disabled {
            return Err(Kafka::InconsistentGroupProtocol.into());
        }
        let is_new = request.who.member.is_empty();
        let id = if is_new {
            random_uuid()
        } else {
            request.who.member.clone()
        };
        self.refuse_if_full(&id, context)?;
        if !self.can_work_with(request) {
            return Err(Kafka::InconsistentGroupProtocol.into());
        }
        if is_new && request.who.instance.is_none() && request.needs_id {
            return Ok(Joined {
                outcome: Outcome::reply(refused_join(Kafka::MemberIdRequired, &id)),
                downgrade: None,
            });
        }
        let claim = Claim {
            member: &id,
            epoch: -1,
            instance: request.who.instance.as_deref(),
            owned: Some(&[]),
            joins: request.who.instance.is_none() || is_new,
            is_classic: true,
        };
        let mut records = Vec::new();
        let member = self.admit(&claim, &mut records)?;
        let first = request
            .protocols
            .first()
            .map(|(_, metadata)| metadata.clone());
        let subscription = first.and_then(protocol::read_subscription);
        let subscription = subscription.ok_or(Kafka::UnknownServerError)?;
        let owned = protocol::by_id(subscription.owned.clone(), context.image);
        let updated = subscribed(&member, request, subscription);
        let changed = self.changed(&member, updated, context, records)?;
        if let Some(replaced) = self.downgrades_with(&changed.updated, context, classic_max_size) {
            let rebalances = self.assignment_epoch < changed.epoch;
            let (mut updated, mut records) = (changed.updated, changed.records);
            let mut timers = changed.timers;
            if !rebalances {
                let last = self.last_target(&updated);
                let goal = Goal {
                    epoch: last.epoch,
                    target: &last.target,
                    has_subscribed_anew: changed.has_subscribed_anew,
                    claimed: Some(&owned),
                };
                updated = self.reconcile(updated, &goal, context, &mut records, &mut timers)?;
            }
            let mut downgrade =
                self.downgrade(&[], Some((&updated, replaced)), rebalances, context);
            records.append(&mut downgrade.records);
            downgrade.records = records;
            return Ok(Joined {
                outcome: Outcome::reply(joined(&updated)),
                downgrade: Some(downgrade),
            });
        }
        let Changed {
            updated,
            records,
            mut timers,
            is_current,
            ..
        } = self.assigned(changed, Some(&owned), context)?;
        self.log_if_new(&updated);
        let key = || (self.id.clone(), updated.id.clone());
        let of = |deadline: fn(String, String) -> ConsumerDeadline| deadline(key().0, key().1);
        timers.push(Timer::Cancel(of(ConsumerDeadline::Join)));
        timers.push(Timer::Set(
            of(ConsumerDeadline::Session),
            i64::from(request.session_timeout_ms),
        ));
        timers.push(Timer::Set(
            of(ConsumerDeadline::Sync),
            i64::from(request.rebalance_timeout_ms),
        ));
        Ok(Joined {
            outcome: Outcome {
                records,
                timers,
                reply: joined(&updated),
                is_current,
            },
            downgrade: None,
        })
    }

    /// Returns whether the client supports a protocol that all classic members support.
    fn can_work_with(&self, request: &JoinRequest) -> bool {
        let common = &self.classic_protocols;
        let is_common = |name: &str| common.is_common(name, self.classic_members);
        request.protocol_type == CONSUMER
            && request.protocols.iter().any(|(name, _)| is_common(name))
    }

    /// Handles SyncGroup: the member gets its assignment.
    pub(super) fn classic_sync(
        &self,
        request: &SyncRequest,
        context: ConsumerContext<'_>,
    ) -> Result<Outcome<SyncGroupResponse>, Refused> {
        let (member, classic) = self.classic_member(&request.who, request.generation)?;
        let (name, metadata) = member.first_protocol().ok_or(Kafka::UnknownServerError)?;
        let differs =
            |said: &Option<String>, is: &str| said.as_ref().is_some_and(|said| said != is);
        if differs(&request.protocol_type, CONSUMER) || differs(&request.protocol, name) {
            return Err(Kafka::InconsistentGroupProtocol.into());
        }
        let mut outcome = Outcome::reply(SyncGroupResponse::default());
        if self.assignment_epoch > member.epoch && member.state != MemberState::Unrevoked {
            outcome.timers.push(self.must_join(member));
            outcome.reply.error_code = Kafka::RebalanceInProgress.code();
            return Ok(outcome);
        }
        let (group, id) = (self.id.clone(), member.id.clone());
        outcome
            .timers
            .push(Timer::Cancel(ConsumerDeadline::Sync(group, id)));
        outcome.timers.push(self.session_timer(member, classic));
        let assigned = without_epochs(&member.assigned);
        outcome.reply = SyncGroupResponse::default()
            .with_protocol_type(request.protocol_type.as_deref().map(text))
            .with_protocol_name(request.protocol.as_deref().map(text))
            .with_assignment(protocol::write_assignment(
                &assigned,
                metadata,
                context.image,
            ));
        Ok(outcome)
    }

    /// Handles Heartbeat. The response says whether the member has to join again.
    pub(super) fn classic_heartbeat(
        &self,
        who: &Identity,
        generation: i32,
    ) -> Result<Outcome<Result<(), Kafka>>, Refused> {
        let (member, classic) = self.classic_member(who, generation)?;
        let mut outcome = Outcome::reply(Ok(()));
        outcome.timers.push(self.session_timer(member, classic));
        let must_join = member.epoch < self.assignment_epoch
            || match member.state {
                MemberState::Unrevoked => true,
                MemberState::Unreleased => !self.waits_for_others(member),
                MemberState::Stable | MemberState::Unknown => false,
            };
        if must_join {
            outcome.reply = Err(Kafka::RebalanceInProgress);
            outcome.timers.push(self.must_join(member));
        }
        Ok(outcome)
    }

    /// Returns the members that leave with LeaveGroup, and a result for each.
    pub(super) fn classic_leaving(
        &self,
        leaving: &[Leaving],
    ) -> (Vec<Result<(), Kafka>>, Vec<&Member>) {
        let (mut answers, mut gone): (Vec<_>, Vec<&Member>) = (Vec::new(), Vec::new());
        let mut seen = HashSet::new();
        for Leaving { who } in leaving {
            let found = match &who.instance {
                None => self.member(&who.member),
                // Administrators name the instance id without a member id.
                Some(instance) if who.member.is_empty() => {
                    let there = self.static_member(instance);
                    there.ok_or_else(|| Kafka::UnknownMemberId.into())
                }
                Some(instance) => self.identified(&who.member, instance),
            };
            match found {
                Ok(member) => {
                    answers.push(Ok(()));
                    if seen.insert(&member.id) {
                        gone.push(member);
                    }
                }
                Err(refused) => answers.push(Err(refused.code)),
            }
        }
        (answers, gone)
    }

    fn classic_member(
        &self,
        who: &Identity,
        generation: i32,
    ) -> Result<(&Member, &ClassicPart), Refused> {
        let member = match &who.instance {
            None => self.member(&who.member)?,
            Some(instance) => self.identified(&who.member, instance)?,
        };
        let classic = member.classic.as_ref().ok_or(Kafka::UnknownMemberId)?;
        if generation == member.epoch {
            Ok((member, classic))
        } else {
            Err(Kafka::IllegalGeneration.into())
        }
    }

    /// Returns whether other members still own partitions of the member's assignment.
    fn waits_for_others(&self, member: &Member) -> bool {
        let target = self.targets.get(&member.id);
        let mut places = target
            .into_iter()
            .flatten()
            .flat_map(|(topic, partitions)| {
                let partitions = partitions.iter();
                partitions.map(move |partition| (*topic, *partition))
            });
        places.any(|(topic, partition)| {
            let has = member.assigned.get(&topic);
            let has = has.is_some_and(|has| has.contains_key(&partition));
            !has && self.owner(topic, partition).is_some()
        })
    }

    fn session_timer(&self, member: &Member, classic: &ClassicPart) -> Timer {
        let deadline = ConsumerDeadline::Session(self.id.clone(), member.id.clone());
        Timer::Set(deadline, i64::from(classic.session_timeout_ms))
    }

    fn must_join(&self, member: &Member) -> Timer {
        let deadline = ConsumerDeadline::Join(self.id.clone(), member.id.clone());
        Timer::SetIfNone(deadline, i64::from(member.rebalance_timeout_ms))
    }
}

/// Updates a member with its request. Classic members cannot subscribe with a regular expression.
fn subscribed(
    member: &Member,
    request: &JoinRequest,
    subscription: protocol::Subscription,
) -> Member {
    let mut updated = member.clone();
    if request.who.instance.is_some() {
        updated.instance.clone_from(&request.who.instance);
    }
    if subscription.rack.is_some() {
        updated.rack = subscription.rack;
    }
    if request.rebalance_timeout_ms != -1 {
        updated.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    updated.names = subscription.topics.into_iter().collect();
    updated.regex = String::new();
    updated.client_id.clone_from(&request.client_id);
    updated.client_host.clone_from(&request.client_host);
    let copied = |(name, metadata): &(String, Bytes)| (name.clone(), metadata.clone());
    updated.classic = Some(ClassicPart {
        session_timeout_ms: request.session_timeout_ms,
        protocols: request.protocols.iter().map(copied).collect(),
    });
    updated
}

/// Returns the response to a join. No member is the leader, since the broker assigns partitions.
fn joined(member: &Member) -> JoinGroupResponse {
    let protocol = member.first_protocol().map(|(name, _)| text(name));
    JoinGroupResponse::default()
        .with_member_id(text(&member.id))
        .with_generation_id(member.epoch)
        .with_protocol_type(Some(text(CONSUMER)))
        .with_protocol_name(protocol)
}
