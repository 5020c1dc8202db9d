//! Tests of records that are fired before they are due (ADR 12). The log acks only synced records, and the records are a burst, which is
//! fired 250 ms ahead.

use replication::takeover::FIRE_AHEAD_MS_MAX;

use super::*;
use crate::testing::*;

const DUE: i64 = T0 + 60_000;
const BURST: usize = 100;

/// Returns a partition whose burst was fired as early as possible, and is not visible yet.
fn with_a_burst_written() -> World {
    let disk = new_disk();
    let mut world = World::open(disk, T0, &[("flush.policy", "ack")]).unwrap();
    world.hold_many(&[DUE; BURST]);
    assert!(world.partition.log().sync());
    let held = world.partition.offsets().log_end;
    world.tick(DUE - FIRE_AHEAD_MS_MAX - 1);
    assert_eq!(world.partition.offsets().log_end, held, "too early");
    world.tick(DUE - FIRE_AHEAD_MS_MAX);
    assert!(world.partition.offsets().log_end > held);
    assert!(world.partition.log().sync());
    world
}

fn all() -> Vec<i64> {
    (0..).take(BURST).collect()
}

#[tokio::test]
async fn records_fired_ahead_are_visible_when_they_are_due() {
    let mut world = with_a_burst_written();
    world.tick(DUE - 1);
    assert!(world.consume().is_empty());
    assert_eq!(world.partition.offsets().visible_end, Offset(0));
    world.tick(DUE);
    assert_eq!(world.fired_ids(), all());
    assert_eq!(world.pending(), 0);
}

/// A burst is fired 250 ms ahead. A producer that sends only held records must not wait that long for each ack.
#[tokio::test]
async fn held_records_are_acked_when_durable_and_ordinary_ones_when_visible() {
    let mut world = with_a_burst_written();
    let later = vec![("chronos-deliver-at", (DUE + HOUR).to_string())];
    let held = world.produce(&[(later, "later")]).unwrap();
    let ordinary = world.produce(&[(Vec::new(), "now")]).unwrap();
    assert!(world.partition.log().sync());
    let p = Arc::clone(&world.partition);
    assert_eq!([held, ordinary].map(|a| p.may_answer(&a)), [true, false]);
    world.tick(DUE);
    assert!(p.may_answer(&ordinary));
}

/// The FIRE frame is in the log, so the cancel comes too late.
#[tokio::test]
async fn records_fired_ahead_cannot_be_cancelled() {
    let mut world = with_a_burst_written();
    let p = Arc::clone(&world.partition);
    let now = world.now();
    let ids = [ScheduleId(3)];
    let cancelling = tokio::spawn(async move { p.cancel(&ids, b"", now).await });
    tokio::task::yield_now().await;
    world.tick(DUE);
    let outcomes = cancelling.await.unwrap().unwrap();
    assert!(
        matches!(outcomes[..], [Outcome::AlreadyFired(_)]),
        "{outcomes:?}"
    );
    assert_eq!(world.fired_ids(), all());
}

/// The node crashes between the FIRE frame and the due time. After the restart, it serves no requests before the due time (`node.rs`).
#[tokio::test]
async fn a_crash_before_the_due_time_loses_and_doubles_nothing() {
    let world = with_a_burst_written();
    let latest = world.partition.log().latest_timestamp();
    assert_eq!(latest, DUE, "a start knows by it how long to wait");
    let mut world = world.restarted(DUE);
    world.tick(DUE + HOUR);
    assert_eq!(world.fired_ids(), all());
}

/// Ordinary records wait behind the FIRE frame, so it must not stay hidden for an hour.
#[tokio::test]
async fn a_clock_that_is_set_back_delays_a_burst_only_briefly() {
    let mut world = with_a_burst_written();
    let later = world.hold(DUE + 5_000);
    world.tick(DUE - HOUR);
    assert!(world.consume().is_empty());
    world.tick(DUE - HOUR + FIRE_AHEAD_MS_MAX);
    assert_eq!(world.fired_ids(), all());
    world.tick(DUE + 4_000);
    assert_eq!(world.fired_ids(), all());
    assert!(world.partition.log().sync());
    world.tick(DUE + 5_000);
    assert!(world.partition.log().sync());
    world.tick(DUE + 5_001);
    assert_eq!(world.consume().last().unwrap().id, later);
}

/// Whether a partition has ordinary records counts when the burst is fired, not when it was held.
#[tokio::test]
async fn a_burst_that_was_held_among_ordinary_records_fires_ahead() {
    let disk = new_disk();
    let mut world = World::open(disk, T0, &[("flush.policy", "ack")]).unwrap();
    world.produce(&[(Vec::new(), "plain")]).unwrap();
    world.hold_many(&[DUE; BURST]);
    assert!(world.partition.log().sync());
    world.tick(T0 + 1);
    let end = world.partition.offsets().log_end;
    world.clock.set(TimestampMs(DUE - FIRE_AHEAD_MS_MAX));
    world.fire_loop.turn();
    assert!(world.partition.offsets().log_end > end);
}

/// Records that are produced behind a FIRE frame become visible only with it, so they must not wait for long.
#[tokio::test]
async fn a_partition_with_ordinary_records_does_not_fire_a_burst_ahead() {
    let disk = new_disk();
    let mut world = World::open(disk, T0, &[("flush.policy", "ack")]).unwrap();
    world.hold_many(&[DUE; BURST]);
    assert!(world.partition.log().sync());
    world.clock.set(TimestampMs(DUE - FIRE_AHEAD_MS_MAX - 1));
    world.produce(&[(Vec::new(), "plain")]).unwrap();
    let end = world.partition.offsets().log_end;
    world.tick(DUE - 1);
    assert_eq!(world.partition.offsets().log_end, end);
    world.tick(DUE);
    assert!(world.partition.log().sync());
    assert_eq!(world.consume().len(), 1 + BURST);
}
