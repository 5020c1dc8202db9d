//! The folder of a node while it is restored. It gets its name last, so an interrupted restore leaves no node with a part of the data.

use std::{
    fs::{self, File},
    path::PathBuf,
};

use anyhow::{Context, bail, ensure};
use common::units::NodeId;
use settings::Config;
use storage::{
    data_dir::{DataDir, FORMAT, RESTORING},
    disk::{Disk, OpenMode, RealDisk},
};

/// A locked folder, which is removed unless it is published. Its empty parent then keeps the node from starting without data.
pub(super) struct NewFolder {
    pub(super) dir: DataDir,
    data: PathBuf,
    node: NodeId,
}

impl NewFolder {
    /// Creates the folder for logs of this size.
    pub(super) fn create(config: &Config, bytes: u64) -> anyhow::Result<Self> {
        let (data, node) = (config.data_dir.clone(), config.node_id);
        let mut names = data
            .read_dir()
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name());
        if let Some(name) = names.find(|name| name != RESTORING && name != "lost+found") {
            bail!(
                "{} is not empty: it has {}; name an empty folder with --data-dir",
                data.display(),
                name.display()
            );
        }
        let temporary = data.join(RESTORING);
        // The lock shows that no other restore uses these files.
        let interrupted = DataDir::open(&temporary, node)?;
        fs::remove_dir_all(interrupted.path()).context("cannot remove an interrupted restore")?;
        let folder = Self {
            dir: DataDir::open(&temporary, node)?,
            data,
            node,
        };
        if let Some(space) = RealDisk
            .open(&folder.dir.path().join("lock"), OpenMode::ReadWrite)?
            .disk_space()
        {
            ensure!(
                space.keeps(1, bytes),
                "the restore needs {} bytes, and {} has {} free",
                bytes + space.reserve(),
                folder.data.display(),
                space.free
            );
        }
        Ok(folder)
    }

    /// Makes it the folder of the node, durably.
    pub(super) fn publish(&self) -> anyhow::Result<()> {
        self.dir.raise_format(FORMAT)?;
        rustix::fs::syncfs(File::open(self.dir.path())?)?;
        RealDisk.rename(self.dir.path(), &self.data.join(self.node.to_string()))?;
        RealDisk.sync_dir(&self.data)?;
        // A node that has its folder starts anyway.
        let _ = fs::remove_dir_all(self.data.join(RESTORING));
        Ok(())
    }
}

impl Drop for NewFolder {
    fn drop(&mut self) {
        // The next restore removes what is left.
        let _ = fs::remove_dir_all(self.dir.path());
    }
}
