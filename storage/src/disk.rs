//! The disk as a trait, so that tests can pass in a simulated one.

#[cfg(any(test, feature = "crash-disk"))]
pub mod crash;
mod file_cache;
pub mod filesystem_sync;
mod space;
pub mod syncs;

use std::{
    fmt::Debug,
    fs::{File, OpenOptions},
    io::{self, IoSlice, IoSliceMut},
    num::NonZeroU64,
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
};

use rustix::{buffer::spare_capacity, io::ReadWriteFlags};

pub use self::{file_cache::FileCache, space::DiskSpace};

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reads.
    Read,
    /// Opens an existing file for reads and writes.
    ReadWrite,
    /// Opens a file for reads and writes, and creates it if it does not exist. Existing content is kept.
    Create,
}

/// A file system.
pub trait Disk: Send + Sync + Debug {
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file or folder. The new name is durable after [`Disk::sync_dir`] of its folder.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in a folder durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Returns the names in a folder, sorted, and whether each one is a folder.
    fn list(&self, dir: &Path) -> io::Result<Vec<(String, bool)>>;
    /// Creates a folder, and missing ones above it.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Whether a file or folder exists.
    fn exists(&self, path: &Path) -> bool;
    /// Returns the next random number of a simulation, which is the same in each run; `None` if the disk is real.
    fn simulated_random(&self) -> Option<u64> {
        None
    }
}

/// An open file. It has no cursor: each call has a position.
pub trait DiskFile: Send + Sync + Debug {
    /// Fills `buf` with the bytes from `position` on. Fails if the file ends before.
    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()>;
    /// Returns `len` bytes from `position` on. Fails if the file ends before.
    fn read_vec(&self, len: usize, position: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(len);
        self.read_more(&mut bytes, len, position)?;
        Ok(bytes)
    }
    /// Appends `len` bytes from `position` on to `bytes`. Fails if the file ends before.
    fn read_more(&self, bytes: &mut Vec<u8>, len: usize, position: u64) -> io::Result<()> {
        read_into_zeros(self, bytes, len, position)
    }
    /// Whether the byte at `position` is in the page cache. False if that is not known.
    fn is_cached(&self, _position: u64) -> bool {
        true
    }
    /// Lets the kernel begin to read these bytes into the page cache, and does not wait for them. The disk serves many such reads at once.
    fn prefetch(&self, _position: u64, _len: usize) {}
    /// Writes all slices from `position` on. If this fails, a part may be written.
    fn write_all_at(&self, slices: &mut [IoSlice<'_>], position: u64) -> io::Result<()>;
    /// Makes all written bytes and the size of the file durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Truncates or extends the file, and frees blocks behind its end that [`Self::allocate`] allocated.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Allocates blocks for bytes that are written soon, also behind the end of the file, whose size does not change. If this fails, some of
    /// the blocks may be allocated.
    fn allocate(&self, _position: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }
    /// Returns the size of the file system and its free space; `None` if they are not known.
    fn disk_space(&self) -> Option<DiskSpace> {
        None
    }
    /// Returns the size of the file.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Returns the file of the operating system, from which the kernel can send; `None` for a simulated file.
    fn as_std(&self) -> Option<&File>;
}

/// Whether a read failed for good because of its position: there is a bad sector, or the file ends before.
pub fn is_of_place(cause: &io::Error) -> bool {
    use rustix::io::Errno;
    // With the last two, ext4 and XFS report that their own structures are damaged.
    let errno = Errno::from_io_error(cause);
    matches!(errno, Some(Errno::IO | Errno::UCLEAN | Errno::BADMSG))
        || cause.kind() == io::ErrorKind::UnexpectedEof
}

/// Reads a whole file.
pub fn read_all(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// The real disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(mode != OpenMode::Read)
            .create(mode == OpenMode::Create);
        Ok(Arc::new(RealFile(options.truncate(false).open(path)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        #[expect(
            clippy::disallowed_methods,
            reason = "callers sync the folder; this is the disk itself"
        )]
        std::fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let dir = File::open(dir)?;
        syncs::counted(|| dir.sync_all())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<(String, bool)>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            names.push((
                entry.file_name().to_string_lossy().into_owned(),
                entry.file_type()?.is_dir(),
            ));
        }
        names.sort();
        Ok(names)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        std::fs::create_dir_all(dir)
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }
}

#[derive(Debug)]
struct RealFile(File);

fn read_into_zeros(
    file: &(impl DiskFile + ?Sized),
    bytes: &mut Vec<u8>,
    len: usize,
    position: u64,
) -> io::Result<()> {
    let at = bytes.len();
    bytes.resize(at + len, 0);
    let (_, more) = bytes.split_at_mut(at);
    file.read_exact_at(more, position)
}

impl DiskFile for RealFile {
    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        self.0.read_exact_at(buf, position)
    }

    /// Reads into memory that was not set to zero before. If `bytes` has much more capacity than necessary, sets only the needed part to zero,
    /// since a read would fill all of the capacity.
    fn read_more(&self, bytes: &mut Vec<u8>, len: usize, position: u64) -> io::Result<()> {
        let (begin, end) = (bytes.len(), bytes.len() + len);
        if bytes.capacity() > end + len {
            return read_into_zeros(self, bytes, len, position);
        }
        bytes.reserve_exact(len);
        while bytes.len() < end {
            let at = position + (bytes.len() - begin) as u64;
            match rustix::io::pread(&self.0, spare_capacity(bytes), at) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // The capacity may have been larger than `len`.
        bytes.truncate(end);
        Ok(())
    }

    fn is_cached(&self, position: u64) -> bool {
        let mut byte = [0];
        let mut bytes = [IoSliceMut::new(&mut byte)];
        rustix::io::preadv2(&self.0, &mut bytes, position, ReadWriteFlags::NOWAIT) == Ok(1)
    }

    fn prefetch(&self, position: u64, len: usize) {
        if let Some(len) = NonZeroU64::new(len as u64) {
            // The read that follows reports an error.
            let _ = rustix::fs::fadvise(&self.0, position, Some(len), rustix::fs::Advice::WillNeed);
        }
    }

    fn write_all_at(&self, mut slices: &mut [IoSlice<'_>], mut position: u64) -> io::Result<()> {
        // Removes empty slices: a write of no bytes returns 0, as a disk does that takes no bytes.
        IoSlice::advance_slices(&mut slices, 0);
        while !slices.is_empty() {
            match rustix::io::pwritev(&self.0, slices, position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    position += n as u64;
                    IoSlice::advance_slices(&mut slices, n);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        syncs::counted(|| self.0.sync_data())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        let flags = rustix::fs::FallocateFlags::KEEP_SIZE;
        Ok(rustix::fs::fallocate(&self.0, flags, position, len)?)
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        rustix::fs::fstatvfs(&self.0).ok().map(DiskSpace::from)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn as_std(&self) -> Option<&File> {
        Some(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_slices_are_no_failed_write() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk
            .open(&dir.path().join("f"), OpenMode::Create)
            .unwrap();
        file.write_all_at(&mut [IoSlice::new(b"")], 3).unwrap();
        file.write_all_at(&mut [], 3).unwrap();
        assert_eq!(file.len().unwrap(), 0);
        let mut some = [b"".as_slice(), b"ab", b"", b"c", b""].map(IoSlice::new);
        file.write_all_at(&mut some, 1).unwrap();
        let mut read = [0; 4];
        file.read_exact_at(&mut read, 0).unwrap();
        assert_eq!(&read, b"\0abc");
    }

    /// Returns a file with ten digits, which was removed from its folder.
    fn digits() -> Arc<dyn DiskFile> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = RealDisk.open(&path, OpenMode::Create).unwrap();
        let mut some = [IoSlice::new(b"0123456789")];
        file.write_all_at(&mut some, 0).unwrap();
        file
    }

    #[test]
    fn a_read_does_not_depend_on_the_capacity() {
        let file = digits();
        for room in [0, 1, 4, 5, 9, 100] {
            let mut bytes = Vec::with_capacity(room);
            file.read_more(&mut bytes, 3, 2).unwrap();
            file.read_more(&mut bytes, 1, 9).unwrap();
            assert_eq!(bytes, b"2349", "{room}");
            assert!(file.read_more(&mut bytes, 2, 9).is_err());
        }
    }

    #[test]
    fn nothing_is_cached_behind_the_end() {
        assert!(!digits().is_cached(10));
    }
}
