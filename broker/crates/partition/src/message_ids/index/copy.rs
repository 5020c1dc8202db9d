//! Reads the ids of a partition in pages, and replaces those of another index by them.
//!
//! The pages are not of one moment. Together they have all ids below the offset that the first page covers, and some later ones. The receiver reads
//! its log from that offset on, as a start does.
//!
//! The ids arrive under a new owner, which the last run gives to the partition. So after a crash, the partition has its old ids or all new ones.

use std::collections::BTreeMap;

use anyhow::ensure;
use common::units::{Offset, PartitionKey};
use kafka_compat::message_ids::{MessageId, MessageIdHash};
use serde::{Deserialize, Serialize};
use storage::kv::{
    KvError,
    runs::{Owner, Run, Value},
};
use tracing::warn;

use super::{IDS_IN_MEMORY, Mark, MessageIdIndex, mark_name};

/// The name of the mark that has the owner of an unfinished copy, or the one that a copy has replaced.
const UNUSED: &[u8] = b"unused";
/// The most bytes of entries in a page. An entry is the hash of an id and its value.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Asks for a page. Nodes send it to each other, so its names must not change.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct PageRequest {
    /// The [`IdPage::next`] of the page before; `None` for the first one.
    pub from: Option<[u8; 16]>,
    /// A lower limit of its size than the usual one.
    pub bytes_max: Option<usize>,
}

/// Describes a page of entries. Nodes send it to each other, so its names must not change.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct IdPage {
    /// The hash with which the next page begins; `None` in the last one.
    pub next: Option<[u8; 16]>,
    /// The index had the ids of all records below this offset before the page was read.
    pub(crate) covered_to: Offset,
    key: [u8; 16],
    since_ms: i64,
    checksum: u32,
}

impl MessageIdIndex {
    /// Returns a page of a partition's ids, and its entries; `None` if the index never had any. Blocks on the disk.
    pub(crate) fn page(
        &self,
        partition: PartitionKey,
        request: PageRequest,
    ) -> Result<Option<(IdPage, Vec<u8>)>, KvError> {
        let Some(mark) = self.mark(partition) else {
            return Ok(None);
        };
        let bytes_max = request
            .bytes_max
            .map_or(PAGE_BYTES_MAX, |bytes| bytes.clamp(1, PAGE_BYTES_MAX));
        let from = request.from.map_or(0, MessageId::from_be_bytes);
        let (mut entries, mut next) = (Vec::new(), None);
        self.made()?
            .for_each_from(mark.owner, from, &mut |owner, id, value| {
                if owner != mark.owner || entries.len() >= bytes_max {
                    next = (owner == mark.owner).then(|| id.to_be_bytes());
                    return false;
                }
                entries.extend_from_slice(&id.to_be_bytes());
                entries.extend_from_slice(value);
                true
            })?;
        let page = IdPage {
            next,
            covered_to: mark.covered_to,
            key: self.hash(partition).key,
            since_ms: mark.since_ms,
            checksum: crc32c::crc32c(&entries),
        };
        Ok(Some((page, entries)))
    }

    /// Removes the entries that a copy has left behind.
    fn remove_unused(&self) -> Result<(), KvError> {
        let Some(store) = self.store.read().clone() else {
            return Ok(());
        };
        let _one = self.running.lock();
        let unused = store.mark(UNUSED)?.unwrap_or_default();
        let Some(owner) = unused.first_chunk().map(|n| Owner(u32::from_be_bytes(*n))) else {
            return Ok(());
        };
        // A last run that has returned an error may be in the store, while the partition has continued with its old owner.
        if self
            .partitions
            .lock()
            .values()
            .all(|mark| mark.owner != owner)
        {
            store.remove_owner(owner, &[])?;
            self.windows.write().remove(&owner);
        }
        store.mark_lazily(&BTreeMap::from([(UNUSED.to_vec(), Vec::new())]))
    }

    /// Works like [`Self::remove_unused`], and logs an error. No copy may be under way.
    pub(crate) fn try_remove_unused(&self) {
        if let Err(error) = self.remove_unused() {
            warn!(%error, "message ids that no partition uses stay on the disk for now");
        }
    }
}

/// The ids of a partition that arrive from another node. There must be only one such copy at a time. All methods block on the disk.
#[derive(Debug)]
pub(crate) struct IncomingIds<'a> {
    index: &'a MessageIdIndex,
    /// The mark that the partition gets.
    pub(crate) mark: Mark,
    unwritten: Vec<(MessageId, Value)>,
    count: usize,
}

impl<'a> IncomingIds<'a> {
    /// Begins a copy whose first page is this one.
    pub(crate) fn begin(index: &'a MessageIdIndex, first: IdPage) -> Result<Self, KvError> {
        index.remove_unused()?;
        let mark = Mark {
            owner: index.new_owner(),
            covered_to: first.covered_to,
            at_ms: index.clock.wall().0,
            since_ms: first.since_ms,
            hash: Some(MessageIdHash { key: first.key }),
        };
        Ok(Self {
            index,
            mark,
            unwritten: Vec::new(),
            count: 0,
        })
    }

    /// Adds the entries of a page.
    pub(crate) fn add(&mut self, page: IdPage, entries: &[u8]) -> anyhow::Result<()> {
        ensure!(
            crc32c::crc32c(entries) == page.checksum,
            "a page of message ids does not match its checksum"
        );
        let (entries, _) = entries.as_chunks::<16>().0.as_chunks::<2>();
        self.count += entries.len();
        self.unwritten.extend(
            entries
                .iter()
                .map(|[id, value]| (MessageId::from_be_bytes(*id), *value)),
        );
        if self.unwritten.len() as u64 >= IDS_IN_MEMORY {
            let run = self.next_run(Some(self.mark.owner));
            let _one = self.index.running.lock();
            self.index.take_in_run(&*self.index.made()?, run)?;
        }
        Ok(())
    }

    /// Replaces the ids of a partition by the copy, durably. Returns their number.
    pub(crate) fn finish(mut self, partition: PartitionKey) -> Result<usize, KvError> {
        let index = self.index;
        {
            let _one = index.running.lock();
            let mut run = self.next_run(index.mark(partition).map(|old| old.owner));
            run.marks.insert(mark_name(partition), self.mark.encode());
            index.take_in_run(&*index.made()?, run)?;
            index.partitions.lock().insert(partition, self.mark);
        }
        index.try_remove_unused();
        Ok(self.count)
    }

    fn next_run(&mut self, unused: Option<Owner>) -> Run {
        let unused = unused.into_iter().flat_map(|owner| owner.0.to_be_bytes());
        Run {
            entries: BTreeMap::from([(self.mark.owner, std::mem::take(&mut self.unwritten))]),
            marks: BTreeMap::from([(UNUSED.to_vec(), unused.collect())]),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{ops::Range, path::Path, sync::Arc};

    use common::units::{TimestampMs, TopicId};
    use scheduler::ManualClock;
    use telemetry::Metrics;

    use super::*;
    use crate::message_ids::{Leaving, Taken};

    const COPIED: PartitionKey = PartitionKey {
        topic: TopicId::from_u128(1),
        index: 0,
    };
    const OTHER: PartitionKey = PartitionKey { index: 1, ..COPIED };

    fn open(folder: &Path) -> MessageIdIndex {
        let clock = Arc::new(ManualClock::at(TimestampMs(1)));
        let index = MessageIdIndex::open(folder, clock, Arc::new(Metrics::new().unwrap())).unwrap();
        index.keep_up_filter().unwrap();
        index
    }

    fn hashes(
        index: &MessageIdIndex,
        key: PartitionKey,
        ids: Range<u64>,
    ) -> impl Iterator<Item = MessageId> {
        let hash = index.hash(key);
        ids.map(move |id| hash.of(&id.to_be_bytes()))
    }

    fn take(index: &MessageIdIndex, key: PartitionKey, ids: Range<u64>) {
        let taken = Taken {
            offset: Offset(1),
            at_ms: 1,
        };
        let ids = Arc::new(hashes(index, key, ids).map(|id| (id, taken)).collect());
        index
            .take_in(&[(
                key,
                Leaving {
                    ids,
                    covers_to: Offset(9),
                },
                1,
            )])
            .unwrap();
    }

    fn known(index: &MessageIdIndex, key: PartitionKey, ids: Range<u64>) -> usize {
        let ids: Vec<_> = hashes(index, key, ids).map(|id| (0, id)).collect();
        let stored = index.stored(index.mark(key).map(|mark| mark.owner), &ids, 0);
        stored.unwrap().taken.iter().flatten().count()
    }

    fn entries(index: &MessageIdIndex) -> u64 {
        let mut count = 0;
        let mut each = |_, _, _: &Value| {
            count += 1;
            true
        };
        index.made().unwrap().for_each(&mut each).unwrap();
        count
    }

    fn copy<'a>(
        source: &MessageIdIndex,
        target: &'a MessageIdIndex,
        bytes_max: Option<usize>,
    ) -> IncomingIds<'a> {
        let read = |from| {
            source
                .page(COPIED, PageRequest { from, bytes_max })
                .unwrap()
                .unwrap()
        };
        let (mut page, mut entries) = read(None);
        let mut incoming = IncomingIds::begin(target, page).unwrap();
        loop {
            assert!(incoming.add(page, &entries[1..]).is_err());
            incoming.add(page, &entries).unwrap();
            if page.next.is_none() {
                return incoming;
            }
            (page, entries) = read(page.next);
        }
    }

    #[test]
    fn a_copy_replaces_the_ids_of_one_partition_and_can_be_copied_again() {
        let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let [first, second, third] = folders.each_ref().map(|folder| open(folder.path()));
        take(&first, COPIED, 0..100);
        take(&first, OTHER, 500..600);
        take(&second, COPIED, 200..210);
        take(&second, OTHER, 0..5);
        assert_eq!(copy(&first, &second, Some(0)).finish(COPIED).unwrap(), 100);
        take(&second, COPIED, 100..110);
        drop(second);
        let second = open(folders[1].path());
        assert_eq!((known(&second, OTHER, 0..600), entries(&second)), (5, 115));
        copy(&second, &third, Some(100)).finish(COPIED).unwrap();
        for index in [second, third] {
            assert_eq!(
                [0..110, 110..600].map(|ids| known(&index, COPIED, ids)),
                [110, 0]
            );
        }
    }

    #[test]
    fn an_interrupted_copy_leaves_the_old_ids_and_nothing_else() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [source, target] = folders.each_ref().map(|folder| open(folder.path()));
        take(&source, COPIED, 0..IDS_IN_MEMORY + 1);
        take(&target, COPIED, 0..10);
        for _ in 0..2 {
            drop(copy(&source, &target, None));
            assert_eq!(entries(&target), IDS_IN_MEMORY + 10);
        }
        drop(target);
        let target = open(folders[1].path());
        assert_eq!((known(&target, COPIED, 0..100), entries(&target)), (10, 10));
    }
}
