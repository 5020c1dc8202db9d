//! The positions of a segment's last batches.
//!
//! The index has one entry per 4 KiB. From there a reader has to read one header after another, each with a `pread`. Consumers at the log's end
//! would do so for each small batch.

/// More batches than a consumer at the log's end is behind.
const KEPT: usize = 128;

/// A ring buffer with the starts of the last units.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentBatches {
    /// Relative offset and position of each unit.
    starts: Vec<(u32, u32)>,
    /// Index of the oldest one when the buffer is full.
    oldest: usize,
}

/// All values are equal, so that an index from a file, which has no recent batches, equals the one that was written.
impl PartialEq for RecentBatches {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RecentBatches {}

impl RecentBatches {
    pub(super) fn push(&mut self, relative_offset: u32, position: u32) {
        let start = (relative_offset, position);
        if self.starts.len() < KEPT {
            self.starts.push(start);
        } else if let Some(oldest) = self.starts.get_mut(self.oldest) {
            *oldest = start;
            self.oldest = (self.oldest + 1) % KEPT;
        }
    }

    /// Returns the relative offset and the position of the last unit that starts at or before an offset; `None` if it is not known.
    pub(super) fn start_for(&self, relative_offset: u32) -> Option<(u32, u32)> {
        let (younger, older) = self.starts.split_at(self.oldest);
        let is_before = |(offset, _): &(u32, u32)| *offset <= relative_offset;
        let half = if younger.first().is_some_and(is_before) {
            younger
        } else {
            older
        };
        let last = half.partition_point(is_before).checked_sub(1)?;
        half.get(last).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position_for(recent: &RecentBatches, offset: u32) -> Option<u32> {
        recent.start_for(offset).map(|(_, position)| position)
    }

    #[test]
    fn only_the_last_batches_are_known() {
        let mut recent = RecentBatches::default();
        assert_eq!(position_for(&recent, 9), None);
        for batch in 0..200 {
            recent.push(batch * 10, batch * 1_000);
            assert_eq!(position_for(&recent, u32::MAX), Some(batch * 1_000));
        }
        assert_eq!(position_for(&recent, 1_989), Some(198_000));
        assert_eq!(position_for(&recent, 1_990), Some(199_000));
        assert_eq!(position_for(&recent, 1_279), Some(127_000));
        assert_eq!(position_for(&recent, 1_280), Some(128_000));
        assert_eq!(position_for(&recent, 720), Some(72_000));
        assert_eq!(position_for(&recent, 719), None);
    }
}
