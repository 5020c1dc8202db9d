//! Logs and counts the panics of the process.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use tracing::{Level, enabled, error};

static COUNT: AtomicU64 = AtomicU64::new(0);

/// Makes each panic a log line. If the log levels would hide it, it is printed as usual.
pub(super) fn set_hook() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        COUNT.fetch_add(1, Relaxed);
        if !enabled!(Level::ERROR) {
            return print(panic);
        }
        let backtrace = Backtrace::capture();
        let is_captured = backtrace.status() == BacktraceStatus::Captured;
        error!(
            thread = std::thread::current().name(),
            why = panic.payload_as_str(),
            backtrace = is_captured.then(|| tracing::field::display(&backtrace)),
            "a thread has panicked at {}",
            panic.location().map_or_default(ToString::to_string)
        );
    }));
}

/// Returns the number of panics so far.
pub(super) fn count() -> u64 {
    COUNT.load(Relaxed)
}
