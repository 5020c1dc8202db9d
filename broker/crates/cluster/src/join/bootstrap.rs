//! Decides whether a node forms a cluster or joins one.
//!
//! One node forms the cluster, and the others join it: the node that has data, or else the seed with the lowest `node.id`, once every seed has said that it is
//! empty. So two halves of a network never form two clusters.
//!
//! Nodes can find different seeds: their settings differ, or the addresses of a name appear one by one. So each node reports all nodes that it has seen, and
//! an empty node forms the cluster only if each seed has seen it, and all nodes that a seed has seen answer. Of two nodes with a seed in common, one then
//! knows of the other.

use std::collections::{BTreeMap, BTreeSet};

use common::units::NodeId;
use metadata::Image;
use parking_lot::Mutex;
use peers::{CallError, ClusterName, different_data, outdated_node};
use serde::{Deserialize, Serialize};

use super::member_file::RegisteredStart;
use crate::layout::REPLICAS;

/// The state of a node, as it tells the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// The setting `node.id`.
    pub(crate) node_id: NodeId,
    /// A random number of the process.
    pub(crate) process: u64,
    /// The cluster that the node belongs to, or whose data it has; `None` if it is empty.
    pub(crate) cluster: Option<ClusterName>,
    /// The last start of each node that this one knows.
    #[serde(default)]
    pub(crate) registered: BTreeMap<NodeId, RegisteredStart>,
    /// Why the node does not take part in a cluster yet; empty if it does.
    #[serde(default)]
    pub(crate) waits_for: String,
    /// The address for other nodes.
    pub(crate) address: String,
    /// The nodes that this one has seen among its seeds while it belonged to no cluster.
    pub(crate) seen: BTreeSet<NodeId>,
    /// How many nodes must join before the cluster serves clients; `None` if it is established.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) awaited_nodes: Option<usize>,
}

/// The result of asking one address of a seed.
#[derive(Clone, Debug)]
pub(crate) struct SeedAnswer {
    /// The entry of `cluster.seeds`.
    pub(super) seed: String,
    /// The address that was asked: the seed itself, unless it has several addresses.
    pub(super) address: String,
    pub(super) status: Result<Status, CallError>,
}

impl SeedAnswer {
    /// Returns whether a process has responded, if only with a refusal.
    pub(super) fn has_responded(&self) -> bool {
        matches!(
            self.status,
            Ok(_) | Err(CallError::Refused { .. } | CallError::Failed(_))
        )
    }
}

/// Returns the address and the state of the seeds that have answered, without this node.
pub(super) fn other_nodes<'a>(
    own: &'a Status,
    seeds: &'a [SeedAnswer],
) -> impl Iterator<Item = (&'a str, &'a Status)> {
    let answered = seeds
        .iter()
        .filter_map(|seed| Some((seed.address.as_str(), seed.status.as_ref().ok()?)));
    answered.filter(|(_, other)| other.process != own.process)
}

/// The `node.id` that has answered last at each address of a seed. An address that a name loses is kept.
#[derive(Debug, Default)]
pub(crate) struct SeenNodes(Mutex<BTreeMap<String, NodeId>>);

impl SeenNodes {
    /// Adds the nodes that have answered.
    pub(super) fn observe(&self, seeds: &[SeedAnswer]) {
        let answered = seeds.iter().filter_map(|seed| {
            let status = seed.status.as_ref().ok()?;
            Some((status.address.clone(), status.node_id))
        });
        self.0.lock().extend(answered);
    }

    /// Returns the ids of the nodes.
    pub(crate) fn ids(&self) -> BTreeSet<NodeId> {
        self.0.lock().values().copied().collect()
    }
}

/// The next step of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// It forms the cluster, which may await a number of nodes.
    Bootstrap { awaited_nodes: Option<usize> },
    /// It asks one of these nodes to join their cluster, which may await a number of nodes.
    Join {
        addresses: Vec<String>,
        awaited_nodes: Option<usize>,
    },
    /// It asks all seeds again later, for this reason.
    Wait(String),
}

/// Returns why a node waits whose id another process has.
fn same_id(address: &str, node_id: NodeId) -> String {
    format!("the node at {address} has node.id {node_id}, too; give each node its own")
}

fn errors(seeds: &[SeedAnswer]) -> impl Iterator<Item = &CallError> {
    seeds.iter().filter_map(|seed| seed.status.as_ref().err())
}

fn refusals(seeds: &[SeedAnswer]) -> impl Iterator<Item = &CallError> {
    errors(seeds).filter(|error| matches!(error, CallError::Refused { .. }))
}

/// Returns whether all seeds have answered, and none of them is this node.
fn is_no_seed(own: &Status, seeds: &[SeedAnswer]) -> bool {
    other_nodes(own, seeds).count() == seeds.len()
}

/// Decides from what the seeds have said. One of them can be this node.
pub(super) fn next_step(own: &Status, seeds: &[SeedAnswer]) -> Step {
    let others = || other_nodes(own, seeds);
    if let Some((at, _)) = others().find(|(_, other)| other.node_id == own.node_id) {
        return Step::Wait(same_id(at, own.node_id));
    }
    if let Some(refusal) = refusals(seeds).next() {
        return Step::Wait(refusal.to_string());
    }
    for seed in seeds {
        if let Ok(other) = &seed.status
            && other.process != own.process
            && own.address == seed.seed
        {
            return Step::Wait(format!(
                "{} is the address of this node, but leads to node {}; set cluster.advertised to an address that only this node has",
                seed.seed, other.node_id
            ));
        }
    }
    if own.cluster.is_some() {
        return with_data(own, seeds);
    }
    let with_cluster = || others().filter_map(|(at, other)| Some((at, other.cluster.as_ref()?)));
    let is_outdated = |name: &ClusterName| with_cluster().any(|(_, other)| other.replaces(name));
    let members: Vec<_> = with_cluster()
        .filter(|(_, name)| !is_outdated(name))
        .collect();
    let Some((first, cluster)) = members.first() else {
        return among_empty_nodes(own, seeds);
    };
    match members.iter().find(|(_, name)| name != cluster) {
        Some((at, other)) if other.id == cluster.id => {
            Step::Wait(different_data((first, cluster), (at, other)))
        }
        Some((at, other)) => Step::Wait(format!(
            "{first} has data of cluster {}, and {at} of cluster {}; empty the data folder of one of them, or remove it from cluster.seeds",
            cluster.id, other.id
        )),
        None => {
            // The cluster is established if one of its members knows that.
            let members_only = others().filter(|(_, other)| other.cluster.is_some());
            let awaited = members_only.map(|(_, member)| member.awaited_nodes);
            Step::Join {
                addresses: members.iter().map(|(at, _)| (*at).to_owned()).collect(),
                awaited_nodes: awaited.min().flatten(),
            }
        }
    }
}

/// Decides for a node that has run alone and has data.
fn with_data(own: &Status, seeds: &[SeedAnswer]) -> Step {
    // A seed with the id of this node's cluster was formed from this data. The handshake refuses such a seed, unless its cluster has generation 0.
    if let Some((at, _)) = other_nodes(own, seeds).find(|(_, other)| other.cluster == own.cluster) {
        return Step::Wait(format!(
            "the data folder is a copy of an earlier state of the cluster at {at}; start the node with an empty data folder"
        ));
    }
    if is_no_seed(own, seeds) {
        let why = "this node has data but is not one of cluster.seeds, so they would form another cluster; add it to cluster.seeds on all nodes";
        return Step::Wait(why.to_owned());
    }
    Step::Bootstrap {
        awaited_nodes: None,
    }
}

/// Decides for an empty node that has found no cluster.
fn among_empty_nodes(own: &Status, seeds: &[SeedAnswer]) -> Step {
    if let Some(error) = errors(seeds).last() {
        return Step::Wait(format!(
            "{error}; a new cluster is formed when all of cluster.seeds respond"
        ));
    }
    if is_no_seed(own, seeds) {
        let why =
            "this node is not one of cluster.seeds; it joins when they have formed the cluster";
        return Step::Wait(why.to_owned());
    }
    let others = || other_nodes(own, seeds);
    let processes: BTreeSet<u64> = others().map(|(_, other)| other.process).collect();
    let nodes = processes.len() + 1;
    // The number of seeds does not tell how many nodes a name stands for.
    let is_alone = nodes == 1 && seeds.iter().all(|s| own.address != s.seed);
    let is_shared = |seed: &&SeedAnswer| {
        is_alone || seeds.iter().filter(|other| other.seed == seed.seed).count() > 1
    };
    if let Some(SeedAnswer { seed, .. }) = seeds.iter().find(is_shared)
        && nodes < REPLICAS
    {
        return Step::Wait(format!(
            "{seed} can stand for several nodes, so a new cluster is formed when {REPLICAS} nodes respond, not {nodes}; for a smaller one, list each node in cluster.seeds, and set cluster.advertised to its entry"
        ));
    }
    if let Some((at, _)) = others().find(|(_, other)| other.node_id < own.node_id) {
        return Step::Wait(format!("the node at {at} forms the cluster"));
    }
    match why_seeds_differ(own, seeds) {
        Some(why) => Step::Wait(why),
        None => Step::Bootstrap {
            awaited_nodes: Some(nodes.min(REPLICAS)),
        },
    }
}

/// Returns why another node could form a cluster, too.
fn why_seeds_differ(own: &Status, seeds: &[SeedAnswer]) -> Option<String> {
    let others = || other_nodes(own, seeds).map(|(_, other)| other);
    let answered: BTreeSet<NodeId> = others().chain([own]).map(|node| node.node_id).collect();
    others().chain([own]).find_map(|node| {
        let id = node.node_id;
        if !node.seen.contains(&own.node_id) {
            return Some(format!(
                "node {id} has not reached this node yet; it needs the same cluster.seeds, and a connection to this node"
            ));
        }
        let missing = node.seen.difference(&answered).next()?;
        Some(format!(
            "node {id} has seen node {missing}, which is not among the seeds of this node; set the same cluster.seeds on all nodes, or restart node {id} if node {missing} is gone"
        ))
    })
}

/// Returns why a node that belongs to a cluster does not continue in it yet.
pub(super) fn why_member_waits(own: &Status, seeds: &[SeedAnswer]) -> Option<String> {
    // A copy must not take the place of the running original.
    let is_original = |other: &Status| other.node_id == own.node_id && !other.registered.is_empty();
    if let Some((at, _)) = other_nodes(own, seeds).find(|(_, other)| is_original(other)) {
        return Some(same_id(at, own.node_id));
    }
    let outdated = |refusal: &CallError| match refusal {
        CallError::Refused { why, .. } => outdated_node(why),
        _ => None,
    };
    // Nodes that a recovery has left behind must not continue with each other.
    if let Some(refusal) = refusals(seeds).find(|r| outdated(r) == Some(own.node_id)) {
        return Some(refusal.to_string());
    }
    if other_nodes(own, seeds).next().is_some() {
        return None;
    }
    // One foreign node among the seeds must not stop the others. If most of them refuse this node, it is the foreign one.
    let counted = || refusals(seeds).filter(|refusal| outdated(refusal).is_none());
    let first = counted().next()?;
    (counted().count() * 2 > seeds.len()).then(|| first.to_string())
}

/// Returns the last start of each node.
pub(crate) fn registered(image: &Image) -> BTreeMap<NodeId, RegisteredStart> {
    let starts = image.brokers.iter().filter_map(|(id, broker)| {
        let member = broker.member.as_ref()?;
        let start = RegisteredStart {
            start: member.start,
            broker_epoch: member.broker_epoch,
        };
        Some((*id, start))
    });
    starts.collect()
}

#[cfg(test)]
pub(super) mod tests;
