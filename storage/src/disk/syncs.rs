//! Counts the syncs of this process, so that a node can notice that its disk is slow or hangs. A node for tests skips them.

use std::{
    io,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// A sync is slow from this time on.
const SLOW: Duration = Duration::from_secs(1);
/// A disk is slow after so many slow syncs, one after the other. Those that a single pause delays together count once.
const SLOW_IN_A_ROW: u32 = 3;
/// Slow syncs say nothing about a disk that has been idle for this time.
const FORGET_AFTER: Duration = Duration::from_secs(30);

static BEGUN: AtomicU64 = AtomicU64::new(0);
static ENDED: AtomicU64 = AtomicU64::new(0);
static TIMES: Mutex<Times> = Mutex::new(Times {
    last: Duration::ZERO,
    slow: None,
});
static ARE_SKIPPED: AtomicBool = AtomicBool::new(false);

/// Lets all further syncs do nothing. The data then survives the process, but not the machine.
pub fn skip_all() {
    ARE_SKIPPED.store(true, Relaxed);
}

/// Returns whether syncs do nothing.
pub(crate) fn are_skipped() -> bool {
    ARE_SKIPPED.load(Relaxed)
}

/// Runs a sync, and counts it.
pub(super) fn counted(sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    if are_skipped() {
        return Ok(());
    }
    BEGUN.fetch_add(1, Relaxed);
    let began = now();
    let result = sync();
    TIMES.lock().note(began, now());
    ENDED.fetch_add(1, Relaxed);
    result
}

/// Returns the number of syncs that have ended, if another one is under way. While the disk hangs, it stays the same.
pub fn ended_while_waiting() -> Option<u64> {
    let ended = ENDED.load(Relaxed);
    (BEGUN.load(Relaxed) > ended).then_some(ended)
}

/// Returns the time that the last sync has taken.
pub fn last_time() -> Duration {
    TIMES.lock().last
}

/// Returns whether all recent syncs were slow.
pub fn are_slow() -> bool {
    TIMES.lock().are_slow(now())
}

#[expect(clippy::disallowed_methods, reason = "it measures the real disk")]
fn now() -> Instant {
    Instant::now()
}

#[derive(Debug, Default)]
struct Times {
    last: Duration,
    /// The number of slow syncs in a row, and the end of the last one.
    slow: Option<(u32, Instant)>,
}

impl Times {
    fn note(&mut self, began: Instant, ended: Instant) {
        self.last = ended - began;
        self.slow = match self.slow.filter(|(_, at)| ended < *at + FORGET_AFTER) {
            _ if self.last < SLOW => None,
            Some((_, at)) if began < at => self.slow,
            slow => Some((slow.map_or(1, |(count, _)| count.saturating_add(1)), ended)),
        };
    }

    fn are_slow(&self, now: Instant) -> bool {
        self.slow
            .is_some_and(|(count, at)| count >= SLOW_IN_A_ROW && now < at + FORGET_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_after_several_slow_syncs_one_after_the_other() {
        let start = now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let are_slow = |syncs: &[(u64, u64)], asked| {
            let mut times = Times::default();
            for (began, ended) in syncs {
                times.note(at(*began), at(*ended));
            }
            times.are_slow(at(asked))
        };
        assert!(are_slow(&[(0, 2), (2, 4), (4, 6)], 6));
        assert!(!are_slow(&[(0, 2), (2, 4), (4, 6)], 36), "it is idle");
        assert!(!are_slow(&[(0, 5), (0, 5), (1, 5)], 5), "one pause");
        assert!(!are_slow(&[(0, 2), (2, 4), (4, 4), (4, 6)], 6));
        assert!(!are_slow(&[(0, 2), (60, 62), (120, 122)], 122));
    }
}
