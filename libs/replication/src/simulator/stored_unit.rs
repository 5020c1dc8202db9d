//! Writes units of the simulator as frames of the log format, and reads them back.

use std::rc::Rc;

use bytes::Bytes;
use common::units::{DueTime, ScheduleId, TimestampMs};
use storage::{
    batch::{ATTR_FIRE, BatchHeader, BatchView, seal_header},
    frame::{CancelAction, CancelEntry, CancelFrame, Hold, HoldFrame, Holds, UnitHead},
    log,
    record::{Record, RecordIter, RecordRef},
};

use super::log::{Frame, Unit};
use crate::Offset;

const CREATED: TimestampMs = TimestampMs(7);

/// Returns the frames of an append. Each frame of the simulator is a record that takes one offset.
pub(super) fn encode(frames: &[Frame]) -> log::Unit {
    let unit = match frames {
        [Frame::Cancel { schedule }] => vec![cancel(*schedule)],
        [Frame::Fire { schedule }] => vec![data(1, &[(0, *schedule)], ATTR_FIRE)],
        frames => produced(frames),
    };
    let frames = unit
        .into_iter()
        .map(|(header, body)| log::Frame { header, body });
    log::Unit {
        frames: frames.collect(),
    }
}

fn cancel(schedule: Offset) -> (BatchHeader, Bytes) {
    let entry = CancelEntry {
        id: ScheduleId(schedule),
        due: None,
        action: CancelAction::Cancelled,
    };
    let frame = CancelFrame {
        undo_from: None,
        request_id: Bytes::new(),
        entries: vec![entry],
    };
    frame.into_frame(CREATED)
}

/// Returns a HOLD for the held records, if there are any, and the batch with the others.
fn produced(frames: &[Frame]) -> Vec<(BatchHeader, Bytes)> {
    let mut holds = Holds::default();
    let mut others = vec![];
    for (delta, frame) in (0..).zip(frames) {
        match frame {
            Frame::Hold { message, due } => {
                let bytes = encoded(delta, message.cast_signed());
                let hold = Hold {
                    offset_delta: delta,
                    due: DueTime(*due),
                    created: CREATED,
                    schedule_key: None,
                    repeats: false,
                };
                if let Ok(record) = RecordRef::read(&bytes) {
                    holds.push(hold, &record, None);
                }
            }
            Frame::Data { message } => others.push((delta, message.cast_signed())),
            Frame::Fire { .. } | Frame::Cancel { .. } => {}
        }
    }
    let count = count(frames.len());
    let rest = (!others.is_empty()).then(|| data(count, &others, 0));
    if holds.is_empty() {
        return rest.into_iter().collect();
    }
    let sizes: Vec<usize> = rest.iter().map(|(header, _)| header.total_len()).collect();
    let original = BatchHeader::plain(count, CREATED.0);
    let hold = holds.encode(&original, &sizes, None);
    [hold].into_iter().chain(rest).collect()
}

/// Returns a batch that takes `offsets` offsets and has these records.
fn data(offsets: i32, records: &[(i32, i64)], attributes: i16) -> (BatchHeader, Bytes) {
    let body: Vec<u8> = records
        .iter()
        .flat_map(|(delta, number)| encoded(*delta, *number))
        .collect();
    let header = BatchHeader {
        attributes,
        records_count: count(records.len()),
        ..BatchHeader::plain(offsets, CREATED.0)
    };
    (seal_header(header, &body), body.into())
}

/// Returns a record with a number. Its size depends on the number, so that units begin anywhere in a sector.
fn encoded(offset_delta: i32, number: i64) -> Vec<u8> {
    let mut value = number.to_be_bytes().to_vec();
    let padding = usize::try_from(number.wrapping_mul(37).rem_euclid(150));
    value.resize(value.len() + padding.unwrap_or_default(), b'-');
    let record = Record {
        offset_delta,
        value: Some(value.into()),
        ..Record::default()
    };
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    bytes
}

fn count(records: usize) -> i32 {
    i32::try_from(records).unwrap_or(i32::MAX)
}

/// Reads whole units. Fails with the reason if they are damaged, or were not written by [`encode`].
pub(super) fn decode(mut bytes: Bytes) -> Result<Vec<Rc<Unit>>, String> {
    let mut units = vec![];
    while !bytes.is_empty() {
        let first = next_frame(&mut bytes)?;
        let head = UnitHead::parse(&first.header, &first.records()).map_err(text)?;
        let mut frames = frames_of(&first)?;
        for _ in 0..head.map_or(0, |head| head.following_frames) {
            frames.extend(frames_of(&next_frame(&mut bytes)?)?);
        }
        frames.sort_by_key(|(offset, _)| *offset);
        let (base, end) = (first.header.base_offset, first.header.last_offset() + 1);
        if !frames.iter().map(|(offset, _)| *offset).eq(base..end) {
            return Err(format!("a unit from {base} to {end} has {frames:?}"));
        }
        units.push(Rc::new(Unit {
            base,
            epoch: first.header.leader_epoch,
            frames: frames.into_iter().map(|(_, frame)| frame).collect(),
        }));
    }
    Ok(units)
}

fn next_frame(bytes: &mut Bytes) -> Result<BatchView, String> {
    let len = BatchHeader::parse(bytes).map_err(text)?.total_len();
    if len > bytes.len() {
        return Err(format!("a frame of {len} bytes is cut to {}", bytes.len()));
    }
    let frame = BatchView::parse(bytes.split_to(len)).map_err(text)?;
    if frame.verify_crc() {
        Ok(frame)
    } else {
        Err(format!("wrong checksum: {:?}", frame.header))
    }
}

/// Returns the frames of the simulator that a stored frame has, each with its offset.
fn frames_of(stored: &BatchView) -> Result<Vec<(Offset, Frame)>, String> {
    let base = stored.header.base_offset;
    if let Some(hold) = HoldFrame::parse(stored).map_err(text)? {
        let entries = hold.entries.iter().zip(hold.records());
        let frames = entries.map(|(entry, record)| {
            let message = number(&record.map_err(text)?)?.cast_unsigned();
            let due = entry.due.0;
            Ok((entry.id.0, Frame::Hold { message, due }))
        });
        return frames.collect();
    }
    if let Some(cancel) = CancelFrame::parse(stored).map_err(text)? {
        let entries = cancel.entries.iter().map(|entry| {
            let schedule = entry.id.0;
            (base, Frame::Cancel { schedule })
        });
        return Ok(entries.collect());
    }
    let records = RecordIter::new(stored.records(), stored.header.records_count);
    let frames = records.map(|record| {
        let record = record.map_err(text)?;
        let number = number(&record)?;
        let frame = if stored.header.is_fire() {
            Frame::Fire { schedule: number }
        } else {
            let message = number.cast_unsigned();
            Frame::Data { message }
        };
        Ok((base + i64::from(record.offset_delta), frame))
    });
    frames.collect()
}

fn number(record: &Record) -> Result<i64, String> {
    let value = record.value.as_ref().and_then(|value| value.first_chunk());
    let value = value.ok_or_else(|| format!("no number in {record:?}"))?;
    Ok(i64::from_be_bytes(*value))
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn text(error: impl ToString) -> String {
    error.to_string()
}
