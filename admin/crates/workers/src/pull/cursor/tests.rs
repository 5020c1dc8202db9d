//! Pulls logs that are truncated, unreadable or lost.

use super::*;

/// Pulls a log whose records have these epochs, and returns the offsets that are sent.
fn pull(cursor: &mut Cursor, epochs: &[i32]) -> Vec<i64> {
    *cursor = Cursor::new(cursor.save(true, 0));
    cursor.set_bounds(Some(0..epochs.len().try_into().unwrap()));
    cursor.own_epoch = Some(1);
    let mut sent = Vec::new();
    while cursor.needs_reader() {
        let from = cursor.assign().unwrap();
        for (offset, epoch) in (0..).zip(epochs).filter(|(offset, _)| *offset >= from) {
            let record = Origin {
                offset,
                epoch: Some(*epoch),
                timestamp: 0,
            };
            let verdict = cursor.on_record(record);
            if verdict == Verdict::Send {
                cursor.ack(record, Some(offset + 1));
                sent.push(offset);
            }
            cursor.assert_invariants();
        }
    }
    sent
}

#[test]
fn after_each_truncation_exactly_the_new_records_are_sent() {
    for kept in [0_u16, 1, 3_000, 4_999, 5_000] {
        for added in [0_u16, 1, 2_000, 6_000] {
            let mut cursor = Cursor::new(Partition::starting_at(0, None, 0));
            assert_eq!(pull(&mut cursor, &vec![1; 5_000]).len(), 5_000);
            let log = [vec![1; kept.into()], vec![2; added.into()]].concat();
            assert_eq!(
                pull(&mut cursor, &log),
                (kept..kept + added).map(i64::from).collect::<Vec<_>>()
            );
            assert!(pull(&mut cursor, &log).is_empty());
        }
    }
}

#[test]
fn a_truncation_below_the_start_is_noticed_before_the_first_record() {
    let mut cursor = Cursor::new(Partition::starting_at(3, Some(1), 0));
    assert!(pull(&mut cursor, &[1, 1, 1]).is_empty());
    assert_eq!(pull(&mut cursor, &[1, 2, 2, 2]), [1, 2, 3]);
}

#[test]
fn only_an_unreadable_batch_that_is_not_pulled_suspends_a_partition() {
    let mut cursor = Cursor::new(Partition::starting_at(3, Some(1), 0));
    cursor.set_bounds(Some(0..5));
    for offset in [2, 3] {
        assert_eq!(cursor.assign(), Some(offset));
        cursor.on_unreadable(offset, 0);
    }
    assert_eq!(cursor.assign(), None);
}

#[test]
fn a_partition_goes_back_to_a_mark_that_our_log_has() {
    for (end, next) in [(20, 20), (15, 10), (5, 0)] {
        let mut cursor = Cursor::new(Partition::starting_at(0, None, 0));
        pull(&mut cursor, &[1; 10]);
        pull(&mut cursor, &[1; 20]);
        let log = EpochEnd {
            offset: Some(end),
            epoch: 1,
            current_epoch: 2,
        };
        while cursor.is_ahead_of_own_log(&log) {
            cursor.go_back();
            cursor.assert_invariants();
        }
        assert_eq!((cursor.mark.next, cursor.may_double(1)), (next, next < 20));
    }
}

#[test]
fn a_partition_keeps_two_earlier_marks_an_hour_apart() {
    let mut cursor = Cursor::new(Partition::starting_at(0, None, 0));
    cursor.set_bounds(Some(0..0));
    let step_ms = MARK_EVERY_MS / 2 + 1;
    for step in 1..=7 {
        cursor.save(true, step * step_ms);
        cursor.assert_invariants();
    }
    let times = cursor
        .saved
        .earlier
        .iter()
        .map(|mark| mark.sent_since / step_ms);
    assert_eq!(times.collect::<Vec<_>>(), [4, 6]);
}

#[test]
fn a_partition_that_is_behind_has_a_problem_when_it_has_not_moved_for_30_seconds() {
    let mut cursor = Cursor::new(Partition::starting_at(0, None, 0));
    pull(&mut cursor, &[1]);
    cursor.set_bounds(Some(0..9));
    let mut has_problem = |is_paused, now| {
        cursor.watch_progress(is_paused, now);
        cursor.problem(0, now).is_some()
    };
    assert!(!has_problem(false, 0));
    assert!(!has_problem(false, 30_000));
    assert!(has_problem(false, 30_001));
    assert!(!has_problem(true, 30_002));
    assert!(!has_problem(false, 30_003));
}

#[test]
#[should_panic(expected = "the stored progress announces each record")]
fn the_invariants_notice_a_record_that_was_sent_unannounced() {
    let mut cursor = Cursor::new(Partition::starting_at(0, None, 0));
    pull(&mut cursor, &[1]);
    cursor.saved.sent_since = None;
    cursor.assert_invariants();
}
