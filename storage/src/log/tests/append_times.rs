//! Tests of ranges by append time. A range has all records of its time, and few others.

use proptest::prelude::*;

use super::*;
use crate::log::append::times::MARKS_MAX;

fn append_at(log: &Log, value: &str, now_ms: i64) -> i64 {
    match log.append(plain(0, &[value]), EPOCH, now_ms).unwrap() {
        Appended::New { base_offset, .. } => base_offset.0,
        Appended::Duplicate { .. } => unreachable!("no producer"),
    }
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 2_048,
        flush_policy: FlushPolicy::Os,
        ..LogConfig::default()
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// Moves the clock forward.
    Append(i64),
    Checkpoint,
    Kill,
    PowerLoss(u64),
    /// Damages a mark.
    Flip(usize),
    DeleteRecords(usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        30 => (0..2_500i64).prop_map(Step::Append),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Kill),
        1 => (0..100u64).prop_map(Step::PowerLoss),
        1 => any::<usize>().prop_map(Step::Flip),
        1 => any::<usize>().prop_map(Step::DeleteRecords),
    ]
}

fn file() -> PathBuf {
    dir().join("index/append-times")
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn a_range_of_times_has_all_that_was_appended_in_it(
        steps in proptest::collection::vec(step(), 1..120),
        ranges in proptest::collection::vec((0..150_000i64, 0..60_000i64), 8),
    ) {
        let mut disk = empty_disk();
        let mut log = try_open(&disk, config()).unwrap().0;
        // Append times of the records, by offset.
        let mut times: Vec<i64> = Vec::new();
        let (mut now, mut is_whole) = (NOW_MS, true);
        for (i, step) in steps.into_iter().enumerate() {
            match step {
                Step::Append(later) => {
                    now += later;
                    times.push(now);
                    prop_assert_eq!(append_at(&log, &format!("value {i}"), now) + 1, i64::try_from(times.len()).unwrap());
                }
                Step::Checkpoint => log.checkpoint(now).unwrap(),
                Step::Kill | Step::PowerLoss(_) => {
                    log.abandon();
                    disk = match step {
                        Step::PowerLoss(seed) => disk.crash(seed),
                        _ => disk.kill(),
                    };
                    is_whole &= matches!(step, Step::Kill);
                    let options = LogOptions {
                        now_ms: now,
                        ..options(&disk, config())
                    };
                    log = Log::open(options).unwrap().0;
                    times.truncate(usize::try_from(log.offsets().log_end.0).unwrap());
                }
                Step::Flip(bit) => {
                    if let Some(mut bytes) = disk.bytes(&file()).filter(|b| !b.is_empty()) {
                        let at = bit % (bytes.len() * 8);
                        bytes[at / 8] ^= 1 << (at % 8);
                        disk.set_bytes(&file(), &bytes).unwrap();
                        is_whole = false;
                    }
                }
                Step::DeleteRecords(some) => {
                    let before = some % (times.len() + 1);
                    let before = Offset(i64::try_from(before).unwrap());
                    if before > log.offsets().log_start {
                        log.delete_records(before).unwrap();
                    }
                }
            }
        }
        for (from, span) in ranges {
            let (from, to) = (NOW_MS + from - 1_000, NOW_MS + from + span);
            let (start, end) = log.appended_between(Some(from), Some(to)).unwrap();
            let offsets = log.offsets();
            prop_assert!(start >= offsets.log_start && start <= offsets.log_end);
            let end = end.unwrap_or(offsets.log_end);
            // The range can include records of the second that has the last append before it.
            let last_before = times.iter().filter(|at| **at < from).max().unwrap_or(&from);
            for (offset, at) in (0i64..).zip(&times) {
                let is_in_range = (start.0..end.0).contains(&offset);
                if (from..to).contains(at) && offset >= offsets.log_start.0 {
                    prop_assert!(is_in_range, "{offset} at {at} is not in {start:?} to {end:?}");
                }
                if is_in_range && is_whole {
                    prop_assert!((last_before - 1_000..=to + 1_000).contains(at), "{offset} at {at}");
                }
            }
        }
    }
}

/// If the clock was set back, records get the latest time so far until the clock has caught up.
#[test]
fn times_stand_still_while_the_clock_is_behind() {
    let log = try_open(&empty_disk(), config()).unwrap().0;
    for ms in [10_000, 12_000, 5_000, 6_000, 13_500] {
        append_at(&log, "x", NOW_MS + ms);
    }
    let between = |from: i64, to: i64| {
        let (start, end) = log
            .appended_between(Some(NOW_MS + from), Some(NOW_MS + to))
            .unwrap();
        (start.0, end.map(|end| end.0))
    };
    assert_eq!(between(12_000, 13_000), (0, Some(4)));
    assert_eq!(between(12_001, 13_000), (1, Some(4)));
    assert_eq!(between(13_500, 20_000), (1, None));
    assert_eq!(between(13_501, 20_000), (5, None));
}

/// A daily job that copies the records since yesterday must not copy the last records again each day.
#[test]
fn a_quiet_log_has_nothing_of_later_times() {
    let disk = empty_disk();
    let log = try_open(&disk, config()).unwrap().0;
    for ms in [0, 400] {
        append_at(&log, "x", NOW_MS + ms);
    }
    let since = |log: &Log, ms: i64| {
        let found = log.appended_between(Some(NOW_MS + ms), None);
        found.unwrap().0.0
    };
    assert_eq!([since(&log, 300), since(&log, 401)], [0, 2]);
    let open_at = |disk: &CrashDisk, ms: i64| {
        let options = LogOptions {
            now_ms: NOW_MS + ms,
            ..options(disk, config())
        };
        Log::open(options).unwrap().0
    };
    // After a kill, the next start only knows that the last append was before it.
    let killed = open_at(&disk.kill(), 9_000);
    assert_eq!([since(&killed, 8_000), since(&killed, 9_001)], [0, 2]);
    log.checkpoint(NOW_MS + 5_000).unwrap();
    let killed = open_at(&disk.kill(), 9_000);
    assert_eq!([since(&killed, 300), since(&killed, 1_001)], [0, 2]);
}

/// The number of marks is limited: those of removed records are deleted, and old ones are thinned out. Ranges are still right, also after a kill.
#[test]
fn marks_are_limited_and_ranges_are_still_right() {
    let disk = empty_disk();
    let config = LogConfig {
        segment_bytes: 1 << 20,
        ..config()
    };
    let log = try_open(&disk, config).unwrap().0;
    let count = i64::try_from(MARKS_MAX).unwrap() + 1_000;
    for i in 0..count {
        append_at(&log, "x", NOW_MS + i * 1_000);
    }
    let marks = || disk.bytes(&file()).unwrap().len() as u64 / 24;
    assert!((MARKS_MAX / 2..MARKS_MAX).contains(&marks()), "{}", marks());
    let of = |log: &Log, from: i64, to: i64| {
        let at = |i: i64| Some(NOW_MS + i * 1_000);
        let (start, end) = log.appended_between(at(from), at(to)).unwrap();
        (start.0, end.map_or(count, |end| end.0))
    };
    let check = |log: &Log| {
        for (from, slack) in [(10, 2), (20_001, 2), (count - 500, 1)] {
            let (start, end) = of(log, from, from + 100);
            assert!((from - slack..=from).contains(&start), "{start} for {from}");
            let wanted = from + 100;
            assert!(
                (wanted..wanted + slack).contains(&end),
                "{end} for {wanted}"
            );
        }
    };
    check(&log);
    log.abandon();
    let log = try_open(&disk.kill(), config).unwrap().0;
    check(&log);
}

/// If marks cannot be written, appends still succeed, and ranges are still complete.
#[test]
fn an_append_does_not_wait_for_its_mark() {
    let disk = empty_disk();
    let log = try_open(&disk, config()).unwrap().0;
    append_at(&log, "a", NOW_MS);
    let gone = dir().join("index");
    disk.lose(&file()).unwrap();
    // The file cannot be opened, because there is a folder with its name.
    disk.create_dir_all(&gone.join("append-times")).unwrap();
    append_at(&log, "b", NOW_MS + 5_000);
    append_at(&log, "c", NOW_MS + 9_000);
    assert_eq!(log.offsets().log_end, Offset(3));
}

/// The disk is full when a mark is due. The next marks are written.
#[test]
fn marks_are_written_again_when_the_disk_has_space() {
    let disk = empty_disk();
    let log = try_open(&disk, config()).unwrap().0;
    for second in 0..10 {
        // There is space for the append, but not for its mark.
        disk.fill_after((3..6).contains(&second).then_some(1));
        append_at(&log, "a", NOW_MS + second * 1_000);
    }
    let of = |from: i64, to: i64| {
        let at = |second: i64| Some(NOW_MS + second * 1_000);
        log.appended_between(at(from), at(to)).unwrap()
    };
    assert_eq!(of(8, 9), (Offset(7), Some(Offset(9))));
    assert_eq!(
        of(4, 5),
        (Offset(2), Some(Offset(6))),
        "the range is larger, never smaller"
    );
}

#[test]
fn no_damaged_file_changes_when_records_with_message_ids_were_appended() {
    let disk = empty_disk();
    let log = try_open(&disk, config()).unwrap().0;
    log.has_message_ids();
    let times = [1, 2, 3].map(|hour| NOW_MS + hour * 3_600_000);
    for ms in times {
        append_at(&log, "x", ms);
    }
    let earliest = |log: &Log| {
        let mut found = Vec::new();
        let mut each = |_: &_, appended: crate::log::AppendTime| {
            found.push(appended.from_ms);
            std::ops::ControlFlow::Continue(())
        };
        log.walk_to_end(Offset(0), 0, &mut each).unwrap();
        found
    };
    for path in [file(), file().with_extension("copy")] {
        let whole = disk.bytes(&path).unwrap();
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            for damaged in [&whole[..at], &flipped] {
                disk.set_bytes(&path, damaged).unwrap();
                assert_eq!(earliest(&log), times);
                assert_eq!(
                    earliest(&try_open(&disk.kill(), config()).unwrap().0),
                    times
                );
            }
        }
        disk.set_bytes(&path, &whole).unwrap();
    }
}
