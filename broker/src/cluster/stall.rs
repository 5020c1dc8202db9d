//! Notices that this node is stuck although it answers heartbeats: its disk ends no sync, or its metadata stays behind.

use std::time::Duration;

use tokio::time::Instant;

use super::{liveness::NotServing, member::ClusterMember};

/// The last progress of something that has work to do.
#[derive(Debug, Default)]
pub(super) struct Stall {
    /// How far it had come, and since when it has been there.
    waiting: Option<(u64, Instant)>,
}

impl Stall {
    /// Takes in how far the work has come; `None` if there is none. Returns for how long it has made no progress.
    fn observe(&mut self, progress: Option<u64>, now: Instant) -> Duration {
        if self.waiting.map(|(before, _)| before) != progress {
            self.waiting = progress.map(|progress| (progress, now));
        }
        self.waiting.map_or(Duration::ZERO, |(_, at)| now - at)
    }
}

impl ClusterMember {
    /// Returns why this node is stuck. Other nodes then lead its partitions, and it may not learn that.
    pub(super) fn stuck(&self) -> Option<NotServing> {
        if self.hanging_write().is_some() {
            return Some(NotServing::HangingDisk);
        }
        let own = self.metadata().ok()?.image().version;
        let behind = (self.liveness.lock().newest_version() > own).then_some(own);
        let time = self.metadata_stall.lock().observe(behind, Instant::now());
        (time >= self.config.timeouts.session).then_some(NotServing::StaleMetadata)
    }

    /// Returns for how long the disk has not finished a write, if that is longer than a request may take.
    pub(super) fn hanging_write(&self) -> Option<Duration> {
        let ended = storage::disk::syncs::ended_while_waiting();
        let of_logs = self.disk_stall.lock().observe(ended, Instant::now());
        let time = self.metadata().ok()?.time_in_write().max(of_logs);
        (time > self.config.timeouts.request()).then_some(time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_without_progress_is_stalled() {
        let (mut stall, start) = (Stall::default(), Instant::now());
        let observed = [None, None, Some(5), Some(6), Some(6), Some(6), None];
        let seconds = (0..).zip(observed).map(|(second, progress)| {
            let now = start + Duration::from_secs(second);
            stall.observe(progress, now).as_secs()
        });
        assert_eq!(seconds.collect::<Vec<_>>(), [0, 0, 0, 0, 1, 2, 0]);
    }
}
