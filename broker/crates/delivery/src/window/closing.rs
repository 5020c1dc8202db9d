//! Decides about the records of a member that closes its consumer. It may have failed on one, or only have fetched them ahead.
//!
//! They lose no try, and come one at a time from then on. Such a *lone* record loses a try if a member gets it while it has no other, and closes
//! without having answered any record since, on any node.

use super::{ALL, Holder, Rules, Window};

/// After so many closes of members that have answered other records, a record loses a try anyway. Busy members may never have it alone.
const CLOSES_PER_TRY: u8 = 10;

/// The state of a lone record.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lone {
    /// Whether its member had other records when it got this one.
    pub(super) is_fetched_ahead: bool,
    /// Whether it has lost a try by a close.
    pub(super) is_suspect: bool,
    /// When its member got it.
    pub(super) acquired_at: i64,
    /// The closes since it has lost a try, of members that have answered other records.
    closes: u8,
}

impl Lone {
    /// Returns whether the close of its member costs a try.
    fn on_close(&mut self, answered_at: Option<i64>) -> bool {
        let has_failed = if answered_at > Some(self.acquired_at) {
            self.closes = (self.closes + 1) % CLOSES_PER_TRY;
            self.closes == 0
        } else {
            !self.is_fetched_ahead
        };
        self.is_suspect |= has_failed;
        has_failed
    }
}

impl Window {
    /// Takes all locks from a member that closes, and has last answered a record at this time. Returns the records that lose a try.
    pub(crate) fn close(
        &mut self,
        holder: Holder,
        answered_at: Option<i64>,
        rules: &Rules,
    ) -> Vec<i64> {
        let mut failed = Vec::new();
        for (offsets, record) in self.held_by(ALL, holder) {
            for at in offsets {
                if self
                    .alone
                    .get_mut(&at)
                    .is_some_and(|lone| lone.on_close(answered_at))
                {
                    failed.push(at);
                    self.fail(at..at + 1, record, rules.config.backoff.on_timeout, rules);
                } else {
                    self.alone.entry(at).or_default();
                    self.free(at..at + 1, record, rules);
                }
            }
        }
        failed
    }

    /// Returns whether a member has a record.
    pub(crate) fn has_locks_of(&self, holder: Holder) -> bool {
        !self.held_by(ALL, holder).is_empty()
    }

    /// Returns whether there are lone records. That is not stored, so the window must stay until the next worker starts.
    pub(crate) fn has_lone_records(&self) -> bool {
        !self.alone.is_empty()
    }

    /// Returns whether the next record to acquire is a lone one.
    pub(crate) fn offers_lone_record(&self) -> bool {
        self.has_lone_records()
            && self
                .first_free(ALL)
                .is_some_and(|(offsets, _)| self.alone.contains_key(&offsets.start))
    }
}
