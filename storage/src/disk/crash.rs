//! A simulated disk for tests. It knows which bytes and names would survive a power loss.
//!
//! - [`DiskFile::sync_data`] makes the bytes and the size of a file durable, and [`Disk::sync_dir`] the names in a folder.
//! - [`CrashDisk::crash`] returns the disk after a power loss. It has everything that was durable, and a random part of the rest: sectors of 512
//!   bytes, and names. Lost sectors have their earlier bytes, or zeros if there were none.
//! - [`CrashDisk::kill`] returns the disk after the process was killed. It has everything.
//! - Tests choose a fault by a number, not by time, so that they can try each one: the process stops after n changes, the nth sync, read or rename
//!   fails, the disk has space for n bytes, or it is full from the nth change on.
//!
//! One mutex is enough for the whole disk, since the disks of tests are small.

mod content;
mod file;
mod state;

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fmt, io,
    path::{Component, Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;

use self::{
    content::{Choice, Content, Survivors},
    file::CrashFile,
};
use super::{Disk, DiskFile, OpenMode};

const ROOT: usize = 0;

/// A simulated disk. Clones use the same files.
#[derive(Clone)]
pub struct CrashDisk(Arc<Mutex<State>>);

/// Numbers of operations of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Changes: writes, syncs, and changes of names and sizes.
    pub changes: u64,
    /// Syncs of files.
    pub syncs: u64,
    /// Reads of files.
    pub reads: u64,
    /// Bytes read.
    pub bytes_read: u64,
}

#[derive(Debug, Default)]
struct State {
    folders: Vec<Folder>,
    files: Vec<Content>,
    counters: Counters,
    /// Number of changes before the process stops.
    budget: Option<u64>,
    /// The process has stopped, so all further changes fail.
    gone: bool,
    /// Number of the sync that fails, counted from the next one.
    sync_to_fail: Option<u64>,
    /// Number of the read that fails, counted from the next one.
    read_to_fail: Option<u64>,
    /// Number of the rename that fails, counted from the next one.
    rename_to_fail: Option<u64>,
    capacity_bytes: Option<u64>,
    quota_bytes: Option<u64>,
    /// Number of changes after which the disk is full.
    full_after: Option<u64>,
    is_full: bool,
    before_sync: Option<Hook>,
    /// How many random numbers the disk has returned, also before power losses.
    randoms: u64,
}

/// A function of a test, called at a certain point.
#[derive(Clone)]
struct Hook(Arc<dyn Fn() + Send + Sync>);

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Node {
    Folder(usize),
    File(usize),
}

#[derive(Clone, Debug, Default)]
struct Folder {
    live: BTreeMap<String, Node>,
    durable: BTreeMap<String, Node>,
}

impl Default for CrashDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for CrashDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CrashDisk").finish_non_exhaustive()
    }
}

impl CrashDisk {
    /// Makes an empty disk without limits.
    pub fn new() -> Self {
        let mut state = State::default();
        state.folders.push(Folder::default());
        Self(Arc::new(Mutex::new(state)))
    }

    /// Returns the disk after a power loss. With seed 0 it has only what was durable. With other seeds it also has a part of the rest, which depends
    /// on the seed. It has no limits and no faults.
    #[must_use]
    pub fn crash(&self, seed: u64) -> Self {
        let state = self.0.lock();
        let mut after = State {
            randoms: state.randoms,
            ..State::default()
        };
        let mut choice = Choice::new(seed);
        state.copy_folder(ROOT, &mut after, &mut Survivors::Some(&mut choice));
        Self(Arc::new(Mutex::new(after)))
    }

    /// Returns the disk after the process was killed. It has everything, but unsynced changes are still not durable. It has no limits and no faults.
    #[must_use]
    pub fn kill(&self) -> Self {
        let state = self.0.lock();
        Self(Arc::new(Mutex::new(State {
            folders: state.folders.clone(),
            files: state.files.clone(),
            randoms: state.randoms,
            ..State::default()
        })))
    }

    /// Returns an independent copy of the disk in which everything is durable.
    #[must_use]
    pub fn synced_copy(&self) -> Self {
        let state = self.0.lock();
        let mut after = State {
            randoms: state.randoms,
            ..State::default()
        };
        state.copy_folder(ROOT, &mut after, &mut Survivors::All);
        Self(Arc::new(Mutex::new(after)))
    }

    /// Makes all changes after the next `changes` fail, as if the process had stopped. If the first one that fails is a write, half of its bytes are
    /// written, or none if it replaces bytes within a sector: the kernel copies these at once.
    pub fn stop_after(&self, changes: u64) {
        self.0.lock().budget = Some(changes);
    }

    /// Returns whether the process has stopped, as [`CrashDisk::stop_after`] demands.
    pub fn has_stopped(&self) -> bool {
        self.0.lock().gone
    }

    /// Makes the `nth` sync of a file from now on fail (1 is the next one). Later syncs succeed.
    pub fn fail_sync(&self, nth: u64) {
        self.0.lock().sync_to_fail = Some(nth);
    }

    /// Makes the `nth` read of a file from now on fail (1 is the next one) with a temporary error. Later reads succeed.
    pub fn fail_read(&self, nth: u64) {
        self.0.lock().read_to_fail = Some(nth);
    }

    /// Makes the `nth` rename from now on fail (1 is the next one) without any change. Later renames succeed.
    pub fn fail_rename(&self, nth: u64) {
        self.0.lock().rename_to_fail = Some(nth);
    }

    /// Whether the rename of [`CrashDisk::fail_rename`] is still to come.
    pub fn awaits_rename(&self) -> bool {
        self.0.lock().rename_to_fail.is_some()
    }

    /// Limits the bytes of all files. Of a write that does not fit, only the first bytes are written. `None` is no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.lock().capacity_bytes = bytes;
    }

    /// Sets a function that each sync of a file calls first. It can make the disk slow.
    pub fn before_sync(&self, hook: impl Fn() + Send + Sync + 'static) {
        self.0.lock().before_sync = Some(Hook(Arc::new(hook)));
    }

    /// Limits the bytes of all files as [`Self::set_capacity`] does, but [`DiskFile::disk_space`] does not show this limit.
    pub fn set_quota(&self, bytes: Option<u64>) {
        self.0.lock().quota_bytes = bytes;
    }

    /// Fills the disk after `changes` more changes. Then no file can be created or grow, and no name can get longer. `None` frees space again.
    pub fn fill_after(&self, changes: Option<u64>) {
        let mut state = self.0.lock();
        state.full_after = changes;
        state.is_full = changes == Some(0);
    }

    /// Returns the bytes that all files take, with preallocated blocks.
    pub fn used_bytes(&self) -> u64 {
        self.0.lock().used_bytes()
    }

    /// Returns the numbers of operations so far.
    pub fn counters(&self) -> Counters {
        self.0.lock().counters
    }

    /// Returns the current bytes of a file.
    pub fn bytes(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.0.lock();
        match state.find(path) {
            Some(Node::File(file)) => state.files.get(file).map(|f| f.live.clone()),
            _ => None,
        }
    }

    /// Replaces the bytes of a file durably, to simulate damage. Creates the file if it does not exist.
    pub fn set_bytes(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.0.lock();
        let (folder, name) = state.place(path)?;
        let content = Content::synced(bytes.to_vec());
        let file = match state.find(path) {
            Some(Node::File(file)) => file,
            _ => state.files.len(),
        };
        if file == state.files.len() {
            state.files.push(content);
        } else {
            *state.file_mut(file)? = content;
        }
        let folder = state.folder_mut(folder)?;
        folder.live.insert(name.clone(), Node::File(file));
        folder.durable.insert(name, Node::File(file));
        Ok(())
    }

    /// Removes a file durably, to simulate its loss.
    pub fn lose(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let (folder, name) = state.place(path)?;
        let folder = state.folder_mut(folder)?;
        folder.durable.remove(&name);
        folder.live.remove(&name).map_or_else(not_found, |_| Ok(()))
    }

    /// Returns all files with their current bytes.
    pub fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let state = self.0.lock();
        let mut files = BTreeMap::new();
        state.collect(ROOT, Path::new("/"), &mut files);
        files
    }
}

impl Disk for CrashDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.0.lock();
        let file = match state.find(path) {
            Some(Node::File(file)) => file,
            Some(Node::Folder(_)) => return Err(io::ErrorKind::IsADirectory.into()),
            None if mode != OpenMode::Create => return not_found(),
            None => {
                let (folder, name) = state.place(path)?;
                state.change()?;
                state.check_not_full()?;
                let file = state.files.len();
                state.files.push(Content::default());
                state
                    .folder_mut(folder)?
                    .live
                    .insert(name, Node::File(file));
                file
            }
        };
        Ok(Arc::new(CrashFile {
            disk: self.clone(),
            file,
            writable: mode != OpenMode::Read,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let Some(node) = state.find(from) else {
            return not_found();
        };
        let (from_folder, from_name) = state.place(from)?;
        let (to_folder, to_name) = state.place(to)?;
        state.change()?;
        if fails_now(&mut state.rename_to_fail) {
            return Err(io::Error::other("EIO"));
        }
        if to_name.len() > from_name.len() {
            state.check_not_full()?;
        }
        state.folder_mut(from_folder)?.live.remove(&from_name);
        state.folder_mut(to_folder)?.live.insert(to_name, node);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let Some(Node::File(_)) = state.find(path) else {
            return not_found();
        };
        let (folder, name) = state.place(path)?;
        state.change()?;
        state.folder_mut(folder)?.live.remove(&name);
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let Some(Node::Folder(folder)) = state.find(dir) else {
            return not_found();
        };
        state.change()?;
        let folder = state.folder_mut(folder)?;
        folder.durable = folder.live.clone();
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<(String, bool)>> {
        let state = self.0.lock();
        let Some(Node::Folder(folder)) = state.find(dir) else {
            return not_found();
        };
        let names = state.folders.get(folder).into_iter().flat_map(|f| &f.live);
        Ok(names
            .map(|(name, node)| (name.clone(), matches!(node, Node::Folder(_))))
            .collect())
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        let mut at = ROOT;
        for name in names(dir) {
            let name = text(name)?;
            let found = state.folder_mut(at)?.live.get(&name).copied();
            at = match found {
                Some(Node::Folder(folder)) => folder,
                Some(Node::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                None => {
                    state.change()?;
                    state.check_not_full()?;
                    let folder = state.folders.len();
                    state.folders.push(Folder::default());
                    state
                        .folder_mut(at)?
                        .live
                        .insert(name, Node::Folder(folder));
                    folder
                }
            };
        }
        Ok(())
    }

    fn exists(&self, path: &Path) -> bool {
        self.0.lock().find(path).is_some()
    }

    fn simulated_random(&self) -> Option<u64> {
        let mut state = self.0.lock();
        state.randoms += 1;
        Some(Choice::new(state.randoms).next())
    }
}

/// Counts one operation, and returns whether it is the one that fails.
fn fails_now(left: &mut Option<u64>) -> bool {
    let is_now = *left == Some(1);
    *left = left.filter(|_| !is_now).map(|n| n - 1);
    is_now
}

fn names(path: &Path) -> impl Iterator<Item = &OsStr> {
    path.components().filter_map(|c| match c {
        Component::Normal(name) => Some(name),
        _ => None,
    })
}

fn text(name: &OsStr) -> io::Result<String> {
    let name = name.to_str().ok_or(io::ErrorKind::InvalidInput)?;
    Ok(name.to_owned())
}

fn index(position: u64) -> io::Result<usize> {
    usize::try_from(position).map_err(|_| io::ErrorKind::InvalidInput.into())
}

fn not_found<T>() -> io::Result<T> {
    Err(io::ErrorKind::NotFound.into())
}

#[cfg(test)]
mod tests;
