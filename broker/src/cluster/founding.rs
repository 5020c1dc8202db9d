//! Decides whether a node forms a cluster or joins one.
//!
//! One node forms the cluster, and the others join it: the node that has data, or else the one with the lowest `node.id`, once every seed has said that it is
//! empty. So two halves of a network never form two clusters.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::registration::RegisteredStart;
use crate::peers::{CallError, ClusterName, DIFFERENT_COPIES};

/// The state of a node, as it tells the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Status {
    /// The setting `node.id`.
    pub(super) node_id: i32,
    /// A random number of the process.
    pub(super) process: u64,
    /// The cluster that the node belongs to, or whose data it has; `None` if it is empty.
    pub(super) cluster: Option<ClusterName>,
    /// The last start of each node that this one knows.
    #[serde(default)]
    pub(super) registered: BTreeMap<i32, RegisteredStart>,
    /// Why the node does not take part in a cluster yet; empty if it does.
    #[serde(default)]
    pub(super) waits_for: String,
}

/// The next step of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// It forms the cluster.
    Found,
    /// It asks one of these nodes to join.
    Join(Vec<String>),
    /// It asks all seeds again later, for this reason.
    Wait(String),
}

/// Returns why a node waits whose id another process has.
fn same_id(address: &str, node_id: i32) -> String {
    format!("the node at {address} has node.id {node_id}, too; give each node its own")
}

/// Decides from what the seeds have said. One of them can be this node.
pub(super) fn next_step(own: &Status, seeds: &[(String, Result<Status, CallError>)]) -> Step {
    let answered = || {
        seeds
            .iter()
            .filter_map(|(at, said)| Some((at, said.as_ref().ok()?)))
    };
    let others = || answered().filter(|(_, other)| other.process != own.process);
    if let Some((at, _)) = others().find(|(_, other)| other.node_id == own.node_id) {
        return Step::Wait(same_id(at, own.node_id));
    }
    let mut refused = seeds.iter().filter_map(|(_, said)| said.as_ref().err());
    if let Some(refused) = refused
        .clone()
        .find(|error| matches!(error, CallError::Refused { .. }))
    {
        return Step::Wait(refused.to_string());
    }
    if own.cluster.is_some() {
        // This node has run alone, so a seed with its cluster's id was formed from this data. The handshake refuses such a seed, unless its
        // cluster has generation 0.
        return match others().find(|(_, other)| other.cluster == own.cluster) {
            Some((at, _)) => Step::Wait(format!(
                "the data folder is a copy of an earlier state of the cluster at {at}; start the node with an empty data folder"
            )),
            None => Step::Found,
        };
    }
    let members: Vec<_> = others()
        .filter_map(|(at, other)| Some((at, other.cluster.as_ref()?)))
        .collect();
    if let Some((first, cluster)) = members.first() {
        let other = members.iter().find(|(_, name)| name != cluster);
        return match other {
            Some((at, other)) if other.id == cluster.id => {
                Step::Wait(format!("{first} and {at} {DIFFERENT_COPIES}"))
            }
            Some((at, other)) => Step::Wait(format!(
                "{first} has data of cluster {}, and {at} of cluster {}; empty the data folder of one of them, or remove it from cluster.seeds",
                cluster.id, other.id
            )),
            None => Step::Join(members.iter().map(|(at, _)| (*at).clone()).collect()),
        };
    }
    if let Some(error) = refused.next_back() {
        return Step::Wait(format!(
            "{error}; a new cluster is formed when all of cluster.seeds respond"
        ));
    }
    match others().find(|(_, other)| other.node_id < own.node_id) {
        Some((at, _)) => Step::Wait(format!("the node at {at} forms the cluster")),
        None => Step::Found,
    }
}

/// Returns why a node that belongs to a cluster does not continue in it yet.
pub(super) fn why_member_waits(
    own: &Status,
    seeds: &[(String, Result<Status, CallError>)],
) -> Option<String> {
    let mut others = seeds
        .iter()
        .filter_map(|(at, said)| Some((at, said.as_ref().ok()?)));
    // A copy must not take the place of the running original.
    let is_original = |other: &Status| other.node_id == own.node_id && !other.registered.is_empty();
    if let Some((at, _)) = others.clone().find(|(_, other)| is_original(other)) {
        return Some(same_id(at, own.node_id));
    }
    if others.any(|(_, other)| other.process != own.process) {
        return None;
    }
    // One foreign node among the seeds must not stop the others. If most of them refuse this node, it is the foreign one.
    let errors = seeds.iter().filter_map(|(_, said)| said.as_ref().err());
    let refusals: Vec<_> = errors
        .filter(|error| matches!(error, CallError::Refused { .. }))
        .collect();
    let first = refusals.first()?;
    (refusals.len() * 2 > seeds.len()).then(|| first.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(node_id: i32, cluster: Option<&str>) -> Status {
        let name = |id: &str| ClusterName {
            id: id.to_owned(),
            generation: 0,
        };
        Status {
            node_id,
            process: u64::try_from(node_id).unwrap(),
            cluster: cluster.map(name),
            registered: BTreeMap::new(),
            waits_for: String::new(),
        }
    }

    fn decide(own: &Status, others: &[Option<Status>]) -> Step {
        let silent = || CallError::TimedOut {
            address: "x:1".into(),
        };
        let said = |(at, status): (usize, &Option<Status>)| {
            (format!("{at}"), status.clone().ok_or_else(silent))
        };
        let seeds: Vec<_> = others.iter().enumerate().map(said).collect();
        next_step(own, &seeds)
    }

    #[test]
    fn the_lowest_of_empty_nodes_forms_the_cluster_when_all_respond() {
        let (a, b, c) = (status(1, None), status(2, None), status(3, None));
        let all = [Some(a.clone()), Some(b.clone()), Some(c)];
        assert_eq!(decide(&a, &all), Step::Found);
        assert!(matches!(decide(&b, &all), Step::Wait(_)));
        let one_is_silent = [Some(a.clone()), Some(b), None];
        let Step::Wait(why) = decide(&a, &one_is_silent) else {
            panic!("a cluster was formed without one of the seeds");
        };
        assert!(why.contains("x:1 does not respond"), "{why}");
    }

    #[test]
    fn a_node_with_data_forms_the_cluster_and_the_others_join_it() {
        let (a, b) = (status(1, None), status(2, Some("c")));
        let seeds = [Some(a.clone()), Some(b.clone()), None];
        assert_eq!(decide(&b, &seeds), Step::Found);
        assert_eq!(decide(&a, &seeds), Step::Join(vec!["1".into()]));
    }

    #[test]
    fn a_backup_from_before_the_cluster_forms_no_second_one() {
        let (backup, member) = (status(1, Some("c")), status(2, Some("c")));
        let step = decide(&backup, &[Some(backup.clone()), Some(member)]);
        assert!(matches!(step, Step::Wait(why) if why.contains("a copy of an earlier state")));
    }

    #[test]
    fn a_member_waits_only_if_most_seeds_refuse_it() {
        let own = status(1, Some("c"));
        let address = || "x:1".to_owned();
        let refuses = || {
            Err(CallError::Refused {
                address: address(),
                why: "another cluster".into(),
            })
        };
        let silent = || Err(CallError::TimedOut { address: address() });
        let why = |seeds: [Result<Status, CallError>; 3]| {
            why_member_waits(&own, &seeds.map(|said| (address(), said)))
        };
        let reason = why([Ok(own.clone()), refuses(), refuses()]);
        assert_eq!(reason.as_deref(), Some("x:1: another cluster"));
        assert_eq!(why([Ok(own.clone()), refuses(), silent()]), None);
        assert_eq!(why([Ok(status(2, Some("c"))), refuses(), refuses()]), None);
    }

    #[test]
    fn nothing_is_decided_between_two_clusters_or_equal_ids() {
        let own = status(3, None);
        let two = [Some(status(1, Some("c"))), Some(status(2, Some("d")))];
        let Step::Wait(why) = decide(&own, &two) else {
            panic!("the node has joined one of two clusters");
        };
        assert!(
            why.contains("cluster c") && why.contains("cluster d"),
            "{why}"
        );
        let mut same_id = status(3, Some("c"));
        same_id.process = 9;
        assert!(
            matches!(decide(&own, &[Some(same_id)]), Step::Wait(why) if why.contains("node.id 3"))
        );
    }
}
