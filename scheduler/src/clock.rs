//! Provides the current time. Tests pass a clock of their own.

use std::{
    fmt::Debug,
    sync::atomic::{AtomicI64, Ordering},
    time::{SystemTime, UNIX_EPOCH},
};

use common::units::TimestampMs;

/// The times between which the present lies, even if one clock of a cluster is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeBounds {
    /// This time has passed. It decides whether something is due.
    pub earliest: TimestampMs,
    /// It is not later than this. Delays and windows begin at this time.
    pub latest: TimestampMs,
    /// Whether the clocks agree.
    pub agreement: Agreement,
}

impl TimeBounds {
    /// Returns the time by which data expires; `None` unless the clocks agree.
    pub fn expiry_time(self) -> Option<TimestampMs> {
        (self.agreement == Agreement::Agreed).then_some(self.earliest)
    }
}

/// Whether the clocks of a cluster agree about the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agreement {
    /// Most known clocks agree, or there is only one node.
    Agreed,
    /// This node serves clients, although it has never reached another one.
    Unconfirmed,
    /// No time has a majority, or the clock of a single node has just jumped, so that the bounds can be far apart.
    Disputed,
}

/// Returns the current time in whole milliseconds, rounded down: a record that is due at `t` may fire when this returns
/// `t` or more.
pub trait Clock: Send + Sync + Debug + 'static {
    /// Returns the most likely time in UTC.
    fn wall(&self) -> TimestampMs;

    /// Returns the bounds of the time. A single clock has no others than its own time.
    fn bounds(&self) -> TimeBounds {
        let now = self.wall();
        TimeBounds {
            earliest: now,
            latest: now,
            agreement: Agreement::Agreed,
        }
    }

    /// Returns a time that has passed. Held records are due by it.
    fn earliest(&self) -> TimestampMs {
        self.bounds().earliest
    }

    /// Returns the time by which data expires; `None` while nothing may expire, because the time is not confirmed.
    fn expiry_time(&self) -> Option<TimestampMs> {
        self.bounds().expiry_time()
    }

    /// Returns the part of an age by [`Self::wall`] that must not count for expiry; `i64::MAX` while nothing may expire.
    fn doubted_ms(&self) -> i64 {
        let now = self.wall();
        (self.expiry_time()).map_or(i64::MAX, |time| (now.0 - time.0).max(0))
    }

    /// Returns how far [`Self::earliest`] is behind the clock of the machine, which ends sleeps of the kernel.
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
