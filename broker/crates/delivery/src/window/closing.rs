//! Decides about the records of a member that closes its consumer. It may have failed on one, or only have fetched them ahead.
//!
//! They lose no try, and come one at a time from then on. Such a *lone* record loses a try if a member gets it while it has no other, and closes
//! without having answered it.

use super::{ALL, Holder, Rules, Window};

/// The state of a lone record.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lone {
    /// Whether its member had other records when it got this one.
    pub(super) is_fetched_ahead: bool,
    /// Whether it has lost a try by a close.
    pub(super) is_suspect: bool,
}

impl Window {
    /// Takes all locks from a member that closes. Returns the record that loses a try.
    pub(crate) fn close(&mut self, holder: Holder, rules: &Rules) -> Option<i64> {
        let mut failed = None;
        for (offsets, record) in self.held_by(ALL, holder) {
            for at in offsets {
                if let Some(lone) = self
                    .alone
                    .get_mut(&at)
                    .filter(|lone| !lone.is_fetched_ahead)
                {
                    (lone.is_suspect, failed) = (true, Some(at));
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
