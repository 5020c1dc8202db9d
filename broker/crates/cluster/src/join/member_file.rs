//! The file `cluster.json` in the node's folder: the cluster that the node belongs to, and the starts from this disk.

use std::{
    io,
    path::{Path, PathBuf},
};

use peers::ClusterName;
use serde::{Deserialize, Serialize};
use storage::{checkpoint, disk::RealDisk, sealed};

const FILE: &str = "cluster.json";
const VERSION: u32 = 1;

/// Returns whether the folder belongs to a node of a cluster of several nodes.
pub fn is_member(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// The last start of a node that the cluster knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RegisteredStart {
    /// The random number of the start.
    pub(super) start: u64,
    /// The broker epoch that the node got. Later starts have higher ones.
    pub(super) broker_epoch: i64,
}

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Membership {
    version: u32,
    /// The cluster.
    pub(super) cluster: ClusterName,
    /// The id of the node's metadata log.
    pub(super) raft_id: u64,
    /// Whether the node joins with an empty log. What an earlier run has left in the folder is removed first.
    pub(super) is_joining: bool,
    /// The starts from this disk, from the last one on that is known to be registered.
    pub(super) starts: Vec<u64>,
    /// The last start from this disk that is known to be registered.
    pub(super) last_registered: Option<u64>,
    /// The broker epoch of that start. Earlier releases do not store it.
    #[serde(default)]
    pub(super) broker_epoch: Option<i64>,
    /// Whether logs may lack committed records, because the machine lost power.
    pub(crate) may_lack_records: bool,
    /// Identifies the last boot of the machine.
    pub(super) boot: String,
    /// Whether the node was stopped, and not killed.
    pub(crate) is_stopped: bool,
}

/// Reads and writes the file.
#[derive(Debug)]
pub(crate) struct MemberFile {
    path: PathBuf,
    pub(crate) content: Membership,
}

impl MemberFile {
    /// Reads the file. Returns `None` if the node has never belonged to a cluster of several nodes.
    pub(super) fn open(dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(FILE);
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let content = sealed::unseal::<Membership>(&bytes).filter(|c| c.version == VERSION);
        let content = content.ok_or_else(|| {
            let why = format!(
                "{} is damaged, or was written by a later release",
                path.display()
            );
            io::Error::new(io::ErrorKind::InvalidData, why)
        })?;
        Ok(Some(Self { path, content }))
    }

    /// Creates the file.
    pub(super) fn create(
        dir: &Path,
        cluster: ClusterName,
        raft_id: u64,
        is_joining: bool,
    ) -> io::Result<Self> {
        let content = Membership {
            version: VERSION,
            cluster,
            raft_id,
            is_joining,
            starts: vec![],
            last_registered: None,
            broker_epoch: None,
            may_lack_records: false,
            boot: boot_id(),
            is_stopped: true,
        };
        let file = Self {
            path: dir.join(FILE),
            content,
        };
        file.write()?;
        Ok(file)
    }

    /// Begins a start of the node. Returns its random number.
    pub(super) fn begin_start(&mut self) -> io::Result<u64> {
        let boot = boot_id();
        let content = &mut self.content;
        content.may_lack_records |= !content.is_stopped && content.boot != boot;
        content.boot = boot;
        let start = rand::random();
        content.starts.push(start);
        self.write()?;
        Ok(start)
    }

    /// Notes that a start is registered. Earlier ones are forgotten. The node opens its logs only after this, so a start that ends sooner has lost nothing.
    pub(super) fn registered(&mut self, registered: RegisteredStart) -> io::Result<()> {
        self.content.is_stopped = false;
        self.content.starts = vec![registered.start];
        self.content.last_registered = Some(registered.start);
        self.content.broker_epoch = Some(registered.broker_epoch);
        self.write()
    }

    /// Writes the file. It is durable when this returns.
    pub(crate) fn write(&self) -> io::Result<()> {
        checkpoint::replace(&RealDisk, &self.path, &sealed::seal(&self.content)?)
    }
}

/// Returns a text that differs after each boot of the machine.
fn boot_id() -> String {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    id.unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_that_has_only_waited_is_no_power_loss() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = MemberFile::create(dir.path(), ClusterName::new("c", 0), 7, false).unwrap();
        file.begin_start().unwrap();
        file.content.boot = "another boot".into();
        file.begin_start().unwrap();
        assert!(!file.content.may_lack_records);
    }

    #[test]
    fn a_power_loss_is_remembered_until_the_node_is_ready() {
        let dir = tempfile::tempdir().unwrap();
        assert!(MemberFile::open(dir.path()).unwrap().is_none());
        let cluster = ClusterName::new("c", 0);
        let mut file = MemberFile::create(dir.path(), cluster, 7, false).unwrap();
        let first = file.begin_start().unwrap();
        let registered = RegisteredStart {
            start: first,
            broker_epoch: 1,
        };
        file.registered(registered).unwrap();
        let mut file = MemberFile::open(dir.path()).unwrap().unwrap();
        assert_eq!(file.content.starts, [first]);
        assert!(!file.content.may_lack_records);
        file.content.boot = "another boot".into();
        file.write().unwrap();
        for starts in [2, 3] {
            let mut file = MemberFile::open(dir.path()).unwrap().unwrap();
            file.begin_start().unwrap();
            assert!(file.content.may_lack_records);
            assert_eq!(file.content.starts.len(), starts);
        }
    }
}
