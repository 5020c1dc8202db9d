//! The controller's side of a round: it lets all nodes take the [`Stages`], and writes the point.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Error, ensure};
use common::units::{LeaderEpoch, NodeId, PartitionKey};
use futures::future::join_all;
use metadata::{
    BackupCommand, Command, Image, KnownGeneration, SHARE_GROUP_STATE, TRANSACTION_STATE, Topic,
};
use peers::{Kind, Restore, json};
use tokio::time::{sleep, timeout};
use tracing::debug;
use uuid::Uuid;

use crate::{
    bucket::{Bucket, REQUEST_TIMEOUT},
    controller::{Cluster, Facts},
    cuts::{Node, STEP_TIMEOUT, Step, name_partitions},
    format::{Point, StoredMetadata, VERSION},
    generation::Generation,
    stages::{Source, Stage, Stages},
    upload::{UPLOAD_TIME, Uploaded},
};

/// After so many inconsistent cuts, the point is partial.
const ATTEMPTS: usize = 3;
/// Commits continue for this time between two attempts.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A node opens the bucket, and can write two packs at the end of its time.
const UPLOAD_TIMEOUT: Duration = UPLOAD_TIME.saturating_add(REQUEST_TIMEOUT.saturating_mul(2));

/// One attempt to cut the cluster.
struct Round<'a> {
    node: &'a Arc<Node>,
    id: Uuid,
    image: Arc<Image>,
    stages: Stages,
}

/// Returns the leader and the leader epoch of each partition of some topics.
fn leaders(
    image: &Image,
    is_wanted: impl Fn(&Topic) -> bool,
) -> BTreeMap<PartitionKey, (Option<NodeId>, LeaderEpoch)> {
    let topics = image.topics.values().filter(|topic| is_wanted(topic));
    let all = topics.flat_map(|topic| {
        (0..).zip(&topic.partitions).map(|(index, state)| {
            (
                PartitionKey {
                    topic: topic.id,
                    index,
                },
                (state.leader, LeaderEpoch(state.leader_epoch)),
            )
        })
    });
    all.collect()
}

/// Returns what a node does in a stage.
fn step_of_stage(image: &Image, stage: Stage, node: NodeId) -> Step {
    let cut = |is_wanted: fn(&Topic) -> bool| {
        let partitions = leaders(image, is_wanted).into_iter();
        let led = partitions.filter(|(_, (leader, _))| *leader == Some(node));
        Step::Cut(led.map(|(key, (_, epoch))| (key, epoch)).collect())
    };
    match stage {
        Stage::Begin => Step::Begin(image.version),
        Stage::Pause => Step::Pause,
        Stage::CutGroups => cut(|topic| topic.internal && topic.name != TRANSACTION_STATE),
        Stage::CutTopics => cut(|topic| !topic.internal && topic.name != TRANSACTION_STATE),
        Stage::Resume => Step::Resume,
    }
}

/// Returns the problem of the partitions without a live leader.
fn leaderless(image: &Image) -> Option<String> {
    let mut all = leaders(image, |_| true);
    all.retain(|_, (leader, _)| !leader.is_some_and(|node| image.is_live(node)));
    name_partitions(image, &all.into_keys().collect::<Vec<_>>(), "has no leader")
}

fn without_secrets(mut image: Image) -> Image {
    for settings in image.broker_configs.values_mut() {
        settings.retain(|name, value| !settings::has_secret(name, value));
    }
    for job in image.bridge_jobs.values_mut() {
        Arc::make_mut(job).options = job.options.without_secrets();
    }
    image
}

/// Returns metadata with all acked changes. Fails if this node is not the controller.
async fn latest_image(node: &Node) -> anyhow::Result<Arc<Image>> {
    let confirmed = timeout(STEP_TIMEOUT, node.metadata.catch_up()).await;
    ensure!(
        matches!(confirmed, Ok(Ok(()))),
        "the controller is changing"
    );
    Ok(node.metadata.image())
}

async fn call(node: Arc<Node>, id: NodeId, round: Uuid, step: Step) -> anyhow::Result<Uploaded> {
    let time = if matches!(step, Step::Upload { .. }) {
        UPLOAD_TIMEOUT
    } else {
        STEP_TIMEOUT
    };
    if id == node.registry.node_id() {
        return timeout(time, node.take(round, step)).await?;
    }
    let response = node.metadata.call_unless_fenced(
        id,
        Kind::Backup,
        json(&(round, step)).map_err(Error::msg)?,
        time,
    );
    Ok(serde_json::from_slice(
        &response.await.map_err(Error::msg)?,
    )?)
}

impl<'a> Round<'a> {
    async fn cut(node: &'a Arc<Node>) -> anyhow::Result<Self> {
        let image = latest_image(node).await?;
        let needs_pause = [TRANSACTION_STATE, SHARE_GROUP_STATE]
            .iter()
            .any(|name| image.topics.contains_key(*name));
        let mut round = Self {
            node,
            id: Uuid::new_v4(),
            image: Arc::clone(&image),
            stages: Stages::new(needs_pause),
        };
        if let Some(why) = leaderless(&image) {
            round.stages.note(Source::Cluster, &why);
        }
        while let Some(stage) = round.stages.next() {
            round
                .on_all(|node| step_of_stage(&image, stage, node))
                .await;
            round.stages.finish(stage);
        }
        let latest = latest_image(node).await?;
        Arc::make_mut(&mut round.image).add_key_use_of(&latest);
        if leaders(&latest, |_| true) != leaders(&image, |_| true) {
            round
                .stages
                .note(Source::Cluster, "partitions or their leaders keep changing");
        }
        Ok(round)
    }

    /// Lets all live nodes take a step, and returns the results of those that succeed.
    async fn on_all(&mut self, step_of: impl Fn(NodeId) -> Step) -> Vec<(NodeId, Uploaded)> {
        let ids: Vec<_> = self.image.live_brokers().map(|(id, _)| id).collect();
        // A connection runs where it was opened, and the thread of backups blocks.
        let calls: Vec<_> = ids
            .iter()
            .map(|id| {
                self.node
                    .runtime
                    .spawn(call(Arc::clone(self.node), *id, self.id, step_of(*id)))
            })
            .collect();
        let mut results = Vec::new();
        for (id, result) in ids.into_iter().zip(join_all(calls).await) {
            match result.map_err(Error::new).flatten() {
                Ok(uploaded) => results.push((id, uploaded)),
                Err(error) => self.stages.note(Source::Node(id), &format!("{error:#}")),
            }
        }
        results
    }
}

impl Cluster for Arc<Node> {
    async fn prepare(&self) -> anyhow::Result<(Facts, Bucket)> {
        let image = self.metadata.image();
        let config = self.config.get();
        let backup = &config.backup;
        ensure!(
            !backup.restore_pending,
            "backups wait for chronosctl cluster resume-deliveries after a restore"
        );
        let facts = Facts {
            cluster_id: image.cluster_id.clone(),
            life: match image.restore {
                Some(Restore::Life(life)) => life,
                Some(Restore::Drill) | None => 0,
            },
            now: self.registry.now(),
            known: image.backup.generation.clone(),
            full_interval_ms: backup.full_interval_ms,
            retention_ms: (backup.retention_ms).saturating_add(self.registry.doubted_ms()),
            bytes_per_second: backup.bytes_per_second,
        };
        Ok((facts, self.bucket().await?))
    }

    async fn add_point(
        &self,
        bucket: &Bucket,
        generation: &mut Generation,
    ) -> anyhow::Result<bool> {
        add_point(self, bucket, generation).await
    }

    async fn note(&self, known: KnownGeneration) -> anyhow::Result<()> {
        let metadata = self.metadata.clone();
        let command = BackupCommand::NoteGeneration(known);
        let noted = async move { metadata.propose(Command::Backup(command)).await };
        // A connection runs where it was opened, and the thread of backups blocks.
        timeout(STEP_TIMEOUT, self.runtime.spawn(noted)).await???;
        Ok(())
    }
}

/// Returns whether a node has more to upload. After an error, the bucket may have a point that `generation` lacks.
async fn add_point(
    node: &Arc<Node>,
    bucket: &Bucket,
    generation: &mut Generation,
) -> anyhow::Result<bool> {
    let mut round = Round::cut(node).await?;
    for _ in 1..ATTEMPTS {
        let Some(why) = round.stages.problem() else {
            break;
        };
        debug!(why, "the backup cuts the logs again");
        sleep(RETRY_AFTER).await;
        round = Round::cut(node).await?;
    }
    let (name, number, image) = (
        &generation.name,
        generation.points.len(),
        Arc::clone(&round.image),
    );
    let mut of_node = node.config.get().own_values();
    // A restored node may have another bucket.
    of_node.remove("backup.url");
    let metadata = StoredMetadata {
        image: without_secrets((*image).clone()),
        defaults: node.config.get().shared_values(),
        of_node,
    };
    let mut point = Point {
        version: VERSION,
        name: name.point(number),
        time: node.registry.now(),
        problem: None,
        metadata: (metadata != generation.metadata).then_some(metadata),
        chains: Vec::new(),
        packs: Vec::new(),
    };
    let upload = |node| {
        let led = generation
            .chains
            .iter()
            .filter(|(key, _)| image.leader_of(**key) == Some(node));
        Step::Upload {
            generation: name.clone(),
            point: number,
            chains: led.map(|(key, chain)| (*key, chain.clone())).collect(),
        }
    };
    let mut behind = None;
    for (id, uploaded) in round.on_all(upload).await {
        if let Some(pack) = uploaded.packs.last()
            && !bucket.has(&name.pack(pack)).await?
        {
            round.stages.note(Source::Node(id), "its uploads are not in the controller's backup; all nodes need the same bucket, or a shared folder");
            continue;
        }
        if let Some(why) = uploaded.problem {
            round.stages.note(Source::Node(id), &why);
        }
        if uploaded.is_behind {
            behind = Some(format!(
                "node {id} has more to upload; if this lasts, raise backup.max.bytes.per.second"
            ));
        }
        point.chains.extend(uploaded.chains);
        point.packs.extend(uploaded.packs);
    }
    point.problem = round.stages.problem().or(behind.clone());
    debug!(
        point = point.name,
        packs = point.packs.len(),
        problem = point.problem,
        "writing a point of the backup"
    );
    generation.write(bucket, point).await?;
    Ok(behind.is_some())
}
