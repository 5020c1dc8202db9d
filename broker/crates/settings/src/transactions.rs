//! The settings of transactions.

use crate::{ConfigError, Loaded};

/// The settings of transactions, and of the topic `__transaction_state` that the broker keeps them in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`
    pub id_expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    pub id_check_interval_ms: i64,
    /// `transaction.partition.verification.enable`
    pub verifies: bool,
    /// `transaction.state.log.num.partitions`
    pub topic_partitions: i32,
    /// `transaction.state.log.segment.bytes`
    pub topic_segment_bytes: i32,
}

impl TransactionConfig {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        Ok(Self {
            max_timeout_ms: l.number("transaction.max.timeout.ms")?,
            id_expiration_ms: l.number("transactional.id.expiration.ms")?,
            id_check_interval_ms: l
                .number("transaction.remove.expired.transaction.cleanup.interval.ms")?,
            verifies: l.flag("transaction.partition.verification.enable")?,
            topic_partitions: l.number("transaction.state.log.num.partitions")?,
            topic_segment_bytes: l.number("transaction.state.log.segment.bytes")?,
        })
    }
}
