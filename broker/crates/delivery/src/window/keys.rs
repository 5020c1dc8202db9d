//! Gives each key a number of places, and gives a free place to the oldest record of its key that has none.

use std::collections::{BTreeSet, VecDeque};

use foldhash::HashMap;
use smallvec::SmallVec;

/// The hash of a key. Keys with the same one only wait for each other.
pub(crate) type KeyHash = u64;

#[derive(Debug, Default)]
struct Queue {
    /// The places that are taken.
    taken: usize,
    /// The unfinished records that have a place.
    placed: SmallVec<[i64; 2]>,
    /// The records that wait for a place, ascending.
    blocked: VecDeque<i64>,
}

#[derive(Debug, Default)]
pub(super) struct Keys {
    /// The places of each key; 0 if keys do not matter.
    pub(super) limit: usize,
    /// The last version of the window that may finish a record with an unknown key.
    pub(super) since: u64,
    /// The unfinished records whose keys are not known yet.
    pub(super) unread: BTreeSet<i64>,
    key_of: HashMap<i64, KeyHash>,
    queues: HashMap<KeyHash, Queue>,
    /// The places that become free with the commit of a version, ascending.
    left: VecDeque<(u64, KeyHash)>,
}

impl Keys {
    /// Adds a record. Returns whether it has a place.
    pub(super) fn add(&mut self, offset: i64, key: KeyHash) -> bool {
        self.key_of.insert(offset, key);
        let queue = self.queues.entry(key).or_default();
        if queue.taken < self.limit {
            queue.taken += 1;
            queue.placed.push(offset);
            return true;
        }
        let index = queue.blocked.partition_point(|other| *other < offset);
        queue.blocked.insert(index, offset);
        false
    }

    /// Returns whether a record has no place, or may have none.
    pub(super) fn blocks(&self, offset: i64) -> bool {
        let queue = self
            .key_of
            .get(&offset)
            .and_then(|key| self.queues.get(key));
        queue.is_some_and(|queue| queue.blocked.binary_search(&offset).is_ok())
            || self.unread.contains(&offset)
    }

    /// Returns the later records with the key of a record that have a place.
    pub(super) fn placed_behind(&self, offset: i64) -> impl Iterator<Item = i64> {
        let queue = (self.key_of.get(&offset)).and_then(|key| self.queues.get(key));
        let placed = queue.into_iter().flat_map(|queue| &queue.placed).copied();
        placed.filter(move |other| *other > offset)
    }

    /// Gives the place of a record to an earlier one of its key that is blocked. Returns that one.
    pub(super) fn pass_to_earlier(&mut self, offset: i64) -> Option<i64> {
        let queue = self.queues.get_mut(self.key_of.get(&offset)?)?;
        let earlier = queue
            .blocked
            .front()
            .copied()
            .filter(|first| *first < offset)?;
        *queue.placed.iter_mut().find(|placed| **placed == offset)? = earlier;
        queue.blocked.pop_front();
        let index = queue.blocked.partition_point(|other| *other < offset);
        queue.blocked.insert(index, offset);
        Some(earlier)
    }

    /// Removes a record. Its place stays taken until `version` is committed: a new leader would deliver it again.
    pub(super) fn remove(&mut self, offset: i64, version: u64) {
        if self.unread.remove(&offset) {
            self.since = version;
        } else if let Some(key) = self.key_of.remove(&offset)
            && let Some(queue) = self.queues.get_mut(&key)
        {
            if let Ok(index) = queue.blocked.binary_search(&offset) {
                queue.blocked.remove(index);
            } else {
                queue.placed.retain(|other| *other != offset);
                self.left.push_back((version, key));
            }
        }
    }

    /// Frees places, and returns the records that get them, ascending.
    pub(super) fn on_commit(&mut self, committed: u64) -> Vec<i64> {
        let mut placed = Vec::new();
        let count = self
            .left
            .partition_point(|(version, _)| *version <= committed);
        for (_, key) in self.left.drain(..count) {
            let Some(queue) = self.queues.get_mut(&key) else {
                continue;
            };
            match queue.blocked.pop_front() {
                Some(next) => {
                    queue.placed.push(next);
                    placed.push(next);
                }
                None if queue.taken > 1 => queue.taken -= 1,
                None => drop(self.queues.remove(&key)),
            }
        }
        placed.sort_unstable();
        placed
    }

    /// Returns the number of blocked records of the key with the most, and the last of them.
    pub(super) fn longest_queue(&self) -> Option<(usize, i64)> {
        let queues = self.queues.values();
        queues
            .filter_map(|queue| Some((queue.blocked.len(), *queue.blocked.back()?)))
            .max()
    }
}
