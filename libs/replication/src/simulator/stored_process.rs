//! What a process has of a stored log: the open log, its group commit with the journal, and their clock.

use std::path::Path;
use std::sync::Arc;

use common::units::{Offset, TopicId};
use storage::{
    disk::{Disk, crash::CrashDisk},
    journal::Journal,
    log::{FlushPolicy, JournalOptions, Log, LogConfig, LogOptions, ManualClock, ManualSyncer},
};

const NODE: &str = "/data";
const TOPIC: TopicId = TopicId::from_u128(0x7e57);
/// The wall time of all appends. Nothing here depends on the age of records.
pub(super) const NOW_MS: i64 = 1_000_000;
/// A sync that needs more steps never ends.
const STEPS_MAX: usize = 100;

/// An open log with what does its syncs.
#[derive(Debug)]
pub(super) struct StoredProcess {
    pub(super) log: Arc<Log>,
    acks_after_sync: bool,
    syncer: ManualSyncer,
    clock: ManualClock,
}

impl StoredProcess {
    /// Opens the journal and the log, as a node does when it starts.
    pub(super) fn start(
        disk: &CrashDisk,
        acks_after_sync: bool,
        high_watermark: i64,
    ) -> Result<Self, String> {
        let node = Path::new(NODE);
        let created = disk.create_dir_all(node);
        let created = created.and_then(|()| disk.sync_dir(Path::new("/")));
        created.map_err(|error| error.to_string())?;
        let (journal, _) = Journal::open(disk, node).map_err(|error| error.to_string())?;
        let clock = ManualClock::default();
        let journal = JournalOptions {
            disk: Arc::new(disk.clone()),
            node_dir: node.to_owned(),
            journal,
            bytes_max: 48 << 10,
        };
        let syncer = ManualSyncer::new(clock.clone(), Some(journal));
        let options = LogOptions {
            dir: node.join("t-0"),
            topic_id: TOPIC,
            partition: 0,
            config: LogConfig {
                segment_bytes: 2_000,
                index_interval_bytes: 300,
                flush_policy: if acks_after_sync {
                    FlushPolicy::Ack
                } else {
                    FlushPolicy::Os
                },
                ..LogConfig::default()
            },
            disk: Arc::new(disk.clone()),
            syncer: syncer.syncer(),
            now_ms: NOW_MS,
        };
        let opened = Log::open_replica(options, Offset(high_watermark));
        let (log, _) = opened.map_err(|error| error.to_string())?;
        Ok(Self {
            log,
            acks_after_sync,
            syncer,
            clock,
        })
    }

    /// Does the work of the group commit until everything is synced.
    pub(super) fn sync(&mut self) -> Result<(), String> {
        if !self.acks_after_sync && !self.log.sync() {
            return Err("the log is poisoned".to_owned());
        }
        for _ in 0..STEPS_MAX {
            if self.syncer.sync_files() || self.syncer.write_journal() {
                continue;
            }
            let offsets = self.log.offsets();
            if offsets.synced_end == offsets.log_end {
                return Ok(());
            }
            self.clock
                .advance(self.syncer.next_in().unwrap_or_default());
        }
        Err(format!("it never ends: {:?}", self.log.offsets()))
    }
}
