//! Reads the limits that the operating system sets for this process. Each function returns `usize::MAX` if there is no limit.

use rustix::process::{Resource, getrlimit};

/// Returns the most open files (`ulimit -n`).
pub fn open_files() -> usize {
    current(Resource::Nofile)
}

/// Returns the most bytes of data (`ulimit -d`).
pub fn data_bytes() -> usize {
    current(Resource::Data)
}

fn current(resource: Resource) -> usize {
    let limit = getrlimit(resource).current;
    limit
        .and_then(|limit| limit.try_into().ok())
        .unwrap_or(usize::MAX)
}
