//! Moves the log start for DeleteRecords and retention, and removes the segments below it, oldest first.
//!
//! ```text
//! meta/log_start.json            the log start and the first segment ([`LogStart`])
//! segments/<first offset>.log.deleted     a removed segment, on the disk until file.delete.delay.ms is over
//! ```
//! The log start is durable before a segment is removed, and the log was synced up to it before. So after a crash, a start neither shows removed
//! records again nor takes the missing segments for damage. A segment that has a held record stays on the disk, and so do the segments behind
//! it, although the log starts after them. Source: Apache Kafka, `UnifiedLog.deleteOldSegments`.

pub(super) mod log_start;
pub(super) mod rules;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use common::units::Offset;

use self::{
    log_start::LogStart,
    rules::{HIDDEN_SHARE, NeededRecords, RetentionRules, SegmentFacts, removable_counts},
};
use super::{
    error::ReadError,
    log::{DeletedFile, Log, Status},
    segment::{SEGMENT_HEADER_LEN, file_name, first_offset_of, open::Segment, roll::UNFINISHED},
    state::undoable::{KeptForUndo, Undoable},
};
use crate::{checkpoint, disk::Disk};

/// The end of the file name of a removed segment.
pub(super) const DELETED: &str = ".deleted";
/// File extensions of a segment's index files.
const INDEX_FILES: [&str; 3] = ["index", "frames", "counts"];

/// The result of a retention pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retained {
    /// Number of removed segments.
    pub segments: usize,
    /// Bytes of the removed segments.
    pub bytes: u64,
    /// Segments below the log start that held records keep on the disk, oldest first.
    pub pinned: Vec<Pinned>,
    /// The expired segments that only [`NeededRecords`] keep.
    pub needed: NeededSegments,
}

/// Expired segments that stay because somebody needs their records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NeededSegments {
    /// Their size.
    pub bytes: u64,
    /// One past their last visible record.
    pub visible_end: Offset,
}

impl Retained {
    /// Returns the bytes of the segments that held records keep.
    pub fn pinned_bytes(&self) -> u64 {
        self.pinned.iter().map(|segment| segment.bytes).sum()
    }
}

/// A segment that would be removed if it, or one before it, had no held records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pinned {
    /// One past its last offset.
    pub end: Offset,
    /// Its size.
    pub bytes: u64,
    /// The time at which the next segment was created.
    pub closed_ms: i64,
}

/// The segments that a retention pass removes.
struct Expired {
    /// The segments, each with its end.
    segments: Vec<(Arc<Segment>, Offset)>,
    /// The new log start.
    start: Offset,
    needed: NeededSegments,
}

impl Log {
    /// Deletes all records below `before`. Returns the new log start ([`Log::start_without`]), which is durable. Blocks on the disk.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] if `before` is above the high watermark.
    pub fn delete_records(&self, before: Offset) -> Result<Offset, ReadError> {
        let _one = self.checkpointing.lock();
        self.check_not_closed()?;
        let offsets = self.offsets();
        if before > offsets.high_watermark {
            return Err(ReadError::OutOfRange {
                log_start: offsets.log_start,
                log_end: offsets.high_watermark,
            });
        }
        let deleted_to = self.writer().deleted_to;
        if before > deleted_to {
            self.sync_before_deletion()?;
            let start = self.start_without(before)?;
            self.write_start(start, before, self.first_kept())?;
            self.move_start(start, before);
        }
        Ok(self.offsets().log_start)
    }

    /// Syncs the log. If a new start became durable before the records below it, the log could end before its start after a power loss.
    pub(super) fn sync_before_deletion(&self) -> io::Result<()> {
        self.check_not_closed()?;
        if !self.sync_round(0) {
            return Err(io::Error::other("the log is poisoned"));
        }
        Ok(())
    }

    /// Fails if the log is closed. Its topic may be deleted, and another one may use the folder.
    pub(super) fn check_not_closed(&self) -> io::Result<()> {
        if self.offsets().closed {
            return Err(io::Error::other("the log is closed"));
        }
        Ok(())
    }

    /// Removes the segments that `rules` do not keep. Blocks on the disk.
    ///
    /// `oldest_pending` returns the offset of the oldest HOLD with a record that no committed FIRE is known to have delivered. It is called when no
    /// more held records can be appended to the segments in question. It must also make durable what is derived from the log, up to the log's
    /// end, because the removed segments can have FIRE and CANCEL frames.
    pub fn retain(
        &self,
        rules: &RetentionRules,
        now_ms: i64,
        oldest_pending: &dyn Fn() -> io::Result<Option<Offset>>,
    ) -> io::Result<Retained> {
        self.retain_except(rules, &[], now_ms, oldest_pending)
    }

    /// Works like [`Self::retain`], but keeps the `needed` records up to their own limits.
    pub fn retain_except(
        &self,
        rules: &RetentionRules,
        needed: &[NeededRecords],
        now_ms: i64,
        oldest_pending: &dyn Fn() -> io::Result<Option<Offset>>,
    ) -> io::Result<Retained> {
        self.reap(now_ms);
        let _one = self.checkpointing.lock();
        let is_large = |keep: u64| self.size_bytes() >= keep.saturating_mul(HIDDEN_SHARE);
        let unpinned_to = if rules.retention_bytes.is_some_and(is_large) {
            oldest_pending()?.unwrap_or(Offset(i64::MAX))
        } else {
            Offset(0)
        };
        let Expired {
            segments: expired,
            start,
            needed,
        } = self.choose_expired(rules, needed, unpinned_to, now_ms)?;
        if expired.is_empty() {
            return Ok(Retained {
                needed,
                ..Retained::default()
            });
        }
        let deleted_to = expired.last().map_or(start, |(_, end)| *end);
        let pin = oldest_pending()?;
        // The frames that delivered or cancelled held records must be durable before the HOLDs are removed, and so must all records below the
        // new log start.
        self.write_checkpoint(now_ms)?;
        let removable = expired
            .iter()
            .take_while(|(_, end)| pin.is_none_or(|pin| *end <= pin))
            .count();
        let (removed, pinned) = expired.split_at(removable.min(expired.len()));
        let size = |segment: &Segment| segment.index.read().size;
        let retained = Retained {
            segments: removed.len(),
            bytes: removed.iter().map(|(segment, _)| size(segment)).sum(),
            pinned: pinned
                .iter()
                .map(|(segment, end)| Pinned {
                    end: *end,
                    bytes: size(segment),
                    closed_ms: self.created_ms(*end).unwrap_or(now_ms),
                })
                .collect(),
            needed,
        };
        let first = removed
            .last()
            .map_or_else(|| self.first_kept(), |(_, end)| *end);
        let before = self.writer().deleted_to;
        if removed.is_empty() && deleted_to <= before {
            return Ok(retained);
        }
        let deleted_to = deleted_to.max(before);
        self.write_start(start, deleted_to, first)?;
        self.move_start(start, deleted_to);
        self.remove(removed, rules.file_delete_delay_ms, now_ms)?;
        Ok(retained)
    }

    /// Returns the time at which the segment that begins at an offset was created.
    fn created_ms(&self, first_offset: Offset) -> Option<i64> {
        let segments = self.segments.read();
        let at = segments.binary_search_by_key(&first_offset, |segment| segment.first_offset);
        Some(segments.get(at.ok()?)?.created_ms)
    }

    /// Returns whether the log has had a held record, even if that is removed by now.
    pub fn has_held(&self) -> bool {
        self.writer().state.has_held
    }

    /// Returns the part of the log that the undo of an operator's recent cancels needs. The caller of [`Self::retain`] must keep it.
    pub fn kept_for_undo(&self, now_ms: i64) -> Option<KeptForUndo> {
        self.writer().state.undoable.kept(now_ms)
    }

    /// Returns the most bytes that [`Self::give_up_undo`] can free; `None` if nothing is kept for an undo.
    pub fn undo_bytes(&self, is_compacted: bool, now_ms: i64) -> Option<u64> {
        let kept = self.kept_for_undo(now_ms)?;
        let start = self.offsets().log_start;
        let segments = Arc::clone(&self.segments.read());
        let freed = segments.array_windows().filter(|[_, next]| {
            let end = next.first_offset;
            (kept.first_hold < end && end <= start) || (is_compacted && kept.first_cancel < end)
        });
        Some(freed.map(|[segment, _]| segment.index.read().size).sum())
    }

    /// Lets retention and compaction remove the records of [`Self::kept_for_undo`].
    pub fn give_up_undo(&self) {
        self.writer().state.undoable = Undoable::default();
    }

    /// Removes the files of removed segments whose delay is over from the disk.
    pub fn reap(&self, now_ms: i64) {
        let due: Vec<DeletedFile> = {
            let mut writer = self.writer();
            if writer.deleted_files.is_empty() {
                return;
            }
            let (due, waiting) = std::mem::take(&mut writer.deleted_files)
                .into_iter()
                .partition(|c| c.due_ms <= now_ms);
            writer.deleted_files = waiting;
            due
        };
        for file in due {
            if let Err(cause) = self.disk.remove_file(&file.path) {
                tracing::warn!(file = %file.path.display(), %cause, "a removed segment is still on the disk");
            }
        }
    }

    /// Returns the segments to remove. If the active segment is one of them, it is closed first.
    fn choose_expired(
        &self,
        rules: &RetentionRules,
        needed: &[NeededRecords],
        unpinned_to: Offset,
        now_ms: i64,
    ) -> io::Result<Expired> {
        let mut writer = self.writer();
        let mut expired = Expired {
            segments: Vec::new(),
            start: writer.log_start,
            needed: NeededSegments::default(),
        };
        if writer.status != Status::Open {
            return Ok(expired);
        }
        // A segment without visible records has no age until it is closed, and no further append may come.
        let is_ageless = writer.active.index.read().max_timestamp < 0;
        let is_old = writer.is_segment_old(now_ms, &self.config.read());
        if rules.retention_ms.is_some()
            && is_ageless
            && is_old
            && let Err(cause) = self.roll(&mut writer, now_ms)
        {
            tracing::debug!(%cause, "an idle segment stays open");
        }
        let segments = Arc::clone(&self.segments.read());
        let facts = facts(&segments, writer.state.log_end, unpinned_to);
        let (mut count, kept) = removable_counts(&facts, writer.deleted_to, rules, needed, now_ms);
        for (segment, facts) in segments.iter().zip(&facts).skip(count).take(kept) {
            expired.needed.bytes += segment.index.read().size;
            expired.needed.visible_end = expired.needed.visible_end.max(facts.visible_end);
        }
        let committed = self.committed().high_watermark;
        let is_committed = facts.iter().take_while(|f| f.end <= committed).count();
        count = count.min(is_committed);
        if count == 0 {
            return Ok(expired);
        }
        if count == segments.len() {
            self.roll(&mut writer, now_ms).map_err(io::Error::other)?;
        }
        let ends = facts.iter().map(|f| f.end);
        expired.segments = segments.iter().cloned().zip(ends).take(count).collect();
        // The log start is final for what was deleted before: on a replica, it is the leader's.
        let expiring = facts.iter().take(count);
        let expiring = expiring.filter(|f| f.end > writer.deleted_to);
        let visible_ends = expiring.map(|f| f.visible_end);
        expired.start = visible_ends.fold(writer.log_start, Offset::max);
        Ok(expired)
    }

    pub(super) fn write_start(
        &self,
        log_start: Offset,
        deleted_to: Offset,
        first_segment: Offset,
    ) -> io::Result<()> {
        LogStart::new(log_start, deleted_to, first_segment).write(&*self.disk, &self.dir)
    }

    pub(super) fn move_start(&self, log_start: Offset, deleted_to: Offset) {
        let mut writer = self.writer();
        writer.deleted_to = writer.deleted_to.max(deleted_to);
        writer.log_start = writer.log_start.max(log_start);
        writer.state.visible_end = writer.state.visible_end.max(log_start);
        self.publish(&mut writer);
    }

    /// Removes segments from the log's list, then from the disk. Readers that have one open can still read it. If a file cannot be renamed, the next
    /// start removes it.
    fn remove(
        &self,
        removed: &[(Arc<Segment>, Offset)],
        delay_ms: i64,
        now_ms: i64,
    ) -> io::Result<()> {
        let is_removed = |s: &Arc<Segment>| removed.iter().any(|(g, _)| Arc::ptr_eq(g, s));
        {
            let mut writer = self.writer();
            writer.unindexed.retain(|s| !is_removed(s));
            let mut segments = self.segments.write();
            let kept: Vec<_> = segments
                .iter()
                .filter(|s| !is_removed(s))
                .cloned()
                .collect();
            if let Some(first) = kept.first() {
                let first_kept = first.first_offset.min(writer.log_start);
                writer.state.epochs.forget_before(first_kept);
            }
            *segments = Arc::new(kept);
        }
        self.mark_deleted(removed, delay_ms, now_ms)
    }

    /// Renames the files of segments that are no longer in the log, to be removed after `delay_ms`. Goes on if one of them fails, and returns
    /// the last error.
    pub(super) fn mark_deleted(
        &self,
        removed: &[(Arc<Segment>, Offset)],
        delay_ms: i64,
        now_ms: i64,
    ) -> io::Result<()> {
        let due_ms = now_ms.saturating_add(delay_ms);
        let mut done = Ok(());
        for (segment, _) in removed {
            done = self.mark_one_deleted(segment, due_ms).and(done);
        }
        self.disk.sync_dir(&self.dir.join("segments"))?;
        self.reap(now_ms);
        done
    }

    fn mark_one_deleted(&self, segment: &Segment, due_ms: i64) -> io::Result<()> {
        let mut name = segment.path.clone().into_os_string();
        name.push(DELETED);
        let path = PathBuf::from(name);
        if self.disk.rename(&segment.path, &path).is_ok() {
            self.writer()
                .deleted_files
                .push(DeletedFile { path, due_ms });
        } else {
            // On a full disk there may be no space for the longer name. Readers of the segment have the file open.
            self.disk.remove_file(&segment.path)?;
        }
        tracing::info!(segment = %segment.path.display(), bytes = segment.index.read().size, "segment removed");
        remove_index(&*self.disk, &self.dir, segment.first_offset)
    }
}

/// Removes the index files of a segment.
pub(super) fn remove_index(disk: &dyn Disk, dir: &Path, first: Offset) -> io::Result<()> {
    for kind in INDEX_FILES {
        checkpoint::remove_versions(disk, &dir.join(format!("index/{:020}.{kind}", first.0)))?;
    }
    Ok(())
}

fn facts(segments: &[Arc<Segment>], log_end: Offset, unpinned_to: Offset) -> Vec<SegmentFacts> {
    segments
        .iter()
        .enumerate()
        .map(|(i, segment)| {
            let next = segments.get(i + 1);
            let index = segment.index.read();
            let youngest_ms = if index.max_timestamp >= 0 {
                index.max_timestamp
            } else {
                // It has no visible record.
                next.map_or(i64::MAX, |n| n.created_ms)
            };
            let end = next.map_or(log_end, |n| n.first_offset);
            let visible_bytes = index.visible_bytes();
            SegmentFacts {
                end,
                visible_end: index.visible_end().unwrap_or(Offset(0)),
                youngest_ms,
                visible_bytes,
                bytes: if end <= unpinned_to {
                    index.size - SEGMENT_HEADER_LEN as u64
                } else {
                    visible_bytes
                },
                has_batches: index.size > SEGMENT_HEADER_LEN as u64,
            }
        })
        .collect()
}

/// Removes files that a crash left: segments below the first one that is kept, removed segments whose delay was not over, and indexes without a
/// segment. Called before the log is opened.
pub(super) fn remove_leftovers(
    disk: &dyn Disk,
    dir: &Path,
    start: Option<LogStart>,
) -> io::Result<()> {
    let folder = dir.join("segments");
    let mut kept = Vec::new();
    let names = disk.list(&folder)?;
    let is_below = |name: &str| {
        let first = first_offset_of(name);
        first.is_some_and(|first| start.is_some_and(|s| first.0 < s.first_segment))
    };
    if names.iter().any(|(name, _)| is_below(name)) {
        // A process that was killed may have replaced the log start without making that durable. If a power loss brought the old one back, these
        // segments would be missing.
        disk.sync_dir(&dir.join("meta"))?;
    }
    for (name, _) in names {
        let first = first_offset_of(&name);
        if name.ends_with(DELETED) || name.ends_with(UNFINISHED) || is_below(&name) {
            disk.remove_file(&folder.join(&name))?;
        } else if let Some(first) = first {
            kept.push(file_name(first));
        }
    }
    let index = dir.join("index");
    for (name, _) in disk.list(&index)? {
        let Some((digits, kind)) = checkpoint::common_name(&name).rsplit_once('.') else {
            continue;
        };
        if INDEX_FILES.contains(&kind)
            && !kept.iter().any(|k| k.strip_suffix(".log") == Some(digits))
        {
            disk.remove_file(&index.join(&name))?;
        }
    }
    Ok(())
}
