//! Tests how held records delay the expiry of offsets. The retention is seven days.

use common::units::{DueTime, TopicId};

use super::*;
use crate::group::{DueTimes, LatestDueTime};

const DAY: i64 = 86_400_000;
const NOTHING_HELD: Option<i64> = Some(0);
const NO_ANSWER: Option<i64> = None;

impl World {
    /// Returns a group that has committed the offset 5, and whose member has left.
    fn left() -> Self {
        let mut world = Self::new();
        let (clients, generation) = world.stable(1);
        world.commit(&clients[0].who, generation, 5).unwrap();
        world.leave(clients[0].who.clone()).unwrap();
        world
    }

    /// Returns a group for which a consumer without a subscription has committed the offset 5.
    fn assigned() -> Self {
        let mut world = Self::new();
        world.commit(&Identity::default(), -1, 5).unwrap();
        world
    }

    fn in_days(&self, days: i64) -> i64 {
        self.now.wall.0 + days * DAY
    }

    /// Returns the answers for a topic with this due time, in which the group has read all records.
    fn answers(&self, due_ms: i64) -> DueTimes {
        let (id, due) = (TopicId::from_u128(1), DueTime(due_ms));
        DueTimes {
            paused_ms: 0,
            asked: self.now.wall,
            topics: [("t".to_owned(), LatestDueTime { id, due })].into(),
            unread: [].into(),
        }
    }

    fn commit_all(&mut self, topic: &str, partitions: i32) {
        let commits = (0..partitions).map(|partition| Commit {
            topic: topic.into(),
            topic_id: TopicId::from_u128(2),
            partition,
            offset: 9,
            leader_epoch: -1,
            metadata: String::new(),
        });
        let (commits, nobody): (Vec<_>, _) = (commits.collect(), Identity::default());
        let decided = self.shard.commit(G, &nobody, -1, (&commits, -1), self.now);
        self.perform(decided).unwrap();
    }
}

#[test]
fn the_retention_begins_when_the_records_are_due_that_were_held_when_the_group_stopped() {
    for mut world in [World::left(), World::assigned()] {
        let (due, held_later) = (world.in_days(30), Some(world.in_days(300)));
        world.expire_after(1, Some(due));
        let mut world = world.restarted();
        world.expire_after(37 * DAY - 2, held_later);
        assert_eq!(world.committed(), Some(5));
        world.expire_after(1, held_later);
        assert_eq!((world.committed(), world.state().as_str()), (None, "Dead"));
    }
}

#[test]
fn without_held_records_offsets_expire_as_in_kafka_and_nothing_else_is_written() {
    let mut world = World::left();
    let written = world.log.len();
    world.expire_after(1, NOTHING_HELD);
    assert_eq!(world.log.len(), written);
    world.expire_after(7 * DAY, NOTHING_HELD);
    assert_eq!(world.state(), "Dead");
}

#[test]
fn a_group_that_has_read_all_waits_for_records_that_are_held_after_it_has_left() {
    let mut world = World::left();
    world.expire_after(1, NOTHING_HELD);
    world.pass(100 * DAY);
    let decided = world.shard.expire(&world.answers(1), world.now);
    assert!(world.perform(decided));
    // The next leader of the topic began empty.
    let mut world = world.restarted();
    let decided = world.shard.expire(&world.answers(0), world.now);
    assert!(world.perform(decided));
    // The reminder is delivered, and the retention begins.
    world.expire_after(100 * DAY, Some(1));
    let mut world = world.restarted();
    world.expire_after(7 * DAY - 1, NO_ANSWER);
    assert_eq!(world.committed(), Some(5));
    world.expire_after(1, NO_ANSWER);
    assert_eq!(world.state(), "Dead");
}

#[test]
fn offsets_do_not_expire_while_a_leader_does_not_answer() {
    let mut world = World::left();
    world.expire_after(100 * DAY, NO_ANSWER);
    assert_eq!(world.committed(), Some(5));
    world.expire_after(1, NOTHING_HELD);
    assert_eq!(world.state(), "Dead");
}

#[test]
fn a_group_that_returns_without_a_commit_gets_a_new_due_time() {
    let mut world = World::left();
    world.expire_after(1, Some(world.in_days(1)));
    let (clients, _) = world.stable(1);
    world.leave(clients[0].who.clone()).unwrap();
    world.expire_after(1, Some(world.in_days(30)));
    let mut world = world.restarted();
    world.expire_after(36 * DAY, NOTHING_HELD);
    assert_eq!(world.committed(), Some(5));
}

#[test]
fn a_held_record_keeps_the_offsets_of_all_topics_of_the_group() {
    let mut world = World::left();
    // Their records need several batches.
    world.commit_all("reminders", 20_000);
    world.pass(1);
    let due = world.in_days(30);
    let latest_due = |topic: &str| Some(if topic == "reminders" { due } else { 0 });
    testing::expire(&mut world.shard, &mut world.log, world.now, latest_due);
    assert!(world.shard.positions_without_due_time().is_empty());
    world.expire_after(36 * DAY, NO_ANSWER);
    assert_eq!(world.committed(), Some(5));
    world.expire_after(DAY, NO_ANSWER);
    assert_eq!(world.state(), "Dead");
}

#[test]
fn an_answer_from_before_the_last_commit_is_not_kept() {
    let mut world = World::new();
    let mut early = world.answers(1);
    world.commit(&Identity::default(), -1, 5).unwrap();
    early.unread = world.shard.positions_without_due_time();
    let decided = world.shard.expire(&early, world.now);
    assert!(world.perform(decided));
    world.expire_after(1, Some(world.in_days(30)));
    world.expire_after(36 * DAY, NOTHING_HELD);
    assert_eq!(world.committed(), Some(5));
}
