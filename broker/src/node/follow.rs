//! Applies changes of the metadata and of the settings to the partitions of this node.

use std::{sync::Arc, time::Duration};

use cluster::replicas::ReplicaManager;
use common::units::{NodeId, TopicId};
use futures::{StreamExt, stream};
use kafka_handlers::PROPOSALS_MAX;
use metadata::{Command, Metadata, Topic};
use partition::Registry;
use settings::LiveConfig;
use tokio::{sync::watch, time::timeout};
use tracing::{error, warn};

/// The time after which a partition is tried again that could not be opened or removed because of a temporary problem.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Opens and removes partitions so that they match the current metadata. Returns the deleted topics whose folders are gone. They are returned again until
/// that is in the metadata.
pub(super) async fn reconcile(
    registry: &Arc<Registry>,
    metadata: &Metadata,
    replicas: Option<&Arc<ReplicaManager>>,
) -> anyhow::Result<Vec<TopicId>> {
    let image = metadata.image();
    if let Some(replicas) = replicas {
        replicas.stop_outdated(&image).await;
    }
    let (blocking, followed) = (Arc::clone(registry), Arc::clone(&image));
    let removed = tokio::task::spawn_blocking(move || blocking.reconcile(&followed)).await?;
    if let Some(replicas) = replicas {
        replicas.follow(&image).await;
    }
    Ok(removed)
}

/// Reports the deleted topics whose folders are gone on this node. That can take long while the cluster has no controller.
async fn report_removed(
    metadata: Metadata,
    broker: Option<NodeId>,
    mut removed: watch::Receiver<Vec<TopicId>>,
) {
    while removed.changed().await.is_ok() {
        let topics = removed.borrow_and_update().clone();
        let report = |topic_id| report_topic(&metadata, broker, topic_id);
        stream::iter(topics)
            .for_each_concurrent(PROPOSALS_MAX, report)
            .await;
    }
}

/// Reports that the folders of one deleted topic are gone, unless the metadata has that already.
async fn report_topic(metadata: &Metadata, broker: Option<NodeId>, topic_id: TopicId) {
    let is_awaited = |topic: &Arc<Topic>| {
        let mut partitions = topic.partitions.iter();
        broker.is_none_or(|broker| partitions.any(|p| p.replicas.contains(&broker)))
    };
    while metadata
        .image()
        .deleting
        .get(&topic_id)
        .is_some_and(is_awaited)
    {
        let command = Command::TopicFilesRemoved { topic_id, broker };
        let Err(error) = metadata.propose(command).await else {
            return;
        };
        warn!(%topic_id, %error, "cannot report yet that a deleted topic's folders are gone");
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Applies each change of the metadata and of the settings to the partitions.
pub(super) async fn run(
    registry: Arc<Registry>,
    metadata: Metadata,
    config: LiveConfig,
    replicas: Option<Arc<ReplicaManager>>,
) {
    let (mut images, mut reloads) = (metadata.watch(), config.reloads());
    let (reports, removed) = watch::channel(Vec::new());
    // Other nodes may still have folders of the topic.
    let broker = replicas.as_ref().map(|_| registry.node_id());
    let report = report_removed(metadata.clone(), broker, removed);
    tokio::spawn(common::tasks::watched("reporting deleted topics", report));
    loop {
        match reconcile(&registry, &metadata, replicas.as_ref()).await {
            Ok(removed) => {
                reports.send_replace(removed);
            }
            Err(error) => error!(%error, "cannot apply metadata changes to the partitions"),
        }
        let changed = async {
            tokio::select! {
                changed = images.changed() => changed,
                changed = reloads.changed() => changed,
            }
        };
        if registry.wants_retry() {
            // After an error, the next iteration fails, too. After the timeout, it tries again.
            let _ = timeout(RETRY_AFTER, changed).await;
        } else if changed.await.is_err() {
            return;
        }
    }
}
