use super::*;
use crate::fetch::tests::fetch;
use crate::partition::tests::nodes;

const LAG_MS_MAX: Millis = 10_000;
const LOG: LeaderLog = LeaderLog {
    log_start: 0,
    log_end: 200,
    epoch_start: Some(0),
    high_watermark: 100,
};

fn fetch_of(node: NodeId, acked_end: Offset) -> FetchRequest {
    FetchRequest {
        node,
        broker_epoch: 100 + i64::from(node.0),
        ..fetch(acked_end)
    }
}

/// Returns the view of leader 1 with replicas 1, 2 and 3, of which `isr` are in sync.
fn leader(isr: &[NodeId], min_isr: usize) -> InSyncReplicas {
    let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], min_isr);
    partition.isr = isr.to_vec();
    InSyncReplicas::new(NodeId(1), &partition, LAG_MS_MAX, 0)
}

fn members(proposal: Option<&IsrProposal>) -> Vec<NodeId> {
    let isr = proposal.map_or_default(|p| p.isr.clone());
    isr.iter().map(|(node, _)| *node).collect()
}

#[test]
fn committed_is_what_every_member_has_synced() {
    let mut replicas = leader(&[NodeId(1), NodeId(2), NodeId(3)], 2);
    replicas.fetched(&fetch_of(NodeId(2), 110), 120, 1);
    assert_eq!(replicas.commit_limit(), 0, "3 has not fetched yet");
    let mut appended_more = fetch_of(NodeId(3), 105);
    appended_more.offset = 120;
    replicas.fetched(&appended_more, 120, 1);
    assert_eq!(replicas.commit_limit(), 105);
}

/// An acked record was lost while the ISR changed.
#[test]
fn a_proposed_member_counts_before_the_controller_answers() {
    let mut replicas = leader(&[NodeId(1)], 1);
    replicas.fetched(&fetch_of(NodeId(2), 100), 100, 1);
    assert_eq!(replicas.commit_limit(), Offset::MAX);
    assert_eq!(
        members(replicas.propose(&nodes(3, &[]), LOG, 1)),
        [NodeId(1), NodeId(2)]
    );
    assert_eq!(replicas.commit_limit(), 100);
}

/// The other way round: a member that is to leave counts until the controller has agreed.
#[test]
fn a_leaving_member_counts_until_the_controller_agrees() {
    let mut replicas = leader(&[NodeId(1), NodeId(2), NodeId(3)], 2);
    let late = LAG_MS_MAX + 1;
    replicas.fetched(&fetch_of(NodeId(2), 110), 110, late);
    replicas.fetched(&fetch_of(NodeId(3), 90), 110, late);
    assert_eq!(
        members(replicas.propose(&nodes(3, &[]), LOG, late)),
        [NodeId(1), NodeId(2)]
    );
    assert_eq!(replicas.commit_limit(), 90);
    let mut agreed = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
    (agreed.isr, agreed.partition_epoch) = (vec![NodeId(1), NodeId(2)], 1);
    replicas.update(&agreed);
    assert_eq!(replicas.commit_limit(), 110);
}

#[test]
fn a_refused_member_counts_until_no_copy_of_the_proposal_can_be_accepted() {
    let mut replicas = leader(&[NodeId(1)], 1);
    replicas.fetched(&fetch_of(NodeId(2), 100), 100, 1);
    let proposal = replicas.propose(&nodes(3, &[]), LOG, 1).unwrap().clone();
    replicas.refused(&proposal, IsrRefusal::IneligibleReplica, &nodes(3, &[]));
    assert_eq!(members(replicas.proposed()), [NodeId(1)]);
    assert_eq!(replicas.commit_limit(), 100);
}

#[test]
fn commits_wait_for_a_replica_that_is_about_to_join_but_not_for_long() {
    let (mut replicas, nodes) = (leader(&[NodeId(1)], 1), nodes(3, &[]));
    replicas.fetched(&fetch_of(NodeId(2), 50), 90, 0);
    assert!(!replicas.wants_change(&nodes, LOG, 0));
    // The replica has all that the leader had at its last fetch, but more is committed by now.
    replicas.fetched(&fetch_of(NodeId(2), 90), 100, 20);
    assert!(replicas.wants_change(&nodes, LOG, 20));
    assert_eq!(replicas.propose(&nodes, LOG, 20), None);
    assert_eq!(replicas.commit_limit(), 90);

    let (mut with_silent, late) = (replicas.clone(), LAG_MS_MAX / JOINING_LAG_PART + 1);
    assert!(with_silent.wants_change(&nodes, LOG, late));
    assert_eq!(with_silent.propose(&nodes, LOG, late), None);
    assert_eq!(with_silent.commit_limit(), Offset::MAX);

    replicas.fetched(&fetch_of(NodeId(2), 100), 110, 40);
    assert_eq!(
        members(replicas.propose(&nodes, LOG, 40)),
        [NodeId(1), NodeId(2)]
    );
}

#[test]
fn another_member_is_needed_if_one_lags_and_cannot_leave() {
    let needs_member = |isr: &[NodeId], now| {
        let mut replicas = leader(isr, 2);
        replicas.fetched(&fetch_of(NodeId(3), LOG.log_end), LOG.log_end, now);
        replicas.needs_member(&nodes(3, &[]), LOG, now)
    };
    assert!(!needs_member(&[NodeId(1), NodeId(2)], LAG_MS_MAX));
    assert!(needs_member(&[NodeId(1), NodeId(2)], LAG_MS_MAX + 1));
    assert!(!needs_member(
        &[NodeId(1), NodeId(2), NodeId(3)],
        LAG_MS_MAX + 1
    ));
}

/// KAFKA-7128: acked to 110, B knows high watermark 100, A dies, B leads, C joins at 100, B dies: ten acked records are gone.
#[test]
fn a_replica_joins_only_at_the_log_end_of_the_takeover() {
    let mut replicas = leader(&[NodeId(1)], 1);
    let log = LeaderLog {
        epoch_start: Some(110),
        ..LOG
    };
    replicas.fetched(&fetch_of(NodeId(3), 100), 110, 1);
    assert_eq!(replicas.propose(&nodes(3, &[]), log, 1), None);
    replicas.fetched(&fetch_of(NodeId(3), 110), 110, 2);
    assert_eq!(
        members(replicas.propose(&nodes(3, &[]), log, 2)),
        [NodeId(1), NodeId(3)]
    );
}

/// KIP-903: a replica that restarted with an emptied disk joined by its old position.
#[test]
fn a_restarted_replica_does_not_join_by_an_earlier_fetch() {
    let mut replicas = leader(&[NodeId(1)], 1);
    replicas.fetched(&fetch_of(NodeId(2), 100), 100, 1);
    let mut restarted = nodes(3, &[]);
    restarted.get_mut(&NodeId(2)).unwrap().broker_epoch = 200;
    assert_eq!(replicas.propose(&restarted, LOG, 1), None);
    let mut first = fetch_of(NodeId(2), 30);
    first.broker_epoch = 200;
    replicas.fetched(&first, 100, 2);
    assert_eq!(replicas.propose(&restarted, LOG, 2), None);
}

#[test]
fn a_fenced_replica_does_not_join() {
    let mut replicas = leader(&[NodeId(1)], 1);
    replicas.fetched(&fetch_of(NodeId(2), 100), 100, 1);
    assert_eq!(replicas.propose(&nodes(3, &[NodeId(2)]), LOG, 1), None);
}

#[test]
fn a_dead_member_is_replaced_but_the_minimum_stays() {
    let mut replicas = leader(&[NodeId(1), NodeId(2)], 2);
    assert_eq!(replicas.propose(&nodes(3, &[NodeId(2)]), LOG, 1), None);
    replicas.fetched(&fetch_of(NodeId(3), 100), 100, 1);
    assert_eq!(
        members(replicas.propose(&nodes(3, &[NodeId(2)]), LOG, 1)),
        [NodeId(1), NodeId(3)]
    );
}

#[test]
fn below_the_minimum_the_high_watermark_stands_still() {
    assert_eq!(leader(&[NodeId(1)], 2).commit_limit(), 0);
    assert_eq!(leader(&[NodeId(1)], 1).commit_limit(), Offset::MAX);
}

/// KAFKA-4485: under steady small writes the offsets of a healthy follower never match.
#[test]
fn a_follower_that_is_one_fetch_behind_stays_in_sync() {
    let mut replicas = leader(&[NodeId(1), NodeId(2), NodeId(3)], 2);
    for round in 1..30 {
        let (end, now) = (round * 10, round * 1_000);
        replicas.fetched(&fetch_of(NodeId(2), end - 10), end, now);
        replicas.fetched(&fetch_of(NodeId(3), end - 10), end, now);
        assert_eq!(replicas.propose(&nodes(3, &[]), LOG, now), None);
    }
}

#[test]
fn the_idle_time_before_an_append_is_no_lag() {
    let mut replicas = leader(&[NodeId(1), NodeId(2), NodeId(3)], 1);
    replicas.fetched(&fetch_of(NodeId(2), 100), 100, 0);
    replicas.fetched(&fetch_of(NodeId(3), 90), 100, 0);
    let appended_at = 2 * LAG_MS_MAX;
    replicas.waited_at_end(NodeId(2), 100, appended_at);
    replicas.waited_at_end(NodeId(3), 100, appended_at);
    let isr_at = |now| members(replicas.clone().propose(&nodes(3, &[]), LOG, now));
    assert_eq!(isr_at(appended_at + LAG_MS_MAX), [NodeId(1), NodeId(2)]);
    assert_eq!(isr_at(appended_at + LAG_MS_MAX + 1), [NodeId(1)]);
}

/// Each sync takes as long as three fetches.
#[test]
fn a_follower_with_slow_syncs_stays_in_sync() {
    let mut replicas = leader(&[NodeId(1), NodeId(2)], 1);
    for round in 3..300 {
        let (end, now) = (round * 10, round * 100);
        let mut fetch = fetch_of(NodeId(2), end - 30);
        fetch.offset = end - 10;
        replicas.fetched(&fetch, end, now);
        let log = LeaderLog {
            log_end: end,
            ..LOG
        };
        assert_eq!(replicas.propose(&nodes(3, &[]), log, now), None, "{now} ms");
    }
}

#[test]
fn a_replica_joins_only_when_it_has_deleted_what_the_leader_has() {
    let log = LeaderLog {
        log_start: 8,
        ..LOG
    };
    for (offset, joins) in [(7, false), (8, true)] {
        let mut replicas = leader(&[NodeId(1)], 1);
        replicas.fetched(&fetch_of(NodeId(2), 100), 100, 1);
        replicas.report_start(NodeId(2), offset);
        assert_eq!(replicas.propose(&nodes(3, &[]), log, 1).is_some(), joins);
        // A deletion waits for a proposed member, too.
        let deleted_to = if joins { offset } else { Offset::MAX };
        assert_eq!(replicas.deleted_to(), deleted_to);
    }
}

#[test]
fn a_replica_that_starts_anew_has_nothing() {
    let mut replicas = leader(&[NodeId(1), NodeId(3)], 1);
    replicas.fetched(&fetch_of(NodeId(3), 100), 100, 1);
    replicas.fetched(&fetch_of(NodeId(2), 50), 100, 1);
    replicas.fetched(&fetch_of(NodeId(2), 0), 100, 2);
    assert_eq!(replicas.replicated_to(), 0);
}

#[test]
fn a_response_that_appends_nothing_needs_one_more_fetch_of_each_member() {
    let mut replicas = leader(&[NodeId(1), NodeId(2), NodeId(3)], 2);
    let confirmed = |node, confirmed| FetchRequest {
        confirmed,
        ..fetch_of(node, 100)
    };
    replicas.fetched(&confirmed(NodeId(2), 7), 100, 1);
    assert_eq!(replicas.confirmed(), 0);
    replicas.fetched(&confirmed(NodeId(3), 5), 100, 1);
    assert_eq!(replicas.confirmed(), 5);
}

#[test]
fn an_ack_counts_only_after_a_fetch_in_the_same_epoch_and_start() {
    let mut replicas = leader(&[NodeId(1), NodeId(2)], 2);
    let ack = Ack {
        node: NodeId(2),
        broker_epoch: 102,
        leader_epoch: 0,
        acked_end: 110,
    };
    replicas.acked(&ack, 110, 1);
    assert_eq!(replicas.commit_limit(), 0);
    replicas.fetched(&fetch_of(NodeId(2), 100), 110, 1);
    for (broker_epoch, leader_epoch, committed) in [(2, 0, 100), (102, -1, 100), (102, 0, 110)] {
        let ack = Ack {
            broker_epoch,
            leader_epoch,
            ..ack
        };
        replicas.acked(&ack, 110, 1);
        assert_eq!(replicas.commit_limit(), committed);
    }
}

#[test]
fn an_idle_member_that_does_not_confirm_the_leader_leaves() {
    let mut replicas = leader(&[NodeId(1), NodeId(2), NodeId(3)], 2);
    for node in [2, 3] {
        replicas.fetched(&fetch_of(NodeId(node), 200), 200, 1);
    }
    let requested_at = 10 * LAG_MS_MAX;
    replicas.await_confirmation(1, requested_at);
    let confirming = FetchRequest {
        confirmed: 1,
        ..fetch_of(NodeId(2), 200)
    };
    replicas.fetched(&confirming, 200, requested_at);
    let mut propose = |after| members(replicas.propose(&nodes(3, &[]), LOG, requested_at + after));
    assert!(propose(LAG_MS_MAX).is_empty());
    assert_eq!(propose(LAG_MS_MAX + 1), [NodeId(1), NodeId(2)]);
}

#[test]
fn a_follower_with_a_slow_disk_is_in_sync_only_while_it_is_needed() {
    let next = |isr: &[NodeId], min_isr, fenced: &[NodeId]| {
        let (mut replicas, mut nodes) = (leader(isr, min_isr), nodes(3, fenced));
        nodes.get_mut(&NodeId(3)).unwrap().delays_commits = true;
        for node in [2, 3] {
            replicas.fetched(&fetch_of(NodeId(node), 200), 200, 0);
        }
        let proposed = members(replicas.propose(&nodes, LOG, 0));
        (proposed, replicas.is_joining(NodeId(3)))
    };
    assert_eq!(
        next(&[NodeId(1), NodeId(2), NodeId(3)], 2, &[]),
        (vec![NodeId(1), NodeId(2)], false)
    );
    assert_eq!(next(&[NodeId(1), NodeId(2)], 2, &[]), (vec![], false));
    assert_eq!(
        next(&[NodeId(1), NodeId(2), NodeId(3)], 3, &[]),
        (vec![], false)
    );
    assert_eq!(
        next(&[NodeId(1), NodeId(2)], 2, &[NodeId(2)]),
        (vec![NodeId(1), NodeId(3)], true)
    );
    let (mut replicas, mut nodes) = (leader(&[NodeId(1), NodeId(2), NodeId(3)], 2), nodes(3, &[]));
    nodes.get_mut(&NodeId(3)).unwrap().delays_commits = true;
    replicas.partition.unproven = vec![NodeId(2)];
    assert!(!replicas.wants_change(&nodes, LOG, 0));
}

#[test]
fn a_replica_that_only_acks_stays_in_sync_under_steady_load() {
    let mut replicas = leader(&[NodeId(1), NodeId(2)], 1);
    replicas.fetched(&fetch_of(NodeId(2), 0), 10, 0);
    for second in 1..100 {
        let (log_end, now) = (10 * (second + 1), 1_000 * second);
        let ack = Ack {
            node: NodeId(2),
            broker_epoch: 102,
            leader_epoch: replicas.partition.leader_epoch,
            acked_end: log_end - 5,
        };
        replicas.acked(&ack, log_end, now);
        let log = LeaderLog { log_end, ..LOG };
        assert!(
            !replicas.is_behind(NodeId(2), &nodes(3, &[]), log, now),
            "{second}"
        );
    }
}

#[test]
fn only_the_latest_fetch_of_a_member_takes_pushes() {
    let mut replicas = leader(&[NodeId(1), NodeId(2)], 1);
    let (first, of_other) = (fetch_of(NodeId(2), 110), fetch_of(NodeId(3), 110));
    replicas.fetched(&first, 120, 1);
    replicas.fetched(&of_other, 120, 1);
    assert_eq!(replicas.takes_pushes(&first), Some(110));
    assert_eq!(replicas.takes_pushes(&of_other), None);
    let second = FetchRequest {
        number: 2,
        ..first.clone()
    };
    replicas.fetched(&second, 120, 2);
    assert_eq!(replicas.takes_pushes(&first), None);
    assert_eq!(replicas.takes_pushes(&second), Some(110));
}
