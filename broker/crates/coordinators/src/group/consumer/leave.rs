//! Removes members that leave or whose session ends. Source: Apache Kafka, `GroupMetadataManager.consumerGroupLeave` and
//! `consumerGroupFenceMembers`.

use std::collections::HashSet;

use super::{
    ConsumerContext, ConsumerDeadline, ConsumerGroup, ConsumerHeartbeatRequest,
    ConsumerHeartbeatResponse, Member, Outcome, Refused, Timer,
    member::{LEAVES_FOR_A_WHILE, MemberState, Owned},
    record,
};

/// If a member's removal could not be written, it is tried again after this time.
const RETRY_MS: i64 = 500;

/// A member that leaves.
pub(super) enum Leave<'a> {
    /// The member leaves permanently.
    ForGood(&'a Member),
    /// A static member leaves temporarily. It keeps its assignment.
    ForAWhile(&'a Member),
}

impl ConsumerGroup {
    /// Returns the member that leaves with a heartbeat.
    pub(super) fn leaving(&self, request: &ConsumerHeartbeatRequest) -> Result<Leave<'_>, Refused> {
        let Some(instance) = &request.instance else {
            return Ok(Leave::ForGood(self.member(&request.member)?));
        };
        let member = self.identified(&request.member, instance)?;
        Ok(if request.epoch == LEAVES_FOR_A_WHILE {
            Leave::ForAWhile(member)
        } else {
            Leave::ForGood(member)
        })
    }

    /// Keeps the assignment of a static member until it comes back.
    pub(super) fn leave_for_a_while(&self, member: &Member) -> Outcome<ConsumerHeartbeatResponse> {
        let mut away = Member {
            epoch: LEAVES_FOR_A_WHILE,
            revoking: Owned::new(),
            ..member.clone()
        };
        // The member comes back with another id, which owns the partitions from its first epoch on.
        for epoch in away.assigned.values_mut().flat_map(|of| of.values_mut()) {
            *epoch = 0;
        }
        Outcome {
            records: vec![record::current(&self.id, &away)],
            ..Outcome::reply(left(&away.id, LEAVES_FOR_A_WHILE))
        }
    }

    /// Removes members. The others share their partitions.
    pub(super) fn without(&self, gone: &[&Member], context: ConsumerContext<'_>) -> Outcome<()> {
        let mut outcome = Outcome::reply(());
        if gone.is_empty() {
            return outcome;
        }
        let records = &mut outcome.records;
        for member in gone {
            records.extend(member.removal(&self.id));
            outcome.timers.extend(self.no_deadlines(&member.id));
            // On a full disk the removal is not written, and a member that leaves does not repeat its request.
            let session = ConsumerDeadline::Session(self.id.clone(), member.id.clone());
            outcome.timers.push(Timer::Set(session, RETRY_MS));
        }
        let ids: HashSet<&String> = gone.iter().map(|gone| &gone.id).collect();
        let members = self.members.values();
        let left = members.filter(|member| !ids.contains(&member.id));
        for regex in self.unused_regexes(gone) {
            records.push(record::regex(&self.id, regex, None));
        }
        let hash = self.subscriptions(left).hash(context.image);
        records.push(record::group(&self.id, Some((self.epoch + 1, hash))));
        outcome
    }

    /// Returns the regular expressions that only removed members subscribed with.
    fn unused_regexes<'a>(&'a self, gone: &'a [&Member]) -> impl Iterator<Item = &'a String> + 'a {
        self.regexes.iter().filter_map(|(regex, count)| {
            let of_gone = gone.iter().filter(|member| member.regex == **regex);
            (of_gone.count() == *count).then_some(regex)
        })
    }

    /// Cancels all deadlines of a member.
    pub(super) fn no_deadlines(&self, member: &str) -> [Timer; 4] {
        let of = |deadline: fn(String, String) -> ConsumerDeadline| {
            Timer::Cancel(deadline(self.id.clone(), member.to_owned()))
        };
        [
            of(ConsumerDeadline::Session),
            of(ConsumerDeadline::Revoke),
            of(ConsumerDeadline::Join),
            of(ConsumerDeadline::Sync),
        ]
    }

    /// Begins the sessions of all members, after the group was read from the log.
    pub(super) fn loaded(&self, context: ConsumerContext<'_>) -> Vec<Timer> {
        let mut timers = Vec::new();
        for member in self.members.values() {
            let key = || (self.id.clone(), member.id.clone());
            let (group, id) = key();
            let session = i64::from(context.config.session_timeout_ms);
            timers.push(Timer::Set(ConsumerDeadline::Session(group, id), session));
            if member.state == MemberState::Unrevoked {
                let (group, id) = key();
                let timeout = i64::from(member.rebalance_timeout_ms);
                timers.push(Timer::Set(ConsumerDeadline::Revoke(group, id), timeout));
            }
        }
        timers
    }

    /// Returns the member that has missed a deadline; `None` if the deadline does not apply any longer.
    pub(super) fn late<'a>(&'a self, deadline: &ConsumerDeadline) -> Option<&'a Member> {
        match deadline {
            ConsumerDeadline::Session(_, id)
            | ConsumerDeadline::Join(_, id)
            | ConsumerDeadline::Sync(_, id) => self.members.get(id),
            ConsumerDeadline::Revoke(_, id) => {
                let member = self.members.get(id);
                member.filter(|member| member.state == MemberState::Unrevoked)
            }
            ConsumerDeadline::Regexes(_) => None,
        }
    }
}

/// Returns the response to a member that left.
pub(super) fn left(member: &str, epoch: i32) -> ConsumerHeartbeatResponse {
    ConsumerHeartbeatResponse {
        member: member.to_owned(),
        epoch,
        interval_ms: 0,
        assignment: None,
    }
}
