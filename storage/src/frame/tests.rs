//! Writes hidden frames, and reads them back.

use common::units::{DueTime, Offset, ScheduleId};
use proptest::prelude::*;

use super::*;
use crate::{
    batch::{BatchView, build_batch},
    record::{Record, RecordRef},
};

fn original(count: i32) -> BatchHeader {
    BatchHeader {
        max_timestamp: 20,
        producer_id: 5,
        producer_epoch: 1,
        base_sequence: 3,
        ..BatchHeader::plain(count, 10)
    }
}

/// Returns records with these offset deltas and value lengths. The record at 3 has a schedule key.
fn holds(list: &[(i32, usize)]) -> (Holds, Vec<Record>) {
    let mut holds = Holds::default();
    let records = list.iter().map(|(delta, value_len)| Record {
        timestamp_delta: 15,
        offset_delta: *delta,
        value: Some(vec![7; *value_len].into()),
        ..Record::default()
    });
    let records: Vec<_> = records.collect();
    for record in &records {
        let delta = record.offset_delta;
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let hold = Hold {
            offset_delta: delta,
            due: DueTime(1_000 + i64::from(delta)),
            created: TimestampMs(15),
            schedule_key: (delta == 3).then(|| Bytes::from_static(b"k")),
            repeats: false,
        };
        let len = holds.push(hold, &RecordRef::read(&bytes).unwrap(), None);
        assert_eq!(len, record.encoded_len());
    }
    (holds, records)
}

fn stored_at(base: i64, header: BatchHeader, body: &Bytes) -> BatchView {
    let header = BatchHeader {
        base_offset: base,
        ..header
    };
    BatchView::parse(build_batch(header, body)).unwrap()
}

#[test]
fn a_hold_frame_is_read_back_at_any_offset() {
    let (holds, records) = holds(&[(1, 10), (3, 40_000), (4, 0)]);
    let (header, body) = holds.encode(&original(6), &[100, 200], None);
    let view = stored_at(500, header, &body);
    let frame = HoldFrame::parse(&view).unwrap().unwrap();
    let ids: Vec<_> = frame.entries.iter().map(|e| (e.id.0, e.due.0)).collect();
    assert_eq!(ids, [(501, 1_001), (503, 1_003), (504, 1_004)]);
    assert!(frame.has_keys);
    for (i, record) in records.iter().enumerate() {
        let len = usize::try_from(frame.record_len(i)).unwrap();
        assert_eq!(len, record.encoded_len());
        assert_eq!(frame.record(i), Ok(record.clone()));
    }
    assert_eq!(frame.records().collect::<Result<Vec<_>, _>>(), Ok(records));
    assert!(!frame.is_carry && frame.covers(Offset(505)) && !frame.covers(Offset(506)));
    let head = UnitHead::parse(&view.header, &view.records())
        .unwrap()
        .unwrap();
    assert_eq!((head.following_bytes, head.following_frames), (300, 2));
    assert_eq!(
        (view.header.last_offset_delta, view.header.base_sequence),
        (5, 3)
    );
    assert_eq!(CancelFrame::parse(&view), Ok(None));
}

#[test]
fn a_replaced_record_keeps_its_message_id_and_is_not_held() {
    let (mut holds, records) = holds(&[(1, 10), (3, 10), (4, 30)]);
    holds.remove(&[3].into());
    let replaced = Record {
        timestamp_delta: 15,
        offset_delta: 3,
        headers: vec![("id".into(), Some("x".into()))],
        ..Record::default()
    };
    holds.push_replaced(&replaced);
    assert_eq!(holds.len(), 2);
    let (header, body) = holds.encode(&original(6), &[], None);
    let view = stored_at(500, header, &body);
    let frame = HoldFrame::parse(&view).unwrap().unwrap();
    let held = [records[0].clone(), records[2].clone()];
    let ids = |entries: &[HoldEntry]| entries.iter().map(|e| e.id.0).collect::<Vec<_>>();
    assert_eq!(ids(&frame.entries), [501, 504]);
    assert_eq!(ids(&frame.replaced), [503]);
    assert_eq!(
        frame.records().collect::<Result<Vec<_>, _>>().unwrap(),
        held
    );
    let read: Vec<_> = frame.replaced_records().collect();
    assert_eq!(read, [Ok(replaced)]);
    for (i, record) in held.iter().enumerate() {
        let len = usize::try_from(frame.record_len(i)).unwrap();
        assert_eq!(len, record.encoded_len());
    }
}

#[test]
fn a_carry_keeps_ids_whatever_offset_it_has() {
    let (holds, records) = holds(&[(0, 10), (3, 5), (100_000, 7)]);
    let (header, body) = holds.encode_carry(ScheduleId(20), TimestampMs(99));
    let view = stored_at(5_000_000, header, &body);
    let frame = HoldFrame::parse(&view).unwrap().unwrap();
    let ids: Vec<_> = frame.entries.iter().map(|e| (e.id.0, e.due.0)).collect();
    assert_eq!(ids, [(20, 1_000), (23, 1_003), (100_020, 101_000)]);
    assert!(frame.is_carry && frame.has_keys);
    assert!(frame.covers(Offset(5_000_000)) && !frame.covers(Offset(23)));
    assert_eq!(view.header.last_offset(), 5_000_000);
    for (i, record) in records.iter().enumerate() {
        assert_eq!(frame.record(i), Ok(record.clone()));
    }
}

#[test]
fn compressed_records_are_read_back_with_their_sizes() {
    let sizes: Vec<_> = (0..100)
        .map(|delta| (delta, 1_000))
        .chain([(100, 40_000)])
        .collect();
    let (mut holds, records) = holds(&sizes);
    let (_, plain) = holds.encode(&original(101), &[], None);
    holds.compress();
    let (header, body) = holds.encode(&original(101), &[], None);
    assert_eq!(read_format(&mut &plain[..]), Ok(FrameFormat::Hold1));
    assert_eq!(read_format(&mut &body[..]), Ok(FrameFormat::Hold3));
    assert!(body.len() < plain.len() / 10);
    let frame = HoldFrame::parse(&stored_at(0, header, &body))
        .unwrap()
        .unwrap();
    for (i, record) in records.iter().enumerate() {
        assert_eq!(frame.record_len(i) as usize, record.encoded_len());
    }
    assert_eq!(frame.records().collect::<Result<Vec<_>, _>>(), Ok(records));
}

#[test]
fn a_record_that_compression_would_enlarge_is_stored_as_it_is() {
    let (mut holds, _) = holds(&[(0, 1)]);
    let plain = holds.encode(&original(1), &[], None);
    holds.compress();
    assert_eq!(holds.encode(&original(1), &[], None), plain);
}

#[test]
fn a_damaged_block_is_named() {
    let (header, body) = holds(&[(0, 10)]).0.encode(&original(1), &[], None);
    let mut body = body.to_vec();
    *body.last_mut().unwrap() ^= 1;
    let view = stored_at(0, header, &body.into());
    let frame = HoldFrame::parse(&view).unwrap().unwrap();
    assert!(!frame.has_keys);
    assert_eq!(frame.record(0), Err(FrameError::Block(0)));
    assert_eq!(frame.records().next(), Some(Err(FrameError::Block(0))));
}

#[test]
fn a_cancel_gives_back_what_it_settles() {
    let cancel = CancelFrame {
        undo_from: None,
        request_id: Bytes::from("r1"),
        entries: [
            CancelAction::Cancelled,
            CancelAction::Rescheduled(DueTime(9)),
            CancelAction::Replaced,
        ]
        .into_iter()
        .zip(1..)
        .map(|(action, id)| CancelEntry {
            id: ScheduleId(id),
            due: Some(DueTime(7)),
            action,
        })
        .collect(),
    };
    let header = BatchHeader {
        attributes: ATTR_HIDDEN,
        ..original(3)
    };
    let view = stored_at(9, header, &cancel.encode());
    assert_eq!(CancelFrame::parse(&view), Ok(Some(cancel.clone())));
    assert_eq!(UnitHead::parse(&view.header, &view.records()), Ok(None));
    let (header, _) = cancel.into_frame(TimestampMs(1));
    assert!(CancelFrame::may_be(&header));
    let (header, _) = holds(&[(1, 10)]).0.encode(&original(2), &[], None);
    assert!(!CancelFrame::may_be(&header));
}

#[test]
fn a_later_version_is_refused_by_name() {
    let header = BatchHeader {
        attributes: ATTR_HIDDEN,
        ..original(0)
    };
    let view = stored_at(0, header, &Bytes::from_static(&[1, 4, 0, 0, 0, 0]));
    assert_eq!(
        HoldFrame::parse(&view).unwrap_err(),
        FrameError::Unknown {
            kind: 1,
            version: 4
        }
    );
}

proptest! {
    #[test]
    fn any_body_reads_or_refuses_without_panic(
        kind in 0u8..6,
        version in 1u8..5,
        body in proptest::collection::vec(any::<u8>(), 0..200),
        count in any::<i32>(),
    ) {
        let body: Bytes = [&[kind, version, 0, 0][..], &body].concat().into();
        let header = BatchHeader { attributes: ATTR_HIDDEN, records_count: count, ..original(1) };
        let view = stored_at(0, header, &body);
        if let Ok(Some(frame)) = HoldFrame::parse(&view) {
            for i in 0..frame.entries.len() {
                let _ = frame.record(i);
            }
        }
        let _ = CancelFrame::parse(&view);
        let _ = ForgetFrame::parse(&view);
        let _ = CommandsFrame::parse(&view);
        let _ = answer(&view.header, &view.records());
        let _ = UnitHead::parse(&view.header, &view.records());
    }
}
