//! Writes checkpoints, so that the next open reads only what was appended after the last one.

use std::{
    io,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
};

use common::{parallel::for_each_parallel, units::Offset};

use super::checkpoint_file::{self, Captured, Checkpoint};
use crate::{
    checkpoint,
    log::{
        log::{Log, Status},
        offsets::Committed,
        segment::{
            index::SegmentIndex,
            manifest::{Manifest, SegmentEntry},
            open::Segment,
        },
    },
};

/// The number of closed segments whose indexes are written at the same time. Each needs up to six syncs, and a stop waits for them.
const INDEX_THREADS: usize = 16;

impl Log {
    /// Syncs the log and writes a checkpoint at its end. With other replicas, the checkpoint only has what they have, too.
    pub fn checkpoint(&self, now_ms: i64) -> io::Result<()> {
        let _one = self.checkpointing.lock();
        self.write_checkpoint(now_ms)
    }

    /// Writes a checkpoint if an open after a crash would read `bytes` or more. Does nothing for a poisoned log.
    pub fn checkpoint_if_long(&self, bytes: u64, now_ms: i64) -> io::Result<()> {
        if self.uncheckpointed.load(Relaxed) < bytes || self.is_poisoned().is_some() {
            return Ok(());
        }
        self.checkpoint(now_ms)
    }

    /// Syncs the log and writes a checkpoint of what is committed. The caller holds `checkpointing`.
    ///
    /// If other replicas do not have all of the log yet, its state is kept, and a later call writes it when they have.
    pub(crate) fn write_checkpoint(&self, now_ms: i64) -> io::Result<()> {
        // Bytes that are appended from here on count for the next checkpoint. If this one fails, the next try comes after as many bytes again.
        let bytes = self.uncheckpointed.swap(0, Relaxed);
        let Some(captured) = self.capture(now_ms, bytes)? else {
            return Ok(());
        };
        self.sync_round(0);
        self.poison_if_removed();
        if self.is_poisoned().is_some() {
            return Err(poisoned());
        }
        let committed = self.take_committed(captured);
        let covered = committed.as_ref().map_or(0, |committed| committed.bytes);
        let later_bytes = bytes.saturating_sub(covered);
        self.uncheckpointed.fetch_add(later_bytes, Relaxed);
        committed.map_or(Ok(()), |committed| self.write_captured(&committed, now_ms))
    }

    /// Returns the state at the log end; `None` if the last checkpoint has it, or if the log is closed.
    fn capture(&self, now_ms: i64, bytes: u64) -> io::Result<Option<Captured>> {
        let config = *self.config.read();
        let mut writer = self.writer();
        writer
            .state
            .producers
            .expire(now_ms, config.producer_id_expiration_ms);
        let is_fresh =
            writer.checkpointed == Some(writer.state.log_end) && writer.unindexed.is_empty();
        match writer.status {
            // With `Ok`, the caller would assume that all appends are durable, and remove HOLDs whose FIRE may be lost.
            Status::Poisoned(_) => return Err(poisoned()),
            Status::Closed => return Ok(None),
            Status::Open if is_fresh => return Ok(None),
            Status::Open => {}
        }
        let active = Arc::clone(&writer.active);
        let index = active.index.read().clone();
        let mark = Committed {
            high_watermark: writer.state.log_end,
            visible_end: writer.state.visible_end,
            segment: active.first_offset,
            position: index.size,
        };
        Ok(Some(Captured {
            mark,
            producers: writer.state.producers.clone(),
            epochs: writer.state.epochs.clone(),
            active: (active, index),
            manifest: self.manifest(mark.high_watermark),
            appended_ms: writer.append_times.latest_ms(),
            // It is set before the first record with a message id is appended.
            message_ids: self.may_have_message_ids(),
            forgets_end: writer.state.forgets_end,
            undoable: writer.state.undoable,
            has_held: writer.state.has_held,
            bytes,
        }))
    }

    /// Returns the latest state that is committed, and keeps one that is not yet. `None` if no state is committed.
    fn take_committed(&self, captured: Captured) -> Option<Captured> {
        let mut writer = self.writer();
        // A new leader's followers may not have fetched yet. What was committed before stays so.
        let durable = (writer.progress.durable_end()).max(self.committed().high_watermark);
        let kept = writer.captured.take();
        if captured.mark.high_watermark <= durable {
            return Some(captured);
        }
        // Retention or compaction can have replaced its segment.
        let segments = self.segments.read();
        let is_there = |kept: &Captured| segments.iter().any(|s| Arc::ptr_eq(s, &kept.active.0));
        match kept.filter(|kept| is_there(kept)) {
            Some(kept) if kept.mark.high_watermark > durable => {
                writer.captured = Some(kept);
                None
            }
            kept => {
                writer.captured = Some(Box::new(captured));
                kept.map(|kept| *kept)
            }
        }
    }

    fn write_captured(&self, captured: &Captured, now_ms: i64) -> io::Result<()> {
        let mark = captured.mark;
        let mut closed = self.writer().unindexed.clone();
        closed.retain(|segment| segment.first_offset < mark.segment);
        self.write_indexes(&closed)?;
        let (segment, index) = &captured.active;
        self.write_index(segment, index)?;
        self.writer()
            .unindexed
            .retain(|s| !closed.iter().any(|done| Arc::ptr_eq(s, done)));
        self.write_manifest(&captured.manifest)?;
        let at = Checkpoint {
            version: Checkpoint::VERSION,
            segment: mark.segment.0,
            position: mark.position,
            log_end: mark.high_watermark.0,
            visible_end: mark.visible_end.0,
            leader_epochs: captured.epochs.clone(),
            written_ms: now_ms,
            appended_ms: Some(captured.appended_ms),
            message_ids: captured.message_ids,
            forgets_end: Some(captured.forgets_end.0),
            undoable: captured.undoable,
            has_held: captured.has_held,
        };
        let meta = self.dir.join("meta");
        checkpoint_file::write(&*self.disk, &meta, &at, &captured.producers)?;
        self.writer().checkpointed = Some(mark.high_watermark);
        Ok(())
    }

    fn write_indexes(&self, closed: &[Arc<Segment>]) -> io::Result<()> {
        // A simulation must make the same calls in each run.
        let is_parallel = closed.len() > 1 && self.disk.simulated_random().is_none();
        let threads = if is_parallel { INDEX_THREADS } else { 1 };
        let failed = OnceLock::new();
        for_each_parallel(threads, closed, |segment| {
            let index = segment.index.read().clone();
            if failed.get().is_none()
                && let Err(error) = self.write_index(segment, &index)
            {
                failed.get_or_init(|| error);
            }
        });
        failed.into_inner().map_or(Ok(()), Err)
    }

    pub(crate) fn write_index(&self, segment: &Segment, index: &SegmentIndex) -> io::Result<()> {
        let dir = self.dir.join("index");
        let name = format!("{:020}", segment.first_offset.0);
        let optional = [
            ("frames", index.encode_frames()),
            ("counts", index.encode_counts()),
        ];
        for (kind, content) in optional {
            if let Some(content) = content {
                let path = dir.join(format!("{name}.{kind}"));
                checkpoint::replace_one_of_many(&*self.disk, &path, &content)?;
            }
        }
        checkpoint::replace_one_of_many(
            &*self.disk,
            &dir.join(format!("{name}.index")),
            &index.encode_index(),
        )
    }

    /// Returns the manifest. The caller holds the writer's mutex, so that sizes and high watermark are of the same moment.
    fn manifest(&self, high_watermark: Offset) -> Manifest {
        let segments = Arc::clone(&self.segments.read());
        Manifest {
            version: 1,
            high_watermark: high_watermark.0,
            segments: segments.iter().map(|s| entry(s)).collect(),
        }
    }

    fn write_manifest(&self, manifest: &Manifest) -> io::Result<()> {
        let json = serde_json::to_vec_pretty(manifest).map_err(io::Error::other)?;
        checkpoint::replace(&*self.disk, &self.dir.join("index/manifest.json"), &json)
    }
}

fn poisoned() -> io::Error {
    io::Error::other("the log is poisoned")
}

fn entry(segment: &Segment) -> SegmentEntry {
    let index = segment.index.read();
    SegmentEntry {
        first_offset: segment.first_offset.0,
        next_offset: index.next_offset.0,
        visible_end: index.visible_end.0,
        size_bytes: index.size,
        min_timestamp: index.min_timestamp,
        max_timestamp: index.max_timestamp,
        hidden_and_fire_frames: index.specials().len(),
    }
}
