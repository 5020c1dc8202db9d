//! Keeps a later batch of a producer from overtaking an earlier one that the producer will send again (ADR 14).
//!
//! Both of Kafka's answers to the later batch do harm. If the log accepts it from an unknown producer, librdkafka reports the earlier ones as delivered,
//! and they are lost. If it is out of order, librdkafka sends the unanswered batches of all partitions in a new producer epoch, and those that a log has
//! are there twice. So while the earlier batch can be expected, the later one gets an error after which producers retry in order:
//! - This log has refused the earlier batch for the moment.
//! - In a cluster, the earlier batch may have gone to another leader, or may have arrived before this node began to lead.

use common::units::Offset;
use foldhash::{HashMap, HashSet};

use crate::{
    batch::BatchHeader,
    log::{
        error::AppendError,
        state::producers::{Producers, Verdict},
    },
};

/// The most batches of each kind that are remembered.
const BATCHES_MAX: usize = 10_000;
/// After so many later batches, the producer has given up the refused one. That is enough for two connections with five batches in flight.
const LATER_BATCHES_MAX: u8 = 10;

/// The refused batches of the current leader epoch.
#[derive(Debug, Default)]
pub(crate) struct SequenceGaps {
    /// The log end when this node began to lead; `None` on a single node.
    epoch_start: Option<Offset>,
    /// Producer id, producer epoch and first sequence of the batches that have skipped sequences.
    skipping: HashSet<(i64, i16, i32)>,
    /// The batches that each producer has to send again, by producer id.
    awaited: HashMap<i64, Awaited>,
}

/// The batches of one producer that were refused for the moment.
#[derive(Debug)]
struct Awaited {
    epoch: i16,
    /// The base sequence of the earliest batch.
    first: i32,
    /// The base sequence of the latest batch.
    last: i32,
    /// How many later batches have arrived since the last refusal.
    later_batches: u8,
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
    pub(crate) fn expect_retry(&mut self, header: &BatchHeader) {
        if !header.has_producer_id() {
            return;
        }
        if self.awaited.len() == BATCHES_MAX {
            self.awaited.clear();
        }
        let mut refused = Awaited {
            epoch: header.producer_epoch,
            first: header.base_sequence,
            last: header.base_sequence,
            later_batches: 0,
        };
        match self.awaited.get(&header.producer_id) {
            Some(known) if known.epoch > refused.epoch => return,
            Some(known) if known.epoch == refused.epoch => {
                refused.first = refused.first.min(known.first);
                refused.last = refused.last.max(known.last);
            }
            _ => {}
        }
        self.awaited.insert(header.producer_id, refused);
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
        self.check_awaited(producers, header, verdict)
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

    fn check_awaited(
        &mut self,
        producers: &Producers,
        header: &BatchHeader,
        verdict: &Result<Verdict, AppendError>,
    ) -> Result<(), AppendError> {
        let (producer_id, sequence) = (header.producer_id, header.base_sequence);
        let Some(awaited) = self.awaited.get_mut(&producer_id) else {
            return Ok(());
        };
        let is_same_epoch = awaited.epoch == header.producer_epoch;
        let expected = match verdict {
            Err(AppendError::OutOfOrderSequence { expected, .. }) => *expected,
            Ok(Verdict::Append) if producers.last_offset(producer_id).is_none() => awaited.first,
            Ok(_) => sequence,
            Err(_) => return Ok(()),
        };
        if is_same_epoch && sequence > expected {
            if awaited.later_batches == LATER_BATCHES_MAX {
                return Err(AppendError::OutOfOrderSequence {
                    producer_id,
                    sequence,
                    expected,
                });
            }
            awaited.later_batches += 1;
            return Err(AppendError::SequenceGap {
                producer_id,
                sequence,
            });
        }
        let is_last = header.producer_epoch > awaited.epoch || sequence >= awaited.last;
        if verdict.is_ok() && is_last {
            self.awaited.remove(&producer_id);
        }
        Ok(())
    }
}
