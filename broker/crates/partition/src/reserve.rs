//! Reserves disk space that records of clients must not use. The broker needs it to fire held records, which appends them again. Cancelling
//! and copying forward free space, but they also write first. Schedules have no end, so they must leave the last part of the reserve.

use std::{
    path::{Path, PathBuf},
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use common::units::TimestampMs;
use storage::disk::DiskSpace;

/// With less than this many times the reserve left, logs free their spare space, and overdue segments wait.
pub(crate) const RESERVES_LOW: u64 = 2;

/// How often the free space is read. Within this time, a disk cannot write as much as the reserve.
const LOOK_AGAIN_MS: i64 = 100;
/// Schedules wait if less than the reserve divided by this is free. A disk that producers have filled must still deliver.
const LAST_PART: u64 = 4;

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
        self.is_touched(now, || disk_space(self.folder.get()?))
    }

    /// Returns whether only the last part of the reserve is free.
    pub(crate) fn is_nearly_used(&self, now: TimestampMs) -> bool {
        self.lacks_space(now) && self.is_nearly_used.load(Ordering::Relaxed)
    }

    /// Does the work of [`Self::lacks_space`].
    fn is_touched(&self, now: TimestampMs, read: impl FnOnce() -> Option<DiskSpace>) -> bool {
        let looked_at = self.looked_at.load(Ordering::Relaxed);
        // The clock may have been set back.
        if (now.0 - looked_at).abs() >= LOOK_AGAIN_MS {
            self.looked_at.store(now.0, Ordering::Relaxed);
            let disk = read();
            let is_touched = disk.is_some_and(|disk| !disk.keeps(1, 0));
            let is_nearly_used = disk.is_some_and(|disk| disk.free < disk.reserve() / LAST_PART);
            self.is_touched.store(is_touched, Ordering::Relaxed);
            self.is_nearly_used.store(is_nearly_used, Ordering::Relaxed);
        }
        self.is_touched.load(Ordering::Relaxed)
    }
}

/// Returns the size and the free space of a folder's file system.
pub(crate) fn disk_space(folder: &Path) -> Option<DiskSpace> {
    rustix::fs::statvfs(folder).ok().map(DiskSpace::from)
}

/// Returns how much a partition may copy forward. Copies free nothing before the last one is written, and deliveries need space meanwhile, so they
/// leave a little more than schedules need. Even below that, a few records must not keep the disk full for ever.
pub(crate) fn bytes_for_copies(disk: DiskSpace) -> u64 {
    let above_floor = disk.free.saturating_sub(disk.reserve() / 3);
    above_floor.max(disk.free / 8)
}

/// Returns the free space at which copying must stop, because others have written meanwhile. `disk` is the space when it began.
pub(crate) fn floor_of_copies(disk: DiskSpace) -> u64 {
    (disk.reserve() / LAST_PART).min(disk.free / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(total: u64, free: u64) -> DiskSpace {
        DiskSpace { total, free }
    }

    #[test]
    fn copies_leave_the_part_of_the_reserve_that_schedules_need() {
        let mib_for = |free: u64| bytes_for_copies(space(3 << 30, free << 20)) >> 20;
        assert_eq!([1_000, 96, 40, 32, 0].map(mib_for), [968, 64, 8, 4, 0]);
    }

    #[test]
    fn the_free_space_is_read_every_hundred_milliseconds() {
        let gib = 1 << 30;
        let reserve = Reserve::default();
        let at = |ms, free| reserve.is_touched(TimestampMs(ms), || Some(space(100 * gib, free)));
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
        assert!(
            space(24 << 20, 1 << 20).keeps(1, 0),
            "a small disk keeps less"
        );
    }
}
