//! The offsets that a log publishes.

use common::units::{LeaderEpoch, Offset};

use super::{commit::progress::Progress, state::transactions::TransactionStart};

/// Where readers stop. All units below are committed, and no unit is cut.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Committed {
    pub(super) high_watermark: Offset,
    pub(super) visible_end: Offset,
    /// First offset of the segment that the high watermark is in.
    pub(super) segment: Offset,
    /// Position of the high watermark in that segment.
    pub(super) position: u64,
}

/// The offsets of a log at one moment.
///
/// *Invariant*: `log_start <= visible_stable <= visible_end <= high_watermark <= synced_end <= log_end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offsets {
    /// The first offset.
    pub log_start: Offset,
    /// One past the last visible batch below the high watermark. Consumers get it as their high watermark.
    pub visible_end: Offset,
    /// Everything below is committed.
    pub high_watermark: Offset,
    /// Everything below is as durable on this node as the flush policy demands.
    pub synced_end: Offset,
    /// The last stable offset: everything below is committed, and no visible record of an open transaction is below.
    pub last_stable: Offset,
    /// One past the last visible batch below the last stable offset: the end for consumers with `read_committed`.
    pub visible_stable: Offset,
    /// One past the last offset appended.
    pub log_end: Offset,
    /// The leader epoch that the log is in; -1 if none was begun. Tasks that wait for an offset stop when it changes: another leader can append
    /// other records at that offset.
    pub epoch: LeaderEpoch,
    /// A sync failed, so the high watermark does not move any more.
    pub poisoned: bool,
    /// The log was closed or its topic deleted, so nothing will be appended.
    pub closed: bool,
}

impl Offsets {
    pub(super) fn new(
        committed: &Committed,
        progress: &Progress,
        unstable: Option<TransactionStart>,
        log_start: Offset,
        log_end: Offset,
    ) -> Self {
        let high_watermark = committed.high_watermark;
        // DeleteRecords may move the start past the last visible record, and into an open transaction.
        let visible_end = committed.visible_end.max(log_start);
        let last_stable = unstable.map_or(high_watermark, |began| {
            began.offset.max(log_start).min(high_watermark)
        });
        let visible_stable = unstable.map_or(visible_end, |began| {
            began.visible_before.max(log_start).min(visible_end)
        });
        let offsets = Self {
            log_start,
            visible_end,
            high_watermark,
            synced_end: high_watermark.max(progress.accepted_end()),
            last_stable,
            visible_stable,
            log_end,
            epoch: LeaderEpoch(-1),
            poisoned: false,
            closed: false,
        };
        offsets.check();
        offsets
    }

    /// Whether tasks that wait for other offsets than `old` have to wake up. None of them waits for the log end: to wake them for it would
    /// double the wake-ups of a produce request.
    pub(super) fn wakes(&self, old: &Self) -> bool {
        self.high_watermark != old.high_watermark
            || self.synced_end != old.synced_end
            || self.epoch != old.epoch
            || self.poisoned != old.poisoned
            || self.log_start != old.log_start
    }

    /// Asserts that nothing committed is taken back, nothing deleted returns, and no earlier leader appends again.
    pub(super) fn assert_follows(&self, old: &Self) {
        assert!(
            self.high_watermark >= old.high_watermark
                && self.log_start >= old.log_start
                && self.epoch >= old.epoch,
            "offsets go back from {old:?} to {self:?}"
        );
    }

    fn check(&self) {
        assert!(
            self.log_start <= self.visible_stable
                && self.visible_stable <= self.visible_end
                && self.last_stable <= self.high_watermark
                && self.visible_end <= self.high_watermark
                && self.high_watermark <= self.synced_end
                && self.synced_end <= self.log_end,
            "offsets are out of order: {self:?}"
        );
    }
}
