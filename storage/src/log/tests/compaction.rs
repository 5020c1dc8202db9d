//! Tests of compaction, also with crashes at any moment. The last record of each key keeps its offset.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    io,
};

use proptest::prelude::*;

use super::*;
use crate::{
    disk::DiskFile,
    log::{Compacted, CompactionHooks, CompactionRules},
};

const DAY_MS: i64 = 86_400_000;

/// Hooks for uncompressed batches: the ids of held records, and the number of bytes after which a pass is given up.
#[derive(Default)]
pub(super) struct TestHooks {
    pending: BTreeSet<i64>,
    bytes_max: Option<usize>,
    bytes: RefCell<usize>,
}

impl TestHooks {
    /// Returns hooks with which these records are still held.
    pub(super) fn with_pending(pending: BTreeSet<i64>) -> Self {
        Self {
            pending,
            ..Self::default()
        }
    }
}

impl CompactionHooks for TestHooks {
    fn decompress(&self, batch: &BatchView) -> io::Result<Bytes> {
        Ok(batch.records())
    }

    fn compress(&self, _codec: u8, plain: Vec<u8>) -> io::Result<Vec<u8>> {
        Ok(plain)
    }

    fn is_any_held(&self, held: &[(ScheduleId, DueTime)]) -> io::Result<bool> {
        Ok(held.iter().any(|(id, _)| self.pending.contains(&id.0)))
    }

    fn before_swap(&self) -> io::Result<()> {
        Ok(())
    }

    fn pace(&self, bytes: usize) -> bool {
        *self.bytes.borrow_mut() += bytes;
        self.bytes_max.is_none_or(|max| *self.bytes.borrow() <= max)
    }
}

pub(super) const RULES: CompactionRules = CompactionRules {
    min_dirty_ratio: 0.0,
    min_lag_ms: 0,
    min_closed_ms: 0,
    max_lag_ms: i64::MAX,
    delete_retention_ms: DAY_MS,
    segment_bytes: 1024,
    index_interval_bytes: 256,
    file_delete_delay_ms: 0,
    keys_max: 1_000_000,
};

fn config() -> LogConfig {
    LogConfig {
        flush_policy: FlushPolicy::Os,
        ..small_segments()
    }
}

fn opened(disk: &CrashDisk) -> Arc<Log> {
    try_open(disk, config()).unwrap().0
}

/// Returns a batch with keys and values. `None` is a tombstone.
pub(super) fn keyed(list: &[(&str, Option<&str>)]) -> Unit {
    keyed_by(-1, -1, list)
}

fn keyed_by(producer_id: i64, sequence: i32, list: &[(&str, Option<&str>)]) -> Unit {
    let mut body = Vec::new();
    for (delta, (key, value)) in (0i32..).zip(list) {
        Record {
            offset_delta: delta,
            timestamp_delta: i64::from(delta),
            key: Some(Bytes::copy_from_slice(key.as_bytes())),
            value: value.map(|v| Bytes::copy_from_slice(v.as_bytes())),
            ..Record::default()
        }
        .encode(&mut body);
    }
    let mut header = header(list.len(), NOW_MS);
    header.max_timestamp = NOW_MS + i64::try_from(list.len()).unwrap() - 1;
    if producer_id >= 0 {
        header.producer_id = producer_id;
        header.producer_epoch = 0;
        header.base_sequence = sequence;
    }
    Unit {
        frames: vec![sealed(header, body.into())],
    }
}

/// A record as a consumer gets it: offset, timestamp, key, value.
type Read = (i64, i64, String, Option<String>);

fn read_all(log: &Log) -> Vec<Read> {
    let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    let mut found = Vec::new();
    for batch in read_from(log, log.offsets().log_start.0, ReadUpTo::Visible) {
        assert!(
            batch.header.records_count > 0,
            "clients would hang if a batch were empty"
        );
        for record in RecordIter::new(batch.records(), batch.header.records_count) {
            let record = record.unwrap();
            found.push((
                batch.header.base_offset + i64::from(record.offset_delta),
                batch.header.base_timestamp + record.timestamp_delta,
                record.key.as_ref().map_or_default(text),
                record.value.as_ref().map(text),
            ));
        }
        let last = found.last().map(|(offset, ..)| *offset);
        assert_eq!(
            last,
            Some(batch.header.last_offset()),
            "a batch has offsets of other frames"
        );
    }
    found
}

fn last_of_each(records: &[Read]) -> BTreeMap<String, Read> {
    records.iter().map(|r| (r.2.clone(), r.clone())).collect()
}

fn compact(log: &Log, now_ms: i64) -> Compacted {
    log.compact(&RULES, now_ms, &TestHooks::default())
        .unwrap()
        .unwrap_or_default()
}

/// Appends thirty keys twenty times, in segments of a few batches.
fn filled(log: &Log) {
    for round in 0..20 {
        for key in 0..30 {
            let (key, value) = (format!("k{key}"), format!("v{round}"));
            append(
                log,
                keyed(&[(&key, Some(&value)), ("always", Some(&value))]),
            );
        }
    }
}

#[test]
fn the_last_record_of_each_key_stays_where_it_was() {
    let disk = empty_disk();
    let log = opened(&disk);
    filled(&log);
    let before = read_all(&log);
    let ends_before = ends(&log);
    let names = |disk: &CrashDisk| disk.list(&dir().join("segments")).unwrap().len();
    let files = names(&disk);
    let compacted = compact(&log, NOW_MS);
    assert!(
        compacted.bytes_after * 4 < compacted.bytes_before,
        "{compacted:?}"
    );
    let after = read_all(&log);
    assert!(after.len() < 60, "{}", after.len());
    assert_eq!(last_of_each(&after), last_of_each(&before));
    assert!(after.iter().all(|record| before.contains(record)));
    assert_eq!(ends(&log), ends_before);
    // A pass merges segments by their size before it. The next pass merges those that have become small.
    assert_eq!(names(&disk), files);
    assert_eq!(log.dirt(&RULES, NOW_MS).dirty_bytes, 0);
    assert_eq!(
        log.compact(&RULES, NOW_MS, &TestHooks::default()).unwrap(),
        None
    );
    // A start with or without the checkpoint reads the same, and another pass changes nothing.
    for disk in [disk.synced_copy(), without_checkpoint(&disk)] {
        let log = opened(&disk);
        assert_eq!((read_all(&log), ends(&log)), (after.clone(), ends_before));
        filled(&log);
        let before = read_all(&log);
        compact(&log, NOW_MS);
        assert_eq!(last_of_each(&read_all(&log)), last_of_each(&before));
        assert!(names(&disk) < files * 3 / 2, "{} of {files}", names(&disk));
    }
}

#[test]
fn tombstones_are_kept_for_their_time() {
    let log = opened(&empty_disk());
    append(&log, keyed(&[("a", Some("1")), ("b", Some("1"))]));
    append(&log, keyed(&[("a", None), ("c", Some("1"))]));
    filled(&log);
    compact(&log, NOW_MS);
    let tombstones = |log: &Log| -> Vec<Read> {
        let all = read_all(log).into_iter();
        all.filter(|(.., value)| value.is_none()).collect()
    };
    assert_eq!(tombstones(&log), [(2, NOW_MS, "a".to_owned(), None)]);
    filled(&log);
    compact(&log, NOW_MS + DAY_MS - 1);
    assert_eq!(tombstones(&log).len(), 1);
    filled(&log);
    compact(&log, NOW_MS + DAY_MS);
    assert_eq!(tombstones(&log), []);
    let left = read_all(&log);
    assert!(
        left.iter()
            .any(|(offset, .., value)| (*offset, value.as_deref()) == (3, Some("1")))
    );
}

#[test]
fn a_producers_sequences_continue() {
    let disk = empty_disk();
    let log = opened(&disk);
    append(
        &log,
        keyed_by(
            7,
            0,
            &[("a", Some("1")), ("b", Some("1")), ("a", Some("2"))],
        ),
    );
    append(&log, keyed_by(8, 0, &[("a", Some("3"))]));
    append(&log, keyed_by(7, 3, &[("b", Some("2")), ("a", Some("4"))]));
    filled(&log);
    append(&log, keyed(&[("a", Some("5")), ("b", Some("3"))]));
    filled(&log);
    compact(&log, NOW_MS);
    // Also if the start has to derive the state of the producers from the log.
    for disk in [disk.synced_copy(), without_checkpoint(&disk)] {
        let log = opened(&disk);
        append(&log, keyed_by(7, 5, &[("a", Some("6"))]));
        append(&log, keyed_by(8, 1, &[("a", Some("7"))]));
        let again = log.append(
            keyed_by(7, 3, &[("b", Some("2")), ("a", Some("4"))]),
            EPOCH,
            NOW_MS,
        );
        assert!(matches!(again, Ok(Appended::Duplicate { .. })), "{again:?}");
        let gap = log.append(keyed_by(7, 9, &[("a", Some("x"))]), EPOCH, NOW_MS);
        assert!(gap.is_err(), "{gap:?}");
    }
}

/// HOLDs with a held record are kept, and so are CANCELs and FIREs of their other records. Other HOLDs only keep their offsets.
#[test]
fn held_records_are_kept() {
    let disk = empty_disk();
    let log = opened(&disk);
    let waits = append(&log, held(header(2, 7), &["waits", "seen"], &[0], None));
    let settled = append(&log, held(header(1, 7), &["settled"], &[0], None));
    append(&log, cancel(settled));
    append(&log, fire(9, &["fired"]));
    filled(&log);
    let hooks = TestHooks {
        pending: [waits].into(),
        ..TestHooks::default()
    };
    log.compact(&RULES, NOW_MS, &hooks).unwrap().unwrap();
    for log in [
        Arc::clone(&log),
        opened(&disk.synced_copy()),
        opened(&without_checkpoint(&disk)),
    ] {
        let hold = |at: i64| {
            let batch = log.batch_at(Offset(at)).unwrap().unwrap();
            crate::frame::HoldFrame::parse(&batch).unwrap().unwrap()
        };
        assert_eq!(hold(waits).entries.len(), 1);
        assert_eq!(
            hold(waits).record(0).unwrap().value,
            Some(Bytes::from("waits"))
        );
        assert_eq!(hold(settled).entries.len(), 0);
        let mut special = Vec::new();
        log.scan_special(Offset(0), &mut |batch| {
            special.push((batch.header.base_offset, batch.header.is_fire()));
            std::ops::ControlFlow::Continue(())
        })
        .unwrap();
        assert!(
            special.contains(&(settled + 1, false)),
            "the CANCEL: {special:?}"
        );
        assert!(
            special.contains(&(settled + 2, true)),
            "the FIRE: {special:?}"
        );
    }
}

/// Without the tombstone, a replica that was away would keep the key's old value.
#[test]
fn a_tombstone_stays_until_all_replicas_have_it() {
    let log = opened(&empty_disk());
    append(&log, keyed(&[("a", Some("old"))]));
    let tombstone = append(&log, keyed(&[("a", None)]));
    for (day, replicated_to, stays) in [(0, 0, true), (2, 0, true), (4, 1, false)] {
        filled(&log);
        log.set_replicated_to(Offset(tombstone + replicated_to));
        compact(&log, NOW_MS + day * DAY_MS);
        assert_eq!(last_of_each(&read_all(&log)).contains_key("a"), stays);
        assert_eq!(log.compacted_to(), log.replicated_to());
    }
}

/// A replica that has the HOLD copies the rest of the log from this one. Without the FIRE it would deliver the record again.
#[test]
fn a_fire_stays_until_all_replicas_have_it() {
    let log = opened(&empty_disk());
    let settled = append(&log, held(header(1, 7), &["settled"], &[0], None));
    let fired = append(&log, delivered(settled, "k1", Some("x")));
    filled(&log);
    let is_there = || {
        let frame = log.batch_at(Offset(fired)).unwrap();
        frame.is_some_and(|frame| frame.header.is_fire())
    };
    log.set_replicated_to(Offset(fired));
    let compacted = log.compact(&RULES, NOW_MS, &TestHooks::default()).unwrap();
    assert!(compacted.is_none() && is_there());
    log.set_replicated_to(Offset(fired + 1));
    log.compact(&RULES, NOW_MS, &TestHooks::default()).unwrap();
    assert!(!is_there());
}

#[test]
fn memory_is_limited_and_passes_continue_where_the_last_ended() {
    let log = opened(&empty_disk());
    for key in 0..300 {
        append(
            &log,
            keyed(&[(&format!("k{key}"), Some("old")), ("x", Some("y"))]),
        );
    }
    for key in 0..300 {
        append(
            &log,
            keyed(&[(&format!("k{key}"), Some("new")), ("x", Some("y"))]),
        );
    }
    let before = last_of_each(&read_all(&log));
    let rules = CompactionRules {
        keys_max: 100,
        ..RULES
    };
    let mut passes = 0;
    while let Some(compacted) = log.compact(&rules, NOW_MS, &TestHooks::default()).unwrap() {
        assert!(compacted.keys <= 101);
        passes += 1;
        assert!(passes < 20);
    }
    assert!(passes >= 4, "{passes}");
    let after = read_all(&log);
    assert_eq!(last_of_each(&after), before);
    assert!(after.len() < 420, "{}", after.len());
}

#[test]
fn young_records_and_small_shares_are_not_compacted() {
    let log = opened(&empty_disk());
    filled(&log);
    let rules = CompactionRules {
        min_lag_ms: 10_000,
        ..RULES
    };
    assert_eq!(
        log.compact(&rules, NOW_MS + 5_000, &TestHooks::default())
            .unwrap(),
        None
    );
    assert!(
        log.compact(&rules, NOW_MS + 20_000, &TestHooks::default())
            .unwrap()
            .is_some()
    );
    append(&log, keyed(&[("a", Some("b"))]));
    let rules = CompactionRules {
        min_dirty_ratio: 0.5,
        max_lag_ms: 60_000,
        ..RULES
    };
    let log = opened(&empty_disk());
    filled(&log);
    compact(&log, NOW_MS);
    for key in 0..20 {
        append(&log, keyed(&[(&format!("new{key}"), Some("b"))]));
    }
    let dirt = log.dirt(&rules, NOW_MS);
    assert!(dirt.dirty_bytes > 0 && dirt.clean_bytes > 0, "{dirt:?}");
    assert!(
        log.dirt(&rules, NOW_MS + 61_000).is_enough(&rules),
        "it waits too long"
    );
}

#[test]
fn a_pass_that_is_given_up_changes_nothing() {
    let disk = empty_disk();
    let log = opened(&disk);
    filled(&log);
    let before = read_all(&log);
    for bytes_max in [0, 20_000] {
        let hooks = TestHooks {
            bytes_max: Some(bytes_max),
            ..TestHooks::default()
        };
        assert_eq!(log.compact(&RULES, NOW_MS, &hooks).unwrap(), None);
    }
    let after = read_all(&log);
    assert_eq!(last_of_each(&after), last_of_each(&before));
    compact(&log, NOW_MS);
    assert!(read_all(&log).len() < 60);
    assert_eq!(
        last_of_each(&read_all(&opened(&disk.synced_copy()))),
        last_of_each(&before)
    );
}

/// A read keeps the file of its segment open after the segment was replaced.
#[test]
fn a_running_read_keeps_its_bytes() {
    let log = opened(&empty_disk());
    filled(&log);
    let read = log
        .read(Offset(0), 1 << 20, ReadUpTo::Visible, true)
        .unwrap();
    let bytes = |chunks: &[crate::log::Chunk]| -> Vec<u8> {
        let mut all = Vec::new();
        for chunk in chunks {
            match chunk {
                crate::log::Chunk::Bytes(b) => all.extend_from_slice(b),
                crate::log::Chunk::File(slice) => all.extend_from_slice(&slice.read().unwrap()),
            }
        }
        all
    };
    let before = bytes(&read.chunks);
    compact(&log, NOW_MS);
    assert_eq!(bytes(&read.chunks), before);
}

/// The process stops at each change of the disk during a pass. A start finds the log as it was before or after the pass.
#[test]
fn a_pass_can_stop_at_any_change_of_the_disk() {
    let base = empty_disk();
    let log = opened(&base);
    let some = |log: &Log| {
        for n in 0..30 {
            let (key, value) = (format!("k{}", n % 3), format!("v{n}"));
            append(
                log,
                keyed(&[(&key, Some(&value)), ("always", Some(&value))]),
            );
        }
    };
    some(&log);
    // Makes segments small, so that the pass merges some.
    compact(&log, NOW_MS);
    some(&log);
    assert!(log.sync());
    log.checkpoint(NOW_MS).unwrap();
    let (before, ends_before) = (read_all(&log), ends(&log));
    drop(log);
    let base = base.synced_copy();
    let run = |disk: &CrashDisk| {
        let log = opened(disk);
        let from = disk.counters().changes;
        let _ = log.compact(&RULES, NOW_MS, &TestHooks::default());
        let _ = log.checkpoint(NOW_MS);
        disk.counters().changes - from
    };
    let changes = run(&base.synced_copy());
    assert!(changes > 30, "{changes}");
    let mut compacted = 0;
    for stop in 0..changes {
        let disk = base.synced_copy();
        let log = opened(&disk);
        disk.stop_after(stop);
        let _ = log.compact(&RULES, NOW_MS, &TestHooks::default());
        let _ = log.checkpoint(NOW_MS);
        for left in [disk.kill(), disk.crash(0), disk.crash(stop + 1)] {
            let log = opened(&left);
            let after = read_all(&log);
            assert_eq!(
                last_of_each(&after),
                last_of_each(&before),
                "stopped after {stop}"
            );
            assert!(
                after.iter().all(|record| before.contains(record)),
                "stopped after {stop}"
            );
            assert_eq!(ends(&log), ends_before, "stopped after {stop}");
            compacted += usize::from(after.len() < before.len());
            compact(&log, NOW_MS);
            assert!(read_all(&log).len() < 30, "stopped after {stop}");
            let names = left.list(&dir().join("segments")).unwrap();
            assert!(
                names.iter().all(|(name, _)| !name.ends_with(".cleaned")),
                "{names:?}"
            );
        }
    }
    assert!(compacted > 20, "{compacted}");
}

/// The header of a compacted segment differs from the old one, so that the journal does not write old bytes to it.
#[test]
fn a_compacted_segment_says_that_it_is_one() {
    let disk = empty_disk();
    let log = opened(&disk);
    filled(&log);
    compact(&log, NOW_MS);
    let file = disk
        .open(&segment_path(0), crate::disk::OpenMode::ReadWrite)
        .unwrap();
    let mut bytes = [0; crate::log::SEGMENT_HEADER_LEN];
    DiskFile::read_exact_at(&*file, &mut bytes, 0).unwrap();
    let header = crate::log::SegmentHeader::parse(&bytes).unwrap();
    assert_eq!(header.rewritten, 1);
}

/// Returns a FIRE frame with the held record of that id.
fn delivered(id: i64, key: &str, value: Option<&str>) -> Unit {
    let mut unit = keyed(&[(key, value)]);
    let mut body = Vec::new();
    let mut record = RecordIter::new(unit.frames[0].body.clone(), 1)
        .next()
        .unwrap()
        .unwrap();
    record.headers = vec![(
        Bytes::from_static(common::headers::SCHEDULE_ID.as_bytes()),
        Some(Bytes::from(id.to_string())),
    )];
    record.encode(&mut body);
    let header = BatchHeader {
        attributes: ATTR_FIRE,
        ..unit.frames[0].header
    };
    unit.frames = vec![sealed(header, body.into())];
    unit
}

/// Returns a unit with these records, of which those with the offset deltas `places` are held.
pub(super) fn keyed_and_held(list: &[(&str, Option<&str>)], places: &[i32]) -> Unit {
    let plain = keyed(list);
    let original = plain.frames[0].header;
    let records = RecordIter::new(plain.frames[0].body.clone(), original.records_count);
    let (held, left): (Vec<_>, Vec<_>) = records
        .map(Result::unwrap)
        .partition(|record| places.contains(&record.offset_delta));
    let mut body = Vec::new();
    for record in &left {
        record.encode(&mut body);
    }
    let rest = BatchHeader {
        last_offset_delta: left.last().unwrap().offset_delta,
        records_count: i32::try_from(left.len()).unwrap(),
        ..original
    };
    let rest = sealed(rest, body.into());
    let texts: Vec<_> = held
        .iter()
        .map(|record| (record.offset_delta, "held".to_owned()))
        .collect();
    let (header, body) = holds_of(&texts).encode(&original, &[rest.header.total_len()], None);
    Unit {
        frames: vec![Frame { header, body }, rest],
    }
}

/// Returns the last value of each key, as a consumer of the whole log has them.
pub(super) fn state(log: &Log) -> BTreeMap<String, String> {
    let mut state = BTreeMap::new();
    for (.., key, value) in read_all(log) {
        match value {
            Some(value) => state.insert(key, value),
            None => state.remove(&key),
        };
    }
    state
}

/// The value before a tombstone was a held record, or in one batch with a record that is still held. If the tombstone went before the value,
/// the deleted key would be back.
#[test]
fn a_deleted_key_stays_deleted() {
    let disk = empty_disk();
    let log = opened(&disk);
    // In the first passes all of these records are held, in the next ones a part of them, and in the last ones none.
    let waits = append(
        &log,
        keyed_and_held(
            &[("a", Some("1")), ("b", Some("1")), ("x", None), ("y", None)],
            &[2, 3],
        ),
    );
    let (x, y) = (waits + 2, waits + 3);
    let short = append(&log, held(header(1, 7), &["short"], &[0], None));
    append(&log, delivered(short, "c", Some("1")));
    append(&log, delivered(x, "d", Some("1")));
    append(&log, keyed(&[("a", None), ("c", None), ("d", None)]));
    let mut now_ms = NOW_MS;
    for pending in [
        vec![x, y],
        vec![x, y],
        vec![y],
        vec![y],
        vec![y],
        vec![],
        vec![],
        vec![],
    ] {
        filled(&log);
        let expected = state(&log);
        assert!(
            ["a", "c", "d"]
                .iter()
                .all(|key| !expected.contains_key(*key))
        );
        assert_eq!(expected["b"], "1");
        let hooks = TestHooks {
            pending: pending.iter().copied().collect(),
            ..TestHooks::default()
        };
        log.compact(&RULES, now_ms, &hooks).unwrap().unwrap();
        now_ms += 2 * DAY_MS;
        assert_eq!(state(&log), expected, "{pending:?} pending");
        let after = opened(&without_checkpoint(&disk));
        assert_eq!(state(&after), expected, "{pending:?} pending");
        let hold = log.batch_at(Offset(waits)).unwrap().unwrap();
        let hold = crate::frame::HoldFrame::parse(&hold).unwrap().unwrap();
        assert_eq!(hold.entries.len(), if pending.is_empty() { 0 } else { 2 });
        // Overwritten values are erased, also those of delivered records.
        let values = read_all(&log).into_iter().filter(|r| r.3.is_some());
        let kept: BTreeSet<_> = values.map(|r| r.2).collect();
        assert!(!kept.contains("a") && !kept.contains("c"), "{kept:?}");
    }
}

/// The rename of an old segment fails, as on a full disk or a bad sector. The next pass swaps other segments.
#[test]
fn a_segment_that_could_not_be_removed_does_not_close_the_log() {
    let base = empty_disk();
    let log = opened(&base);
    filled(&log);
    // This makes them small, so that the next pass joins them.
    compact(&log, NOW_MS);
    filled(&log);
    assert!(log.sync());
    drop(log);
    for nth in 1.. {
        let disk = base.synced_copy();
        let log = opened(&disk);
        let expected = last_of_each(&read_all(&log));
        disk.fail_rename(nth);
        let is_done = log.compact(&RULES, NOW_MS, &TestHooks::default()).is_ok();
        if disk.awaits_rename() {
            assert!(is_done && nth > 10, "{nth}");
            break;
        }
        let survived = opened(&disk.kill());
        assert_eq!(last_of_each(&read_all(&survived)), expected, "rename {nth}");
        filled(&log);
        let expected = last_of_each(&read_all(&log));
        compact(&log, NOW_MS);
        assert_eq!(last_of_each(&read_all(&log)), expected, "rename {nth}");
        let after = opened(&disk.kill());
        assert_eq!(last_of_each(&read_all(&after)), expected, "rename {nth}");
    }
}

/// A pass that lacks disk space fails and removes its file.
#[test]
fn a_pass_leaves_the_reserve_and_nothing_behind() {
    let disk = empty_disk();
    let config = LogConfig {
        segment_bytes: 8 << 20,
        ..config()
    };
    let log = try_open(&disk, config).unwrap().0;
    let value = "v".repeat(50_000);
    for key in 0..200 {
        append(&log, keyed(&[(&format!("k{key}"), Some(&value))]));
    }
    let used = disk.used_bytes();
    for room in [100_000, 3 << 20] {
        disk.set_capacity(Some(used + room));
        let rules = CompactionRules {
            segment_bytes: 8 << 20,
            ..RULES
        };
        let refused = log
            .compact(&rules, NOW_MS, &TestHooks::default())
            .unwrap_err();
        assert!(
            refused.to_string().contains("too little space"),
            "{refused}"
        );
        assert_eq!(disk.used_bytes(), used);
        disk.set_capacity(None);
    }
    let given_up = TestHooks {
        bytes_max: Some(12 << 20),
        ..TestHooks::default()
    };
    assert_eq!(log.compact(&RULES, NOW_MS, &given_up).unwrap(), None);
    assert_eq!(disk.used_bytes(), used);
}

/// An append closes a segment and then fails on a full disk. So the high watermark is in the closed segment, which compaction makes smaller.
#[test]
fn a_log_that_could_not_be_appended_to_is_read_after_compaction() {
    let disk = empty_disk();
    let log = opened(&disk);
    filled(&log);
    while log.segments.read().last().unwrap().index.read().size < 900 {
        append(&log, keyed(&[("always", Some("0123456789"))]));
    }
    let expected = last_of_each(&read_all(&log));
    disk.set_capacity(Some(disk.used_bytes() + 100));
    let large = keyed(&[("large", Some(&"x".repeat(200)))]);
    log.append(large, EPOCH, NOW_MS).unwrap_err();
    disk.set_capacity(None);
    compact(&log, NOW_MS);
    assert_eq!(last_of_each(&read_all(&log)), expected);
}

#[derive(Clone, Debug)]
enum Step {
    Append(Vec<(u8, Option<u8>)>),
    Idempotent(u8, Vec<(u8, Option<u8>)>),
    Hold(u8),
    Settle(usize),
    Compact(usize),
    Checkpoint,
    Kill,
    LoseCheckpoint,
    Retain,
}

fn step() -> impl Strategy<Value = Step> {
    let records = || {
        proptest::collection::vec(
            (0..12u8, proptest::option::weighted(0.8, any::<u8>())),
            1..6,
        )
    };
    prop_oneof![
        20 => records().prop_map(Step::Append),
        8 => (0..3u8, records()).prop_map(|(id, list)| Step::Idempotent(id, list)),
        4 => any::<u8>().prop_map(Step::Hold),
        2 => any::<usize>().prop_map(Step::Settle),
        4 => prop_oneof![Just(1_000_000usize), 1..20usize].prop_map(Step::Compact),
        2 => Just(Step::Checkpoint),
        2 => Just(Step::Kill),
        2 => Just(Step::LoseCheckpoint),
        1 => Just(Step::Retain),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    /// Beside a list of what was appended.
    #[test]
    fn a_reader_of_any_offset_learns_the_last_value_of_each_key(steps in proptest::collection::vec(step(), 1..120)) {
        let mut disk = empty_disk();
        let mut log = opened(&disk);
        let mut written: Vec<Read> = Vec::new();
        let mut sequences: BTreeMap<u8, i32> = BTreeMap::new();
        let mut waits: BTreeMap<i64, String> = BTreeMap::new();
        for step in steps {
            match step {
                Step::Append(list) | Step::Idempotent(_, list) if list.is_empty() => {}
                Step::Append(list) => {
                    let list: Vec<_> = list.into_iter().map(|(k, v)| (format!("k{k}"), v.map(|v| v.to_string()))).collect();
                    let named: Vec<_> = list.iter().map(|(k, v)| (k.as_str(), v.as_deref())).collect();
                    let base = append(&log, keyed(&named));
                    written.extend((base..).zip(list).map(|(at, (k, v))| (at, NOW_MS + at - base, k, v)));
                }
                Step::Idempotent(id, list) => {
                    let list: Vec<_> = list.into_iter().map(|(k, v)| (format!("k{k}"), v.map(|v| v.to_string()))).collect();
                    let named: Vec<_> = list.iter().map(|(k, v)| (k.as_str(), v.as_deref())).collect();
                    let next = sequences.entry(id).or_default();
                    let base = append(&log, keyed_by(i64::from(id), *next, &named));
                    *next += i32::try_from(list.len()).unwrap();
                    written.extend((base..).zip(list).map(|(at, (k, v))| (at, NOW_MS + at - base, k, v)));
                }
                Step::Hold(value) => {
                    let value = value.to_string();
                    let at = append(&log, held(header(1, NOW_MS), &[&value], &[0], None));
                    waits.insert(at, value);
                }
                Step::Settle(n) => {
                    if let Some(at) = n.checked_rem(waits.len()).and_then(|n| waits.keys().nth(n).copied()) {
                        append(&log, cancel(at));
                        waits.remove(&at);
                    }
                }
                Step::Compact(keys_max) => {
                    let hooks = TestHooks { pending: waits.keys().copied().collect(), ..TestHooks::default() };
                    let rules = CompactionRules { keys_max, ..RULES };
                    log.compact(&rules, NOW_MS, &hooks).unwrap();
                }
                Step::Checkpoint => log.checkpoint(NOW_MS).unwrap(),
                Step::Kill => {
                    drop(log);
                    disk = disk.kill();
                    log = opened(&disk);
                }
                Step::LoseCheckpoint => {
                    drop(log);
                    disk = without_checkpoint(&disk);
                    log = opened(&disk);
                }
                Step::Retain => {
                    let rules = super::super::RetentionRules { retention_ms: None, retention_bytes: None, file_delete_delay_ms: 0 };
                    log.retain(&rules, NOW_MS, &|| Ok(waits.keys().next().copied().map(Offset))).unwrap();
                }
            }
            let read = read_all(&log);
            let offsets: Vec<_> = read.iter().map(|r| r.0).collect();
            prop_assert!(offsets.is_sorted());
            for record in &read {
                prop_assert!(written.contains(record), "{:?} was never written", record);
            }
            prop_assert_eq!(last_of_each(&read), last_of_each(&written));
            for (at, value) in &waits {
                let batch = log.batch_at(Offset(*at)).unwrap().unwrap();
                let hold = crate::frame::HoldFrame::parse(&batch).unwrap().unwrap();
                let record = hold.record(0).unwrap();
                prop_assert_eq!(record.value, Some(Bytes::from(value.clone())));
            }
        }
    }
}
