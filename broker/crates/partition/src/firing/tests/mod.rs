//! Tests that control the clock and disk of a partition. No record may fire early, get lost, or fire twice.

mod changes;
mod clock;
mod commands;
mod commands_model;
mod competing_upserts;
mod copied_forward;
mod crowded;
mod disk_faults;
mod due_time;
mod ended;
mod model;
mod reads;
mod recurring;
mod redirects;
mod transactional;
mod undo;
mod waiting;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use common::units::{DueTime, Offset, ScheduleId, TimestampMs};
use scheduler::TimerKey;
use storage::disk::{Disk, crash::CrashDisk};

use crate::{
    held::{
        HeldError,
        change_request::{Change, ChangeRequest, Outcome},
        read::{Held, Loader},
    },
    testing::*,
};

#[tokio::test]
async fn a_clock_that_goes_back_an_hour_fires_nothing_early() {
    let mut world = World::new();
    let ids = [world.hold(T0 + 10), world.hold(T0 + HOUR)];
    world.tick(T0 + 10);
    assert_eq!(world.fired_ids(), [ids[0]]);
    world.tick(T0 - HOUR);
    world.tick(T0 + HOUR - 1);
    assert_eq!(world.fired_ids(), [ids[0]]);
    world.tick(T0 + HOUR);
    assert_eq!(world.fired_ids(), ids);
}

#[tokio::test]
async fn a_leap_of_ten_days_fires_each_once_in_order() {
    let mut world = World::new();
    let dues: Vec<i64> = (0..5_000)
        .map(|i| T0 + 1 + (i * 7_919) % (9 * DAY))
        .collect();
    let first = world.hold_many(&dues);
    world.tick(T0 + 10 * DAY);
    let fired = world.consume();
    let mut expected: Vec<(i64, i64)> = dues
        .iter()
        .zip(first..)
        .map(|(due, id)| (*due, id))
        .collect();
    expected.sort_unstable();
    let got: Vec<_> = fired.iter().map(|f| (f.due, f.id)).collect();
    assert_eq!(got, expected);
    assert_eq!(world.pending(), 0);
    world.tick(T0);
    world.tick(T0 + 20 * DAY);
    assert_eq!(world.consume().len(), 5_000);
}

/// The clock is set back and forth while a burst fires.
#[tokio::test]
async fn a_step_during_a_burst_loses_and_doubles_nothing() {
    let mut world = World::new();
    world.hold_many(&vec![T0 + 5; 9_000]);
    for now in [T0 + 5, T0 - HOUR, T0 + 5, T0 + DAY] {
        world.clock.set(TimestampMs(now));
        world.fire_loop.turn();
    }
    world.tick(T0 + DAY);
    assert_eq!(world.fired_ids(), (0..9_000).collect::<Vec<_>>());
}

#[tokio::test]
async fn equal_due_times_fire_in_produced_order() {
    let mut world = World::new();
    for _ in 0..20 {
        world.hold_many(&[T0 + 5; 100]);
    }
    world.tick(T0 + 5);
    assert_eq!(world.fired_ids(), (0..2_000).collect::<Vec<_>>());
}

#[tokio::test]
async fn records_that_became_due_during_an_outage_fire_once_in_order() {
    let world = World::new();
    world.hold_many(&[T0 + 3_000, T0 + 1_000, T0 + 2_000, T0 + DAY]);
    let mut world = world.restarted(T0 + HOUR);
    world.tick(T0 + HOUR);
    assert_eq!(world.fired_ids(), [1, 2, 0]);
    let mut world = world.restarted(T0 + 2 * HOUR);
    world.tick(T0 + 2 * HOUR);
    assert_eq!(world.fired_ids(), [1, 2, 0]);
    world.tick(T0 + DAY);
    assert_eq!(world.fired_ids(), [1, 2, 0, 3]);
}

#[tokio::test]
async fn far_due_times_are_kept_over_restarts() {
    let mut world = World::new();
    world.hold_many(&[T0 + 366 * DAY, T0 + 3_652 * DAY]);
    world.tick(T0);
    world
        .partition
        .held()
        .checkpoint_timers(1, TimestampMs(T0))
        .unwrap();
    let mut world = world.restarted(T0 + 365 * DAY);
    world.tick(T0 + 366 * DAY - 1);
    assert!(world.consume().is_empty());
    world.tick(T0 + 366 * DAY);
    assert_eq!(world.fired_ids(), [0]);
    world
        .partition
        .held()
        .checkpoint_timers(1, TimestampMs(T0 + 366 * DAY))
        .unwrap();
    let mut world = world.restarted(T0 + 3_652 * DAY);
    world.tick(T0 + 3_652 * DAY);
    assert_eq!(world.fired_ids(), [0, 1]);
}

/// Fired records are compressed with the topic's codec. A start must still find out which held records they settle.
#[tokio::test]
async fn fired_records_are_compressed_as_their_topic_says() {
    for codec in ["gzip", "snappy", "lz4", "zstd", "uncompressed", "producer"] {
        let disk = new_disk();
        let settings = [("compression.type", codec)];
        let mut world = World::open(disk, T0, &settings).unwrap();
        world.hold_many(&[T0 + 5; 2_000]);
        world.hold_many(&[T0 + HOUR; 10]);
        world.tick(T0 + 5);
        let batch = world
            .partition
            .log()
            .batch_at(Offset(2_010))
            .unwrap()
            .unwrap();
        let id = batch.header.compression();
        let expected = ["uncompressed", "gzip", "snappy", "lz4", "zstd"];
        let expected = expected.iter().position(|name| *name == codec).unwrap_or(0);
        assert_eq!(usize::from(id), expected, "{codec}");
        let fired: Vec<_> = (0..2_000).collect();
        let mut world = World::open(world.disk.kill(), T0 + 6, &settings).unwrap();
        assert_eq!(world.pending(), 10);
        world.tick(T0 + 6);
        assert_eq!(world.fired_ids(), fired, "{codec}");
        let at = world.partition.held().get(ScheduleId(7)).unwrap();
        assert!(matches!(at, Held::Fired(Offset(2_017))), "{codec}: {at:?}");
    }
}

/// A consumer may republish a fired record with its headers and a new delay. The old schedule id in these headers must settle nothing.
#[tokio::test]
async fn republished_headers_of_a_fired_record_settle_nothing() {
    let mut world = World::new();
    let ids = [world.hold(T0 + 5), world.hold(T0 + 50)];
    world.tick(T0 + 5);
    let own = |id: i64| {
        vec![
            ("chronos-schedule-id", id.to_string()),
            ("chronos-due-at", (T0 + 50).to_string()),
            ("chronos-created-at", T0.to_string()),
        ]
    };
    world.produce(&[(own(ids[1]), "plain")]).unwrap();
    let again = [
        own(ids[1]),
        vec![("chronos-deliver-at", (T0 + 90).to_string())],
    ]
    .concat();
    let again = world.produce(&[(again, "again")]).unwrap().base_offset.0;
    let mut world = world.restarted(T0 + 100);
    world.tick(T0 + 100);
    let fired = world.consume();
    let settled: Vec<_> = fired
        .iter()
        .filter(|f| f.value != "plain")
        .map(|f| f.id)
        .collect();
    assert_eq!(settled, [ids[0], ids[1], again]);
}

/// A batch with a held record is sent again: before and after a restart, and after the held record has fired.
#[tokio::test]
async fn a_retry_of_a_half_held_batch_is_answered_as_the_first() {
    let world = World::new();
    world.produce(&[(Vec::new(), "something before")]).unwrap();
    let batch = [
        (Vec::new(), "plain"),
        (vec![("chronos-deliver-at", (T0 + 50).to_string())], "held"),
        (Vec::new(), "plain too"),
    ];
    let send = |world: &World| {
        let sent = world.produce_as(7, 0, &batch).unwrap();
        let cancel = [(vec![("chronos-cancel", "0".to_owned())], "")];
        let next = world.produce_as(7, 3, &cancel).unwrap();
        (
            sent.base_offset.0,
            sent.duplicate_of.is_some(),
            next.base_offset.0,
        )
    };
    assert_eq!(send(&world), (1, false, 4));
    assert_eq!(send(&world), (1, true, 4));
    let mut world = world.restarted(T0 + 40);
    assert_eq!(send(&world), (1, true, 4));
    assert_eq!(world.pending(), 1);
    world.tick(T0 + 50);
    assert_eq!(send(&world), (1, true, 4));
    world.tick(T0 + DAY);
    let values: Vec<_> = world.consume().into_iter().map(|f| f.value).collect();
    assert_eq!(values, ["something before", "plain", "plain too", "held"]);
}

/// A due time is a point in time. If the local time 02:30 comes twice, each of the two has its own records.
#[tokio::test]
async fn the_hour_that_comes_twice_when_summer_time_ends() {
    let mut world = World::new();
    let at = |text: &str| world.produce(&[(vec![("chronos-deliver-at", text.to_owned())], "v")]);
    let second = at("2027-10-31T02:30:00+01:00").unwrap().base_offset.0;
    let first = at("2027-10-31T02:30:00+02:00").unwrap().base_offset.0;
    // 2027-10-31T00:30:00Z
    let half_past = 1_824_942_600_000;
    world.tick(half_past - 1);
    assert!(world.consume().is_empty());
    world.tick(half_past);
    assert_eq!(world.fired_ids(), [first]);
    world.tick(half_past + HOUR - 1);
    assert_eq!(world.fired_ids(), [first]);
    world.tick(half_past + HOUR);
    assert_eq!(world.fired_ids(), [first, second]);
}

/// A listing has the held records in firing order, beginning at a key.
#[tokio::test]
async fn lists_and_counts_held_records() {
    let mut world = World::new();
    world.hold_many(&(0..300).map(|i| T0 + 1_000 + i * HOUR).collect::<Vec<_>>());
    world.tick(T0 + 1_000);
    let from = TimerKey {
        due: DueTime(T0 + 2 * HOUR),
        id: ScheduleId(0),
    };
    let listed = world
        .partition
        .held()
        .list(from, DueTime(T0 + 5 * HOUR), 99)
        .unwrap();
    let ids: Vec<_> = listed.iter().map(|e| e.key.id.0).collect();
    assert_eq!(ids, [2, 3, 4]);
    let mut loader = Loader::new(world.partition.held());
    for entry in &listed {
        let held = loader.load(entry).unwrap().unwrap();
        assert_eq!(held.record.value, Some(Bytes::from("v")));
    }
    let edges = [DueTime(T0 + 2 * HOUR), DueTime(T0 + 100 * HOUR)];
    assert_eq!(
        world.partition.held().histogram(&edges).unwrap(),
        [1, 98, 200]
    );
}

/// Records that fire late get the append time as their timestamp. Retention counts from then on, so consumers can still read each of them.
#[tokio::test]
async fn an_outage_longer_than_retention_loses_nothing() {
    let settings = [("retention.ms", "60000"), ("segment.bytes", "1048576")];
    let world = World::new();
    world.hold_many(&(0..200).map(|i| T0 + 1_000 + i).collect::<Vec<_>>());
    let now = T0 + 30 * DAY;
    let mut world = World::open(world.disk.kill(), now, &settings).unwrap();
    world.partition.retain(now).unwrap();
    world.tick(now);
    world.partition.retain(now + 30_000).unwrap();
    assert_eq!(world.fired_ids(), (0..200).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_topic_deleted_with_records_pending_fires_nothing_more() {
    let mut world = World::new();
    world.hold_many(&[T0 + 10; 50]);
    world.tick(T0);
    world.partition.close();
    world.tick(T0 + HOUR);
    assert!(world.consume().is_empty());
    world
        .partition
        .held()
        .checkpoint_timers(1, TimestampMs(T0))
        .unwrap();
    let now = world.now();
    let cancelled = world.partition.cancel(&[ScheduleId(1)], b"", now).await;
    assert!(matches!(cancelled, Err(HeldError::Closed)));
}

/// A record that is larger than the limit of a FIRE frame gets its own frame, even if the topic does not accept such large records any
/// more.
#[tokio::test]
async fn a_record_larger_than_a_fire_frame_fires_alone() {
    let world = World::new();
    let large = "x".repeat(700_000);
    for _ in 0..3 {
        let at = vec![("chronos-deliver-at", (T0 + 10).to_string())];
        world.produce(&[(at, large.as_str())]).unwrap();
    }
    let settings = [("max.message.bytes", "1000")];
    let mut world = World::open(world.disk.kill(), T0, &settings).unwrap();
    world.tick(T0 + 10);
    let fired = world.consume();
    assert_eq!(fired.len(), 3);
    assert!(fired.iter().all(|f| f.value == large));
}

#[tokio::test]
async fn the_due_times_of_unfired_records_are_known() {
    let mut world = World::new();
    world.hold_many(&[T0 + 10, T0 + 30, T0 + HOUR]);
    let unfired = |world: &World| {
        let asked = [T0 + 30, T0 + 5, T0 + 20, T0 + 10].map(DueTime);
        world.partition.held().unfired_among(&asked)
    };
    assert_eq!(unfired(&world), [T0 + 10, T0 + 30].map(DueTime));
    world.tick(T0 - 1_000);
    assert_eq!(unfired(&world), [T0 + 10, T0 + 30].map(DueTime));
    world.tick(T0 + 1_000);
    assert_eq!(unfired(&world), []);
}
