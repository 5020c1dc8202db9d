//! Compaction of random logs with held records: consumers get the same last value of each key, and a start finds the same held records.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use proptest::prelude::*;

use super::{
    compaction::{RULES, TestHooks, keyed, keyed_and_held, state},
    *,
};
use crate::{
    control::{Marker, MarkerKind},
    frame::HoldFrame,
};

const DAY_MS: i64 = 86_400_000;

/// A step of a test. The numbers choose keys and held records.
#[derive(Clone, Debug)]
enum Step {
    /// A record, or a tombstone.
    Produce(u8, bool),
    /// A batch with three records, of which these are held.
    Hold(u8, Vec<i32>),
    /// Some held records are due; each becomes a value or a tombstone of a key. With true, their unit holds a next occurrence.
    Fire(Vec<(u8, u8, bool)>, bool),
    Cancel(u8),
    /// Some held records are appended again.
    CopyForward(u8),
    Compact,
    /// The node was killed, and the log is read from its beginning.
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let fired = (any::<u8>(), any::<u8>(), any::<bool>());
    prop_oneof![
        8 => (any::<u8>(), any::<bool>()).prop_map(|(key, is_value)| Step::Produce(key, is_value)),
        5 => (any::<u8>(), prop::sample::subsequence(vec![0, 1, 2], 1..3))
            .prop_map(|(key, held)| Step::Hold(key, held)),
        5 => (prop::collection::vec(fired, 1..4), any::<bool>()).prop_map(|(due, repeats)| Step::Fire(due, repeats)),
        1 => any::<u8>().prop_map(Step::Cancel),
        1 => any::<u8>().prop_map(Step::CopyForward),
        2 => Just(Step::Compact),
        1 => Just(Step::Restart),
    ]
}

pub(super) fn config() -> LogConfig {
    LogConfig {
        flush_policy: FlushPolicy::Os,
        segment_bytes: 600,
        ..small_segments()
    }
}

pub(super) fn key(number: u8) -> String {
    format!("k{}", number % 5)
}

/// Returns one of the held records.
fn choose(held: &BTreeSet<i64>, number: u8) -> Option<i64> {
    let at = usize::from(number).checked_rem(held.len())?;
    held.iter().nth(at).copied()
}

/// Returns a FIRE frame with these records: schedule id, key, value.
pub(super) fn fired(records: &[(i64, String, Option<String>)]) -> Unit {
    let mut body = Vec::new();
    for (delta, (id, key, value)) in (0i32..).zip(records) {
        Record {
            offset_delta: delta,
            key: Some(Bytes::from(key.clone())),
            value: value.clone().map(Bytes::from),
            headers: vec![(
                common::headers::SCHEDULE_ID.into(),
                Some(id.to_string().into()),
            )],
            ..Record::default()
        }
        .encode(&mut body);
    }
    let header = BatchHeader {
        attributes: ATTR_FIRE,
        ..header(records.len(), NOW_MS)
    };
    Unit {
        frames: vec![sealed(header, body.into())],
    }
}

/// Puts a HOLD with one record before a FIRE frame.
fn with_next_occurrence(mut unit: Unit) -> Unit {
    let fire = unit.frames[0].header;
    let offsets = BatchHeader::plain(fire.records_count + 1, NOW_MS);
    let next = holds_of(&[(fire.records_count, "next".to_owned())]);
    let (header, body) = next.encode(&offsets, &[fire.total_len()], None);
    unit.frames.insert(0, Frame { header, body });
    unit
}

/// Returns a HOLD frame of records that were held before.
pub(super) fn copied(ids: &[i64]) -> Unit {
    let base = ids[0];
    let deltas = ids.iter().map(|id| i32::try_from(id - base).unwrap());
    let list: Vec<_> = deltas.map(|delta| (delta, "held".to_owned())).collect();
    let (header, body) = holds_of(&list).encode_carry(ScheduleId(base), TimestampMs(NOW_MS));
    Unit {
        frames: vec![Frame { header, body }],
    }
}

/// Returns the ids of the held records that a start finds in the log.
pub(super) fn found_held(log: &Log) -> BTreeSet<i64> {
    let mut held = BTreeSet::new();
    let mut open: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    log.scan_special(Offset(0), &mut |frame| {
        let header = frame.header;
        if let Ok(Some(hold)) = HoldFrame::parse(&frame) {
            let ids = hold.entries.iter().map(|entry| entry.id.0);
            if header.is_transactional() {
                open.entry(header.producer_id).or_default().extend(ids);
            } else {
                held.extend(ids);
            }
        } else if let Ok(Some(cancel)) = CancelFrame::parse(&frame) {
            for entry in cancel.entries {
                held.remove(&entry.id.0);
            }
        } else if let Some(marker) = Marker::read(&frame) {
            let ids = open.remove(&header.producer_id).unwrap_or_default();
            held.extend(
                ids.into_iter()
                    .filter(|_| marker.kind == MarkerKind::Commit),
            );
        } else {
            for record in RecordIter::new(frame.records(), header.records_count) {
                let (_, id) = record.unwrap().headers.pop().unwrap();
                let id = String::from_utf8(id.unwrap().to_vec()).unwrap();
                held.remove(&id.parse().unwrap());
            }
        }
        ControlFlow::Continue(())
    })
    .unwrap();
    held
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn compaction_changes_neither_last_values_nor_held_records(
        steps in prop::collection::vec(step(), 1..120)
    ) {
        let disk = empty_disk();
        let mut log = try_open(&disk, config()).unwrap().0;
        let mut held = BTreeSet::new();
        let mut now_ms = NOW_MS;
        let mut number = 0;
        for step in steps.into_iter().chain([Step::Compact, Step::Restart]) {
            number += 1;
            let text = format!("v{number}");
            match step {
                Step::Produce(of, is_value) => {
                    append(&log, keyed(&[(&key(of), is_value.then_some(&text))]));
                }
                Step::Hold(of, places) => {
                    let keys = [0, 1, 2].map(|next| key(of.wrapping_add(next)));
                    let list = keys.each_ref().map(|key| (key.as_str(), Some(text.as_str())));
                    let base = append(&log, keyed_and_held(&list, &places));
                    held.extend(places.into_iter().map(|delta| base + i64::from(delta)));
                }
                Step::Fire(due, repeats) => {
                    let mut records = Vec::new();
                    for (which, of, is_value) in due {
                        if let Some(id) = choose(&held, which) {
                            held.remove(&id);
                            records.push((id, key(of), is_value.then(|| text.clone())));
                        }
                    }
                    if repeats && !records.is_empty() {
                        let base = append(&log, with_next_occurrence(fired(&records)));
                        held.insert(base + i64::try_from(records.len()).unwrap());
                    } else if !records.is_empty() {
                        append(&log, fired(&records));
                    }
                }
                Step::Cancel(which) => {
                    if let Some(id) = choose(&held, which) {
                        held.remove(&id);
                        append(&log, cancel(id));
                    }
                }
                Step::CopyForward(which) => {
                    let from = choose(&held, which).unwrap_or(i64::MAX);
                    let ids: Vec<_> = held.range(from..).take(3).copied().collect();
                    if !ids.is_empty() {
                        append(&log, copied(&ids));
                    }
                }
                Step::Compact => {
                    let before = state(&log);
                    let hooks = TestHooks::with_pending(held.clone());
                    log.compact(&RULES, now_ms, &hooks).unwrap();
                    now_ms += 2 * DAY_MS;
                    prop_assert_eq!(state(&log), before);
                }
                Step::Restart => {
                    let before = state(&log);
                    log = try_open(&without_checkpoint(&disk), config()).unwrap().0;
                    prop_assert_eq!(state(&log), before);
                    log = try_open(&disk, config()).unwrap().0;
                }
            }
            prop_assert_eq!(found_held(&log), held.clone());
        }
    }
}
