//! Tests of scrubs, which find damage that an open does not read. Records around it can still be read.

use std::ops::ControlFlow;

use super::*;
use crate::log::{Damage, ReadError, SEGMENT_HEADER_LEN};

/// Returns a log with ten batches of ten records, in closed segments of a few batches.
fn log_of_batches() -> (CrashDisk, Arc<Log>) {
    let disk = empty_disk();
    let config = LogConfig {
        segment_bytes: 1_200,
        index_interval_bytes: 1,
        ..LogConfig::default()
    };
    let (log, _) = try_open(&disk, config).unwrap();
    for i in 0..10 {
        let values: Vec<String> = (0..10).map(|n| format!("value {i} {n}")).collect();
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        append(&log, plain(i, &values));
    }
    assert!(log.sync());
    (disk, log)
}

fn scrub(log: &Log) -> Vec<Damage> {
    let found = log.scrub(&mut |_| ControlFlow::Continue(()));
    found.into_iter().map(|found| found.damage).collect()
}

/// Returns the base offsets of the batches that a consumer gets from `from` on, and whether the last read failed.
fn served(log: &Log, from: i64) -> (Vec<i64>, bool) {
    let mut next = from;
    let mut got = Vec::new();
    loop {
        match log.read(Offset(next), 1, ReadUpTo::Visible, true) {
            Err(error) => {
                assert!(matches!(error, ReadError::Corrupt { .. }), "{error}");
                return (got, true);
            }
            Ok(read) => match read.first_offset {
                None => return (got, false),
                Some(first) => {
                    assert!(read.bytes > 0);
                    got.push(first.0);
                    next = first.0 + 10;
                }
            },
        }
    }
}

#[test]
fn a_sound_log_has_no_damage() {
    let (_, log) = log_of_batches();
    assert_eq!(scrub(&log), []);
    assert_eq!(served(&log, 0).0.len(), 10);
}

/// Damages each byte of a batch in the middle of a segment. The scrub reports its offsets, and the other batches can be read.
#[test]
fn any_flipped_byte_is_found_and_only_its_batch_is_lost() {
    let (disk, log) = log_of_batches();
    let path = segment_path(0);
    let sound = disk.bytes(&path).unwrap();
    let len = BatchHeader::parse(&sound[SEGMENT_HEADER_LEN..])
        .unwrap()
        .total_len();
    // The second batch of the first segment: offsets 10 to 19.
    let start = SEGMENT_HEADER_LEN + len;
    for at in start..start + len {
        let mut rotten = sound.clone();
        rotten[at] ^= 0x10;
        disk.set_bytes(&path, &rotten).unwrap();
        // The checksum does not cover the leader epoch, which can be set at any time. Source: Apache Kafka, `DefaultRecordBatch`.
        let is_epoch = (start + 12..start + 16).contains(&at);
        let found = scrub(&log);
        if is_epoch {
            assert_eq!(found, [], "byte {at}");
            continue;
        }
        assert_eq!(found.len(), 1, "byte {at}: {found:?}");
        let damage = &found[0];
        assert_eq!((damage.first, damage.last), (Offset(10), Offset(19)));
        assert_eq!((damage.start, log.damaged()), (start as u64, 1));
        assert_eq!(served(&log, 0), (vec![0], true), "byte {at}");
        for inside in [10, 15, 19] {
            assert_eq!(served(&log, inside), (vec![], true));
        }
        assert_eq!(served(&log, 20).0, [20, 30, 40, 50, 60, 70, 80, 90]);
        assert_eq!(scrub(&log), [], "known already");
        // After a repair, the batch can be read again.
        disk.set_bytes(&path, &sound).unwrap();
        assert_eq!((scrub(&log), log.damaged()), (vec![], 0));
        assert_eq!(served(&log, 0).0.len(), 10);
    }
}

/// All batches from a position to the end of the segment are damaged.
#[test]
fn damage_at_the_end_of_a_segment_ends_where_the_next_begins() {
    let (disk, log) = log_of_batches();
    let path = segment_path(0);
    let mut rotten = disk.bytes(&path).unwrap();
    let from = rotten.len() - 40;
    rotten[from..].fill(0xaa);
    disk.set_bytes(&path, &rotten).unwrap();
    let found = scrub(&log);
    assert_eq!(found.len(), 1, "{found:?}");
    let next = found[0].last.0 + 1;
    let (got, failed) = served(&log, next);
    assert!(!failed && got.first() == Some(&next), "{got:?}");
    assert!(served(&log, 0).1);
}

#[test]
fn a_stopped_pass_keeps_the_damage_that_was_known() {
    let (_, log) = log_of_batches();
    let mut left = 3;
    let found = log.scrub(&mut |_| {
        left -= 1;
        if left == 0 {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    });
    assert!(found.is_empty() && left == 0);
}

/// An operator deletes records up to the end of the damage.
#[test]
fn damaged_records_can_be_deleted() {
    let (disk, log) = log_of_batches();
    let path = segment_path(0);
    let mut rotten = disk.bytes(&path).unwrap();
    let len = BatchHeader::parse(&rotten[SEGMENT_HEADER_LEN..])
        .unwrap()
        .total_len();
    let second = SEGMENT_HEADER_LEN + len;
    rotten[second..second + 64].fill(0xaa);
    disk.set_bytes(&path, &rotten).unwrap();
    assert_eq!(log.delete_records(Offset(20)).unwrap(), Offset(20));
    assert_eq!(served(&log, 20).0.len(), 8);
}

#[test]
fn a_checkpoint_ends_the_acks_of_a_log_whose_file_was_removed() {
    let disk = empty_disk();
    let log = open(&disk);
    append(&log, plain(1, &["a"]));
    disk.remove_file(&segment_path(0)).unwrap();
    assert!(log.checkpoint(NOW_MS).is_err());
    assert!(log.is_poisoned().unwrap().contains("was removed"));
}
