//! Estimates the size of a range of a log from its indexes, without reading the log.

use crate::{log::log::Log, units::Offset};

/// An estimate of what consumers get from a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Estimate {
    /// Bytes of the stored batches. At each end of the range it can include up to the bytes between two index entries too many.
    pub bytes: u64,
    /// Number of records. It is exact if the range has no hidden frames, no transaction markers and was not compacted.
    pub records: u64,
}

impl Log {
    /// Estimates what consumers get from `[from, to)`.
    pub fn estimate(&self, from: Offset, to: Offset) -> Estimate {
        let mut estimate = Estimate::default();
        for segment in self.segments_from(from).iter() {
            let index = segment.index.read();
            let first = from.max(segment.first_offset);
            let offsets = to.min(index.next_offset).0.saturating_sub(first.0);
            let offsets = u64::try_from(offsets).unwrap_or(0);
            if offsets == 0 {
                continue;
            }
            let (all, visible) = index.bytes_between(first, to);
            estimate.bytes += visible;
            // Hidden frames take offsets, too. Their share of the offsets is assumed to be their share of the bytes.
            estimate.records += offsets.saturating_mul(visible) / all.max(1);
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
