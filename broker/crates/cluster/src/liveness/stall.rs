//! Measures for how long work has made no progress, such as the syncs of a disk or the copy of the metadata.

use std::time::Duration;

use tokio::time::Instant;

/// The last progress of something that has work to do.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    /// The last value of the counter, and the time at which it was first seen.
    waiting: Option<(u64, Instant)>,
}

impl Stall {
    /// Records a counter of progress; `None` if no work is pending. Returns for how long it has made no progress.
    pub(super) fn observe(&mut self, progress: Option<u64>, now: Instant) -> Duration {
        if self.waiting.map(|(before, _)| before) != progress {
            self.waiting = progress.map(|progress| (progress, now));
        }
        self.waiting.map_or(Duration::ZERO, |(_, at)| now - at)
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
