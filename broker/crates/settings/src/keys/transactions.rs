//! The settings of transactions.

use super::key::{Key, dynamic, key};
use crate::kind::{I32, Kind};

pub(super) const KEYS: [Key; 6] = [
    key(
        "transaction.max.timeout.ms",
        Kind::Int(1, I32),
        "900000",
        "Longest transaction timeout that a producer may request, in milliseconds.",
    ),
    key(
        "transactional.id.expiration.ms",
        Kind::Int(1, I32),
        "604800000",
        "Forget a transactional id that was not used for this time, in milliseconds.",
    ),
    key(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        Kind::Int(1, I32),
        "3600000",
        "Time between two searches for expired transactional ids, in milliseconds.",
    ),
    dynamic(
        "transaction.partition.verification.enable",
        Kind::Bool,
        "true",
        "Refuse a transactional batch if its coordinator does not know that the partition takes part in the transaction.",
    ),
    key(
        "transaction.state.log.num.partitions",
        Kind::Int(1, I32),
        "50",
        "Number of partitions of __transaction_state when the node creates it.",
    ),
    key(
        "transaction.state.log.segment.bytes",
        Kind::Int(1, I32),
        "104857600",
        "Segment size of __transaction_state when the node creates it, in bytes.",
    ),
];
