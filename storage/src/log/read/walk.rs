//! Reads all units of a log in order, to derive state from its records.

use std::{ops::ControlFlow, sync::Arc};

use common::units::Offset;

use super::{corrupt, limit};
use crate::log::{
    error::ReadError,
    log::Log,
    offsets::Committed,
    segment::scan::{ScanItem, ScanStop, Scanner},
};

/// When a unit was appended. The log knows that it was between two marks, and before the creation of the next segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendTime {
    /// The earliest possible time.
    pub from_ms: i64,
    /// The latest possible time; `i64::MAX` behind the last mark of the active segment.
    pub to_ms: i64,
}

impl Log {
    /// Calls `each` with the committed units in log order, beginning with the one that has `from`. Their checksums are verified. Segments that were
    /// closed before `since_ms` are not read.
    pub fn walk(
        &self,
        from: Offset,
        since_ms: i64,
        each: &mut dyn FnMut(&ScanItem, AppendTime) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.walk_to(self.committed(), from, since_ms, each)
    }

    /// Works like [`Self::walk`], but also calls `each` with units that are not committed. A new leader needs all units: each may be committed
    /// without its knowledge.
    pub fn walk_to_end(
        &self,
        from: Offset,
        since_ms: i64,
        each: &mut dyn FnMut(&ScanItem, AppendTime) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let end = self.writer().end();
        self.walk_to(end, from, since_ms, each)
    }

    fn walk_to(
        &self,
        end: Committed,
        from: Offset,
        since_ms: i64,
        each: &mut dyn FnMut(&ScanItem, AppendTime) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let segments = self.segments_from(from);
        let marks = self.append_times(from, Offset(i64::MAX));
        let is_replica = self.writer().epoch.is_some();
        for (i, segment) in segments.iter().enumerate() {
            let closed_ms = segments.get(i + 1).map_or(i64::MAX, |next| next.created_ms);
            let appended = |end: Offset| {
                let (before, after) = marks.split_at(marks.partition_point(|m| m.offset < end));
                let from_ms = match before.last() {
                    // A replica creates its segments when it copies them.
                    Some(mark) if is_replica => mark.ms,
                    Some(mark) => mark.ms.max(segment.created_ms),
                    None => segment.created_ms,
                };
                let to_ms = after.first().map_or(closed_ms, |m| m.ms.min(closed_ms));
                let from_ms = from_ms.min(to_ms);
                AppendTime { from_ms, to_ms }
            };
            let Some(end) = limit(segment, &end) else {
                break;
            };
            if closed_ms < since_ms {
                continue;
            }
            let ((start, first), next_offset) = {
                let index = segment.index.read();
                (index.start_for_offset(from), index.next_offset)
            };
            if start >= end || from >= next_offset {
                continue;
            }
            let mut scanner = Scanner::new(Arc::clone(&segment.file), start, end, first);
            while let Some(unit) = scanner.next_unit() {
                let unit = match unit {
                    Ok(unit) => unit,
                    Err(ScanStop::Io(source)) => {
                        segment.suspect();
                        return Err(ReadError::Io(source));
                    }
                    Err(ScanStop::Bad(why)) => {
                        return Err(corrupt(segment, scanner.position(), why));
                    }
                };
                let next = scanner.next_offset();
                if next > from && each(&unit, appended(next)).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
