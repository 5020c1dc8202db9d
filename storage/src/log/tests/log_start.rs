//! Tests of the log start if only hidden frames follow the last visible record: after a crash, and with a damaged file.

use super::{
    retention::{KEEP_ALL, none},
    *,
};
use crate::log::RetentionRules;

/// The last visible record and the held records behind it were deleted. The checkpoint has the visible end, but the file with the log start and its copy are
/// damaged, so the log starts at its first segment. A consumer must be able to read from the visible end.
#[test]
fn a_damaged_log_start_does_not_lie_behind_the_visible_end() {
    let disk = empty_disk();
    let log = open(&disk);
    append(&log, plain(1, &["seen"]));
    append(&log, held(header(2, 1), &["a", "b"], &[0, 1], None));
    let end = log.offsets().high_watermark;
    assert_eq!(log.delete_records(end).unwrap(), Offset(1));
    log.retain(&KEEP_ALL, 0, &none).unwrap();
    append(&log, held(header(1, 1), &["c"], &[0], None));
    log.close(NOW_MS).unwrap();
    assert_eq!(ends(&open(&disk.synced_copy())), [1, 1, 4, 4]);
    let file = dir().join("meta/log_start.json");
    disk.set_bytes(&file, b"damaged").unwrap();
    assert_eq!(ends(&open(&disk.synced_copy())), [1, 1, 4, 4]);
    disk.set_bytes(&file.with_extension("copy"), b"damaged")
        .unwrap();
    let log = open(&disk);
    assert_eq!(ends(&log), [3, 3, 4, 4]);
    assert_eq!(visible_records(&log, 3), []);
    let delivered = append(&log, fire(2, &["c"]));
    assert_eq!(visible_records(&log, 3), [(delivered, "c".to_owned())]);
}

/// Retention and DeleteRecords stop at any of their changes of the disk, by a kill or a power loss. The position of a consumer that has read
/// everything stays in range, and it gets the next record.
#[test]
fn a_crash_while_hidden_frames_are_deleted_keeps_consumers_in_range() {
    let rules = RetentionRules {
        retention_ms: Some(0),
        ..KEEP_ALL
    };
    for oldest_pending in [None, Some(Offset(5))] {
        let pending = || Ok(oldest_pending);
        let mut stopped_inside = 0;
        for n in 0.. {
            let disk = empty_disk();
            let log = try_open(&disk, small_segments()).unwrap().0;
            for i in 0..12 {
                let value = "0123456789".repeat(10);
                if i < 6 {
                    append(&log, plain(1, &[&value]));
                }
                append(&log, held(header(2, 1), &[&value, "b"], &[0, 1], None));
            }
            assert!(log.sync_round(0));
            let [before, position, _, end] = ends(&log);
            disk.stop_after(n);
            let retained = log.retain(&rules, NOW_MS + 1, &pending);
            let retained = retained.map(|_| log.offsets().log_start);
            let deleted = log.delete_records(Offset(end));
            let is_done = deleted.is_ok();
            let acked = deleted.or(retained).map_or(before, |start| start.0);
            for left in [disk.kill(), disk.crash(0), disk.crash(n + 1)] {
                let what = format!("stopped after {n} changes, pending: {oldest_pending:?}");
                let again = try_open(&left, small_segments()).unwrap().0;
                let found = ends(&again);
                assert!((acked..=position).contains(&found[0]), "{what}: {found:?}");
                assert_eq!(found[1..], [position, end, end], "{what}");
                let delivered = append(&again, fire(2, &["next"]));
                assert!(again.sync_round(0));
                let expected = [(delivered, "next".to_owned())];
                assert_eq!(visible_records(&again, position), expected, "{what}");
                again.retain(&KEEP_ALL, NOW_MS, &none).unwrap();
                assert_eq!(visible_records(&again, position), expected, "{what}");
            }
            if is_done {
                break;
            }
            stopped_inside += 1;
        }
        assert!(stopped_inside > 10, "{stopped_inside}");
    }
}
