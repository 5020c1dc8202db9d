//! Removes the end of a log after a change of leader, if the new leader does not have it.
//!
//! The removed bytes can still be in the journal of the node, and the next start writes them back to the segment that it names by its first
//! offset. So it must not find that segment:
//! - A start passes over segments that were rewritten. The truncated segment is synced and then marked as one, before it gets shorter.
//! - The next append begins a new segment. If the journal can have tails of a removed one with the same name, it is marked from the beginning.
//!
//! The journal takes no tails of marked segments, so the log begins another segment as soon as it can.
//!
//! Each step is durable before the next one. After a crash the log has its old end, the new one, or one between them, and the replica compares it
//! with the leader's log again.

use std::{
    io::{self, IoSlice},
    sync::Arc,
};

use common::units::Offset;
use thiserror::Error;

use super::{read::find_unit, role::Role};
use crate::log::{
    commit::sync_error,
    error::{AppendError, OpenError, ReadError, io_at},
    log::{Log, LogOptions, Writer},
    offsets::{Committed, Offsets},
    recovery::{self, Recovered, RecoveryReport, Start, checkpoint_file, open::Opened},
    retention::{self, log_start::LogStart},
    segment::{SegmentHeader, files::SegmentFile, open::Segment},
};

/// Why a log was not truncated.
#[derive(Debug, Error)]
pub enum TruncateError {
    /// The offset is committed, or the log ends before it.
    #[error("offset {to} is outside {high_watermark}..={log_end}")]
    OutOfRange {
        /// The offset.
        to: Offset,
        /// Everything below is committed.
        high_watermark: Offset,
        /// One past the last offset of the log.
        log_end: Offset,
    },
    /// This node leads, or the log takes no appends.
    #[error(transparent)]
    Refused(#[from] AppendError),
    /// The log could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A step failed, and the log is poisoned. It has to be opened again.
    #[error("truncating: {0}")]
    Io(#[from] io::Error),
    /// The remaining records could not be read, and the log is poisoned. It has to be opened again.
    #[error(transparent)]
    Open(#[from] OpenError),
}

/// Where a log is cut.
struct Cut {
    /// Index of the last segment that is left.
    segment: usize,
    /// The new end of that segment.
    position: u64,
    /// The new log end.
    log_end: Offset,
    /// The segment loses a part.
    is_shorter: bool,
}

impl Log {
    /// Removes the units from `to` on. If `to` is inside a unit, all of it is removed. The high watermark stays where it is until
    /// [`Log::limit_commit`] moves it. Blocks on the disk.
    ///
    /// # Errors
    /// [`TruncateError::OutOfRange`] if a committed unit would be removed.
    pub fn truncate(&self, to: Offset, now_ms: i64) -> Result<Offsets, TruncateError> {
        let _one = self.checkpointing.lock();
        let _no_sync = self.round.lock();
        let mut writer = self.writer_between_syncs();
        writer.check_open()?;
        if let Some((current, Role::Leader)) = writer.epoch {
            return Err(AppendError::Fenced { current }.into());
        }
        let log_end = writer.state.log_end;
        let high_watermark = self.committed().high_watermark;
        let out_of_range = TruncateError::OutOfRange {
            to,
            high_watermark,
            log_end,
        };
        if to < high_watermark || to > log_end {
            return Err(out_of_range);
        }
        if to == log_end {
            return Ok(self.offsets());
        }
        let segments = Arc::clone(&self.segments.read());
        let cut = find_cut(&segments, to)?;
        if cut.log_end < high_watermark {
            return Err(out_of_range);
        }
        let removed = segments.get(cut.segment..).unwrap_or_default();
        // Nothing depends on the copy, and the truncation may be what makes room for it.
        if let Err(cause) = self.keep_truncated(removed, cut.position, cut.log_end, now_ms) {
            tracing::warn!(log = %self.dir.display(), %cause, "the records that a truncation removes cannot be kept");
        }
        let truncated = self
            .cut_files(&mut writer, &segments, &cut)
            .map_err(TruncateError::from)
            .and_then(|()| self.read_again(&mut writer, &segments, &cut, now_ms));
        if let Err(cause) = truncated {
            self.poison(&mut writer, format!("truncating to offset {to}: {cause}"));
            return Err(cause);
        }
        self.message_ids.truncated(cut.log_end);
        self.publish(&mut writer);
        tracing::debug!(log = %self.dir.display(), from = log_end.0, to = cut.log_end.0, "log truncated");
        Ok(self.offsets())
    }

    /// Removes segments, and the end of the last one that is left.
    fn cut_files(
        &self,
        writer: &mut Writer,
        segments: &[Arc<Segment>],
        cut: &Cut,
    ) -> io::Result<()> {
        writer.release_preallocated()?;
        let (kept, removed) = segments.split_at(cut.segment + 1);
        let Some(last) = kept.last() else {
            return Ok(());
        };
        let folder = self.dir.join("segments");
        // From the end on, since the log must not have a gap after a crash.
        for segment in removed.iter().rev() {
            self.disk.remove_file(&segment.path)?;
            self.disk.sync_dir(&folder)?;
            retention::remove_index(&*self.disk, &self.dir, segment.first_offset)?;
        }
        if !cut.is_shorter {
            return Ok(());
        }
        let sync = || {
            let synced = self.sync_segment(last);
            synced.map_err(|cause| io::Error::other(sync_error(last, &cause)))
        };
        sync()?;
        let header = SegmentHeader {
            rewritten: last.rewritten.saturating_add(1),
            ..self.header_of(last)
        };
        last.file
            .write_all_at(&mut [IoSlice::new(&header.encode())], 0)?;
        sync()?;
        last.file.set_len(cut.position)?;
        sync()
    }

    /// Derives the state of the log from what is left, beginning at the last checkpoint.
    fn read_again(
        &self,
        writer: &mut Writer,
        segments: &[Arc<Segment>],
        cut: &Cut,
        now_ms: i64,
    ) -> Result<(), TruncateError> {
        let options = self.options(now_ms);
        let kept = segments.get(..=cut.segment).unwrap_or_default();
        let files: io::Result<Vec<_>> = kept.iter().map(|s| self.file_of(s)).collect();
        let mut files = files?;
        if let Some(last) = files.last_mut().filter(|_| cut.is_shorter) {
            last.header.rewritten += 1;
        }
        let committed = self.committed();
        let (mut recovered, from) = recover_end(&options, &files, writer)?;
        recovered
            .segments
            .splice(0..0, kept.iter().take(from).cloned());
        let is_kept = |s: &&Arc<Segment>| kept.iter().take(from).any(|kept| Arc::ptr_eq(kept, s));
        let unindexed = writer.unindexed.iter().filter(is_kept);
        recovered.unindexed.extend(unindexed.cloned());
        let mut opened = Opened::of(recovered, &options, committed.high_watermark);
        if opened.writer.state.log_end != cut.log_end {
            let why = format!("the log ends at {}", opened.writer.state.log_end);
            return Err(io::Error::other(why).into());
        }
        opened.writer.epoch = writer.epoch;
        opened.writer.deleted_files = std::mem::take(&mut writer.deleted_files);
        opened.writer.disk_full = writer.disk_full;
        opened.writer.progress.continue_requests(&writer.progress);
        let last = opened.writer.active.first_offset;
        if last < committed.segment {
            // The high watermark was at the beginning of a removed segment.
            let end = opened.writer.end();
            *self.committed.write() = Committed {
                visible_end: committed.visible_end,
                ..end
            };
        }
        *self.segments.write() = Arc::new(opened.segments);
        *writer = opened.writer;
        Ok(())
    }

    /// Returns the options to open the log again.
    pub(super) fn options(&self, now_ms: i64) -> LogOptions {
        LogOptions {
            dir: self.dir.clone(),
            topic_id: self.topic_id,
            partition: self.partition,
            config: *self.config.read(),
            disk: Arc::clone(&self.disk),
            syncer: self.syncer.clone(),
            now_ms,
        }
    }

    fn file_of(&self, segment: &Segment) -> io::Result<SegmentFile> {
        Ok(SegmentFile {
            header: self.header_of(segment),
            path: segment.path.clone(),
            file: Arc::clone(&segment.file),
            len: segment.file.len()?,
        })
    }

    fn header_of(&self, segment: &Segment) -> SegmentHeader {
        SegmentHeader {
            first_offset: segment.first_offset,
            created_ms: segment.created_ms,
            topic_id: self.topic_id,
            partition: self.partition,
            rewritten: segment.rewritten,
        }
    }
}

/// Returns where to cut so that no unit from `to` on is left.
fn find_cut(segments: &[Arc<Segment>], to: Offset) -> Result<Cut, ReadError> {
    let after = segments.partition_point(|s| s.first_offset < to);
    let at = after.saturating_sub(1);
    let last = segments.get(at);
    let Some(last) = last else {
        return Err(io::Error::from(io::ErrorKind::NotFound).into());
    };
    let (size, next_offset) = {
        let index = last.index.read();
        (index.size, index.next_offset)
    };
    let unit = find_unit(last, to, size)?;
    let (position, log_end) = unit.map_or((size, next_offset), |unit| (unit.position, unit.first));
    Ok(Cut {
        segment: at,
        position,
        log_end,
        is_shorter: position < size,
    })
}

/// Recovers the end of a log from its last checkpoint on. Returns it, and the number of segments before it, which did not change.
fn recover_end(
    options: &LogOptions,
    files: &[SegmentFile],
    writer: &Writer,
) -> Result<(Recovered, usize), OpenError> {
    let meta = options.dir.join("meta");
    let checkpoint = checkpoint_file::read(&*options.disk, &meta);
    let found = checkpoint.and_then(|(at, producers)| {
        let from = files
            .iter()
            .position(|file| file.header.first_offset.0 == at.segment)?;
        let start = Start::of_checkpoint(options, files.get(from..)?, at, producers)?;
        Some((from, start))
    });
    if found.is_none() {
        // If the log grows to the size that the checkpoint has, it would seem to fit.
        checkpoint_file::remove(&*options.disk, &meta).map_err(io_at(&meta))?;
    }
    let (from, start) = found.map_or((0, None), |(from, start)| (from, Some(start)));
    let files = files.get(from..).unwrap_or_default();
    let mut report = RecoveryReport::default();
    let begins = LogStart::new(writer.log_start, writer.deleted_to, Offset(0));
    let mut recovered =
        recovery::read_segments(options, files, start, Some(begins), true, &mut report)?;
    recovered.deleted_to = writer.deleted_to;
    Ok((recovered, from))
}
