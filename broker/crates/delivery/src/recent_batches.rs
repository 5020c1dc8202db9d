//! Keeps the batches whose keys were just read. With order by key, many fetches take a few records of each.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::reader::{Found, Reader};

const BYTES_MAX: usize = 1 << 20;

/// Batches in the order of their offsets, and their size.
#[derive(Debug, Default)]
pub(crate) struct RecentBatches(Mutex<(VecDeque<Found>, usize)>);

fn size(found: &Found) -> usize {
    size_of::<Found>() + found.batch.as_ref().map_or(0, |batch| batch.bytes.len())
}

impl RecentBatches {
    /// Adds a batch behind the others, and drops the oldest ones. The records of a transaction depend on the settings, so it is not kept.
    pub(crate) fn add(&self, found: Found) {
        let (batches, bytes) = &mut *self.0.lock();
        if found
            .batch
            .as_ref()
            .is_some_and(|batch| !batch.header.is_transactional())
            && batches
                .back()
                .is_none_or(|last| last.offsets.end <= found.offsets.start)
        {
            *bytes += size(&found);
            batches.push_back(found);
        }
        while *bytes > BYTES_MAX
            && let Some(oldest) = batches.pop_front()
        {
            *bytes -= size(&oldest);
        }
    }

    /// Returns the batch with an offset, if `reader` could read it, too.
    pub(crate) fn get(&self, offset: i64, reader: &Reader<'_>) -> Option<Found> {
        let (batches, _) = &*self.0.lock();
        let found = batches.get(batches.partition_point(|found| found.offsets.end <= offset))?;
        (found.offsets.start <= offset && reader.can_read(offset)).then(|| found.clone())
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = Default::default();
    }
}
