//! Decides when a transaction ends.

use std::time::Duration;

use admin_client::wire::TopicPartition;
use tokio::time::Instant;

const RECORDS_MAX: usize = 5_000;
const BYTES_MAX: usize = 4 << 20;
const AGE_MAX: Duration = Duration::from_millis(100);

/// The records of an open transaction.
#[derive(Debug)]
pub(super) struct Batch {
    /// The partition and the offset of the first record.
    pub(super) first: (TopicPartition, i64),
    records: usize,
    /// The number of those that are dead letters.
    pub(super) dead_letters: usize,
    bytes: usize,
    since: Instant,
}

impl Batch {
    /// Begins a batch with its first record.
    pub(super) fn new(first: (TopicPartition, i64), bytes: usize, now: Instant) -> Self {
        Self {
            first,
            records: 1,
            dead_letters: 0,
            bytes,
            since: now,
        }
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.records += 1;
        self.bytes += bytes;
    }

    /// Returns the number of records.
    pub(super) fn len(&self) -> usize {
        self.records
    }

    /// Returns whether the transaction must be committed although there may be more records.
    pub(super) fn is_full(&self, limit: BatchLimit, now: Instant) -> bool {
        self.records >= limit.0 || self.bytes >= BYTES_MAX || now - self.since >= AGE_MAX
    }
}

/// The greatest number of records in a transaction. If the target refuses a record, all records of its transaction fail. Smaller and smaller
/// transactions then find the record, while those before it are forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchLimit(usize);

impl Default for BatchLimit {
    fn default() -> Self {
        Self(RECORDS_MAX)
    }
}

impl BatchLimit {
    /// Returns the limit after the target refused a transaction of this many records.
    pub(super) fn after_refusal(records: usize) -> Self {
        Self((records / 2).max(1))
    }

    pub(super) fn records(self) -> usize {
        self.0
    }

    /// Returns the limit after a commit.
    pub(super) fn after_commit(self) -> Self {
        Self(self.0.saturating_mul(2).min(RECORDS_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(records: usize, bytes: usize) -> Batch {
        let place = TopicPartition {
            topic: "t".into(),
            partition: 0,
        };
        let mut batch = Batch::new((place, 0), bytes, Instant::now());
        (1..records).for_each(|_| batch.add(bytes));
        batch
    }

    #[test]
    fn records_bytes_and_time_end_a_transaction() {
        let limit = BatchLimit::default();
        let now = Instant::now();
        assert!(!batch(4_999, 1).is_full(limit, now));
        assert!(batch(5_000, 1).is_full(limit, now));
        assert!(batch(4, 1 << 20).is_full(limit, now));
        assert!(batch(1, 1).is_full(limit, now + Duration::from_millis(200)));
        assert!(batch(2, 1).is_full(BatchLimit(2), now));
    }

    /// Returns how many transactions it takes to find the record at `wrong`.
    fn transactions_to_find(wrong: usize) -> usize {
        let (mut at, mut limit, mut transactions) = (0, BatchLimit::default(), 0);
        loop {
            transactions += 1;
            if (at..at + limit.0).contains(&wrong) {
                if limit.0 == 1 {
                    return transactions;
                }
                limit = BatchLimit::after_refusal(limit.0);
            } else {
                at += limit.0;
                limit = limit.after_commit();
            }
        }
    }

    #[test]
    fn a_refused_record_is_found_with_few_transactions() {
        for wrong in [0, 1, 17, 2_500, 4_999, 5_000, 12_345] {
            let transactions = transactions_to_find(wrong);
            assert!(transactions < 120, "{wrong}: {transactions}");
        }
    }
}
