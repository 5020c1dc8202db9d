//! Finds out whether a log still has the records that a group's progress refers to.

use std::sync::LazyLock;

use partition::Partition;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// So many of the last leader epochs are stored.
const EPOCHS_MAX: usize = 16;

/// Identifies this start of the node. A single node keeps its leader epoch, although a power loss can shorten its logs.
static PROCESS: LazyLock<Uuid> = LazyLock::new(Uuid::new_v4);

/// The history of a leader's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogHistory {
    /// The start of the node that leads.
    pub(super) process: Uuid,
    /// The leader epochs with their first offsets, up to that of the leader. Empty if a user has set the progress.
    pub(super) epochs: Vec<(i32, i64)>,
}

impl LogHistory {
    /// Returns the history of a partition that this node leads.
    pub(crate) fn of(partition: &Partition) -> Self {
        let epochs = partition.log().leader_epochs().into_iter();
        let mut epochs: Vec<_> = epochs.map(|(epoch, start)| (epoch.0, start.0)).collect();
        let own = partition.leader_epoch().0;
        if epochs.last().is_none_or(|(last, _)| *last < own) {
            epochs.push((own, partition.began_at().0));
        }
        Self {
            process: *PROCESS,
            epochs,
        }
    }

    /// Returns the part that is stored.
    pub(crate) fn latest(mut self) -> Self {
        self.epochs
            .drain(..self.epochs.len().saturating_sub(EPOCHS_MAX));
        self
    }

    /// Returns the offset from which on the log of `now` can have other records than this one had. Its leader `began_at` this offset.
    pub(crate) fn diverges_at(&self, now: &Self, began_at: i64) -> Option<i64> {
        let ((oldest, oldest_start), (last, _)) = (self.epochs.first()?, self.epochs.last()?);
        if self.process == now.process && now.epochs.last().is_some_and(|(own, _)| own == last) {
            return None;
        }
        let mut epochs = self.epochs.iter().rev().map(|(epoch, _)| *epoch);
        let end = match epochs.find(|epoch| now.epochs.iter().any(|(known, _)| known == epoch)) {
            Some(common) => self.end_of(common).min(now.end_of(common)),
            None => now.end_of(*oldest).min(*oldest_start),
        };
        Some(end.min(began_at))
    }

    fn end_of(&self, epoch: i32) -> i64 {
        let next = self.epochs.iter().find(|(later, _)| *later > epoch);
        next.map_or(i64::MAX, |(_, start)| *start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(process: u128, epochs: &[(i32, i64)]) -> LogHistory {
        LogHistory {
            process: Uuid::from_u128(process),
            epochs: epochs.to_vec(),
        }
    }

    #[test]
    fn new_records_at_accepted_offsets_are_noticed_after_an_unclean_election() {
        let stored = history(1, &[(0, 0), (2, 50)]);
        let after = |epochs| stored.diverges_at(&history(2, epochs), 200);
        assert_eq!(after(&[(0, 0), (2, 50), (3, 80), (4, 200)]), Some(80));
        assert_eq!(after(&[(0, 0), (3, 70)]), Some(50));
        assert_eq!(after(&[(0, 0), (1, 40), (3, 70)]), Some(40));
        assert_eq!(after(&[(3, 0)]), Some(0));
    }

    #[test]
    fn a_log_can_be_shorter_only_after_a_start_or_an_election() {
        let stored = history(1, &[(0, 0)]);
        assert_eq!(stored.diverges_at(&stored, 80), None);
        assert_eq!(stored.diverges_at(&history(2, &[(0, 0)]), 80), Some(80));
        assert_eq!(LogHistory::default().diverges_at(&stored, 80), None);
    }
}
