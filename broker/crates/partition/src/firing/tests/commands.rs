//! Tests of cancels, schedule keys and schedules in transactions.

use common::units::Producer;
use storage::{
    batch::ATTR_TRANSACTIONAL,
    control::{
        Marker,
        MarkerKind::{Abort, Commit},
    },
};

use super::{
    recurring::{Headers, KEY, cancel_by_key, change, delivered, every_second, send, with},
    transactional::at,
    *,
};
use crate::{
    KeyChange,
    held::{
        accept::accept, batch_changes::COMMANDS_MAX, change_request::Canceller, settling::NextStep,
    },
};

pub(super) fn keyed(key: &dyn ToString, due: i64) -> Headers {
    with(at(due), "chronos-schedule-key", key)
}

pub(super) fn cancel_of_key(key: &dyn ToString) -> Headers {
    vec![
        ("chronos-cancel", "key".into()),
        ("chronos-schedule-key", key.to_string()),
    ]
}

pub(super) fn cancel_of_id(id: i64) -> Headers {
    vec![("chronos-cancel", id.to_string())]
}

/// Sends a record in a producer's transaction. Returns its offset.
pub(super) fn send_in(world: &World, producer_id: i64, headers: Headers, value: &str) -> i64 {
    let sent = try_send_in(world, producer_id, &[(headers, value)]);
    sent.unwrap()
}

fn try_send_in(world: &World, producer_id: i64, batch: &[(Headers, &str)]) -> Result<i64, String> {
    let producers = world.partition.log().producers();
    let known = producers.iter().find(|producer| producer.id == producer_id);
    let sequence = known.map_or(0, |producer| producer.last_sequence + 1);
    let sent = world.produce_in_transaction(producer_id, sequence, batch);
    sent.map(|unit| unit.base_offset.0)
}

/// Settles one command of a committed transaction. Returns false if it has none left.
pub(super) fn settle_one(world: &World, producer_id: i64) -> bool {
    let (mut held, places) = world.partition.held().lock_for_step(producer_id, 1);
    let partition = &world.partition;
    let rules = (&*partition.config(), world.now());
    let next = (partition.held()).next_step(&mut held, (producer_id, 1), &places, rules);
    let NextStep::Append(step) = next.unwrap() else {
        return false;
    };
    partition
        .append_step(&mut held, *step, world.now())
        .unwrap();
    true
}

pub(super) fn id_of_key(world: &World, key: &str) -> Option<i64> {
    let mut loader = Loader::new(world.partition.held());
    let held = loader.load_by_key(key.as_bytes()).unwrap();
    held.map(|held| held.id.0)
}

#[tokio::test]
async fn a_named_record_waits_for_the_marker_and_others_do_not() {
    for (marker, expected) in [(Commit, "2000 new"), (Abort, "100 old")] {
        let mut world = World::new();
        send(&world, keyed(&"k", T0 + 100), "old");
        send(&world, keyed(&"other", T0 + 200), "other");
        send_in(&world, 1, keyed(&"k", T0 + 2_000), "new");
        world.tick(T0 + 1_000);
        assert_eq!(delivered(&world), ["200 other"]);
        send(&world, keyed(&"other", T0 + HOUR), "later");
        world.end(1, marker);
        world.tick(T0 + 3_000);
        assert_eq!(delivered(&world), ["200 other", expected]);
    }
}

#[tokio::test]
async fn a_command_outside_transactions_wins_at_once_and_only_over_earlier_ones() {
    for (marker, by_grpc, restarts) in
        (0..8).map(|case| ([Commit, Abort][case % 2], case & 2 > 0, case & 4 > 0))
    {
        let mut world = World::new();
        for key in ["k", "replaced", "again"] {
            send(&world, keyed(&key, T0 + 100), "old");
            send_in(&world, 1, keyed(&key, T0 + 200), "overtaken");
        }
        if by_grpc {
            assert!(change(&world, KeyChange::Cancel(Canceller::Program)));
        } else {
            send(&world, cancel_by_key(), "");
        }
        send(&world, keyed(&"replaced", T0 + 300), "outside");
        send(&world, cancel_of_key(&"again"), "");
        send_in(&world, 2, keyed(&"again", T0 + 2_000), "later");
        world.end(2, Commit);
        if restarts {
            world = world.restarted(T0);
        }
        world.tick(T0 + 1_000);
        assert_eq!(delivered(&world), ["300 outside"]);
        world.end(1, marker);
        world.tick(T0 + 3_000);
        assert_eq!(delivered(&world), ["300 outside", "2000 later"]);
        assert_eq!(world.pending(), 0);
    }
}

#[tokio::test]
async fn a_record_that_a_command_names_is_not_rescheduled() {
    let world = World::new();
    let id = ScheduleId(send(&world, every_second(), "v"));
    send_in(&world, 1, every_second(), "v");
    let request = ChangeRequest {
        change: Change::MoveTo(DueTime(T0 + HOUR)),
        expected: None,
        request_id: b"r",
    };
    let reschedule = || world.partition.reschedule(id, request, world.now());
    assert!(matches!(reschedule().await, Err(HeldError::KeyUndecided)));
    world.end(1, Abort);
    assert_eq!(reschedule().await.unwrap(), Outcome::Done);
}

/// The index of schedule keys survives a power loss that takes the last step.
#[tokio::test]
async fn the_next_leader_continues_after_each_step_of_settling() {
    const COMMANDS: usize = 5;
    for (steps, loses_last_step) in (0..=COMMANDS).flat_map(|steps| [(steps, false), (steps, true)])
    {
        let mut world = World::new();
        let old = ["replaced", "cancelled", "by id", "stored", "kept"]
            .map(|key| send(&world, keyed(&key, T0 + 100), key));
        let replacing = send_in(&world, 1, keyed(&"replaced", T0 + HOUR), "replacing");
        send_in(&world, 1, cancel_of_key(&"cancelled"), "");
        send_in(&world, 1, cancel_of_id(old[2]), "");
        send_in(
            &world,
            1,
            vec![("chronos-schedule-key", "stored".into())],
            "now",
        );
        send_in(&world, 1, keyed(&"new", T0 + 50), "first");
        let new = send_in(&world, 1, keyed(&"new", T0 + 60), "second");
        let mut before_last_step = None;
        for _ in 0..steps {
            before_last_step = Some(world.disk.synced_copy());
            assert!(settle_one(&world, 1));
        }
        if let Some(disk) = before_last_step.filter(|_| loses_last_step) {
            let keys = Arc::clone(&world.keys);
            drop(world);
            world = World::open_with(disk, T0, &[], keys).unwrap();
            assert!(world.partition.held().lock().has_commands(1));
        } else {
            world = world.restarted(T0);
            let has_commands = world.partition.held().lock().has_commands(1);
            assert_eq!(has_commands, steps < COMMANDS);
        }
        world.tick(T0 + 1_000);
        assert_eq!(world.delivered_ids(), [old[4]], "{steps} steps");
        world.end(1, Commit);
        world = world.restarted(T0 + 1_000);
        assert_eq!(id_of_key(&world, "replaced"), Some(replacing));
        assert_eq!(id_of_key(&world, "new"), Some(new));
        world.tick(T0 + HOUR);
        assert_eq!(world.delivered_ids(), [old[4], new, replacing]);
        assert_eq!(world.pending(), 0);
    }
}

#[tokio::test]
async fn a_marker_that_the_log_refuses_settles_nothing() {
    let world = World::new();
    let id = send(&world, keyed(&"k", T0 + HOUR), "v");
    send_in(&world, 1, cancel_by_key(), "");
    let marker = Marker {
        kind: Commit,
        coordinator_epoch: 0,
        transaction_version: 0,
    };
    let earlier = Producer { id: 1, epoch: -1 };
    let ended = (world.partition).append_marker(earlier, marker, world.now());
    assert!(ended.is_err());
    world.end(1, Abort);
    assert_eq!(id_of_key(&world, "k"), Some(id));
}

#[tokio::test]
async fn an_upsert_takes_over_unless_its_transaction_has_cancelled_the_schedule() {
    let twice = || with(every_second(), "chronos-repeat-count", &2);
    for (cancels, expected) in [
        (None, &["1000 old", "2000 new"][..]),
        (Some(false), &["1000 old", "2000 new", "3000 new"]),
        (Some(true), &["1000 old", "2000 new", "3000 new"]),
    ] {
        let mut world = World::new();
        send(&world, twice(), "old");
        world.tick(T0 + 1_500);
        if let Some(by_id) = cancels {
            let of_id = cancel_of_id(id_of_key(&world, "k").unwrap());
            send_in(&world, 1, if by_id { of_id } else { cancel_by_key() }, "");
            // A pause would hide the schedule from the cancel.
            let paused = (world.partition).change_by_key(&KEY, KeyChange::Pause, world.now());
            assert!(matches!(paused, Err(HeldError::KeyUndecided)));
        }
        send_in(&world, 1, twice(), "replaced");
        send_in(&world, 1, twice(), "new");
        world = world.restarted(T0 + 1_500);
        world.end(1, Commit);
        for now in [2_000, 3_000, 4_000] {
            world.tick(T0 + now);
        }
        assert_eq!(delivered(&world), expected, "{cancels:?}");
    }
}

#[tokio::test]
async fn an_upsert_keeps_the_pause_and_an_occurrence_that_became_due() {
    let mut world = World::new();
    send(&world, every_second(), "old");
    send_in(&world, 1, every_second(), "new");
    world.tick(T0 + 1_200);
    world.end(1, Commit);
    world.tick(T0 + 1_200);
    world.tick(T0 + 2_000);
    assert_eq!(delivered(&world), ["1200 new", "2000 new"]);
    assert!(change(&world, KeyChange::Pause));
    send_in(&world, 2, every_second(), "paused");
    world.end(2, Commit);
    world.tick(T0 + 9_000);
    assert_eq!((delivered(&world).len(), world.pending()), (2, 1));
}

/// One of two producers always has an upsert in its open transaction.
#[tokio::test]
async fn upserts_in_overlapping_transactions_let_each_occurrence_pass_once() {
    for restarts in [false, true] {
        let mut world = World::new();
        let four_times = || with(every_second(), "chronos-repeat-count", &4);
        send_in(&world, 0, four_times(), "v");
        for round in 1..=20 {
            send_in(&world, round % 2, four_times(), "v");
            world.tick(T0 + round * 300);
            world.end((round + 1) % 2, Commit);
            if restarts {
                world = world.restarted(T0 + round * 300);
            }
            world.tick(T0 + round * 300);
        }
        world.end(0, Commit);
        world.tick(T0 + HOUR);
        assert_eq!(delivered(&world), ["1200 v", "2100 v", "3000 v", "4200 v"]);
    }
}

/// The commit of the first transaction decides what the second one's upsert takes over from.
#[tokio::test]
async fn an_upsert_is_planned_again_if_its_key_has_changed_before_its_commit() {
    let twice = || with(every_second(), "chronos-repeat-count", &2);
    let anew = &["1000 old", "2000 new", "3000 new"][..];
    for (first, marker, expected) in [
        (cancel_by_key(), Abort, &["1000 old", "2000 new"][..]),
        (cancel_by_key(), Commit, anew),
        (keyed(&"k", T0 + 1_600), Commit, anew),
    ] {
        for is_cancelled in [false, true] {
            let mut world = World::new();
            send(&world, twice(), "old");
            world.tick(T0 + 1_500);
            send_in(&world, 1, first.clone(), "first");
            send_in(&world, 2, twice(), "new");
            send_in(&world, 3, cancel_by_key(), "");
            world.end(1, marker);
            world.tick(T0 + 1_700);
            world.end(2, Commit);
            world = world.restarted(T0 + 1_700);
            world.end(3, if is_cancelled { Commit } else { Abort });
            for now in [2_000, 3_000, 4_000] {
                world.tick(T0 + now);
            }
            let expected = if is_cancelled {
                &expected[..1]
            } else {
                expected
            };
            assert_eq!(delivered(&world), expected, "{first:?} {marker:?}");
        }
    }
}

#[tokio::test]
async fn records_that_a_commit_would_drop_do_not_count_for_the_limits_of_the_topic() {
    let world = World::new();
    let held = world.partition.held();
    let freed_by = |headers: Headers| {
        let batch = world.check((ATTR_TRANSACTIONAL, 1, 0), &[(headers, "v")]);
        let freed = held.size_settled_by(&accept(batch.unwrap()));
        freed.unwrap().records
    };
    let id = send(&world, keyed(&"old", T0 + HOUR), "v");
    assert_eq!(freed_by(cancel_of_id(id)), 1);
    send_in(&world, 1, cancel_of_id(id), "");
    send_in(&world, 1, keyed(&"own", T0 + HOUR), "v");
    assert_eq!(held.size_for_limits().records, 1);
    assert_eq!(freed_by(cancel_of_id(id)), 0);
    assert_eq!(freed_by(keyed(&"own", T0 + HOUR)), 1);
    // The key of a record that is undecided, or that a command names, has space for the next one.
    send_in(&world, 2, keyed(&"foreign", T0 + HOUR), "v");
    assert_eq!(freed_by(keyed(&"foreign", T0 + HOUR)), 1);
    assert_eq!(freed_by(keyed(&"old", T0 + HOUR)), 1);
    assert_eq!(freed_by(cancel_of_key(&"foreign")), 0);
    // A cancel that has found nothing frees nothing.
    send_in(&world, 2, cancel_of_id(id + 1), "");
    assert_eq!(held.size_for_limits().records, 2);
}

#[tokio::test]
async fn a_transaction_has_a_limit_of_commands_and_can_still_commit() {
    const PER_BATCH: usize = 10_000;
    let world = World::new();
    send(&world, keyed(&0, T0 + HOUR), "v");
    for first in (0..COMMANDS_MAX).step_by(PER_BATCH) {
        let batch = (first..first + PER_BATCH).map(|key| (cancel_of_key(&key), ""));
        try_send_in(&world, 1, &batch.collect::<Vec<_>>()).unwrap();
    }
    let why = try_send_in(&world, 1, &[(cancel_of_key(&"one more"), "")]).unwrap_err();
    assert!(why.contains("may have 200000 different"), "{why}");
    send_in(&world, 1, cancel_of_key(&7), "");
    world.end(1, Commit);
    assert_eq!(world.pending(), 0);
}
