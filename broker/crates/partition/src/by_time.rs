//! Finds a record by its timestamp.

use common::units::Offset;
use kafka_compat::records::{Unreadable, first_record_at_or_after};
use storage::log::ReadError;
use thiserror::Error;

use crate::Partition;

/// The position and the time of a record.
#[derive(Clone, Copy, Debug)]
pub struct TimedOffset {
    /// The timestamp.
    pub timestamp: i64,
    /// The offset.
    pub offset: i64,
    /// The leader epoch of its batch.
    pub leader_epoch: i32,
}

/// Why a search has failed.
#[derive(Debug, Error)]
pub enum SearchError {
    /// The log cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The records of a batch cannot be decoded.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

impl Partition {
    /// Returns the first visible record that is not older than `timestamp`. Blocks on the disk.
    pub fn first_record_since(&self, timestamp: i64) -> Result<Option<TimedOffset>, SearchError> {
        let mut from = self.offsets().log_start;
        // A batch can match by the timestamp of a record that was deleted from its front.
        while let Some(batch) = self.log.first_batch_at_or_after_time(timestamp, from)? {
            if let Some((offset, timestamp)) = first_record_at_or_after(&batch, timestamp, from.0)?
            {
                return Ok(Some(TimedOffset {
                    timestamp,
                    offset,
                    leader_epoch: batch.header.leader_epoch,
                }));
            }
            from = Offset(batch.header.last_offset() + 1);
        }
        Ok(None)
    }
}
