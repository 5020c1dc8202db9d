//! Keeps the order of each key (ADR 27). A key has `chronos.share.key.concurrency` permits, and members get only records that have a [`KeyPermit`].
//!
//! ```text
//! new ──its key has a free permit──────────────────────────────> granted ──finished, committed──> the permit goes to the next record
//!  └──it has none──> read ahead ──a member finds no record──> parked   ^
//!                        └───────────────────────────────────────┴──────┘ a permit becomes free
//! ```
//! Most blocked records get a permit soon, and parking them would write a page. So they are first only listed as *read ahead*. Parking them
//! makes space to read the keys of later records. They are parked as due, but are not offered.

use std::{mem::take, ops::Range};

use super::{
    ALL, Rules, Window,
    keys::{Backlog, KeyHash, KeyPermit, Keys},
    runs::{Lock, Record},
};
use crate::state::ParkedRecord;

/// No more keys are read with so many records read ahead. With more, the records of a fetch would be spread over more batches.
const READ_AHEAD: usize = 500;

/// Returns ascending offsets as ranges.
pub(super) fn ranges(offsets: &[i64]) -> impl Iterator<Item = Range<i64>> {
    offsets
        .chunk_by(|a, b| a + 1 == *b)
        .filter_map(|run| Some(*run.first()?..run.last()? + 1))
}

/// The keys of a batch.
#[derive(Debug, Default)]
pub(crate) struct BatchKeys {
    /// The offsets that have no other records than these.
    pub(crate) span: Range<i64>,
    /// The keys of the records, ascending.
    pub(crate) records: Vec<RecordKey>,
}

/// The key of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordKey {
    pub(crate) offset: i64,
    /// `None` if the record has no key.
    pub(crate) key: Option<KeyHash>,
}

impl BatchKeys {
    fn starting_at(&self, from: i64) -> impl Iterator<Item = RecordKey> {
        let first = self.records.partition_point(|record| record.offset < from);
        self.records.iter().skip(first).copied()
    }

    /// Returns the key of a record; `None` if it has none, or the batch lacks the record.
    fn key_at(&self, offset: i64) -> Option<KeyHash> {
        let record = self.starting_at(offset).next()?;
        record.key.filter(|_| record.offset == offset)
    }
}

impl Window {
    /// Returns whether keys matter.
    pub(super) fn is_ordered(&self) -> bool {
        self.keys.limit > 0
    }

    pub(crate) fn key_limit(&self) -> usize {
        self.keys.limit
    }

    /// Follows `chronos.share.key.concurrency`. After a change, all keys must be read again.
    pub(crate) fn set_key_limit(&mut self, limit: usize) {
        if limit == self.keys.limit {
            return;
        }
        let ahead = take(&mut self.ahead);
        self.begin(&ahead);
        self.keys = Keys::default();
        self.keys.limit = limit;
        self.keys.since = self.raise_version();
        let parked: Vec<_> = self.parked.offsets(0).collect();
        if limit == 0 {
            self.full_of_key = None;
            for offset in parked {
                self.unblock(offset);
            }
        } else {
            let begun = self.runs.within(ALL).flat_map(|(offsets, _)| offsets);
            self.keys.unread = begun.chain(parked).collect();
            for record in self.parked.given_up() {
                self.keys.unread.remove(&record.offset);
            }
        }
    }

    /// Returns whether each record that could be delivered again has its permit.
    pub(super) fn knows_keys(&self) -> bool {
        self.keys.unread.is_empty() && self.keys.since <= self.committed
    }

    /// Notes that a member wants records. Returns whether more keys are to be read because there are none.
    pub(crate) fn on_demand(&mut self, rules: &Rules) -> bool {
        if self.ahead.is_empty() || rules.config.is_paused || self.first_free(ALL).is_some() {
            return false;
        }
        for offset in take(&mut self.ahead) {
            self.block(offset, 0, rules);
        }
        true
    }

    /// Gives the permits that a commit frees to the next records.
    pub(super) fn pass_places(&mut self, committed: u64) {
        let granted = self.keys.on_commit(committed);
        let is_granted = |offset: &mut i64| granted.binary_search(offset).is_ok();
        let were_ahead: Vec<_> = self.ahead.extract_if(.., is_granted).collect();
        self.begin(&were_ahead);
        for offset in granted {
            let is_parked = were_ahead.binary_search(&offset).is_err();
            if is_parked {
                self.unblock(offset);
            }
        }
    }

    /// Makes new records free.
    fn begin(&mut self, ascending: &[i64]) {
        for offsets in ranges(ascending) {
            self.runs.set(offsets, Some(Record::NEW));
        }
    }

    /// Returns the offset whose key is needed next.
    pub(crate) fn next_unread(&self, rules: &Rules) -> Option<i64> {
        let wants_new = self.is_ordered()
            && !rules.config.is_paused
            && self.ahead.len() < READ_AHEAD
            && self.space(rules) > 0;
        self.keys
            .unread
            .first()
            .copied()
            .or(wants_new.then_some(self.end))
    }

    /// Learns the keys that [`Self::next_unread`] asks for, as far as a batch has them. The batch `is_copy` if it is not from the log.
    pub(crate) fn learn(&mut self, batch: &BatchKeys, is_copy: bool, rules: &Rules) {
        while let Some(offset) = self.next_unread(rules)
            && batch.span.contains(&offset)
            && self.copy_of(offset).is_some() == is_copy
        {
            if self.keys.permit_of(offset) == KeyPermit::KeyUnknown {
                // A removed record has no key. The next fetch gives it up.
                self.learn_key_of_begun(offset, batch.key_at(offset), rules);
            } else {
                self.begin_keyed(batch, rules);
                return;
            }
        }
    }

    /// Learns the key of a record that the window already has.
    fn learn_key_of_begun(&mut self, offset: i64, key: Option<KeyHash>, rules: &Rules) {
        self.keys.unread.remove(&offset);
        let permit = self.keys.add(offset, key);
        if permit == KeyPermit::Blocked {
            let later = self.keys.granted_behind(offset);
            if let Some(waiting) = later.filter(|at| !self.is_acquired(*at)).max() {
                self.give_way(waiting, rules);
            }
        }
        self.follow_place(offset, rules);
    }

    fn is_acquired(&self, offset: i64) -> bool {
        (self.runs.get(offset)).is_some_and(|record| matches!(record.lock, Lock::Acquired { .. }))
    }

    /// Lets a record that does not run give its permit to an earlier one of its key. Only a redriven record can be earlier.
    pub(super) fn give_way(&mut self, offset: i64, rules: &Rules) {
        let earlier = self.keys.pass_to_earlier(offset);
        if let Some(earlier) = earlier {
            self.follow_place(offset, rules);
            self.follow_place(earlier, rules);
        }
    }

    /// Offers a record that has a permit, and parks a free one that has none.
    fn follow_place(&mut self, offset: i64, rules: &Rules) {
        if !self.keys.blocks(offset) {
            self.unblock(offset);
        } else if let Some(record) = self.runs.get(offset)
            && matches!(record.lock, Lock::Free { .. })
        {
            self.block(offset, record.failures, rules);
        }
    }

    /// Begins the new records of a batch while there is space.
    fn begin_keyed(&mut self, batch: &BatchKeys, rules: &Rules) {
        let mut granted = Vec::new();
        let mut records = batch.starting_at(self.end).peekable();
        let parkable = rules
            .config
            .parked_max
            .saturating_sub(self.parked.len() + self.ahead.len());
        let space = usize::try_from(self.space(rules)).unwrap_or(0);
        for RecordKey { offset, key } in records.by_ref().take(space.min(parkable)) {
            self.end = offset + 1;
            let permit = self.keys.add(offset, key);
            if permit == KeyPermit::Granted {
                granted.push(offset);
            } else {
                self.ahead.push(offset);
            }
        }
        self.begin(&granted);
        if records.peek().is_none() {
            self.skip_to(batch.span.end);
        }
    }

    /// Returns the version, if more than so many changes of parked records are not committed.
    pub(crate) fn version_with_more_than(&self, changes: usize) -> Option<u64> {
        (self.parked.change_count() > changes).then_some(self.version)
    }

    pub(super) fn block(&mut self, offset: i64, failures: i16, rules: &Rules) {
        self.park(offset..offset + 1, |at| ParkedRecord {
            is_offered: true,
            ..ParkedRecord::waiting(at, failures, rules.due)
        });
    }

    fn unblock(&mut self, offset: i64) {
        if self.runs.get(offset).is_none() {
            self.parked.reset_offer(offset);
        }
    }

    /// Returns the blocked records of the key that has the most, if no more records can be parked.
    pub(crate) fn longest_backlog(&self, rules: &Rules) -> Option<Backlog> {
        if self.parked.len() < rules.config.parked_max {
            return None;
        }
        self.keys.longest_backlog()
    }

    /// Sets the text that names that key. Returns whether the partition has just become full.
    pub(crate) fn set_full_of_key(&mut self, text: Option<String>) -> bool {
        let text = text.filter(|_| self.is_ordered());
        let has_become_full = self.full_of_key.is_none() && text.is_some();
        if text != self.full_of_key {
            self.full_of_key = text;
            self.raise_version();
        }
        has_become_full
    }
}
