//! Limits the records that all replay streams have read and not sent. A merged stream has a batch of each partition, and batches grow when they
//! are decompressed.

use std::sync::Arc;

use bytes::Bytes;
use kafka_compat::records;
use storage::batch::BatchView;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::error::ReplayError;

/// The bytes that each stream may have, whatever the others take.
const OWN_BYTES: usize = 4 << 20;

/// The memory that all streams share. All clones have the same state.
#[derive(Clone, Debug)]
pub struct ReplayMemory {
    free: Arc<Semaphore>,
    bytes_max: usize,
}

/// The part of the memory that one stream has.
#[derive(Debug)]
pub(super) struct Share {
    of: ReplayMemory,
    permit: Option<OwnedSemaphorePermit>,
    /// The bytes that the stream had after its last response.
    bytes: usize,
}

impl Default for Share {
    /// Returns a part of a memory that nothing else takes.
    fn default() -> Self {
        ReplayMemory::new(usize::MAX).share()
    }
}

impl ReplayMemory {
    /// Returns a memory of `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        let bytes_max = bytes_max.min(u32::MAX as usize);
        Self {
            free: Arc::new(Semaphore::new(bytes_max)),
            bytes_max,
        }
    }

    /// Returns the empty part of a new stream.
    pub(super) fn share(&self) -> Share {
        Share {
            of: self.clone(),
            permit: None,
            bytes: 0,
        }
    }
}

impl Share {
    /// Returns a part for a response, which can outlive its stream; `None` if the response is small.
    pub(super) fn of_response(&self, bytes: usize) -> Result<Option<Self>, ReplayError> {
        if bytes <= OWN_BYTES {
            return Ok(None);
        }
        let mut share = self.of.share();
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
        self.resize((self.bytes + bytes).max(OWN_BYTES + self.counted()))
    }

    /// Notes that the stream has `bytes` now. Fails if they are not free.
    pub(super) fn set(&mut self, bytes: usize) -> Result<(), ReplayError> {
        self.bytes = bytes;
        self.resize(bytes)
    }

    fn counted(&self) -> usize {
        self.permit
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits)
    }

    fn resize(&mut self, bytes: usize) -> Result<(), ReplayError> {
        let (wanted, counted) = (bytes.saturating_sub(OWN_BYTES), self.counted());
        if let Some(permit) = self.permit.as_mut().filter(|_| wanted < counted) {
            drop(permit.split(counted - wanted));
        } else if wanted > counted {
            let more = u32::try_from(wanted - counted).ok();
            let more =
                more.and_then(|more| Arc::clone(&self.of.free).try_acquire_many_owned(more).ok());
            let mut more = more.ok_or(ReplayError::Memory(self.of.bytes_max))?;
            if let Some(permit) = self.permit.take() {
                more.merge(permit);
            }
            self.permit = Some(more);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_share_the_memory_above_their_own() {
        let memory = ReplayMemory::new(100);
        let (mut first, mut second) = (memory.share(), memory.share());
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
