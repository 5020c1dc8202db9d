//! Divides the open files and the memory of the process between partitions and clients. `docs/reference/sizes.md` states the shares.

use std::{fs, path::Path};

use common::process_limits;
use kafka_compat::slots::SlotLimits;

/// The memory of the node for each connection that has not logged in. Such a connection takes up to 1 MiB.
const MEMORY_PER_CONNECTION: usize = 4 << 20;
/// The fewest connections of a port.
const CONNECTIONS_MIN: usize = 16;
/// The bytes of `ulimit -d` for each thread that may block. That limit counts the 2 MiB of a stack, even if they are not used.
const DATA_PER_THREAD: usize = 16 << 20;

/// The open files and the memory that the process may have.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// The most open files.
    pub files: usize,
    /// The most bytes of memory.
    pub memory: usize,
}

/// Returns the most connections to other nodes for replay streams.
pub fn replay_connections() -> usize {
    (process_limits::open_files() / 16).clamp(CONNECTIONS_MIN, 1 << 16)
}

/// Returns the most open files of timers. A partition has up to 77, so they are opened when they are used.
pub fn timer_files() -> usize {
    process_limits::open_files() / 16
}

/// Returns the most threads that may wait for a disk or a lock. Clients that use the same partition or group start one each.
pub fn blocking_threads() -> usize {
    (process_limits::data_bytes() / DATA_PER_THREAD).clamp(32, 512)
}

/// Returns the first number in a file of the kernel.
fn number_in(path: impl AsRef<Path>) -> Option<usize> {
    let text = fs::read_to_string(path).ok()?;
    text.split_whitespace().find_map(|word| word.parse().ok())
}

/// Returns the lowest memory limit of the control groups in `/proc/self/cgroup`, and of their parents. The standard library does that for CPUs.
fn group_memory(mount: &Path, groups: &str) -> Option<usize> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let file = if controllers.is_empty() {
            "memory.max"
        } else {
            "memory.limit_in_bytes"
        };
        // A container can have its own group at the top of the mount.
        Path::new(group)
            .ancestors()
            .filter_map(|group| number_in(mount.join(controllers).join(group).join(file)))
            .min()
    });
    limits.min()
}

impl Capacity {
    /// Reads the limits of the process, of its control group and of the machine.
    pub fn of_process() -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();

        let limits = [
            number_in("/proc/meminfo").map(|kib| kib.saturating_mul(1024)),
            group_memory(Path::new("/sys/fs/cgroup"), &groups),
        ];
        Self {
            files: process_limits::open_files(),
            memory: limits
                .into_iter()
                .flatten()
                .fold(process_limits::data_bytes(), usize::min),
        }
    }

    fn connections_by_memory(self) -> usize {
        (self.memory / MEMORY_PER_CONNECTION).max(CONNECTIONS_MIN)
    }

    /// Returns the connections of all Kafka listeners together. `queued_bytes_max` is the setting `queued.max.request.bytes`.
    pub(crate) fn kafka_connections(self, queued_bytes_max: Option<usize>) -> SlotLimits {
        SlotLimits {
            memory: queued_bytes_max.unwrap_or(self.memory / 4),
            all: (self.files / 4)
                .max(self.files.saturating_sub(1024) / 5 * 4)
                .max(CONNECTIONS_MIN),
            without_login: self.connections_by_memory(),
        }
    }

    /// Returns the memory of all fetch sessions.
    pub fn fetch_session_bytes(self) -> usize {
        self.memory / 32
    }

    /// Returns the memory for the records of all replay streams.
    pub fn replay_bytes(self) -> usize {
        self.memory / 8
    }

    /// Returns the connections of the gRPC port, and those of the HTTP port.
    pub fn admin_connections(self) -> SlotLimits {
        let all = (self.files / 16).clamp(CONNECTIONS_MIN, self.connections_by_memory());
        SlotLimits {
            all,
            without_login: all,
            memory: (self.memory / 16).max(32 << 20),
        }
    }
}

#[cfg(test)]
mod tests {

    use crate::capacity::*;

    #[test]
    fn the_limit_of_a_parent_group_counts() {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/memory.max", "500"),
            ("a/b/memory.max", "max"),
            ("a/b/c/memory.max", "900"),
            ("memory/memory.limit_in_bytes", "800"),
            ("memory/a/memory.limit_in_bytes", "700"),
        ] {
            let path = mount.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        for (groups, limit) in [
            ("0::/a/b/c", Some(500)),
            ("0::/", None),
            ("2:cpu:/a\n4:memory:/a/b\n0::/", Some(700)),
            ("4:memory:/docker/1", Some(800)),
        ] {
            assert_eq!(group_memory(mount.path(), groups), limit, "{groups}");
        }
    }

    #[test]
    fn connections_leave_files_for_the_logs() {
        let shares = |files, memory| {
            let capacity = Capacity { files, memory };
            let kafka = capacity.kafka_connections(None);
            (
                kafka.all,
                kafka.without_login,
                capacity.admin_connections().all,
            )
        };
        assert_eq!(shares(1024, 1 << 30), (256, 256, 64));
        assert_eq!(shares(524_288, 16 << 30), (418_608, 4096, 4096));
    }
}
