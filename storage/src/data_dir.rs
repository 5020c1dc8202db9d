//! The data folder: the names in it, and the lock against a second node.
//!
//! ```text
//! <data>/<node>/
//!   node.json                      id of the node, and the format of the folder
//!   lock                           held while a node runs; has its process id
//!   kv/  raft/                     metadata
//!   forward/<job>-<target>.json   progress of forward jobs whose target has no transactions
//!   journal/                       acked records that are not synced in the segments yet; created when the node first uses it
//!   topics/<topic id>              number of the topic's partitions that were created here
//!   partitions/<topic>-<partition>/{segments,index,meta,timers}/
//! ```

use std::{
    fs::{File, OpenOptions, TryLockError},
    io::{self, Read, Seek, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use common::units::NodeId;
use parking_lot::Mutex;
use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{checkpoint, disk::RealDisk};

/// The latest format of data folders that this release reads and writes.
pub const FORMAT: u32 = 5;
/// The format of an empty data folder. The node raises it when it knows whether it runs alone, or which level its cluster has.
const FIRST_FORMAT: u32 = 1;

/// The folder in `<data>` that has the folder of a node while it is restored.
pub const RESTORING: &str = "restoring";

/// Why a data folder cannot be used.
#[derive(Debug, Error)]
pub enum DataDirError {
    /// Another process uses the folder.
    #[error("data folder {path} is in use by process {pid}")]
    InUse {
        /// The folder.
        path: PathBuf,
        /// The process id of the other process.
        pid: String,
    },
    /// The folder was written by a later release, or by another node.
    #[error("{path}: {why}")]
    Foreign {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The file system refused.
    #[error("cannot use {path} for the data")]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The user of the node has no permission.
    #[error("cannot write to {path}: {why}")]
    NoPermission {
        /// The file or folder.
        path: PathBuf,
        /// The owner of the data folder, and what to do.
        why: String,
    },
}

impl DataDirError {
    /// Returns the error for `path`, a file or folder in the data folder `data`.
    fn io(data: &Path, path: &Path, source: io::Error) -> Self {
        let path = path.to_path_buf();
        if source.kind() == io::ErrorKind::PermissionDenied {
            let why = no_permission(data, rustix::process::geteuid().as_raw());
            return Self::NoPermission { path, why };
        }
        Self::Io { path, source }
    }
}

/// Explains why `user` cannot write to the data folder.
fn no_permission(data: &Path, user: u32) -> String {
    let folder = data.display();
    match data.metadata().map(|data| data.uid()) {
        Ok(owner) if owner != user => format!(
            "the node runs as user {user}, but {folder} belongs to user {owner}; start the node as user {owner}, or run: chown -R {user} {folder}"
        ),
        Ok(_) => format!(
            "user {user} has no permission; if another user has run the node, run: chown -R {user} {folder}"
        ),
        Err(_) => format!(
            "user {user} may not create the folder; create it, and run: chown {user} {folder}"
        ),
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct NodeFile {
    format: u32,
    node_id: NodeId,
}

impl NodeFile {
    /// Replaces the file. It is durable when this returns.
    fn write(&self, path: &Path) -> io::Result<()> {
        checkpoint::replace(&RealDisk, path, &serde_json::to_vec_pretty(self)?)
    }
}

/// A locked data folder. It is unlocked when this is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    node: Mutex<NodeFile>,
    _lock: File,
}

impl DataDir {
    /// Creates the folder if necessary, and locks it.
    pub fn open(data: &Path, node_id: NodeId) -> Result<Self, DataDirError> {
        let path = data.join(node_id.to_string());
        let inside = data.join("node.json");
        if inside.exists() && !path.join("node.json").exists() {
            return Err(DataDirError::Foreign {
                path: inside,
                why: format!(
                    "this is the folder of a node; the data folder is the one above it, {}",
                    folder_above(data).display()
                ),
            });
        }
        let io = |at: &Path| {
            let at = at.to_path_buf();
            move |source| DataDirError::io(data, &at, source)
        };
        let partitions = path.join("partitions");
        std::fs::create_dir_all(&partitions).map_err(io(&partitions))?;
        let lock = lock(data, &path)?;
        for metadata in ["raft", "kv"] {
            check_writable(&path.join(metadata)).map_err(|(file, e)| io(&file)(e))?;
        }
        let node_file = path.join("node.json");
        let node = if node_file.exists() {
            let bytes = std::fs::read(&node_file).map_err(|cause| {
                if crate::disk::is_of_place(&cause) {
                    damaged(&node_file, &cause)
                } else {
                    io(&node_file)(cause)
                }
            })?;
            check_node_file(&node_file, &bytes, node_id)?
        } else {
            let node = NodeFile {
                format: FIRST_FORMAT,
                node_id,
            };
            node.write(&node_file).map_err(io(&node_file))?;
            node
        };
        Ok(Self {
            path,
            node: Mutex::new(node),
            _lock: lock,
        })
    }

    /// Returns the format of the folder.
    pub fn format(&self) -> u32 {
        self.node.lock().format
    }

    /// Raises the format of the folder, so that releases without this format refuse it. Never lowers it. Blocks on the disk.
    pub fn raise_format(&self, format: u32) -> io::Result<()> {
        self.change_format(|before| before.max(format))
    }

    /// Gives a folder that was emptied the format of a new one. Blocks on the disk.
    pub fn reset_format(&self) -> io::Result<()> {
        self.change_format(|_| FIRST_FORMAT)
    }

    fn change_format(&self, change: impl FnOnce(u32) -> u32) -> io::Result<()> {
        let mut node = self.node.lock();
        let format = change(node.format);
        if format != node.format {
            let changed = NodeFile { format, ..*node };
            changed.write(&self.path.join("node.json"))?;
            *node = changed;
        }
        Ok(())
    }

    /// Returns the node's folder, `<data>/<node>`.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the folder that has the folders of all partitions.
    pub fn partitions_dir(&self) -> PathBuf {
        self.path.join("partitions")
    }

    /// Returns the folder of a partition.
    pub fn partition_dir(&self, topic: &str, partition: i32) -> PathBuf {
        self.partitions_dir().join(format!("{topic}-{partition}"))
    }
}

/// Checks whether the node may write to each file of a folder. After a start by root, some files belong to root.
fn check_writable(folder: &Path) -> Result<(), (PathBuf, io::Error)> {
    // A new node has no such folder yet.
    for file in folder.read_dir().into_iter().flatten().flatten() {
        let file = file.path();
        access(&file, Access::WRITE_OK).map_err(|error| (file, error.into()))?;
    }
    Ok(())
}

/// Returns the absolute path of the folder that `folder` is in.
fn folder_above(folder: &Path) -> PathBuf {
    let absolute = std::path::absolute(folder).unwrap_or_else(|_| folder.to_path_buf());
    absolute.parent().map(Path::to_path_buf).unwrap_or(absolute)
}

/// Locks the folder `dir` of a node in the data folder `data`.
fn lock(data: &Path, dir: &Path) -> Result<File, DataDirError> {
    let path = dir.join("lock");
    let io = |source| DataDirError::io(data, &path, source);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(io)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut pid = String::new();
            // The file is only read for the error message. The folder is in use even if it cannot be read.
            let _ = file.read_to_string(&mut pid);
            return Err(DataDirError::InUse {
                path: dir.to_path_buf(),
                pid: pid.trim().to_owned(),
            });
        }
        Err(TryLockError::Error(error)) => return Err(io(error)),
    }
    file.set_len(0).map_err(io)?;
    file.rewind().map_err(io)?;
    writeln!(file, "{}", std::process::id()).map_err(io)?;
    Ok(file)
}

fn damaged(path: &Path, cause: &dyn std::error::Error) -> DataDirError {
    DataDirError::Foreign {
        path: path.to_path_buf(),
        why: format!(
            "{cause}; the file is damaged: restore it, or let a node of a cluster join again with an empty data folder, and keep the old one"
        ),
    }
}

fn check_node_file(path: &Path, bytes: &[u8], node_id: NodeId) -> Result<NodeFile, DataDirError> {
    let foreign = |why: String| DataDirError::Foreign {
        path: path.to_path_buf(),
        why,
    };
    let node: NodeFile = serde_json::from_slice(bytes).map_err(|cause| damaged(path, &cause))?;
    if !(FIRST_FORMAT..=FORMAT).contains(&node.format) {
        return Err(foreign(format!(
            "the folder has format {}, and this release reads {FIRST_FORMAT} to {FORMAT}; start the node with the release that has written it, or a later one",
            node.format
        )));
    }
    if node.node_id != node_id {
        return Err(foreign(format!(
            "it belongs to node {}, not {node_id}",
            node.node_id
        )));
    }
    Ok(node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored_form::assert_stored_form;
    use serde_json::json;

    #[test]
    fn a_folder_in_use_is_refused_and_free_again_after() {
        let dir = tempfile::tempdir().unwrap();
        let held = DataDir::open(dir.path(), NodeId(1)).unwrap();
        let refused = DataDir::open(dir.path(), NodeId(1)).unwrap_err();
        assert!(
            refused
                .to_string()
                .contains(&format!("process {}", std::process::id()))
        );
        drop(held);
        DataDir::open(dir.path(), NodeId(1)).unwrap();
    }

    #[test]
    fn the_folder_above_a_relative_one_is_named_in_full() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(folder_above(Path::new(".")), here.parent().unwrap());
        assert_eq!(folder_above(Path::new("1")), here);
    }

    #[test]
    fn the_folder_of_a_node_is_not_taken_for_the_data_folder() {
        let dir = tempfile::tempdir().unwrap();
        drop(DataDir::open(dir.path(), NodeId(1)).unwrap());
        let inside = dir.path().join("1");
        let refused = DataDir::open(&inside, NodeId(1)).unwrap_err().to_string();
        assert!(
            refused.ends_with(&dir.path().display().to_string()),
            "{refused}"
        );
        assert!(!inside.join("1").exists(), "nothing was made");
    }

    #[test]
    fn the_owner_of_a_folder_without_permission_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let owner = dir.path().metadata().unwrap().uid();
        let other = no_permission(dir.path(), owner + 1);
        assert!(
            other.contains(&format!("belongs to user {owner};")),
            "{other}"
        );
        let own = no_permission(dir.path(), owner);
        assert!(own.contains("another user has run the node"), "{own}");
        let missing = no_permission(&dir.path().join("missing"), owner);
        assert!(missing.contains("create it"), "{missing}");
    }

    #[test]
    fn the_format_only_rises_and_survives_a_start() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataDir::open(dir.path(), NodeId(1)).unwrap();
        assert_eq!(folder.format(), 1);
        folder.raise_format(2).unwrap();
        folder.raise_format(1).unwrap();
        drop(folder);
        assert_eq!(DataDir::open(dir.path(), NodeId(1)).unwrap().format(), 2);
    }

    #[test]
    fn a_later_format_is_refused_and_left_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        drop(DataDir::open(dir.path(), NodeId(1)).unwrap());
        let file = dir.path().join("1/node.json");
        let later = json!({"format": FORMAT + 1, "node_id": 1}).to_string();
        std::fs::write(&file, &later).unwrap();
        assert!(
            DataDir::open(dir.path(), NodeId(1))
                .unwrap_err()
                .to_string()
                .contains(&format!("format {}", FORMAT + 1))
        );
        assert_eq!(std::fs::read_to_string(&file).unwrap(), later);
    }

    #[test]
    fn stored_names_do_not_change() {
        assert_stored_form::<NodeFile>(&json!({"format": 1, "node_id": 1}));
    }
}
