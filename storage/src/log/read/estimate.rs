//! Estimates the size of a range of a log from its indexes, without reading the log.

use common::units::Offset;

use super::records_left::count_from;
use crate::log::log::Log;

/// An estimate of what consumers get from a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Estimate {
    /// Bytes of the stored batches. At each end of the range it can include up to the bytes between two index entries too many.
    pub bytes: u64,
    /// Number of records. At each end of the range, it can include the records between two index entries, if these have offsets without a record.
    pub records: u64,
}

impl Log {
    /// Estimates what consumers get from `[from, to)`.
    pub fn estimate(&self, from: Offset, to: Offset) -> Estimate {
        let mut estimate = Estimate::default();
        for segment in self.segments_from(from).iter() {
            let first = from.max(segment.first_offset);
            {
                let index = segment.index.read();
                if first >= to.min(index.next_offset) {
                    continue;
                }
                estimate.bytes += index.bytes_between(first, to).1;
            }
            let (most, _) = count_from(segment, first, &mut 0);
            let fewest_behind = match count_from(segment, to, &mut 0) {
                (records, true) => records,
                _ => (segment.index.read().interval_at(to))
                    .map_or(0, |interval| interval.records_behind),
            };
            let offsets = u64::try_from(to.0 - first.0).unwrap_or(0);
            estimate.records += most.saturating_sub(fewest_behind).min(offsets);
        }
        estimate
    }

    /// Returns about how many bytes the log has from `from` on, hidden frames included.
    pub fn bytes_from(&self, from: Offset) -> u64 {
        let segments = self.segments_from(from);
        let bytes = segments.iter().map(|segment| {
            let index = segment.index.read();
            index
                .bytes_between(from.max(segment.first_offset), index.next_offset)
                .0
        });
        bytes.sum()
    }
}
