//! Finds the due times of held records by their ids, which are offsets of their HOLD frames.

use std::ops::Range;

use common::units::{DueTime, Offset, ScheduleId};
use storage::{
    frame::HoldFrame,
    log::{StoredFrame, StoredHold},
};

use super::{HeldError, HeldRecords};

/// The most records that are looked up under one lock of the partition.
const RECORDS_PER_LOCK: usize = 1_000;
/// The lookup of a single entry costs about as much as reading so many bytes of a whole frame.
const BYTES_PER_LOOKUP: usize = 16 << 10;

impl HeldRecords {
    /// Returns the records sorted by id, without repetitions, each with its due time: the current one if it was moved, else the one in
    /// its HOLD. The due time is `None` if the record was never held or is gone from the log. Blocks on the disk.
    pub fn due_times(
        &self,
        ids: &[ScheduleId],
    ) -> Result<Vec<(ScheduleId, Option<DueTime>)>, HeldError> {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids.dedup();
        let mut reader = HoldReader {
            held: self,
            ids: &ids,
            offsets: 0..0,
            frame: ReadFrame::Whole(None),
        };
        let mut records = Vec::with_capacity(ids.len());
        for ids in ids.chunks(RECORDS_PER_LOCK) {
            for (id, known) in ids.iter().zip(self.known_due_times(ids)?) {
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

/// The frame that a [`HoldReader`] has found last.
#[derive(Debug)]
enum ReadFrame {
    /// The frame is verified; `None` if it is no HOLD.
    Whole(Option<HoldFrame>),
    /// Only single entries of the HOLD are read, which its checksum cannot verify.
    Entries(Box<StoredHold>),
}

/// Reads HOLD frames. It keeps the last frame, since lookups come sorted by offset.
#[derive(Debug)]
struct HoldReader<'a> {
    held: &'a HeldRecords,
    /// All ids that are looked up, sorted.
    ids: &'a [ScheduleId],
    /// The offsets of `frame`.
    offsets: Range<i64>,
    frame: ReadFrame,
}

impl HoldReader<'_> {
    /// Returns a record's due time in its HOLD.
    fn due(&mut self, id: ScheduleId) -> Result<Option<DueTime>, HeldError> {
        if !self.offsets.contains(&id.0) {
            self.open(Offset(id.0))?;
        }
        match &mut self.frame {
            ReadFrame::Whole(hold) => Ok(hold.as_ref().and_then(|hold| {
                let at = hold.entries.binary_search_by_key(&id, |entry| entry.id);
                Some(hold.entries.get(at.ok()?)?.due)
            })),
            ReadFrame::Entries(hold) => {
                let due = hold.entry_by_id(id).ok().flatten().map(|entry| entry.due);
                // A timer with this due time verifies the entry. Without one, the record is settled or its entry is damaged.
                let timer = self.held.locate_any(id, due).ok().flatten();
                if timer.is_some_and(|timer| Some(timer.key.due) == due) {
                    return Ok(due);
                }
                self.read_whole(Offset(id.0))?;
                self.due(id)
            }
        }
    }

    /// Finds the frame that has an offset. Reads all of it, unless it is a large HOLD of which few records are wanted.
    fn open(&mut self, at: Offset) -> Result<(), HeldError> {
        let frame = self.held.log.frame_at(at)?;
        if let Some(frame) = frame.filter(|frame| self.wants_few_of(frame)) {
            let offsets = offsets_of(&frame);
            if let Ok(Some(hold)) = StoredHold::open(frame) {
                self.offsets = offsets;
                self.frame = ReadFrame::Entries(Box::new(hold));
                return Ok(());
            }
        }
        self.read_whole(at)
    }

    fn wants_few_of(&self, frame: &StoredFrame) -> bool {
        let offsets = offsets_of(frame);
        let count_below = |offset: i64| self.ids.partition_point(|id| id.0 < offset);
        let wanted = count_below(offsets.end) - count_below(offsets.start);
        wanted * BYTES_PER_LOOKUP < frame.body_len()
    }

    /// Reads and verifies the frame that has an offset.
    fn read_whole(&mut self, at: Offset) -> Result<(), HeldError> {
        self.offsets = at.0..at.0.saturating_add(1);
        self.frame = ReadFrame::Whole(None);
        if let Some(frame) = self.held.log.batch_at(at)? {
            self.offsets = frame.header.base_offset..frame.header.last_offset() + 1;
            self.frame =
                ReadFrame::Whole(HoldFrame::parse(&frame).map_err(|e| HeldError::Frame(at, e))?);
        }
        Ok(())
    }
}

fn offsets_of(frame: &StoredFrame) -> Range<i64> {
    frame.header.base_offset..frame.header.last_offset() + 1
}
