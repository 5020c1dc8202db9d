//! Reserves disk space that records of clients must not use. The broker needs it to fire held records, which appends them again. Cancelling
//! and copying forward free space, but they also write first. Schedules have no end, so they must leave the last part of the reserve.

use std::{
    path::{Path, PathBuf},
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use storage::{disk::DiskSpace, units::TimestampMs};

/// How often the free space is read. Within this time, a disk cannot write as much as the reserve.
const LOOK_AGAIN_MS: i64 = 100;
/// Schedules wait if less than the reserve divided by this is free. A disk that producers have filled must still deliver.
const LAST_PART: i64 = 4;

/// Remembers whether the disk has less free space than the reserve.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    /// The data folder. Without it, the disk is never full.
    pub(crate) folder: OnceLock<PathBuf>,
    is_touched: AtomicBool,
    is_nearly_used: AtomicBool,
    looked_at: AtomicI64,
}

impl Reserve {
    /// Returns whether the disk has less free space than the reserve.
    pub(crate) fn lacks_space(&self, now: TimestampMs) -> bool {
        self.is_touched(now, || disk_bytes(self.folder.get()?))
    }

    /// Returns whether only the last part of the reserve is free.
    pub(crate) fn is_nearly_used(&self, now: TimestampMs) -> bool {
        self.lacks_space(now) && self.is_nearly_used.load(Ordering::Relaxed)
    }

    /// Does the work of [`Self::lacks_space`]. `disk_bytes` returns the size of the disk and its free space.
    fn is_touched(
        &self,
        now: TimestampMs,
        disk_bytes: impl FnOnce() -> Option<(i64, i64)>,
    ) -> bool {
        let looked_at = self.looked_at.load(Ordering::Relaxed);
        // The clock may have been set back.
        if (now.0 - looked_at).abs() >= LOOK_AGAIN_MS {
            self.looked_at.store(now.0, Ordering::Relaxed);
            let bytes = disk_bytes();
            let is_nearly_used =
                bytes.is_some_and(|(total, free)| is_low((total, free.saturating_mul(LAST_PART))));
            self.is_touched
                .store(bytes.is_some_and(is_low), Ordering::Relaxed);
            self.is_nearly_used.store(is_nearly_used, Ordering::Relaxed);
        }
        self.is_touched.load(Ordering::Relaxed)
    }
}

/// Returns the size of a folder's file system and its free space, in bytes.
pub(crate) fn disk_bytes(folder: &Path) -> Option<(i64, i64)> {
    let stat = rustix::fs::statvfs(folder).ok()?;
    let bytes = |blocks: u64| i64::try_from(blocks.saturating_mul(stat.f_frsize)).ok();
    Some((bytes(stat.f_blocks)?, bytes(stat.f_bavail)?))
}

fn is_low((total, free): (i64, i64)) -> bool {
    !has_free_reserves(1, (total, free))
}

/// Returns whether the disk has at least this many times the reserve free.
pub(crate) fn has_free_reserves(reserves: u64, disk_bytes: (i64, i64)) -> bool {
    space(disk_bytes).keeps(reserves, 0)
}

/// Converts the result of [`disk_bytes`].
pub(crate) fn space((total, free): (i64, i64)) -> DiskSpace {
    let bytes = |bytes: i64| u64::try_from(bytes).unwrap_or(0);
    DiskSpace {
        total: bytes(total),
        free: bytes(free),
    }
}

/// Returns how much a partition may copy forward. Copies free nothing before the last one is written, and deliveries need space meanwhile, so they
/// leave a little more than schedules need. Even below that, a few records must not keep the disk full for ever.
pub(crate) fn bytes_for_copies(disk: DiskSpace) -> u64 {
    let above_floor = disk.free.saturating_sub(disk.reserve() / 3);
    above_floor.max(disk.free / 8)
}

/// Returns the free space at which copying must stop, because others have written meanwhile. `disk` is the space when it began.
pub(crate) fn floor_of_copies(disk: DiskSpace) -> u64 {
    (disk.reserve() / 4).min(disk.free / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_leave_the_part_of_the_reserve_that_schedules_need() {
        let mib_for = |free: i64| bytes_for_copies(space((3 << 30, free << 20))) >> 20;
        assert_eq!([1_000, 96, 40, 32, 0].map(mib_for), [968, 64, 8, 4, 0]);
    }

    #[test]
    fn the_free_space_is_read_every_hundred_milliseconds() {
        let gib = 1 << 30;
        let reserve = Reserve::default();
        let at = |ms, free| reserve.is_touched(TimestampMs(ms), || Some((100 * gib, free)));
        assert!(!at(1_000, gib));
        assert!(!at(1_099, 0), "not looked at again yet");
        assert!(at(1_100, 0));
        assert!(at(1_150, gib));
        assert!(!at(1_200, gib));
        assert!(at(200, 0), "a clock that was set back");
        for (ms, mib, expected) in [(2_000, 64, false), (3_000, 63, true)] {
            assert!(at(ms, mib << 20));
            assert_eq!(reserve.is_nearly_used(TimestampMs(ms)), expected);
        }
        assert!(!is_low((24 << 20, 1 << 20)), "a small disk keeps less");
    }
}
