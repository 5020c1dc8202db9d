//! The disk space that moves of replicas need and have.

use std::collections::{BTreeSet, HashMap};

use common::units::NodeId;
use metadata::Image;

use crate::controller::decisions::PartitionId;

/// The sizes of partitions and the space for their copies, in bytes. What is not known sets no limit.
#[derive(Clone, Debug, Default)]
pub struct Space {
    /// The size of each partition on its leader.
    pub sizes: HashMap<PartitionId, i64>,
    /// The bytes that each node has for further replicas.
    pub free: HashMap<NodeId, i64>,
    /// The nodes to which a plan has not moved a replica, because it does not fit.
    pub full_nodes: BTreeSet<NodeId>,
}

impl Space {
    /// Returns the size of a partition.
    pub fn size(&self, id: PartitionId) -> i64 {
        self.sizes.get(&id).copied().unwrap_or(0)
    }

    /// Returns whether a node has the space for a replica.
    pub(super) fn fits(&self, id: PartitionId, node: NodeId) -> bool {
        self.free
            .get(&node)
            .is_none_or(|free| self.size(id) <= *free)
    }

    /// Reserves the space for a replica.
    pub(super) fn take(&mut self, id: PartitionId, node: NodeId) {
        let size = self.size(id);
        self.free.entry(node).and_modify(|free| *free -= size);
    }

    /// Returns a node whose new replicas do not fit, with their size and the bytes that it has for them.
    pub fn first_lack(
        &self,
        image: &Image,
        moves: &[(PartitionId, Vec<NodeId>)],
    ) -> Option<(NodeId, i64, i64)> {
        let mut needed: HashMap<NodeId, i64> = HashMap::new();
        for (id, to) in moves {
            for node in new_replicas(image, *id, to) {
                *needed.entry(node).or_default() += self.size(*id);
            }
        }
        let lacks = needed.into_iter().filter_map(|(node, bytes)| {
            let free = *self.free.get(&node)?;
            (bytes > free).then_some((node, bytes, free))
        });
        lacks.min()
    }
}

/// Returns those nodes of `to` that have no replica of a partition yet.
pub fn new_replicas<'a>(
    image: &'a Image,
    id: PartitionId,
    to: &'a [NodeId],
) -> impl Iterator<Item = NodeId> + 'a {
    let before = image.partition(id).map_or(&[][..], |p| &p.replicas);
    to.iter().copied().filter(|node| !before.contains(node))
}
