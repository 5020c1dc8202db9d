//! Finds out why nodes do not take part in the cluster, for `chronosctl cluster health`.

use common::units::NodeId;
use metadata::Image;
use peers::CallError;

use super::{bootstrap::SeedAnswer, seeds::ask_seeds_within};
use crate::{layout::REPLICAS, member::ClusterMember};

/// A node that does not take part in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnjoinedNode {
    /// The id of the node, if it is known.
    pub node: Option<NodeId>,
    /// The cause, with the address of the node.
    pub why: String,
}

impl ClusterMember {
    /// Returns the seeds that wait or are refused, and the nodes whose start was refused.
    pub async fn unjoined_nodes(&self, image: &Image) -> Vec<UnjoinedNode> {
        let seeds = ask_seeds_within(self, "", self.health_timeout()).await;
        let count = seeds.len();
        let seeds = seeds
            .into_iter()
            .filter_map(|answer| of_seed(image, answer, count));
        seeds.chain(self.refused_starts.current(image)).collect()
    }
}

fn of_seed(image: &Image, answer: SeedAnswer, seeds: usize) -> Option<UnjoinedNode> {
    let SeedAnswer {
        seed,
        address,
        status,
    } = answer;
    let is_at_seed = |broker: &metadata::Broker| {
        let member = broker.member.as_ref();
        member.is_some_and(|member| member.address == seed || member.address == address)
    };
    let node = image.brokers.iter().find(|(_, broker)| is_at_seed(broker));
    // A node with a wrong `cluster.advertised` has registered another address.
    let answering = status.as_ref().ok().map(|status| status.node_id);
    let is_lost = |id: &NodeId| image.brokers.contains_key(id) && !image.is_live(*id);
    let node = node.map(|(id, _)| *id).or(answering.filter(is_lost));
    // The seeds of a cluster with enough nodes may name nodes that were removed.
    let is_missed = node.is_none() && image.brokers.len() < seeds.min(REPLICAS);
    let why = match status {
        Ok(status) if !status.waits_for.is_empty() => {
            format!("the node at {address} waits: {}", status.waits_for)
        }
        Err(error @ CallError::Refused { .. }) => error.to_string(),
        Err(CallError::Failed(_)) | Ok(_) => return None,
        Err(error) if is_missed => {
            format!("{error}; start this node, or correct cluster.seeds")
        }
        Err(_) => return None,
    };
    Some(UnjoinedNode { node, why })
}
