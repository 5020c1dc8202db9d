//! Tests of transactions that have only hidden frames: their markers do not move the visible end.

use common::units::Producer;

use super::{
    transactions::{marker, read_committed, send},
    *,
};
use crate::{
    batch::ATTR_TRANSACTIONAL,
    control::MarkerKind::{self, Abort, Commit},
    log::{Noted, Origin},
};

const PRODUCER: i64 = 1;

/// Appends a batch of two records to the producer's transaction, and holds those at `holds`.
pub(super) fn write(log: &Log, sequence: i32, holds: &[i32]) {
    let original = BatchHeader {
        attributes: ATTR_TRANSACTIONAL,
        producer_id: PRODUCER,
        producer_epoch: 0,
        base_sequence: sequence,
        ..header(2, 7)
    };
    send(log, PRODUCER, held(original, &["x", "y"], holds, None)).unwrap();
}

/// Ends the producer's transaction.
pub(super) fn end(log: &Log, kind: MarkerKind) {
    let marker = marker(kind, 0);
    let producer = Producer {
        id: PRODUCER,
        epoch: 0,
    };
    let unit = log.marker_unit(marker, producer, NOW_MS);
    let origin = Origin::Marker(marker);
    log.append_produced(unit, Noted::default(), EPOCH, NOW_MS, origin)
        .unwrap();
}

/// Asserts that consumers of both isolation levels are given this end, and that their reads stop exactly there.
fn assert_ends_at(log: &Log, end: i64) {
    for upto in [ReadUpTo::Visible, ReadUpTo::Stable] {
        assert_eq!(log.offsets().end(upto), Offset(end), "{upto:?}");
        let read = read_from(log, 0, upto);
        let position = read.last().map_or(0, |b| b.header.last_offset() + 1);
        assert_eq!(position, end, "{upto:?}");
    }
}

#[test]
fn a_transaction_that_only_holds_records_does_not_move_the_visible_end() {
    let disk = empty_disk();
    let log = try_open(&disk, at_once()).unwrap().0;
    append(&log, plain(7, &["a"]));
    write(&log, 0, &[0, 1]);
    end(&log, Commit);
    write(&log, 2, &[0, 1]);
    assert_ends_at(&log, 1);
    // The checkpoint has the open transaction.
    log.checkpoint(NOW_MS).unwrap();
    let disk = disk.kill();
    let log = try_open(&disk, at_once()).unwrap().0;
    end(&log, Abort);
    assert_eq!(ends(&log), [0, 1, 7, 7]);
    let killed = disk.kill();
    for disk in [without_checkpoint(&killed), killed] {
        let log = try_open(&disk, at_once()).unwrap().0;
        assert_ends_at(&log, 1);
        let youngest = log.max_timestamp().unwrap().unwrap();
        assert_eq!(youngest.header.base_offset, 0);
        assert_eq!(log.start_without(Offset(7)).unwrap(), Offset(1));
    }
}

/// Without the abort marker, a consumer would drop the producer's later records.
#[test]
fn consumers_get_the_marker_when_a_record_follows() {
    let log = try_open(&empty_disk(), at_once()).unwrap().0;
    write(&log, 0, &[0, 1]);
    end(&log, Abort);
    assert_ends_at(&log, 0);
    write(&log, 2, &[0]);
    write(&log, 4, &[0, 1]);
    end(&log, Commit);
    assert_ends_at(&log, 8);
    let read = read_from(&log, 0, ReadUpTo::Stable);
    let markers = read.iter().filter(|b| b.header.is_control());
    let markers: Vec<_> = markers.map(|b| b.header.base_offset).collect();
    assert_eq!(markers, [2, 7]);
    assert_eq!(read_committed(&log), [(4, "y".into())]);
}

#[test]
fn a_transaction_holds_consumers_back_from_its_first_visible_record_on() {
    let disk = empty_disk();
    let log = try_open(&disk, at_once()).unwrap().0;
    write(&log, 0, &[0, 1]);
    append(&log, plain(7, &["a"]));
    assert_ends_at(&log, 3);
    write(&log, 2, &[0]);
    append(&log, plain(7, &["b"]));
    log.checkpoint(NOW_MS).unwrap();
    let killed = disk.kill();
    for (disk, kind, expected) in [
        (without_checkpoint(&killed), Commit, &[2, 4, 5][..]),
        (killed, Abort, &[2, 5]),
    ] {
        let log = try_open(&disk, at_once()).unwrap().0;
        assert_eq!(log.offsets().visible_stable, Offset(3));
        assert_eq!(read_committed(&log), [(2, "a".into())]);
        end(&log, kind);
        let read: Vec<_> = read_committed(&log).iter().map(|(at, _)| *at).collect();
        assert_eq!(read, expected);
    }
}

#[test]
fn a_marker_without_a_transaction_is_visible_as_in_kafka() {
    let log = try_open(&empty_disk(), at_once()).unwrap().0;
    end(&log, Commit);
    assert_ends_at(&log, 1);
}
