//! The transactions of a log: which are open, and where their first records lie that consumers could read.
//!
//! Source: Apache Kafka, `ProducerStateManager` (`ongoingTxns`, `unreplicatedTxns`, `firstUnstableOffset`).

use std::collections::{BTreeMap, HashMap};

use common::units::Offset;
use serde::{Deserialize, Serialize};

use crate::{
    batch::BatchHeader,
    log::{error::AppendError, unit::Origin},
    sealed::ordered,
};

/// The position of a unit. If the unit is the first one of a transaction, this is the transaction's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransactionStart {
    pub(crate) offset: Offset,
    /// One past the last visible batch before it.
    pub(crate) visible_before: Offset,
    /// First offset of its segment, and its position there.
    pub(crate) segment: Offset,
    pub(crate) position: u64,
    /// The transaction has held records or commands.
    pub(super) holds: bool,
    /// The transaction has only hidden frames. Releases below level 3 do not store it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_hidden: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OpenTransaction {
    producer_id: i64,
    began: TransactionStart,
    /// The first unit with a visible frame, if only hidden ones came before it. Releases below level 4 do not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_visible: Option<TransactionStart>,
}

impl OpenTransaction {
    /// Returns where consumers with `read_committed` stop; `None` while the transaction has nothing that they could read.
    fn unstable_from(&self) -> Option<TransactionStart> {
        (!self.began.is_hidden).then(|| self.first_visible.unwrap_or(self.began))
    }
}

/// A transaction that ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndedTransaction {
    pub(super) producer_id: i64,
    pub(super) began: TransactionStart,
    /// Offset of its marker.
    pub(super) marker: Offset,
    pub(super) aborted: bool,
    /// The last stable offset after the marker.
    pub(super) last_stable: Offset,
}

/// An aborted transaction. Consumers with `read_committed` must skip its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// Id of the producer.
    pub producer_id: i64,
    /// First offset of the transaction in this log.
    pub first_offset: Offset,
    /// Offset of its marker.
    pub marker: Offset,
    /// The last stable offset after the marker.
    pub last_stable: Offset,
}

impl AbortedTransaction {
    /// Returns whether a batch has records of this transaction.
    pub fn contains(&self, batch: &BatchHeader) -> bool {
        batch.is_transactional()
            && batch.producer_id == self.producer_id
            && (self.first_offset.0..self.marker.0).contains(&batch.base_offset)
    }
}

impl From<EndedTransaction> for AbortedTransaction {
    fn from(ended: EndedTransaction) -> Self {
        Self {
            producer_id: ended.producer_id,
            first_offset: ended.began.offset,
            marker: ended.marker,
            last_stable: ended.last_stable,
        }
    }
}

/// Allows a producer to append its first batch of a transaction, unless the transaction ended after the guard was made (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guard {
    token: u64,
    /// Each transaction of the producer has a new epoch.
    pub epoch_per_transaction: bool,
}

/// A batch that would begin a transaction in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstBatch {
    /// Id of the producer.
    pub producer_id: i64,
    /// Epoch of the producer.
    pub epoch: i16,
    /// Its first sequence; -1 if a coordinator writes the batch.
    pub sequence: i32,
    /// Each transaction of the producer has an epoch of its own.
    pub epoch_per_transaction: bool,
}

/// The largest number of producers that are being verified in a log, so that clients with invented producer ids cannot use up the memory. If it is
/// reached, those older than [`CROWDED_MS`] are forgotten, and if there are none, all.
const GUARDS_MAX: usize = 10_000;
const CROWDED_MS: i64 = 60_000;

/// A producer whose transaction is being verified with the coordinator. It is kept until the producer appends a batch or the transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PendingVerification {
    token: u64,
    epoch: i16,
    epoch_per_transaction: bool,
    /// The lowest sequence of the batches that the producer has sent. Clients send several batches at a time, and send some again if the coordinator
    /// was busy. If a later batch were appended first, the earlier one would be out of order forever. Source: Apache Kafka, `VerificationStateEntry`.
    lowest_sequence: i32,
    asked_ms: i64,
}

/// All transactions of a log that are open or were ended lately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Transactions {
    /// Open transactions by their first offset.
    open: BTreeMap<i64, OpenTransaction>,
    #[serde(serialize_with = "ordered")]
    by_producer: HashMap<i64, i64>,
    /// Ended transactions whose marker is not committed yet. When a log is opened, all markers are committed.
    #[serde(skip)]
    ending: Vec<(Offset, OpenTransaction)>,
    /// Producers whose transaction is being verified, by id.
    #[serde(skip)]
    guards: HashMap<i64, PendingVerification>,
    #[serde(skip)]
    tokens: u64,
}

impl Transactions {
    /// Returns the first offset of a producer's open transaction.
    pub(crate) fn start_of(&self, producer_id: i64) -> Option<Offset> {
        self.by_producer.get(&producer_id).copied().map(Offset)
    }

    /// Makes a guard. The caller verifies the transaction with the coordinator, then appends the batch with the guard.
    pub(crate) fn guard(&mut self, batch: &FirstBatch, now_ms: i64) -> Guard {
        if self.guards.len() >= GUARDS_MAX && !self.guards.contains_key(&batch.producer_id) {
            self.expire(now_ms, CROWDED_MS);
            if self.guards.len() >= GUARDS_MAX {
                self.guards.clear();
            }
        }
        self.tokens += 1;
        let new = PendingVerification {
            token: self.tokens,
            epoch: batch.epoch,
            epoch_per_transaction: batch.epoch_per_transaction,
            lowest_sequence: batch.sequence,
            asked_ms: now_ms,
        };
        let guarded = self.guards.entry(batch.producer_id).or_insert(new);
        if batch.epoch > guarded.epoch {
            *guarded = PendingVerification {
                token: guarded.token,
                ..new
            };
        } else if batch.epoch == guarded.epoch {
            guarded.lowest_sequence = guarded.lowest_sequence.min(batch.sequence);
        }
        guarded.asked_ms = now_ms;
        Guard {
            token: guarded.token,
            epoch_per_transaction: batch.epoch_per_transaction,
        }
    }

    /// Returns the lowest sequence of the batches that a producer has sent and that are not appended yet.
    pub(super) fn lowest_sequence(&self, producer_id: i64) -> Option<i32> {
        let guarded = self.guards.get(&producer_id);
        guarded.map(|guarded| guarded.lowest_sequence)
    }

    #[cfg(test)]
    pub(crate) fn guards(&self) -> usize {
        self.guards.len()
    }

    /// Forgets producers that began no verification for `after_ms`.
    pub(super) fn expire(&mut self, now_ms: i64, after_ms: i64) {
        self.guards
            .retain(|_, guarded| now_ms.saturating_sub(guarded.asked_ms) < after_ms);
    }

    /// Checks whether the state of the producer's transaction allows to append a batch.
    pub(super) fn validate(&self, header: &BatchHeader, origin: Origin) -> Result<(), AppendError> {
        let id = header.producer_id;
        let is_open = self.by_producer.contains_key(&id);
        let is_vouched = || {
            let guard = origin.guard();
            let guarded = self.guards.get(&id);
            guard.is_some_and(|guard| guarded.is_some_and(|known| known.token == guard.token))
        };
        let fits = match (is_open, header.is_transactional()) {
            (true, transactional) => transactional,
            (false, true) => is_vouched(),
            (false, false) => true,
        };
        if fits {
            Ok(())
        } else {
            Err(AppendError::InvalidTxnState { producer_id: id })
        }
    }

    pub(super) fn begin(&mut self, producer_id: i64, began: TransactionStart) {
        self.guards.remove(&producer_id);
        if let Some(start) = self.by_producer.get(&producer_id) {
            if let Some(open) = self.open.get_mut(start) {
                open.began.holds |= began.holds;
                if open.began.is_hidden && !began.is_hidden {
                    open.began.is_hidden = false;
                    open.first_visible = Some(began);
                }
            }
            return;
        }
        self.by_producer.insert(producer_id, began.offset.0);
        let open = OpenTransaction {
            producer_id,
            began,
            first_visible: None,
        };
        self.open.insert(began.offset.0, open);
    }

    /// Notes a marker of this producer epoch. Returns the transaction that it ends.
    pub(super) fn end(
        &mut self,
        (producer_id, epoch): (i64, i16),
        marker: Offset,
        aborted: bool,
    ) -> Option<EndedTransaction> {
        // If each transaction has an epoch of its own, a marker has that of the next one, whose guard stays. Source: Apache Kafka, `UnifiedLog`.
        let is_of_next =
            |guarded: &PendingVerification| guarded.epoch_per_transaction && guarded.epoch == epoch;
        if !self.guards.get(&producer_id).is_some_and(is_of_next) {
            self.guards.remove(&producer_id);
        }
        let start = self.by_producer.remove(&producer_id)?;
        let open = self.open.remove(&start)?;
        self.ending.push((marker, open));
        let next = self.open.first_key_value().map(|(start, _)| Offset(*start));
        Some(EndedTransaction {
            producer_id,
            began: open.began,
            marker,
            aborted,
            last_stable: next.unwrap_or(marker.plus(1)),
        })
    }

    /// Forgets ended transactions whose markers are below the high watermark, since these are committed.
    pub(crate) fn committed_to(&mut self, high_watermark: Offset) {
        if !self.ending.is_empty() {
            self.ending.retain(|(marker, _)| *marker >= high_watermark);
        }
    }

    /// Returns the first unit with a visible frame of a transaction that is open or whose marker is not committed. It is the last stable offset.
    pub(crate) fn first_unstable(&self) -> Option<TransactionStart> {
        let ending = self.ending.iter().filter_map(|(_, it)| it.unstable_from());
        let mut first = ending.min_by_key(|from| from.offset);
        for open in self.open.values() {
            // This runs for each append. No transaction has a visible frame before its start.
            if first.is_some_and(|first| first.offset < open.began.offset) {
                break;
            }
            let both = first.into_iter().chain(open.unstable_from());
            first = both.min_by_key(|from| from.offset);
        }
        first
    }

    /// Returns the start of the first transaction that is open or whose marker is not committed, even if it has only hidden frames.
    pub(crate) fn first_undecided(&self) -> Option<TransactionStart> {
        let open = self.open.values().next();
        let ending = self.ending.iter().map(|(_, ending)| ending);
        ending
            .chain(open)
            .map(|it| it.began)
            .min_by_key(|began| began.offset)
    }

    /// Whether an open transaction of this producer has held records or commands.
    pub(super) fn has_holds(&self, producer_id: i64) -> bool {
        self.open_of(producer_id).is_some_and(|began| began.holds)
    }

    /// Whether this producer has an open transaction with only hidden frames.
    pub(crate) fn is_hidden(&self, producer_id: i64) -> bool {
        self.open_of(producer_id)
            .is_some_and(|began| began.is_hidden)
    }

    fn open_of(&self, producer_id: i64) -> Option<&TransactionStart> {
        let start = self.by_producer.get(&producer_id)?;
        self.open.get(start).map(|open| &open.began)
    }

    pub(super) fn is_below(&self, end: Offset) -> bool {
        self.open.keys().all(|start| *start < end.0)
    }
}
