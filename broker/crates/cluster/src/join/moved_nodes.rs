//! Finds nodes through the seeds when their stored addresses fail.
//!
//! A node with a new address registers it at the controller. If most voters have new addresses, they must find each other first, to elect one.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::units::NodeId;
use futures::future::join_all;
use metadata::Metadata;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::{
    bootstrap::{SeedAnswer, Status, other_nodes},
    seeds::{ask, ask_seeds},
};
use crate::member::ClusterMember;

/// The interval at which moved nodes are searched while the cluster may need them.
const SEARCH_EVERY: Duration = Duration::from_secs(1);

/// Keeps the addresses of moved nodes current until the node stops.
pub(crate) async fn run(member: Arc<ClusterMember>, stopped: CancellationToken) {
    let keep_searching = async {
        loop {
            tokio::time::sleep(SEARCH_EVERY).await;
            let Ok(metadata) = member.metadata() else {
                continue;
            };
            if !(member.has_started() && member.has_controller() && member.peers.moved.is_empty()) {
                search(&member, metadata).await;
            }
        }
    };
    tokio::select! {
        () = stopped.cancelled() => {}
        () = keep_searching => {}
    }
}

async fn search(member: &ClusterMember, metadata: &Metadata) {
    let (own, seeds) = (&member.status(), &ask_seeds(member, "").await);
    let stored = metadata.stored_addresses();
    let searches = stored.iter().map(|(raft_id, node, stored)| async move {
        let found = address_among(own, seeds, *node).filter(|found| *found != stored.as_str())?;
        // While the node answers at its stored address, the seed may run a copy of its folder.
        let at_stored = ask(&member.peers, stored, "", member.config.timeouts.session).await;
        let has_moved = !at_stored.is_ok_and(|status| is_member(own, &status, *node));
        has_moved.then(|| (*raft_id, found.to_owned()))
    });
    let moved: BTreeMap<_, _> = join_all(searches).await.into_iter().flatten().collect();
    let before = member.peers.moved.replace(moved.clone());
    for (raft_id, node, stored) in &stored {
        let address = moved.get(raft_id);
        if address.is_some() && address != before.get(raft_id) {
            info!(
                node = node.0,
                stored, address, "found a node at a new address"
            );
        }
    }
}

/// Returns whether a status is that of this `node` of the same cluster.
fn is_member(own: &Status, other: &Status, node: NodeId) -> bool {
    other.node_id == node && other.cluster == own.cluster
}

/// Returns the address of a node, if exactly one process among the seeds is that node.
fn address_among<'a>(own: &'a Status, seeds: &'a [SeedAnswer], node: NodeId) -> Option<&'a str> {
    let mut found = other_nodes(own, seeds).filter(|(_, other)| is_member(own, other, node));
    let (_, first) = found.next()?;
    let is_unique = found.all(|(_, other)| other.process == first.process);
    is_unique.then_some(first.address.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::join::bootstrap::tests::{answer, status};

    #[test]
    fn only_a_single_member_of_the_same_cluster_is_found() {
        let own = status(NodeId(1), Some("c"));
        let find = |others: &[Status]| {
            let seeds: Vec<_> = others.iter().map(|other| answer("s:1", other)).collect();
            address_among(&own, &seeds, NodeId(2)).map(str::to_owned)
        };
        let member = status(NodeId(2), Some("c"));
        let found = find(&[status(NodeId(3), Some("c")), member.clone(), member.clone()]);
        assert_eq!(found.as_ref(), Some(&member.address));
        assert_eq!(
            find(&[status(NodeId(2), None), status(NodeId(2), Some("d"))]),
            None
        );
        let copy = Status {
            process: 9,
            ..member.clone()
        };
        assert_eq!(find(&[member, copy]), None);
    }
}
