//! Decides when a request that waits for the other replicas may be answered.

use crate::LeaderEpoch;
use crate::mutant::Mutant;

/// The state of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitState {
    /// The request continues to wait.
    Waiting,
    /// The request may be answered.
    Reached,
    /// The request fails. Another leader may have truncated its records, and appended others at the same offsets.
    EpochEnded,
}

/// Compares the value that a request waits for with the current one, each with its leader epoch. The value is an offset, or the number of a
/// [confirmation](crate::in_sync::InSyncReplicas::confirmed).
pub fn state<T: Ord + Copy>(wanted: (LeaderEpoch, T), current: (LeaderEpoch, T)) -> WaitState {
    if current.0 > wanted.0 && !Mutant::WaitOutlivesEpoch.is_on() {
        WaitState::EpochEnded
    } else if current.1 >= wanted.1 {
        WaitState::Reached
    } else {
        WaitState::Waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_with_its_offset_or_with_its_epoch() {
        assert_eq!(state((1, 110), (1, 109)), WaitState::Waiting);
        assert_eq!(state((1, 110), (1, 110)), WaitState::Reached);
        assert_eq!(state((1, 110), (2, 120)), WaitState::EpochEnded);
    }
}
