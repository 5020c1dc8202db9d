//! Remembers which partitions were created on this node. If the folder of one is missing, it was lost, and the partition is not new.
//!
//! ```text
//! <data>/<node>/topics/<topic id>    how many of the topic's partitions have been opened here; sealed JSON, replaced whole
//! ```
//! The file is written when the partitions are open, before a client learns that they exist. It is removed with the topic. A node of a cluster
//! makes the folder before it has partitions, so it notices if the files are lost with them.

use std::{collections::HashMap, io, path::PathBuf, sync::Arc};

use common::units::TopicId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::{
    checkpoint,
    disk::{Disk, read_all},
    sealed,
};

const VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
struct File {
    version: u32,
    partitions: i32,
}

/// The number of partitions that were created, by topic.
#[derive(Debug)]
pub(crate) struct CreatedPartitions {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    counts: Mutex<HashMap<TopicId, i32>>,
}

impl CreatedPartitions {
    /// Creates the store of these numbers in a folder.
    pub(super) fn new(dir: PathBuf, disk: Arc<dyn Disk>) -> Self {
        Self {
            dir,
            disk,
            counts: Mutex::default(),
        }
    }

    /// Returns how many of a topic's partitions were created.
    pub(super) fn count(&self, topic: TopicId) -> i32 {
        let mut counts = self.counts.lock();
        *counts.entry(topic).or_insert_with(|| {
            let file = read_all(&*self.disk, &self.path(topic)).ok();
            let file: Option<File> = file.and_then(|bytes| sealed::unseal(&bytes));
            file.filter(|f| f.version == VERSION)
                .map_or(0, |f| f.partitions)
        })
    }

    /// Returns whether the folder of the files exists.
    pub(super) fn has_folder(&self) -> bool {
        self.disk.exists(&self.dir)
    }

    /// Makes the folder of the files.
    pub(super) fn make_folder(&self) -> io::Result<()> {
        self.disk.create_dir_all(&self.dir)
    }

    /// Writes down how many were created. This is durable when the function returns.
    pub(super) fn record(&self, topic: TopicId, partitions: i32) -> io::Result<()> {
        if self.count(topic) >= partitions {
            return Ok(());
        }
        let file = File {
            version: VERSION,
            partitions,
        };
        self.make_folder()?;
        checkpoint::replace(&*self.disk, &self.path(topic), &sealed::seal(&file)?)?;
        self.counts.lock().insert(topic, partitions);
        Ok(())
    }

    /// Removes the number of a deleted topic.
    pub(super) fn forget(&self, topic: TopicId) -> io::Result<()> {
        self.counts.lock().remove(&topic);
        let path = self.path(topic);
        if self.disk.exists(&path) {
            self.disk.remove_file(&path)?;
        }
        Ok(())
    }

    fn path(&self, topic: TopicId) -> PathBuf {
        self.dir.join(topic.to_string())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use storage::stored_form::assert_stored_form;

    use super::*;

    #[test]
    fn stored_names_do_not_change() {
        assert_stored_form::<File>(&json!({"version": 1, "partitions": 3}));
    }
}
