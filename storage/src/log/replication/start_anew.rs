//! Replaces the log of a replica that cannot continue it: the leader does not have the next unit any more, or an unclean election has lost committed
//! ones.
//!
//! Each step is durable before the next one. After a crash the log has its old units up to some segment, or none, and the replica compares it with the
//! leader's log again.

use std::{io, sync::Arc};

use super::description::LogDescription;
use crate::{
    disk::OpenMode,
    log::{
        error::{OpenError, io_at},
        log::Log,
        recovery::checkpoint_file,
        retention::{self, log_start::LogStart},
        segment::{SegmentHeader, files, roll::create_segment},
    },
};

impl Log {
    /// Removes all units and all that is derived from them. Returns a log that begins where the leader's does, in the same leader epoch; this one is closed. Blocks on
    /// the disk.
    pub fn start_anew(&self, leader: &LogDescription, now_ms: i64) -> Result<Arc<Self>, OpenError> {
        self.abandon();
        let replaced = self.replace_segments(leader, now_ms);
        replaced.map_err(io_at(&self.dir))?;
        let (log, _) = Self::open_replica(self.options(now_ms), leader.first_kept)?;
        {
            let epoch = self.writer().epoch;
            let mut writer = log.writer();
            writer.epoch = epoch;
            writer.state.forgets_end = leader.forgets_end.min(leader.first_kept);
            if let Some((epoch, start)) = leader.epoch_before {
                writer.state.epochs.observe(epoch, start);
            }
            log.publish(&mut writer);
        }
        if !leader.message_ids {
            log.has_no_message_ids();
        }
        if leader.epoch_before.is_some() {
            // No unit has this epoch, so only the checkpoint keeps it.
            log.checkpoint(now_ms).map_err(io_at(&self.dir))?;
        }
        Ok(log)
    }

    fn replace_segments(&self, leader: &LogDescription, now_ms: i64) -> io::Result<()> {
        let first = leader.first_kept;
        let _no_sync = self.round.lock();
        let disk = &*self.disk;
        checkpoint_file::remove(disk, &self.dir.join("meta"))?;
        self.forget_compaction()?;
        let first_kept = self.first_kept();
        if self.writer().deleted_to > first_kept {
            // After a crash the log could end before its start.
            LogStart::new(first_kept, first_kept, first_kept).write(disk, &self.dir)?;
        }
        self.remove_segments()?;
        LogStart::new(leader.log_start.min(first), first, first).write(disk, &self.dir)?;
        let header = SegmentHeader {
            first_offset: first,
            created_ms: now_ms,
            topic_id: self.topic_id,
            partition: self.partition,
            rewritten: self
                .syncer
                .rewrites_of_new(self.topic_id, self.partition, first),
        };
        create_segment(disk, &self.dir, header)?;
        Ok(())
    }

    /// Removes the segments that the folder has. An earlier attempt may have removed some, or made the new one.
    fn remove_segments(&self) -> io::Result<()> {
        let (disk, folder) = (&*self.disk, self.dir.join("segments"));
        // From the end on, since the log must not have a gap after a crash.
        for (first_offset, path) in files::list(disk, &folder)?.iter().rev() {
            let file = disk.open(path, OpenMode::ReadWrite)?;
            disk.remove_file(path)?;
            disk.sync_dir(&folder)?;
            // This log keeps the file open, and the new one may need its space.
            file.set_len(0)?;
            retention::remove_index(disk, &self.dir, *first_offset)?;
        }
        Ok(())
    }
}
