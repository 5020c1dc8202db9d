//! The records that a replay returns.

use common::units::Offset;
use storage::record::Record;

/// A record that a replay returns.
#[derive(Clone, Debug)]
pub struct Replayed {
    /// The number of the partition.
    pub partition: i32,
    /// The offset of the record. For a held record it is the schedule id.
    pub offset: Offset,
    /// The timestamp in milliseconds. For a held record it is the due time.
    pub timestamp: i64,
    /// The record.
    pub record: Record,
    /// Whether the record is held.
    pub is_pending: bool,
}
