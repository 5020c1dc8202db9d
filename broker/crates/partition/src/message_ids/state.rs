//! The message ids of one partition that are not in the index yet. This module does no I/O.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    hash::{BuildHasherDefault, Hasher},
    sync::Arc,
};

use common::units::{Offset, TimestampMs};
use indexmap::IndexMap;
use kafka_compat::message_ids::MessageId;
use storage::{control::MarkerKind, kv::runs::Owner};

use super::{
    index::Mark,
    taken::{Seen, Taken},
};

/// Hashes a message id to its own upper bits, since an id is already a hash with a secret key.
#[derive(Debug, Default)]
pub struct IdBits(u64);

impl Hasher for IdBits {
    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let bits = chunk
                .iter()
                .fold(0, |bits, byte| bits << 8 | u64::from(*byte));
            self.0 ^= bits;
        }
    }

    #[inline]
    fn write_u128(&mut self, id: u128) {
        self.0 = u64::try_from(id >> 64).unwrap_or(0);
    }
}

/// The records that have message ids. An `IndexMap` stores its entries apart from its hash table, so a lookup of a new id causes a cache
/// miss only in the table, which is small.
pub type Ids = IndexMap<MessageId, Taken, BuildHasherDefault<IdBits>>;

/// Stands for the offset of a record in the same batch, which has no offsets yet.
pub(super) const OF_THIS_BATCH: Offset = Offset(-1);

/// The number of requests that freed message ids and are remembered.
const REQUESTS_MAX: usize = 1_024;

/// The result of a lookup of a batch's message ids in the index.
#[derive(Debug, Default)]
pub struct Stored {
    /// The record of each id. Empty if the index has none of the ids.
    pub taken: Vec<Option<Taken>>,
    /// The [generation](RecentIds::generation) at the time of the lookup. If it has changed, ids have moved from memory to the index, and
    /// the lookup is outdated.
    pub generation: u64,
}

/// The duplicates in a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdLookup {
    /// The position of each duplicate in the batch, in order, and the offset of the first record with its id. That offset is -1 if the
    /// first record is in the same batch.
    pub duplicates: Vec<(i32, Offset)>,
    /// The number of ids whose records are older than the window of the topic.
    pub expired: u64,
    /// Whether an open transaction of another producer has one of the ids. Until it ends, nobody knows whether the batch has a duplicate.
    pub undecided: bool,
    /// Whether the original of a duplicate may be uncommitted.
    pub of_recent: bool,
}

/// The message ids of a partition that were taken since its ids were written to the index.
///
/// Each kind of frame in the log has one method here, which applies its effect on message ids: [`Self::take_all`] for records,
/// [`Self::forget`] for FORGET frames and [`Self::end_transaction`] for the markers of transactions. Appends call these methods, and so
/// does a start that reads the log.
#[derive(Debug, Default)]
pub struct RecentIds {
    ids: Ids,
    /// Ids that are being written to the index.
    leaving: Option<Arc<Ids>>,
    /// The ids in `ids` that belong to open transactions, each with its producer.
    open: HashMap<MessageId, i64, BuildHasherDefault<IdBits>>,
    by_producer: HashMap<i64, OpenTransaction>,
    generation: u64,
    /// The number that stands for the partition in the index; `None` before its ids are first written there.
    pub owner: Option<Owner>,
    /// The index has the ids of all records below this offset.
    pub covered_to: Offset,
    /// When the first id of the partition was taken.
    pub since_ms: Option<i64>,
    /// Whether the ids of some records behind `covered_to` are unknown, because the topic kept no message ids for a time. The next start
    /// reads them from the log.
    pub has_gap: bool,
    /// The ids of the last requests that freed message ids.
    freed_by: VecDeque<Vec<u8>>,
}

#[derive(Debug)]
struct OpenTransaction {
    first: Offset,
    ids: Vec<MessageId>,
}

/// The message ids that are written to the index.
#[derive(Debug)]
pub struct Leaving {
    /// The ids.
    pub ids: Arc<Ids>,
    /// Once the index has these ids, it has those of all records below this offset.
    pub covers_to: Offset,
}

impl RecentIds {
    /// Creates the state of a partition. `mark` says which part of its log the index covers.
    pub fn after(mark: Option<&Mark>) -> Self {
        Self {
            owner: mark.map(|mark| mark.owner),
            covered_to: mark.map_or(Offset(0), |mark| mark.covered_to),
            since_ms: mark.map(|mark| mark.since_ms),
            ..Self::default()
        }
    }

    /// Returns a number that changes whenever ids were moved to the index.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns the number of ids in memory.
    pub fn size(&self) -> usize {
        self.ids.len() + self.leaving.as_ref().map_or(0, |ids| ids.len())
    }

    /// Returns the number of ids that belong to open transactions.
    pub fn open_len(&self) -> usize {
        self.open.len()
    }

    /// Returns whether there are new ids that can be written to the index. Ids of open transactions cannot.
    pub fn has_recent(&self) -> bool {
        self.ids.len() > self.open.len()
    }

    /// Returns whether the index has ids of the partition, but does not cover the log up to `end`.
    pub fn is_behind(&self, end: Offset) -> bool {
        self.owner.is_some() && !self.has_gap && self.covered_to < end
    }

    /// Returns whether an id is in memory, as taken or as forgotten.
    pub fn has(&self, id: MessageId) -> bool {
        let leaving = self.leaving.as_ref();
        self.ids.contains_key(&id) || leaving.is_some_and(|ids| ids.contains_key(&id))
    }

    /// Returns the first offset of a record with an id in an open transaction. Only the log has these ids.
    pub fn first_open(&self) -> Option<Offset> {
        self.by_producer.values().map(|open| open.first).min()
    }

    /// Returns whether memory has an id of a record below `end`, or a forgotten id.
    pub fn has_ids_below(&self, end: Offset) -> bool {
        let leaving = self.leaving.iter().flat_map(|ids| ids.values());
        leaving
            .chain(self.ids.values())
            .any(|taken| taken.offset < end)
    }

    /// Returns whether the record of an id in memory `fits`.
    pub fn has_any(&self, fits: impl Fn(&Taken) -> bool) -> bool {
        let leaving = self.leaving.iter().flat_map(|ids| ids.values());
        self.ids.values().chain(leaving).any(fits)
    }

    /// Returns the state of an id, and whether it is free only because its record is older than the window. `stored` is the id's entry in
    /// the index.
    pub fn seen(
        &self,
        id: MessageId,
        stored: Option<Taken>,
        now_ms: i64,
        window_ms: i64,
    ) -> (Seen, bool) {
        let here = self.ids.get(&id).copied();
        let here = here.or_else(|| self.leaving.as_ref()?.get(&id).copied());
        let Some(taken) = here.or(stored) else {
            return (Seen::Never, false);
        };
        if !self.open.is_empty()
            && let Some(producer_id) = self.open.get(&id)
        {
            let (producer_id, offset) = (*producer_id, taken.offset);
            return (
                Seen::Open {
                    producer_id,
                    offset,
                },
                false,
            );
        }
        if taken.counts(now_ms, window_ms) {
            (Seen::Taken(taken), false)
        } else {
            (Seen::Never, taken.is_past(now_ms, window_ms))
        }
    }

    /// Finds the duplicates among the ids of a batch, which come in order; `producer_id` is that of its transaction. Returns `None` if ids
    /// moved to the index after `stored` was read: neither `stored` nor the memory has them, so the index must be read again.
    pub fn look(
        &self,
        ids: &[(i32, MessageId)],
        stored: &Stored,
        producer_id: Option<i64>,
        now_ms: i64,
        window_ms: i64,
    ) -> Option<IdLookup> {
        if stored.generation != self.generation {
            return None;
        }
        let mut found = IdLookup::default();
        // An id may be twice in one batch.
        let mut here =
            HashSet::with_capacity_and_hasher(ids.len(), BuildHasherDefault::<IdBits>::default());
        let mut previous: Option<(i32, Seen)> = None;
        for (at, (delta, id)) in ids.iter().enumerate() {
            let stored = stored.taken.get(at).copied().flatten();
            let (mut seen, is_past) = self.seen(*id, stored, now_ms, window_ms);
            if let Some((_, first)) = previous
                .replace((*delta, seen))
                .filter(|(of, _)| of == delta)
            {
                // The second hash of a record decides, if it was taken since the first.
                found.duplicates.pop_if(|(place, _)| place == delta);
                if !seen.is_since(first) {
                    seen = Seen::Never;
                }
            } else {
                found.expired += u64::from(is_past);
            }
            match seen {
                Seen::Taken(taken) => {
                    found.duplicates.push((*delta, taken.offset));
                    // The index can have an earlier record with this id, which has expired or was forgotten.
                    found.of_recent |= self.has(*id);
                }
                Seen::Open {
                    producer_id: whose,
                    offset,
                } => {
                    found.duplicates.push((*delta, offset));
                    found.of_recent = true;
                    found.undecided |= producer_id != Some(whose);
                }
                Seen::Never if !here.insert(*id) => found.duplicates.push((*delta, OF_THIS_BATCH)),
                Seen::Never => {}
            }
        }
        Some(found)
    }

    /// Takes the message ids of records that were appended, in log order. An id that an earlier record has stays with that record. `stored` is what
    /// the index has of these ids, and `producer_id` is the producer in whose transaction the records are.
    pub fn take_all(
        &mut self,
        appended: impl IntoIterator<Item = (MessageId, Taken)>,
        stored: &Stored,
        producer_id: Option<i64>,
        window_ms: i64,
    ) {
        let mut previous: Option<(Offset, MessageId, Seen)> = None;
        for (at, (id, taken)) in appended.into_iter().enumerate() {
            let stored = stored.taken.get(at).copied().flatten();
            let (mut seen, _) = self.seen(id, stored, taken.at_ms, window_ms);
            let first = previous
                .replace((taken.offset, id, seen))
                .filter(|(of, ..)| *of == taken.offset);
            if first.is_some_and(|(.., first)| !seen.is_since(first)) {
                seen = Seen::Never;
            }
            let is_first = match seen {
                Seen::Never => true,
                // A start may read records that were appended while no ids were kept. A later record may have the id since.
                Seen::Taken(known) => known.offset > taken.offset,
                Seen::Open { .. } => false,
            };
            if is_first {
                self.take(id, taken, producer_id);
                // A second hash counts only while the first does, so the window of the first begins again.
                if let Some((_, first, Seen::Taken(known))) = first {
                    let (offset, at_ms) =
                        (known.offset.min(taken.offset), known.at_ms.max(taken.at_ms));
                    self.ids.insert(first, Taken { offset, at_ms });
                }
            }
        }
    }

    fn take(&mut self, id: MessageId, taken: Taken, producer_id: Option<i64>) {
        self.since_ms.get_or_insert(taken.at_ms);
        self.ids.insert(id, taken);
        let Some(producer_id) = producer_id else {
            // The id may have been one of an aborted transaction.
            if !self.open.is_empty() {
                self.open.remove(&id);
            }
            return;
        };
        self.open.insert(id, producer_id);
        let open = self
            .by_producer
            .entry(producer_id)
            .or_insert_with(|| OpenTransaction {
                first: taken.offset,
                ids: Vec::new(),
            });
        open.ids.push(id);
    }

    /// Forgets message ids, as a FORGET frame of the time `at` says, and remembers the request that asked for it.
    pub fn forget(
        &mut self,
        ids: impl IntoIterator<Item = MessageId>,
        request_id: &[u8],
        at: TimestampMs,
    ) {
        for id in ids {
            self.ids.insert(id, Taken::forgotten(at.0));
        }
        if request_id.is_empty() {
            return;
        }
        if self.freed_by.len() == REQUESTS_MAX {
            self.freed_by.pop_front();
        }
        self.freed_by.push_back(request_id.to_vec());
    }

    /// Returns whether a request with this id freed message ids. If it is repeated, it must not free them again: other records may have them now.
    pub fn has_freed(&self, request_id: &[u8]) -> bool {
        self.freed_by.iter().any(|id| id == request_id)
    }

    /// Ends a producer's transaction. After a commit, its records keep their message ids; after an abort, the ids are free.
    pub fn end_transaction(&mut self, producer_id: i64, kind: MarkerKind) {
        let Some(ended) = self.by_producer.remove(&producer_id) else {
            return;
        };
        for id in ended.ids {
            if self.open.get(&id) != Some(&producer_id) {
                continue;
            }
            self.open.remove(&id);
            // The id is marked as forgotten, not removed. Otherwise, an outdated entry of the index could count again.
            if kind == MarkerKind::Abort
                && let Some(taken) = self.ids.get_mut(&id)
            {
                *taken = Taken::forgotten(taken.at_ms);
            }
        }
    }

    /// Returns the ids to write to the index. Those of open transactions stay in memory. `log_end` is the log end offset; nothing may be
    /// appended meanwhile.
    pub fn leave(&mut self, log_end: Offset) -> Leaving {
        // About as many ids are likely to follow.
        let next = Ids::with_capacity_and_hasher(self.ids.len(), BuildHasherDefault::default());
        let mut ids = std::mem::replace(&mut self.ids, next);
        for id in self.open.keys() {
            if let Some(taken) = ids.swap_remove(id) {
                self.ids.insert(*id, taken);
            }
        }
        let ids = Arc::new(ids);
        self.leaving = Some(Arc::clone(&ids));
        let read_to = if self.has_gap {
            self.covered_to
        } else {
            log_end
        };
        let covers_to = self
            .first_open()
            .map_or(read_to, |first| first.min(read_to));
        Leaving { ids, covers_to }
    }

    /// Removes the ids that [`Self::leave`] returned: the index has them.
    pub fn left(&mut self, owner: Owner, covers_to: Offset) {
        self.leaving = None;
        self.generation += 1;
        self.owner = Some(owner);
        self.covered_to = covers_to;
    }

    /// Takes back the ids that [`Self::leave`] returned: they could not be written to the index.
    pub fn stayed(&mut self) {
        let Some(back) = self.leaving.take() else {
            return;
        };
        for (id, taken) in back.iter() {
            self.ids.entry(*id).or_insert(*taken);
        }
    }
}

#[cfg(test)]
mod tests;
