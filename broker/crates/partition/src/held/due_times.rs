//! Finds the due times of held records by their ids, which are offsets of their HOLD frames.

use std::ops::Range;

use storage::{
    frame::HoldFrame,
    log::Log,
    units::{DueTime, Offset, ScheduleId},
};

use super::{HeldError, HeldRecords};

/// The most records that are looked up under one lock of the partition.
const RECORDS_PER_LOCK: usize = 1_000;

impl HeldRecords {
    /// Returns the records sorted by id, without repetitions, each with its due time: the current one if it is in memory, else the one in
    /// its HOLD. The due time is `None` if the record was never held or is gone from the log. Blocks on the disk.
    pub fn due_times(
        &self,
        ids: &[ScheduleId],
    ) -> Result<Vec<(ScheduleId, Option<DueTime>)>, HeldError> {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids.dedup();
        let mut reader = HoldReader::new(&self.log);
        let mut records = Vec::with_capacity(ids.len());
        for ids in ids.chunks(RECORDS_PER_LOCK) {
            for (id, known) in ids.iter().zip(self.known_due_times(ids)) {
                let due = match known {
                    None => reader.due(*id)?,
                    known => known,
                };
                records.push((*id, due));
            }
        }
        Ok(records)
    }
}

/// Reads HOLD frames. It keeps the last frame, since lookups come sorted by offset.
#[derive(Debug)]
struct HoldReader<'a> {
    log: &'a Log,
    /// The offsets of the last frame, and the frame itself if it is a HOLD.
    last: (Range<i64>, Option<HoldFrame>),
}

impl<'a> HoldReader<'a> {
    fn new(log: &'a Log) -> Self {
        Self {
            log,
            last: (0..0, None),
        }
    }

    /// Returns a record's due time in its HOLD.
    fn due(&mut self, id: ScheduleId) -> Result<Option<DueTime>, HeldError> {
        if !self.last.0.contains(&id.0) {
            self.last = self.read(Offset(id.0))?;
        }
        let due = self.last.1.as_ref().and_then(|hold| {
            let at = hold.entries.binary_search_by_key(&id, |entry| entry.id);
            at.ok().and_then(|at| hold.entries.get(at))
        });
        Ok(due.map(|entry| entry.due))
    }

    /// Reads the frame that covers an offset.
    fn read(&self, at: Offset) -> Result<(Range<i64>, Option<HoldFrame>), HeldError> {
        let Some(frame) = self.log.batch_at(at)? else {
            return Ok((0..0, None));
        };
        let hold = HoldFrame::parse(&frame).map_err(|e| HeldError::Frame(at, e))?;
        let offsets = frame.header.base_offset..frame.header.last_offset() + 1;
        Ok((offsets, hold))
    }
}
