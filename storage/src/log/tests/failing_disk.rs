//! Tests with a disk that fails or is full. No acked unit is lost, and no unit is acked that could be.

use std::collections::BTreeMap;

use super::{
    compaction::{RULES, TestHooks, keyed, state},
    workload::{check, check_continues, config, run},
    *,
};
use crate::log::{AppendError, RetentionRules};

/// Each sync of a run fails in turn: that of a segment, of a new segment's header, or of another file.
#[test]
fn a_sync_that_fails_poisons_the_log_and_loses_nothing_acked() {
    let config = config(FlushPolicy::Ack);
    let syncs = {
        let disk = empty_disk();
        assert_eq!(run(&disk, config).failed, None);
        disk.counters().syncs
    };
    let mut poisoned = 0;
    for nth in 1..=syncs {
        let disk = empty_disk();
        disk.fail_sync(nth);
        let run = run(&disk, config);
        assert!(run.failed.is_some(), "sync {nth} was not needed");
        if let Some(log) = &run.log
            && let Some(why) = log.is_poisoned()
        {
            poisoned += 1;
            assert!(why.contains("EIO"), "{why}");
            check_poisoned(log, run.high_watermark);
        }
        for seed in 0..=3 {
            let what = format!("sync {nth} failed, power loss {seed}");
            let end = check(&what, &run, &disk.crash(seed), config);
            assert!(
                end >= run.high_watermark,
                "{what}: {end} of {}",
                run.high_watermark
            );
        }
        let end = check("killed", &run, &disk.kill(), config);
        assert!(end >= run.high_watermark);
        // If the log has a unit after the start, a producer that sends it again gets an ack. So the unit must be durable.
        check_continues(&format!("sync {nth} failed, killed"), &disk.kill(), config);
    }
    assert!(poisoned > 5, "{poisoned}");
}

fn check_poisoned(log: &Log, high_watermark: i64) {
    assert!(log.offsets().poisoned);
    let refused = log.append(plain(1, &["more"]), EPOCH, NOW_MS).unwrap_err();
    assert_eq!(refused.to_string(), "the log is poisoned by a failed sync");
    assert!(!log.sync_round(0), "there is no second try");
    assert!(log.checkpoint(NOW_MS).is_err(), "nothing may be removed");
    assert_eq!(ends(log)[2], high_watermark, "nothing more is acked");
    let visible = ends(log)[1];
    let read = visible_records(log, 0);
    assert!(
        read.iter().all(|(o, _)| *o < visible),
        "what is committed can be read"
    );
}

/// Tasks that wait for a commit wake up, with each flush policy.
#[test]
fn a_poisoned_log_wakes_waiting_tasks() {
    for policy in [FlushPolicy::Ack, FlushPolicy::Os] {
        let disk = empty_disk();
        let log = try_open(&disk, config(policy)).unwrap().0;
        append(&log, plain(1, &["a"]));
        let mut watch = log.watch();
        watch.mark_unchanged();
        disk.fail_sync(1);
        assert!(!log.sync_round(0));
        assert!(watch.has_changed().unwrap(), "{policy:?}");
        assert!(watch.borrow_and_update().poisoned, "{policy:?}");
    }
}

/// A later sync must not change that the log is closed.
#[test]
fn a_log_of_a_deleted_topic_wakes_waiting_tasks() {
    for fails in [false, true] {
        let disk = empty_disk();
        let log = try_open(&disk, config(FlushPolicy::Os)).unwrap().0;
        append(&log, plain(1, &["a"]));
        if fails {
            disk.fail_sync(1);
            assert!(!log.sync_round(0));
        }
        let mut watch = log.watch();
        watch.mark_unchanged();
        log.abandon();
        assert!(watch.has_changed().unwrap(), "fails: {fails}");
        log.sync_round(0);
        assert!(watch.borrow_and_update().closed, "fails: {fails}");
    }
}

/// The disk has any amount of free space, from none to a byte less than necessary, for a unit that fits into the segment and for one that needs a new
/// one. The append fails, and the files are unchanged. When there is space, appends work again, and the log can be opened.
#[test]
fn a_full_disk_refuses_the_append_and_changes_nothing() {
    for rolls in [false, true] {
        let disk = empty_disk();
        let log = try_open(&disk, config(FlushPolicy::Ack)).unwrap().0;
        append(&log, plain(1, &["a"]));
        let filler = "f".repeat(if rolls { 3000 } else { 10 });
        append(&log, plain(1, &[&filler]));
        log.sync_round(0);
        let unit = held(header(2, 1), &[&"x".repeat(900), "held"], &[1], None);
        let need = unit.len_bytes();
        let before = (disk.files(), ends(&log), all_frames(&log));
        for room in (0..need).step_by(7).chain([need - 1]) {
            disk.set_capacity(Some(disk.used_bytes() + room as u64));
            let refused = log.append(unit.clone(), EPOCH, NOW_MS);
            let full = matches!(refused, Err(AppendError::StorageFull));
            assert!(full, "room for {room} of {need}: {refused:?}");
            if disk.files() != before.0 {
                // There was space for the new segment, but not for the unit.
                assert!(rolls && room >= 64);
                assert_eq!(disk.files().len(), before.0.len() + 1);
            }
            assert_eq!((ends(&log), all_frames(&log)), (before.1, before.2.clone()));
            assert_eq!(log.is_poisoned(), None);
        }
        disk.set_capacity(None);
        assert_eq!(append(&log, unit.clone()), 2);
        log.sync_round(0);
        let (log, report) = try_open(&disk.crash(0), config(FlushPolicy::Ack)).unwrap();
        assert_eq!(report.cut_bytes, 0);
        assert_eq!(all_frames(&log)[2..], stamped(&unit, 2));
    }
}

/// The disk has no space for a new segment, but for a small unit in the old one. When it has space again, the new segment begins behind that unit.
#[test]
fn a_segment_that_could_not_be_created_is_created_later() {
    let config = config(FlushPolicy::Ack);
    for room in [0, 10, 63, 64, 100] {
        let disk = empty_disk();
        let log = try_open(&disk, config).unwrap().0;
        append(&log, plain(1, &[&"f".repeat(3700)]));
        disk.set_capacity(Some(disk.used_bytes() + room));
        let large = plain(1, &[&"x".repeat(900)]);
        assert!(matches!(
            log.append(large.clone(), EPOCH, NOW_MS),
            Err(AppendError::StorageFull)
        ));
        disk.set_capacity(None);
        append(&log, plain(1, &["small"]));
        append(&log, large);
        log.sync_round(0);
        for left in [disk.crash(0), disk.crash(1), disk.kill()] {
            let (contents, report) = contents_of(&left, config);
            assert_eq!(contents.ends, [0, 3, 3, 3], "room for {room}");
            assert_eq!(report.cut_bytes, 0, "room for {room}");
        }
    }
}

/// A checkpoint fails on a full disk. The log still works.
#[test]
fn a_failed_checkpoint_does_not_change_the_log() {
    let disk = empty_disk();
    let log = try_open(&disk, config(FlushPolicy::Ack)).unwrap().0;
    append(&log, plain(1, &["a"]));
    for room in (0..400).step_by(20) {
        disk.set_capacity(Some(disk.used_bytes() + room));
        let _ = log.checkpoint(NOW_MS).is_err();
        assert_eq!(log.is_poisoned(), None);
        assert_eq!(
            contents_of(&disk, config(FlushPolicy::Ack)).0.ends,
            [0, 1, 1, 1],
            "room for {room}"
        );
    }
    disk.set_capacity(None);
    append(&log, plain(1, &["b"]));
    log.checkpoint(NOW_MS).unwrap();
    let (log, report) = try_open(&disk.crash(0), config(FlushPolicy::Ack)).unwrap();
    assert_eq!(report, RecoveryReport::default());
    assert_eq!(ends(&log), [0, 2, 2, 2]);
}

/// Half of a unit was written and cannot be removed. Nothing is appended behind it, and the next open removes it.
#[test]
fn a_failed_append_that_cannot_be_undone_poisons_the_log() {
    let disk = empty_disk();
    let log = try_open(&disk, config(FlushPolicy::Ack)).unwrap().0;
    append(&log, plain(1, &["a"]));
    log.sync_round(0);
    disk.stop_after(0);
    let unit = plain(1, &["b"]);
    let half = unit.len_bytes() / 2;
    let refused = log.append(unit, EPOCH, NOW_MS).unwrap_err();
    assert_eq!(refused.to_string(), "the log is poisoned by a failed sync");
    assert!(log.offsets().poisoned);
    let (contents, report) = contents_of(&disk.kill(), config(FlushPolicy::Ack));
    assert_eq!(contents.ends, [0, 1, 1, 1]);
    assert_eq!(report.cut_bytes, half as u64);
}

/// Appends, and does everything else that a node does with a log. Returns the number of failures, and puts the values that a consumer must
/// get into `known`.
fn do_everything(log: &Log, round: usize, known: &mut BTreeMap<String, String>) -> usize {
    let mut failed = 0;
    for i in 0..24 {
        let (key, value) = (format!("k{}", i % 7), format!("{round}, {i}"));
        let unit = if i % 5 == 4 {
            held(header(1, NOW_MS), &[&value], &[0], None)
        } else {
            keyed(&[(&key, Some(&value))])
        };
        let is_held = unit.frames[0].header.is_hidden();
        match log.append(unit, EPOCH, NOW_MS) {
            Ok(_) if !is_held => _ = known.insert(key, value),
            Ok(_) => {}
            Err(AppendError::StorageFull) => failed += 1,
            Err(other) => panic!("{other}"),
        }
    }
    assert!(log.sync_round(0));
    failed += usize::from(log.checkpoint(NOW_MS).is_err());
    failed += usize::from(log.compact(&RULES, NOW_MS, &TestHooks::default()).is_err());
    let rules = RetentionRules {
        retention_ms: None,
        retention_bytes: None,
        file_delete_delay_ms: 0,
    };
    let start = log.offsets().log_start;
    failed += usize::from(log.delete_records(start.plus(1)).is_err());
    failed += usize::from(log.retain(&rules, NOW_MS, &|| Ok(None)).is_err());
    failed
}

/// The disk is full for a while, from each of its changes on in turn. After that the log works again by itself, and a start finds all records.
#[test]
fn a_disk_that_is_full_for_a_while_at_any_change() {
    let config = small_segments();
    let base = empty_disk();
    let mut before = BTreeMap::new();
    let log = try_open(&base, config).unwrap().0;
    // The compaction of the next round joins segments.
    for round in 0..2 {
        assert_eq!(do_everything(&log, round, &mut before), 0);
    }
    log.close(NOW_MS).unwrap();
    let mut tried = 0;
    for changes in 0.. {
        let disk = base.synced_copy();
        let log = try_open(&disk, config).unwrap().0;
        let mut known = before.clone();
        disk.fill_after(Some(changes));
        let failed = do_everything(&log, 2, &mut known);
        let what = format!("full after {changes} changes");
        let check = |log: &Log, known: &BTreeMap<String, String>| {
            let found = state(log);
            // DeleteRecords removed the oldest records.
            let is_known = |(key, value)| known.get(key) == Some(value);
            assert!(
                found.iter().all(is_known),
                "{what}: {found:?}, not {known:?}"
            );
            assert!(
                found.len() + 2 >= known.len(),
                "{what}: {found:?}, not {known:?}"
            );
        };
        check(&log, &known);
        check(&try_open(&disk.kill(), config).unwrap().0, &known);
        disk.fill_after(None);
        assert_eq!(do_everything(&log, 3, &mut known), 0, "{what}");
        check(&log, &known);
        for left in [disk.kill(), disk.crash(0)] {
            let again = try_open(&left, config).unwrap().0;
            check(&again, &known);
            assert_eq!(do_everything(&again, 4, &mut known.clone()), 0, "{what}");
        }
        tried += 1;
        if failed == 0 {
            break;
        }
    }
    assert!(tried > 40, "{tried}");
}
