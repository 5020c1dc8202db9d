//! Stores how many nodes a new cluster waits for.

use std::{
    io,
    path::{Path, PathBuf},
};

use anyhow::Context;
use parking_lot::Mutex;
use storage::{checkpoint, disk::RealDisk, sealed};

/// The number of nodes that the cluster awaits, and the file that has it; `None` in an established cluster.
#[derive(Debug, Default)]
pub(crate) struct AwaitedNodes(Mutex<Option<(usize, PathBuf)>>);

impl AwaitedNodes {
    /// Stores the number in the node's folder, or removes it.
    pub(super) fn store(&self, dir: &Path, count: Option<usize>) -> anyhow::Result<()> {
        let path = dir.join(FILE);
        let stored = match count {
            Some(count) => checkpoint::replace(&RealDisk, &path, &sealed::seal(&count)?),
            None => remove(&path),
        };
        stored.with_context(|| format!("cannot write {}", path.display()))?;
        *self.0.lock() = count.map(|count| (count, path));
        Ok(())
    }

    /// Reads the number from the node's folder.
    pub(super) fn load(&self, dir: &Path) -> anyhow::Result<()> {
        let path = dir.join(FILE);
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            bytes => bytes.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let count = sealed::unseal(&bytes);
        let count = count.with_context(|| format!("{} is damaged; remove it", path.display()))?;
        *self.0.lock() = Some((count, path));
        Ok(())
    }

    /// Returns the number.
    pub(crate) fn count(&self) -> Option<usize> {
        self.0.lock().as_ref().map(|(count, _)| *count)
    }

    pub(super) fn clear(&self) -> anyhow::Result<()> {
        let Some((_, path)) = self.0.lock().take() else {
            return Ok(());
        };
        remove(&path).with_context(|| format!("cannot remove {}", path.display()))
    }
}

/// Removes a file durably, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    match (std::fs::remove_file(path), path.parent()) {
        (Ok(()), Some(dir)) => std::fs::File::open(dir)?.sync_all(),
        (Err(error), _) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

const FILE: &str = "awaited-nodes.json";
