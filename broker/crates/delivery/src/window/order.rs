//! Keeps the order of each key (ADR 27). A record without a place is *blocked*. Most get one soon, so they are only listed as *read ahead*.
//! When a member finds no record, they are parked, as due but not offered, and more keys are read.

use std::{mem::take, ops::Range};

use super::{
    ALL, Rules, Window,
    keys::{KeyHash, Keys},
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
    /// The offsets and the keys of the records, ascending.
    pub(crate) records: Vec<(i64, Option<KeyHash>)>,
}

impl BatchKeys {
    fn starting_at(&self, from: i64) -> impl Iterator<Item = (i64, Option<KeyHash>)> {
        let first = self.records.partition_point(|(offset, _)| *offset < from);
        self.records.iter().skip(first).copied()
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
        (self.keys.limit, self.keys.since) = (limit, self.raise_version());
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

    /// Returns whether each record that could be delivered again has its place.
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

    /// Gives the places that a commit frees to the next records.
    pub(super) fn pass_places(&mut self, committed: u64) {
        let mut placed = self.keys.on_commit(committed);
        let mut unparked = Vec::with_capacity(placed.len());
        let mut next = placed.iter().peekable();
        unparked.extend(self.ahead.extract_if(.., |offset| {
            while next.next_if(|at| **at < *offset).is_some() {}
            next.peek().is_some_and(|at| **at == *offset)
        }));
        self.begin(&unparked);
        if unparked.len() < placed.len() {
            placed.retain(|offset| unparked.binary_search(offset).is_err());
            for offset in placed {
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
            if !self.keys.unread.remove(&offset) {
                return self.begin_keyed(batch, rules);
            }
            // A removed record has no key. The next fetch gives it up.
            let key = batch
                .starting_at(offset)
                .next()
                .filter(|(at, _)| *at == offset)
                .and_then(|(_, key)| key);
            if key.is_some_and(|key| !self.keys.add(offset, key)) {
                let later = self.keys.placed_behind(offset);
                if let Some(waiting) = later.filter(|at| !self.is_acquired(*at)).max() {
                    self.give_way(waiting, rules);
                }
            }
            self.follow_place(offset, rules);
        }
    }

    fn is_acquired(&self, offset: i64) -> bool {
        (self.runs.get(offset)).is_some_and(|record| matches!(record.lock, Lock::Acquired { .. }))
    }

    /// Lets a record that does not run give its place to an earlier one of its key. Only a redriven record can be earlier.
    pub(super) fn give_way(&mut self, offset: i64, rules: &Rules) {
        if let Some(earlier) = self.keys.pass_to_earlier(offset) {
            self.follow_place(offset, rules);
            self.follow_place(earlier, rules);
        }
    }

    /// Offers a record that has a place, and parks a free one that has none.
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
        let (mut placed, mut records) = (Vec::new(), batch.starting_at(self.end));
        let parkable = rules
            .config
            .parked_max
            .saturating_sub(self.parked.len() + self.ahead.len());
        let space = usize::try_from(self.space(rules)).unwrap_or(0);
        for (offset, key) in records.by_ref().take(space.min(parkable)) {
            self.end = offset + 1;
            if key.is_none_or(|key| self.keys.add(offset, key)) {
                placed.push(offset);
            } else {
                self.ahead.push(offset);
            }
        }
        self.begin(&placed);
        if records.next().is_none() {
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

    /// Returns the number of blocked records of the key with the most, and one of them, if no more records can be parked.
    pub(crate) fn longest_queue(&self, rules: &Rules) -> Option<(usize, i64)> {
        (self.parked.len() >= rules.config.parked_max).then(|| self.keys.longest_queue())?
    }

    /// Sets the text that names that key. Returns whether the partition has just become full.
    pub(crate) fn set_full_of_key(&mut self, text: Option<String>) -> bool {
        let text = text.filter(|_| self.is_ordered());
        self.version += u64::from(text != self.full_of_key);
        std::mem::replace(&mut self.full_of_key, text).is_none() && self.full_of_key.is_some()
    }
}
