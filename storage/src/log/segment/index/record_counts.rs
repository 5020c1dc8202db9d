//! Counts the records that applications get from a segment, for each interval between two entries of its index.
//!
//! ```text
//! index/<first offset>.counts    "CRNCNT1\0" | covered u64 | crc u32 | for each entry u32: the records up to the end of its interval
//! ```
//! Without the file, the counts are estimated from the index. So the file is written only if that estimate is wrong, which it is not for
//! a segment with a record at each offset. Releases below level 3 neither write nor read it.

use std::ops::Range;

use common::units::Offset;

use super::{SegmentIndex, seal, unseal};

const COUNTS_MAGIC: &[u8; 8] = b"CRNCNT1\0";

/// The number of records up to the end of each interval. It fits 32 bits, as relative offsets do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RecordCounts(Vec<u32>);

impl RecordCounts {
    pub(super) fn begin_interval(&mut self) {
        self.0.push(self.total());
    }

    /// Adds records to the last interval.
    pub(super) fn add(&mut self, records: u32) {
        if let Some(last) = self.0.last_mut() {
            *last = last.saturating_add(records);
        }
    }

    fn total(&self) -> u32 {
        self.0.last().copied().unwrap_or(0)
    }

    /// Returns the number of records before an interval.
    fn before(&self, interval: usize) -> u32 {
        let previous = interval.checked_sub(1).and_then(|at| self.0.get(at));
        previous.copied().unwrap_or(0)
    }
}

/// The part of a segment from one entry of its index to the next.
#[derive(Clone, Debug)]
pub(crate) struct Interval {
    pub(crate) offsets: Range<Offset>,
    pub(crate) positions: Range<u64>,
    /// The number of its records.
    pub(crate) records: u64,
    /// The number of the segment's records behind it.
    pub(crate) records_behind: u64,
}

impl SegmentIndex {
    /// Returns the number of records that applications get from the segment.
    pub(crate) fn records(&self) -> u64 {
        self.records.total().into()
    }

    /// Returns the interval that has `offset`, or the first one if `offset` is below the segment; `None` if it is behind the segment.
    pub(crate) fn interval_at(&self, offset: Offset) -> Option<Interval> {
        let relative = offset.0.saturating_sub(self.first_offset.0);
        let after = self
            .entries
            .partition_point(|e| i64::from(e.relative_offset) <= relative);
        let interval = self.interval(after.saturating_sub(1));
        interval.filter(|interval| offset < interval.offsets.end)
    }

    fn interval(&self, number: usize) -> Option<Interval> {
        let start_of = |number: usize| {
            let entry = self.entries.get(number)?;
            let offset = self.first_offset.plus(entry.relative_offset.into());
            Some((offset, u64::from(entry.position)))
        };
        let start = start_of(number)?;
        let end = start_of(number + 1).unwrap_or((self.next_offset, self.size));
        let up_to_end = self.records.before(number + 1);
        Some(Interval {
            offsets: start.0..end.0,
            positions: start.1..end.1,
            records: up_to_end.saturating_sub(self.records.before(number)).into(),
            records_behind: self.records.total().saturating_sub(up_to_end).into(),
        })
    }

    /// Returns the content of the `.counts` file; `None` if the segment needs none.
    pub(crate) fn encode_counts(&self) -> Option<Vec<u8>> {
        (self.records != self.estimate_counts()).then(|| {
            let counts = self.records.0.iter();
            let body: Vec<u8> = counts.flat_map(|count| count.to_be_bytes()).collect();
            seal(*COUNTS_MAGIC, self.size, &body)
        })
    }

    /// Sets the counts of a decoded index to those of the first file that fits it. Without such a file, estimates them.
    pub(crate) fn with_counts(mut self, mut files: impl Iterator<Item = Vec<u8>>) -> Self {
        let stored = files.find_map(|file| {
            let body = unseal(*COUNTS_MAGIC, self.size, &file)?;
            let (counts, _) = body.as_chunks();
            let counts = counts.iter().copied().map(u32::from_be_bytes);
            (counts.len() == self.entries.len()).then(|| RecordCounts(counts.collect()))
        });
        self.records = stored.unwrap_or_else(|| self.estimate_counts());
        self
    }

    /// Assumes that hidden frames have the same share of an interval's offsets as of its bytes, and that each other offset has a record.
    fn estimate_counts(&self) -> RecordCounts {
        let mut counts = RecordCounts(Vec::with_capacity(self.entries.len()));
        for Interval {
            offsets, positions, ..
        } in (0..).map_while(|number| self.interval(number))
        {
            let (mut position, mut visible) = (self.skip_hidden(positions.start), 0);
            while position < positions.end {
                let until = self.visible_until(position, positions.end);
                visible += until - position;
                position = self.skip_hidden(until).max(position + 1);
            }
            let offsets = u64::try_from(offsets.end.0 - offsets.start.0).unwrap_or(0);
            let bytes = positions.end.saturating_sub(positions.start).max(1);
            let records = offsets.saturating_mul(visible).div_ceil(bytes);
            counts.begin_interval();
            counts.add(u32::try_from(records).unwrap_or(u32::MAX));
        }
        counts
    }
}
