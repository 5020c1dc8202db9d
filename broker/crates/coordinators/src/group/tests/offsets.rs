//! Tests how the offsets of a group are committed, expire, and are deleted with it.

use super::*;

#[test]
fn commits_need_the_current_generation() {
    let mut world = World::new();
    let (clients, generation) = world.stable(1);
    let nobody = Identity::default();
    assert_eq!(world.commit(&clients[0].who, generation, 5), Ok(()));
    assert_eq!(
        world.commit(&clients[0].who, generation - 1, 6),
        Err(Kafka::IllegalGeneration)
    );
    assert_eq!(world.commit(&nobody, -1, 7), Err(Kafka::UnknownMemberId));
    assert_eq!(world.committed(), Some(5));
    let mut world = world.restarted();
    assert_eq!(
        (world.committed(), world.state().as_str()),
        (Some(5), "Stable")
    );
    assert_eq!(world.heartbeat(&clients[0], generation), Ok(()));
    world.leave(clients[0].who.clone()).unwrap();
    assert_eq!(world.commit(&nobody, -1, 7), Ok(()));
    assert_eq!(world.restarted().committed(), Some(7));
}

#[test]
fn offsets_of_unused_groups_expire() {
    let day = 86_400_000;
    let mut world = World::new();
    let (clients, generation) = world.stable(1);
    world.commit(&clients[0].who, generation, 5).unwrap();
    // Offsets of a group with members never expire.
    for _ in 0..30 {
        world.now.wall.0 += day;
        world.heartbeat(&clients[0], generation).unwrap();
    }
    world.expire_after(600_000, Some(0));
    assert_eq!(world.state(), "Empty", "its session ended");
    assert_eq!(world.committed(), Some(5));
    world.expire_after(6 * day, Some(0));
    assert_eq!(world.committed(), Some(5));
    world.expire_after(2 * day, Some(0));
    assert_eq!((world.committed(), world.state().as_str()), (None, "Dead"));
    assert_eq!(world.restarted().state(), "Dead");
}

#[test]
fn only_an_empty_group_is_deleted() {
    let mut world = World::new();
    let (clients, generation) = world.stable(1);
    world.commit(&clients[0].who, generation, 5).unwrap();
    let decided = world.shard.delete(G);
    assert_eq!(world.perform(decided), Err(Kafka::NonEmptyGroup));
    world.leave(clients[0].who.clone()).unwrap();
    let decided = world.shard.delete(G);
    assert_eq!(world.perform(decided), Ok(()));
    let decided = world.shard.delete(G);
    assert_eq!(world.perform(decided), Err(Kafka::GroupIdNotFound));
    let world = world.restarted();
    assert_eq!((world.committed(), world.state().as_str()), (None, "Dead"));
}
