//! The parameters of a replay.

use common::units::Offset;

use super::wanted::Wanted;

/// A range of offsets in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The first offset.
    pub start: Offset,
    /// One past the last offset; `None` if the range has no end.
    pub end: Option<Offset>,
}

/// The parameters of a replay.
#[derive(Clone, Debug, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is an option of its own"
)]
pub struct Plan {
    /// The filter for records.
    pub wanted: Wanted,
    /// Whether records of all partitions are sent in the order of their timestamps.
    pub merged: bool,
    /// The highest number of records.
    pub limit: Option<u64>,
    /// Whether the replay waits for new records.
    pub waits: bool,
    /// Whether held records follow after the records in the log.
    pub future: bool,
    /// The form in which records are sent.
    pub form: Form,
    /// Whether a response has at most one held record, so that another node can merge it with those of others.
    pub singly: bool,
}

/// The form in which a replay sends records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    /// One by one.
    #[default]
    Records,
    /// As batches of the log, without changes. The filter may then have only times.
    Batches,
}
