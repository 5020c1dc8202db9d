//! Checks the invariants of a whole window. Tests do that after each step.

use super::{ALL, Window, keys::KeyPermit, runs::Lock};

impl Window {
    /// Panics if the window breaks a rule that holds between any two of its methods.
    pub(super) fn assert_invariants(&self) {
        assert!(
            self.committed <= self.version,
            "only a version that the window has had is committed"
        );
        self.runs.assert_invariants();
        self.keys.assert_invariants();

        for (offsets, record) in self.runs.within(ALL) {
            for offset in offsets {
                assert_eq!(
                    record.is_parked,
                    self.parked.get(offset).is_some(),
                    "record {offset} is in a page exactly if it is parked"
                );
                let is_free = matches!(record.lock, Lock::Free { .. });
                assert!(
                    !is_free || self.keys.permit_of(offset) != KeyPermit::Blocked,
                    "record {offset} is offered only with a permit"
                );
            }
        }

        assert!(
            self.ahead.is_sorted_by(|a, b| a < b),
            "the records that are read ahead ascend"
        );
        for offset in self.ahead.iter().copied() {
            assert_eq!(
                self.keys.permit_of(offset),
                KeyPermit::Blocked,
                "record {offset} is read ahead only while it is blocked"
            );
            assert!(
                self.runs.get(offset).is_none() && self.parked.get(offset).is_none(),
                "record {offset} is read ahead, and nowhere else"
            );
        }

        for record in self.parked.given_up() {
            assert!(
                self.runs.get(record.offset).is_none(),
                "record {} is given up, and gets no try",
                record.offset
            );
        }

        let noted = self.alone.keys().chain(&self.unanswered).copied();
        for offset in noted.chain(self.keys.offsets()) {
            assert!(
                self.may_get_a_try(offset),
                "record {offset} has no tries left, so the window forgets its key and its closes"
            );
        }

        let begun = self.runs.within(ALL).map(|(offsets, _)| offsets.end - 1);
        for offset in begun
            .chain(self.parked.offsets(0))
            .chain(self.ahead.iter().copied())
        {
            assert!(
                offset < self.end,
                "record {offset} lies below the end, or a new leader would begin it again"
            );
        }
    }

    fn may_get_a_try(&self, offset: i64) -> bool {
        self.runs.get(offset).is_some()
            || self.ahead.contains(&offset)
            || self
                .parked
                .get(offset)
                .is_some_and(|record| record.given_up.is_none())
    }
}
