//! Syncs all files of a file system with one call.
//!
//! To sync sixteen logs with one batch each takes sixteen `fdatasync`s, and each of them commits the file system's journal and flushes the disk's
//! cache. One `syncfs` takes little more time than one `fdatasync`. But it also waits for writes of other programs, so it is only used while the
//! machine has little unwritten data.

use std::{
    fmt::Debug,
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// If the page cache has more unwritten bytes than this, files are synced one by one.
const DIRTY_MAX: u64 = 64 << 20;
/// The shortest time between two looks at the number of unwritten bytes.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// `EXT4_SUPER_MAGIC`, `statfs(2)`.
const EXT4: u64 = 0xEF53;

/// Syncs all files of a disk with one call.
pub trait FilesystemSync: Send + Sync + Debug {
    /// Whether a sync would not wait for many bytes of other programs.
    fn is_quiet(&self) -> bool;
    /// Makes all earlier writes to all files durable.
    fn sync(&self) -> io::Result<()>;
}

/// Calls `syncfs(2)`, always on the same descriptor, so that each failed write-back of the file system is reported once.
#[derive(Debug)]
pub struct FileSystem {
    folder: File,
    /// Without a journal, ext4 writes extent blocks after it flushes the device's cache, so that another flush is necessary.
    has_journal: bool,
    looked: Mutex<Option<(Instant, bool)>>,
}

impl FileSystem {
    /// Returns the file system of a folder; `None` if `syncfs` may do less than `fdatasync` of each file. It flushes the device's cache on ext4
    /// (`ext4_sync_fs`), but not always on XFS. Before Linux 5.8 it does not report failed write-backs.
    pub fn of(folder: &Path) -> io::Result<Option<Self>> {
        let folder = File::open(folder)?;
        let kind = rustix::fs::fstatfs(&folder)?.f_type;
        let release = rustix::system::uname();
        let is_known =
            u64::try_from(kind) == Ok(EXT4) && tells_failures(&release.release().to_string_lossy());
        let has_journal = has_journal(folder.metadata()?.dev(), Path::new("/"));
        Ok(is_known.then_some(Self {
            folder,
            has_journal,
            looked: Mutex::new(None),
        }))
    }
}

/// Whether the `syncfs` of a kernel release reports failed write-backs. Linux does so from 5.8 on (commit 735e4ae5ba28).
fn tells_failures(release: &str) -> bool {
    let mut numbers = release.split(['.', '-']).map(str::parse::<u32>);
    matches!((numbers.next(), numbers.next()), (Some(Ok(major)), Some(Ok(minor))) if (major, minor) >= (5, 8))
}

impl FilesystemSync for FileSystem {
    fn is_quiet(&self) -> bool {
        let mut looked = self.looked.lock();
        let now = now();
        if let Some((at, quiet)) = *looked
            && now < at + LOOK_EVERY
        {
            return quiet;
        }
        let quiet = fs::read_to_string("/proc/meminfo")
            .ok()
            .and_then(|text| dirty_bytes(&text))
            .is_some_and(|dirty| dirty <= DIRTY_MAX);
        *looked = Some((now, quiet));
        quiet
    }

    fn sync(&self) -> io::Result<()> {
        super::syncs::counted(|| Ok(rustix::fs::syncfs(&self.folder)?))?;
        if self.has_journal {
            return Ok(());
        }
        // The sync of any file flushes the device's cache.
        self.folder.sync_data()
    }
}

/// Whether ext4 on a device has a journal, according to the kernel's files below `root`. False if these do not say so.
fn has_journal(device: u64, root: &Path) -> bool {
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let link = fs::read_link(root.join(format!("sys/dev/block/{major}:{minor}")));
    let journals = fs::read_dir(root.join("proc/fs/jbd2"));
    let (Ok(link), Ok(journals)) = (link, journals) else {
        return false;
    };
    let Some(name) = link.file_name().and_then(|name| name.to_str()) else {
        return false;
    };
    // A name like `sda1-8` has the device and the inode of the journal.
    journals.filter_map(Result::ok).any(|journal| {
        let journal = journal.file_name();
        let of = journal.to_str().and_then(|it| it.rsplit_once('-'));
        of.is_some_and(|(device, _)| device == name)
    })
}

/// Returns the number of unwritten bytes in the page cache, from the text of `/proc/meminfo`.
fn dirty_bytes(meminfo: &str) -> Option<u64> {
    let kib = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        line.trim().strip_suffix(" kB")?.parse::<u64>().ok()
    };
    Some((kib("Dirty:")? + kib("Writeback:")?) * 1024)
}

#[expect(
    clippy::disallowed_methods,
    reason = "only measures spans, on threads outside tokio"
)]
fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernels_that_report_failures() {
        for (release, tells) in [
            ("6.18.44-fc", true),
            ("5.8.0-rc1", true),
            ("5.7.19", false),
            ("4.19.0-26-amd64", false),
            ("unknown", false),
        ] {
            assert_eq!(tells_failures(release), tells, "{release}");
        }
    }

    #[test]
    fn journals_are_found_by_device() {
        let root = tempfile::tempdir().unwrap();
        let (devices, journals) = (
            root.path().join("sys/dev/block"),
            root.path().join("proc/fs/jbd2"),
        );
        for folder in [
            &devices,
            &journals.join("sda1-8"),
            &journals.join("sda11-8"),
        ] {
            fs::create_dir_all(folder).unwrap();
        }
        for (number, name) in [("8:1", "sda/sda1"), ("8:2", "sda/sda2")] {
            let device = Path::new("../../devices/virtio").join(name);
            std::os::unix::fs::symlink(device, devices.join(number)).unwrap();
        }
        for (minor, has) in [(1, true), (2, false), (3, false)] {
            let device = rustix::fs::makedev(8, minor);
            assert_eq!(has_journal(device, root.path()), has, "8:{minor}");
        }
    }

    #[test]
    fn unwritten_bytes_are_dirty_ones_and_those_being_written() {
        let text = "MemTotal:  24 kB\nDirty:             128 kB\nWriteback:           2 kB\nWritebackTmp:        7 kB\n";
        assert_eq!(dirty_bytes(text), Some(130 * 1024));
        assert_eq!(dirty_bytes("MemTotal: 24 kB\n"), None);
    }
}
