//! Converts the ranges and filters of `ReplayService` to offsets and conditions.

use std::sync::Arc;

use common::units::Offset;
use jobs::replay::{Wanted, error::ReplayError, plan::Span};
use partition::Partition;
use proto::admin::v1 as pb;
use storage::log::ReadError;
use tonic::Status;

use super::status::replay_status;
use crate::{
    conversions::{optional_ms, optional_wall_ms},
    errors::invalid,
};

/// Returns the conditions that a range and a filter set for records.
pub(super) fn wanted(
    range: Option<&pb::ReplayRange>,
    filter: Option<&pb::ReplayFilter>,
) -> Result<Wanted, Status> {
    let range = range.cloned().unwrap_or_default();
    let start_ms = optional_ms("range.start_time", range.start_time.as_ref())?;
    let end_ms = optional_ms("range.end_time", range.end_time.as_ref())?;
    if let (Some(start), Some(end)) = (start_ms, end_ms)
        && start > end
    {
        return Err(invalid(
            "range.end_time",
            "must not be before the start of the range",
        ));
    }
    let filter = filter.cloned().unwrap_or_default();
    if filter.message_id.as_deref() == Some("") {
        let why = "must not be empty; leave it out to select all records";
        return Err(invalid("filter.message_id", why));
    }
    let header = filter.header.map(|h| (h.key, h.value.map(Into::into)));
    Ok(Wanted {
        start_ms,
        end_ms,
        key: filter.key.map(Into::into),
        header,
        message_id: filter.message_id,
    })
}

/// Returns the requested offsets of each partition. A request can limit them by offset and by append time. Blocks on the disk.
pub(super) fn spans(
    range: Option<&pb::ReplayRange>,
    partitions: &[Arc<Partition>],
) -> Result<Vec<Option<Span>>, Status> {
    let mut spans = vec![None; partitions.len()];
    let Some(range) = range else {
        return Ok(spans);
    };
    for asked in &range.offsets {
        let at = partitions
            .iter()
            .position(|p| p.key.index == asked.partition);
        let span = at.and_then(|at| spans.get_mut(at)).ok_or_else(|| {
            let why = format!(
                "partition {} is not in the field partitions",
                asked.partition
            );
            invalid("range.offsets", why)
        })?;
        let end = asked.end_offset.map(Offset);
        let start = Offset(asked.start_offset);
        if span.is_some() || end.is_some_and(|end| end < start) {
            let why = format!(
                "partition {} must have one range, which does not end before its start",
                asked.partition
            );
            return Err(invalid("range.offsets", why));
        }
        *span = Some(Span { start, end });
    }
    let appended = AppendTimes::of(range)?;
    if appended.is_asked() {
        for (span, partition) in spans.iter_mut().zip(partitions) {
            *span = Some(appended.within(*span, partition)?);
        }
    }
    Ok(spans)
}

/// A range of append times.
struct AppendTimes {
    from_ms: Option<i64>,
    to_ms: Option<i64>,
}

impl AppendTimes {
    fn of(range: &pb::ReplayRange) -> Result<Self, Status> {
        let from = range.append_start_time.as_ref();
        let from_ms = optional_wall_ms("range.append_start_time", from)?;
        let to_ms = optional_wall_ms("range.append_end_time", range.append_end_time.as_ref())?;
        if let (Some(from), Some(to)) = (from_ms, to_ms)
            && from > to
        {
            return Err(invalid(
                "range.append_end_time",
                "must not be before the start of the range",
            ));
        }
        Ok(Self { from_ms, to_ms })
    }

    fn is_asked(&self) -> bool {
        self.from_ms.is_some() || self.to_ms.is_some()
    }

    /// Returns the part of a span that was appended in this range of times.
    fn within(&self, span: Option<Span>, partition: &Partition) -> Result<Span, Status> {
        // If the range ends in the past, records that are appended from here on are not in it.
        let log_end = self.to_ms.map(|_| partition.offsets().log_end);
        let found = partition.log().appended_between(self.from_ms, self.to_ms);
        let (start, end) = found.map_err(|error| {
            let index = partition.key.index;
            replay_status(&ReplayError::Read(index, ReadError::Io(error)))
        })?;
        let end = end.or(log_end);
        let Some(span) = span else {
            return Ok(Span { start, end });
        };
        let ends = [span.end, end].into_iter().flatten();
        let start = span.start.max(start);
        Ok(Span {
            start,
            end: ends.min().map(|end| end.max(start)),
        })
    }
}
