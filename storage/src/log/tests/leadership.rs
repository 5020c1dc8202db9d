//! Tests of leader epochs, and of the limit that other replicas set to commits.

use super::{retention::KEEP_ALL, *};
use crate::log::{AppendError, Role};

fn opened(flush_policy: FlushPolicy) -> Arc<Log> {
    let config = LogConfig {
        flush_policy,
        ..LogConfig::default()
    };
    try_open(&empty_disk(), config).unwrap().0
}

/// Appends a record in an epoch. Returns the epoch that fences it, if one does.
fn append_in(log: &Log, epoch: i32) -> Option<i32> {
    match log.append(plain(7, &["a"]), LeaderEpoch(epoch), NOW_MS) {
        Ok(_) => None,
        Err(AppendError::Fenced { current }) => Some(current.0),
        Err(other) => panic!("{other:?}"),
    }
}

/// Returns high watermark, synced end and log end.
fn progress(log: &Log) -> [i64; 3] {
    let o = log.offsets();
    [o.high_watermark, o.synced_end, o.log_end].map(|o| o.0)
}

#[test]
fn only_the_leader_of_the_current_epoch_appends() {
    let log = opened(FlushPolicy::Os);
    assert_eq!(log.offsets().epoch, LeaderEpoch(-1));
    assert_eq!(append_in(&log, 3), None, "no epoch was begun");
    let begin = |epoch, role| match log.begin_epoch(LeaderEpoch(epoch), role) {
        Ok(offsets) => {
            assert_eq!(offsets.epoch, LeaderEpoch(epoch));
            None
        }
        Err(AppendError::Fenced { current }) => Some(current.0),
        Err(other) => panic!("{other:?}"),
    };
    let (leader, follower) = (Role::Leader, Role::Follower);
    assert_eq!(begin(2, leader), Some(3), "the log has a later epoch");
    for (epoch, role, refused, fenced) in [
        (4, leader, None, None),
        (4, leader, None, None),
        (4, follower, Some(4), None),
        (3, follower, Some(4), Some(4)),
        (6, follower, None, Some(6)),
        (6, leader, Some(6), Some(6)),
        (7, leader, None, None),
    ] {
        assert_eq!(begin(epoch, role), refused, "{epoch}, {role:?}");
        assert_eq!(append_in(&log, epoch), fenced, "{epoch}, {role:?}");
    }
    assert_eq!(append_in(&log, 6), Some(7));
    assert_eq!(append_in(&log, 8), Some(7));
    let begins = [(3, 0), (4, 1), (7, 4)].map(|(epoch, at)| (LeaderEpoch(epoch), Offset(at)));
    assert_eq!(log.leader_epochs(), begins);
    log.abandon();
    let closed = log.begin_epoch(LeaderEpoch(9), Role::Leader);
    assert!(matches!(closed, Err(AppendError::Closed)));
}

/// Held records keep segments below the log start, and replicas compare and copy these, too.
#[test]
fn the_epochs_of_kept_segments_are_known() {
    let disk = empty_disk();
    let log = try_open(&disk, small_segments()).unwrap().0;
    for epoch in [1, 1, 2, 2, 4, 4, 4] {
        let unit = plain(7, &["0123456789".repeat(30).as_str()]);
        log.append(unit, LeaderEpoch(epoch), NOW_MS).unwrap();
    }
    assert!(log.sync_round(0));
    let begins = [(1, 0), (2, 2), (4, 4)].map(|(epoch, at)| (LeaderEpoch(epoch), Offset(at)));
    let reopened = || try_open(&disk.synced_copy(), small_segments()).unwrap().0;
    log.delete_records(Offset(5)).unwrap();
    for log in [&log, &reopened()] {
        assert_eq!(log.leader_epochs(), begins);
        let end = log.end_offset_for_epoch(LeaderEpoch(2));
        assert_eq!(end, (LeaderEpoch(2), Offset(5)), "as consumers see it");
    }
    log.retain(&KEEP_ALL, NOW_MS, &|| Ok(None)).unwrap();
    assert_eq!(log.first_kept(), Offset(4));
    for log in [&log, &reopened()] {
        assert_eq!(log.leader_epochs(), begins[1..]);
    }
}

#[test]
fn nothing_is_committed_that_another_replica_lacks() {
    let log = opened(FlushPolicy::Ack);
    let [first, second] = [LeaderEpoch(1), LeaderEpoch(2)];
    assert!(!log.limit_commit(first, Offset(9)), "no epoch was begun");
    log.begin_epoch(first, Role::Leader).unwrap();
    for _ in 0..4 {
        assert_eq!(append_in(&log, 1), None);
    }
    assert!(log.sync_round(0));
    assert_eq!(progress(&log), [0, 4, 4], "no replica has it yet");
    assert!(log.limit_commit(first, Offset(3)));
    assert_eq!(progress(&log), [3, 4, 4]);
    log.begin_epoch(second, Role::Follower).unwrap();
    assert!(!log.limit_commit(first, Offset(4)), "an earlier epoch");
    assert_eq!(progress(&log), [3, 4, 4]);
    assert!(log.limit_commit(second, Offset(i64::MAX)));
    assert_eq!(progress(&log), [4, 4, 4]);
}

#[test]
fn without_syncs_appends_still_wait_for_other_replicas() {
    let log = opened(FlushPolicy::Os);
    log.begin_epoch(EPOCH, Role::Leader).unwrap();
    for _ in 0..3 {
        append(&log, plain(7, &["a"]));
    }
    assert_eq!(progress(&log), [0, 3, 3]);
    log.limit_commit(EPOCH, Offset(2));
    assert_eq!(progress(&log), [2, 3, 3]);
    log.limit_commit(EPOCH, Offset(i64::MAX));
    append(&log, plain(7, &["a"]));
    assert_eq!(progress(&log), [4, 4, 4]);
}

#[test]
fn a_new_epoch_wakes_tasks_that_wait_for_a_commit() {
    let log = opened(FlushPolicy::Ack);
    let mut watch = log.watch();
    watch.mark_unchanged();
    append(&log, plain(7, &["a"]));
    assert!(!watch.has_changed().unwrap());
    log.begin_epoch(EPOCH, Role::Follower).unwrap();
    assert!(watch.has_changed().unwrap());
}
