//! Tests of cancels, reschedules and replacements.

use super::*;

#[tokio::test]
async fn cancelled_moved_and_fired_now() {
    let mut world = World::new();
    let ids: Vec<_> = (0..5).map(|i| world.hold(T0 + 1_000 + i)).collect();
    let id = |n: usize| ScheduleId(ids[n]);
    let p = Arc::clone(&world.partition);
    let now = world.now();
    let cancelled = p
        .cancel(&[id(0), ScheduleId(999), id(0)], b"", now)
        .await
        .unwrap();
    assert_eq!(cancelled, [Outcome::Done, Outcome::NotFound, Outcome::Done]);
    let again = p.cancel(&[id(0)], b"", now).await.unwrap();
    assert_eq!(again, [Outcome::NotFound]);
    let to = DueTime(T0 + 5_000);
    let wrong = Some(DueTime(1));
    let asked = |change, expected, request_id| ChangeRequest {
        change,
        expected,
        request_id,
    };
    let to = Change::MoveTo(to);
    let moved = p
        .reschedule(id(1), asked(to, wrong, b""), now)
        .await
        .unwrap();
    assert_eq!(moved, Outcome::DueDiffers(DueTime(T0 + 1_001)));
    for _ in 0..2 {
        // A request that is repeated with its id gets the same response.
        let expected = Some(DueTime(T0 + 1_001));
        let moved = p
            .reschedule(id(1), asked(to, expected, b"r1"), now)
            .await
            .unwrap();
        assert_eq!(moved, Outcome::Done);
    }
    for (other, of) in [(to, id(2)), (Change::Cancel, id(1))] {
        let reused = p.reschedule(of, asked(other, None, b"r1"), now).await;
        let reused = reused.unwrap_err().to_string();
        assert!(reused.contains("another request"), "{reused}");
    }
    for later in [0, 5] {
        // The current time is later when the request is repeated.
        let change = Change::Now(DueTime(T0 + later));
        let fired = p
            .reschedule(id(4), asked(change, None, b"r2"), now)
            .await
            .unwrap();
        assert_eq!(fired, Outcome::Done);
    }
    world.tick(T0);
    assert_eq!(world.fired_ids(), [ids[4]]);

    let mut world = world.restarted(T0);
    let p = Arc::clone(&world.partition);
    assert!(matches!(p.held().get(id(0)).unwrap(), Held::NotFound));
    let Held::Pending(moved) = p.held().get(id(1)).unwrap() else {
        panic!("moved, so it waits");
    };
    assert_eq!(moved.due, DueTime(T0 + 5_000));
    world.tick(T0 + 2_000);
    assert_eq!(world.fired_ids(), [ids[4], ids[2], ids[3]]);
    let late = p.cancel(&[id(2)], b"", now).await.unwrap();
    let fired = world.consume();
    assert_eq!(late, [Outcome::AlreadyFired(Offset(fired[1].offset))]);
    world.tick(T0 + 5_000);
    let moved = world.consume().pop().unwrap();
    assert_eq!((moved.id, moved.due), (ids[1], T0 + 5_000));
    assert_eq!(world.pending(), 0);
}

/// The outcomes of all records of a request are read from the log in one pass, which ends where the last record was settled.
#[tokio::test]
async fn the_log_is_read_once_for_all_records_of_a_request() {
    let mut world = World::new();
    world.hold_many(&[T0 + 5; 2_000]);
    let last = world.hold(T0 + 50);
    world.tick(T0 + 5);
    let ids: Vec<_> = (0..=last).map(ScheduleId).collect();
    let p = Arc::clone(&world.partition);
    let now = world.now();
    let reads = || world.disk.counters().reads;
    let before = reads();
    let outcomes = p.cancel(&ids, b"", now).await.unwrap();
    assert!(reads() - before < 100, "{}", reads() - before);
    let fired = world.consume();
    assert_eq!(fired.len(), 2_000);
    for Fired { id, offset, .. } in fired {
        let at = usize::try_from(id).unwrap();
        assert_eq!(outcomes[at], Outcome::AlreadyFired(Offset(offset)));
    }
    assert_eq!(outcomes.last(), Some(&Outcome::Done));

    // The log behind the cancel is not read.
    for _ in 0..500 {
        world.hold(T0 + HOUR);
    }
    let before = reads();
    let again = p.cancel(&ids[2_000..], b"", now).await.unwrap();
    assert_eq!(again, [Outcome::NotFound]);
    assert!(reads() - before < 100, "{}", reads() - before);
}

/// The CANCEL frame has the request's id. A request that is repeated after a restart gets the same response, and changes nothing.
#[tokio::test]
async fn a_request_is_known_again_after_a_start() {
    let mut world = World::new();
    let ids: Vec<_> = (0..4).map(|i| world.hold(T0 + 1_000 + i)).collect();
    let now = world.now();
    let to = DueTime(T0 + 5_000);
    let moves = |round: i64| {
        [
            (1, Change::MoveTo(to), Some(DueTime(T0 + 1_001)), b"r1"),
            (2, Change::Now(DueTime(T0 + round)), None, b"r2"),
        ]
    };
    for round in 0..3 {
        let cancel = [ScheduleId(ids[0]), ScheduleId(999)];
        let done = world.partition.cancel(&cancel, b"r0", now).await;
        assert_eq!(done.unwrap(), [Outcome::Done, Outcome::NotFound], "{round}");
        for (n, change, expected, request_id) in moves(round) {
            let asked = ChangeRequest {
                change,
                expected,
                request_id,
            };
            let done = world
                .partition
                .reschedule(ScheduleId(ids[n]), asked, now)
                .await;
            assert_eq!(done.unwrap(), Outcome::Done, "{change:?}, round {round}");
        }
        world.tick(T0 + round);
        assert_eq!(world.fired_ids(), [ids[2]]);
        world = world.restarted(T0 + round);
        assert_eq!(world.pending(), 2);
    }
    // A request with another id is not a repetition.
    let asked = |request_id| ChangeRequest {
        change: Change::MoveTo(to),
        expected: Some(DueTime(1)),
        request_id,
    };
    let id = ScheduleId(ids[1]);
    let other = world.partition.reschedule(id, asked(b"r9"), now).await;
    assert_eq!(other.unwrap(), Outcome::DueDiffers(to));
    // The record was rescheduled, and delivered after that.
    world.tick(T0 + 5_000);
    assert_eq!(world.fired_ids(), [ids[2], ids[3], ids[1]]);
    let mut world = world.restarted(T0 + 5_000);
    world.tick(T0 + 5_000);
    let again = world.partition.reschedule(id, asked(b"r1"), now).await;
    assert_eq!(again.unwrap(), Outcome::Done);
    let other = world.partition.reschedule(id, asked(b"r8"), now).await;
    assert!(matches!(other.unwrap(), Outcome::AlreadyFired(_)));
}

/// Kafka clients cancel records with a header. The record with the header takes an offset, is never readable, and is acked whatever the
/// outcome.
#[tokio::test]
async fn a_record_cancels_another_by_header() {
    let world = World::new();
    let ids = [world.hold(T0 + 10), world.hold(T0 + 10)];
    let cancel = |id: String| vec![("chronos-cancel", id)];
    let refused = |headers| world.produce(&[(headers, "")]).unwrap_err();
    assert!(refused(cancel("x".into())).contains("chronos-cancel"));
    let both = [
        cancel("0".into()),
        vec![("chronos-deliver-after", "1h".to_owned())],
    ]
    .concat();
    assert!(refused(both).contains("exclude"));
    let batch = [
        (Vec::new(), "before"),
        (cancel(ids[0].to_string()), ""),
        (cancel("77".into()), ""),
        (vec![("chronos-deliver-at", (T0 + 20).to_string())], "held"),
    ];
    let base = world.produce(&batch).unwrap().base_offset.0;
    assert_eq!(world.pending(), 2);
    let mut world = world.restarted(T0 + 20);
    assert_eq!(world.pending(), 2);
    world.tick(T0 + 20);
    let values: Vec<_> = world
        .consume()
        .into_iter()
        .map(|f| (f.id, f.value))
        .collect();
    assert_eq!(
        values,
        [
            (-1, "before".into()),
            (ids[1], "v".into()),
            (base + 3, "held".into())
        ]
    );
}

/// Of several records with the same schedule key, only the last one stays held.
#[tokio::test]
async fn a_newer_record_with_a_schedule_key_replaces_the_held_one() {
    let mut world = World::new();
    let keyed = |key: &str, due: i64| {
        vec![
            ("chronos-deliver-at", due.to_string()),
            ("chronos-schedule-key", key.to_owned()),
        ]
    };
    let send = |world: &World, headers, value: &str| {
        let sent = world.produce(&[(headers, value)]).unwrap();
        sent.base_offset.0
    };
    let first = send(&world, keyed("a", T0 + 10), "a1");
    let other = send(&world, keyed("b", T0 + 10), "b1");
    send(&world, vec![], "plain");
    assert_eq!(world.pending(), 2);
    // The replaced record is not committed yet, committed, read after a restart, or in a checkpoint.
    send(&world, keyed("a", T0 + 40), "a2");
    assert_eq!(world.pending(), 2);
    world.tick(T0 + 10);
    let mut world = world.restarted(T0 + 11);
    send(&world, keyed("a", T0 + 30), "a3");
    assert_eq!(world.pending(), 1);
    world.tick(T0 + 12);
    world
        .partition
        .held()
        .checkpoint_timers(1, TimestampMs(T0 + 12))
        .unwrap();
    let mut world = world.restarted(T0 + 13);
    // A key may come twice in a batch, and a record may be due at once.
    let batch = [
        (keyed("a", T0 + 50), "a4"),
        (keyed("c", T0 + 50), "c1"),
        (keyed("a", T0 + 60), "a5"),
        (keyed("c", T0), "c now"),
    ];
    world.produce(&batch).unwrap();
    assert_eq!(world.pending(), 1);
    world.tick(T0 + 59);
    let late = world
        .partition
        .cancel(&[ScheduleId(first)], b"", world.now())
        .await;
    assert_eq!(late.unwrap(), [Outcome::NotFound]);
    world.tick(T0 + DAY);
    // A record that fired is not held any more, so a newer one does not replace it.
    send(&world, keyed("a", T0 + 2 * DAY), "a6");
    send(
        &world,
        vec![("chronos-schedule-key", "a".to_owned())],
        "a now",
    );
    world.tick(T0 + 3 * DAY);
    let got: Vec<_> = world.consume().into_iter().map(|f| f.value).collect();
    assert_eq!(got, ["plain", "b1", "c now", "a5", "a now"]);
    assert_eq!(world.fired_ids()[1], other);
    assert_eq!(world.pending(), 0);
}

/// After a power loss, the key index may have entries of records that the log lost. After a crash, it may lack the last entries.
#[tokio::test]
async fn entries_of_the_key_index_are_checked_against_the_log() {
    let world = World::new();
    let keyed = |key: &str| {
        vec![
            ("chronos-deliver-at", (T0 + 50).to_string()),
            ("chronos-schedule-key", key.to_owned()),
        ]
    };
    world.produce(&[(vec![], "plain")]).unwrap();
    let lost = world.disk.kill();
    world.produce(&[(keyed("k"), "lost")]).unwrap();
    let keys = Arc::clone(&world.keys);
    drop(world);
    // Another record gets the schedule id of the lost one.
    let world = World::open_with(lost, T0, &[], keys).unwrap();
    let id = world.produce(&[(keyed("other"), "kept")]).unwrap();
    assert_eq!(id.base_offset, Offset(1));
    world.produce(&[(keyed("k"), "new")]).unwrap();
    assert_eq!(world.pending(), 2);
    let disk = world.disk.kill();
    drop(world);
    // If the index is missing, its entries are read from the log again.
    let world = World::open(disk, T0, &[]).unwrap();
    world.produce(&[(keyed("k"), "newest")]).unwrap();
    assert_eq!(world.pending(), 2);
    let mut world = world.restarted(T0 + 50);
    world.tick(T0 + 50);
    let got: Vec<_> = world.consume().into_iter().map(|f| f.value).collect();
    assert_eq!(got, ["plain", "kept", "newest"]);
}

/// Half of the held records are cancelled. They are in memory or in timer files, and the node is restarted afterwards.
#[tokio::test]
async fn ten_thousand_cancels_then_the_rest_fires() {
    let mut world = World::new();
    for _ in 0..100 {
        world.hold_many(&[T0 + 10; 200]);
    }
    world.tick(T0);
    let even: Vec<_> = (0..20_000).step_by(2).map(ScheduleId).collect();
    let now = world.now();
    let outcomes = world.partition.cancel(&even, b"", now).await.unwrap();
    assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Done));
    assert_eq!(world.pending(), 10_000);
    let mut world = world.restarted(T0);
    assert_eq!(world.pending(), 10_000);
    world.tick(T0 + 10);
    let odd: Vec<i64> = (1..20_000).step_by(2).collect();
    assert_eq!(world.fired_ids(), odd);
}

#[tokio::test]
async fn a_key_from_before_a_time_is_found_until_it_is_replaced() {
    let mut world = World::new();
    let hold = |world: &World, key: &str| {
        let headers = vec![
            ("chronos-schedule-key", key.to_owned()),
            ("chronos-deliver-after", "1d".to_owned()),
        ];
        world.produce(&[(headers, "v")]).unwrap();
    };
    let grown = TimestampMs(T0 + HOUR);
    hold(&world, "b");
    world.tick(T0 + 2 * HOUR);
    hold(&world, "a");
    assert!(world.partition.holds_key_from_before(grown).unwrap());
    hold(&world, "b");
    assert!(!world.partition.holds_key_from_before(grown).unwrap());
}
