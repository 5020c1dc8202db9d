//! Proves that this node still leads, before it sends a response that appends nothing.
//!
//! A leader that is deposed serves until its lease runs out. It cannot commit an append, but it could answer that a record is a duplicate, or is not
//! held, after the next leader has changed that. So it sends a number to the replicas, and waits until each member of the ISR has returned it.

use common::units::LeaderEpoch;
use replication::waits::{self, WaitState};
use tokio::sync::watch;

/// A number that the replicas must return, in a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation {
    pub(super) epoch: LeaderEpoch,
    number: u64,
}

#[derive(Debug)]
struct State {
    epoch: LeaderEpoch,
    requested: u64,
    confirmed: u64,
}

impl State {
    fn has(&self, wanted: Confirmation) -> bool {
        let current = (self.epoch.0, self.confirmed);
        waits::state((wanted.epoch.0, wanted.number), current) == WaitState::Reached
    }
}

/// The numbers that a leader has sent to its replicas, and that they have returned.
#[derive(Debug)]
pub struct Confirmations(watch::Sender<State>);

impl Confirmations {
    pub(super) fn new(epoch: LeaderEpoch) -> Self {
        Self(watch::Sender::new(State {
            epoch,
            requested: 0,
            confirmed: 0,
        }))
    }

    /// Forgets what the replicas have returned in earlier epochs.
    pub(super) fn begin_epoch(&self, epoch: LeaderEpoch) {
        self.0
            .send_modify(|state| (state.epoch, state.confirmed) = (epoch, 0));
    }

    /// Returns a new number, and wakes the fetches that wait.
    pub(super) fn request(&self) -> Confirmation {
        let mut new = (LeaderEpoch(0), 0);
        self.0.send_modify(|state| {
            state.requested += 1;
            new = (state.epoch, state.requested);
        });
        let (epoch, number) = new;
        Confirmation { epoch, number }
    }

    /// Returns whether the replicas have returned a number.
    pub(super) fn has(&self, wanted: Confirmation) -> bool {
        self.0.borrow().has(wanted)
    }

    /// Waits until the replicas have returned a number. Does not end if another epoch begins first.
    pub(super) async fn wait_for(&self, wanted: Confirmation) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|state| state.has(wanted)).await;
    }

    /// Returns the number for the next response to a replica.
    pub fn requested(&self) -> u64 {
        self.0.borrow().requested
    }

    /// Waits until there is a higher number than the one that a replica has returned.
    pub async fn requested_after(&self, returned: u64) {
        let is_newer = |state: &State| state.requested > returned;
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(is_newer).await;
    }

    /// Stores the highest number that all members of the ISR have returned in an epoch.
    pub fn set_confirmed(&self, epoch: LeaderEpoch, confirmed: u64) {
        self.0.send_if_modified(|state| {
            state.epoch == epoch && std::mem::replace(&mut state.confirmed, confirmed) != confirmed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_replicas_of_the_same_epoch_confirm() {
        let confirmations = Confirmations::new(LeaderEpoch(1));
        let first = confirmations.request();
        assert!(!confirmations.has(first));
        confirmations.set_confirmed(LeaderEpoch(1), u64::MAX);
        assert!(confirmations.has(first));

        confirmations.begin_epoch(LeaderEpoch(2));
        let second = confirmations.request();
        confirmations.set_confirmed(LeaderEpoch(1), u64::MAX);
        assert!(!confirmations.has(second));
        confirmations.set_confirmed(LeaderEpoch(2), confirmations.requested());
        assert!(confirmations.has(second));
        assert!(!confirmations.has(first));
    }
}
