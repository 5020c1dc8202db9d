//! Counts the records between offsets and the visible end. The indexes have the counts; batch headers are read only around an offset.

use common::units::Offset;

use super::header_at;
use crate::log::{log::Log, segment::open::Segment};

/// The most headers that are read for one offset. An index interval of the default size has fewer batches.
const HEADERS_MAX: usize = 128;

impl Log {
    /// Returns for each offset the number of records that a consumer has left there. Hidden frames, markers, and records that were removed
    /// do not count. May block on the disk.
    ///
    /// `reads_left` is lowered by the number of batch headers that are read. Once it is 0, a count can include the earlier records of the
    /// offset's index interval. If an offset is inside a batch with gaps, the count can include the earlier records of that batch.
    pub fn records_left(&self, offsets: &[Offset], reads_left: &mut usize) -> Vec<u64> {
        let ends = self.offsets();
        let segments = self.segments_from(ends.log_start);
        // Each segment, the last one first, with the number of records in the segments behind it.
        let mut behind = 0;
        let segments = segments.iter().rev().map(|segment| {
            let counted = (segment, behind);
            behind += segment.index.read().records();
            counted
        });
        let segments: Vec<_> = segments.collect();
        let records_from = |offset: Offset, reads_left: &mut usize| {
            let at = segments.partition_point(|(segment, _)| segment.first_offset > offset);
            let (segment, behind) = segments.get(at).or(segments.last())?;
            let (most, is_exact) = count_from(segment, offset, reads_left);
            Some((most + behind, is_exact))
        };
        // Too high a count of the records behind the end would hide records before it.
        let not_committed = match records_from(ends.visible_end, reads_left) {
            Some((records, true)) => records,
            _ => 0,
        };
        let left = offsets.iter().map(|offset| {
            let offset = ends.log_start.max(*offset);
            let lag = u64::try_from(ends.visible_end.0 - offset.0).unwrap_or(0);
            if lag == 0 {
                return 0;
            }
            let records = records_from(offset, reads_left).map_or(0, |(records, _)| records);
            records.saturating_sub(not_committed).min(lag)
        });
        left.collect()
    }
}

/// Returns the number of a segment's records from `offset` on, and whether it is exact. If not, it is an upper limit.
pub(super) fn count_from(segment: &Segment, offset: Offset, reads_left: &mut usize) -> (u64, bool) {
    let interval = {
        let index = segment.index.read();
        index
            .interval_at(offset)
            .filter(|_| offset < index.visible_end)
    };
    let Some(interval) = interval else {
        return (0, true);
    };
    let offsets_from = |from: Offset| u64::try_from(interval.offsets.end.0 - from.0).unwrap_or(0);
    let most = interval.records_behind + interval.records.min(offsets_from(offset));
    let has_gaps = interval.records < offsets_from(interval.offsets.start);
    if !has_gaps || interval.records == 0 || offset <= interval.offsets.start {
        return (most, true);
    }
    if *reads_left == 0 {
        return (most, false);
    }
    let (mut records, mut position) = (interval.records_behind, interval.positions.start);
    for _ in 0..HEADERS_MAX {
        position = segment.index.read().skip_hidden(position);
        if position >= interval.positions.end {
            return (records, true);
        }
        *reads_left = reads_left.saturating_sub(1);
        // Fetches and the scrub report damage.
        let Ok(header) = header_at(segment, position) else {
            break;
        };
        let offsets = u64::try_from(header.last_offset() + 1 - offset.0).unwrap_or(0);
        records += offsets.min(header.visible_records().into());
        position += header.total_len() as u64;
    }
    (most, false)
}
