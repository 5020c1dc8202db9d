//! Finds out which bytes of a segment this process has just written, without any work for an append.
//!
//! Readers note the size of the segment from time to time. All bytes behind a size were written after it was noted.

use std::time::{Duration, Instant};

/// Bytes count as just written for at most this long. The kernel keeps such bytes in memory, so damage of the disk cannot have changed them.
const FRESH_FOR: Duration = Duration::from_secs(20);

/// The size of a segment at a time.
#[derive(Clone, Copy, Debug)]
struct Note {
    size: u64,
    at: Instant,
}

/// The two latest notes of a segment's size.
#[derive(Debug, Default)]
pub(crate) struct FreshTail {
    older: Option<Note>,
    newer: Option<Note>,
}

impl FreshTail {
    /// Returns whether the bytes from a position on were just written. `size` is that of the segment now.
    pub(crate) fn has(&mut self, position: u64, size: u64, now: Instant) -> bool {
        if (self.newer).is_none_or(|newer| now - newer.at >= FRESH_FOR / 2) {
            self.older = self.newer.replace(Note { size, at: now });
        }
        let mut notes = self.older.iter().chain(&self.newer);
        notes.any(|note| position >= note.size && now - note.at < FRESH_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_behind_a_recent_size_are_fresh() {
        let (mut tail, start) = (FreshTail::default(), tokio::time::Instant::now().into_std());
        // The position of a read, the size of the segment, the second, and the result.
        for (position, size, second, is_fresh) in [
            (0, 100, 0, false),
            (99, 200, 1, false),
            (100, 200, 1, true),
            (100, 300, 19, true),
            (200, 400, 20, false),
            (300, 400, 20, true),
            (400, 500, 60, false),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(
                tail.has(position, size, now),
                is_fresh,
                "{position} at {second} s"
            );
        }
    }
}
