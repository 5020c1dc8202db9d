//! The addresses of nodes that do not answer at the address that the metadata has.

use std::collections::BTreeMap;

use parking_lot::RwLock;

/// The addresses at which such nodes were found, by the ids of their metadata logs.
#[derive(Debug, Default)]
pub struct MovedNodes(RwLock<BTreeMap<u64, String>>);

impl MovedNodes {
    /// Returns the new address of the node that has this metadata log.
    pub fn address(&self, raft_id: u64) -> Option<String> {
        self.0.read().get(&raft_id).cloned()
    }

    /// Returns whether no node is known to have moved.
    pub fn is_empty(&self) -> bool {
        self.0.read().is_empty()
    }

    /// Replaces all addresses. Returns the previous ones.
    pub fn replace(&self, addresses: BTreeMap<u64, String>) -> BTreeMap<u64, String> {
        std::mem::replace(&mut self.0.write(), addresses)
    }
}
