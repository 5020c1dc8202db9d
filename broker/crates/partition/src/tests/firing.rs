//! Tests the delivery of held records while leaders change and replicas are late.

use super::*;

/// Returns a partition with a held record whose copy forward is not committed, the record's id and the offset of the copy.
fn with_uncommitted_copy(due: i64) -> (World, ScheduleId, Offset) {
    let mut world = World::open(new_disk(), T0, &SMALL_SEGMENTS).unwrap();
    world.partition.begin_epoch(FIRST).unwrap();
    let id = ScheduleId(world.hold(due));
    let large = "x".repeat(1_500);
    world.produce(&[(vec![], large.as_str())]).unwrap();
    replicate(&world, FIRST);
    world.tick(T0 + HOUR);
    let copy = world.partition.offsets().log_end;
    world
        .partition
        .retain_or_copy_forward(world.now(), None)
        .unwrap();
    (world, id, copy)
}

/// The open transaction makes a start read frames again that the checkpoint has. The high watermark is not stored that often.
#[tokio::test]
async fn a_record_is_delivered_once_if_a_kill_leaves_the_checkpoint_above_the_high_watermark() {
    let mut world = leading();
    let later = vec![("chronos-deliver-at", (T0 + HOUR).to_string())];
    world.produce_in_transaction(1, 0, &[(later, "v")]).unwrap();
    let id = world.hold(T0 + 10);
    replicate(&world, FIRST);
    world.tick(T0);
    let checkpoint = world.partition.offsets().log_end;
    let written = world.partition.held().checkpoint_timers(1, world.now());
    assert!(written.unwrap());
    world.end(1, MarkerKind::Commit);
    world.tick(T0 + 10);
    replicate(&world, FIRST);
    assert_eq!(world.delivered_ids(), [id]);

    world.disk = world.disk.kill();
    let (topic, config) = (world.partition.key.topic, world.partition.config());
    let options = log_options(&world.disk, topic, T0, &config);
    let (log, _) = Log::open_replica(options, Offset(0)).unwrap();
    take_over(&mut world, &log, SECOND);
    assert!(log.offsets().high_watermark < checkpoint);
    for _ in 0..2 {
        replicate(&world, SECOND);
        world.tick(T0 + 20);
    }
    assert_eq!(world.delivered_ids(), [id]);
}

#[tokio::test]
async fn a_record_keeps_its_schedule_key_when_its_fire_frame_is_truncated() {
    let mut world = leading();
    let keyed = |due: i64| {
        let key = ("chronos-schedule-key", "k".to_owned());
        [(vec![("chronos-deliver-at", due.to_string()), key], "v")]
    };
    world.produce(&keyed(T0 + 10)).unwrap();
    replicate(&world, FIRST);
    world.tick(T0);
    let written = world.partition.held().checkpoint_timers(1, world.now());
    assert!(written.unwrap());
    let end = world.partition.offsets().log_end;
    world.tick(T0 + 10);
    assert!(world.partition.offsets().log_end > end);

    let log = world.partition.step_down(SECOND).unwrap();
    log.truncate(end, T0).unwrap();
    take_over(&mut world, &log, THIRD);
    world.produce(&keyed(T0 + HOUR)).unwrap();
    assert_eq!(world.pending(), 1);
}

/// The loop still waits to try the partition of the first epoch again when this node leads in the third.
#[tokio::test(start_paused = true)]
async fn a_retry_of_an_earlier_epoch_does_not_stop_deliveries() {
    let mut world = leading();
    let id = world.hold(T0 + 10);
    replicate(&world, FIRST);
    world.disk.set_capacity(Some(world.disk.used_bytes()));
    world.tick(T0 + 10);
    assert!(world.delivered_ids().is_empty());
    world.disk.set_capacity(None);
    let log = world.partition.step_down(SECOND).unwrap();
    take_over(&mut world, &log, THIRD);
    world.tick(T0 + 10);
    // Nothing but the events of the loop follows.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    world.fire_loop.turn();
    replicate(&world, THIRD);
    assert_eq!(world.delivered_ids(), [id]);
}

/// The next leader reads the place of the copy from the log, and lets all replicas delete the first HOLD.
#[tokio::test]
async fn a_record_that_is_rescheduled_before_its_copy_is_committed_gets_the_place_of_the_copy() {
    let (mut world, id, copy) = with_uncommitted_copy(T0 + 9 * HOUR);
    let partition = Arc::clone(&world.partition);
    assert!(partition.held().lock().uncommitted_copies_end().is_some());

    let request = ChangeRequest {
        change: Change::MoveTo(DueTime(T0 + 2 * HOUR)),
        expected: None,
        request_id: b"",
    };
    let records = partition.held().due_times(&[id]).unwrap();
    let change = PreparedChange::new(request, &records);
    partition.change(&change, 0, world.now()).unwrap();
    replicate(&world, FIRST);
    world.tick(T0 + HOUR);
    let timer = partition.held().locate(id, None).unwrap().unwrap();
    assert_eq!(timer.place.hold, copy);
    world.tick(T0 + 2 * HOUR);
    replicate(&world, FIRST);
    assert_eq!(world.delivered_ids(), [id.0]);
    assert_eq!(world.pending(), 0);
}

/// After a kill, acked records can lie above the high watermark.
#[tokio::test]
async fn a_new_leader_delivers_overdue_records_in_the_order_of_their_due_times() {
    let mut world = leading();
    let second = world.hold(T0 + 20);
    replicate(&world, FIRST);
    let first = world.hold(T0 + 10);
    let log = world.partition.step_down(SECOND).unwrap();
    take_over(&mut world, &log, THIRD);
    for _ in 0..2 {
        world.tick(T0 + 30);
        replicate(&world, THIRD);
    }
    assert_eq!(world.delivered_ids(), [first, second]);
}

#[tokio::test(start_paused = true)]
async fn records_stay_held_while_too_few_replicas_are_alive() {
    let mut world = leading();
    let id = world.hold(T0 + 10);
    replicate(&world, FIRST);
    world.partition.set_enough_replicas(false);
    world.tick(T0 + 10);
    assert_eq!(held(&world), [id]);
    world.partition.set_enough_replicas(true);
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    world.fire_loop.turn();
    replicate(&world, FIRST);
    assert_eq!(world.delivered_ids(), [id]);
}

/// Without a majority, no node is fenced, so the replicas still count as alive.
#[tokio::test(start_paused = true)]
async fn records_stay_held_while_the_node_has_no_lease() {
    let mut world = leading();
    let id = world.hold(T0 + 10);
    replicate(&world, FIRST);
    let now = tokio::time::Instant::now();
    world.fire.lease().set_end(Some(now));
    world.tick(T0 + 10);
    assert_eq!(held(&world), [id]);
    world.fire.lease().set_end(None);
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    world.fire_loop.turn();
    replicate(&world, FIRST);
    assert_eq!(world.delivered_ids(), [id]);
}

/// The copy is committed while the record is in hand, or after that.
#[tokio::test]
async fn a_record_that_the_fire_loop_does_not_fire_gets_the_place_of_its_copy() {
    let cases = ["put back", "unreadable", "fired"].map(|end| [(end, true), (end, false)]);
    for (end, commits_in_hand) in cases.into_iter().flatten() {
        let due = T0 + 9 * HOUR;
        let (world, id, copy) = with_uncommitted_copy(due);
        let partition = &world.partition;

        let held = partition.held();
        let taken = held.pop_due(TimestampMs(due), 1).unwrap()[0];
        assert!(taken.place.hold < copy);
        replicate(&world, FIRST);
        if commits_in_hand {
            held.promote_committed(world.now()).unwrap();
        }
        if end == "unreadable" {
            held.set_aside(taken);
        }
        let fired = (end == "fired").then_some(taken.key);
        held.empty_hand(fired.as_slice());
        held.promote_committed(world.now()).unwrap();
        let timer = held.locate(id, Some(DueTime(due))).unwrap();
        let expected = fired.is_none().then_some(copy);
        assert_eq!(timer.map(|timer| timer.place.hold), expected, "{end}");
        assert_eq!(world.pending(), usize::from(fired.is_none()), "{end}");
    }
}

/// Records stay held while another node leads. The loops do not try again and again to fire them.
#[tokio::test]
async fn a_deposed_leader_fires_nothing() {
    for closes in [true, false] {
        let mut world = leading();
        world.hold(T0 + HOUR);
        replicate(&world, FIRST);
        let log = Arc::clone(world.partition.log());
        if closes {
            world.partition.step_down(SECOND).unwrap();
        } else {
            log.begin_epoch(SECOND, Role::Follower).unwrap();
        }
        let end = log.offsets().log_end;
        world.tick(T0 + 2 * HOUR);
        assert_eq!(log.offsets().log_end, end);
    }
}

/// Each upsert replaces the held record before its commit. The next leader lacks the second upsert and the occurrence behind it.
#[tokio::test]
async fn an_occurrence_fires_once_although_its_upsert_is_not_committed() {
    for is_truncated in [false, true] {
        let mut world = leading();
        let headers = vec![
            ("chronos-repeat", "@every 1s".to_owned()),
            ("chronos-schedule-key", "k".to_owned()),
        ];
        world.produce(&[(headers.clone(), "old")]).unwrap();
        replicate(&world, FIRST);
        world.tick(T0);
        let committed = world.partition.offsets().log_end;
        world.produce(&[(headers, "new")]).unwrap();
        let upserted = world.partition.offsets().log_end;
        world.tick(T0 + 1_000);
        assert!(world.partition.offsets().log_end > upserted);
        assert!(world.delivered_ids().is_empty());

        let log = world.partition.step_down(SECOND).unwrap();
        if is_truncated {
            log.truncate(committed, T0).unwrap();
        }
        take_over(&mut world, &log, THIRD);
        for _ in 0..2 {
            world.tick(T0 + 1_000);
            replicate(&world, THIRD);
        }
        let fired = world.consume().into_iter().filter(|fired| fired.id >= 0);
        let values: Vec<_> = fired.map(|fired| fired.value).collect();
        assert_eq!(
            values,
            [if is_truncated { "old" } else { "new" }.as_bytes()]
        );
        assert_eq!(world.pending(), 1);
    }
}
