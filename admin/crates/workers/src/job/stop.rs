//! Tells the worker's thread to end.

use std::time::Duration;

use std::sync::{Condvar, Mutex, PoisonError};

/// A request to stop, which also ends waits.
#[derive(Debug, Default)]
pub struct Stop {
    is_requested: Mutex<bool>,
    requested: Condvar,
}

impl Stop {
    /// Requests the stop.
    pub fn request(&self) {
        *self
            .is_requested
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = true;
        self.requested.notify_all();
    }

    /// Returns whether a stop was requested.
    pub fn is_requested(&self) -> bool {
        self.wait(Duration::ZERO)
    }

    /// Waits for this long, or until a stop is requested. Returns whether it is.
    pub fn wait(&self, duration: Duration) -> bool {
        let guard = self
            .is_requested
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let waited = self
            .requested
            .wait_timeout_while(guard, duration, |is_requested| !*is_requested);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, thread};

    use super::*;

    #[test]
    fn a_request_ends_a_wait() {
        let stop = Arc::new(Stop::default());
        assert!(!stop.wait(Duration::from_millis(1)));
        let other = Arc::clone(&stop);
        let waiting = thread::spawn(move || other.wait(Duration::from_mins(1)));
        stop.request();
        assert!(waiting.join().unwrap() && stop.is_requested());
    }
}
