//! Shows the progress of a long command in one line of a terminal.

use std::{
    io::{IsTerminal, Write, stderr},
    time::Duration,
};

use tokio::time::Instant;

/// The time until the line appears, so that short commands show none.
pub(super) const SHOWN_AFTER: Duration = Duration::from_secs(1);

/// A line on standard error, which is erased when this value is dropped.
pub(super) struct Progress {
    began: Instant,
    is_shown: bool,
}

impl Progress {
    pub(super) fn begin() -> Self {
        Self {
            began: Instant::now(),
            is_shown: false,
        }
    }

    pub(super) fn show(&mut self, text: &str) {
        let elapsed = self.began.elapsed();
        if elapsed >= SHOWN_AFTER && stderr().is_terminal() {
            self.is_shown = true;
            let _ = write!(stderr(), "\r\x1b[K{} s: {text}", elapsed.as_secs());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }
}
