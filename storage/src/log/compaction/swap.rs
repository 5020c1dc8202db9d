//! Replaces segments by the compacted one that was made of them, and finishes replacements that a crash interrupted.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use common::units::Offset;

use super::{
    Closed,
    output::{CLEANED, header_of},
    state::{CleanState, Swap},
};
use crate::{
    disk::{Disk, OpenMode},
    log::{
        log::{Log, Status},
        retention,
        segment::{file_name, open::Segment},
    },
};

impl Log {
    /// Replaces a group of segments by the compacted one. Once the state is written, a start finishes the swap. Returns false if the log was
    /// closed, lost one of the segments or got a replica in the meantime.
    pub(super) fn swap(
        &self,
        group: &[Closed],
        cleaned: &Arc<Segment>,
        compacted_to: Offset,
        delay_ms: i64,
        now_ms: i64,
    ) -> io::Result<bool> {
        // Retention, DeleteRecords and checkpoints must wait, since they use the segments that are replaced.
        let _one = self.checkpointing.lock();
        let is_open = self.writer().status == Status::Open;
        let segments = Arc::clone(&self.segments.read());
        let is_there = |(s, _): &Closed| segments.iter().any(|there| Arc::ptr_eq(there, s));
        // A replica that was added during the pass may have records without the tombstones, markers or FIREs that settle them.
        let lacks_fire = group.iter().any(|(segment, _)| self.lacks_fire(segment));
        let is_needed = lacks_fire || self.replicated_to() < compacted_to;
        if !is_open || is_needed || !group.iter().all(is_there) {
            return Ok(false);
        }
        let others = group.iter().skip(1).map(|(s, _)| s.first_offset.0);
        let mut state = CleanState::read(&*self.disk, &self.dir);
        state.compacted_to = state.compacted_to.max(compacted_to);
        state.swap = Some(Swap {
            first: cleaned.first_offset.0,
            others: others.collect(),
            rewritten: header_of(&*cleaned.file)?.rewritten,
        });
        state.write(&*self.disk, &self.dir)?;
        if let Err(cause) = put_in_place(&*self.disk, &self.dir, cleaned.first_offset) {
            // The index file of the old segment may be removed already: the next checkpoint writes it again.
            let old = group.first().map(|(first, _)| Arc::clone(first));
            self.writer().unindexed.extend(old);
            return Err(cause);
        }
        // The new segment has the name of the old one. The log must use it, too, even if a later step fails.
        self.replace(group, cleaned, state.compacted_to);
        // Until the rename is durable, a power loss may bring the old segment back, which needs the others behind it.
        self.disk.sync_dir(&self.dir.join("segments"))?;
        if self
            .write_index(cleaned, &cleaned.index.read().clone())
            .is_err()
        {
            // The next checkpoint writes the index.
            self.writer().unindexed.push(Arc::clone(cleaned));
        }
        let gone: Vec<Closed> = group.iter().skip(1).cloned().collect();
        self.mark_deleted(&gone, delay_ms, now_ms)?;
        state.swap = None;
        state.write(&*self.disk, &self.dir)?;
        Ok(true)
    }

    /// Ends a swap that failed halfway, and returns the state of the log's compaction. Each pass begins with it: a start finishes the swap that
    /// the state names, and would take an unfinished `.cleaned` file of this pass for the one of that swap.
    pub(super) fn end_failed_swap(&self) -> io::Result<CleanState> {
        let _one = self.checkpointing.lock();
        let mut state = CleanState::read(&*self.disk, &self.dir);
        let Some(swap) = state.swap.take() else {
            // If a power loss brought an earlier state back, a start would take this pass's unfinished file for that of the earlier swap.
            CleanState::sync(&*self.disk, &self.dir)?;
            return Ok(state);
        };
        let folder = self.dir.join("segments");
        if is_in_place(&*self.disk, &folder, &swap)? {
            let is_other = |segment: &Arc<Segment>| swap.others.contains(&segment.first_offset.0);
            if self.segments.read().iter().any(is_other) {
                let why = "a rename reported an error but was done: restart the node to compact this log again";
                return Err(io::Error::other(why));
            }
            remove_others(&*self.disk, &folder, &swap)?;
        } else {
            remove_if_there(&*self.disk, &cleaned_path(&folder, Offset(swap.first)))?;
        }
        state.write(&*self.disk, &self.dir)?;
        Ok(state)
    }

    /// Removes the compacted segment of a group if it is not in place.
    pub(super) fn remove_cleaned(&self, group: &[Closed]) {
        let Some((first, _)) = group.first() else {
            return;
        };
        let path = cleaned_path(&self.dir.join("segments"), first.first_offset);
        if let Err(cause) = remove_if_there(&*self.disk, &path) {
            tracing::warn!(file = %path.display(), %cause, "the file of a failed compaction could not be removed; the next pass replaces it");
        }
    }

    /// Replaces the segments in the log's list. Readers that have an old segment open can still read it.
    fn replace(&self, group: &[Closed], cleaned: &Arc<Segment>, compacted_to: Offset) {
        let is_old = |s: &Arc<Segment>| group.iter().any(|(old, _)| Arc::ptr_eq(old, s));
        let mut writer = self.writer();
        writer.compacted_to = compacted_to;
        writer.unindexed.retain(|s| !is_old(s));
        let mut segments = self.segments.write();
        let mut new = Vec::with_capacity(segments.len());
        for segment in segments.iter() {
            if !is_old(segment) {
                new.push(Arc::clone(segment));
            } else if segment.first_offset == cleaned.first_offset {
                new.push(Arc::clone(cleaned));
            }
        }
        *segments = Arc::new(new);
    }
}

/// Gives the compacted segment the name of the first old one. The rename is not durable when this returns.
fn put_in_place(disk: &dyn Disk, dir: &Path, first: Offset) -> io::Result<()> {
    // The index of the old segment has wrong positions for the new one. A start would use it if both segments had the same size.
    retention::remove_index(disk, dir, first)?;
    disk.sync_dir(&dir.join("index"))?;
    let folder = dir.join("segments");
    disk.rename(
        &cleaned_path(&folder, first),
        &folder.join(file_name(first)),
    )
}

fn cleaned_path(folder: &Path, first: Offset) -> PathBuf {
    folder.join(format!("{}{CLEANED}", file_name(first)))
}

/// Returns whether the compacted segment has the name of the first old one.
fn is_in_place(disk: &dyn Disk, folder: &Path, swap: &Swap) -> io::Result<bool> {
    let new = folder.join(file_name(Offset(swap.first)));
    if !disk.exists(&new) {
        return Ok(false);
    }
    let file = disk.open(&new, OpenMode::ReadWrite)?;
    Ok(header_of(&*file).is_ok_and(|header| header.rewritten == swap.rewritten))
}

/// Removes the other old segments, whose offsets the compacted one has.
fn remove_others(disk: &dyn Disk, folder: &Path, swap: &Swap) -> io::Result<()> {
    disk.sync_dir(folder)?;
    for other in &swap.others {
        remove_if_there(disk, &folder.join(file_name(Offset(*other))))?;
    }
    disk.sync_dir(folder)
}

fn remove_if_there(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if disk.exists(path) {
        disk.remove_file(path)?;
    }
    Ok(())
}

/// Finishes a swap that a crash interrupted, and removes compacted segments that no swap names. Called before the log is opened.
pub(in crate::log) fn finish(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let folder = dir.join("segments");
    let mut state = CleanState::read(disk, dir);
    if let Some(swap) = state.swap.take() {
        // If a power loss took the state, the next start would find some of the old segments beside the new one.
        CleanState::sync(disk, dir)?;
        let first = Offset(swap.first);
        if disk.exists(&cleaned_path(&folder, first)) {
            put_in_place(disk, dir, first)?;
        }
        // If the old segment is still there, the log needs the others.
        if is_in_place(disk, &folder, &swap)? {
            remove_others(disk, &folder, &swap)?;
        }
        state.write(disk, dir)?;
    }
    for (name, _) in disk.list(&folder)? {
        if name.ends_with(CLEANED) {
            disk.remove_file(&folder.join(name))?;
        }
    }
    Ok(())
}
