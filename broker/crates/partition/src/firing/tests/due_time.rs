//! No FIRE frame is appended before its due time (ADR 12). The log acks only synced records.

use crate::testing::*;

const DUE: i64 = T0 + 60_000;
const BURST: usize = 100;

/// Returns a partition one millisecond before its burst.
fn before_a_burst() -> World {
    let mut world = World::open(new_disk(), T0, &[("flush.policy", "ack")]).unwrap();
    world.hold_many(&[DUE; BURST]);
    assert!(world.partition.log().sync());
    let held = world.partition.offsets().log_end;
    for early in [250, 100, 1] {
        world.tick(DUE - early);
        assert_eq!(world.partition.offsets().log_end, held, "{early} ms early");
    }
    world
}

fn deliver(world: &mut World) -> Vec<i64> {
    world.tick(DUE);
    assert!(world.partition.log().sync());
    world.fired_ids()
}

#[tokio::test]
async fn a_cancel_in_the_last_millisecond_wins() {
    let mut world = before_a_burst();
    let cancel = vec![("chronos-cancel", "3".to_owned())];
    world.produce(&[(cancel, "")]).unwrap();
    let others: Vec<_> = (0..).take(BURST).filter(|id| *id != 3).collect();
    assert_eq!(deliver(&mut world), others);
}

#[tokio::test]
async fn an_ordinary_record_does_not_wait_for_a_burst() {
    let world = before_a_burst();
    let ordinary = world.produce(&[(Vec::new(), "now")]).unwrap();
    assert!(world.partition.log().sync());
    assert!(world.partition.may_answer(&ordinary));
    assert_eq!(world.consume().len(), 1);
}

#[tokio::test]
async fn a_clock_that_is_set_back_at_the_last_moment_delays_the_burst() {
    let mut world = before_a_burst();
    world.tick(DUE - HOUR);
    world.tick(DUE - HOUR + 1_000);
    assert!(world.partition.log().sync());
    assert!(world.consume().is_empty());
    assert_eq!(deliver(&mut world).len(), BURST);
}
