//! A disk that keeps only a limited number of its files open, and opens the others again when they are used.
//!
//! A file stays readable after it was removed or renamed through this disk, as an open one does. If its folder is moved away, its reads can fail,
//! but they never reach a later file with the same path.

use std::{
    collections::{HashMap, VecDeque},
    fs::File,
    io::{self, IoSlice},
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;

use super::{Disk, DiskFile, OpenMode};

/// The disk with the limit. All clones share it.
#[derive(Clone, Debug)]
pub struct FileCache(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    disk: Arc<dyn Disk>,
    open_max: usize,
    /// The files that somebody refers to. All users of a path share one.
    by_path: Mutex<HashMap<PathBuf, Weak<CachedFile>>>,
    /// The files that are open and may be closed, in the order in which they are considered for that.
    open: Mutex<VecDeque<Weak<CachedFile>>>,
}

#[derive(Debug)]
struct CachedFile {
    cache: Arc<Shared>,
    this: Weak<Self>,
    path: PathBuf,
    state: Mutex<State>,
    /// Whether the file was used since it was last considered for closing.
    was_used: AtomicBool,
}

#[derive(Debug)]
enum State {
    Open(Arc<dyn DiskFile>),
    /// The next use opens the path.
    Closed,
    /// The path does not name this file any more, so the file stays open.
    Pinned(Arc<dyn DiskFile>),
    /// The path does not name this file any more, and the file is closed.
    Gone,
}

impl FileCache {
    /// Returns a view of `disk` that has at most `open_max` files open, besides those in use at the moment and removed ones that are still read.
    pub fn new(disk: Arc<dyn Disk>, open_max: usize) -> Self {
        Self(Arc::new(Shared {
            disk,
            open_max,
            by_path: Mutex::default(),
            open: Mutex::default(),
        }))
    }

    /// Separates the users of a file from its path, which is about to name another file or none.
    fn detach(&self, path: &Path) {
        let known = self.0.by_path.lock().remove(path);
        let Some(file) = known.and_then(|file| file.upgrade()) else {
            return;
        };
        let mut state = file.state.lock();
        let handle = match &*state {
            State::Open(handle) | State::Pinned(handle) => Some(Arc::clone(handle)),
            State::Closed => self.0.disk.open(path, OpenMode::ReadWrite).ok(),
            State::Gone => None,
        };
        *state = handle.map_or(State::Gone, State::Pinned);
    }
}

impl Shared {
    /// Notes a file that was opened, and closes others that were not used for the longest time.
    fn add_open(&self, file: Weak<CachedFile>) {
        self.open.lock().push_back(file);
        // Each file gets one second chance at most, so that busy readers cannot keep this loop running.
        let mut second_chances = self.open_max;
        while let Some(oldest) = self.take_surplus() {
            let Some(file) = oldest.upgrade() else {
                continue;
            };
            if second_chances > 0 && file.was_used.swap(false, Relaxed) {
                second_chances -= 1;
                self.open.lock().push_back(oldest);
                continue;
            }
            let mut state = file.state.lock();
            if matches!(*state, State::Open(_)) {
                *state = State::Closed;
            }
        }
    }

    fn take_surplus(&self) -> Option<Weak<CachedFile>> {
        let mut open = self.open.lock();
        (open.len() > self.open_max).then(|| open.pop_front())?
    }
}

impl Disk for FileCache {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode == OpenMode::Read {
            return self.0.disk.open(path, mode);
        }
        if !self.exists(path) {
            // The folder of an earlier file may have been moved away.
            self.detach(path);
        }
        let file = {
            let mut by_path = self.0.by_path.lock();
            let file = by_path
                .get(path)
                .and_then(Weak::upgrade)
                .unwrap_or_else(|| {
                    Arc::new_cyclic(|this| CachedFile {
                        cache: Arc::clone(&self.0),
                        this: Weak::clone(this),
                        path: path.to_owned(),
                        state: Mutex::new(State::Closed),
                        was_used: AtomicBool::new(false),
                    })
                });
            by_path.insert(path.to_owned(), Arc::downgrade(&file));
            file
        };
        file.handle(mode)?;
        Ok(file)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.detach(from);
        self.detach(to);
        self.0.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.detach(path);
        self.0.disk.remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.disk.sync_dir(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<(String, bool)>> {
        self.0.disk.list(dir)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.0.disk.create_dir_all(dir)
    }

    fn exists(&self, path: &Path) -> bool {
        self.0.disk.exists(path)
    }

    fn simulated_random(&self) -> Option<u64> {
        self.0.disk.simulated_random()
    }
}

impl CachedFile {
    /// Returns the open file. If it is closed, opens it in this mode.
    fn handle(&self, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        match &*state {
            State::Open(handle) | State::Pinned(handle) => {
                self.was_used.store(true, Relaxed);
                Ok(Arc::clone(handle))
            }
            State::Gone => Err(io::ErrorKind::NotFound.into()),
            State::Closed => {
                let handle = self.cache.disk.open(&self.path, mode)?;
                *state = State::Open(Arc::clone(&handle));
                drop(state);
                self.cache.add_open(Weak::clone(&self.this));
                Ok(handle)
            }
        }
    }

    /// Returns the file for a read. A file that was lost counts as cut off.
    fn for_read(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.handle(OpenMode::ReadWrite)
            .map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => io::Error::new(io::ErrorKind::UnexpectedEof, error),
                _ => error,
            })
    }

    /// Returns the file for a change. A file that was lost is created again, so that only the reads of its old content fail.
    fn for_write(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.handle(OpenMode::Create)
    }
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        let mut by_path = self.cache.by_path.lock();
        if (by_path.get(&self.path)).is_some_and(|known| known.ptr_eq(&self.this)) {
            by_path.remove(&self.path);
        }
    }
}

impl DiskFile for CachedFile {
    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        self.for_read()?.read_exact_at(buf, position)
    }

    fn write_all_at(&self, slices: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        self.for_write()?.write_all_at(slices, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.for_write()?.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.for_write()?.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.for_read()?.len()
    }

    fn as_std(&self) -> Option<&File> {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::disk::{RealDisk, is_of_place};

    fn create(cache: &FileCache, path: &Path, content: u8) -> Arc<dyn DiskFile> {
        let file = cache.open(path, OpenMode::Create).unwrap();
        file.write_all_at(&mut [IoSlice::new(&[content])], 0)
            .unwrap();
        file
    }

    /// Returns the number of files in a folder that this process has open.
    fn open_in(dir: &Path) -> usize {
        let targets = fs::read_dir("/proc/self/fd").unwrap().flatten();
        let targets = targets.filter_map(|entry| fs::read_link(entry.path()).ok());
        targets.filter(|target| target.starts_with(dir)).count()
    }

    #[test]
    fn many_files_share_few_descriptors() {
        let (dir, cache) = (
            tempfile::tempdir().unwrap(),
            FileCache::new(Arc::new(RealDisk), 4),
        );
        let files: Vec<_> = (0..50)
            .map(|number: u8| create(&cache, &dir.path().join(number.to_string()), number))
            .collect();
        for (number, file) in (0..).zip(&files) {
            assert_eq!(file.read_vec(1, 0).unwrap(), [number]);
            assert_eq!(open_in(dir.path()), 4);
        }
        drop(files);
        assert_eq!(open_in(dir.path()), 0);
        assert!(cache.0.by_path.lock().is_empty());
    }

    #[test]
    fn a_closed_file_is_never_confused_with_a_later_one() {
        let (dir, cache) = (
            tempfile::tempdir().unwrap(),
            FileCache::new(Arc::new(RealDisk), 0),
        );
        let path = dir.path().join("file");
        let removed = create(&cache, &path, 1);
        cache.remove_file(&path).unwrap();
        let lost = create(&cache, &path, 2);
        assert_eq!(removed.read_vec(1, 0).unwrap(), [1]);

        fs::remove_file(&path).unwrap();
        assert!(is_of_place(&lost.read_vec(1, 0).unwrap_err()));
        let current = create(&cache, &path, 3);
        assert!(is_of_place(&lost.read_vec(1, 0).unwrap_err()));
        assert!(lost.set_len(0).is_err());
        assert_eq!(current.read_vec(1, 0).unwrap(), [3]);
    }
}
