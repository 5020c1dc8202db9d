//! The level of the cluster, and the levels of the releases that other nodes run.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU32, Ordering},
};

use common::units::NodeId;
use parking_lot::Mutex;

use super::message::Kind;
use crate::level::{Level, WAYS_TO_UPGRADE};

/// The levels that decide which nodes and calls are allowed.
#[derive(Debug, Default)]
pub struct Levels {
    /// The level of the cluster; 0 until it is known.
    cluster: AtomicU32,
    /// The level of each node's release at its last handshake.
    releases: Mutex<BTreeMap<NodeId, Level>>,
}

impl Levels {
    /// Notes the level of the cluster. From then on, nodes below it are refused, also on open connections.
    pub fn raise_cluster(&self, level: Level) {
        self.cluster.fetch_max(level.0, Ordering::AcqRel);
    }

    /// Returns the nodes that ran a release below `level` at their last handshake.
    pub fn nodes_below(&self, level: Level) -> Vec<NodeId> {
        let releases = self.releases.lock();
        let earlier = releases.iter().filter(|(_, release)| **release < level);
        earlier.map(|(node, _)| *node).collect()
    }

    /// Returns the highest level that this node and all others had at their last handshake.
    pub fn of_all_releases(&self) -> Level {
        let releases = self.releases.lock();
        releases.values().copied().fold(Level::LATEST, Level::min)
    }

    pub(super) fn note_release(&self, node: NodeId, level: Level) {
        self.releases.lock().insert(node, level);
    }

    fn known(&self) -> Level {
        Level(self.cluster.load(Ordering::Acquire))
    }

    /// Returns the level that all nodes which take part must have.
    fn required(&self) -> Level {
        self.known().max(Level::FLOOR)
    }

    /// Returns whether a release of this level can take part in the cluster.
    pub(super) fn allows_release(&self, level: Level) -> bool {
        level >= self.required()
    }

    /// Returns why a node with a release of this level cannot take part in the cluster.
    pub(super) fn refuse_release(&self, node: NodeId, level: Level) -> Option<String> {
        if self.allows_release(level) {
            return None;
        }
        let cluster = self.known();
        Some(if cluster < Level::FLOOR {
            format!(
                "node {node} runs a release of level {level}, which cannot run beside a release of level {}; {WAYS_TO_UPGRADE}",
                Level::LATEST
            )
        } else {
            format!(
                "node {node} runs a release of level {level}, and the cluster has level {cluster}; start node {node} with the release of the other nodes"
            )
        })
    }

    /// Fails if the level of the cluster does not allow a call.
    pub(super) fn check_call(&self, kind: Kind) -> Result<(), String> {
        let allowed = self.required().require(kind.level(), kind);
        allowed.map_err(|refusal| refusal.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_release_lacks_only_the_levels_above_its_own() {
        let levels = Levels::default();
        levels.note_release(NodeId(4), Level(Level::LATEST.0 + 1));
        assert_eq!(levels.of_all_releases(), Level::LATEST);
        levels.note_release(NodeId(2), Level::FLOOR);
        assert_eq!(levels.of_all_releases(), Level::FLOOR);
        assert_eq!(levels.nodes_below(Level::LATEST), [NodeId(2)]);
    }

    #[test]
    fn a_release_below_the_floor_is_refused_with_both_ways_to_upgrade() {
        let levels = Levels::default();
        levels.raise_cluster(Level(3));
        assert_eq!(levels.refuse_release(NodeId(2), Level::FLOOR), None);
        let why = levels.refuse_release(NodeId(2), Level(3)).unwrap();
        assert!(why.ends_with(WAYS_TO_UPGRADE), "{why}");
        levels.raise_cluster(Level::FLOOR);
        let why = levels.refuse_release(NodeId(2), Level(3)).unwrap();
        assert!(why.ends_with("the release of the other nodes"), "{why}");
    }
}
