//! Decides which tails the journal takes, and how long a round of the journal waits for more of them. A tail is the unsynced end of a log.
//!
//! A tail that goes to the journal is written twice. But a round of the journal waits for the disk twice, and the sync of a growing file four
//! times, because the file system has to find blocks for it. A round also serves several logs: a producer with one batch for each partition in
//! flight gets their acks together, and sends the next batches together.
//!
//! If the disk is slow, it gets no large tails: its bandwidth is the limit, and half of it would be lost.

use std::time::{Duration, Instant};

/// The journal always takes smaller tails.
const SMALL_BYTES_MAX: u64 = 32 << 10;
/// The journal never takes larger tails, because a sync of the log's own file costs less than writing them twice. With batches of 64 KB in
/// the journal, a node takes 13 to 22 % less CPU and has 10 % more throughput.
const LARGE_BYTES_MAX: u64 = 128 << 10;
/// A round does not wait for more large tails than this.
const EXPECTED_MAX: usize = 16;
/// A round waits no longer than the last one took, and no longer than this.
const WAIT_MAX: Duration = Duration::from_millis(1);
/// The fastest of so many rounds shows how fast the disk is. The others may have waited for a core, or for other writers.
const ROUNDS_MEASURED: u32 = 64;
const SLOW_BYTES_PER_SECOND: f64 = 150e6;
/// A slow disk gets large tails again after this time, since it may only have been busy.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// Measurements of rounds with large tails.
#[derive(Debug, Default)]
pub(super) struct JournalPolicy {
    /// Logs with a large tail in the last round, by address.
    last: Vec<usize>,
    /// Number of logs with a large tail in the last two rounds.
    expected: usize,
    /// Duration of the last round.
    took: Duration,
    /// Bytes per second of the fastest round since the disk was last judged.
    best: f64,
    rounds: u32,
    slow_until: Option<Instant>,
}

/// Whether a round can wait for more tails of this size.
pub(super) const fn is_large(bytes: u64) -> bool {
    bytes > SMALL_BYTES_MAX
}

impl JournalPolicy {
    /// Notes a round, and the logs that had large tails in it.
    pub(super) fn add_round(&mut self, logs: Vec<usize>, bytes: u64, took: Duration, now: Instant) {
        let others = self.last.iter().filter(|log| !logs.contains(log)).count();
        self.expected = logs.len() + others;
        self.took = took;
        if !logs.is_empty() {
            self.note_round_speed(bytes, took, now);
        }
        self.last = logs;
    }

    #[expect(
        clippy::cast_precision_loss,
        reason = "a round has a few megabytes at most"
    )]
    fn note_round_speed(&mut self, bytes: u64, took: Duration, now: Instant) {
        self.best = self.best.max(bytes as f64 / took.as_secs_f64());
        self.rounds += 1;
        if self.rounds == ROUNDS_MEASURED {
            let is_slow = self.best < SLOW_BYTES_PER_SECOND;
            self.slow_until = is_slow.then(|| now + TRY_AGAIN_AFTER);
            (self.rounds, self.best) = (0, 0.0);
        }
    }

    /// Whether a tail of this size goes to the journal. Otherwise the log's own file is synced.
    pub(super) fn takes(&self, bytes: u64, now: Instant) -> bool {
        !is_large(bytes)
            || bytes <= LARGE_BYTES_MAX && self.slow_until.is_none_or(|until| now >= until)
    }

    /// Returns how long the next round waits for more tails if it has so many.
    pub(super) fn patience(&self, tails: usize) -> Duration {
        if tails < self.expected.min(EXPECTED_MAX) {
            self.took.min(WAIT_MAX)
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_micros(400);

    fn start() -> Instant {
        #[expect(clippy::disallowed_methods, reason = "only a point to count from")]
        Instant::now()
    }

    #[test]
    fn a_round_waits_for_the_logs_of_the_last_two_as_long_as_one_takes() {
        let (mut tails, now) = (JournalPolicy::default(), start());
        assert_eq!(tails.patience(1), Duration::ZERO, "nobody is known");
        tails.add_round(vec![1, 2], 128 << 10, ROUND, now);
        tails.add_round(vec![3, 4], 128 << 10, ROUND, now);
        assert_eq!(tails.patience(3), ROUND);
        assert_eq!(tails.patience(4), Duration::ZERO, "all are there");
        tails.add_round(vec![1, 2, 3, 4], 256 << 10, ROUND * 10, now);
        assert_eq!(tails.patience(3), WAIT_MAX);
        // The others stay away.
        tails.add_round(vec![1], 64 << 10, ROUND, now);
        tails.add_round(vec![1], 64 << 10, ROUND, now);
        assert_eq!(tails.patience(1), Duration::ZERO);
        tails.add_round((0..100).collect(), 1 << 20, ROUND, now);
        assert_eq!(tails.patience(EXPECTED_MAX), Duration::ZERO, "it is full");
    }

    #[test]
    fn a_slow_disk_gets_no_large_tail_for_a_while() {
        let (mut tails, now) = (JournalPolicy::default(), start());
        let mut rounds = |of: &[Duration]| {
            for i in 0..ROUNDS_MEASURED as usize {
                tails.add_round(vec![1], 64 << 10, of[i % of.len()], now);
            }
            let takes = |bytes| tails.takes(bytes, now);
            assert!(takes(SMALL_BYTES_MAX) && !takes(LARGE_BYTES_MAX + 1));
            (
                takes(LARGE_BYTES_MAX),
                tails.takes(LARGE_BYTES_MAX, now + TRY_AGAIN_AFTER),
            )
        };
        assert_eq!(rounds(&[ROUND]), (true, true));
        assert_eq!(rounds(&[ROUND * 20]), (false, true));
        assert_eq!(rounds(&[ROUND * 20, ROUND]), (true, true), "it was busy");
    }
}
