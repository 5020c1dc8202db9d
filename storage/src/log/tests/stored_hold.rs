//! Reads single records of HOLD frames in each layout, whole and damaged.

use super::*;
use crate::{
    batch::HEADER_LEN,
    log::{SEGMENT_HEADER_LEN, StoredHold},
};

/// Each third offset of the batch is held.
const STEP: i32 = 3;

#[derive(Clone, Copy, Debug)]
enum Layout {
    WithTable,
    Compressed,
    /// Release 0.3.0 writes no table of blocks.
    WithoutTable,
}

const LAYOUTS: [Layout; 3] = [Layout::WithTable, Layout::Compressed, Layout::WithoutTable];

fn value(delta: i32) -> String {
    format!("{delta:900}")
}

/// Returns a log whose only frame holds so many records, and has a replaced one.
fn log_with(disk: &CrashDisk, layout: Layout, count: i32) -> Arc<Log> {
    let mut holds = Holds::default();
    for delta in (0..count).map(|index| index * STEP) {
        let mut bytes = Vec::new();
        record(delta, &value(delta)).encode(&mut bytes);
        let hold = Hold {
            offset_delta: delta,
            due: DueTime(delta.into()),
            created: TimestampMs(7),
            schedule_key: None,
            repeats: false,
        };
        holds.push(hold, &RecordRef::read(&bytes).unwrap(), None);
    }
    holds.push_replaced(&record(1, "replaced"));
    if matches!(layout, Layout::Compressed) {
        holds.compress();
    }
    let (header, body) = holds.encode(&BatchHeader::plain(count * STEP, 7), &[], None);
    let mut body = body.to_vec();
    if matches!(layout, Layout::WithoutTable) {
        let blocks = u32::from_be_bytes(body[28..32].try_into().unwrap()) as usize;
        body.truncate(body.len() - 4 * (blocks - 1));
        body[3] &= !8;
    }
    let log = open(disk);
    let frames = vec![sealed(header, body.into())];
    log.append(Unit { frames }, EPOCH, NOW_MS).unwrap();
    log
}

fn open_hold(log: &Log) -> Option<StoredHold> {
    StoredHold::open(log.frame_at(Offset(0)).ok()??).ok()?
}

/// Returns the value at `index` if its entry has the id that a timer would expect.
fn read_value(hold: &mut StoredHold, index: i32) -> Option<Bytes> {
    let at = usize::try_from(index).unwrap();
    let entry = hold
        .entry(at)
        .ok()
        .filter(|entry| entry.id.0 == i64::from(index * STEP))?;
    let stored = hold.record(entry, at).ok()?;
    RecordIter::new(stored.bytes, 1).next()?.ok()?.value
}

#[test]
fn each_record_is_found_by_its_index_and_by_its_id() {
    for (layout, count) in LAYOUTS
        .into_iter()
        .flat_map(|layout| [(layout, 1), (layout, 100)])
    {
        let log = log_with(&empty_disk(), layout, count);
        let mut hold = open_hold(&log).unwrap();
        for index in (0..count).rev().chain(0..count) {
            assert_eq!(
                read_value(&mut hold, index).unwrap(),
                value(index * STEP),
                "{layout:?}"
            );
        }
        for id in -1..=count * STEP {
            let is_held = id % STEP == 0 && id < count * STEP;
            let entry = hold.entry_by_id(ScheduleId(id.into())).unwrap();
            assert_eq!(
                entry.map(|entry| entry.due),
                is_held.then_some(DueTime(id.into())),
                "{layout:?}"
            );
        }
    }
}

#[test]
fn a_record_of_an_open_frame_takes_two_small_reads() {
    let disk = empty_disk();
    let log = log_with(&disk, Layout::WithTable, 1_000);
    let mut hold = open_hold(&log).unwrap();
    read_value(&mut hold, 500).unwrap();
    let before = disk.counters();
    read_value(&mut hold, 900).unwrap();
    assert_eq!(disk.counters().reads - before.reads, 2);
    assert!(disk.counters().bytes_read - before.bytes_read < 4_200);
}

#[test]
fn no_damaged_byte_gives_another_record() {
    const COUNT: i32 = 20;
    for layout in LAYOUTS {
        let disk = empty_disk();
        let log = log_with(&disk, layout, COUNT);
        let file = disk
            .open(&segment_path(0), crate::disk::OpenMode::ReadWrite)
            .unwrap();
        let whole = disk.bytes(&segment_path(0)).unwrap();
        let body_at = SEGMENT_HEADER_LEN + HEADER_LEN;
        let body_len = log.frame_at(Offset(0)).unwrap().unwrap().body_len();
        let write = |at: usize, byte: u8| {
            file.write_all_at(&mut [std::io::IoSlice::new(&[byte])], at as u64)
                .unwrap();
        };
        // All bytes of a value are alike.
        for at in (body_at..body_at + body_len).filter(|at| whole[*at] != b' ' || at % 500 == 0) {
            write(at, whole[at] ^ 0x18);
            if let Some(mut hold) = open_hold(&log) {
                for index in 0..COUNT {
                    let read = read_value(&mut hold, index);
                    assert!(
                        read.is_none_or(|read| read == value(index * STEP)),
                        "{layout:?}, byte {at}"
                    );
                }
            }
            write(at, whole[at]);
        }
    }
}
