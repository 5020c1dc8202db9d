//! Tells the controller that this node serves clients, and which of its logs may lack records.

use std::{collections::BTreeSet, time::Duration};

use common::units::NodeId;
use metadata::{Image, Metadata};
use partition::Registry;
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::{
    control::{ControlRequest, ControlResponse},
    controller::decisions::PartitionId,
    log_reports,
    member::{ClusterMember, RETRY_AFTER},
};

/// How long the start waits for the controller. Without one, the node keeps asking, and `/readyz` reports that.
const START_MAX: Duration = Duration::from_secs(5);

/// Partitions whose log may lack committed records.
#[derive(Debug)]
pub(super) struct IncompleteLogs {
    /// Their folders are missing.
    lost: watch::Receiver<BTreeSet<PartitionId>>,
    /// They were not synced when the machine lost power.
    maybe_shorter: BTreeSet<PartitionId>,
}

impl IncompleteLogs {
    /// Returns the partitions whose folder is missing, and whose ISR has the node.
    fn lost_in_isr(&mut self, image: &Image, node: NodeId) -> BTreeSet<PartitionId> {
        let is_in_isr =
            |id: &PartitionId| image.partition(*id).is_some_and(|p| p.isr.contains(&node));
        let lost = self.lost.borrow_and_update();
        lost.iter().copied().filter(is_in_isr).collect()
    }
}

impl ClusterMember {
    /// Returns whether the controller has counted this node as alive after its start. If the node is to vote on the metadata, it then does.
    pub fn has_started(&self) -> bool {
        *self.has_started.borrow()
    }

    /// Waits until [`Self::has_started`], for a few seconds at most.
    pub async fn wait_until_started(&self) {
        let mut started = self.has_started.subscribe();
        let _ = timeout(START_MAX, started.wait_for(|started| *started)).await;
    }

    /// Returns the partitions whose log may lack committed records.
    pub(super) fn find_lacking(&self, registry: &Registry) -> IncompleteLogs {
        IncompleteLogs {
            lost: registry.lost(),
            maybe_shorter: match self.metadata() {
                Ok(metadata) => self.lost_unsynced(&metadata.image(), registry),
                Err(_) => BTreeSet::new(),
            },
        }
    }

    /// Returns the partitions of which a power loss may have taken records that were acked without a sync.
    pub(super) fn lost_unsynced(
        &self,
        image: &Image,
        registry: &Registry,
    ) -> BTreeSet<PartitionId> {
        if self
            .file
            .lock()
            .as_ref()
            .is_some_and(|file| file.content.may_lack_records)
        {
            registry.synced_late(image)
        } else {
            BTreeSet::new()
        }
    }

    /// Tells the controller that this node serves clients, also after it was fenced by mistake. The same request takes replicas without a folder
    /// out of their ISR.
    pub(super) async fn stay_ready(
        &self,
        metadata: &Metadata,
        registry: &Registry,
        mut lacking: IncompleteLogs,
        stopped: CancellationToken,
    ) {
        let mut images = metadata.watch();
        let mut is_proven = false;
        loop {
            let (broker_epoch, lost) = {
                let image = images.borrow_and_update().clone();
                if !is_proven && image.is_live(self.node_id) && !has_unproven(&image, self.node_id)
                {
                    is_proven = true;
                    self.forget_losses(registry);
                }
                let lost = lacking.lost_in_isr(&image, self.node_id);
                let broker = image.brokers.get(&self.node_id);
                let member = broker.and_then(|broker| broker.member.as_ref());
                let member = member.filter(|member| member.fenced || !lost.is_empty());
                (member.map(|member| member.broker_epoch), lost)
            };
            let Some(broker_epoch) = broker_epoch else {
                self.has_started.send_replace(true);
                tokio::select! {
                    biased;
                    () = stopped.cancelled() => return,
                    changed = images.changed() => if changed.is_err() { return },
                    Ok(()) = lacking.lost.changed() => {}
                }
                continue;
            };
            let request = ControlRequest::Ready {
                node: self.node_id,
                broker_epoch,
                lost,
                maybe_shorter: lacking.maybe_shorter.clone(),
            };
            // Otherwise a move could end as if those logs were in sync, and delete the other replicas.
            let has_reported = match log_reports::failed_logs(&metadata.image(), registry) {
                Some(failed) => matches!(self.control(failed).await, ControlResponse::Done { .. }),
                None => true,
            };
            if has_reported
                && log_reports::report_lost_ids(self, &metadata.image(), registry).await
                && let ControlResponse::Done { version } = self.control(request).await
            {
                metadata.applied(version).await;
                // If the node is fenced later, its logs are as they were.
                lacking.maybe_shorter.clear();
            } else {
                tokio::select! {
                    biased;
                    () = stopped.cancelled() => return,
                    () = tokio::time::sleep(RETRY_AFTER) => {}
                }
            }
        }
    }

    /// Forgets the signs of lost records, when the controller knows of them and no comparison needs them any more.
    fn forget_losses(&self, registry: &Registry) {
        if let Err(error) = registry.forget_lost_journal() {
            warn!(%error, "the folder journal.damaged cannot be removed");
        }
        if let Some(file) = self.file.lock().as_mut()
            && file.content.may_lack_records
        {
            file.content.may_lack_records = false;
            if let Err(error) = file.write() {
                warn!(%error, "cluster.json cannot be written");
            }
        }
    }
}

fn has_unproven(image: &Image, node: NodeId) -> bool {
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.unproven.contains(&node))
}
