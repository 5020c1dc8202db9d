//! Tests of transactions. Compares what a consumer with `read_committed` gets with a list, also after restarts and compaction.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::{
    compaction::{RULES, TestHooks},
    *,
};
use crate::{
    batch::ATTR_TRANSACTIONAL,
    control::{Marker, MarkerKind},
    frame::HoldFrame,
    log::{AppendError, FirstBatch, Noted, Origin},
};

const PRODUCERS: i64 = 3;

fn at(producer: i64) -> usize {
    usize::try_from(producer).unwrap()
}

/// The state that a producer has of itself.
#[derive(Clone, Copy, Default)]
struct Sender {
    epoch: i16,
    sequence: i32,
}

fn keyed_in(producer_id: i64, sender: Sender, list: &[(String, String)]) -> Unit {
    let mut body = Vec::new();
    for (delta, (key, value)) in (0i32..).zip(list) {
        Record {
            offset_delta: delta,
            key: Some(Bytes::copy_from_slice(key.as_bytes())),
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
            ..Record::default()
        }
        .encode(&mut body);
    }
    let mut header = header(list.len(), NOW_MS);
    if producer_id >= 0 {
        header.attributes = ATTR_TRANSACTIONAL;
        header.producer_id = producer_id;
        header.producer_epoch = sender.epoch;
        header.base_sequence = sender.sequence;
    }
    Unit {
        frames: vec![sealed(header, body.into())],
    }
}

pub(super) fn marker(kind: MarkerKind, version: i16) -> Marker {
    Marker {
        kind,
        coordinator_epoch: 0,
        transaction_version: version,
    }
}

fn end(log: &Log, producer_id: i64, epoch: i16, kind: MarkerKind) -> Result<Appended, AppendError> {
    append_marker(log, producer_id, epoch, marker(kind, 0))
}

fn append_marker(
    log: &Log,
    producer_id: i64,
    epoch: i16,
    marker: Marker,
) -> Result<Appended, AppendError> {
    let unit = Unit {
        frames: vec![marker.frame(producer_id, epoch, NOW_MS)],
    };
    log.append_produced(
        unit,
        Noted::default(),
        EPOCH,
        NOW_MS,
        Origin::Marker(marker),
    )
}

fn first(producer_id: i64, epoch: i16, sequence: i32) -> FirstBatch {
    FirstBatch {
        producer_id,
        epoch,
        sequence,
        epoch_per_transaction: false,
    }
}

pub(super) fn send(log: &Log, producer_id: i64, unit: Unit) -> Result<Appended, AppendError> {
    let header = unit.frames[0].header;
    let asked = first(producer_id, header.producer_epoch, header.base_sequence);
    let guard = log.guard(&asked, NOW_MS);
    log.append_produced(
        unit,
        Noted::default(),
        EPOCH,
        NOW_MS,
        Origin::Client { guard },
    )
}

/// Returns the records that a consumer with `read_committed` keeps of what it reads.
pub(super) fn read_committed(log: &Log) -> Vec<(i64, String)> {
    let start = log.offsets().log_start;
    let batches = read_from(log, start.0, ReadUpTo::Stable);
    let end = log.offsets().visible_stable;
    assert!(batches.iter().all(|b| b.header.last_offset() < end.0));
    let aborted = log.aborted_transactions(start, end);
    let kept: Vec<_> = batches
        .into_iter()
        .filter(|batch| {
            let header = &batch.header;
            let is_aborted = aborted.iter().any(|a| {
                a.producer_id == header.producer_id
                    && (a.first_offset.0..a.marker.0).contains(&header.base_offset)
            });
            !(header.is_control() || header.is_transactional() && is_aborted)
        })
        .collect();
    records_of(&kept)
}

#[test]
fn the_first_batch_of_a_transaction_must_be_verified() {
    let log = open(&empty_disk());
    let unit = || keyed_in(1, Sender::default(), &[("k".into(), "v".into())]);
    let refused = log.append(unit(), EPOCH, NOW_MS);
    assert!(matches!(refused, Err(AppendError::InvalidTxnState { .. })));
    // A marker between the verification and the append makes the verification invalid.
    let guard = log.guard(&first(1, 0, 0), NOW_MS);
    end(&log, 1, 0, MarkerKind::Abort).unwrap();
    let late = log.append_produced(
        unit(),
        Noted::default(),
        EPOCH,
        NOW_MS,
        Origin::Client { guard },
    );
    assert!(matches!(late, Err(AppendError::InvalidTxnState { .. })));
    send(&log, 1, unit()).unwrap();
    // The transaction is open. Further batches need no verification, and batches without a transaction are refused.
    assert_eq!(log.guard(&first(1, 0, 0), NOW_MS), None);
    let mut outside = idempotent(1, 1, &["x"]);
    outside.frames[0].header.attributes = 0;
    let refused = log.append(outside, EPOCH, NOW_MS);
    assert!(matches!(refused, Err(AppendError::InvalidTxnState { .. })));
    assert_eq!(log.producers()[0].transaction_start, Some(Offset(1)));
}

#[test]
fn a_marker_keeps_the_guard_of_the_next_transaction() {
    let log = open(&empty_disk());
    let unit = |epoch| {
        keyed_in(
            1,
            Sender { epoch, sequence: 0 },
            &[("k".into(), "v".into())],
        )
    };
    send(&log, 1, unit(0)).unwrap();
    // The producer begins its next transaction before the marker of the last one arrives.
    let next = FirstBatch {
        epoch_per_transaction: true,
        ..first(1, 1, 0)
    };
    let guard = log.guard(&next, NOW_MS);
    end(&log, 1, 1, MarkerKind::Commit).unwrap();
    let origin = Origin::Client { guard };
    log.append_produced(unit(1), Noted::default(), EPOCH, NOW_MS, origin)
        .unwrap();
    assert_eq!(log.producers()[0].transaction_start, Some(Offset(2)));
}

#[test]
fn a_late_marker_does_not_end_a_later_transaction() {
    let log = open(&empty_disk());
    let unit = |epoch| {
        let sender = Sender { epoch, sequence: 0 };
        keyed_in(1, sender, &[("k".into(), "v".into())])
    };
    let end2 = |epoch, coordinator_epoch| {
        let marker = Marker {
            coordinator_epoch,
            ..marker(MarkerKind::Commit, 2)
        };
        append_marker(&log, 1, epoch, marker)
    };
    send(&log, 1, unit(3)).unwrap();
    let early = end2(3, 1);
    assert!(matches!(
        early,
        Err(AppendError::InvalidProducerEpoch { .. })
    ));
    end2(4, 1).unwrap();
    // The marker of the ended transaction is sent again.
    end2(4, 1).unwrap();
    send(&log, 1, unit(4)).unwrap();
    let late = end2(4, 1);
    assert!(matches!(
        late,
        Err(AppendError::InvalidProducerEpoch { .. })
    ));
    let deposed = end2(5, 0);
    assert!(matches!(
        deposed,
        Err(AppendError::CoordinatorFenced {
            epoch: 0,
            current: 1
        })
    ));
    assert_eq!(log.offsets().last_stable, Offset(3));
    // If each transaction has a new epoch, an unknown producer must begin with sequence 0.
    let mut later = unit(0);
    later.frames[0].header.producer_id = 9;
    later.frames[0].header.base_sequence = 5;
    let begins = FirstBatch {
        epoch_per_transaction: true,
        ..first(9, 0, 5)
    };
    let guard = log.guard(&begins, NOW_MS);
    let refused = log.append_produced(
        later,
        Noted::default(),
        EPOCH,
        NOW_MS,
        Origin::Client { guard },
    );
    assert!(matches!(
        refused,
        Err(AppendError::OutOfOrderSequence { expected: 0, .. })
    ));
}

/// The coordinator was too busy to verify the first of two batches that were sent together. The second one must not be appended first, even if the
/// log does not know the producer.
#[test]
fn a_later_batch_does_not_go_before_an_earlier_one() {
    let log = open(&empty_disk());
    let unit = |sequence| {
        let sender = Sender { epoch: 0, sequence };
        keyed_in(1, sender, &[("k".into(), "v".into())])
    };
    assert!(log.guard(&first(1, 0, 0), NOW_MS).is_some());
    let refused = send(&log, 1, unit(1));
    assert!(matches!(
        refused,
        Err(AppendError::OutOfOrderSequence { expected: 0, .. })
    ));
    assert_eq!(log.offsets().log_end, Offset(0), "nothing is written");
    send(&log, 1, unit(0)).unwrap();
    send(&log, 1, unit(1)).unwrap();
    // After the end of a transaction, the next one can begin with any sequence.
    end(&log, 1, 0, MarkerKind::Commit).unwrap();
    send(&log, 1, unit(2)).unwrap();
    // Verifications of an earlier epoch do not limit it either.
    end(&log, 1, 0, MarkerKind::Commit).unwrap();
    assert!(log.guard(&first(1, 0, 3), NOW_MS).is_some());
    let renewed = Sender {
        epoch: 1,
        sequence: 0,
    };
    send(&log, 1, keyed_in(1, renewed, &[("k".into(), "v".into())])).unwrap();
}

#[test]
fn invented_producer_ids_do_not_use_up_memory() {
    let log = open(&empty_disk());
    for id in 0..30_000 {
        assert!(log.guard(&first(id, 0, 0), NOW_MS).is_some());
    }
    let guards = log.writer.lock().state.producers.transactions.guards();
    assert!(guards <= 10_000, "{guards}");
    let unit = keyed_in(7, Sender::default(), &[("k".into(), "v".into())]);
    send(&log, 7, unit).unwrap();
}

#[test]
fn a_transaction_ends_when_its_marker_is_committed() {
    let disk = empty_disk();
    let (log, _) = try_open(&disk, LogConfig::default()).unwrap();
    send(
        &log,
        1,
        keyed_in(1, Sender::default(), &[("k".into(), "v".into())]),
    )
    .unwrap();
    log.sync_round(0);
    end(&log, 1, 0, MarkerKind::Commit).unwrap();
    let o = log.offsets();
    assert_eq!(
        (o.high_watermark.0, o.last_stable.0, o.visible_stable.0),
        (1, 0, 0)
    );
    assert_eq!(read_committed(&log), []);
    log.sync_round(0);
    let o = log.offsets();
    assert_eq!(
        (o.high_watermark.0, o.last_stable.0, o.visible_stable.0),
        (2, 2, 2)
    );
    assert_eq!(read_committed(&log), [(0, "v".into())]);
}

#[test]
fn the_stable_end_does_not_include_hidden_frames_before_a_transaction() {
    let log = open(&empty_disk());
    append(&log, plain(7, &["a"]));
    append(&log, held(header(2, 7), &["h", "i"], &[0, 1], None));
    send(
        &log,
        1,
        keyed_in(1, Sender::default(), &[("k".into(), "v".into())]),
    )
    .unwrap();
    let o = log.offsets();
    assert_eq!(
        (o.last_stable.0, o.visible_stable.0, o.visible_end.0),
        (3, 1, 4)
    );
    log.delete_records(Offset(4)).unwrap();
    let o = log.offsets();
    assert_eq!(
        (o.log_start.0, o.last_stable.0, o.visible_stable.0),
        (4, 4, 4)
    );
    assert_eq!(read_committed(&log), []);
    end(&log, 1, 0, MarkerKind::Commit).unwrap();
    assert_eq!(log.offsets().visible_stable, Offset(5));
}

/// DeleteRecords moves the log start into an open transaction. Before its marker, its held records are neither scheduled nor dropped.
#[test]
fn compaction_keeps_held_records_of_an_open_transaction() {
    let config = LogConfig {
        flush_policy: FlushPolicy::Os,
        ..small_segments()
    };
    let log = try_open(&empty_disk(), config).unwrap().0;
    let original = BatchHeader {
        attributes: ATTR_TRANSACTIONAL,
        producer_id: 1,
        producer_epoch: 0,
        base_sequence: 0,
        ..header(1, 7)
    };
    send(&log, 1, held(original, &["later"], &[0], None)).unwrap();
    for _ in 0..9 {
        append(&log, plain(7, &[&"x".repeat(300)]));
    }
    log.delete_records(log.offsets().high_watermark).unwrap();
    log.compact(&RULES, NOW_MS, &TestHooks::default()).unwrap();
    let hold = log.batch_at(Offset(0)).unwrap().unwrap();
    let hold = HoldFrame::parse(&hold).unwrap().unwrap();
    assert_eq!(hold.entries.len(), 1);
}

#[derive(Clone, Debug)]
enum Step {
    Send { producer: i64, keys: Vec<u8> },
    Plain { keys: Vec<u8> },
    Hold,
    End { producer: i64, commit: bool },
    Checkpoint,
    Sync,
    Restart { scan: bool },
    Compact { later: bool },
}

fn step() -> impl Strategy<Value = Step> {
    let keys = || proptest::collection::vec(0u8..6, 1..4);
    prop_oneof![
        6 => (0..PRODUCERS, keys()).prop_map(|(producer, keys)| Step::Send { producer, keys }),
        2 => keys().prop_map(|keys| Step::Plain { keys }),
        1 => Just(Step::Hold),
        4 => (0..PRODUCERS, any::<bool>()).prop_map(|(producer, commit)| Step::End { producer, commit }),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Sync),
        1 => any::<bool>().prop_map(|scan| Step::Restart { scan }),
        1 => any::<bool>().prop_map(|later| Step::Compact { later }),
    ]
}

/// A record that was written: offset, key, value, and how its transaction ended.
struct Wrote {
    offset: i64,
    key: String,
    value: String,
    producer: i64,
    committed: Option<bool>,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(if cfg!(miri) { 1 } else { 300 }))]

    #[test]
    fn a_consumer_gets_all_committed_records_and_no_others(steps in proptest::collection::vec(step(), 1..80)) {
        let mut disk = empty_disk();
        let config = LogConfig { flush_policy: FlushPolicy::Os, ..small_segments() };
        let mut log = try_open(&disk, config).unwrap().0;
        let mut wrote: Vec<Wrote> = Vec::new();
        let mut senders = [Sender::default(); 3];
        let mut open = [false; 3];
        let mut value = 0;
        let mut now = NOW_MS;
        // Below this offset, compaction may have removed all but the last record of each key.
        let mut compacted_to = 0;
        for step in steps {
            match step {
                Step::Send { producer, keys } => {
                    let list: Vec<_> = keys.iter().map(|k| { value += 1; (k.to_string(), value.to_string()) }).collect();
                    let sender = &mut senders[at(producer)];
                    let Appended::New { base_offset, .. } = send(&log, producer, keyed_in(producer, *sender, &list)).unwrap() else { panic!() };
                    sender.sequence += i32::try_from(list.len()).unwrap();
                    open[at(producer)] = true;
                    for (i, (key, value)) in (0..).zip(list) {
                        wrote.push(Wrote { offset: base_offset.0 + i, key, value, producer, committed: None });
                    }
                }
                Step::Plain { keys } => {
                    let list: Vec<_> = keys.iter().map(|k| { value += 1; (k.to_string(), value.to_string()) }).collect();
                    let base = append(&log, keyed_in(-1, Sender::default(), &list));
                    for (i, (key, value)) in (0..).zip(list) {
                        wrote.push(Wrote { offset: base + i, key, value, producer: -1, committed: Some(true) });
                    }
                }
                Step::Hold => { append(&log, held(header(1, 7), &["h"], &[0], None)); }
                Step::End { producer, commit } => {
                    let kind = if commit { MarkerKind::Commit } else { MarkerKind::Abort };
                    end(&log, producer, senders[at(producer)].epoch, kind).unwrap();
                    open[at(producer)] = false;
                    for w in wrote.iter_mut().filter(|w| w.producer == producer) {
                        w.committed.get_or_insert(commit);
                    }
                }
                Step::Checkpoint => log.checkpoint(NOW_MS).unwrap(),
                Step::Sync => { log.sync_round(0); }
                Step::Restart { scan } => {
                    log.sync_round(0);
                    drop(log);
                    let again = if scan { without_checkpoint(&disk) } else { disk.synced_copy() };
                    disk = again;
                    log = try_open(&disk, config).unwrap().0;
                }
                Step::Compact { later } => {
                    if later { now += RULES.delete_retention_ms + 1; }
                    log.compact(&RULES, now, &TestHooks::default()).unwrap();
                    compacted_to = log.offsets().log_end.0;
                }
            }
            let undecided = wrote.iter().find(|w| w.committed.is_none()).map(|w| w.offset);
            let o = log.offsets();
            prop_assert_eq!(o.last_stable.0, undecided.unwrap_or(o.high_watermark.0));
            prop_assert!(o.visible_stable <= o.last_stable);
            let seen = read_committed(&log);
            let is_visible = |w: &&Wrote| w.committed == Some(true) && w.offset < o.last_stable.0;
            let mut last: BTreeMap<&str, i64> = BTreeMap::new();
            for w in wrote.iter().filter(is_visible) { last.insert(&w.key, w.offset); }
            let all: Vec<_> = wrote.iter().filter(is_visible).map(|w| (w.offset, w.value.clone())).collect();
            if compacted_to == 0 {
                prop_assert_eq!(&seen, &all);
            } else {
                prop_assert!(seen.iter().all(|s| all.contains(s)), "{seen:?} {all:?}");
                // The last record of each key is there, and so are records that no pass has compacted.
                for w in wrote.iter().filter(is_visible) {
                    if last[w.key.as_str()] == w.offset || w.offset >= compacted_to {
                        prop_assert!(seen.iter().any(|(offset, _)| *offset == w.offset), "{} is gone", w.offset);
                    }
                }
            }
            for (id, is_open) in (0..).zip(open) {
                let start = log.producers().iter().find(|p| p.id == id).and_then(|p| p.transaction_start);
                prop_assert_eq!(start.is_some(), is_open);
            }
        }
        // The sequences of compacted batches cannot be derived again.
        if compacted_to == 0 {
            let before = contents_of(&disk, config).0;
            prop_assert_eq!(contents_of(&without_checkpoint(&disk), config).0, before);
        }
    }
}

/// A short response must not list the aborted transactions of the whole segment.
/// Without the marker, the producer's next commit would commit the aborted record on a replica that was away.
#[test]
fn a_marker_stays_until_all_replicas_have_it() {
    use super::compaction::{RULES, TestHooks, keyed};
    let log = try_open(&empty_disk(), small_segments()).unwrap().0;
    for (sequence, kind) in [(0, MarkerKind::Abort), (1, MarkerKind::Commit)] {
        let sender = Sender { epoch: 0, sequence };
        send(&log, 1, keyed_in(1, sender, &[("a".into(), "v".into())])).unwrap();
        end(&log, 1, 0, kind).unwrap();
    }
    let marker = Offset(1);
    for (replicated_to, stays) in [(marker, true), (marker.plus(1), false)] {
        log.set_replicated_to(replicated_to);
        for pass in 0..4 {
            for _ in 0..40 {
                append(&log, keyed(&[("b", Some("value"))]));
            }
            assert!(log.sync_round(0));
            let now_ms = NOW_MS + pass * RULES.delete_retention_ms;
            log.compact(&RULES, now_ms, &TestHooks::default()).unwrap();
        }
        let frame = log.batch_at(marker).unwrap();
        assert_eq!(frame.is_some_and(|frame| frame.header.is_control()), stays);
    }
}

#[test]
fn a_short_read_has_few_aborted_transactions() {
    let log = open(&empty_disk());
    for sequence in 0..200 {
        let sender = Sender { epoch: 0, sequence };
        send(&log, 1, keyed_in(1, sender, &[("k".into(), "v".into())])).unwrap();
        end(&log, 1, 0, MarkerKind::Abort).unwrap();
    }
    let read = log.read(Offset(0), 1000, ReadUpTo::Stable, true).unwrap();
    let aborted = log.aborted_transactions(Offset(0), read.end).len();
    assert!((5..50).contains(&aborted), "{aborted}");
}

#[test]
fn a_producer_continues_if_the_log_begins_behind_its_last_batch() {
    let log = open(&empty_disk());
    append(&log, plain(0, &["deleted"]));
    end(&log, 1, 0, MarkerKind::Commit).unwrap();
    let next = || log.append(idempotent(1, 5, &["next"]), EPOCH, NOW_MS);
    assert!(matches!(
        next(),
        Err(AppendError::OutOfOrderSequence { .. })
    ));
    assert!(log.sync());
    log.delete_records(Offset(1)).unwrap();
    next().unwrap();
}
