//! The limits within which a fetch acquires records.

use common::units::PartitionKey;

/// The remaining limits of a fetch, for all its partitions together.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent conditions")]
pub struct Budget {
    /// The records that are left.
    pub records: i64,
    /// Whether a batch is cut at that number.
    pub is_strict: bool,
    /// The bytes that are left. The first batch may have more.
    pub bytes: usize,
    /// The preferred length of a range of acquired records.
    pub range_len: i64,
    /// Whether a record was acquired.
    pub is_used: bool,
    /// Whether a subscription works on other records, so that it gets none that must run alone.
    pub is_busy: bool,
    /// The only record that may be acquired.
    pub suspect: Option<OnlyRecord>,
    /// Whether all nodes give the member no other record.
    pub is_isolated: bool,
}

/// The record to which a budget is limited.
#[derive(Clone, Copy, Debug)]
pub struct OnlyRecord {
    pub(crate) partition: PartitionKey,
    pub(crate) offset: i64,
}
