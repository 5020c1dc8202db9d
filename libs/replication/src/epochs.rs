//! Finds where two logs diverge by comparing leader epochs, never offsets alone (KIP-101, KIP-279).

use serde::{Deserialize, Serialize};

use crate::{LeaderEpoch, Offset};

/// A leader epoch and the offset after its last record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochEnd {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// Where it ends.
    pub end: Offset,
}

/// The leader epochs of a log, each with its first offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EpochHistory {
    starts: Vec<(LeaderEpoch, Offset)>,
}

impl EpochHistory {
    /// Notes that `epoch` begins at `offset`, unless it has begun earlier.
    ///
    /// Epochs that begin there, too, have no records, and are forgotten. A leader that appended nothing may then follow one of an earlier epoch's records.
    pub fn begin(&mut self, epoch: LeaderEpoch, offset: Offset) {
        self.truncate(offset);
        if self.starts.last().is_none_or(|(last, _)| *last < epoch) {
            self.starts.push((epoch, offset));
        }
    }

    /// Forgets epochs that begin at `end` or later.
    pub fn truncate(&mut self, end: Offset) {
        let kept = self.starts.partition_point(|(_, start)| *start < end);
        self.starts.truncate(kept);
    }

    /// Forgets the epochs of records that are removed, except the one of the last removed record: a follower may end exactly there, with another record.
    #[cfg(feature = "simulator")]
    pub fn start_at(&mut self, first_kept: Offset) {
        let removed = self
            .starts
            .partition_point(|(_, start)| *start < first_kept);
        self.starts.drain(..removed.saturating_sub(1));
    }

    /// Returns whether records of `epoch` can be compared: it is not older than all that is known.
    pub fn can_compare(&self, epoch: LeaderEpoch) -> bool {
        self.starts.first().is_none_or(|(first, _)| *first <= epoch)
    }

    /// Returns where `epoch` begins.
    pub fn start_of(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let found = self.starts.iter().find(|(e, _)| *e == epoch)?;
        Some(found.1)
    }

    /// Returns the epoch of the last record of a log that ends at `log_end`.
    pub fn last_epoch(&self, log_end: Offset) -> Option<LeaderEpoch> {
        let has_records = |(_, start): &&(LeaderEpoch, Offset)| *start < log_end;
        self.starts
            .iter()
            .rfind(has_records)
            .map(|(epoch, _)| *epoch)
    }

    /// Returns the largest epoch up to `epoch`, and its end. An epoch before the first one ends where that begins.
    pub fn end_of(&self, epoch: LeaderEpoch, log_end: Offset) -> EpochEnd {
        let after = self.starts.partition_point(|(e, _)| *e <= epoch);
        let end = self.starts.get(after).map_or(log_end, |(_, start)| *start);
        let found = after.checked_sub(1).and_then(|i| self.starts.get(i));
        let epoch = found.map_or(epoch, |(e, _)| *e);
        EpochEnd { epoch, end }
    }

    /// Returns where a log must be truncated after the leader said where the leader's epoch ends. Another fetch shows whether this was enough.
    pub fn truncation_point(&self, log_end: Offset, leader: EpochEnd) -> Offset {
        let own = self.end_of(leader.epoch, log_end);
        if own.epoch == leader.epoch {
            own.end.min(leader.end)
        } else {
            own.end
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(starts: &[(LeaderEpoch, Offset)]) -> EpochHistory {
        let starts = starts.to_vec();
        EpochHistory { starts }
    }

    /// Truncates `own` until its end is a place in the leader's log, as fetches do. Returns the ends on the way.
    fn truncate(mut own: EpochHistory, mut end: Offset, leader: &EpochHistory) -> Vec<Offset> {
        let mut ends = vec![];
        while let Some(last) = own.last_epoch(end) {
            let leader_end = leader.end_of(last, 100);
            if leader_end.epoch == last && leader_end.end >= end {
                break;
            }
            end = own.truncation_point(end, leader_end);
            own.truncate(end);
            ends.push(end);
        }
        ends
    }

    #[test]
    fn an_epoch_ends_where_the_next_begins() {
        let epochs = history(&[(0, 0), (2, 10), (5, 30)]);
        let end = |epoch| epochs.end_of(epoch, 44);
        assert_eq!(end(0), EpochEnd { epoch: 0, end: 10 });
        assert_eq!(end(4), EpochEnd { epoch: 2, end: 30 });
        assert_eq!(end(9), EpochEnd { epoch: 5, end: 44 });
    }

    #[test]
    fn an_equal_offset_of_another_epoch_is_truncated() {
        let leader = history(&[(1, 0), (3, 10)]);
        assert_eq!(truncate(history(&[(1, 0), (2, 10)]), 20, &leader), [10]);
        assert!(truncate(history(&[(1, 0), (3, 10)]), 20, &leader).is_empty());
    }

    /// KIP-279: after two fast failovers, one comparison does not find the place.
    #[test]
    fn logs_that_diverged_twice_are_compared_again() {
        let leader = history(&[(1, 0), (2, 8), (4, 15)]);
        let own = history(&[(1, 0), (3, 10)]);
        assert_eq!(truncate(own, 20, &leader), [10, 8]);
    }

    /// Found by the simulator: B took over at offset 0, was deposed before it appended anything, and copied records of an earlier epoch. It took them for its own.
    #[test]
    fn a_leader_without_records_copies_records_of_earlier_epochs() {
        let mut epochs = history(&[(2, 0)]);
        epochs.begin(0, 0);
        assert_eq!(epochs, history(&[(0, 0)]));
    }

    #[test]
    fn epochs_without_records_are_forgotten() {
        let mut epochs = history(&[(1, 0)]);
        epochs.begin(2, 10);
        epochs.begin(3, 10);
        epochs.begin(3, 12);
        assert_eq!(epochs, history(&[(1, 0), (3, 10)]));
        assert_eq!(epochs.last_epoch(10), Some(1));
        epochs.start_at(10);
        assert_eq!(epochs, history(&[(1, 0), (3, 10)]));
        epochs.start_at(11);
        assert_eq!(epochs, history(&[(3, 10)]));
    }
}
