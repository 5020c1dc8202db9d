//! Handles SyncGroup and Heartbeat.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_compat::protocol::{error::ResponseError as Kafka, messages::SyncGroupResponse};
use tokio::sync::oneshot;

use super::{AfterCommit, ClassicContext, ClassicGroup, Identity, State, Step, text};
use crate::group::deadline::Deadline;
use crate::group::member_log;

/// A SyncGroup request.
#[derive(Clone, Debug)]
pub struct SyncRequest {
    /// The group id.
    pub group: String,
    /// The member that sends the request.
    pub who: Identity,
    /// The generation that the member joined.
    pub generation: i32,
    /// The protocol type that the member expects, if it sends one.
    pub protocol_type: Option<String>,
    /// The protocol that the member expects, if it sends one.
    pub protocol: Option<String>,
    /// The assignment of each member, from the leader.
    pub assignments: BTreeMap<String, Bytes>,
}

/// The result of a sync: records to append, and a channel for the response.
#[derive(Debug)]
pub(in crate::group) struct Sync {
    pub(in crate::group) answer: oneshot::Receiver<SyncGroupResponse>,
    pub(in crate::group) step: Step,
}

impl ClassicGroup {
    /// Handles a sync. The response is sent when the leader has sent the assignments.
    pub(in crate::group) fn sync(
        &mut self,
        request: SyncRequest,
        context: &mut ClassicContext<'_>,
    ) -> Result<Sync, Kafka> {
        self.identify(&request.who)?;
        if request.generation != self.generation {
            return Err(Kafka::IllegalGeneration);
        }
        let differs = |said: &Option<String>, is: &Option<String>| said.is_some() && said != is;
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol, &self.protocol)
        {
            return Err(Kafka::InconsistentGroupProtocol);
        }
        let (tell, answer) = oneshot::channel();
        let id = request.who.member;
        let mut step = Step::default();
        match self.state {
            State::Empty => return Err(Kafka::UnknownMemberId),
            State::PreparingRebalance => return Err(Kafka::RebalanceInProgress),
            State::CompletingRebalance => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.awaits_sync = Some(tell);
                }
                self.synced(&id, context);
                if self.is_leader(&id) {
                    step.records = vec![self.record(Some(&request.assignments))];
                    step.after_commit = Some(AfterCommit::Assign {
                        generation: self.generation,
                        assignments: request.assignments,
                    });
                }
            }
            State::Stable => {
                self.synced(&id, context);
                drop(tell.send(self.assigned(&id)));
                self.renew_session(&id, context);
            }
        }
        Ok(Sync { answer, step })
    }

    fn synced(&mut self, id: &str, context: &mut ClassicContext<'_>) {
        self.pending_syncs.remove(id);
        if self.pending_syncs.is_empty() {
            context.deadlines.cancel(&Deadline::Sync(self.id.clone()));
        }
    }

    fn assigned(&self, id: &str) -> SyncGroupResponse {
        let assignment = self.members.get(id).map(|m| m.assignment.clone());
        SyncGroupResponse::default()
            .with_protocol_type(self.protocol_type.as_deref().map(text))
            .with_protocol_name(self.protocol.as_deref().map(text))
            .with_assignment(assignment.unwrap_or_default())
    }

    /// Sends the leader's assignments to the members, after they were committed or have failed.
    pub(in crate::group) fn assign(
        &mut self,
        generation: i32,
        mut assignments: BTreeMap<String, Bytes>,
        committed: bool,
        context: &mut ClassicContext<'_>,
    ) -> Step {
        // Another rebalance may have begun in the meantime.
        if !self.is(State::CompletingRebalance) || generation != self.generation {
            return Step::default();
        }
        if !committed {
            self.answer_syncs(Kafka::NotCoordinator, context);
            member_log::rebalances(&self.id, None, "the assignment could not be stored");
            return self.prepare_rebalance(context);
        }
        for member in self.members.values_mut() {
            member.assignment = assignments.remove(&member.id).unwrap_or_default();
        }
        let ids: Vec<_> = self.members.keys().cloned().collect();
        for id in ids {
            let answer = self.assigned(&id);
            let answered = self
                .members
                .get_mut(&id)
                .is_some_and(|m| m.answer_sync(answer));
            if answered {
                self.renew_session(&id, context);
            }
        }
        self.go(State::Stable, context.now);
        Step::default()
    }

    /// Handles a heartbeat. The response says whether the member has to join again.
    pub(in crate::group) fn heartbeat(
        &mut self,
        who: &Identity,
        generation: i32,
        context: &mut ClassicContext<'_>,
    ) -> Result<(), Kafka> {
        self.identify(who)?;
        if generation != self.generation {
            return Err(Kafka::IllegalGeneration);
        }
        match self.state {
            State::Empty => Err(Kafka::UnknownMemberId),
            State::PreparingRebalance => {
                self.renew_session(&who.member, context);
                Err(Kafka::RebalanceInProgress)
            }
            State::CompletingRebalance | State::Stable => {
                self.renew_session(&who.member, context);
                Ok(())
            }
        }
    }
}
