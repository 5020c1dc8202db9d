use common::units::NodeId;

use super::*;

/// Returns the status of a node at the address `n<node_id>:1`, which has seen itself and node 1.
pub(crate) fn status(node_id: NodeId, cluster: Option<&str>) -> Status {
    let name = |id: &str| ClusterName::new(id, 0);
    Status {
        node_id,
        process: u64::try_from(node_id.0).unwrap(),
        cluster: cluster.map(name),
        registered: BTreeMap::new(),
        waits_for: String::new(),
        address: format!("n{node_id}:1"),
        seen: BTreeSet::from([NodeId(1), node_id]),
        awaited_nodes: None,
    }
}

pub(crate) fn answer(seed: &str, status: &Status) -> SeedAnswer {
    SeedAnswer {
        seed: seed.to_owned(),
        address: status.address.clone(),
        status: Ok(status.clone()),
    }
}

pub(crate) fn silent(seed: &str) -> SeedAnswer {
    let address = seed.to_owned();
    SeedAnswer {
        seed: address.clone(),
        address: address.clone(),
        status: Err(CallError::TimedOut { address }),
    }
}

/// Returns the answers of nodes that each are a seed.
fn listed(nodes: &[&Status]) -> Vec<SeedAnswer> {
    let answer = |node: &&Status| answer(&node.address, node);
    nodes.iter().map(answer).collect()
}

/// Returns the answers of nodes that share one name.
fn shared(nodes: &[&Status]) -> Vec<SeedAnswer> {
    nodes.iter().map(|node| answer("all:1", node)).collect()
}

fn having_seen(node_id: NodeId, seen: &[NodeId]) -> Status {
    Status {
        seen: seen.iter().copied().collect(),
        ..status(node_id, None)
    }
}

fn founds(awaited_nodes: Option<usize>) -> Step {
    Step::Bootstrap { awaited_nodes }
}

#[track_caller]
fn assert_waits(own: &Status, seeds: &[SeedAnswer], text: &str) {
    let step = next_step(own, seeds);
    let has_text = matches!(&step, Step::Wait(why) if why.contains(text));
    assert!(has_text, "{step:?}");
}

#[test]
fn the_lowest_of_empty_nodes_forms_the_cluster_when_all_respond() {
    let [a, b, c, d] = [1, 2, 3, 4].map(|id| status(NodeId(id), None));
    let all = listed(&[&a, &b, &c, &d]);
    assert_eq!(next_step(&a, &all), founds(Some(3)));
    assert_waits(&b, &all, "n1:1 forms the cluster");
    let mut seeds = listed(&[&a, &b]);
    seeds.push(silent("x:1"));
    assert_waits(&a, &seeds, "x:1 does not respond");
}

#[test]
fn a_new_cluster_awaits_nodes_and_not_entries_of_the_seeds() {
    let (a, b) = (status(NodeId(1), None), status(NodeId(2), None));
    assert_eq!(next_step(&a, &listed(&[&a])), founds(Some(1)));
    let mut seeds = listed(&[&a, &b]);
    seeds.push(answer("alias:1", &b));
    assert_eq!(next_step(&a, &seeds), founds(Some(2)));
}

#[test]
fn a_node_that_joins_awaits_the_others_unless_the_cluster_is_established() {
    let awaited = |members: &[&Status]| match next_step(&status(NodeId(3), None), &listed(members))
    {
        Step::Join { awaited_nodes, .. } => awaited_nodes,
        step => panic!("{step:?}"),
    };
    let founder = Status {
        awaited_nodes: Some(3),
        ..status(NodeId(1), Some("c"))
    };
    assert_eq!(awaited(&[&founder, &status(NodeId(2), None)]), Some(3));
    assert_eq!(awaited(&[&founder, &status(NodeId(2), Some("c"))]), None);
}

#[test]
fn a_node_that_is_no_seed_forms_no_cluster() {
    let seeds = listed(&[&status(NodeId(2), None), &status(NodeId(3), None)]);
    for own in [status(NodeId(1), None), status(NodeId(1), Some("c"))] {
        assert_waits(&own, &seeds, "not one of cluster.seeds");
    }
}

#[test]
fn a_shared_name_needs_three_nodes_and_all_its_addresses() {
    let [a, b, c] = [1, 2, 3].map(|id| status(NodeId(id), None));
    assert_waits(&a, &shared(&[&a]), "when 3 nodes respond, not 1");
    assert_waits(&a, &shared(&[&a, &b]), "when 3 nodes respond, not 2");
    let mut seeds = shared(&[&a, &b, &c]);
    assert_eq!(next_step(&a, &seeds), founds(Some(3)));
    seeds.push(silent("all:1"));
    assert_waits(&a, &seeds, "does not respond");
}

#[test]
fn a_node_does_not_advertise_the_address_of_another() {
    let (own, member) = (status(NodeId(1), None), status(NodeId(2), Some("c")));
    let seeds = [answer("n1:1", &own), answer("n1:1", &member)];
    assert_waits(&own, &seeds, "leads to node 2");
}

#[test]
fn nodes_with_different_seeds_form_one_cluster() {
    let first = having_seen(NodeId(1), &[NodeId(1), NodeId(2), NodeId(3)]);
    let [b, c, d] = [2, 3, 4].map(|id| having_seen(NodeId(id), &[NodeId(2), NodeId(3), NodeId(4)]));
    let seeds = listed(&[&first, &b, &c]);
    assert_waits(&first, &seeds, "node 2 has not reached this node");
    assert_eq!(next_step(&b, &listed(&[&b, &c, &d])), founds(Some(3)));
    // Node 2 may be forming its cluster when node 3 finds node 1.
    let (first, last) = (
        having_seen(NodeId(1), &[NodeId(1), NodeId(3), NodeId(5)]),
        having_seen(NodeId(5), &[NodeId(1), NodeId(3), NodeId(5)]),
    );
    let seeds = shared(&[
        &first,
        &having_seen(
            NodeId(3),
            &[NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)],
        ),
        &last,
    ]);
    assert_waits(&first, &seeds, "node 3 has seen node 2");
}

#[test]
fn a_node_is_remembered_until_its_address_has_another_id() {
    let seen = SeenNodes::default();
    let [a, b, c, d] = [1, 2, 3, 4].map(|id| having_seen(NodeId(id), &[NodeId(2)]));
    seen.observe(&shared(&[&a, &b, &c]));
    let outdated = shared(&[&b, &c, &d]);
    seen.observe(&outdated);
    let own = Status {
        seen: seen.ids(),
        ..b
    };
    assert_waits(&own, &outdated, "node 2 has seen node 1");
    seen.observe(&shared(&[&Status {
        node_id: NodeId(5),
        ..a
    }]));
    assert_eq!(
        seen.ids(),
        BTreeSet::from([NodeId(2), NodeId(3), NodeId(4), NodeId(5)])
    );
}

#[test]
fn a_node_with_data_forms_the_cluster_and_the_others_join_it() {
    let (a, b) = (status(NodeId(1), None), status(NodeId(2), Some("c")));
    let mut seeds = listed(&[&a, &b]);
    seeds.push(silent("x:1"));
    assert_eq!(next_step(&b, &seeds), founds(None));
    let join = Step::Join {
        addresses: vec!["n2:1".into()],
        awaited_nodes: None,
    };
    assert_eq!(next_step(&a, &seeds), join);
}

#[test]
fn a_backup_from_before_the_cluster_forms_no_second_one() {
    let (backup, member) = (status(NodeId(1), Some("c")), status(NodeId(2), Some("c")));
    let seeds = listed(&[&backup, &member]);
    assert_waits(&backup, &seeds, "a copy of an earlier state");
}

#[test]
fn a_member_waits_only_if_most_seeds_refuse_it() {
    let own = status(NodeId(1), Some("c"));
    let refuses = || SeedAnswer {
        status: Err(CallError::Refused {
            address: "x:1".into(),
            why: "another cluster".into(),
        }),
        ..silent("x:1")
    };
    let why =
        |first: &Status, last| why_member_waits(&own, &[answer("s:1", first), refuses(), last]);
    let reason = why(&own, refuses());
    assert_eq!(reason.as_deref(), Some("x:1: another cluster"));
    assert_eq!(why(&own, silent("y:1")), None);
    assert_eq!(why(&status(NodeId(2), Some("c")), refuses()), None);
}

#[test]
fn nothing_is_decided_between_two_clusters_or_equal_ids() {
    let own = status(NodeId(3), None);
    let two = listed(&[&status(NodeId(1), Some("c")), &status(NodeId(2), Some("d"))]);
    assert_waits(&own, &two, "cluster c, and n2:1 of cluster d");
    let same_id = Status {
        process: 9,
        ..status(NodeId(3), Some("c"))
    };
    assert_waits(&own, &[answer("s:1", &same_id)], "node.id 3");
}
