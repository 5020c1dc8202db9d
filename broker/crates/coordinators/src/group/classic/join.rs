//! Handles JoinGroup.

use bytes::Bytes;
use kafka_compat::protocol::{error::ResponseError as Kafka, messages::JoinGroupResponse};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::{
    AfterCommit, ClassicContext, ClassicGroup, Identity, Member, State, Step, refused_join,
};
use crate::group::deadline::Deadline;
use crate::group::member_log;

/// The session timeout of a member until it gets its first response. Until then it cannot send heartbeats, so a member that is gone looks
/// the same.
const NEW_MEMBER_TIMEOUT_MS: i64 = 5 * 60 * 1_000;

/// A JoinGroup request.
#[derive(Clone, Debug)]
pub struct JoinRequest {
    /// The group id.
    pub group: String,
    /// The member that joins.
    pub who: Identity,
    /// The client id.
    pub client_id: String,
    /// The address of the client.
    pub client_host: String,
    /// How long the member stays in the group without a heartbeat.
    pub session_timeout_ms: i32,
    /// How long the member may take to join again in a rebalance.
    pub rebalance_timeout_ms: i32,
    /// The protocol type: `consumer`, `connect`, …
    pub protocol_type: String,
    /// The protocols that the member supports, the preferred one first.
    pub protocols: Vec<(String, Bytes)>,
    /// Whether a member without an id gets one, and has to join again with it (KIP-394).
    pub needs_id: bool,
    /// Whether the client knows the field `skip_assignment`.
    pub can_skip: bool,
}

/// The result of a join: records to append, and a channel for the response.
#[derive(Debug)]
pub(in crate::group) struct Join {
    pub(in crate::group) answer: oneshot::Receiver<JoinGroupResponse>,
    pub(in crate::group) step: Step,
}

impl ClassicGroup {
    /// Handles a join. The response is sent when all members have joined, or at once if nothing changes.
    pub(in crate::group) fn join(
        &mut self,
        request: &JoinRequest,
        context: &mut ClassicContext<'_>,
    ) -> Join {
        let (tell, answer) = oneshot::channel();
        let step = self.admit(request, tell, context);
        Join { answer, step }
    }

    fn admit(
        &mut self,
        request: &JoinRequest,
        tell: Tell,
        context: &mut ClassicContext<'_>,
    ) -> Step {
        let id = &request.who.member;
        if !self.has_room_for(request, context) {
            return answered(tell, refused_join(Kafka::GroupMaxSizeReached, id));
        }
        if !self.can_work_with(request) {
            return answered(tell, refused_join(Kafka::InconsistentGroupProtocol, id));
        }
        match (&request.who.instance, id.is_empty()) {
            (None, true) => self.admit_new(request, tell, context),
            (Some(instance), true) => {
                let new = new_member_id(instance);
                match self.instances.get(instance).cloned() {
                    Some(old) => self.come_back(&old, &new, request, tell, context),
                    None => self.admit_as(new, request, tell, context),
                }
            }
            (_, false) => self.admit_known(request, tell, context),
        }
    }

    /// Returns whether the group has room for a member. Members that are in the group or have an id may always join.
    fn has_room_for(&self, request: &JoinRequest, context: &ClassicContext<'_>) -> bool {
        let max = context.config.max_size;
        let id = &request.who.member;
        match self.state {
            State::Empty => true,
            State::PreparingRebalance => {
                let joined = self
                    .members
                    .get(id)
                    .is_some_and(|m| m.awaits_join.is_some());
                let awaiting = self.members.values().filter(|m| m.awaits_join.is_some());
                joined || awaiting.count() < max
            }
            State::CompletingRebalance | State::Stable => {
                self.members.contains_key(id)
                    || self.pending_joins.contains(id)
                    || self.size() < max
            }
        }
    }

    fn can_work_with(&self, request: &JoinRequest) -> bool {
        if self.is(State::Empty) || self.members.is_empty() {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        self.protocol_type.as_ref() == Some(&request.protocol_type)
            && request
                .protocols
                .iter()
                .any(|(name, _)| self.is_common(name))
    }

    fn admit_new(
        &mut self,
        request: &JoinRequest,
        tell: Tell,
        context: &mut ClassicContext<'_>,
    ) -> Step {
        let id = new_member_id(&request.client_id);
        if !request.needs_id {
            return self.admit_as(id, request, tell, context);
        }
        // Without this, each retry after a timeout would add a member.
        let session = i64::from(request.session_timeout_ms);
        let until = context.now.steady.saturating_add(session);
        self.pending_joins.add(&id, until);
        self.wait_for_pending(context);
        answered(tell, refused_join(Kafka::MemberIdRequired, &id))
    }

    fn admit_known(
        &mut self,
        request: &JoinRequest,
        tell: Tell,
        context: &mut ClassicContext<'_>,
    ) -> Step {
        let id = request.who.member.clone();
        if request.who.instance.is_none() && self.pending_joins.contains(&id) {
            return self.admit_as(id, request, tell, context);
        }
        if let Err(code) = self.identify(&request.who) {
            return answered(tell, refused_join(code, &id));
        }
        let is_same = self
            .members
            .get(&id)
            .is_some_and(|m| m.protocols == request.protocols);
        match self.state {
            State::CompletingRebalance if is_same => {
                // The member repeats its request because it did not get the response.
                answered(tell, self.joined(&id, self.is_leader(&id)))
            }
            State::Stable if is_same && !self.is_leader(&id) => {
                answered(tell, self.joined(&id, false))
            }
            State::Empty => answered(tell, refused_join(Kafka::UnknownMemberId, &id)),
            // A leader joins again to compute a new assignment.
            _ => {
                if !self.is(State::PreparingRebalance) {
                    let why = if is_same {
                        "its leader has joined again"
                    } else {
                        "a member has joined again with another subscription or other partitions"
                    };
                    member_log::rebalances(&self.id, Some(&id), why);
                }
                self.update(&id, request, tell);
                self.changed(context)
            }
        }
    }

    fn update(&mut self, id: &str, request: &JoinRequest, tell: Tell) {
        if let Some(member) = self.members.get_mut(id) {
            if member.protocols != request.protocols {
                self.supported.remove(&member.protocols);
                self.supported.add(&request.protocols);
                member.protocols.clone_from(&request.protocols);
            }
            member.rebalance_timeout_ms = request.rebalance_timeout_ms;
            member.session_timeout_ms = request.session_timeout_ms;
            member.awaits_join = Some(tell);
        }
    }

    fn admit_as(
        &mut self,
        id: String,
        request: &JoinRequest,
        tell: Tell,
        context: &mut ClassicContext<'_>,
    ) -> Step {
        context.set(
            Deadline::Session(self.id.clone(), id.clone()),
            NEW_MEMBER_TIMEOUT_MS,
        );
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        member_log::joined(&self.id, &id, &request.client_id, &request.client_host);
        self.add(Member {
            id,
            instance: request.who.instance.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocol_type: request.protocol_type.clone(),
            protocols: request.protocols.clone(),
            assignment: Bytes::new(),
            is_new: true,
            awaits_join: Some(tell),
            awaits_sync: None,
        });
        // Each new member extends the wait for the first members.
        if self.is(State::PreparingRebalance) && self.previous == State::Empty {
            self.new_member_added = true;
        }
        self.changed(context)
    }

    /// Replaces a static member by one with a new id, which keeps the assignment.
    fn come_back(
        &mut self,
        old: &str,
        new: &str,
        request: &JoinRequest,
        tell: Tell,
        context: &mut ClassicContext<'_>,
    ) -> Step {
        let leader_before = self.leader.clone().unwrap_or_default();
        let protocol_before = self.protocol.clone();
        member_log::removed(&self.id, old, member_log::REPLACED);
        member_log::joined(&self.id, new, &request.client_id, &request.client_host);
        self.replace(old, new, context);
        self.update(new, request, tell);
        self.renew_session(new, context);
        if !self.is(State::Stable) || self.select_protocol() != protocol_before {
            return self.changed(context);
        }
        Step {
            records: vec![self.record(None)],
            after_commit: Some(AfterCommit::Welcome {
                generation: self.generation,
                member: new.to_owned(),
                skips: request.can_skip,
                leader_before,
            }),
        }
    }

    fn replace(&mut self, old: &str, new: &str, context: &mut ClassicContext<'_>) {
        context
            .deadlines
            .cancel(&Deadline::Session(self.id.clone(), old.to_owned()));
        let Some(at) = self.members.get_index_of(old) else {
            return;
        };
        let Some((_, mut member)) = self.members.shift_remove_index(at) else {
            return;
        };
        // Two clients with the same instance id are running: the older one gets an error.
        member.answer_join(refused_join(Kafka::FencedInstanceId, old));
        member.answer_sync(
            kafka_compat::protocol::messages::SyncGroupResponse::default()
                .with_error_code(Kafka::FencedInstanceId.code()),
        );
        new.clone_into(&mut member.id);
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), new.to_owned());
        }
        if self.is_leader(old) {
            self.leader = Some(new.to_owned());
        }
        if self.pending_syncs.remove(old) {
            self.pending_syncs.insert(new.to_owned());
        }
        self.members.shift_insert(at, new.to_owned(), member);
    }

    /// Responds to a static member that came back, after its record was committed or has failed.
    pub(in crate::group) fn welcome(&mut self, task: &AfterCommit, committed: bool) {
        let AfterCommit::Welcome {
            generation,
            member,
            skips,
            leader_before,
        } = task
        else {
            return;
        };
        if *generation != self.generation || !self.is(State::Stable) {
            return;
        }
        let leads = self.is_leader(member);
        let answer = if !committed {
            refused_join(Kafka::UnknownMemberId, member)
        } else if *skips {
            self.joined(member, leads).with_skip_assignment(leads)
        } else {
            // A client that does not know `skip_assignment` must not become the leader, because its assignment would be ignored.
            self.joined(member, false)
                .with_leader(super::text(leader_before))
        };
        if let Some(member) = self.members.get_mut(member) {
            member.answer_join(answer);
        }
    }
}

type Tell = oneshot::Sender<JoinGroupResponse>;

/// Sends a response. The client may be gone.
fn answered(tell: Tell, answer: JoinGroupResponse) -> Step {
    drop(tell.send(answer));
    Step::default()
}

fn new_member_id(name: &str) -> String {
    format!("{name}-{}", Uuid::new_v4())
}
