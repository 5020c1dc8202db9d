//! Marks the partitions of a node that runs alone and has lost message ids (ADR 26). In a cluster, the controller does that.

use std::{sync::Arc, time::Duration};

use common::units::NodeId;
use metadata::{Command, Metadata, MetadataError};
use partition::Registry;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::controller::decisions::{Draft, PartitionId};

/// The interval at which marks are added and removed.
const UPDATE_EVERY: Duration = Duration::from_secs(1);

/// Marks the partitions that have lost ids. Returns whether there was a loss: the partitions must then follow the metadata before clients come.
pub async fn mark_lost_ids(
    metadata: &Metadata,
    registry: &Registry,
) -> Result<bool, MetadataError> {
    let Some(lost) = registry.lost_ids(&metadata.image()) else {
        return Ok(false);
    };
    set_marks(metadata, registry.node_id(), &lost, &[]).await?;
    registry.forget_loss_of_index();
    Ok(true)
}

/// Marks partitions that open later, and removes marks when their ids do not count any more, until the node stops.
pub async fn update_marks(metadata: Metadata, registry: Arc<Registry>, stopped: CancellationToken) {
    while !stopped.is_cancelled() {
        let image = metadata.image();
        let (lost, expired) = (
            registry.lost_ids(&image).unwrap_or_default(),
            registry.expired_ids(&image),
        );
        if let Err(error) = set_marks(&metadata, registry.node_id(), &lost, &expired).await {
            debug!(%error, "cannot note yet which message ids are lost");
        }
        let _ = tokio::time::timeout(UPDATE_EVERY, stopped.cancelled()).await;
    }
}

async fn set_marks(
    metadata: &Metadata,
    node: NodeId,
    lacking: &[(PartitionId, i64)],
    expired: &[(PartitionId, i64)],
) -> Result<(), MetadataError> {
    let image = metadata.image();
    let mut draft = Draft::new(&image, &[]);
    draft.set_lacking_ids(node, lacking, expired);
    let change = draft.finish();
    if !change.is_empty() {
        metadata.propose(Command::ChangeCluster(change)).await?;
    }
    Ok(())
}
