//! Keeps the order of each key (ADR 27). A record without a place is *blocked*: it is parked and due, but not offered.

use super::{
    ALL, Rules, Window,
    keys::{KeyHash, Keys},
    runs::{Lock, Record},
};
use crate::state::ParkedRecord;

/// So many more records may be blocked each time a member finds none. Without a limit, each record of a backlog would be parked.
pub(super) const READ_AHEAD: usize = 500;

/// The keys of a batch.
#[derive(Debug, Default)]
pub(crate) struct BatchKeys {
    /// The offsets that have no other records than these.
    pub(crate) span: std::ops::Range<i64>,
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
        let reads_more = self.is_ordered()
            && !rules.config.is_paused
            && self.parked.len() >= self.keys.parked_limit
            && self.first_free(ALL).is_none();
        if reads_more {
            self.keys.parked_limit = self.parked.len() + READ_AHEAD;
        }
        reads_more
    }

    /// Returns the offset whose key is needed next.
    pub(crate) fn next_unread(&self, rules: &Rules) -> Option<i64> {
        let wants_new = self.parked.len() < self.keys.parked_limit && self.space(rules) > 0;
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
            if key.is_none_or(|key| self.keys.add(offset, key)) {
                self.unblock(offset);
            } else if let Some(record) = self.runs.get(offset)
                && matches!(record.lock, Lock::Free { .. })
            {
                self.block(offset, record.failures, rules);
            }
        }
    }

    /// Begins the new records of a batch while there is space.
    fn begin_keyed(&mut self, batch: &BatchKeys, rules: &Rules) {
        // Neighbors that have places become one run.
        let mut placed = 0..0;
        for (offset, key) in batch.starting_at(self.end) {
            if self.space(rules) <= placed.end - placed.start {
                return self.runs.set(placed, Some(Record::NEW));
            }
            self.end = offset + 1;
            if key.is_some_and(|key| !self.keys.add(offset, key)) {
                self.block(offset, 0, rules);
            } else if placed.end == offset {
                placed.end += 1;
            } else {
                self.runs.set(
                    std::mem::replace(&mut placed, offset..offset + 1),
                    Some(Record::NEW),
                );
            }
        }
        self.runs.set(placed, Some(Record::NEW));
        self.skip_to(batch.span.end);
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

    pub(super) fn unblock(&mut self, offset: i64) {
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
