//! Decides how large the responses to a replica are while it catches up.
//!
//! Such a replica gets one response in a round trip, while pushes let producers append a whole window. With a fixed size, it could fall further
//! behind for ever. Large responses for all partitions would take too much memory, so only those of a busy partition grow.

use std::time::Duration;

use tokio::time::Instant;

/// The most bytes of an ordinary response, except for a larger unit.
pub const FETCH_BYTES: usize = 1 << 20;
/// A replica that has not acked this many pushed bytes of a partition must fetch again.
pub const PUSH_WINDOW_BYTES: usize = 16 << 20;
/// A replica can copy faster than producers can append.
pub const CATCH_UP_BYTES_MAX: usize = 2 * PUSH_WINDOW_BYTES;
/// If a round takes longer, the link or the disk is the limit. Larger responses would only delay those of other partitions, or time out.
const ROUND_MAX: Duration = Duration::from_secs(1);

/// How far a replica and its leader were when a fetch arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Round {
    pub(super) at: Instant,
    pub(super) replica_end: i64,
    pub(super) leader_end: i64,
}

/// The size of the responses to one replica that is not in sync.
#[derive(Debug, Default)]
pub(super) struct ResponseSize {
    /// The last round, and the most bytes of its response.
    last: Option<(Round, usize)>,
}

impl ResponseSize {
    /// Returns the most bytes of this round's response. They double until the replica copies twice as fast as the log grows.
    pub(super) fn next(&mut self, round: Round) -> usize {
        let bytes = self.last.map_or(FETCH_BYTES, |(last, bytes)| {
            let copied = round.replica_end - last.replica_end;
            let appended = round.leader_end - last.leader_end;
            // A replica that has copied nothing may have a full disk.
            if round.at - last.at > ROUND_MAX || copied <= 0 {
                bytes / 2
            } else if copied / 2 < appended {
                bytes * 2
            } else {
                bytes
            }
        });
        let bytes = bytes.clamp(FETCH_BYTES, CATCH_UP_BYTES_MAX);
        self.last = Some((round, bytes));
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the MiB of eight responses, in a log whose offsets have 1 MiB each.
    fn sizes(appended: i64, time_of: impl Fn(i64) -> Duration) -> [i64; 8] {
        let mut size = ResponseSize::default();
        let mut round = Round {
            at: Instant::now(),
            replica_end: 0,
            leader_end: 1_000,
        };
        [(); 8].map(|()| {
            let copied = i64::try_from(size.next(round) >> 20).unwrap();
            round.at += time_of(copied);
            round.replica_end += copied;
            round.leader_end += appended;
            copied
        })
    }

    const fn quick(_mib: i64) -> Duration {
        Duration::from_millis(200)
    }

    #[test]
    fn responses_grow_until_the_replica_gains_on_its_leader() {
        assert_eq!(sizes(0, quick), [1; 8]);
        assert_eq!(sizes(4, quick), [1, 2, 4, 8, 8, 8, 8, 8]);
        assert_eq!(sizes(100, quick), [1, 2, 4, 8, 16, 32, 32, 32]);
    }

    #[test]
    fn responses_stay_small_on_a_narrow_link() {
        let narrow = |mib: i64| Duration::from_millis(400 * mib.unsigned_abs());
        assert_eq!(sizes(100, narrow), [1, 2, 4, 2, 4, 2, 4, 2]);
    }
}
