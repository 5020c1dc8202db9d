//! Estimates the number of records and bytes of a replay before it begins.

use std::sync::Arc;

use common::units::Offset;
use partition::Partition;
use storage::log::Estimate;

use super::{
    cursor::Cursor,
    error::ReplayError,
    plan::{Plan, Span},
};

/// The estimate for one partition.
#[derive(Clone, Copy, Debug)]
pub struct Estimated {
    /// The number of the partition.
    pub partition: i32,
    /// The first offset.
    pub start: Offset,
    /// One past the last offset.
    pub end: Offset,
    /// The estimated number of records and bytes.
    pub size: Estimate,
}

/// Estimates a replay from the indexes. If the range has times, the batches at its start and end are read as well. No
/// records are decoded. Blocks on the disk.
pub fn estimate(
    partition: &Arc<Partition>,
    span: Option<Span>,
    plan: &Plan,
) -> Result<Estimated, ReplayError> {
    let index = partition.key.index;
    let log = partition.log();
    let Span { start, end } = Cursor::begin(Arc::clone(partition), span, plan)?.place();
    let mut end = end.unwrap_or(log.offsets().visible_stable);
    // The replay itself reads up to the last segment that may have such a time. The estimate assumes that timestamps
    // are in order.
    if let Some(end_ms) = plan.wanted.end_ms {
        let behind = log.first_batch_at_or_after_time(end_ms, start);
        let behind = behind.map_err(|e| ReplayError::Read(index, e))?;
        if let Some(batch) = behind {
            let header = &batch.header;
            let has_earlier = header.base_timestamp < end_ms;
            let at = if has_earlier {
                header.last_offset() + 1
            } else {
                header.base_offset
            };
            end = end.min(Offset(at));
        }
    }
    let end = end.max(start);
    Ok(Estimated {
        partition: index,
        start,
        end,
        size: log.estimate(start, end),
    })
}
