//! Limits the records that all replay streams have read and not sent. A merged stream has a batch of each partition, and batches grow when they
//! are decompressed.

use bytes::Bytes;
use common::{MemoryBudget, Reservation};
use kafka_compat::records;
use storage::batch::BatchView;

use super::error::ReplayError;

/// The bytes that each stream may have, whatever the others take.
pub const OWN_BYTES: usize = 4 << 20;

/// The part of the memory of all streams that one stream has.
#[derive(Debug)]
pub(super) struct Share {
    of: MemoryBudget,
    reserved: Reservation,
    /// The bytes that the stream had after its last response.
    bytes: usize,
}

impl Default for Share {
    /// Returns a part of a memory that nothing else takes.
    fn default() -> Self {
        Self::of(&MemoryBudget::new(usize::MAX))
    }
}

impl Share {
    /// Returns the empty part of a new stream.
    pub(super) fn of(all: &MemoryBudget) -> Self {
        Self {
            of: all.clone(),
            reserved: Reservation::default(),
            bytes: 0,
        }
    }

    /// Returns a part for a response, which can outlive its stream; `None` if the response is small.
    pub(super) fn of_response(&self, bytes: usize) -> Result<Option<Self>, ReplayError> {
        if bytes <= OWN_BYTES {
            return Ok(None);
        }
        let mut share = Self::of(&self.of);
        share.set(bytes)?;
        Ok(Some(share))
    }

    /// Decompresses a batch of a partition. Takes the memory first, so that many streams cannot exceed it at the same moment.
    pub(super) fn decompress(
        &mut self,
        partition: i32,
        batch: &BatchView,
    ) -> Result<Bytes, ReplayError> {
        let offset = batch.header.base_offset;
        let mut bytes_max = OWN_BYTES;
        loop {
            let plain = records::plain_within(batch, bytes_max);
            if let Some(plain) = plain.map_err(|_| ReplayError::Damaged { partition, offset })? {
                return Ok(plain);
            }
            bytes_max *= 2;
            self.expect(bytes_max)?;
        }
    }

    /// Takes `bytes` more until the next [`Self::set`]. Of several calls, the largest counts. Fails if they are not free.
    pub(super) fn expect(&mut self, bytes: usize) -> Result<(), ReplayError> {
        self.resize((self.bytes + bytes).max(OWN_BYTES + self.reserved.bytes()))
    }

    /// Notes that the stream has `bytes` now. Fails if they are not free.
    pub(super) fn set(&mut self, bytes: usize) -> Result<(), ReplayError> {
        self.bytes = bytes;
        self.resize(bytes)
    }

    fn resize(&mut self, bytes: usize) -> Result<(), ReplayError> {
        let counted = bytes.saturating_sub(OWN_BYTES);
        let fits = self.of.try_resize(&mut self.reserved, counted);
        fits.then_some(()).ok_or(ReplayError::Memory(self.of.max()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_share_the_memory_above_their_own() {
        let memory = MemoryBudget::new(100);
        let (mut first, mut second) = (Share::of(&memory), Share::of(&memory));
        first.set(OWN_BYTES + 60).unwrap();
        first.set(OWN_BYTES + 100).unwrap();
        second.set(OWN_BYTES).unwrap();
        assert!(second.set(OWN_BYTES + 1).is_err());
        first.set(OWN_BYTES + 30).unwrap();
        second.set(OWN_BYTES + 70).unwrap();
        drop(first);
        second.set(OWN_BYTES + 100).unwrap();
    }
}
