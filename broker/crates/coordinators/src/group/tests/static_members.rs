//! Tests members that have an instance id.

use super::*;

#[test]
fn a_static_member_with_a_rebalance_timeout_of_zero_does_not_block_the_coordinator() {
    let mut world = World::new();
    let request = JoinRequest {
        rebalance_timeout_ms: 0,
        ..Client::fixed("a").asks(false)
    };
    let dynamic = JoinRequest {
        rebalance_timeout_ms: 0,
        ..Client::new().asks(false)
    };
    let mut answers = [request, dynamic].map(|request| {
        let decided = world.shard.join(&request, world.now);
        world.perform(decided)
    });
    // The dynamic member leaves after the first rebalance, and the static one does not join the second.
    let decided = world.shard.on_deadline(world.now).unwrap();
    world.perform(decided);
    let who = Identity {
        member: answers[1].try_recv().unwrap().member_id.to_string(),
        instance: None,
    };
    world.leave(who).unwrap();
    let deadlines = std::iter::from_fn(|| world.shard.on_deadline(world.now));
    assert!(deadlines.take(100).count() < 100);
    assert_eq!(world.state(), "PreparingRebalance");
    world.pass(i64::from(SESSION_MS) + 1);
    assert_eq!(world.state(), "Empty");
}

#[test]
fn a_static_member_comes_back_without_a_rebalance() {
    for can_skip in [false, true] {
        let mut world = World::new();
        let mut clients = vec![Client::fixed("a"), Client::fixed("b")];
        let generation = world.join_all(&mut clients);
        world.sync_all(&clients, generation);
        let old = clients[0].who.clone();
        let mut back = Client::fixed("a");
        back.can_skip = can_skip;
        let answer = world.join(&back).try_recv().unwrap();
        assert_eq!((answer.error_code, answer.generation_id), (0, generation));
        assert_ne!(answer.member_id.as_str(), old.member);
        assert_eq!(
            (answer.skip_assignment, answer.members.len()),
            (can_skip, if can_skip { 2 } else { 0 })
        );
        if !can_skip {
            assert_eq!(
                answer.leader.as_str(),
                old.member,
                "it must not think that it leads"
            );
        }
        assert_eq!(world.state(), "Stable");
        back.who.member = answer.member_id.to_string();
        let mut world = world.restarted();
        let assigned = world.sync(&back, generation, &[]).try_recv().unwrap();
        assert_eq!(
            (assigned.error_code, &assigned.assignment[..]),
            (0, &b"0"[..])
        );
        let fenced = Client {
            who: old,
            ..Client::default()
        };
        assert_eq!(
            world.heartbeat(&fenced, generation),
            Err(Kafka::FencedInstanceId)
        );
        // An administrator removes the other member by its instance id.
        let by_name = Identity {
            member: String::new(),
            instance: Some("b".into()),
        };
        assert_eq!(world.leave(by_name.clone()), Ok(()));
        assert_eq!(world.leave(by_name), Err(Kafka::UnknownMemberId));
    }
}
