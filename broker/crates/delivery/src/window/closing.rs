//! Decides about the records of a member that closes its consumer. It may have failed on one, or only have fetched them ahead (ADR 29).
//!
//! After one close, a record is *lone*: it comes in a fetch of its own. After two, it is a *suspect*, for which a member is isolated.
//! A close costs a try only if the member was isolated for the record.

use std::cmp::Reverse;

use super::{ALL, Holder, Rules, Window, is_held_by, runs::Lock};

/// Each deployment leaves many records unanswered once, and isolating a member takes time.
const SUSPECT_CLOSES: u8 = 2;

/// The state of a lone record.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lone {
    /// The members that have closed without answering it.
    closes: u8,
    /// Whether its last member was isolated for it.
    pub(super) is_isolated: bool,
}

/// A record for which a member must be isolated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Suspect {
    /// The members that have closed without answering it.
    pub(crate) closes: u8,
    pub(crate) offset: i64,
}

impl Window {
    /// Takes all locks from a member that closes. Returns the records that lose a try.
    pub(crate) fn close(&mut self, holder: Holder, rules: &Rules) -> Vec<i64> {
        let mut failed = Vec::new();
        for at in self
            .records_locked_by(ALL, holder)
            .into_iter()
            .flat_map(|(offsets, _)| offsets)
        {
            let lone = self.alone.entry(at).or_default();
            lone.closes = lone.closes.saturating_add(1);
            if lone.is_isolated {
                failed.push(at);
                self.release(at..at + 1, holder, true, rules);
            }
        }
        self.release_all(holder, false, rules);
        failed
    }

    /// Returns whether a member has a record.
    pub(crate) fn has_locks_of(&self, holder: Holder) -> bool {
        self.runs
            .within(ALL)
            .any(|(_, record)| is_held_by(record, holder))
    }

    /// Returns whether there are lone records. That is not stored, so the window must stay until the next worker starts.
    pub(crate) fn has_lone_records(&self) -> bool {
        !self.alone.is_empty()
    }

    /// Returns the free suspect with the most closes, and the first of several. Returns `None` while no record can be acquired.
    pub(crate) fn next_suspect(&self, rules: &Rules) -> Option<Suspect> {
        if rules.config.is_paused || !self.knows_keys() {
            return None;
        }
        let is_free = |offset| {
            self.runs
                .get(offset)
                .is_some_and(|record| matches!(record.lock, Lock::Free { .. }))
        };
        self.alone
            .iter()
            .map(|(offset, lone)| Suspect {
                closes: lone.closes,
                offset: *offset,
            })
            .filter(|suspect| suspect.closes >= SUSPECT_CLOSES && is_free(suspect.offset))
            .min_by_key(|suspect| Reverse(suspect.closes))
    }

    /// Forgets the closes of a suspect that cannot be read, so that members do not wait for it.
    pub(crate) fn forget_closes(&mut self, offset: i64) {
        self.alone.remove(&offset);
    }
}
