//! Replicates the topics of a node that has grown into a cluster, once, when the cluster first has three nodes.

use std::{sync::Arc, time::Duration};

use cluster::layout::{REPLICAS, replicas_max};
use data_plane::Broker;
use diagnostics::report;
use metadata::{Command, Image};
use proto::admin::v1 as pb;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use tracing::{debug, info, warn};

use super::operations::{self, not_agreed};

/// The pause before a node checks again whether it is the controller, and whether the moves can begin.
const RETRY_AFTER: Duration = Duration::from_secs(1);

fn is_due(image: &Image) -> bool {
    image.awaits_replicas && replicas_max(image) == REPLICAS
}

/// Runs on each node of a cluster until it stops. The controller begins the moves.
pub async fn replicate_when_grown(broker: Arc<Broker>, stopped: CancellationToken) {
    let mut images = broker.metadata.watch();
    let run = async {
        while images.wait_for(|image| is_due(image)).await.is_ok() {
            if broker.metadata.is_leader()
                && let Err(status) = Box::pin(replicate_once(&broker)).await
            {
                debug!(
                    why = status.message(),
                    "cannot replicate the topics of the first node yet"
                );
            }
            sleep(RETRY_AFTER).await;
        }
    };
    stopped.run_until_cancelled(run).await;
}

async fn replicate_once(broker: &Arc<Broker>) -> Result<(), Status> {
    // A new controller may not know yet that the last one has done this.
    operations::member(broker).await?;
    let image = broker.metadata.image();
    if !is_due(&image) {
        return Ok(());
    }
    let reports = report::of_live_nodes(broker, &image).await;
    if reports.values().any(Result::is_err) {
        return Err(Status::unavailable(
            "a node has not reported its free space",
        ));
    }
    if replicate(broker, Vec::new()).await?.is_some() {
        for name in image.topics.keys() {
            if let Some(why) = replicate(broker, vec![name.clone()]).await? {
                warn!(
                    topic = name,
                    why,
                    "the topic gets no further replicas; fix the cause, and run chronosctl cluster replicate"
                );
            }
        }
    }
    let noted = broker
        .metadata
        .propose(Command::AwaitReplicas { awaits: false })
        .await;
    noted.map_err(|error| not_agreed(error.to_string()))?;
    info!(
        why = "the cluster has grown from one node to three",
        "the topics get three replicas; see chronosctl cluster moves"
    );
    Ok(())
}

/// Begins the moves of these topics, or of all. Returns why they are refused, as for a lack of space. Fails if a later attempt can succeed.
async fn replicate(broker: &Arc<Broker>, topics: Vec<String>) -> Result<Option<String>, Status> {
    match operations::replicate(broker, pb::ReplicateTopicsRequest { topics }).await {
        Ok(_) => Ok(None),
        Err(status) if status.code() == Code::Unavailable => Err(status),
        Err(status) => Ok(Some(status.message().to_owned())),
    }
}
