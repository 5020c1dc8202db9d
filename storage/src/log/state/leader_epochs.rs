//! Where each leader epoch begins (KIP-101), derived from the epochs in batches.

use common::units::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::batch::{BatchHeader, BatchView};

/// Leader epochs in order, each with its first offset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaderEpochs(Vec<(LeaderEpoch, Offset)>);

impl LeaderEpochs {
    /// Notes that a batch of `epoch` begins at `offset`.
    pub(crate) fn observe(&mut self, epoch: LeaderEpoch, offset: Offset) {
        if self.0.last().is_none_or(|(last, _)| *last < epoch) {
            self.0.push((epoch, offset));
        }
    }

    /// Returns why the frames of a unit cannot follow. Their checksums leave the epoch out, so that only its order shows damage.
    pub(crate) fn refuse(&self, frames: &[BatchView]) -> Option<String> {
        let mut epochs = frames.iter().map(|frame| frame.header.leader_epoch);
        let (first, latest) = (epochs.next()?, self.latest());
        if first < latest.0.max(0) {
            return Some(format!("leader epoch {first} follows {latest}"));
        }
        let other = epochs.find(|epoch| *epoch != first)?;
        Some(format!("a unit has the leader epochs {first} and {other}"))
    }

    /// Returns why a stored batch does not fit these epochs. A frame that compaction has merged can span several.
    pub(crate) fn contradict(&self, header: &BatchHeader) -> Option<String> {
        let at = |offset: i64| {
            let begun = self.0.partition_point(|(_, start)| start.0 <= offset);
            Some(self.0.get(begun.checked_sub(1)?)?.0.0)
        };
        let (first, last) = (at(header.base_offset)?, at(header.last_offset())?);
        let epoch = header.leader_epoch;
        (!(first..=last).contains(&epoch))
            .then(|| format!("it has leader epoch {epoch}, and was appended in {last}"))
    }

    /// Returns the leader epochs.
    pub(crate) fn list(&self) -> &[(LeaderEpoch, Offset)] {
        &self.0
    }

    /// Returns the last leader epoch; -1 if there is none.
    pub(crate) fn latest(&self) -> LeaderEpoch {
        self.0.last().map_or(LeaderEpoch(-1), |(epoch, _)| *epoch)
    }

    /// Forgets the epochs of offsets below `first_kept`, except the last one: a replica can end at `first_kept` with a record of another epoch.
    pub(crate) fn forget_before(&mut self, first_kept: Offset) {
        let removed = self.0.partition_point(|(_, start)| *start < first_kept);
        self.0.drain(..removed.saturating_sub(1));
    }

    /// Returns the largest leader epoch up to `epoch`, and its end; (-1, -1) if the log has no epoch. For consumers, the epoch of `log_start` is the
    /// first one, and begins there.
    pub(crate) fn end_offset(
        &self,
        epoch: LeaderEpoch,
        log_start: Offset,
        log_end: Offset,
    ) -> (LeaderEpoch, Offset) {
        let before = self.0.partition_point(|(_, start)| *start <= log_start);
        let epochs = self.0.get(before.saturating_sub(1)..).unwrap_or_default();
        let after = epochs.partition_point(|(e, _)| *e <= epoch);
        let next = epochs.get(after).map(|(_, start)| *start);
        let end = next.map_or(log_end, |start| start.max(log_start));
        match after.checked_sub(1).and_then(|i| epochs.get(i)) {
            Some((found, _)) => (*found, end),
            // An epoch before the first one ends where that begins. Source: Apache Kafka, `LeaderEpochFileCache.endOffsetFor`.
            None if !epochs.is_empty() && epoch.0 != -1 => (epoch, end),
            None => (LeaderEpoch(-1), Offset(-1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_ends_where_the_next_begins() {
        let mut epochs = LeaderEpochs::default();
        for (epoch, offset) in [(0, 0), (0, 5), (2, 10), (5, 30)] {
            epochs.observe(LeaderEpoch(epoch), Offset(offset));
        }
        let check = |epochs: &LeaderEpochs, log_start, asked, found, end| {
            let result = epochs.end_offset(LeaderEpoch(asked), Offset(log_start), Offset(44));
            let expected = (LeaderEpoch(found), Offset(end));
            assert_eq!(result, expected, "{asked} from {log_start} on");
        };
        for (asked, found, end) in [
            (0, 0, 10),
            (1, 0, 10),
            (2, 2, 30),
            (4, 2, 30),
            (5, 5, 44),
            (9, 5, 44),
        ] {
            check(&epochs, 0, asked, found, end);
        }
        for _ in 0..2 {
            check(&epochs, 12, 3, 2, 30);
            check(&epochs, 12, 1, 1, 12);
            check(&epochs, 30, 2, 2, 30);
            epochs.forget_before(Offset(12));
        }
        assert_eq!(epochs.list().len(), 2);
        epochs.forget_before(Offset(30));
        assert_eq!(epochs.list().len(), 2, "the epoch before the first offset");
        epochs.forget_before(Offset(31));
        assert_eq!(epochs.list(), [(LeaderEpoch(5), Offset(30))]);
        check(&LeaderEpochs::default(), 0, 0, -1, -1);
    }
}
