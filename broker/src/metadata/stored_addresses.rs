//! Lists the addresses that the metadata has for the other nodes.

use openraft::async_runtime::watch::WatchReceiver;

use super::handle::Metadata;

impl Metadata {
    /// Returns the id of the log, the `node.id` and the stored address of each other node that has a copy of the metadata log.
    pub fn stored_addresses(&self) -> Vec<(u64, i32, String)> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let nodes = metrics.membership_config.nodes();
        nodes
            .filter(|(id, _)| **id != self.network.own)
            .map(|(id, node)| {
                let address = self.network.stored_address(*id, node);
                (*id, node.broker_id(*id), address)
            })
            .collect()
    }
}
