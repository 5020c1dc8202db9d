//! Gives each key a number of permits, and gives a free permit to the oldest record of its key that has none.

use std::collections::{BTreeSet, VecDeque};

use foldhash::HashMap;
use smallvec::SmallVec;

/// The hash of a key. Keys with the same one only wait for each other.
pub(crate) type KeyHash = u64;

/// Whether the key of an unfinished record lets members get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyPermit {
    /// The record has one of the permits of its key, or it has no key.
    Granted,
    /// Other records have all permits of its key.
    Blocked,
    /// Its key must be read first: the window was loaded, the limit has changed, or the record was redriven.
    KeyUnknown,
}

/// The permit of a finished record. It stays taken until the commit, because a new leader would deliver that record again.
#[derive(Clone, Copy, Debug)]
struct ReturnedPermit {
    key: KeyHash,
    /// The version of the window in which the record is finished.
    version: u64,
}

/// The blocked records of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Backlog {
    pub(crate) records: usize,
    pub(crate) last_offset: i64,
}

/// The unfinished records of one key.
#[derive(Debug, Default)]
struct Queue {
    /// The permits that are taken, by unfinished records or as a [`ReturnedPermit`].
    taken: usize,
    /// The unfinished records that have a permit.
    granted: SmallVec<i64, 2>,
    /// The records that wait for a permit, ascending.
    blocked: VecDeque<i64>,
}

impl Queue {
    fn block(&mut self, offset: i64) {
        let index = self.blocked.partition_point(|other| *other < offset);
        self.blocked.insert(index, offset);
    }
}

/// The permits of all keys that have unfinished records.
#[derive(Debug, Default)]
pub(super) struct Keys {
    /// The permits of each key; 0 if keys do not matter.
    pub(super) limit: usize,
    /// The last version of the window that may finish a record with an unknown key.
    pub(super) since: u64,
    /// The unfinished records whose keys are not known yet.
    pub(super) unread: BTreeSet<i64>,
    key_of: HashMap<i64, KeyHash>,
    queues: HashMap<KeyHash, Queue>,
    /// The permits that become free with the commit of a version, ascending.
    left: VecDeque<ReturnedPermit>,
}

impl Keys {
    /// Adds a record, and gives it a permit if its key has a free one.
    pub(super) fn add(&mut self, offset: i64, key: Option<KeyHash>) -> KeyPermit {
        let Some(key) = key else {
            return KeyPermit::Granted;
        };
        self.key_of.insert(offset, key);
        let queue = self.queues.entry(key).or_default();
        if queue.taken < self.limit {
            queue.taken += 1;
            queue.granted.push(offset);
            KeyPermit::Granted
        } else {
            queue.block(offset);
            KeyPermit::Blocked
        }
    }

    /// Returns whether a record has a permit.
    pub(super) fn permit_of(&self, offset: i64) -> KeyPermit {
        let is_blocked = |queue: &Queue| queue.blocked.binary_search(&offset).is_ok();
        if self.unread.contains(&offset) {
            KeyPermit::KeyUnknown
        } else if self.queue_of(offset).is_some_and(is_blocked) {
            KeyPermit::Blocked
        } else {
            KeyPermit::Granted
        }
    }

    /// Returns whether a record has no permit, or may have none.
    pub(super) fn blocks(&self, offset: i64) -> bool {
        self.permit_of(offset) != KeyPermit::Granted
    }

    fn queue_of(&self, offset: i64) -> Option<&Queue> {
        self.queues.get(self.key_of.get(&offset)?)
    }

    /// Returns the later records with the key of a record that have a permit.
    pub(super) fn granted_behind(&self, offset: i64) -> impl Iterator<Item = i64> {
        let queue = self.queue_of(offset);
        let granted = queue.into_iter().flat_map(|queue| &queue.granted).copied();
        granted.filter(move |other| *other > offset)
    }

    /// Gives the permit of a record to an earlier one of its key that is blocked. Returns that one.
    pub(super) fn pass_to_earlier(&mut self, offset: i64) -> Option<i64> {
        let queue = self.queues.get_mut(self.key_of.get(&offset)?)?;
        let earlier = queue
            .blocked
            .front()
            .copied()
            .filter(|first| *first < offset)?;
        *queue
            .granted
            .iter_mut()
            .find(|granted| **granted == offset)? = earlier;
        queue.blocked.pop_front();
        queue.block(offset);
        Some(earlier)
    }

    /// Removes a record that is finished in this version of the window.
    pub(super) fn remove(&mut self, offset: i64, version: u64) {
        let was_unread = self.unread.remove(&offset);
        if was_unread {
            self.since = version;
            return;
        }
        let key = self.key_of.remove(&offset);
        let Some(key) = key else { return };
        let Some(queue) = self.queues.get_mut(&key) else {
            return;
        };
        if let Ok(index) = queue.blocked.binary_search(&offset) {
            queue.blocked.remove(index);
        } else {
            queue.granted.retain(|other| *other != offset);
            self.left.push_back(ReturnedPermit { key, version });
        }
    }

    /// Frees permits, and returns the records that get them, ascending.
    pub(super) fn on_commit(&mut self, committed: u64) -> Vec<i64> {
        let mut granted = Vec::new();
        let count = self
            .left
            .partition_point(|permit| permit.version <= committed);
        for ReturnedPermit { key, .. } in self.left.drain(..count) {
            let Some(queue) = self.queues.get_mut(&key) else {
                continue;
            };
            match queue.blocked.pop_front() {
                Some(next) => {
                    queue.granted.push(next);
                    granted.push(next);
                }
                None if queue.taken > 1 => queue.taken -= 1,
                None => drop(self.queues.remove(&key)),
            }
        }
        granted.sort_unstable();
        granted
    }

    /// Returns the blocked records of the key that has the most.
    pub(super) fn longest_backlog(&self) -> Option<Backlog> {
        let backlogs = self.queues.values().filter_map(|queue| {
            Some(Backlog {
                records: queue.blocked.len(),
                last_offset: *queue.blocked.back()?,
            })
        });
        backlogs.max()
    }

    /// Returns the records whose keys are known or unread.
    #[cfg(test)]
    pub(super) fn offsets(&self) -> impl Iterator<Item = i64> {
        self.key_of.keys().chain(&self.unread).copied()
    }

    /// Panics if a key has too many permits, or leaves one unused.
    #[cfg(test)]
    pub(super) fn assert_invariants(&self) {
        let mut queued = 0;
        for (key, queue) in &self.queues {
            let left = self.left.iter().filter(|permit| permit.key == *key).count();
            assert_eq!(
                queue.taken,
                queue.granted.len() + left,
                "each taken permit has its record"
            );
            assert!(
                queue.taken <= self.limit,
                "a key has no more permits than the limit"
            );
            assert!(
                queue.blocked.is_empty() || queue.taken == self.limit,
                "a record is blocked only if its key has no free permit"
            );
            assert!(queue.blocked.iter().is_sorted(), "blocked records ascend");
            queued += queue.granted.len() + queue.blocked.len();
        }
        assert_eq!(
            queued,
            self.key_of.len(),
            "each record with a key is in one queue"
        );
    }
}
