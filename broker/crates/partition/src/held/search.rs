//! Searches held records in the order of the log, which reads each HOLD frame once. Only matches are looked up in the timers.

use std::ops::{ControlFlow, Range};

use common::units::Offset;
use scheduler::REDIRECTS;
use storage::{
    batch::{BatchHeader, BatchView},
    frame::HoldFrame,
    record::Record,
};

use super::{HeldError, HeldRecords, read::HeldRecord, scan::try_scan};

/// The offset of a frame, and the index of a record in it.
pub type LogPosition = (i64, usize);

/// The caller's part of a search.
pub trait Searcher {
    /// Returns whether the search pauses before the next record.
    fn must_pause(&mut self) -> bool;
    /// Returns whether a record is of interest, if it is still held.
    fn wants(&mut self, record: &Record) -> bool;
    /// Takes the record that was just wanted, which can be that of an ended schedule. Returns false to pause before it.
    fn take(&mut self, held: &HeldRecord) -> bool;
}

impl HeldRecords {
    /// Returns the offsets between which all held records lie.
    pub fn searched_offsets(&self) -> Range<i64> {
        let end = self.offsets().log_end;
        self.lock().oldest_hold().unwrap_or(end).0..end.0
    }

    /// Searches from a position on. Returns where to continue; `None` at the end of the log. Blocks on the disk.
    pub fn search(
        &self,
        from: LogPosition,
        searcher: &mut dyn Searcher,
    ) -> Result<Option<LogPosition>, HeldError> {
        let offsets = self.searched_offsets();
        let (from, mut has_moved) = (from.max((offsets.start, 0)), false);
        let next = try_scan(
            &self.log,
            Offset(from.0),
            &BatchHeader::is_hidden,
            |frame| {
                let paused_at = self.search_frame(frame, from, searcher, &mut has_moved)?;
                Ok(paused_at.map_or(ControlFlow::Continue(()), ControlFlow::Break))
            },
        )
        .map_err(|error| self.read_failed(error))?;
        // The scan may have ended before the copy or the successor of a record.
        Ok(next
            .or((has_moved && self.offsets().log_end.0 > offsets.end).then_some((offsets.end, 0))))
    }

    fn search_frame(
        &self,
        frame: &BatchView,
        from: LogPosition,
        searcher: &mut dyn Searcher,
        has_moved: &mut bool,
    ) -> Result<Option<LogPosition>, HeldError> {
        let at = Offset(frame.header.base_offset);
        let damaged = |error| HeldError::Frame(at, error);
        let Some(hold) = HoldFrame::parse(frame).map_err(damaged)? else {
            return Ok(None);
        };
        let records = hold.entries.iter().zip(hold.records()).enumerate();
        for (index, (entry, record)) in records.skip_while(|(index, _)| (at.0, *index) < from) {
            if searcher.must_pause() {
                return Ok(Some((at.0, index)));
            }
            let record = record.map_err(damaged)?;
            if REDIRECTS.contains(&entry.due)
                || !searcher.wants(&record)
                || self.lock().is_undecided(entry.id)
            {
                continue;
            }
            let Some(timer) = self
                .locate_any(entry.id, Some(entry.due))?
                .filter(|timer| timer.place.hold <= at)
            else {
                *has_moved = true;
                continue;
            };
            if !searcher.take(&HeldRecord {
                id: entry.id,
                due: timer.key.due,
                created: entry.created,
                record,
            }) {
                return Ok(Some((at.0, index)));
            }
        }
        Ok(None)
    }
}
