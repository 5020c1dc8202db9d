//! Provides the current time. Tests pass a clock of their own.

use std::{
    fmt::Debug,
    sync::atomic::{AtomicI64, Ordering},
    time::{SystemTime, UNIX_EPOCH},
};

use storage::units::TimestampMs;

/// Returns the current time in whole milliseconds, rounded down: a record that is due at `t` may fire when this returns
/// `t` or more.
pub trait Clock: Send + Sync + Debug + 'static {
    /// Returns the current time in UTC.
    fn wall(&self) -> TimestampMs;

    /// Returns how far this clock is behind that of the machine, which ends sleeps of the kernel.
    fn behind_machine_ms(&self) -> i64 {
        0
    }

    /// Returns how far a test has moved this clock ahead. The timestamps of clients look older by that much.
    fn moved_ms(&self) -> i64 {
        0
    }
}

/// The clock of the machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn wall(&self) -> TimestampMs {
        #[expect(
            clippy::disallowed_methods,
            reason = "the one place that reads the clock"
        )]
        let since_epoch = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        TimestampMs(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
    }
}

/// The clock of the machine, moved ahead.
#[derive(Debug, Default)]
pub struct ShiftedClock(AtomicI64);

impl ShiftedClock {
    /// Lets the clock be so many milliseconds ahead, unless it is further already.
    pub fn shift_to(&self, ahead_ms: i64) {
        self.0.fetch_max(ahead_ms, Ordering::SeqCst);
    }
}

impl Clock for ShiftedClock {
    fn wall(&self) -> TimestampMs {
        TimestampMs(SystemClock.wall().0 + self.moved_ms())
    }

    fn behind_machine_ms(&self) -> i64 {
        -self.moved_ms()
    }

    fn moved_ms(&self) -> i64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// A clock for tests. Its time changes only with [`ManualClock::set`].
#[derive(Debug, Default)]
pub struct ManualClock(AtomicI64);

impl ManualClock {
    /// Returns a clock that shows `now`.
    pub fn at(now: TimestampMs) -> Self {
        Self(AtomicI64::new(now.0))
    }

    /// Changes the time to `now`, forward or back.
    pub fn set(&self, now: TimestampMs) {
        self.0.store(now.0, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn wall(&self) -> TimestampMs {
        TimestampMs(self.0.load(Ordering::SeqCst))
    }
}
