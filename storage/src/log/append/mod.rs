//! Appends units. Each is written completely or not at all.

pub(super) mod sequence_gaps;
pub(super) mod times;

use std::{
    io::{self, IoSlice},
    sync::atomic::Ordering::Relaxed,
};

use common::units::{LeaderEpoch, Offset};

use self::times::AppendMark;
use super::{
    commit::tail_copies::CopiedBytes,
    config::{FlushPolicy, LogConfig},
    error::AppendError,
    log::{Log, Writer},
    replication::role::Role,
    segment::preallocation::Preallocation,
    state::producers::Verdict,
    unit::{Appended, Origin, Unit},
};
use crate::{
    batch::{BatchHeader, HEADER_LEN},
    disk::is_of_place,
};

/// What the caller knows of a unit that it appends.
#[derive(Clone, Copy, Debug, Default)]
pub struct Noted<'a> {
    /// Ranges of the last frame's body that the log already has. The journal refers to them instead of writing them again.
    pub copied: &'a [CopiedBytes],
    /// The earliest timestamp of the unit's records, or an earlier one; `None` if it is not known.
    pub oldest: Option<i64>,
}

impl Log {
    /// Appends a unit that needs no checks beyond those for idempotent producers.
    pub fn append(
        &self,
        unit: Unit,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Appended, AppendError> {
        self.append_produced(unit, Noted::default(), epoch, now_ms, Origin::CLIENT)
    }

    /// Appends a unit, checked as its origin demands.
    pub fn append_produced(
        &self,
        mut unit: Unit,
        noted: Noted<'_>,
        epoch: LeaderEpoch,
        now_ms: i64,
        origin: Origin,
    ) -> Result<Appended, AppendError> {
        let mut writer = self.writer();
        let config = *self.config.read();
        writer.check_open()?;
        writer.check_epoch(epoch, Role::Leader)?;
        let Some(first) = unit.frames.first() else {
            return Err(AppendError::Io(io::ErrorKind::InvalidInput.into()));
        };
        let count = i64::from(first.header.last_offset_delta) + 1;
        if let Verdict::Duplicate {
            base_offset,
            next_offset,
            timestamp,
        } = writer.validate(&first.header, origin)?
        {
            return Ok(Appended::Duplicate {
                base_offset,
                next_offset,
                timestamp,
            });
        }
        let base = writer.state.log_end;
        let len = unit.len_bytes() as u64;
        let last = base.plus(count - 1);
        let is_due = writer.is_segment_old(now_ms, &config);
        let written = self
            .roll_if_due(&mut writer, len, last, &config, (is_due, now_ms))
            .and_then(|()| self.write(&mut writer, &mut unit, len, epoch, &config));
        self.log_disk_full(&mut writer, &written);
        let position = written?;
        if let Some(first) = unit.frames.first() {
            self.note_epoch(&writer, &first.header);
        }
        writer.apply(&unit, noted.oldest, &config, now_ms);
        if self.extent.receiver_count() > 0 {
            writer.uncommitted.add(&unit, base, last.plus(1));
        }
        if config.flush_policy != FlushPolicy::Os {
            let active = writer.active.first_offset;
            let body_len = unit.frames.last().map_or(0, |last| last.body.len());
            let body_at = position + len - body_len as u64;
            writer.copies.note(active, body_at, noted.copied);
        }
        self.note_append(
            &mut writer,
            &[AppendMark {
                offset: base,
                ms: now_ms,
            }],
            len,
            now_ms,
        );
        if self.expects_message_ids() {
            let (mark, log_start) = (writer.append_times.last(), writer.log_start);
            for frame in &unit.frames {
                writer.append_times.observe_ids(
                    self.files(),
                    mark,
                    frame.header.max_timestamp,
                    now_ms,
                    log_start,
                );
            }
        }
        let mark = writer.end();
        tracing::debug!(log = %self.dir.display(), offset = base.0, log_end = writer.state.log_end.0, bytes = len, epoch = epoch.0, "appended");
        let appended = Appended::New {
            base_offset: base,
            next_offset: writer.state.log_end,
            log_start: writer.log_start,
        };
        let (policy, is_committed) = writer.progress.append(mark, count, &config);
        if is_committed {
            self.commit(&mut writer, mark);
        } else {
            self.publish(&mut writer);
        }
        self.unlock_and_request_sync(writer, policy);
        Ok(appended)
    }

    /// Notes the times and the size in bytes of an append.
    pub(super) fn note_append(
        &self,
        writer: &mut Writer,
        marks: &[AppendMark],
        len: u64,
        now_ms: i64,
    ) {
        self.uncheckpointed.fetch_add(len, Relaxed);
        let log_start = writer.log_start;
        for mark in marks {
            let times = &mut writer.append_times;
            times.observe(self.files(), mark.offset, mark.ms, log_start);
        }
        writer.active_since_ms.get_or_insert(now_ms);
    }

    /// Logs once that the disk is full, and once that it has space again, but not each refused append.
    pub(super) fn log_disk_full(&self, writer: &mut Writer, written: &Result<u64, AppendError>) {
        let full = matches!(written, Err(AppendError::StorageFull));
        if full && !writer.disk_full {
            tracing::error!(log = %self.dir.display(), "no space left on the disk: appends are refused until there is");
        }
        if written.is_ok() && writer.disk_full {
            tracing::info!(log = %self.dir.display(), "the disk has space again: appends are accepted");
        }
        writer.disk_full = full;
    }

    /// Sets offsets and leader epoch of all frames and writes them. Returns their position.
    fn write(
        &self,
        writer: &mut Writer,
        unit: &mut Unit,
        len: u64,
        epoch: LeaderEpoch,
        config: &LogConfig,
    ) -> Result<u64, AppendError> {
        let mut headers: Vec<[u8; HEADER_LEN]> = Vec::with_capacity(unit.frames.len());
        for frame in &mut unit.frames {
            frame.header.base_offset = writer.state.log_end.0;
            frame.header.leader_epoch = epoch.0;
            headers.push(frame.header.encode());
        }
        let mut slices: Vec<IoSlice<'_>> = headers
            .iter()
            .zip(&unit.frames)
            .flat_map(|(header, frame)| [IoSlice::new(header), IoSlice::new(&frame.body)])
            .filter(|slice| !slice.is_empty())
            .collect();
        self.write_at_end(writer, &mut slices, len, config)
    }

    /// Writes slices of `len` bytes at the end of the active segment with one call. Returns their position. If that fails, the file ends where it
    /// did before.
    pub(super) fn write_at_end(
        &self,
        writer: &mut Writer,
        slices: &mut Vec<IoSlice<'_>>,
        len: u64,
        config: &LogConfig,
    ) -> Result<u64, AppendError> {
        let Writer {
            active,
            preallocation,
            ..
        } = writer;
        preallocation.extend(active, len, u64::from(config.segment_bytes));
        let position = active.index.read().size;
        if config.flush_policy == FlushPolicy::Os {
            preallocation.add_zeros(slices, position + len);
        }
        if let Err(cause) = active.file.write_all_at(slices, position) {
            writer.preallocation = Preallocation::default();
            if let Err(cause) = writer.active.file.set_len(position) {
                // Recovery would read the part of the unit that was written.
                self.poison(writer, format!("cutting a failed append: {cause}"));
                return Err(AppendError::Poisoned);
            }
            return Err(self.write_failed(writer, cause));
        }
        Ok(position)
    }

    /// Returns the error of a write that has changed nothing. A replica whose disk is at fault gives up, so that another one leads.
    pub(super) fn write_failed(&self, writer: &mut Writer, cause: io::Error) -> AppendError {
        use io::ErrorKind::{NotFound, QuotaExceeded, ReadOnlyFilesystem, StorageFull, WriteZero};
        let is_fault = is_of_place(&cause) || matches!(cause.kind(), NotFound | ReadOnlyFilesystem);
        if matches!(cause.kind(), StorageFull | QuotaExceeded | WriteZero) {
            AppendError::StorageFull
        } else if is_fault && writer.epoch.is_some() {
            self.poison(writer, format!("writing a segment: {cause}"));
            AppendError::Poisoned
        } else {
            AppendError::Io(cause)
        }
    }
}

impl Writer {
    /// Checks whether a unit can be appended, by the header of its first frame.
    fn validate(&mut self, header: &BatchHeader, origin: Origin) -> Result<Verdict, AppendError> {
        let producers = &self.state.producers;
        let verdict = producers.validate(header, origin, self.deleted_to > Offset(0));
        if matches!(origin, Origin::Client { .. }) {
            self.sequence_gaps.check(producers, header, &verdict)?;
        }
        verdict
    }

    /// Applies a unit that was written to the active segment.
    fn apply(&mut self, unit: &Unit, oldest: Option<i64>, config: &LogConfig, now_ms: i64) {
        let Some(first) = unit.frames.first() else {
            return;
        };
        self.state.apply(
            unit.frames.iter().map(|frame| (&frame.header, oldest)),
            &first.body,
            &mut self.active.index.write(),
            config.index_interval_bytes,
            now_ms,
        );
    }
}
