//! Tests of the whole log, on a simulated disk that can lose its power ([`crate::disk::crash`]).
//!
//! Most logs have a group commit without threads. The test decides when to sync ([`Log::sync_round`]), so that each run has the same order.

mod append_and_read;
mod append_times;
mod compacted_epochs;
mod compacted_holds;
mod compaction;
mod copied;
mod crash_points;
mod damage;
mod derived;
mod description;
mod estimate;
mod failing_disk;
mod filesystem_sync;
mod fixture;
mod flipped_bits;
mod group_commit;
mod hidden_transactions;
mod interrupted_cleanup;
mod journaled;
mod leadership;
mod log_start;
mod model;
mod preallocation;
mod random_steps;
mod records_left;
mod repeatable;
mod replica;
mod retention;
mod scrub;
mod segments;
mod sequence_gaps;
mod start_anew;
mod state;
mod stored_hold;
mod torn_tail;
mod transactions;
mod truncate;
mod truncation_times;
mod workload;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use common::units::{DueTime, LeaderEpoch, Offset, ScheduleId, TimestampMs, TopicId};

use super::{
    Appended, FlushPolicy, Frame, Log, LogConfig, LogOptions, OpenError, ReadUpTo, RecoveryReport,
    Syncer, SyncerOptions, Unit,
};
use crate::{
    batch::{ATTR_FIRE, ATTR_HIDDEN, BatchHeader, BatchView, seal_header},
    disk::{Disk, crash::CrashDisk},
    frame::{CancelAction, CancelEntry, CancelFrame, Hold, Holds},
    record::{Record, RecordIter, RecordRef},
};

const TOPIC: TopicId = TopicId::from_u128(0x7e57);
const EPOCH: LeaderEpoch = LeaderEpoch(5);
/// The wall time in tests that do not depend on time.
const NOW_MS: i64 = 1_000_000;

fn dir() -> PathBuf {
    PathBuf::from("/data/t-0")
}

fn segment_path(first: i64) -> PathBuf {
    dir().join(format!("segments/{first:020}.log"))
}

/// Returns an empty disk with the durable folder for partitions.
fn empty_disk() -> CrashDisk {
    let disk = CrashDisk::new();
    disk.create_dir_all(Path::new("/data")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}

fn options(disk: &CrashDisk, config: LogConfig) -> LogOptions {
    LogOptions {
        dir: dir(),
        topic_id: TOPIC,
        partition: 0,
        config,
        disk: Arc::new(disk.clone()),
        syncer: Syncer::without_threads(Arc::default()),
        now_ms: NOW_MS,
    }
}

fn try_open(disk: &CrashDisk, config: LogConfig) -> Result<(Arc<Log>, RecoveryReport), OpenError> {
    Log::open(options(disk, config))
}

/// Opens a log whose appends are committed at once.
fn open(disk: &CrashDisk) -> Arc<Log> {
    try_open(disk, at_once()).unwrap().0
}

fn at_once() -> LogConfig {
    LogConfig {
        flush_policy: FlushPolicy::Os,
        ..LogConfig::default()
    }
}

/// Returns settings with small segments. Appends are committed when they are synced.
fn small_segments() -> LogConfig {
    LogConfig {
        segment_bytes: 1024,
        index_interval_bytes: 256,
        ..LogConfig::default()
    }
}

fn header(count: usize, timestamp: i64) -> BatchHeader {
    BatchHeader::plain(i32::try_from(count).unwrap(), timestamp)
}

fn sealed(header: BatchHeader, body: Bytes) -> Frame {
    Frame {
        header: seal_header(header, &body),
        body,
    }
}

fn record(offset_delta: i32, value: &str) -> Record {
    Record {
        offset_delta,
        value: Some(Bytes::copy_from_slice(value.as_bytes())),
        ..Record::default()
    }
}

/// Returns a DATA frame with the records of a produced batch that are not held.
fn data(original: BatchHeader, left: &[(i32, String)]) -> Frame {
    let mut body = Vec::new();
    for (delta, value) in left {
        record(*delta, value).encode(&mut body);
    }
    let header = BatchHeader {
        last_offset_delta: left.last().unwrap().0,
        records_count: i32::try_from(left.len()).unwrap(),
        ..original
    };
    sealed(header, body.into())
}

fn numbered(values: &[&str]) -> Vec<(i32, String)> {
    (0..).zip(values.iter().map(ToString::to_string)).collect()
}

/// Returns a visible batch.
fn plain(timestamp: i64, values: &[&str]) -> Unit {
    Unit {
        frames: vec![data(header(values.len(), timestamp), &numbered(values))],
    }
}

/// Returns a batch of an idempotent producer.
fn idempotent(producer_id: i64, sequence: i32, values: &[&str]) -> Unit {
    let mut unit = plain(7, values);
    for frame in &mut unit.frames {
        frame.header.producer_id = producer_id;
        frame.header.producer_epoch = 0;
        frame.header.base_sequence = sequence;
        frame.header = seal_header(frame.header, &frame.body);
    }
    unit
}

fn holds_of(list: &[(i32, String)]) -> Holds {
    let mut holds = Holds::default();
    for (delta, value) in list {
        let mut bytes = Vec::new();
        record(*delta, value).encode(&mut bytes);
        let hold = Hold {
            offset_delta: *delta,
            due: DueTime(9_000 + i64::from(*delta)),
            created: TimestampMs(7),
            schedule_key: None,
            repeats: false,
        };
        holds.push(hold, &RecordRef::read(&bytes).unwrap(), None);
    }
    holds
}

/// Returns the unit for a produced batch whose records at `held` are held: a HOLD, a CANCEL if wanted, and the DATA frame with the other records.
fn held(original: BatchHeader, values: &[&str], held: &[i32], cancel: Option<ScheduleId>) -> Unit {
    let (list, left): (Vec<_>, Vec<_>) = numbered(values)
        .into_iter()
        .partition(|(delta, _)| held.contains(delta));
    let mut following = Vec::new();
    following.extend(cancel.map(|id| cancel_frame(id, original)));
    if !left.is_empty() {
        following.push(data(original, &left));
    }
    let sizes: Vec<usize> = following.iter().map(|f| f.header.total_len()).collect();
    let (header, body) = holds_of(&list).encode(&original, &sizes, None);
    let mut frames = vec![Frame { header, body }];
    frames.extend(following);
    Unit { frames }
}

fn cancel_frame(id: ScheduleId, original: BatchHeader) -> Frame {
    let body = CancelFrame {
        undo_from: None,
        request_id: Bytes::from_static(b"r"),
        entries: vec![CancelEntry {
            id,
            due: None,
            action: CancelAction::Cancelled,
        }],
    }
    .encode();
    let header = BatchHeader {
        attributes: ATTR_HIDDEN,
        last_offset_delta: 0,
        records_count: 1,
        ..original
    };
    sealed(header, body)
}

/// Returns a unit with only a CANCEL, which takes one offset.
fn cancel(id: i64) -> Unit {
    Unit {
        frames: vec![cancel_frame(ScheduleId(id), header(1, 7))],
    }
}

fn fire(timestamp: i64, values: &[&str]) -> Unit {
    let header = BatchHeader {
        attributes: ATTR_FIRE,
        ..header(values.len(), timestamp)
    };
    Unit {
        frames: vec![data(header, &numbered(values))],
    }
}

/// Appends a unit. Returns its base offset.
fn append(log: &Log, unit: Unit) -> i64 {
    match log.append(unit, EPOCH, NOW_MS).unwrap() {
        Appended::New { base_offset, .. } => base_offset.0,
        duplicate @ Appended::Duplicate { .. } => panic!("{duplicate:?}"),
    }
}

/// Returns the frames of a unit as the log stores them at the offset `base`.
fn stamped(unit: &Unit, base: i64) -> Vec<Bytes> {
    stamped_by(unit, base, EPOCH)
}

fn stamped_by(unit: &Unit, base: i64, epoch: LeaderEpoch) -> Vec<Bytes> {
    unit.frames
        .iter()
        .map(|frame| {
            let header = BatchHeader {
                base_offset: base,
                leader_epoch: epoch.0,
                ..frame.header
            };
            [&header.encode()[..], &frame.body].concat().into()
        })
        .collect()
}

/// Returns the bytes of one read.
fn read_bytes(log: &Log, from: i64, max_bytes: usize, upto: ReadUpTo) -> Bytes {
    let result = log.read(Offset(from), max_bytes, upto, true).unwrap();
    let mut bytes = Vec::new();
    for chunk in &result.chunks {
        match chunk {
            super::Chunk::Bytes(b) => bytes.extend_from_slice(b),
            super::Chunk::File(slice) => bytes.extend_from_slice(&slice.read().unwrap()),
        }
    }
    assert_eq!(bytes.len(), result.bytes);
    bytes.into()
}

/// Returns the batches in these bytes, without an incomplete last one.
fn batches(mut bytes: Bytes) -> Vec<BatchView> {
    let mut found = Vec::new();
    while let Ok(header) = BatchHeader::parse(&bytes) {
        if header.total_len() > bytes.len() {
            break;
        }
        let batch = BatchView::parse(bytes.split_to(header.total_len())).unwrap();
        assert!(batch.verify_crc(), "a damaged batch was served: {header:?}");
        found.push(batch);
    }
    found
}

/// Reads everything from `from` on, with as many reads as necessary.
fn read_from(log: &Log, from: i64, upto: ReadUpTo) -> Vec<BatchView> {
    let mut found: Vec<BatchView> = Vec::new();
    let mut from = from;
    loop {
        let some = batches(read_bytes(log, from, 1 << 20, upto));
        let Some(last) = some.iter().map(|b| b.header.last_offset()).max() else {
            return found;
        };
        from = last + 1;
        found.extend(some);
    }
}

/// Returns the bytes of all committed frames.
fn all_frames(log: &Log) -> Vec<Bytes> {
    let start = log.offsets().log_start.0;
    let frames = read_from(log, start, ReadUpTo::All);
    frames.into_iter().map(|b| b.bytes).collect()
}

/// Returns the values of all records, with their offsets.
fn records_of(batches: &[BatchView]) -> Vec<(i64, String)> {
    let mut found = Vec::new();
    for batch in batches {
        for record in RecordIter::new(batch.records(), batch.header.records_count) {
            let record = record.unwrap();
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            found.push((
                batch.header.base_offset + i64::from(record.offset_delta),
                value,
            ));
        }
    }
    found
}

fn visible_records(log: &Log, from: i64) -> Vec<(i64, String)> {
    records_of(&read_from(log, from, ReadUpTo::Visible))
}

/// Returns log start, visible end, high watermark and log end.
fn ends(log: &Log) -> [i64; 4] {
    let o = log.offsets();
    [o.log_start, o.visible_end, o.high_watermark, o.log_end].map(|o| o.0)
}

/// The bytes of a log, and everything that it derives from them.
#[derive(Debug, PartialEq)]
struct Contents {
    ends: [i64; 4],
    frames: Vec<Bytes>,
    visible: Vec<(i64, String)>,
    /// Base offsets of hidden and FIRE frames.
    special: Vec<i64>,
    /// The results of lookups of the leader epochs up to 12.
    epochs: Vec<(i32, i64)>,
    /// The first batch at or after each time up to 20.
    times: Vec<Option<i64>>,
    max_timestamp: Option<i64>,
    /// The producers' state without the append times of their last batches, which recovery cannot derive.
    producers: serde_json::Value,
}

/// Opens the log on a copy of the disk, and reads all its contents.
fn contents_of(disk: &CrashDisk, config: LogConfig) -> (Contents, RecoveryReport) {
    let disk = disk.synced_copy();
    let (log, report) = try_open(&disk, config).unwrap();
    let base = |batch: Option<BatchView>| batch.map(|b| b.header.base_offset);
    let mut special = Vec::new();
    log.scan_special(Offset(0), &mut |batch| {
        special.push(batch.header.base_offset);
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    let contents = Contents {
        ends: ends(&log),
        frames: all_frames(&log),
        visible: visible_records(&log, log.offsets().log_start.0),
        special,
        epochs: (0..12)
            .map(|e| log.end_offset_for_epoch(LeaderEpoch(e)))
            .map(|(e, end)| (e.0, end.0))
            .collect(),
        times: (0..20)
            .map(|t| base(log.first_batch_at_or_after_time(t, Offset(0)).unwrap()))
            .collect(),
        max_timestamp: base(log.max_timestamp().unwrap()),
        producers: producers(&disk, &log),
    };
    (contents, report)
}

/// Returns the producers' state as a checkpoint writes it.
fn producers(disk: &CrashDisk, log: &Log) -> serde_json::Value {
    log.checkpoint(NOW_MS).unwrap();
    let bytes = disk.bytes(&dir().join("meta/producers.snapshot")).unwrap();
    let snapshot: serde_json::Value = crate::sealed::unseal(&bytes).unwrap();
    let mut producers = snapshot["producers"]["by_id"].clone();
    for (_, producer) in producers.as_object_mut().unwrap() {
        producer.as_object_mut().unwrap().remove("last_ms").unwrap();
    }
    producers
}

/// Returns a copy of the disk without the checkpoint, so that an open reads the whole log.
fn without_checkpoint(disk: &CrashDisk) -> CrashDisk {
    let disk = disk.synced_copy();
    // It may be missing already.
    let _ = disk.lose(&dir().join("meta/checkpoint.json")).is_err();
    disk
}
