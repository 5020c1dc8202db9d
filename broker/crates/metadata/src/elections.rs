//! Logs each change of the controller, the node that leads the metadata log.

use std::sync::atomic::Ordering::Relaxed;

use common::units::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use tracing::info;

use crate::handle::Metadata;

impl Metadata {
    /// Notes that the controller of the current term hands over.
    pub(super) fn note_hand_over(&self) {
        let term = self.raft.metrics().borrow_watched().current_term;
        self.handed_over_in.store(term, Relaxed);
    }

    /// Logs each controller that this node learns of. Never returns.
    pub async fn log_elections(&self) {
        let mut states = self.raft.server_metrics();
        let mut last: Option<(NodeId, u64)> = None;
        loop {
            let state = states.borrow_and_update().clone();
            let mut nodes = state.membership_config.nodes();
            let leader = nodes.find(|(id, _)| Some(**id) == state.current_leader);
            let term = state.vote.leader_id.term;
            if let Some(to) = leader.map(|(id, node)| node.broker_id(*id))
                && last != Some((to, term))
            {
                let why = match last {
                    None => "this node has started",
                    Some((_, term)) if term == self.handed_over_in.load(Relaxed) => {
                        "the last one has handed over"
                    }
                    Some(_) => "the voters have lost contact with the last one",
                };
                let from = last.map(|(node, _)| node);
                info!(
                    from = from.map(|node| node.0),
                    to = to.0,
                    term,
                    why,
                    "controller changed"
                );
                last = Some((to, term));
            }
            if states.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}
