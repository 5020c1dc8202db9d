//! Errors of a coordinator, and the codes that clients get for them.

use kafka_compat::protocol::error::ResponseError as Kafka;
use storage::log::AppendError;
use thiserror::Error;

/// Why a coordinator cannot handle a request.
#[derive(Debug, Error)]
pub enum CoordinatorError {
    /// The topic does not exist, or its partition is not open on this node.
    #[error("the coordinator's partition is not here")]
    NotHere,
    /// The coordinator is still reading its partition.
    #[error("the coordinator is loading")]
    Loading,
    /// Fewer replicas are alive than `min.insync.replicas` demands.
    #[error("not enough replicas are alive")]
    NotEnoughReplicas,
    /// The records could not be written, or may never be committed.
    #[error("writing: {0}")]
    Append(#[from] AppendError),
}

impl CoordinatorError {
    /// Returns Kafka's code.
    ///
    /// A full or failing disk is `NOT_COORDINATOR`, as in Kafka: every client looks the coordinator up again and retries.
    /// `COORDINATOR_NOT_AVAILABLE` would be wrong: sarama takes it as fatal for JoinGroup and SyncGroup, aiokafka and Java
    /// clients before 3.9 for OffsetFetch. Source: Apache Kafka, `CoordinatorOperationExceptionHelper`.
    pub fn code(&self) -> Kafka {
        match self {
            Self::Loading => Kafka::CoordinatorLoadInProgress,
            Self::Append(AppendError::InvalidProducerEpoch { .. }) => Kafka::InvalidProducerEpoch,
            Self::Append(AppendError::InvalidTxnState { .. }) => Kafka::InvalidTxnState,
            // A retry would fail again.
            Self::Append(AppendError::TooLarge) => Kafka::UnknownServerError,
            Self::NotEnoughReplicas => Kafka::CoordinatorNotAvailable,
            Self::NotHere | Self::Append(_) => Kafka::NotCoordinator,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_an_error_that_every_client_retries() {
        let full = CoordinatorError::Append(AppendError::StorageFull);
        assert_eq!(full.code(), Kafka::NotCoordinator);
        let failing = CoordinatorError::Append(AppendError::Io(std::io::ErrorKind::Other.into()));
        assert_eq!(failing.code(), Kafka::NotCoordinator);
        let large = CoordinatorError::Append(AppendError::TooLarge);
        assert_eq!(large.code(), Kafka::UnknownServerError);
    }
}
