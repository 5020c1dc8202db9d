//! Applies the settings of a group to one record.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use settings::share_groups::ShareGroupConfig;

use super::runs::{Holder, Lock, Record};

/// The settings of the group, and the time in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) config: ShareGroupConfig,
    /// The time of the monotonic clock, for locks.
    pub(crate) now: i64,
    /// The wall time at which a new wait begins.
    pub(crate) wall: i64,
    /// The wall time up to which waits are over.
    pub(crate) due: i64,
}

impl Rules {
    pub(crate) fn with(&self, config: ShareGroupConfig) -> Self {
        Self { config, ..*self }
    }

    pub(super) fn lock_for(&self, holder: Holder) -> Lock {
        Lock::Acquired {
            holder,
            until: self.now + i64::from(self.config.lock_ms),
        }
    }

    pub(super) fn is_last_try(&self, record: Record) -> bool {
        i32::from(record.failures) + 1 >= self.config.delivery_limit
    }

    /// Returns how many records of a batch are delivered together, if they have failed so often that one of them may be the cause. The number
    /// halves with each try, and the last try is alone.
    pub(super) fn suspects_max(&self, record: Record, batch_len: i64) -> Option<i64> {
        let harmless = (self.config.delivery_limit + 1) / 2;
        let tries = u32::try_from(i32::from(record.failures) - harmless).ok()?;
        Some(if self.is_last_try(record) {
            1
        } else {
            (batch_len >> (tries + 1)).max(1)
        })
    }

    /// Returns the time of the next try of a record that has just failed.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "a part of the hash is enough, and a wait has at most 7 days"
    )]
    pub(super) fn next_try(&self, offset: i64, failures: i16) -> i64 {
        let backoff = self.config.backoff;
        let max = backoff.waits.longest_ms();
        let wait = backoff.waits.after_ms(failures.into());
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((offset, self.wall));
        let (shortest, longest) = (
            wait * (1.0 - backoff.jitter),
            max.min(wait * (1.0 + backoff.jitter)),
        );
        let spread = (longest - shortest) * f64::from(hash as u32) / f64::from(u32::MAX);
        // The clock is rounded down.
        self.wall + 1 + (shortest + spread).ceil() as i64
    }
}
