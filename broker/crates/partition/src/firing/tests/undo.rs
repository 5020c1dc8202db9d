//! Tests which records an undo brings back, and how long the log keeps them.

use std::collections::HashSet;

use storage::control::MarkerKind::{Abort, Commit};

use super::{
    commands::{cancel_of_id, cancel_of_key, keyed, send_in},
    commands_model::compact,
    copied_forward::{retain, world},
    recurring::{KEY, send},
    *,
};
use crate::{
    KeyChange,
    held::{
        HeldError,
        change_request::Canceller::{Operator, Program},
        read::HeldRecord,
    },
    undo::{Cancels, Undo},
};

/// Returns the values of the records that an undo of all cancels would hold again.
fn undone(world: &World) -> Vec<String> {
    undone_among(world, &|_| true).unwrap()
}

fn undone_among(
    world: &World,
    fits: &dyn Fn(&HeldRecord) -> bool,
) -> Result<Vec<String>, HeldError> {
    let undo = Undo {
        partition: &world.partition,
        cancels: Cancels {
            times: 0..i64::MAX,
            request_id: Bytes::new(),
            ids: HashSet::new(),
            due: DueTime(0)..DueTime(i64::MAX),
        },
        from: ScheduleId(0),
        fits,
        now: world.now(),
    };
    Ok(undo.read(None)?.0.unchanged_values())
}

#[tokio::test]
async fn an_undo_brings_back_nothing_that_its_producer_has_cancelled_since() {
    for way in 0..10 {
        let world = World::new();
        let partition = &world.partition;
        let now = world.now();
        let id = send(&world, keyed(&"k", T0 + HOUR), "v");
        if way == 0 {
            send_in(&world, 1, cancel_of_key(&"k"), "");
        }
        let ids = [ScheduleId(id)];
        partition.cancel_by(Operator, &ids, b"", now).await.unwrap();
        let by_key = |canceller| partition.change_by_key(&KEY, KeyChange::Cancel(canceller), now);
        // An operator who repeats a command changes nothing.
        partition.cancel_by(Operator, &ids, b"", now).await.unwrap();
        by_key(Operator).unwrap();
        assert_eq!(undone(&world), ["v"]);
        match way {
            0 => {}
            1 => _ = send(&world, cancel_of_key(&"k"), ""),
            2 => _ = send(&world, cancel_of_id(id), ""),
            3 => _ = send_in(&world, 1, cancel_of_key(&"k"), ""),
            4 | 9 => _ = send_in(&world, 1, cancel_of_id(id), ""),
            5 => _ = by_key(Program).unwrap(),
            6 => _ = partition.cancel_by(Program, &ids, b"", now).await.unwrap(),
            7 => _ = send(&world, vec![("chronos-schedule-key", "k".into())], "now"),
            _ => {
                let batch = [(keyed(&"k", T0 + HOUR), "new"), (cancel_of_key(&"k"), "")];
                world.produce(&batch).unwrap();
            }
        }
        world.end(1, if way == 9 { Abort } else { Commit });
        assert_eq!(undone(&world).is_empty(), way != 9, "{way}");
    }
}

#[tokio::test]
async fn an_undo_takes_the_newest_committed_record_of_a_key() {
    for (marker, expected) in [(Commit, "new"), (Abort, "old")] {
        for is_in_transaction in [false, true] {
            let world = World::new();
            send(&world, keyed(&"k", T0 + HOUR), "old");
            send_in(&world, 1, keyed(&"k", T0 + HOUR), "new");
            if is_in_transaction {
                send_in(&world, 2, cancel_of_key(&"k"), "");
                world.end(2, Commit);
            } else {
                send(&world, cancel_of_key(&"k"), "");
            }
            let too_early = undone_among(&world, &|_| true);
            assert!(matches!(too_early, Err(HeldError::Undecided(_))));
            world.end(1, marker);
            assert_eq!(undone(&world), [expected]);
            let only_old = undone_among(&world, &|held| held.id.0 == 0).unwrap();
            assert_eq!(only_old.len(), usize::from(expected == "old"));
        }
    }
    let world = World::new();
    send(&world, keyed(&"k", T0 + HOUR), "replaced");
    let batch = [(keyed(&"k", T0 + HOUR), "new"), (cancel_of_key(&"k"), "")];
    world.produce(&batch).unwrap();
    assert!(undone(&world).is_empty());
}

/// Closes the newest segment.
fn fill(world: &World) {
    for _ in 0..4 {
        world.produce(&[(Vec::new(), &"x".repeat(9_000))]).unwrap();
    }
}

#[tokio::test]
async fn compaction_goes_on_beside_daily_cancels_and_keeps_only_their_records() {
    let mut world = world();
    let hold = |day: i64| ScheduleId(send(&world, keyed(&day, T0 + 30 * DAY), &day.to_string()));
    let ids = [0, 1, 2].map(hold);
    for (day, id) in (0..).zip(ids) {
        world.tick(T0 + day * DAY);
        fill(&world);
        let cancelled = (world.partition)
            .cancel_by(Operator, &[id], b"", world.now())
            .await;
        cancelled.unwrap();
        fill(&world);
        assert!(compact(&world));
        assert_eq!(undone(&world), [day.to_string()]);
    }
}

#[tokio::test]
async fn retention_keeps_the_record_of_an_operators_cancel_for_a_day() {
    for (canceller, kept) in [(Operator, 1), (Program, 0)] {
        let mut world = world();
        let id = ScheduleId(send(&world, keyed(&"k", T0 + 30 * DAY), "v"));
        fill(&world);
        world.tick(T0 + 8 * DAY);
        // The record is copied forward.
        retain(&world, T0 + 8 * DAY);
        let partition = &world.partition;
        let now = world.now();
        assert!(partition.log().first_kept().0 > id.0);
        partition
            .cancel_by(canceller, &[id], b"", now)
            .await
            .unwrap();
        fill(&world);
        retain(&world, T0 + 8 * DAY + HOUR);
        let disk = world.disk.kill();
        let keys = Arc::clone(&world.keys);
        drop(world);
        let mut world = World::open_with(disk, T0 + 9 * DAY - 1, &SMALL_SEGMENTS, keys).unwrap();
        retain(&world, T0 + 9 * DAY - 1);
        assert_eq!(undone(&world).len(), kept);
        let bytes = world.partition.log().undo_bytes(false, T0 + 9 * DAY - 1);
        assert_eq!(
            bytes.map(|bytes| bytes > 36_000),
            (kept > 0).then_some(true)
        );
        world.tick(T0 + 9 * DAY);
        retain(&world, T0 + 9 * DAY);
        assert!(undone(&world).is_empty());
    }
}

#[tokio::test]
async fn a_commit_replaces_the_record_that_a_cancel_by_filter_has_left() {
    for (marker, delivered) in [(Commit, 0), (Abort, 1)] {
        let mut world = World::new();
        send(&world, keyed(&"k", T0 + 100), "old");
        send_in(&world, 1, keyed(&"k", T0 + 200), "new");
        world.tick(T0 + 100);
        let fits = |held: &HeldRecord| held.due.0 == T0 + 200;
        let cancelled = (world.partition).cancel_by_key(&KEY, Operator, b"", &fits, world.now());
        assert!(cancelled.unwrap().is_some());
        world.end(1, marker);
        world.tick(T0 + 200);
        assert_eq!(world.delivered_ids().len(), delivered);
    }
}

#[tokio::test]
async fn a_cancel_by_filter_leaves_an_undecided_record_that_does_not_fit() {
    let mut world = World::new();
    send(&world, keyed(&"k", T0 + 100), "old");
    let new = send_in(&world, 1, keyed(&"k", T0 + 200), "new");
    let fits = |held: &HeldRecord| held.due.0 < T0 + 200;
    let cancelled = (world.partition).cancel_by_key(&KEY, Operator, b"", &fits, world.now());
    assert!(cancelled.unwrap().is_some());
    world.end(1, Commit);
    world.tick(T0 + 200);
    assert_eq!(world.delivered_ids(), [new]);
}
