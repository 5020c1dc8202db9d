//! Remembers why the controller has refused the start of a node.

use std::collections::BTreeMap;

use common::units::NodeId;
use metadata::Image;
use parking_lot::Mutex;

use super::unjoined_nodes::UnjoinedNode;

/// The last message of each node whose start was refused, with its broker epoch at that time. The process of such a node has ended.
#[derive(Debug, Default)]
pub(crate) struct RefusedStarts(Mutex<BTreeMap<NodeId, (i64, String)>>);

impl RefusedStarts {
    pub(crate) fn note(&self, image: &Image, node: NodeId, why: String) {
        if let Some(epoch) = broker_epoch(image, node) {
            self.0.lock().insert(node, (epoch, why));
        }
    }

    /// Notes that a node is alive. A start that was refused before was that of a copy.
    pub(crate) fn forget(&self, node: NodeId) {
        self.0.lock().remove(&node);
    }

    /// Returns the nodes that have not registered again.
    pub(super) fn current(&self, image: &Image) -> Vec<UnjoinedNode> {
        let mut refused = self.0.lock();
        refused.retain(|node, (epoch, _)| broker_epoch(image, *node) == Some(*epoch));
        let unjoined_nodes = refused.iter().map(|(node, (_, why))| UnjoinedNode {
            node: Some(*node),
            why: why.clone(),
        });
        unjoined_nodes.collect()
    }
}

fn broker_epoch(image: &Image, node: NodeId) -> Option<i64> {
    Some(image.brokers.get(&node)?.member.as_ref()?.broker_epoch)
}
