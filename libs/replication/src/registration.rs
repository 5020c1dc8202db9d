//! The controller registers a node that has started. Lost disks and restored copies are found here.

use common::units::NodeId;
use serde::{Deserialize, Serialize};

use crate::{
    BrokerEpoch,
    mutant::Mutant,
    partition::{NodeState, Nodes, is_live},
};

/// The registration of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The node's stable id.
    pub node: NodeId,
    /// A random number of this start. The node writes it to its disk before it registers.
    pub start: u64,
    /// The starts from this disk, from the last one on that the node knows to be registered. Empty for an empty disk.
    pub earlier: Vec<u64>,
    /// The node's start in the metadata that it has seen. So a late copy of a request changes nothing.
    pub replaces: Option<u64>,
}

/// Why a node may not join the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistrationRefusal {
    /// The node must apply newer metadata, and register again if this start is not in it.
    Stale,
    /// The cluster knows a later start than the disk: the disk is a restored copy. The node must start empty.
    RestoredCopy,
    /// Another process with this node id is alive.
    NodeIsAlive,
}

/// Registers a start of a node with a new broker epoch. The node stays fenced until it serves clients.
///
/// The caller then takes the node out of its leaderships, so that it never appends in an epoch of an earlier start. Returns whether the disk is an empty one: then the
/// node also leaves every ISR, whatever it reports.
pub fn register(
    nodes: &mut Nodes,
    registration: &Registration,
    broker_epoch: BrokerEpoch,
) -> Result<bool, RegistrationRefusal> {
    let Registration {
        node,
        start,
        earlier,
        replaces,
    } = registration;
    let known = nodes.get(node);
    if known.map(|known| known.start) != *replaces {
        return Err(RegistrationRefusal::Stale);
    }
    let is_empty = earlier.is_empty();
    if let Some(known) = known {
        if !is_empty && !earlier.contains(&known.start) {
            return Err(RegistrationRefusal::RestoredCopy);
        }
        if is_empty && !known.fenced {
            return Err(RegistrationRefusal::NodeIsAlive);
        }
    }
    let goes_on = Mutant::OldEpochAfterRestart.is_on() && is_live(nodes, *node);
    let state = NodeState {
        start: *start,
        broker_epoch,
        fenced: !goes_on,
        delays_commits: false,
    };
    nodes.insert(*node, state);
    Ok(is_empty)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(start: u64, earlier: &[u64], replaces: Option<u64>) -> Registration {
        Registration {
            node: NodeId(1),
            start,
            earlier: earlier.to_vec(),
            replaces,
        }
    }

    /// Returns a cluster that knows start 7 of node 1.
    fn nodes() -> Nodes {
        let mut nodes = Nodes::new();
        assert_eq!(register(&mut nodes, &start(7, &[], None), 1), Ok(true));
        nodes
    }

    #[test]
    fn a_restored_copy_is_refused_however_often_it_starts() {
        let mut nodes = nodes();
        register(&mut nodes, &start(8, &[7], Some(7)), 2).unwrap();
        for earlier in [&[7][..], &[7, 20, 21]] {
            let restored = register(&mut nodes, &start(30, earlier, Some(8)), 3);
            assert_eq!(restored, Err(RegistrationRefusal::RestoredCopy));
        }
    }

    #[test]
    fn a_node_that_crashed_before_it_heard_of_its_registration_is_accepted() {
        let mut nodes = nodes();
        register(&mut nodes, &start(8, &[7], Some(7)), 2).unwrap();
        assert_eq!(
            register(&mut nodes, &start(9, &[7, 8], Some(8)), 3),
            Ok(false)
        );
    }

    #[test]
    fn a_late_copy_of_a_registration_changes_nothing() {
        let mut nodes = nodes();
        register(&mut nodes, &start(8, &[7], Some(7)), 2).unwrap();
        let late = register(&mut nodes, &start(7, &[], None), 3);
        assert_eq!(late, Err(RegistrationRefusal::Stale));
    }

    #[test]
    fn an_empty_node_replaces_only_a_dead_one() {
        let mut nodes = nodes();
        nodes.get_mut(&NodeId(1)).unwrap().fenced = false;
        let empty = start(8, &[], Some(7));
        let alive = register(&mut nodes, &empty, 2);
        assert_eq!(alive, Err(RegistrationRefusal::NodeIsAlive));
        nodes.get_mut(&NodeId(1)).unwrap().fenced = true;
        assert_eq!(register(&mut nodes, &empty, 2), Ok(true));
    }
}
