//! Tests the members of a share group with a simulated clock and log.

use super::*;
use crate::group::consumer::tests::World;

/// Sends a heartbeat for the topic `t`. Returns the member's epoch, and its partitions if it gets them.
fn beat(world: &mut World, member: &str, epoch: i32) -> (i32, Option<Vec<i32>>) {
    let request = ShareHeartbeat {
        group: "g".into(),
        member: member.into(),
        epoch,
        topics: (epoch == 0).then(|| ["t".into()].into()),
        ..ShareHeartbeat::default()
    };
    let decided = world.shard.share_heartbeat(&request, world.now).into();
    let response = world.perform(decided).unwrap();
    let topics = response.assignment.map(IntoIterator::into_iter);
    (
        response.epoch,
        topics.map(|topics| topics.flat_map(|(_, all)| all).collect()),
    )
}

#[test]
fn each_partition_has_a_member_at_all_times_and_the_shares_become_equal() {
    let mut world = World::new(&[("t", 6)]);
    let mut members = BTreeMap::new();
    for new in ["e", "a", "h", "c", "b", "g", "d", "f"] {
        members.insert(new, Vec::new());
        let ids: Vec<_> = members.keys().copied().collect();
        for id in ids.repeat(3) {
            members.insert(id, beat(&mut world, id, 0).1.unwrap());
            assert_eq!(members.values().flatten().collect::<BTreeSet<_>>().len(), 6);
        }
        let fair = (6 / ids.len()).max(1)..=6usize.div_ceil(ids.len());
        assert!(
            members.values().all(|own| fair.contains(&own.len())),
            "{members:?}"
        );
    }
}

#[test]
fn a_member_that_misses_responses_gets_its_assignment_again() {
    let mut world = World::new(&[]);
    let (first, _) = beat(&mut world, "a", 0);
    assert_eq!(beat(&mut world, "a", first), (first, None));
    world.create("t", 1);
    for other in ["b", "c", "d"] {
        assert_eq!(beat(&mut world, "a", first).1, Some(vec![0]));
        beat(&mut world, other, 0);
    }
}

#[test]
fn members_survive_a_restart_until_their_sessions_end() {
    let mut world = World::new(&[("t", 2)]);
    beat(&mut world, "a", 0);
    let (epoch, _) = beat(&mut world, "b", 0);
    let before = world.shard.share_describe("g");
    let mut world = world.restarted();
    assert_eq!(world.shard.share_describe("g"), before);
    world.pass(44_000);
    assert_eq!(beat(&mut world, "b", epoch), (epoch, None));
    world.pass(1_000);
    assert_eq!(beat(&mut world, "b", epoch).1, Some(vec![0, 1]));
}
