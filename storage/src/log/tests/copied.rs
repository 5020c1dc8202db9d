//! Tests of units that a replica copies from the leader's log.

use super::{
    compaction::{RULES, TestHooks, keyed, state},
    workload, *,
};
use crate::log::{AppendError, LogDescription, ReadError, Role};

/// Returns a log that follows in this epoch.
pub(super) fn following(disk: &CrashDisk, epoch: LeaderEpoch, config: LogConfig) -> Arc<Log> {
    let log = Log::open_replica(options(disk, config), Offset(0))
        .unwrap()
        .0;
    log.begin_epoch(epoch, Role::Follower).unwrap();
    log
}

/// Copies units of up to `max_bytes` until the replica has all, and syncs it.
pub(super) fn copy(from: &Log, to: &Log, epoch: LeaderEpoch, max_bytes: usize) -> usize {
    let mut copied = 0;
    loop {
        let at = to.offsets().log_end;
        let read = from.read_for_replica(at, max_bytes, true).unwrap();
        let bytes = read.to_bytes().unwrap();
        assert_eq!(bytes.len(), read.bytes);
        if bytes.is_empty() {
            assert_eq!(at, from.offsets().log_end);
            assert!(to.sync_round(0));
            return copied;
        }
        let offsets = to
            .append_copied(bytes, &LogDescription::default(), epoch, NOW_MS)
            .unwrap();
        assert_eq!(offsets.log_end, read.end);
        copied += 1;
    }
}

fn unfit(log: &Log, bytes: Bytes, epoch: LeaderEpoch) -> String {
    let before = log.offsets();
    match log.append_copied(bytes, &LogDescription::default(), epoch, NOW_MS) {
        Err(AppendError::Unfit(why)) => {
            assert_eq!(log.offsets(), before);
            why
        }
        other => panic!("{other:?}"),
    }
}

/// The replica has the same frames and the same derived state, however small the reads are, and after a power loss.
#[test]
fn a_replica_equals_the_log_that_it_copies() {
    for flush_policy in [FlushPolicy::Ack, FlushPolicy::Os] {
        let config = workload::config(flush_policy);
        let leader = empty_disk();
        let run = workload::run(&leader, config);
        let log = run.log.unwrap();
        let expected = contents_of(&leader, config).0;
        for max_bytes in [1, 900, 5_000, 1 << 20] {
            let disk = empty_disk();
            let epoch = LeaderEpoch(9);
            let replica = following(&disk, epoch, config);
            let reads = copy(&log, &replica, epoch, max_bytes);
            assert!(max_bytes > 1 || reads == run.appended.len());
            let [.., high_watermark, log_end] = ends(&replica);
            assert_eq!((high_watermark, log_end), (0, expected.ends[3]));
            replica.limit_commit(epoch, Offset(log_end));
            assert_eq!(ends(&replica), expected.ends);
            assert_eq!(all_frames(&replica), expected.frames);
            assert_eq!(contents_of(&disk.crash(0), config).0, expected);
        }
    }
}

#[test]
fn a_replica_reads_what_is_not_committed_and_not_synced() {
    let log = try_open(&empty_disk(), small_segments()).unwrap().0;
    let unit = held(header(3, 7), &["a", "b", "c"], &[0, 2], None);
    append(&log, unit.clone());
    assert_eq!(ends(&log), [0, 0, 0, 3]);
    let frames = stamped(&unit, 0).concat();
    for offset in 0..3 {
        let read = log.read_for_replica(Offset(offset), 1, true).unwrap();
        assert_eq!(read.to_bytes().unwrap(), frames);
        assert_eq!((read.first_offset, read.end), (Some(Offset(0)), Offset(3)));
        let none = log.read_for_replica(Offset(offset), 100, false).unwrap();
        assert_eq!(none.bytes, 0, "a unit is not split");
    }
    assert_eq!(log.read_for_replica(Offset(3), 9, true).unwrap().bytes, 0);
    let beyond = log.read_for_replica(Offset(4), 9, true);
    assert!(matches!(beyond, Err(ReadError::OutOfRange { .. })));
}

#[test]
fn only_whole_units_that_follow_are_appended() {
    let leader = try_open(&empty_disk(), small_segments()).unwrap().0;
    let unit = held(header(3, 7), &["a", "b", "c"], &[0, 2], None);
    for epoch in [1, 1, 3] {
        leader
            .append(unit.clone(), LeaderEpoch(epoch), NOW_MS)
            .unwrap();
    }
    let read = |from| {
        let read = leader.read_for_replica(Offset(from), 1, true).unwrap();
        read.to_bytes().unwrap()
    };
    let replica = following(&empty_disk(), LeaderEpoch(3), small_segments());
    let epoch = LeaderEpoch(3);
    let (first, second, third) = (read(0), read(3), read(6));
    let hold = BatchHeader::parse(&first).unwrap().total_len();
    assert!(unfit(&replica, first.slice(..hold), epoch).contains("cut off"));
    assert!(unfit(&replica, first.slice(..first.len() - 1), epoch).contains("cut off"));
    assert!(unfit(&replica, second.clone(), epoch).contains("offset 3 where 0 follows"));
    let mut damaged = first.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    assert!(unfit(&replica, damaged.into(), epoch).contains("checksum"));
    replica
        .append_copied(first.clone(), &LogDescription::default(), epoch, NOW_MS)
        .unwrap();
    assert!(unfit(&replica, first, epoch).contains("offset 0 where 3 follows"));
    replica
        .append_copied(second, &LogDescription::default(), epoch, NOW_MS)
        .unwrap();
    let other = replica.append_copied(
        third.clone(),
        &LogDescription::default(),
        LeaderEpoch(4),
        NOW_MS,
    );
    assert!(matches!(other, Err(AppendError::Fenced { .. })));
    assert!(matches!(
        replica.append(unit, epoch, NOW_MS),
        Err(AppendError::Fenced { .. })
    ));
    replica
        .append_copied(third, &LogDescription::default(), epoch, NOW_MS)
        .unwrap();
    let older = following(&empty_disk(), LeaderEpoch(2), small_segments());
    copy(
        &replica,
        &following(&empty_disk(), epoch, small_segments()),
        epoch,
        1,
    );
    let all = replica.read_for_replica(Offset(0), 1 << 20, true).unwrap();
    let why = unfit(&older, all.to_bytes().unwrap(), LeaderEpoch(2));
    assert!(why.contains("leader epoch 3"), "{why}");
}

/// Compaction of the leader merges removed offsets. A replica that ends anywhere within them continues with the rest.
#[test]
fn a_replica_can_end_within_removed_offsets() {
    let disk = empty_disk();
    let leader = try_open(&disk, small_segments()).unwrap().0;
    let replicas: Vec<_> = (0..30)
        .map(|_| {
            let unit = keyed(&[("a", Some("value")), ("b", Some("value"))]);
            append(&leader, unit);
            let replica = following(&empty_disk(), EPOCH, small_segments());
            copy(&leader, &replica, EPOCH, 1 << 20);
            replica
        })
        .collect();
    assert!(leader.sync_round(0));
    let hooks = TestHooks::default();
    leader.compact(&RULES, NOW_MS, &hooks).unwrap().unwrap();
    let kept = visible_records(&leader, 0);
    for replica in replicas {
        let before = ends(&replica)[3];
        copy(&leader, &replica, EPOCH, 1);
        replica.limit_commit(EPOCH, Offset(60));
        assert_eq!(ends(&replica), ends(&leader));
        let mut copied = visible_records(&replica, before);
        copied.retain(|(offset, _)| *offset >= before);
        let expected: Vec<_> = kept.iter().filter(|(o, _)| *o >= before).cloned().collect();
        assert_eq!(copied, expected, "from {before}");
    }
}

/// Compaction leaves the first record of a batch. A replica copies it, and then follows a leader that has the whole batch.
#[test]
fn a_replica_of_a_compacted_log_follows_one_that_is_not_compacted() {
    let leader = try_open(&empty_disk(), small_segments()).unwrap().0;
    append(&leader, keyed(&[("a", Some("1")), ("b", Some("1"))]));
    for _ in 0..30 {
        append(&leader, keyed(&[("b", Some("2")), ("b", Some("3"))]));
    }
    let next = following(&empty_disk(), EPOCH, small_segments());
    copy(&leader, &next, EPOCH, 1 << 20);
    assert!(leader.sync_round(0));
    let hooks = TestHooks::default();
    leader.compact(&RULES, NOW_MS, &hooks).unwrap().unwrap();
    let replica = following(&empty_disk(), EPOCH, small_segments());
    let first = leader.read_for_replica(Offset(0), 1, true).unwrap();
    let first = first.to_bytes().unwrap();
    let offsets = replica
        .append_copied(first, &LogDescription::default(), EPOCH, NOW_MS)
        .unwrap();
    assert_eq!(offsets.log_end, Offset(1), "the batch is not split");
    copy(&next, &replica, EPOCH, 1);
    replica.limit_commit(EPOCH, Offset(i64::MAX));
    assert_eq!(ends(&replica), ends(&leader));
    assert_eq!(state(&replica), state(&leader));
}
