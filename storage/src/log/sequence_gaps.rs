//! Gives a producer the chance to close a gap in its sequences after a change of the leader (ADR 14).
//!
//! A producer can send a later batch to the new leader before it repeats the batches that the old leader did not answer. If the log accepted it, as the first
//! batch of an unknown producer, the earlier ones would be lost. If the log refused it as out of order, librdkafka would send all of them in a new producer
//! epoch, and those that the log has would be there twice. So such a batch is refused once with an error after which producers retry in order.

use foldhash::HashSet;

use super::{
    error::AppendError,
    producer_state::{Producers, Verdict},
};
use crate::{batch::BatchHeader, units::Offset};

/// The most refused batches that are remembered. One that is forgotten is refused once more.
const REFUSED_MAX: usize = 10_000;

/// The batches that a new leader has refused because of a gap.
#[derive(Debug)]
pub(super) struct SequenceGaps {
    /// The log end when this node began to lead.
    epoch_start: Offset,
    /// Producer id, producer epoch and first sequence.
    refused: HashSet<(i64, i16, i32)>,
}

impl SequenceGaps {
    pub(super) fn new(epoch_start: Offset) -> Self {
        Self {
            epoch_start,
            refused: HashSet::default(),
        }
    }

    /// Returns an error if a batch of a client skips sequences, its producer has appended nothing under this leader, and the batch arrives for the first time.
    pub(super) fn check(
        &mut self,
        producers: &Producers,
        header: &BatchHeader,
        verdict: &Result<Verdict, AppendError>,
    ) -> Result<(), AppendError> {
        let (producer_id, sequence) = (header.producer_id, header.base_sequence);
        if !header.has_producer_id() || sequence <= 0 {
            return Ok(());
        }
        let last_offset = producers.last_offset(producer_id);
        let skips = match verdict {
            Ok(Verdict::Append) => last_offset.is_none(),
            Err(AppendError::OutOfOrderSequence { .. }) => {
                last_offset.is_none_or(|last| last < self.epoch_start.0)
            }
            _ => false,
        };
        let batch = (producer_id, header.producer_epoch, sequence);
        if !skips || self.refused.contains(&batch) {
            return Ok(());
        }
        if self.refused.len() == REFUSED_MAX {
            self.refused.clear();
        }
        self.refused.insert(batch);
        Err(AppendError::SequenceGap {
            producer_id,
            sequence,
        })
    }
}
