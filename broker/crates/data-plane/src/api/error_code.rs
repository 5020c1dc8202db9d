//! Kafka's error codes for the errors of logs and metadata.

pub use kafka_compat::protocol::error::ResponseError as Kafka;
use metadata::MetadataError;
use storage::log::{AppendError, ReadError};

/// Returns the error code for an append that the log refused. It is never `UNKNOWN_SERVER_ERROR`, after which producers do not retry.
pub(crate) fn of_append(error: &AppendError) -> Kafka {
    match error {
        AppendError::OutOfOrderSequence { .. } => Kafka::OutOfOrderSequenceNumber,
        // All producers retry after this code. Kafka uses it in the same way for a transaction that it cannot verify yet.
        AppendError::SequenceGap { .. } | AppendError::LacksMessageIds => Kafka::NotEnoughReplicas,
        AppendError::InvalidProducerEpoch { .. } => Kafka::InvalidProducerEpoch,
        AppendError::InvalidTxnState { .. } => Kafka::InvalidTxnState,
        AppendError::CoordinatorFenced { .. } => Kafka::TransactionCoordinatorFenced,
        AppendError::TooLarge => Kafka::MessageTooLarge,
        AppendError::Closed | AppendError::Fenced { .. } => Kafka::NotLeaderOrFollower,
        _ => Kafka::KafkaStorageError,
    }
}

/// Returns the error code for a failed read of a log.
pub fn of_read(error: &ReadError) -> Kafka {
    match error {
        ReadError::OutOfRange { .. } => Kafka::OffsetOutOfRange,
        ReadError::Corrupt { .. } => Kafka::CorruptMessage,
        ReadError::Io(_) => Kafka::KafkaStorageError,
    }
}

/// Returns the error code for a metadata change that failed.
pub fn of_metadata(error: &MetadataError) -> Kafka {
    tracing::warn!(%error, "a metadata change failed");
    match error {
        MetadataError::StorageFull => Kafka::KafkaStorageError,
        MetadataError::Level(_) => Kafka::UnsupportedVersion,
        _ => Kafka::RequestTimedOut,
    }
}
