//! Keeps a later batch of a producer from overtaking an earlier one that the producer will send again (ADR 14).
//!
//! The log accepts any sequence of a producer that it does not know. If that is not the first batch, librdkafka reports the earlier ones as delivered, and
//! they are lost. Two things prevent that:
//! - If this log has refused the earlier batch, later ones are out of order, as those of a known producer are.
//! - In a cluster, the earlier batch may have gone to another leader, or may have arrived before this node began to lead. So a batch that skips sequences is
//!   refused once, with an error after which producers retry in order. That also applies to a known producer: if its batch were out of order, librdkafka
//!   would send all unanswered batches in a new producer epoch, and those that the log has would be there twice.

use foldhash::{HashMap, HashSet};

use crate::{
    batch::BatchHeader,
    log::{
        error::AppendError,
        state::producers::{Producers, Verdict},
    },
    units::Offset,
};

/// The most batches of each kind that are remembered.
const BATCHES_MAX: usize = 10_000;

/// The refused batches of the current leader epoch.
#[derive(Debug, Default)]
pub(crate) struct SequenceGaps {
    /// The log end when this node began to lead; `None` on a single node.
    epoch_start: Option<Offset>,
    /// Producer id, producer epoch and first sequence of the batches that have skipped sequences.
    skipping: HashSet<(i64, i16, i32)>,
    /// Producer epoch and first sequence of the batch that an unknown producer has to send again, by producer id.
    awaited: HashMap<i64, (i16, i32)>,
}

impl SequenceGaps {
    /// Returns the state for a leader epoch that begins at this offset.
    pub(crate) fn new(epoch_start: Offset) -> Self {
        Self {
            epoch_start: Some(epoch_start),
            ..Self::default()
        }
    }

    /// Notes a batch that its producer will send again.
    pub(crate) fn expect_retry(&mut self, producers: &Producers, header: &BatchHeader) {
        if !header.has_producer_id() || producers.last_offset(header.producer_id).is_some() {
            return;
        }
        if self.awaited.len() == BATCHES_MAX {
            self.awaited.clear();
        }
        let (epoch, sequence) = (header.producer_epoch, header.base_sequence);
        let awaited = self
            .awaited
            .entry(header.producer_id)
            .or_insert((epoch, sequence));
        if epoch > awaited.0 || epoch == awaited.0 && sequence < awaited.1 {
            *awaited = (epoch, sequence);
        }
    }

    /// Returns an error if a batch of a client may have overtaken an earlier one. `verdict` is that of the producer's state.
    pub(super) fn check(
        &mut self,
        producers: &Producers,
        header: &BatchHeader,
        verdict: &Result<Verdict, AppendError>,
    ) -> Result<(), AppendError> {
        if !header.has_producer_id() {
            return Ok(());
        }
        if let Some(epoch_start) = self.epoch_start
            && header.base_sequence > 0
        {
            let last_offset = producers.last_offset(header.producer_id);
            let skips = match verdict {
                Ok(Verdict::Append) => last_offset.is_none(),
                Err(AppendError::OutOfOrderSequence { .. }) => {
                    last_offset.is_none_or(|last| last < epoch_start.0)
                }
                _ => false,
            };
            if skips {
                self.refuse_once(header)?;
            }
        }
        if matches!(verdict, Ok(Verdict::Append)) && !self.awaited.is_empty() {
            self.check_awaited(header)?;
        }
        Ok(())
    }

    fn refuse_once(&mut self, header: &BatchHeader) -> Result<(), AppendError> {
        let (producer_id, sequence) = (header.producer_id, header.base_sequence);
        let batch = (producer_id, header.producer_epoch, sequence);
        if self.skipping.contains(&batch) {
            return Ok(());
        }
        if self.skipping.len() == BATCHES_MAX {
            self.skipping.clear();
        }
        self.skipping.insert(batch);
        Err(AppendError::SequenceGap {
            producer_id,
            sequence,
        })
    }

    fn check_awaited(&mut self, header: &BatchHeader) -> Result<(), AppendError> {
        let (producer_id, sequence) = (header.producer_id, header.base_sequence);
        if let Some(&(epoch, expected)) = self.awaited.get(&producer_id)
            && epoch == header.producer_epoch
            && sequence > expected
        {
            return Err(AppendError::OutOfOrderSequence {
                producer_id,
                sequence,
                expected,
            });
        }
        self.awaited.remove(&producer_id);
        Ok(())
    }
}
