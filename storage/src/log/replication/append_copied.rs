//! Appends units as the leader has them.

use std::io::{self, IoSlice};

use bytes::Bytes;
use common::units::{LeaderEpoch, Offset};

use super::{description::LogDescription, role::Role};
use crate::{
    batch::{BatchHeader, BatchView},
    frame::HoldFrame,
    log::{
        append::times::{AppendMark, appended_by, mark_of, produced_by},
        compaction::removed_offsets,
        error::AppendError,
        log::{Log, Writer},
        offsets::{Committed, Offsets},
        recovery::oldest_of,
        segment::scan::{ScanItem, ScanStop, Scanner},
    },
};

impl Log {
    /// Appends units that [`Log::read_for_replica`] has returned on the leader, with their offsets and leader epochs, in one write. `epoch` is the
    /// epoch in which this node follows. If the units can have message ids, [`Log::has_message_ids`] must be called before.
    /// If `leader` has no append times, the units count as appended now.
    ///
    /// # Errors
    /// [`AppendError::Unfit`] if the units do not begin at the log end, if one is damaged or incomplete, or if one has a later epoch than
    /// `epoch`. Then nothing was appended.
    pub fn append_copied(
        &self,
        bytes: Bytes,
        leader: &LogDescription,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Offsets, AppendError> {
        let mut writer = self.writer();
        writer.check_open()?;
        writer.check_epoch(epoch, Role::Follower)?;
        let base = writer.state.log_end;
        let latest = writer.state.epochs.latest();
        let CopiedUnits { units, parts } = CopiedUnits::read(bytes, base, latest, epoch)?;
        let Some(end) = units.last().and_then(end_of) else {
            return Ok(self.offsets());
        };
        let config = *self.config.read();
        let mut slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
        let len = slices.iter().map(|slice| slice.len() as u64).sum();
        let times = leader.append_times.as_slice();
        let first_ms = appended_by(times, base, now_ms);
        let is_old = || writer.is_segment_old(first_ms, &config);
        let is_due = leader.begins_segment.unwrap_or_else(is_old);
        let written = self
            .roll_if_due(&mut writer, len, end.plus(-1), &config, (is_due, now_ms))
            .and_then(|()| self.write_at_end(&mut writer, &mut slices, len, &config));
        self.log_disk_full(&mut writer, &written);
        written?;
        let mut committed = None;
        let mut policy = config.flush_policy;
        for unit in &units {
            let appended_ms = produced_by(times, &unit.frames, now_ms);
            if let Some(first) = unit.frames.first() {
                self.note_epoch(&writer, &first.header);
            }
            writer.apply_copied(unit, config.index_interval_bytes, appended_ms);
            let mark = writer.end();
            let count = unit
                .frames
                .first()
                .map_or(0, |f| f.header.last_offset_delta)
                + 1;
            let (needed, is_committed) = writer.progress.append(mark, count.into(), &config);
            policy = needed;
            committed = is_committed.then_some(mark).or(committed);
        }
        // The leader's compaction may have removed the last batches of an expired producer. Its next sequence must not be compared with earlier ones.
        let expiration_ms = config.producer_id_expiration_ms;
        if now_ms.saturating_sub(first_ms) >= expiration_ms {
            writer.state.producers.expire(now_ms, expiration_ms);
        }
        let now = [AppendMark {
            offset: base,
            ms: now_ms,
        }];
        let times = if times.is_empty() { &now } else { times };
        // After a start, the time is that of the segment's file, which can be later than these units.
        writer.active_since_ms = writer.active_since_ms.into_iter().chain([first_ms]).min();
        self.note_append(&mut writer, times, len, now_ms);
        writer.append_times.copied_at(now_ms);
        if self.expects_message_ids() {
            let log_start = writer.log_start;
            for frame in units.iter().flat_map(|unit| &unit.frames) {
                let offset = Offset(frame.header.base_offset);
                let (mark, appended_ms) =
                    (mark_of(times, offset), appended_by(times, offset, now_ms));
                writer.append_times.observe_ids(
                    self.files(),
                    mark,
                    frame.header.max_timestamp,
                    appended_ms,
                    log_start,
                );
            }
        }
        match committed {
            Some(mark) => self.commit(&mut writer, mark),
            None => self.publish(&mut writer),
        }
        self.request_sync(&mut writer, policy);
        Ok(self.offsets())
    }

    /// Closes the active segment, unless it is empty. The next one counts as created at this time.
    pub fn begin_segment(&self, created_ms: i64) -> Result<(), AppendError> {
        let (mut writer, config) = (self.writer(), *self.config.read());
        writer.check_open()?;
        let end = writer.state.log_end;
        self.roll_if_due(&mut writer, 0, end, &config, (true, created_ms))
    }
}

impl Writer {
    fn apply_copied(&mut self, unit: &ScanItem, index_interval_bytes: u32, appended_ms: i64) {
        let first_body = unit.frames.first().map(BatchView::records);
        self.state.apply(
            unit.frames.iter().map(|f| (&f.header, oldest_of(f))),
            &first_body.unwrap_or_default(),
            &mut self.active.index.write(),
            index_interval_bytes,
            appended_ms,
        );
    }

    /// Returns the end of the log, and its position.
    pub(crate) fn end(&self) -> Committed {
        Committed {
            high_watermark: self.state.log_end,
            visible_end: self.state.visible_end,
            segment: self.active.first_offset,
            position: self.active.index.read().size,
        }
    }
}

fn end_of(unit: &ScanItem) -> Option<Offset> {
    let first = unit.frames.first()?;
    Some(Offset(first.header.last_offset() + 1))
}

/// Units of the leader that were verified.
pub(super) struct CopiedUnits {
    pub(super) units: Vec<ScanItem>,
    /// All their bytes.
    parts: Vec<Bytes>,
}

impl CopiedUnits {
    /// Reads the units that follow `log_end`, whose epochs are from `latest` to `epoch`.
    pub(super) fn read(
        mut bytes: Bytes,
        log_end: Offset,
        latest: LeaderEpoch,
        epoch: LeaderEpoch,
    ) -> Result<Self, AppendError> {
        let mut units = Vec::new();
        let mut parts = Vec::new();
        let mut expected = log_end;
        if let Some((rest, len)) = rest_of_removed(&bytes, log_end)? {
            expected = Offset(rest.header.last_offset() + 1);
            parts.push(rest.bytes.clone());
            units.push(ScanItem {
                position: 0,
                frames: vec![rest],
            });
            bytes = bytes.slice(len..);
        }
        if !bytes.is_empty() {
            parts.push(bytes.clone());
        }
        let mut scanner = Scanner::of_bytes(bytes, expected);
        while let Some(unit) = scanner.next_unit() {
            units.push(unit.map_err(unfit)?);
        }
        let mut before = latest;
        for header in units.iter().flat_map(|u| &u.frames).map(|f| &f.header) {
            let this = LeaderEpoch(header.leader_epoch);
            if this < before || this > epoch {
                let why = format!(
                    "leader epoch {this} at offset {}, where {before} to {epoch} can follow",
                    header.base_offset
                );
                return Err(AppendError::Unfit(why));
            }
            before = this;
        }
        Ok(Self { units, parts })
    }
}

/// Returns a frame without records for the rest of a unit in which the log ends, and the length of the unit. `None` if the first unit begins at the log
/// end.
///
/// Only compaction splits units. It merges removed offsets into one frame, and a replica can end within them. Or it removes the last records of a unit, and
/// the next leader still has them. For each of them there is a later record with the same key.
fn rest_of_removed(
    bytes: &Bytes,
    log_end: Offset,
) -> Result<Option<(BatchView, usize)>, AppendError> {
    let Ok(header) = BatchHeader::parse(bytes) else {
        return Ok(None);
    };
    let base = Offset(header.base_offset);
    if base >= log_end {
        return Ok(None);
    }
    let misplaced = || AppendError::Unfit(format!("offset {base} where {log_end} follows"));
    let mut scanner = Scanner::of_bytes(bytes.clone(), base);
    let unit = scanner.next_unit().ok_or_else(misplaced)?;
    let unit = unit.map_err(unfit)?;
    let is_removed = |first: &BatchView| {
        let hold = HoldFrame::parse(first);
        let is_empty = hold.is_ok_and(|hold| hold.is_some_and(|hold| hold.entries.is_empty()));
        is_empty && !header.has_producer_id()
    };
    let can_be_split =
        |first: &BatchView| !header.is_hidden() && !header.is_control() || is_removed(first);
    let has_more = header.last_offset() >= log_end.0;
    if !has_more || !unit.frames.first().is_some_and(can_be_split) {
        return Err(misplaced());
    }
    let rest = removed_offsets(log_end.0, header.last_offset(), header.leader_epoch)?;
    let len = usize::try_from(scanner.position()).map_err(io::Error::other)?;
    Ok(Some((rest, len)))
}

fn unfit(stop: ScanStop) -> AppendError {
    match stop {
        ScanStop::Bad(why) => AppendError::Unfit(why),
        ScanStop::Io(cause) => AppendError::Io(cause),
    }
}
