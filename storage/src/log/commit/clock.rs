//! The monotonic clock of a group commit. In a simulation the caller moves it.

use std::time::Instant;
#[cfg(any(test, feature = "crash-disk"))]
use std::{sync::Arc, time::Duration};

#[cfg(any(test, feature = "crash-disk"))]
use parking_lot::Mutex;

/// The clock of a group commit.
#[derive(Clone, Debug, Default)]
pub(super) enum Clock {
    /// The clock of the machine.
    #[default]
    Machine,
    #[cfg(any(test, feature = "crash-disk"))]
    Manual(ManualClock),
}

impl Clock {
    pub(super) fn now(&self) -> Instant {
        match self {
            Self::Machine => now(),
            #[cfg(any(test, feature = "crash-disk"))]
            Self::Manual(clock) => clock.now(),
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "threads of their own, outside tokio; only measures spans"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// A clock that the caller moves. Clones show the same time.
#[cfg(any(test, feature = "crash-disk"))]
#[derive(Clone, Debug)]
pub struct ManualClock(Arc<Mutex<Instant>>);

#[cfg(any(test, feature = "crash-disk"))]
impl Default for ManualClock {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(now())))
    }
}

#[cfg(any(test, feature = "crash-disk"))]
impl ManualClock {
    /// Returns the time. Only differences between times of the same clock mean something.
    pub fn now(&self) -> Instant {
        *self.0.lock()
    }

    /// Moves the clock forward.
    pub fn advance(&self, by: Duration) {
        *self.0.lock() += by;
    }
}
