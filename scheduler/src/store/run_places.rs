//! Looks up many timers in the runs without borrowing the store, so that its owner does not have to lock it while the
//! disk is read.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering},
};

use super::{HoldPlace, StoreError, TimerStore, run::Run};
use crate::timer_key::TimerKey;

/// A copy of the list of runs of a store.
#[derive(Debug)]
pub struct RunReader {
    runs: Vec<Run>,
    done: Option<TimerKey>,
    generation: u64,
}

/// The places of keys that were looked up in the runs of a store.
#[derive(Debug, Default)]
pub struct RunPlaces {
    /// The generation of the store when the runs were read; 0 if none were read.
    generation: u64,
    places: HashMap<TimerKey, Option<HoldPlace>>,
}

impl RunReader {
    /// Looks up keys in any order. Reads each block at most once. Blocks on the disk.
    pub fn places(self, keys: impl IntoIterator<Item = TimerKey>) -> Result<RunPlaces, StoreError> {
        let mut sought: Vec<_> = keys.into_iter().map(|key| (key, None)).collect();
        sought.sort_unstable_by_key(|(key, _)| *key);
        // If several runs have a key, only the newest run counts.
        for run in self.runs.iter().rev() {
            let mut blocks = run.lookup();
            let first = sought.partition_point(|(key, _)| *key < run.info.min);
            for (key, known) in sought
                .iter_mut()
                .skip(first)
                .take_while(|(key, _)| *key <= run.info.max)
            {
                if known.is_none() && run.info.may_have(*key, self.done) {
                    *known = blocks.get(*key)?;
                }
            }
        }
        let places = sought
            .into_iter()
            .map(|(key, known)| (key, known.flatten()))
            .collect();
        Ok(RunPlaces {
            generation: self.generation,
            places,
        })
    }
}

impl TimerStore {
    /// Returns a reader of the current runs. It can be used while the store changes.
    pub fn run_reader(&self) -> RunReader {
        RunReader {
            runs: self.runs.clone(),
            done: self.done,
            generation: self.generation,
        }
    }

    /// Returns whether the runs have got new timers since places were read from them.
    pub fn has_outdated(&self, known: &RunPlaces) -> bool {
        !known.places.is_empty() && known.generation != self.generation
    }

    /// Returns the place of a held record, as [`TimerStore::get`] does. Uses `known` instead of reading the runs, if
    /// `known` has the key and the runs have not changed.
    pub fn get_known(
        &mut self,
        key: TimerKey,
        known: &RunPlaces,
    ) -> Result<Option<HoldPlace>, StoreError> {
        self.sort_new_timers();
        let in_runs = known.places.get(&key);
        match in_runs.filter(|_| known.generation == self.generation) {
            None => self.get(key),
            Some(in_runs) => {
                let in_memory = self.memtable.get(&key).copied();
                let is_settled = self.removed.contains(&key) || Some(key) <= self.done;
                Ok(in_memory.or(in_runs.filter(|_| !is_settled)))
            }
        }
    }
}

/// Returns a number that no store of this process has used as its generation.
pub(super) fn next_generation() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}
