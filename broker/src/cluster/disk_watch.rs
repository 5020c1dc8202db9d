//! Notices that the disk of this node hangs: syncs are under way, and none of them ends.

use std::time::Duration;

use tokio::time::Instant;

/// The last progress of the disk.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// The number of syncs that had ended, and since when others have been waiting behind them.
    waiting: Option<(u64, Instant)>,
}

impl DiskWatch {
    /// Takes in [`storage::disk::syncs::ended_while_waiting`]. Returns for how long no sync has ended.
    pub(super) fn observe(&mut self, ended: Option<u64>, now: Instant) -> Duration {
        if self.waiting.map(|(before, _)| before) != ended {
            self.waiting = ended.map(|ended| (ended, now));
        }
        self.waiting.map_or(Duration::ZERO, |(_, at)| now - at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_that_ends_no_sync_hangs() {
        let (mut watch, start) = (DiskWatch::default(), Instant::now());
        let observed = [None, None, Some(5), Some(6), Some(6), Some(6), None];
        let seconds = (0..).zip(observed).map(|(second, ended)| {
            let now = start + Duration::from_secs(second);
            watch.observe(ended, now).as_secs()
        });
        assert_eq!(seconds.collect::<Vec<_>>(), [0, 0, 0, 0, 1, 2, 0]);
    }
}
