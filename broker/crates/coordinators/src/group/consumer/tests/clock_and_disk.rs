//! Tests groups whose clock is set back, or whose disk is full for a while.

use std::collections::BTreeMap;

use super::{
    Client, ConsumerHeartbeatRequest, G, REBALANCE_MS, SESSION_MS, SETTLED_MS, World, sizes,
};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

#[test]
fn a_member_that_leaves_while_the_disk_is_full_is_removed_later() {
    let mut world = World::new(&[("t", 2)]);
    let mut clients = [Client::new("a", &["t"]), Client::new("b", &["t"])];
    world.converge(&mut clients);
    assert_eq!(sizes(&clients), [1, 1]);
    world.is_disk_full = true;
    let _ = world.leave(&clients[1], -1);
    world.pass(5_000);
    world.is_disk_full = false;
    world.converge(&mut clients[..1]);
    assert_eq!(sizes(&clients[..1]), [2]);
}

#[test]
fn a_member_whose_revocation_was_not_written_loses_its_partitions_in_time() {
    let mut world = World::new(&[("t", 2)]);
    let (mut slow, mut new) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    world.beat(&mut slow).unwrap();
    world.pass(SETTLED_MS);
    world.beat(&mut new).unwrap();
    // The member has to revoke a partition; writing its confirmation fails.
    world.beat(&mut slow).unwrap();
    world.is_disk_full = true;
    world.beat(&mut slow.clone()).unwrap();
    world.is_disk_full = false;
    for _ in 0..8 {
        world.pass(10_000);
        let alive = ConsumerHeartbeatRequest {
            group: G.into(),
            member: slow.id.clone(),
            epoch: slow.epoch,
            rebalance_timeout_ms: -1,
            ..ConsumerHeartbeatRequest::default()
        };
        let _ = world.ask(alive);
        let _ = world.beat(&mut new);
    }
    assert_eq!(new.count(), 2);
}

#[test]
fn a_group_assigns_after_the_clock_was_set_back() {
    let mut world = World::new(&[("t", 2)]);
    let mut clients = [Client::new("a", &["t"]), Client::new("b", &["t"])];
    world.converge(&mut clients[..1]);
    world.now.wall.0 -= 2 * HOUR_MS;
    world.converge(&mut clients);
    assert_eq!(sizes(&clients), [1, 1]);
}

#[test]
fn a_regular_expression_finds_new_topics_after_the_clock_was_set_back() {
    let mut world = World::new(&[("t-1", 1)]);
    let mut epoch = 0;
    let mut beat = |world: &mut World| {
        let answer = world.ask(ConsumerHeartbeatRequest {
            group: G.into(),
            member: "a".into(),
            epoch,
            rebalance_timeout_ms: REBALANCE_MS,
            regex: Some("t-.*".into()),
            owned: Some(Vec::new()),
            ..ConsumerHeartbeatRequest::default()
        });
        world.pass(SETTLED_MS);
        let answer = answer.unwrap();
        epoch = answer.epoch;
        answer.assignment.as_ref().map_or(0, BTreeMap::len)
    };
    beat(&mut world);
    assert_eq!(beat(&mut world), 1);
    world.now.wall.0 -= 2 * HOUR_MS;
    world.create("t-2", 1);
    beat(&mut world);
    assert_eq!(beat(&mut world), 2);
}

#[test]
fn offsets_are_kept_from_when_the_last_member_left() {
    let mut world = World::new(&[("t", 1)]);
    let mut one = Client::new("a", &["t"]);
    world.beat(&mut one).unwrap();
    world.commit("a", one.epoch, 0).unwrap();
    let offset = |world: &World| world.shard.committed(G, "t", 0).map(|c| c.offset);
    // The group commits nothing for a month.
    for _ in 0..30 {
        world.now.wall.0 += DAY_MS;
        world.beat(&mut one).unwrap();
    }
    world.leave(&one, -1).unwrap();
    world.pass(SESSION_MS);
    world.expire_after(6 * DAY_MS, Some(0));
    assert_eq!(offset(&world), Some(5));
    // The log does not say when the last member left.
    let mut world = world.restarted();
    world.expire_after(6 * DAY_MS, Some(0));
    assert_eq!(offset(&world), Some(5));
    world.expire_after(2 * DAY_MS, Some(0));
    assert_eq!((offset(&world), world.state()), (None, "Dead"));
}
