//! Rebalances a group: from the first member that joins to a new generation.

use std::collections::HashMap;

use kafka_compat::protocol::{error::ResponseError as Kafka, messages::SyncGroupResponse};

use super::{ClassicContext, ClassicGroup, State, Step, refused_join};
use crate::group::{deadline::Deadline, member_log};

/// The shortest further wait for static members. Clients choose the rebalance timeout, and with 0 the deadline would be over again and again.
const WAIT_AGAIN_MS_MIN: i64 = 1_000;

impl ClassicGroup {
    /// Begins a rebalance after a member joined, left or changed.
    pub(super) fn changed(&mut self, context: &mut ClassicContext<'_>) -> Step {
        if self.is(State::PreparingRebalance) {
            self.complete_if_all_joined(context)
        } else {
            self.prepare_rebalance(context)
        }
    }

    pub(super) fn prepare_rebalance(&mut self, context: &mut ClassicContext<'_>) -> Step {
        if self.is(State::CompletingRebalance) {
            self.answer_syncs(Kafka::RebalanceInProgress, context);
            context.deadlines.cancel(&Deadline::Sync(self.id.clone()));
        }
        let is_first = self.is(State::Empty);
        self.go(State::PreparingRebalance, context.now);
        if is_first {
            // More members will probably join soon, so the first rebalance waits for them.
            let delay = context.config.initial_rebalance_delay_ms;
            let left = (self.rebalance_timeout_ms() - delay).max(0);
            self.new_member_added = false;
            self.join_left_ms = left;
            context.set(Deadline::Join(self.id.clone()), delay);
            return Step::default();
        }
        if self.has_all_joined() {
            return self.complete_join(context);
        }
        self.wait_for_joins(self.rebalance_timeout_ms(), context);
        Step::default()
    }

    fn wait_for_joins(&mut self, timeout: i64, context: &mut ClassicContext<'_>) {
        self.join_left_ms = 0;
        context.set(Deadline::Join(self.id.clone()), timeout);
    }

    /// Returns the longest rebalance timeout of all members.
    fn rebalance_timeout_ms(&self) -> i64 {
        let timeouts = self.members.values().map(|m| m.rebalance_timeout_ms);
        i64::from(timeouts.max().unwrap_or(0))
    }

    fn has_all_joined(&self) -> bool {
        self.pending_joins.len() == 0 && self.members.values().all(|m| m.awaits_join.is_some())
    }

    pub(super) fn complete_if_all_joined(&mut self, context: &mut ClassicContext<'_>) -> Step {
        let may = self.is(State::PreparingRebalance) && self.previous != State::Empty;
        if may && self.has_all_joined() {
            self.complete_join(context)
        } else {
            Step::default()
        }
    }

    /// Handles the end of the time for joins. The first members may get more time.
    pub(in crate::group) fn on_join_deadline(&mut self, context: &mut ClassicContext<'_>) -> Step {
        if !self.is(State::PreparingRebalance) {
            return Step::default();
        }
        if self.join_left_ms > 0 && std::mem::take(&mut self.new_member_added) {
            let delay = context
                .config
                .initial_rebalance_delay_ms
                .min(self.join_left_ms);
            self.join_left_ms -= delay;
            context.set(Deadline::Join(self.id.clone()), delay);
            return Step::default();
        }
        self.complete_join(context)
    }

    fn complete_join(&mut self, context: &mut ClassicContext<'_>) -> Step {
        context.deadlines.cancel(&Deadline::Join(self.id.clone()));
        let late = self.members.values().filter(|m| m.awaits_join.is_none());
        // A static member may come back as long as its session lasts.
        let late = late.filter(|m| m.instance.is_none());
        let late: Vec<_> = late.map(|m| m.id.clone()).collect();
        for id in late {
            self.remove(&id, member_log::NO_JOIN, context);
        }
        if !self.elect_joined_leader() && !self.members.is_empty() {
            // No member joined. Their sessions will end.
            let timeout = self.rebalance_timeout_ms().max(WAIT_AGAIN_MS_MIN);
            self.wait_for_joins(timeout, context);
            return Step::default();
        }
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        member_log::rebalanced(&self.id, self.generation, self.members.len());
        self.pending_syncs.clear();
        if self.members.is_empty() {
            self.protocol = None;
            self.go(State::Empty, context.now);
            return Step {
                records: vec![self.record(None)],
                after_commit: None,
            };
        }
        self.protocol = self.select_protocol();
        self.go(State::CompletingRebalance, context.now);
        let answers: Vec<_> = self
            .members
            .keys()
            .map(|id| (id.clone(), self.joined(id, self.is_leader(id))))
            .collect();
        for (id, answer) in answers {
            if let Some(member) = self.members.get_mut(&id) {
                // The member keeps its old assignment for now: it may still read those partitions, and a conversion of the group needs to
                // know that.
                member.answer_join(answer);
            }
            self.renew_session(&id, context);
            self.pending_syncs.insert(id);
        }
        let timeout = self.rebalance_timeout_ms();
        context.set(Deadline::Sync(self.id.clone()), timeout);
        Step::default()
    }

    /// Keeps the leader if it joined; else the first member that joined becomes the leader. Returns false if no member joined.
    fn elect_joined_leader(&mut self) -> bool {
        let joined = |id: &String| {
            let member = self.members.get(id);
            member.is_some_and(|m| m.awaits_join.is_some())
        };
        if self.leader.as_ref().is_some_and(joined) {
            return true;
        }
        let first = self.members.values().find(|m| m.awaits_join.is_some());
        match first.map(|m| m.id.clone()) {
            Some(first) => {
                self.leader = Some(first);
                true
            }
            None => false,
        }
    }

    /// Returns the protocol that most members prefer, of those that all support.
    pub(super) fn select_protocol(&self) -> Option<String> {
        let mut votes: HashMap<&str, usize> = HashMap::new();
        let mut in_order = Vec::new();
        for member in self.members.values() {
            let mut names = member.protocols.iter().map(|(name, _)| name.as_str());
            if let Some(liked) = names.find(|name| self.is_common(name)) {
                if !votes.contains_key(liked) {
                    in_order.push(liked);
                }
                *votes.entry(liked).or_default() += 1;
            }
        }
        let most = votes.values().max().copied()?;
        let winner = in_order
            .into_iter()
            .find(|name| votes.get(name) == Some(&most));
        winner.map(str::to_owned)
    }

    /// Answers members that wait for an assignment with an error. Their old assignments are kept, as in [`Self::complete_join`].
    pub(super) fn answer_syncs(&mut self, code: Kafka, context: &mut ClassicContext<'_>) {
        let mut answered = Vec::new();
        for member in self.members.values_mut() {
            let answer = SyncGroupResponse::default().with_error_code(code.code());
            if member.answer_sync(answer) {
                answered.push(member.id.clone());
            }
        }
        for id in answered {
            self.renew_session(&id, context);
        }
    }

    /// Removes members that joined but did not sync in time.
    pub(in crate::group) fn on_sync_deadline(&mut self, context: &mut ClassicContext<'_>) -> Step {
        let syncing = self.is(State::CompletingRebalance) || self.is(State::Stable);
        if !syncing || self.pending_syncs.is_empty() {
            return Step::default();
        }
        for id in std::mem::take(&mut self.pending_syncs) {
            self.remove(&id, member_log::NO_SYNC, context);
        }
        self.prepare_rebalance(context)
    }

    pub(super) fn wait_for_pending(&self, context: &mut ClassicContext<'_>) {
        if let Some(at) = self.pending_joins.next() {
            let deadline = Deadline::PendingJoins(self.id.clone());
            context.deadlines.set(deadline, at);
        }
    }

    /// Handles the expiry of member ids that did not join.
    pub(in crate::group) fn on_pending_joins_deadline(
        &mut self,
        context: &mut ClassicContext<'_>,
    ) -> Step {
        let any = self.pending_joins.expire(context.now.steady);
        self.wait_for_pending(context);
        if any {
            self.complete_if_all_joined(context)
        } else {
            Step::default()
        }
    }

    /// Handles the end of a session: removes the member, unless it waits for a response.
    pub(in crate::group) fn on_session_deadline(
        &mut self,
        id: &str,
        context: &mut ClassicContext<'_>,
    ) -> Step {
        let Some(member) = self.members.get_mut(id) else {
            return Step::default();
        };
        let waits = member.awaits_join.is_some() || member.awaits_sync.is_some();
        if waits && !member.is_new {
            return Step::default();
        }
        member.answer_join(refused_join(Kafka::UnknownMemberId, ""));
        self.remove(id, member_log::SILENT, context);
        match self.state {
            State::Empty => Step::default(),
            _ => self.changed(context),
        }
    }
}
