//! Tests of logs of which other nodes have replicas: what they know to be committed after a start.

use super::*;
use crate::{
    control::{Marker, MarkerKind},
    log::{FirstBatch, Origin, Role, SEGMENT_HEADER_LEN},
};

const NEXT: LeaderEpoch = LeaderEpoch(EPOCH.0 + 1);

fn open_replica(disk: &CrashDisk, known: i64) -> Arc<Log> {
    let options = options(disk, small_segments());
    Log::open_replica(options, Offset(known)).unwrap().0
}

/// Returns a log that leads, and that has `records` records, of which replicas have `replicated`.
fn leading(disk: &CrashDisk, records: i64, replicated: i64) -> Arc<Log> {
    let log = open_replica(disk, 0);
    log.begin_epoch(EPOCH, Role::Leader).unwrap();
    append_more(&log, records);
    log.limit_commit(EPOCH, Offset(replicated));
    log
}

fn append_more(log: &Log, records: i64) {
    for _ in 0..records {
        append(log, idempotent(3, next_sequence(log), &[&"r".repeat(60)]));
    }
    assert!(log.sync_round(0));
}

fn next_sequence(log: &Log) -> i32 {
    log.producers().first().map_or(0, |p| p.last_sequence + 1)
}

/// Returns the log end of the checkpoint on the disk.
fn checkpointed(disk: &CrashDisk) -> Option<i64> {
    let bytes = disk.bytes(&dir().join("meta/checkpoint.json"))?;
    let at: serde_json::Value = crate::sealed::unseal(&bytes).unwrap();
    at["log_end"].as_i64()
}

#[test]
fn a_checkpoint_has_only_what_other_replicas_have() {
    let disk = empty_disk();
    let log = leading(&disk, 20, 9);
    log.checkpoint(NOW_MS).unwrap();
    assert_eq!(checkpointed(&disk), None);
    log.limit_commit(EPOCH, Offset(30));
    append_more(&log, 20);
    log.checkpoint(NOW_MS).unwrap();
    assert_eq!(checkpointed(&disk), Some(20), "the state that was kept");
    let again = open_replica(&disk.kill(), 0);
    assert_eq!(ends(&again), [0, 20, 20, 40]);
    log.limit_commit(EPOCH, Offset(40));
    log.checkpoint(NOW_MS).unwrap();
    assert_eq!(checkpointed(&disk), Some(40));
    let left = disk.synced_copy();
    assert_eq!(
        contents_of(&left, small_segments()).0,
        contents_of(&without_checkpoint(&left), small_segments()).0
    );
}

#[test]
fn a_replica_commits_its_end_when_the_leader_says_so() {
    let disk = empty_disk();
    let log = leading(&disk, 20, 20);
    log.checkpoint(NOW_MS).unwrap();
    append_more(&log, 20);
    log.limit_commit(EPOCH, Offset(25));
    for disk in [disk.kill(), without_checkpoint(&disk)] {
        let has_checkpoint = checkpointed(&disk).is_some();
        let begins_at = if has_checkpoint { 20 } else { 0 };
        for (known, expected) in [(0, begins_at), (23, 23), (99, 40)] {
            let again = open_replica(&disk.kill(), known);
            assert_eq!(ends(&again)[2..], [expected, 40], "{known}");
        }
        let again = open_replica(&disk, 0);
        again.begin_epoch(NEXT, Role::Follower).unwrap();
        for limit in 21..=40 {
            again.limit_commit(NEXT, Offset(limit));
            let [_, visible_end, high_watermark, _] = ends(&again);
            assert_eq!(visible_end, high_watermark);
            // Without a checkpoint, not each unit is known.
            assert!(high_watermark <= limit && high_watermark > limit - 5);
            assert!(!has_checkpoint || high_watermark == limit);
            let records = visible_records(&again, 0).len();
            assert_eq!(i64::try_from(records).unwrap(), high_watermark);
        }
        assert_eq!(ends(&again), [0, 40, 40, 40]);
    }
}

/// A marker behind the high watermark does not end its transaction for consumers.
#[test]
fn a_transaction_is_open_until_its_marker_is_committed() {
    let disk = empty_disk();
    let log = leading(&disk, 1, 1);
    let mut unit = idempotent(8, 0, &["a"]);
    unit.frames[0].header.attributes |= crate::batch::ATTR_TRANSACTIONAL;
    unit.frames[0].header = seal_header(unit.frames[0].header, &unit.frames[0].body);
    let first = FirstBatch {
        producer_id: 8,
        epoch: 0,
        sequence: 0,
        epoch_per_transaction: false,
    };
    let guard = log.guard(&first, NOW_MS);
    let append = |unit, origin| {
        let noted = crate::log::Noted::default();
        log.append_produced(unit, noted, EPOCH, NOW_MS, origin)
            .unwrap();
    };
    append(unit, Origin::Client { guard });
    let marker = Marker {
        kind: MarkerKind::Commit,
        coordinator_epoch: 0,
        transaction_version: 0,
    };
    let frames = vec![marker.frame(8, 0, NOW_MS)];
    append(Unit { frames }, Origin::Marker(marker));
    assert!(log.sync_round(0));
    let again = open_replica(&disk.kill(), 2);
    assert_eq!(again.offsets().last_stable, Offset(1));
    again.begin_epoch(NEXT, Role::Follower).unwrap();
    again.limit_commit(NEXT, Offset(3));
    assert_eq!(again.offsets().last_stable, Offset(3));
}

/// Returns a log of two records, of which the second begins the next epoch.
fn with_two_epochs(disk: &CrashDisk) -> Arc<Log> {
    let log = leading(disk, 1, 0);
    log.begin_epoch(NEXT, Role::Leader).unwrap();
    log.append(plain(0, &["resent"]), NEXT, NOW_MS).unwrap();
    assert!(log.sync());
    log
}

#[test]
fn no_damaged_epoch_moves_the_start_of_an_epoch() {
    let disk = empty_disk();
    let log = with_two_epochs(&disk);
    let path = log.writer().active.path.clone();
    let end = usize::try_from(log.writer().end().position).unwrap();
    let damages = [
        (SEGMENT_HEADER_LEN, NEXT),
        (end - plain(0, &["resent"]).len_bytes(), EPOCH),
    ];
    for (seed, (at, epoch)) in (0..20).zip(damages.into_iter().cycle()) {
        let disk = disk.crash(seed);
        let mut bytes = disk.bytes(&path).unwrap();
        bytes[at + 12..at + 16].copy_from_slice(&epoch.0.to_be_bytes());
        disk.set_bytes(&path, &bytes).unwrap();
        let error = Log::open_replica(options(&disk, small_segments()), Offset(0)).unwrap_err();
        assert!(error.to_string().contains("has begun"), "{error}");
    }
}

#[test]
fn a_truncated_batch_can_return_in_an_earlier_epoch() {
    let (disk, last) = (empty_disk(), LeaderEpoch(NEXT.0 + 1));
    let (log, leader) = (with_two_epochs(&disk), leading(&empty_disk(), 1, 0));
    leader.append(plain(0, &["resent"]), EPOCH, NOW_MS).unwrap();
    log.begin_epoch(last, Role::Follower).unwrap();
    log.truncate(Offset(1), NOW_MS).unwrap();
    let units = leader.read_for_replica(Offset(1), 1 << 20, true).unwrap();
    let described = leader.describe(Offset(1), Offset(2));
    log.append_copied(units.to_bytes().unwrap(), &described, last, NOW_MS)
        .unwrap();
    assert!(log.sync());
    for seed in 0..20 {
        assert_eq!(
            open_replica(&disk.crash(seed), 0).offsets().log_end,
            Offset(2)
        );
    }
}

/// Returns the units that a replica gets from an offset, their end, and whether the file was read for them.
fn read_for_replica(disk: &CrashDisk, log: &Log, from: i64) -> (Bytes, Offset, bool) {
    let reads = disk.counters().reads;
    let read = log.read_for_replica(Offset(from), 1 << 20, true).unwrap();
    let units = read.to_bytes().unwrap();
    (units, read.end, disk.counters().reads > reads)
}

#[test]
fn waiting_replicas_get_the_same_units_from_memory_until_they_are_committed() {
    let disk = empty_disk();
    let log = leading(&disk, 0, 0);
    let _waiting = log.watch_extent();
    append_more(&log, 20);
    let last_segment = log.segments.read().last().unwrap().first_offset.0;
    assert!((1..20).contains(&last_segment));
    let read = |from| read_for_replica(&disk, &log, from);
    let uncommitted: Vec<_> = (0..20).map(read).collect();
    log.limit_commit(EPOCH, Offset(20));
    for (from, (units, end, has_read_file)) in (0..).zip(uncommitted) {
        assert_eq!(has_read_file, from < last_segment, "{from}");
        assert_eq!(read(from), (units, end, true), "{from}");
    }
}

#[test]
fn a_unit_without_a_copy_is_not_skipped() {
    for (value_bytes, has_waiter) in [(40_000, true), (10, false)] {
        let disk = empty_disk();
        let options = options(&disk, LogConfig::default());
        let log = Log::open_replica(options, Offset(0)).unwrap().0;
        log.begin_epoch(EPOCH, Role::Leader).unwrap();
        let waiting = log.watch_extent();
        append_more(&log, 1);
        let _kept = has_waiter.then_some(waiting);
        append(&log, idempotent(3, 1, &[&"r".repeat(value_bytes)]));
        let sources = |from| {
            let (_, end, has_read_file) = read_for_replica(&disk, &log, from);
            (end.0, has_read_file)
        };
        assert_eq!(sources(0), (2, true));
        let _waiting = log.watch_extent();
        append_more(&log, 1);
        assert_eq!([0, 1, 2].map(sources), [(3, true), (3, true), (3, false)]);
    }
}
