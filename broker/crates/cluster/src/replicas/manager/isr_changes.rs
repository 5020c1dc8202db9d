//! Collects the changes of ISRs that the leaders of this node propose.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use common::units::NodeId;
use metadata::Image;
use replication::partition::Nodes;
use tokio_util::sync::CancellationToken;

use super::{Proposal, ReplicaManager};

/// The interval at which the leader searches for replicas that have fallen behind.
const CHECK_EVERY: Duration = Duration::from_secs(1);

impl ReplicaManager {
    /// Notes the nodes whose disks or links would delay commits.
    pub(crate) fn set_delaying_nodes(&self, nodes: BTreeSet<NodeId>) {
        *self.delaying_nodes.lock() = nodes;
    }

    /// Returns the nodes for the rules of the ISR.
    pub(super) fn nodes(&self, image: &Image) -> Nodes {
        let mut nodes = image.nodes();
        for slow in self.delaying_nodes.lock().iter() {
            nodes
                .entry(*slow)
                .and_modify(|node| node.delays_commits = true);
        }
        nodes
    }

    /// Waits until the controller must be asked to change an ISR. Returns what to propose.
    pub async fn next_proposals(&self, stopped: &CancellationToken) -> Option<Vec<Proposal>> {
        loop {
            tokio::select! {
                biased;
                () = stopped.cancelled() => return None,
                () = self.isr_may_change.notified() => {}
                () = tokio::time::sleep(CHECK_EVERY) => {}
            }
            let nodes = self.nodes(&self.metadata.image());
            let mut wanting: Vec<_> = self.led.read().values().map(Arc::clone).collect();
            wanting.retain(|led| led.wants_isr_change(&nodes));
            let proposals = wanting
                .iter()
                .filter_map(|led| Some((led.partition.key, led.propose(&nodes)?)));
            let proposals: Vec<Proposal> = proposals.collect();
            if !proposals.is_empty() {
                return Some(proposals);
            }
        }
    }

    /// Takes in the controller's refusal of a proposal.
    pub fn refused(
        &self,
        (key, proposal): &Proposal,
        refusal: replication::isr_change::IsrRefusal,
    ) {
        if let Some(led) = self.led(*key) {
            led.refused(proposal, refusal, &self.metadata.image().nodes());
        }
    }
}
