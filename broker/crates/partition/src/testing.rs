//! A partition for tests, which control its clock and disk.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::new_without_default,
    clippy::return_self_not_must_use,
    reason = "only for tests"
)]
#![expect(missing_debug_implementations, reason = "only for tests")]

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use bytes::Bytes;
use common::units::{LeaderEpoch, Offset, PartitionKey, Producer, TimestampMs, TopicId};
use kafka_compat::{
    record_headers::{DUE_AT, SCHEDULE_ID},
    records::{self, Checked, RecordRules},
};
use scheduler::{ManualClock, StoreOptions};
use settings::{Config, load};
use storage::{
    batch::{ATTR_TRANSACTIONAL, BatchHeader, build_batch},
    control::{Marker, MarkerKind},
    disk::{Disk, crash::CrashDisk},
    log::{Chunk, FirstBatch, Log, LogOptions, Origin, ReadUpTo, Syncer, SyncerOptions},
    record::Record,
};
use telemetry::Metrics;
use tempfile::TempDir;

use crate::{
    AppendedUnit, DedupState, Once, Partition, TopicConfig,
    firing::fire_loop::{FireHandle, FireLoop},
    held::{
        HeldError, HeldRecords, accept,
        change_request::{Canceller, Outcome},
        key_index::KeyIndex,
    },
    message_ids::{MessageIdIndex, RecentIds},
};

pub const T0: i64 = 1_800_000_000_000;
pub const HOUR: i64 = 3_600_000;
pub const DAY: i64 = 24 * HOUR;

/// Segments are small, and records that consumers can read are deleted after a minute: then held records are copied forward.
pub const SMALL_SEGMENTS: [(&str, &str); 3] = [
    ("retention.ms", "60000"),
    ("segment.bytes", "16384"),
    ("file.delete.delay.ms", "0"),
];

/// Returns a disk with an empty data folder.
pub fn new_disk() -> CrashDisk {
    let disk = CrashDisk::new();
    disk.create_dir_all(&PathBuf::from("/data")).unwrap();
    disk
}

/// A partition, and the loop that fires its records.
pub struct World {
    pub disk: CrashDisk,
    pub clock: Arc<ManualClock>,
    pub partition: Arc<Partition>,
    pub fire: FireHandle,
    pub fire_loop: FireLoop,
    /// The folder of the key index. Like the page cache, it survives when the process is killed.
    pub keys: Arc<TempDir>,
    pub key_index: Arc<KeyIndex>,
}

fn topic_config(settings: &[(&str, &str)]) -> Arc<TopicConfig> {
    let broker = Config::new(load(None, &[], &[]).unwrap()).unwrap();
    let own: BTreeMap<String, String> = [("flush.policy", "os")]
        .iter()
        .chain(settings)
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    Arc::new(TopicConfig::resolve(&own, &broker))
}

/// Returns the options to open a partition's log.
pub fn log_options(disk: &CrashDisk, topic: TopicId, now: i64, config: &TopicConfig) -> LogOptions {
    LogOptions {
        dir: PathBuf::from("/data/t-0"),
        topic_id: topic,
        partition: 0,
        config: config.log_config(),
        disk: Arc::new(disk.clone()),
        syncer: Syncer::start(SyncerOptions::default()).unwrap(),
        now_ms: now,
    }
}

/// Opens a partition's log and finds its held records, as a start of the node does.
pub fn open_held(
    disk: &CrashDisk,
    topic: TopicId,
    now: i64,
    config: &TopicConfig,
    keys: Arc<KeyIndex>,
) -> Option<HeldRecords> {
    let (log, _) = Log::open(log_options(disk, topic, now, config)).ok()?;
    let timers = small_timers("/data/t-0/timers", disk);
    let key = PartitionKey { topic, index: 0 };
    HeldRecords::open(key, "t".into(), log, timers, keys, TimestampMs(now)).ok()
}

/// Returns options of a timer store that writes its files often.
pub fn small_timers(dir: &str, disk: &CrashDisk) -> StoreOptions {
    let mut options = StoreOptions::new(dir.into(), Arc::new(disk.clone()));
    (options.memtable_max, options.ahead_max) = (64, 16);
    options.small_runs_max = 3;
    options.moved_max = 2;
    options
}

/// A fired record as a consumer gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fired {
    pub id: i64,
    pub due: i64,
    pub value: Bytes,
    pub offset: i64,
}

impl World {
    pub fn new() -> Self {
        Self::of_topic(1)
    }

    /// Creates a partition of another topic, with its own disk. Tests use it for a fire loop with several partitions.
    pub fn of_topic(number: u128) -> Self {
        let disk = new_disk();
        let keys = Arc::new(TempDir::new().unwrap());
        Self::open_topic(number, disk, T0, &[], keys).unwrap()
    }

    pub fn open(disk: CrashDisk, now: i64, settings: &[(&str, &str)]) -> Option<Self> {
        Self::open_with(disk, now, settings, Arc::new(TempDir::new().unwrap()))
    }

    pub fn open_with(
        disk: CrashDisk,
        now: i64,
        settings: &[(&str, &str)],
        keys: Arc<TempDir>,
    ) -> Option<Self> {
        Self::open_topic(1, disk, now, settings, keys)
    }

    fn open_topic(
        number: u128,
        disk: CrashDisk,
        now: i64,
        settings: &[(&str, &str)],
        keys: Arc<TempDir>,
    ) -> Option<Self> {
        let topic = TopicId::from_u128(number);
        let clock = Arc::new(ManualClock::at(TimestampMs(now)));
        let config = topic_config(settings);
        let index = Arc::new(KeyIndex::open(keys.path().join("keys")).unwrap());
        let held = open_held(&disk, topic, now, &config, Arc::clone(&index))?;
        let all_metrics = Arc::new(Metrics::new().unwrap());
        let metrics = all_metrics.topic("t");
        let ids = DedupState {
            recent: RecentIds::default(),
            index: Arc::new(
                MessageIdIndex::open(keys.path(), Arc::clone(&clock) as _, all_metrics).unwrap(),
            ),
        };
        let partition = Partition::new(held, ids, LeaderEpoch(0), config, metrics);
        let partition = Arc::new(partition);
        let fire = FireHandle::new(1);
        fire.watch(&partition);
        let mut fire_loops = fire.loops(&(Arc::clone(&clock) as _));
        Some(Self {
            disk,
            fire_loop: fire_loops.remove(0),
            clock,
            partition,
            fire,
            keys,
            key_index: index,
        })
    }

    /// Kills the process, and opens the partition again.
    pub fn restarted(self, now: i64) -> Self {
        let (disk, keys) = (self.disk.kill(), Arc::clone(&self.keys));
        // RocksDB locks its folder.
        drop(self);
        Self::open_with(disk, now, &[], keys).unwrap()
    }

    /// Produces a batch. Each record has headers and a value.
    pub fn produce(&self, records: &[(Vec<(&str, String)>, &str)]) -> Result<AppendedUnit, String> {
        self.produce_as(-1, -1, records)
    }

    /// Produces a batch as an idempotent producer with this id and sequence.
    pub fn produce_as(
        &self,
        producer_id: i64,
        base_sequence: i32,
        records: &[(Vec<(&str, String)>, &str)],
    ) -> Result<AppendedUnit, String> {
        self.produce_with(0, producer_id, base_sequence, records)
    }

    /// Produces a batch in a transaction of this producer.
    pub fn produce_in_transaction(
        &self,
        producer_id: i64,
        base_sequence: i32,
        records: &[(Vec<(&str, String)>, &str)],
    ) -> Result<AppendedUnit, String> {
        self.produce_with(ATTR_TRANSACTIONAL, producer_id, base_sequence, records)
    }

    /// Ends a producer's transaction, and notifies the fire loop if the marker asks for that.
    pub fn end(&self, producer_id: i64, kind: MarkerKind) {
        let producer = Producer {
            id: producer_id,
            epoch: 0,
        };
        let marker = Marker {
            kind,
            coordinator_epoch: 0,
            transaction_version: 0,
        };
        let now = self.now();
        let appended = self.partition.append_marker(producer, marker, now);
        if appended.unwrap().arms {
            self.fire.watch(&self.partition);
        }
    }

    /// Builds a batch, and checks it as Produce does.
    pub fn check(
        &self,
        (attributes, producer_id, base_sequence): (i16, i64, i32),
        records: &[(Vec<(&str, String)>, &str)],
    ) -> Result<Checked, String> {
        let now = self.now();
        let mut body = Vec::new();
        for (delta, (headers, value)) in (0i32..).zip(records) {
            let headers = headers.iter().map(|(name, value)| {
                (
                    Bytes::from((*name).to_owned()),
                    Some(Bytes::from(value.clone())),
                )
            });
            Record {
                offset_delta: delta,
                value: Some(Bytes::from((*value).to_owned())),
                headers: headers.collect(),
                ..Record::default()
            }
            .encode(&mut body);
        }
        let count = i32::try_from(records.len()).unwrap();
        let header = BatchHeader {
            attributes,
            producer_id,
            producer_epoch: if producer_id < 0 { -1 } else { 0 },
            base_sequence,
            ..BatchHeader::plain(count, now.0)
        };
        let rules = RecordRules {
            produce_version: 9,
            max_message_bytes: 1 << 20,
            segment_bytes: 1 << 30,
            inspect: true,
            headers: kafka_compat::record_headers::HeaderRules::default(),
            message_ids: self.partition.id_hash(),
            aliases: [].into(),
            arrival: kafka_compat::record_headers::Arrival::at(now.0),
            max_delay_ms: 3_660 * DAY,
            keeps_commands: false,
            held_overdue: records::HeldOverdue::default(),
            schedules: Some(records::ScheduleRules::of_only_partition(
                recurrence::Zones::bundled(),
            )),
            log_append_time: false,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: i64::MAX,
            keys_of: None,
            codec: None,
        };
        records::check_produce(Some(build_batch(header, &body)), &rules)
            .map_err(|refusal| refusal.message)
    }

    fn produce_with(
        &self,
        attributes: i16,
        producer_id: i64,
        base_sequence: i32,
        records: &[(Vec<(&str, String)>, &str)],
    ) -> Result<AppendedUnit, String> {
        let checked = self.check((attributes, producer_id, base_sequence), records)?;
        let (header, now) = (checked.batch.header, self.now());
        let ids = checked.ids.found.clone();
        let appended = {
            let first = FirstBatch {
                producer_id,
                epoch: 0,
                sequence: header.base_sequence,
                epoch_per_transaction: false,
            };
            let log = self.partition.log();
            let guard = header.is_transactional().then(|| log.guard(&first, now.0));
            let guard = guard.flatten();
            let stored = self.partition.stored_ids(&ids).unwrap();
            let once = Once {
                ids: &ids,
                stored: &stored,
                // Duplicates are appended, too; the first record with an id keeps it.
                checked: &[],
                duplicates: &[],
                producer_id: header.is_transactional().then_some(producer_id),
            };
            let once = (!ids.is_empty()).then_some(&once);
            let accepted = accept::accept(checked);
            self.partition
                .append(accepted, Origin::Client { guard }, once, now)
        };
        self.fire.watch(&self.partition);
        appended.map_err(|e| e.to_string())
    }

    /// Holds a record. Returns its schedule id.
    pub fn hold(&self, due: i64) -> i64 {
        let at = ("chronos-deliver-at", due.to_string());
        self.produce(&[(vec![at], "v")]).unwrap().base_offset.0
    }

    pub fn hold_many(&self, dues: &[i64]) -> i64 {
        let records: Vec<_> = dues
            .iter()
            .map(|due| (vec![("chronos-deliver-at", due.to_string())], "v"))
            .collect();
        self.produce(&records).unwrap().base_offset.0
    }

    /// Sets the clock, and runs the fire loop until it has nothing left to do.
    pub fn tick(&mut self, now: i64) {
        self.fire.watch(&self.partition);
        self.tick_unnotified(now);
    }

    /// Works like [`Self::tick`], but the fire loop knows only the changes of which it was notified.
    pub fn tick_unnotified(&mut self, now: i64) {
        self.clock.set(TimestampMs(now));
        let mut idle = 0;
        for _ in 0..2_000 {
            let before = self.partition.offsets().log_end;
            self.fire_loop.turn();
            let moved = self.partition.offsets().log_end != before;
            idle = if moved { 0 } else { idle + 1 };
            // A turn may only receive an event on which the next one acts.
            if idle == 2 {
                return;
            }
        }
        panic!("the fire loop does not come to an end");
    }

    /// Returns all records that a consumer can read.
    pub fn consume(&self) -> Vec<Fired> {
        let log = self.partition.log();
        let mut found = Vec::new();
        let mut from = log.offsets().log_start;
        loop {
            let read = log.read(from, 1 << 20, ReadUpTo::Visible, true).unwrap();
            let Some(first) = read.first_offset else {
                return found;
            };
            let mut bytes = Vec::new();
            for chunk in read.chunks {
                match chunk {
                    Chunk::Bytes(b) => bytes.extend_from_slice(&b),
                    Chunk::File(slice) => bytes.extend_from_slice(&slice.read().unwrap()),
                }
            }
            let batch = storage::batch::BatchView::parse(
                Bytes::from(bytes.clone()).slice(..BatchHeader::parse(&bytes).unwrap().total_len()),
            )
            .unwrap();
            for record in records::decode(&batch).unwrap() {
                let header = |name: &str| {
                    let value = record.last_header(name)?.as_ref()?;
                    std::str::from_utf8(value).ok()?.parse::<i64>().ok()
                };
                found.push(Fired {
                    id: header(SCHEDULE_ID).unwrap_or(-1),
                    due: header(DUE_AT).unwrap_or(-1),
                    value: record.value.clone().unwrap_or_default(),
                    offset: first.0 + i64::from(record.offset_delta),
                });
            }
            from = Offset(batch.header.last_offset() + 1);
        }
    }

    pub fn fired_ids(&self) -> Vec<i64> {
        self.consume().iter().map(|fired| fired.id).collect()
    }

    /// Returns the schedule ids of the delivered records. Other records that consumers get have none.
    pub fn delivered_ids(&self) -> Vec<i64> {
        let mut ids = self.fired_ids();
        ids.retain(|id| *id >= 0);
        ids
    }

    pub fn pending(&self) -> usize {
        usize::try_from(self.partition.held().size().records).unwrap()
    }

    pub fn now(&self) -> TimestampMs {
        scheduler::Clock::wall(&*self.clock)
    }
}

impl Partition {
    /// Cancels held records as an application does.
    pub async fn cancel(
        self: &Arc<Self>,
        ids: &[common::units::ScheduleId],
        request_id: &[u8],
        now: TimestampMs,
    ) -> Result<Vec<Outcome>, HeldError> {
        (self.cancel_by(Canceller::Program, ids, request_id, now)).await
    }
}
