//! A task that needs records which the fire loop has in hand waits until the loop has fired them or put them back.

use tokio::task::{spawn_blocking, yield_now};

use super::*;
use crate::testing::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_tasks_go_on_when_the_hand_is_emptied() {
    let mut world = World::new();
    let id = ScheduleId(world.hold(T0 + 10));
    world.tick(T0);
    let now = TimestampMs(T0 + 10);
    let partition = || Arc::clone(&world.partition);
    for _ in 0..200 {
        let due = world.partition.held().pop_due(now, 9).unwrap();
        assert_eq!(due.len(), 1);
        let p = partition();
        let listed = spawn_blocking(move || p.held().list(TimerKey::FIRST, DueTime(i64::MAX), 9));
        let p = partition();
        let written = spawn_blocking(move || p.held().checkpoint_when_emptied(now));
        let p = partition();
        let moved = tokio::spawn(async move {
            let asked = ChangeRequest {
                change: Change::MoveTo(DueTime(T0 + 10)),
                expected: None,
                request_id: b"",
            };
            p.reschedule(id, asked, now).await
        });
        yield_now().await;
        world.partition.held().empty_hand(&[]);
        assert_eq!(listed.await.unwrap().unwrap().len(), 1);
        written.await.unwrap().unwrap();
        assert_eq!(moved.await.unwrap().unwrap(), Outcome::Done);
    }
}
