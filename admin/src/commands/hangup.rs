//! SIGHUP, for commands that clean up when their terminal closes.

use std::{fs, io};

use tokio::signal::unix::{self, Signal, SignalKind};

/// Returns whether the process ignores SIGHUP, as it does under `nohup`.
fn is_hangup_ignored() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // SIGHUP has the lowest bit.
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 != 0)
}

/// Returns the signal; `None` if it is ignored, and must stay so.
pub(super) fn signal() -> io::Result<Option<Signal>> {
    (!is_hangup_ignored())
        .then(|| unix::signal(SignalKind::hangup()))
        .transpose()
}
