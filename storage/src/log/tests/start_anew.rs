//! Tests of replicas that start anew: none of the old bytes gets into the new log, also not from the journal.

use super::{
    compaction::{RULES, TestHooks, keyed},
    copied::copy,
    truncate::{Known, Replica, leaders, raw_frames},
    *,
};
use crate::log::{LogDescription, RetentionRules, Role};

const SEGMENT_BYTES: u32 = 1500;

/// Follows a leader, starts anew at `first`, and follows another leader from there on. Returns up to where the new log was synced. The records below
/// `deleted_to` are deleted before.
fn follow(
    disk: &CrashDisk,
    leaders: &[Arc<Log>; 3],
    first: i64,
    deleted_to: i64,
) -> Result<i64, String> {
    let mut replica = Replica::open(disk, SEGMENT_BYTES, 0)?;
    let [old, _, new] = leaders;
    replica.follow_until_committed(old)?;
    replica.log.checkpoint(NOW_MS).map_err(|e| e.to_string())?;
    let deleted = replica.log.delete_records(Offset(deleted_to));
    deleted.map_err(|e| e.to_string())?;
    start_anew(&mut replica, new, first)
}

fn start_anew(replica: &mut Replica, leader: &Log, first: i64) -> Result<i64, String> {
    let anew = replica
        .log
        .start_anew(&LogDescription::beginning_at(Offset(first)), NOW_MS);
    replica.log = anew.map_err(|e| e.to_string())?;
    assert_eq!(ends(&replica.log), [first; 4]);
    let epoch = LeaderEpoch(3);
    let begun = replica.log.begin_epoch(epoch, Role::Follower);
    begun.map_err(|e| e.to_string())?;
    let mut known = Known::default();
    replica.copy(leader, epoch, &mut known)?;
    Ok(known.synced)
}

#[test]
fn a_crash_at_any_change_leaves_units_of_one_leader() {
    let leaders = leaders([9, 9]);
    let [old, _, new] = leaders.each_ref().map(|log| raw_frames(log));
    let base = |frame: &Bytes| BatchHeader::parse(frame).unwrap().base_offset;
    // The old log has a segment that begins at 0, and one that begins at 9 or before.
    for (first, deleted_to) in [(0, 12), (9, 0), (12, 12)] {
        let rest = new.iter().filter(|frame| base(frame) >= first);
        let new: Vec<Bytes> = rest.cloned().collect();
        for n in 0..1_000 {
            let disk = empty_disk();
            disk.stop_after(n);
            let done = follow(&disk, &leaders, first, deleted_to);
            for seed in 0..4 {
                let left = match seed {
                    0 => disk.kill(),
                    _ => disk.crash((seed - 1) * (n + 1)),
                };
                let what = format!(
                    "from {first} on, deleted to {deleted_to}, stopped after {n}, {seed}, {done:?}"
                );
                let again = Replica::open(&left, SEGMENT_BYTES, 0);
                let mut again = again.unwrap_or_else(|why| panic!("{what}: {why}"));
                let frames = raw_frames(&again.log);
                let is_part = old.starts_with(&frames) || new.starts_with(&frames);
                assert!(is_part, "{what}");
                if let Ok(synced) = done {
                    assert!(ends(&again.log)[3] >= synced, "{what}: lost units");
                }
                start_anew(&mut again, &leaders[2], first).unwrap();
                assert!(again.log.sync());
                let last = Replica::open(&left.crash(seed), SEGMENT_BYTES, 0).unwrap();
                assert_eq!(raw_frames(&last.log), new, "{what}");
            }
            if done.is_ok() {
                assert!(n > 100, "{n} changes are too few to mean anything");
                break;
            }
            assert!(n < 999, "{done:?}");
        }
    }
}

#[test]
fn a_log_that_starts_anew_is_compacted_from_its_beginning() {
    let options = options(&empty_disk(), small_segments());
    let mut log = Log::open_replica(options, Offset(0)).unwrap().0;
    for epoch in [1, 2] {
        let epoch = LeaderEpoch(epoch);
        log.begin_epoch(epoch, Role::Leader).unwrap();
        log.limit_commit(epoch, Offset(i64::MAX));
        for _ in 0..60 {
            log.append(keyed(&[("a", Some("value"))]), epoch, NOW_MS)
                .unwrap();
        }
        assert!(log.sync_round(0));
        let compacted = log.compact(&RULES, NOW_MS, &TestHooks::default());
        let compacted = compacted.unwrap().expect("nothing was compacted");
        assert_eq!(compacted.records_after, 1);
        log = log
            .start_anew(&LogDescription::beginning_at(Offset(0)), NOW_MS)
            .unwrap();
    }
}

#[test]
fn a_log_that_could_not_start_anew_on_a_full_disk_tries_it_again() {
    let leaders = leaders([9, 9]);
    for changes in 0.. {
        let disk = empty_disk();
        let mut replica = Replica::open(&disk, SEGMENT_BYTES, 0).unwrap();
        replica.follow_until_committed(&leaders[0]).unwrap();
        disk.fill_after(Some(changes));
        let leader = LogDescription::beginning_at(Offset(100));
        if replica.log.start_anew(&leader, NOW_MS).is_ok() {
            assert!(changes > 0);
            return;
        }
        disk.fill_after(None);
        disk.set_capacity(None);
        start_anew(&mut replica, &leaders[2], 0).unwrap();
        assert_eq!(raw_frames(&replica.log), raw_frames(&leaders[2]));
    }
}

/// The replica is moved to another node and back while the node runs. The journal still has its first segment.
#[test]
fn a_replica_that_returns_to_a_node_gets_no_old_bytes() {
    let leaders = leaders([9, 9]);
    let disk = empty_disk();
    let mut replica = Replica::open(&disk, 16_000, 0).unwrap();
    replica.follow_until_committed(&leaders[0]).unwrap();
    replica.return_to(&disk);
    let epoch = LeaderEpoch(3);
    replica.log.begin_epoch(epoch, Role::Follower).unwrap();
    copy(&leaders[2], &replica.log, epoch, 1 << 20);
    let again = Replica::open(&disk.crash(1), 16_000, 0).unwrap();
    assert_eq!(raw_frames(&again.log), raw_frames(&leaders[2]));
}

/// The journal has tails of segments that retention removed, and the new log gets segments with the same names.
#[test]
fn segments_that_retention_removed_do_not_come_back() {
    let leaders = leaders([9, 9]);
    let disk = empty_disk();
    // Each unit gets a segment.
    let mut replica = Replica::open(&disk, 100, 0).unwrap();
    replica.follow_until_committed(&leaders[0]).unwrap();
    let rules = RetentionRules {
        retention_ms: None,
        retention_bytes: Some(0),
        file_delete_delay_ms: 0,
    };
    let retained = replica.log.retain(&rules, NOW_MS, &|| Ok(None)).unwrap();
    assert!(retained.segments > 1);
    start_anew(&mut replica, &leaders[2], 0).unwrap();
    assert!(replica.log.sync());
    let again = Replica::open(&disk.crash(1), 100, 0).unwrap();
    assert_eq!(raw_frames(&again.log), raw_frames(&leaders[2]));
}
