//! Flips each bit of each frame's header. Each reader of a log must then return what it did before, or fail after a part of that.

use std::{collections::BTreeMap, io, ops::ControlFlow};

use super::*;
use crate::{
    batch::HEADER_LEN,
    frame::UnitHead,
    log::{ReadError, ReadResult, SEGMENT_HEADER_LEN},
};

/// The base offset and the bytes behind the leader epoch of each frame that a reader has got.
#[derive(Default)]
struct Got(Vec<(i64, Bytes)>);

impl Got {
    fn take(&mut self, frames: impl IntoIterator<Item = BatchView>) {
        let content = |frame: BatchView| (frame.header.base_offset, frame.bytes.slice(16..));
        self.0.extend(frames.into_iter().map(content));
    }
}

type Reader = fn(&Log, Offset, &mut Got) -> Result<(), ReadError>;

const READERS: [(&str, Reader); 10] = [
    ("single batches", |log, from, got| {
        fetch(log, from, 1, |read| read.batches()?.collect(), got)
    }),
    ("all batches", |log, from, got| {
        fetch(log, from, 10_000, |read| read.batches()?.collect(), got)
    }),
    ("a client", |log, from, got| {
        fetch(log, from, 10_000, verify_as_client, got)
    }),
    ("a replica", copy),
    ("by offset", |log, from, got| {
        log.batch_at(from).map(|found| got.take(found))
    }),
    ("by time", |log, from, got| {
        log.first_batch_at_or_after_time(from.0, Offset(0))
            .map(|found| got.take(found))
    }),
    ("the latest time", |log, _, got| {
        log.max_timestamp().map(|found| got.take(found))
    }),
    ("fires", |log, from, got| {
        scan(log, from, BatchHeader::is_fire, got)
    }),
    ("cancels", |log, from, got| {
        scan(log, from, CancelFrame::may_be, got)
    }),
    ("units", |log, from, got| {
        log.walk(from, 0, &mut |unit, _| {
            got.take(unit.frames.iter().cloned());
            ControlFlow::Continue(())
        })
    }),
];

fn fetch(
    log: &Log,
    mut from: Offset,
    max_bytes: usize,
    verify: fn(ReadResult) -> Result<Vec<BatchView>, ReadError>,
    got: &mut Got,
) -> Result<(), ReadError> {
    loop {
        let found = verify(log.read(from, max_bytes, ReadUpTo::Visible, true)?)?;
        let Some(last) = found.last() else {
            return Ok(());
        };
        from = Offset(last.header.last_offset() + 1);
        got.take(found);
    }
}

fn verify_as_client(mut read: ReadResult) -> Result<Vec<BatchView>, ReadError> {
    read.end_before_wrong_offset();
    let (mut bytes, mut found) = (read.to_bytes()?, Vec::new());
    while !bytes.is_empty() {
        let len = BatchHeader::parse(&bytes).map_or(0, |header| header.total_len());
        let batch = BatchView::parse(bytes.split_to(len.min(bytes.len()))).ok();
        found.push(batch.filter(BatchView::verify_crc).ok_or_else(refused)?);
    }
    Ok(found)
}

fn copy(log: &Log, from: Offset, got: &mut Got) -> Result<(), ReadError> {
    let units = log.read_for_replica(from, 1, true)?.to_bytes()?;
    if !log.are_valid(from, units.clone()) {
        return Err(refused());
    }
    got.take(batches(units));
    Ok(())
}

fn scan(
    log: &Log,
    from: Offset,
    wanted: fn(&BatchHeader) -> bool,
    got: &mut Got,
) -> Result<(), ReadError> {
    log.scan_special_where(from, &wanted, &mut |frame| {
        got.take([frame]);
        ControlFlow::Continue(())
    })
}

fn refused() -> ReadError {
    io::Error::other("the receiver refuses the bytes").into()
}

/// Returns a log with each kind of unit. After a start, it finds them only by its sparse index.
fn started_log() -> (CrashDisk, Arc<Log>) {
    let disk = empty_disk();
    let log = open(&disk);
    for unit in [
        plain(1, &["a"]),
        plain(3, &["b", "c"]),
        held(header(3, 5), &["d", "e", "f"], &[0, 2], Some(ScheduleId(0))),
        fire(7, &["d", "f"]),
        cancel(5),
        plain(9, &["g"]),
        held(header(3, 11), &["h", "i", "j"], &[2], None),
        plain(13, &["k", "l"]),
    ] {
        append(&log, unit);
    }
    log.close(NOW_MS).unwrap();
    let log = open(&disk);
    (disk, log)
}

fn flip_each_bit(is_scrubbed: bool) {
    let (disk, log) = started_log();
    let mut cases = Vec::new();
    for from in (0..log.offsets().log_end.0).map(Offset) {
        for (name, reader) in READERS {
            let mut all = Got::default();
            reader(&log, from, &mut all).unwrap();
            cases.push((name, reader, from, all));
        }
    }
    let sound = disk.bytes(&segment_path(0)).unwrap();
    let (mut position, mut wrong) = (SEGMENT_HEADER_LEN, BTreeMap::new());
    while let Ok(header) = BatchHeader::parse(&sound[position..]) {
        for bit in 0..8 * header.total_len().min(HEADER_LEN + UnitHead::LEN) {
            let mut damaged = sound.clone();
            damaged[position + bit / 8] ^= 1 << (bit % 8);
            disk.set_bytes(&segment_path(0), &damaged).unwrap();
            if is_scrubbed {
                log.scrub(&mut |_| ControlFlow::Continue(()));
                copy(&log, log.damage_end(), &mut Got::default()).unwrap();
            }
            for (name, reader, from, all) in &cases {
                let mut got = Got::default();
                let has_failed = reader(&log, *from, &mut got).is_err();
                if !(got.0 == all.0 || has_failed && all.0.starts_with(&got.0)) {
                    wrong.insert((*name, position, bit / 8), from.0);
                }
            }
        }
        position += header.total_len();
    }
    assert_eq!(position, sound.len());
    assert!(wrong.is_empty(), "(reader, frame, byte): offset {wrong:?}");
}

#[test]
fn no_flipped_bit_changes_a_result_before_a_scrub() {
    flip_each_bit(false);
}

#[test]
fn no_flipped_bit_changes_a_result_after_a_scrub() {
    flip_each_bit(true);
}

/// A start walks from the log end if the log has no message ids. An error would leave the intact records offline, too.
#[test]
fn a_walk_from_the_log_end_meets_no_damage() {
    let (disk, log) = started_log();
    let mut damaged = disk.bytes(&segment_path(0)).unwrap();
    *damaged.last_mut().unwrap() ^= 1;
    disk.set_bytes(&segment_path(0), &damaged).unwrap();
    let walk = |from| log.walk(from, 0, &mut |_, _| ControlFlow::Continue(()));
    assert!(walk(Offset(0)).is_err());
    walk(log.offsets().log_end).unwrap();
}
