//! Keeps the filter in front of the store: reads the saved filter, makes it again from the store if the saved one cannot be used, and saves
//! it.

use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use storage::{
    disk::{Disk, RealDisk},
    kv::{
        KvError,
        runs::{Run, Runs},
    },
};
use tracing::warn;
use uuid::Uuid;

use super::{KEY, MessageIdIndex, NEXT, mixed};
use crate::message_ids::filter::Filter;

impl MessageIdIndex {
    /// Returns whether a call has met damage. The next start builds the index again.
    pub fn is_damaged(&self) -> bool {
        self.store.read().as_ref().is_some_and(|s| s.is_damaged())
    }

    /// Returns whether [`Self::keep_up_filter`] has something to do.
    pub fn wants_upkeep(&self) -> bool {
        self.wants_filter() || self.saved_filter.lock().wants_base()
    }

    /// Makes the filter complete and saves it, if necessary. Blocks until that is done.
    pub fn keep_up_filter(&self) -> Result<(), KvError> {
        self.read_filter();
        if self.wants_filter() {
            self.make_filter()?;
        }
        if self.saved_filter.lock().wants_base()
            && let Err(error) = self.save_filter()
        {
            warn!(%error, "the filter of message ids could not be saved: a start now would make it anew");
        }
        Ok(())
    }

    /// Adds the ids of a run to the filters, and then writes the run to the store.
    pub(super) fn take_in_run(&self, store: &Runs, mut run: Run) -> Result<(), KvError> {
        run.marks.insert(KEY.to_vec(), self.hash.key.to_vec());
        let ids = run.entries.iter().flat_map(|(owner, entries)| {
            let ids = entries.iter();
            ids.map(|(id, _)| mixed(*owner, *id))
        });
        let ids: Vec<u128> = ids.collect();
        // The filter gets the ids before the store does. Otherwise, a lookup in between would miss them.
        let filling = self.filling.lock().clone();
        for filter in [Some(&self.filter), filling.as_deref()]
            .into_iter()
            .flatten()
        {
            filter.add(ids.iter().copied());
        }
        let name = Uuid::new_v4().as_u128();
        run.marks.insert(NEXT.to_vec(), self.next_mark(Some(name)));
        self.saved_filter.lock().append(name, &ids.iter().copied());
        let taken = store.take_in(run);
        let mut saved = self.saved_filter.lock();
        match taken {
            Ok(()) => saved.taken_in(name),
            Err(_) => saved.doubt(),
        }
        taken
    }

    /// Returns whether the filter lacks ids of the store, or is too small.
    fn wants_filter(&self) -> bool {
        !self.filter_is_whole.load(Relaxed) || self.filter.is_overfull()
    }

    /// Reads the saved filter, unless that was done before. This takes about a second for a hundred million ids. If it fails, lookups go on
    /// without a filter.
    pub(in crate::message_ids) fn read_filter(&self) {
        let _one = self.reading.lock();
        if self.filter_is_whole.load(Relaxed) {
            return;
        }
        if let Err(error) = self.read_saved()
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(%error, "the saved filter of message ids cannot be read: it is made anew");
            self.saved_filter.lock().discard();
        }
    }

    fn read_saved(&self) -> io::Result<()> {
        let saved = self.saved_filter.lock().saved()?;
        let filter = Arc::new(saved.empty());
        self.fill(&filter, || {
            // The end must be read only here: the ids of later runs are added to this filter directly.
            let end = self.saved_filter.lock().end()?;
            saved.read_into(&filter, end)
        })
    }

    /// Makes the filter again from the ids in the store.
    fn make_filter(&self) -> Result<(), KvError> {
        let Some(store) = self.store.read().clone() else {
            return Ok(());
        };
        let filter = Arc::new(Filter::for_ids(store.usage().entries));
        self.fill(&filter, || {
            let mut some = Vec::with_capacity(1024);
            let read = store.for_each(&mut |owner, id, _| {
                some.push(mixed(owner, id));
                if some.len() == some.capacity() {
                    filter.add(some.drain(..));
                }
                true
            });
            filter.add(some.drain(..));
            read
        })?;
        // The saved filter is the old one, so it must be saved again.
        self.saved_filter.lock().discard();
        Ok(())
    }

    /// Fills a filter with `read`, which must add all ids of the store to it, and replaces the present filter with it.
    fn fill<E>(&self, filter: &Arc<Filter>, read: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        // From here on, the ids of new runs are added to both filters. The lock waits for a run that is being written, so `read` finds its
        // ids.
        {
            let _between_runs = self.running.lock();
            *self.filling.lock() = Some(Arc::clone(filter));
        }
        let read = read();
        let _between_runs = self.running.lock();
        *self.filling.lock() = None;
        read?;
        self.filter.replace(filter);
        self.filter_is_whole.store(true, Relaxed);
        Ok(())
    }

    fn save_filter(&self) -> io::Result<()> {
        let base = {
            let _between_runs = self.running.lock();
            self.saved_filter.lock().begin(&self.filter)?
        };
        let written = base.write();
        {
            let _between_runs = self.running.lock();
            self.saved_filter.lock().finish(written)?;
        }
        // A power loss may bring the old file back. Then it lacks runs and is not used, or it has them all.
        RealDisk.sync_dir(self.path.parent().unwrap_or(&self.path))
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, ops::Range, path::Path};

    use common::units::{Offset, PartitionKey, TimestampMs};
    use scheduler::ManualClock;
    use telemetry::Metrics;

    use super::*;
    use crate::message_ids::{Leaving, Taken};

    const PARTITION: PartitionKey = PartitionKey {
        topic: Uuid::from_u128(1),
        index: 0,
    };

    fn open(path: &Path) -> MessageIdIndex {
        let clock = Arc::new(ManualClock::at(TimestampMs(1)));
        MessageIdIndex::open(path, clock, Arc::new(Metrics::new().unwrap())).unwrap()
    }

    fn take_in(index: &MessageIdIndex, ids: Range<u128>) {
        let taken = Taken {
            offset: Offset(1),
            at_ms: 1,
        };
        let leaving = Leaving {
            ids: Arc::new(ids.map(|id| (id, taken)).collect()),
            covers_to: Offset(9),
        };
        let _one = index.running.lock();
        index.take_in(&[(PARTITION, leaving, 1)]).unwrap();
    }

    fn known(index: &MessageIdIndex, ids: Range<u128>) -> usize {
        let owner = index.mark(PARTITION).map(|mark| mark.owner);
        let ids: Vec<(i32, u128)> = ids.map(|id| (0, id)).collect();
        let stored = index.stored(owner, &ids, 0).unwrap();
        stored.taken.iter().flatten().count()
    }

    #[test]
    fn the_next_start_has_the_filter_of_this_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("index/message-ids");
        let index = open(dir.path());
        assert!(!index.wants_upkeep());
        take_in(&index, 0..100);
        assert!(index.wants_upkeep());
        index.keep_up_filter().unwrap();
        assert!(!index.wants_upkeep());
        take_in(&index, 100..200);
        // A run without ids does not change the name of the last run.
        take_in(&index, 0..0);
        drop(index);
        let index = open(dir.path());
        assert!(index.wants_upkeep());
        index.read_filter();
        assert!(!index.wants_upkeep());
        assert_eq!(known(&index, 0..300), 200);
        drop(index);
        std::fs::remove_dir_all(&path).unwrap();
        drop(open(dir.path()));
        assert!(!path.with_extension("filter").exists(), "of another index");
    }

    /// An older release wrote runs without appending their ids to the saved filter.
    #[test]
    fn runs_without_a_name_make_the_saved_filter_void() {
        let dir = tempfile::tempdir().unwrap();
        let index = open(dir.path());
        take_in(&index, 0..100);
        index.keep_up_filter().unwrap();
        let marks = BTreeMap::from([(NEXT.to_vec(), vec![0, 0, 0, 0, 0, 0, 0, 2])]);
        index.made().unwrap().mark_lazily(&marks).unwrap();
        drop(index);
        let index = open(dir.path());
        index.read_filter();
        assert!(index.wants_filter());
        index.keep_up_filter().unwrap();
        assert_eq!(known(&index, 0..200), 100);
        // It is saved again as soon as a run has a name.
        assert!(!index.wants_upkeep());
        take_in(&index, 100..200);
        assert!(index.wants_upkeep());
    }
}
