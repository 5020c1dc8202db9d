//! Tests of the schedule ids that duplicates get.

use storage::log::Origin;

use super::{
    copied_forward::{retain, world},
    ended::{new_replica, remembered},
    *,
};
use crate::held::{
    accept::accept,
    redirect_record::{Original, Redirect},
};

/// Appends a redirect, and returns its id.
fn redirect(world: &World, original: i64, due: i64) -> i64 {
    // Like a duplicate, this record takes an offset, and stores nothing.
    let nothing = (vec![("chronos-cancel", "999999".to_owned())], "");
    let mut accepted = accept(world.check((0, -1, -1), &[nothing]).unwrap());
    accepted.redirects.push(Redirect {
        offset_delta: 0,
        original: Original::Earlier(ScheduleId(original)),
        due: DueTime(due),
    });
    let appended =
        (world.partition).append(accepted, Origin::Client { guard: None }, None, world.now());
    appended.unwrap().base_offset.0
}

#[tokio::test]
async fn a_redirect_cancels_its_original_after_its_segment_is_deleted() {
    let mut world = world();
    let due = T0 + 9 * DAY;
    let [kept, original] = [world.hold(due), world.hold(due)];
    let id = redirect(&world, original, due);
    for day in 1..4 {
        world.produce(&[(vec![], &"x".repeat(16_000))]).unwrap();
        world.tick(T0 + day * DAY);
        retain(&world, T0 + day * DAY);
    }
    assert!(world.partition.offsets().log_start.0 > id);
    let mut world = new_replica(world, T0 + 4 * DAY);
    let found = world.partition.held().find(ScheduleId(id)).unwrap();
    assert_eq!((found.unwrap().id.0, world.pending()), (original, 2));
    world
        .produce(&[(vec![("chronos-cancel", id.to_string())], "")])
        .unwrap();
    world.tick(due);
    assert_eq!(world.delivered_ids(), [kept]);
}

#[tokio::test]
async fn a_redirect_is_dropped_when_its_original_is_gone() {
    let mut world = World::new();
    let original = world.hold(T0 + 2 * HOUR);
    // The original was due then, and has been rescheduled.
    redirect(&world, original, T0 + HOUR);
    for (now, expected) in [(T0, 1), (T0 + HOUR + 1, 1), (T0 + 2 * HOUR, 0)] {
        world.tick(now);
        world.partition.forget_redirects(world.now()).unwrap();
        assert_eq!(remembered(&world), expected);
    }
    assert_eq!(world.delivered_ids(), [original]);
}

#[tokio::test]
async fn of_too_many_redirects_the_first_and_the_last_of_each_original_stay() {
    let mut world = World::new();
    let due = T0 + DAY;
    let originals = [world.hold(due), world.hold(due)];
    let ids: Vec<_> = (0..8)
        .map(|n| redirect(&world, originals[n % 2], due))
        .collect();
    world.tick(T0);
    let valid = |max| -> Vec<_> {
        world
            .partition
            .forget_redirects_beyond(max, world.now())
            .unwrap();
        let is_valid = |id: &i64| {
            world
                .partition
                .held()
                .find(ScheduleId(*id))
                .unwrap()
                .is_some()
        };
        ids.iter().copied().filter(is_valid).collect()
    };
    assert_eq!(valid(8), ids);
    assert_eq!(valid(7), [0, 1, 6, 7].map(|n| ids[n]));
}
