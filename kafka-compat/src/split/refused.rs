//! Gives the refusal of a record its error code.

use storage::record::RecordError;

use crate::{
    record_headers::HeaderRefused,
    records::{INVALID_RECORD, INVALID_TIMESTAMP, MESSAGE_TOO_LARGE, Refusal},
};

/// The reason why a record is refused.
pub(super) enum Refused {
    Record(RecordError),
    Header(HeaderRefused),
    Size(String),
}

impl From<RecordError> for Refused {
    fn from(error: RecordError) -> Self {
        Self::Record(error)
    }
}

impl From<HeaderRefused> for Refused {
    fn from(why: HeaderRefused) -> Self {
        Self::Header(why)
    }
}

impl Refused {
    /// Returns the refusal of a batch for its record with this index.
    pub(super) fn of(self, index: i32) -> Refusal {
        let (code, why) = match self {
            Self::Record(error) => (INVALID_RECORD, error.to_string()),
            Self::Header(HeaderRefused::Malformed(why)) => (INVALID_RECORD, why),
            Self::Header(HeaderRefused::TooFar(why)) => (INVALID_TIMESTAMP, why),
            Self::Header(HeaderRefused::ClocksDisagree) => return Refusal::clocks_disagree(),
            Self::Size(why) => (MESSAGE_TOO_LARGE, why),
        };
        Refusal::of_record(code, index, why)
    }
}
