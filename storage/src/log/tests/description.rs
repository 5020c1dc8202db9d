//! Tests that a replica takes over what its leader describes: the log start, append times, compaction, and the epoch before the first offset.

use super::{
    compaction::{RULES, TestHooks, keyed},
    copied::following,
    retention::{KEEP_ALL, none},
    *,
};
use crate::log::{RetentionRules, Role};

const LATER_MS: i64 = 100 * NOW_MS;

/// Copies all units, commits them, and takes over the leader's deletions.
fn follow(leader: &Log, replica: &Log) {
    loop {
        let from = replica.offsets().log_end;
        let read = leader.read_for_replica(from, 1 << 20, true).unwrap();
        let description = leader.describe(from, read.end);
        replica.follow_compaction(&description).unwrap();
        let units = read.to_bytes().unwrap();
        replica
            .append_copied(units, &description, EPOCH, LATER_MS)
            .unwrap();
        replica.limit_commit(EPOCH, leader.offsets().high_watermark);
        replica.follow_deletion(&description).unwrap();
        if read.bytes == 0 {
            assert!(!replica.lacks_deletion(&description));
            return;
        }
    }
}

fn new_leader() -> Arc<Log> {
    let config = LogConfig {
        flush_policy: FlushPolicy::Os,
        ..small_segments()
    };
    try_open(&empty_disk(), config).unwrap().0
}

fn new_replica(disk: &CrashDisk) -> Arc<Log> {
    following(disk, EPOCH, small_segments())
}

/// Appends a visible record and many hidden frames, and lets retention remove all of them.
fn expire_hidden_frames(leader: &Log, before_retention: impl FnOnce()) {
    append(leader, plain(1, &["seen"]));
    for _ in 0..50 {
        append(leader, held(header(1, 1), &["cancelled"], &[0], None));
    }
    before_retention();
    let rules = RetentionRules {
        retention_bytes: Some(0),
        ..KEEP_ALL
    };
    leader.retain(&rules, NOW_MS, &none).unwrap();
    assert_eq!((ends(leader)[0], leader.first_kept().0), (1, 51));
}

#[test]
fn a_replica_removes_hidden_frames_behind_the_log_start() {
    let (leader, replica) = (new_leader(), new_replica(&empty_disk()));
    expire_hidden_frames(&leader, || follow(&leader, &replica));
    follow(&leader, &replica);
    replica.retain(&KEEP_ALL, LATER_MS, &none).unwrap();
    assert_eq!((replica.size_bytes(), ends(&replica)), (0, ends(&leader)));
}

#[test]
fn a_replica_that_starts_anew_has_the_log_start_and_the_last_epoch_of_its_leader() {
    let (leader, disk) = (new_leader(), empty_disk());
    expire_hidden_frames(&leader, || {});
    let description = leader.describe(Offset(0), Offset(0));
    new_replica(&disk).start_anew(&description, NOW_MS).unwrap();
    let replica = new_replica(&disk.crash(0));
    assert_eq!(ends(&replica), ends(&leader));
    assert_eq!(replica.leader_epochs(), [(EPOCH, Offset(0))]);
}

#[test]
fn a_replica_has_the_log_start_of_its_leader_though_compaction_removed_the_record_before() {
    let leader = new_leader();
    for _ in 0..60 {
        append(&leader, keyed(&[("a", Some("value"))]));
    }
    leader.delete_records(Offset(2)).unwrap();
    leader
        .compact(&RULES, NOW_MS, &TestHooks::default())
        .unwrap();
    let disk = empty_disk();
    follow(&leader, &new_replica(&disk));
    let replica = new_replica(&disk.crash(0));
    assert_eq!(replica.offsets().log_start, Offset(2));
    assert!(leader.compacted_to() > Offset(2));
    assert_eq!(replica.compacted_to(), leader.compacted_to());
}

#[test]
fn a_replica_knows_when_its_leader_appended() {
    let leader = new_leader();
    let seconds = [10, 20, 20, 40];
    for second in seconds {
        let unit = plain(0, &["value"]);
        leader.append(unit, EPOCH, second * 1_000).unwrap();
    }
    let replica = new_replica(&empty_disk());
    follow(&leader, &replica);
    let later = LeaderEpoch(EPOCH.0 + 1);
    replica.begin_epoch(later, Role::Leader).unwrap();
    let mut times = Vec::new();
    let walked = replica.walk_to_end(Offset(0), 0, &mut |_, appended| {
        times.push((appended.from_ms, appended.to_ms));
        std::ops::ControlFlow::Continue(())
    });
    walked.unwrap();
    let expected = [
        (10_000, 20_000),
        (20_000, 40_000),
        (20_000, 40_000),
        (40_000, i64::MAX),
    ];
    assert_eq!(times, expected);
    let range = replica.appended_between(Some(25_000), Some(30_000));
    assert_eq!(range.unwrap(), (Offset(1), Some(Offset(3))));
}

#[test]
fn a_replica_closes_its_segments_where_its_leader_did() {
    let config = LogConfig {
        segment_ms: 5_000,
        flush_policy: FlushPolicy::Os,
        ..small_segments()
    };
    let leader = try_open(&empty_disk(), config).unwrap().0;
    for second in [10, 20, 21, 40] {
        leader
            .append(plain(0, &["value"]), EPOCH, second * 1_000)
            .unwrap();
    }
    let config = LogConfig {
        segment_ms: 15_000,
        ..config
    };
    let replica = following(&empty_disk(), EPOCH, config);
    follow(&leader, &replica);
    let starts = |log: &Log| -> Vec<i64> {
        log.segments
            .read()
            .iter()
            .map(|s| s.first_offset.0)
            .collect()
    };
    assert_eq!(
        (starts(&leader), starts(&replica)),
        (vec![0, 1, 3], vec![0, 1, 3])
    );
}

#[test]
fn a_new_replica_does_not_revive_an_expired_producer() {
    let expiration_ms = small_segments().producer_id_expiration_ms;
    for (appended_ms, known) in [(LATER_MS - 2 * expiration_ms, 0), (LATER_MS - 5_000, 1)] {
        let leader = new_leader();
        let unit = idempotent(3, 0, &["value"]);
        leader.append(unit, EPOCH, appended_ms).unwrap();
        leader
            .append(plain(0, &["later"]), EPOCH, LATER_MS)
            .unwrap();
        let disk = empty_disk();
        let replica = new_replica(&disk);
        follow(&leader, &replica);
        assert_eq!(replica.producers().len(), known);
        assert!(replica.sync());
        let options = LogOptions {
            now_ms: LATER_MS,
            ..options(&disk.kill(), small_segments())
        };
        let (restarted, _) = Log::open_replica(options, Offset(0)).unwrap();
        assert_eq!(restarted.producers().len(), known);
    }
}

#[test]
fn a_log_knows_its_last_forget_when_retention_has_removed_it() {
    let disk = empty_disk();
    let log = open(&disk);
    let forget = crate::frame::ForgetFrame {
        request_id: Bytes::new(),
        message_ids: vec!["id".into()],
    };
    let (header, body) = forget.into_frame(TimestampMs(NOW_MS));
    let frames = vec![Frame { header, body }];
    append(&log, Unit { frames });
    append(&log, plain(1, &["later"]));
    log.delete_records(Offset(2)).unwrap();
    log.retain(&KEEP_ALL, NOW_MS, &none).unwrap();
    let description = open(&disk.crash(0)).describe(Offset(2), Offset(2));
    assert_eq!(
        (description.first_kept, description.forgets_end),
        (Offset(2), Offset(1))
    );
}

/// The leader was killed before a checkpoint, so it knows only the deleted records to be committed.
#[test]
fn a_replica_follows_a_deletion_within_a_batch_whose_end_is_not_known_to_be_committed() {
    let disk = empty_disk();
    let log = try_open(&disk, small_segments()).unwrap().0;
    append(&log, plain(1, &["a", "b", "c"]));
    assert!(log.sync());
    log.delete_records(Offset(2)).unwrap();
    let (leader, replica) = (new_replica(&disk.kill()), new_replica(&empty_disk()));
    assert_eq!(leader.offsets().high_watermark, Offset(2));
    follow(&leader, &replica);
    assert_eq!(ends(&replica), ends(&leader));
    replica.limit_commit(EPOCH, Offset(3));
    assert_eq!(ends(&replica), [2, 3, 3, 3]);
}
