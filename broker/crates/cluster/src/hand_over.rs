//! Lets other nodes lead the partitions and the metadata of a node that stops.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use common::units::NodeId;
use futures::future::BoxFuture;
use metadata::Metadata;
use tokio::time::{Instant, timeout};
use tracing::info;

use crate::{
    control::{ControlRequest, ControlResponse},
    member::ClusterMember,
    replicas::{LeaderEpochOf, ReplicaManager},
};

/// How long a stop waits for followers that are behind, but keep copying. Records that were acked with `acks=1` would be lost otherwise.
const COPYING_WAIT_MAX: Duration = Duration::from_secs(20);

impl ClusterMember {
    /// Hands over all that this node leads.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.is_stopping.store(true, SeqCst);
            let (Ok(state), Ok(replicas)) = (self.state(), self.replicas()) else {
                return;
            };
            let uncommitted = self.wait_for_commits(&state.metadata, replicas).await;
            replicas.end_draining();
            self.move_leaders(&state.metadata, &replicas.next_leaders(&uncommitted))
                .await;
            if state.metadata.is_leader() {
                let session = self.config.timeouts.session;
                state
                    .metadata
                    .transfer_leadership(session, &BTreeSet::new())
                    .await;
            }
        })
    }

    /// Waits until all records are committed, as long as commits advance. Returns the leader epochs in which they are not.
    async fn wait_for_commits(
        &self,
        metadata: &Metadata,
        replicas: &Arc<ReplicaManager>,
    ) -> Vec<LeaderEpochOf> {
        let deadline = Instant::now() + COPYING_WAIT_MAX;
        loop {
            let mut leaving = replicas.next_leaders(&[]);
            let epochs: Vec<_> = leaving.iter().map(|(of, _)| *of).collect();
            let before = replicas.commit_progress(&epochs);
            let uncommitted = match replicas.finish_appends(epochs.clone()).await {
                Ok(uncommitted) if uncommitted.is_empty() => return uncommitted,
                Ok(uncommitted) => uncommitted,
                Err(why) => {
                    info!(why, "this node stops before all its records are committed");
                    return Vec::new();
                }
            };
            if replicas.commit_progress(&epochs) <= before || Instant::now() >= deadline {
                info!("this node stops before all its records are committed");
                return uncommitted;
            }
            info!(
                partitions = uncommitted.len(),
                "the stop waits for followers that are still copying"
            );
            // The producers of the other partitions need not wait.
            leaving.retain(|(of, _)| !uncommitted.contains(of));
            self.move_leaders(metadata, &leaving).await;
        }
    }

    /// Asks the controller to end these leader epochs. Each has the node that should lead next.
    async fn move_leaders(&self, metadata: &Metadata, leaving: &[(LeaderEpochOf, NodeId)]) {
        if leaving.is_empty() {
            return;
        }
        let partitions = leaving
            .iter()
            .map(|(of, next)| ((of.topic, of.partition), of.epoch, *next));
        let request = async {
            let request = ControlRequest::HandOver(partitions.collect());
            if let ControlResponse::Done { version } = self.control(request).await {
                metadata.applied(version).await;
            }
        };
        // The metadata has the result, also after a timeout.
        let _ = timeout(self.config.timeouts.session, request).await;
        let image = metadata.image();
        let states =
            (leaving.iter()).filter_map(|(of, _)| image.partition((of.topic, of.partition)));
        let kept = states
            .filter(|state| state.leader == Some(self.node_id))
            .count();
        let moved = leaving.len() - kept;
        info!(moved, kept, "handed partitions over to other nodes");
    }
}
