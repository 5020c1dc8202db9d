//! Marks the partitions of a node that runs alone and has lost message ids (ADR 26). In a cluster, the controller does that.

use std::{sync::Arc, time::Duration};

use metadata::{Command, Metadata, MetadataError};
use partition::Registry;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::controller::decisions::{Draft, PartitionId};

/// The interval at which marks are checked for their expiry.
const EXPIRE_EVERY: Duration = Duration::from_secs(1);

/// Marks the partitions whose ids were lost with the index. Returns whether it was lost: the partitions must then follow the metadata before clients come.
pub async fn mark_lost_ids(
    metadata: &Metadata,
    registry: &Registry,
) -> Result<bool, MetadataError> {
    let Some(lost) = registry.lost_ids(&metadata.image()) else {
        return Ok(false);
    };
    set_marks(metadata, registry.node_id(), &lost, &[]).await?;
    registry.forget_loss_of_ids(&lost);
    Ok(true)
}

/// Removes marks when their ids do not count any more. Ends when there is none, since only a start adds some, or when the node stops.
pub async fn expire_marks(metadata: Metadata, registry: Arc<Registry>, stopped: CancellationToken) {
    while !stopped.is_cancelled() {
        let image = metadata.image();
        if image
            .topics
            .values()
            .all(|topic| topic.partitions.iter().all(|p| p.lacking_ids.is_empty()))
        {
            return;
        }
        let expired = registry.expired_ids(&image);
        if let Err(error) = set_marks(&metadata, registry.node_id(), &[], &expired).await {
            debug!(%error, "cannot note yet that lost message ids have expired");
        }
        let _ = tokio::time::timeout(EXPIRE_EVERY, stopped.cancelled()).await;
    }
}

async fn set_marks(
    metadata: &Metadata,
    node: i32,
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
