//! Closes the active segment and creates the next one.

use std::{
    io::{self, IoSlice},
    sync::Arc,
};

use common::{blocking, units::Offset};
use parking_lot::{Mutex, RwLock};

use super::{SEGMENT_HEADER_LEN, SegmentHeader, file_name, index::SegmentIndex, open::Segment};
use crate::{
    disk::{Disk, OpenMode},
    log::{
        commit::{failed_sync, sync_error},
        config::LogConfig,
        error::AppendError,
        log::{Log, Writer},
    },
};

/// A segment has no more offsets than this, as in Kafka: its index has 32 bits for them. A small segment can reach it, since a hidden frame of
/// a hundred bytes can take the offsets of a whole batch.
const OFFSETS_MAX: i64 = i32::MAX as i64;
/// The end of the file name of a segment that gets its name when its header is synced.
pub(crate) const UNFINISHED: &str = ".unfinished";

impl Writer {
    /// Returns whether `segment.ms` is over for a unit that is appended at `appended_ms`.
    pub(crate) fn is_segment_old(&self, appended_ms: i64, config: &LogConfig) -> bool {
        self.active_since_ms
            .is_some_and(|since| appended_ms - since >= config.segment_ms)
    }
}

impl Log {
    /// Closes the active segment if that `is_due`, or if it cannot take units of `len` bytes, up to the offset `last`.
    pub(crate) fn roll_if_due(
        &self,
        writer: &mut Writer,
        len: u64,
        last: Offset,
        config: &LogConfig,
        (is_due, now_ms): (bool, i64),
    ) -> Result<(), AppendError> {
        let size = writer.active.index.read().size;
        if SEGMENT_HEADER_LEN as u64 + len > u64::from(u32::MAX) {
            return Err(AppendError::TooLarge);
        }
        let empty = size <= SEGMENT_HEADER_LEN as u64;
        let full = size + len > u64::from(config.segment_bytes);
        let is_far = last.0 - writer.active.first_offset.0 > OFFSETS_MAX;
        // The journal takes no tails of such a segment, and bytes behind its end must not be written again with others.
        let is_truncated = writer.active.rewritten > 0;
        if empty || !(is_due || full || is_far || is_truncated) {
            return Ok(());
        }
        blocking::run_in_place(|| self.roll(writer, now_ms))
    }

    /// Closes the active segment.
    pub(crate) fn roll(&self, writer: &mut Writer, now_ms: i64) -> Result<(), AppendError> {
        if let Err(cause) = writer.release_preallocated() {
            return Err(self.write_failed(writer, cause));
        }
        // Recovery cuts a torn unit only at the end of the last segment. In any other segment it is damage.
        if let Err(cause) = self.sync_segment(&writer.active) {
            let why = sync_error(&writer.active, &cause);
            self.poison(writer, why);
            return Err(AppendError::Poisoned);
        }
        let header = SegmentHeader {
            rewritten: self.syncer.rewrites_of_new(
                self.topic_id,
                self.partition,
                writer.state.log_end,
            ),
            first_offset: writer.state.log_end,
            created_ms: now_ms,
            topic_id: self.topic_id,
            partition: self.partition,
        };
        let next = match create_segment(&*self.disk, &self.dir, header) {
            Ok(next) => next,
            Err(cause) => return Err(self.undo_roll(writer, cause)),
        };
        let closed = std::mem::replace(&mut writer.active, Arc::clone(&next));
        writer.unindexed.push(closed);
        writer.copies.forget_before(u64::MAX);
        writer.active_since_ms = None;
        let mut segments = self.segments.write();
        let mut list = Vec::clone(&segments);
        list.push(next);
        *segments = Arc::new(list);
        Ok(())
    }

    /// Removes the remains of a segment that could not be created. The active segment can still take a smaller unit, and then the empty one
    /// would begin below its end, which is damage.
    pub(super) fn undo_roll(&self, writer: &mut Writer, cause: io::Error) -> AppendError {
        let folder = self.dir.join("segments");
        let path = folder.join(file_name(writer.state.log_end));
        if self.disk.exists(&path) && self.disk.remove_file(&path).is_err() {
            self.poison(writer, format!("removing {}: {cause}", path.display()));
            return AppendError::Poisoned;
        }
        if let Err(cause) = self.disk.sync_dir(&folder) {
            tracing::warn!(folder = %folder.display(), %cause, "the removal of an empty segment could not be synced: after a power loss it can be there again");
        }
        self.write_failed(writer, cause)
    }
}

/// Creates an empty segment. Its header and name are synced when this returns.
pub(crate) fn create_segment(
    disk: &dyn Disk,
    dir: &std::path::Path,
    header: SegmentHeader,
) -> io::Result<Arc<Segment>> {
    let folder = dir.join("segments");
    let path = folder.join(file_name(header.first_offset));
    let mut made_at = path.clone();
    if header.rewritten > 0 {
        // The journal can have tails of an older segment with this name. A start would take a file with half a header for that one, damaged.
        made_at.as_mut_os_string().push(UNFINISHED);
    }
    let file = disk.open(&made_at, OpenMode::Create)?;
    file.set_len(0)?;
    file.write_all_at(&mut [IoSlice::new(&header.encode())], 0)?;
    failed_sync::sync(&*file, disk, dir)?;
    if made_at != path {
        disk.rename(&made_at, &path)?;
    }
    disk.sync_dir(&folder)?;
    Ok(Arc::new(Segment {
        first_offset: header.first_offset,
        created_ms: header.created_ms,
        rewritten: header.rewritten,
        path,
        file,
        index: RwLock::new(SegmentIndex::empty(header.first_offset)),
        damages: RwLock::default(),
        is_suspect: false.into(),
        fresh_tail: Mutex::default(),
    }))
}
