//! The requests that wait at a simulated node.

use super::message::{Answer, Ticket};
use crate::waits::{WaitState, state};
use crate::{LeaderEpoch, Offset};

/// How far the replicas have come, or must come before a request is answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Committed {
    pub(super) epoch: LeaderEpoch,
    /// The high watermark.
    pub(super) end: Offset,
    /// The number that each member of the ISR has confirmed. A request that has appended something waits for 0.
    pub(super) confirmed: u64,
}

/// The requests that wait for commits of one partition.
#[derive(Debug, Default)]
pub(super) struct Waits(Vec<(Committed, Ticket)>);

impl Waits {
    pub(super) fn add(&mut self, until: Committed, ticket: Ticket) {
        self.0.push((until, ticket));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes and returns the requests that can be answered. Those of an earlier epoch are told to retry.
    pub(super) fn ended(&mut self, now: Committed) -> Vec<Ticket> {
        let has_ended = |(until, ticket): &mut (Committed, Ticket)| {
            let confirmed = state((until.epoch, until.confirmed), (now.epoch, now.confirmed));
            match state((until.epoch, until.end), (now.epoch, now.end)) {
                WaitState::Waiting => false,
                WaitState::Reached => confirmed == WaitState::Reached,
                WaitState::EpochEnded => {
                    ticket.answer = Answer::Retry;
                    true
                }
            }
        };
        let ended = self.0.extract_if(.., has_ended);
        ended.map(|(_, ticket)| ticket).collect()
    }
}
