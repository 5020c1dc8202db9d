//! Limits the records that all replay streams have read and not sent. A merged stream has a batch of each partition, and batches grow when they
//! are decompressed.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::ReplayError;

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

    /// Notes that the stream has `bytes` now. Fails if they are not free.
    pub(super) fn set(&mut self, bytes: usize) -> Result<(), ReplayError> {
        let wanted = bytes.saturating_sub(OWN_BYTES);
        let counted = self
            .permit
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits);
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
