//! The ends of units that a replica has found at its start, and that other replicas may lack.

use std::collections::VecDeque;

use common::units::Offset;

use crate::log::{
    config::LogConfig,
    offsets::Committed,
    recovery::checkpoint_file::Checkpoint,
    segment::{SEGMENT_HEADER_LEN, index::SegmentIndex},
    state::LogState,
};

/// The end of what is known to be committed, and the ends of units behind it.
#[derive(Debug)]
pub(crate) struct UnitEnds {
    committed: Committed,
    ends: VecDeque<Committed>,
    /// Units that end closer to each other have one entry.
    distance_bytes: u64,
}

impl UnitEnds {
    /// Begins at the checkpoint. Without one, a long log is read, and not each unit gets an entry.
    pub(crate) fn behind(
        checkpoint: Option<&Checkpoint>,
        first_kept: Offset,
        log_start: Offset,
        config: &LogConfig,
    ) -> Self {
        let committed = checkpoint.map_or(
            Committed {
                high_watermark: first_kept,
                visible_end: log_start,
                segment: first_kept,
                position: SEGMENT_HEADER_LEN as u64,
            },
            |at| Committed {
                high_watermark: Offset(at.log_end),
                visible_end: Offset(at.visible_end).max(log_start),
                segment: Offset(at.segment),
                position: at.position,
            },
        );
        let distance_bytes = match checkpoint {
            Some(_) => 0,
            None => config.index_interval_bytes.into(),
        };
        Self {
            committed,
            ends: VecDeque::new(),
            distance_bytes,
        }
    }

    /// Adds the unit at the end of a log and of the segment with this index.
    pub(crate) fn add(&mut self, state: &LogState, index: &SegmentIndex) {
        let end = Committed {
            high_watermark: state.log_end,
            visible_end: state.visible_end,
            segment: index.first_offset,
            position: index.size,
        };
        let before = self.ends.len().checked_sub(2);
        let before = before.and_then(|at| self.ends.get(at));
        if before.is_some_and(|before| {
            before.segment == end.segment && end.position - before.position < self.distance_bytes
        }) {
            self.ends.pop_back();
        }
        self.ends.push_back(end);
    }

    /// Returns the end of what is committed, if that is `high_watermark` or more, and the ends of units behind it.
    pub(crate) fn split_at(mut self, high_watermark: Offset) -> (Committed, VecDeque<Committed>) {
        while let Some(end) = self.ends.front()
            && end.high_watermark <= high_watermark
        {
            self.committed = *end;
            self.ends.pop_front();
        }
        let committed = Committed {
            // Deleted records were committed, even if the entry of their unit ends behind the log start.
            high_watermark: self.committed.high_watermark.max(high_watermark),
            ..self.committed
        };
        (committed, self.ends)
    }
}
