//! The controller decides which nodes are dead. To fence a live node is safe, because leader epochs protect the logs; it only costs availability.

use std::collections::{BTreeMap, BTreeSet};

use common::units::NodeId;

use crate::{BrokerEpoch, Millis};

/// The nodes that report refused connections to a node, and the time of its last heartbeat.
#[derive(Clone, Debug, Default)]
struct Signs {
    broker_epoch: BrokerEpoch,
    heard_at: Millis,
    refused_to: BTreeSet<NodeId>,
}

/// The signs of life of all nodes. Times are of the controller's monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct Fencing {
    nodes: BTreeMap<NodeId, Signs>,
}

impl Fencing {
    /// Begins to watch `nodes`, see [`Self::watch`].
    pub fn new(nodes: impl Iterator<Item = NodeId>, now: Millis) -> Self {
        let mut fencing = Self::default();
        fencing.watch(nodes, now);
        fencing
    }

    /// Begins to watch those of `nodes` that are not watched yet. Each one has the whole timeout for its first heartbeat, also if it dies before.
    pub fn watch(&mut self, nodes: impl Iterator<Item = NodeId>, now: Millis) {
        for node in nodes {
            self.nodes.entry(node).or_insert_with(|| Signs {
                heard_at: now,
                ..Signs::default()
            });
        }
    }

    /// Notes a heartbeat. One of an earlier start of the node changes nothing.
    pub fn on_heartbeat(&mut self, node: NodeId, broker_epoch: BrokerEpoch, now: Millis) {
        let signs = self.nodes.entry(node).or_default();
        if broker_epoch >= signs.broker_epoch {
            signs.broker_epoch = broker_epoch;
            signs.heard_at = signs.heard_at.max(now);
            signs.refused_to.clear();
        }
    }

    /// Notes that `node` refused or reset a connection of `peer`. Returns whether two nodes have seen it of the same start: the process is dead.
    pub fn refused(&mut self, node: NodeId, broker_epoch: BrokerEpoch, peer: NodeId) -> bool {
        let signs = self.nodes.entry(node).or_default();
        if broker_epoch < signs.broker_epoch {
            return false;
        }
        if broker_epoch > signs.broker_epoch {
            // The reports so far are of an earlier start.
            signs.broker_epoch = broker_epoch;
            signs.refused_to.clear();
        }
        signs.refused_to.insert(peer);
        signs.refused_to.len() >= 2
    }

    /// Returns the nodes that have been silent for `timeout`.
    ///
    /// A new controller begins with the silence that it knows of from the last one, so a dead node gets no second delay.
    pub fn silent(&self, now: Millis, timeout: Millis) -> Vec<NodeId> {
        let is_silent = |signs: &Signs| now - signs.heard_at >= timeout;
        let silent = self.nodes.iter().filter(|(_, signs)| is_silent(signs));
        silent.map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_dies_before_its_first_heartbeat_is_fenced() {
        let fencing = Fencing::new([NodeId(1), NodeId(2)].into_iter(), 500);
        assert!(fencing.silent(2_499, 2_000).is_empty());
        assert_eq!(fencing.silent(2_500, 2_000), [NodeId(1), NodeId(2)]);
    }

    #[test]
    fn two_seconds_of_silence_fence_a_node() {
        let mut fencing = Fencing::default();
        fencing.on_heartbeat(NodeId(1), 5, 1_000);
        fencing.on_heartbeat(NodeId(2), 6, 2_500);
        assert!(fencing.silent(2_999, 2_000).is_empty());
        assert_eq!(fencing.silent(3_000, 2_000), [NodeId(1)]);
    }

    #[test]
    fn a_new_controller_counts_the_silence_it_knows_of() {
        let mut earlier = Fencing::default();
        earlier.on_heartbeat(NodeId(1), 5, 0);
        let taken_over = earlier.clone();
        assert_eq!(taken_over.silent(2_000, 2_000), [NodeId(1)]);
    }

    #[test]
    fn refused_connections_of_two_nodes_fence_at_once() {
        let mut fencing = Fencing::default();
        fencing.on_heartbeat(NodeId(1), 5, 0);
        assert!(!fencing.refused(NodeId(1), 5, NodeId(2)));
        assert!(
            !fencing.refused(NodeId(1), 5, NodeId(2)),
            "one node saw it twice"
        );
        assert!(fencing.refused(NodeId(1), 5, NodeId(3)));
    }

    #[test]
    fn a_late_report_does_not_fence_the_restarted_node() {
        let mut fencing = Fencing::default();
        fencing.on_heartbeat(NodeId(1), 5, 0);
        fencing.refused(NodeId(1), 5, NodeId(2));
        fencing.on_heartbeat(NodeId(1), 6, 10);
        assert!(!fencing.refused(NodeId(1), 5, NodeId(3)));
        assert!(!fencing.refused(NodeId(1), 6, NodeId(3)));
    }

    #[test]
    fn reports_of_two_starts_are_not_added() {
        let mut fencing = Fencing::default();
        fencing.on_heartbeat(NodeId(1), 5, 0);
        assert!(!fencing.refused(NodeId(1), 5, NodeId(2)));
        assert!(
            !fencing.refused(NodeId(1), 6, NodeId(3)),
            "one node saw it of this start"
        );
        assert!(fencing.refused(NodeId(1), 6, NodeId(2)));
    }
}
