//! Says why a produced batch is refused, with the error codes of Kafka.

use crate::record_headers::CLOCKS_DISAGREE;

pub(crate) const CORRUPT_MESSAGE: i16 = 2;
pub(crate) const MESSAGE_TOO_LARGE: i16 = 10;
pub(crate) const INVALID_TIMESTAMP: i16 = 32;
pub(crate) const UNSUPPORTED_COMPRESSION_TYPE: i16 = 76;
pub(crate) const INVALID_RECORD: i16 = 87;
pub(super) const RECORD_LIST_TOO_LARGE: i16 = 18;
const NOT_ENOUGH_REPLICAS: i16 = 19;

/// The reason why a batch is refused, as in a Produce response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The error code of Kafka.
    pub code: i16,
    /// The error message for the client.
    pub message: String,
    /// The index and the error of each wrong record (KIP-467).
    pub record_errors: Vec<(i32, String)>,
    /// Whether the error was found in the content of the batch. Then the response has the log start offset, as in
    /// Kafka.
    pub by_log: bool,
}

impl Refusal {
    pub(crate) fn whole(code: i16, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            record_errors: Vec::new(),
            by_log: false,
        }
    }

    /// Returns the refusal of a batch that needs the time of its arrival. Clients retry after this code, and the return of a node ends its cause.
    pub(crate) fn clocks_disagree() -> Self {
        Self::retriable(CLOCKS_DISAGREE)
    }

    /// Returns a refusal after which clients send the batch again.
    pub fn retriable(message: impl Into<String>) -> Self {
        Self::whole(NOT_ENOUGH_REPLICAS, message)
    }

    /// Returns whether the same batch may be accepted later.
    pub fn is_retriable(&self) -> bool {
        self.code == NOT_ENOUGH_REPLICAS
    }

    /// Returns the refusal of a batch whose record with this index is invalid.
    pub fn invalid_record(index: i32, message: String) -> Self {
        Self::of_record(INVALID_RECORD, index, message)
    }

    pub(crate) fn of_record(code: i16, index: i32, message: String) -> Self {
        Self {
            code,
            record_errors: vec![(index, message.clone())],
            message,
            by_log: true,
        }
    }
}
