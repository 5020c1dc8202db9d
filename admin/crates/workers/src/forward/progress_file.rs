//! Keeps the progress of a job in a file, for targets without transactions. The ledger is in a second file.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use admin_client::wire::TopicPartition;
use anyhow::{Context, bail};

use super::{
    ledger::Ledger,
    progress::{Job, Progress, Stored},
};

const LEDGERS: &str = ".ledger";

/// The file, which one worker at a time can use.
#[derive(Debug)]
pub(super) struct ProgressFile {
    path: PathBuf,
    entries: BTreeMap<String, Progress>,
    ledgers: BTreeMap<String, Ledger>,
    /// Keeps the lock.
    _lock: File,
}

impl ProgressFile {
    /// Opens the file, which need not exist. Fails if another worker uses it.
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let shown = path.display();
        let lock = File::create(with_suffix(path, ".lock"))
            .with_context(|| format!("cannot write --progress-file {shown}"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(fs::TryLockError::WouldBlock) => bail!(
                "another worker uses --progress-file {shown}: stop it, or give this worker another file"
            ),
            Err(fs::TryLockError::Error(error)) => {
                return Err(error).with_context(|| format!("cannot lock --progress-file {shown}"));
            }
        }
        let entries = match fs::read(path) {
            Ok(text) => serde_json::from_slice(&text).with_context(|| {
                format!("--progress-file {shown} does not contain the progress of a worker")
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read --progress-file {shown}"));
            }
        };
        Ok(Self {
            path: path.to_owned(),
            entries,
            ledgers: read_ledgers(&with_suffix(path, LEDGERS)),
            _lock: lock,
        })
    }

    /// Returns what is stored for a job.
    pub(super) fn stored(&self, job: &Job) -> Stored {
        let entries = self.entries.iter();
        let partitions = entries.filter_map(|(key, progress)| Some((job.place(key)?, *progress)));
        Stored {
            partitions: partitions.collect(),
            owner: None,
            ledger: (self.ledgers.get(&job.ledger_key()).cloned()).unwrap_or_default(),
        }
    }

    /// Replaces the files, and syncs them. Dead letters are counted before the progress passes them.
    pub(super) fn write(
        &mut self,
        job: &Job,
        changed: &[(TopicPartition, Progress)],
        ledger: Option<&Ledger>,
    ) -> anyhow::Result<()> {
        if let Some(ledger) = ledger {
            self.ledgers.insert(job.ledger_key(), ledger.clone());
            let path = with_suffix(&self.path, LEDGERS);
            replace(&path, &serde_json::to_vec_pretty(&self.ledgers)?)
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
        for (place, progress) in changed {
            self.entries.insert(job.key(place), *progress);
        }
        let text = serde_json::to_string_pretty(&self.entries)?;
        replace(&self.path, text.as_bytes())
            .with_context(|| format!("cannot write --progress-file {}", self.path.display()))
    }
}

/// Returns no ledger if the file is missing or damaged. The node has a copy.
fn read_ledgers(path: &Path) -> BTreeMap<String, Ledger> {
    let read = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return BTreeMap::new(),
        read => read.and_then(|text| Ok(serde_json::from_slice(&text)?)),
    };
    read.unwrap_or_else(|error| {
        output::warn(&format!(
            "cannot read {}: {error}; the job continues with the node's count of its dead letters",
            path.display()
        ));
        BTreeMap::new()
    })
}

#[expect(
    clippy::disallowed_methods,
    reason = "chronosctl does not use the storage crate; the file is synced here"
)]
fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    let new = with_suffix(path, ".new");
    let mut file = File::create(&new)?;
    file.write_all(text)?;
    file.sync_all()?;
    fs::rename(&new, path)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn progress_is_kept_for_one_worker_at_a_time() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("progress.json");
        let job = Job::new("c", "j").unwrap();
        let place = TopicPartition {
            topic: "t".into(),
            partition: 1,
        };
        let progress = Progress {
            next_offset: 5,
            topic_id: Uuid::nil(),
            leader_epoch: Some(2),
            epoch_start: None,
            last_timestamp: None,
        };
        let mut file = ProgressFile::open(&path).unwrap();
        assert_eq!(file.stored(&job), Stored::default());
        let ledger = Ledger::default().with_dead_letters(3);
        (file.write(&job, &[(place.clone(), progress)], Some(&ledger))).unwrap();
        let why = ProgressFile::open(&path).unwrap_err().to_string();
        assert!(why.starts_with("another worker uses"), "{why}");
        drop(file);
        let file = ProgressFile::open(&path).unwrap();
        assert_eq!(file.stored(&job).partitions[&place], progress);
        assert_eq!(file.stored(&Job::new("c", "k").unwrap()), Stored::default());
        assert_eq!(file.stored(&job).ledger, ledger);
        drop(file);
        fs::write(with_suffix(&path, LEDGERS), "?").unwrap();
        let stored = ProgressFile::open(&path).unwrap().stored(&job);
        assert_eq!(
            (stored.partitions.len(), stored.ledger),
            (1, Ledger::default())
        );
        fs::write(&path, "?").unwrap();
        assert!(ProgressFile::open(&path).is_err());
    }
}
