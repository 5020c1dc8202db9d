//! A node's part in the rounds of the controller: it pauses commits, cuts the logs that it leads, and uploads from the cuts.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use anyhow::{Context, anyhow, ensure};
use common::units::{LeaderEpoch, PartitionKey};
use coordinators::transaction::Transactions;
use metadata::{Image, Metadata};
use parking_lot::Mutex;
use partition::{Registry, Slot};
use peers::Restore;
use serde::{Deserialize, Serialize};
use settings::{BackupUrl, LiveConfig};
use storage::log::Cut;
use tokio::{
    runtime::Handle,
    sync::OwnedRwLockWriteGuard,
    task::spawn_blocking,
    time::{Instant, sleep_until, timeout_at},
};
use uuid::Uuid;

use crate::{
    bucket::Bucket,
    format::{Chain, GenerationName},
    upload::{Source, Upload, Uploaded},
};

/// How long a node may take for a step before the upload.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest pause of commits on a single node. In a cluster, it is half the session timeout.
const PAUSE_ALONE: Duration = Duration::from_secs(1);
/// Cuts without an upload are dropped after this time.
const ROUND_TIMEOUT: Duration = STEP_TIMEOUT.saturating_mul(7);
const SLOW_COMMIT: &str = "the commit of a transaction, or a dead letter, waits for a partition";
/// A problem names so many partitions.
const NAMED_MAX: usize = 20;

/// Returns a sentence that says the same about each of some partitions; `None` without any.
pub(crate) fn name_partitions(image: &Image, keys: &[PartitionKey], fault: &str) -> Option<String> {
    let names = keys
        .iter()
        .take(NAMED_MAX)
        .map(|key| partition_name(image, *key));
    let names = names.collect::<Vec<_>>().join(", ");
    match keys.len() {
        0 => None,
        1 => Some(format!("partition {names} {fault}")),
        2..=NAMED_MAX => Some(format!("each of the partitions {names} {fault}")),
        count => Some(format!(
            "each of the partitions {names} and {} more {fault}",
            count - NAMED_MAX
        )),
    }
}

pub(crate) fn partition_name(image: &Image, PartitionKey { topic, index }: PartitionKey) -> String {
    match image.topic_by_id(topic) {
        Some(topic) => format!("{}-{index}", topic.name),
        None => format!("{topic}-{index}"),
    }
}

/// A step of a round.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Follow this version of the metadata. Fails if a commit is stuck: a pause would only stop the others.
    Begin(u64),
    /// Pause commits and dead letters.
    Pause,
    /// Cut these partitions, if this node leads them in these epochs.
    Cut(Vec<(PartitionKey, LeaderEpoch)>),
    /// Let commits continue. Fails if they already have.
    Resume,
    /// Upload what the chains lack.
    Upload {
        generation: GenerationName,
        point: usize,
        chains: Vec<(PartitionKey, Chain)>,
    },
}

#[derive(Debug, Default)]
struct Round {
    pause: Option<OwnedRwLockWriteGuard<()>>,
    cuts: Vec<(PartitionKey, Cut)>,
}

/// The parts of a node that backups use.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) metadata: Metadata,
    pub(crate) registry: Arc<Registry>,
    pub(crate) config: LiveConfig,
    /// The runtime that serves clients and other nodes.
    pub(crate) runtime: Handle,
    /// The runtime for requests to the bucket.
    pub(crate) backup_runtime: OnceLock<Handle>,
    transactions: Transactions,
    rounds: Mutex<HashMap<Uuid, Round>>,
}

impl Node {
    pub(crate) fn new(
        metadata: Metadata,
        registry: Arc<Registry>,
        transactions: Transactions,
        config: LiveConfig,
    ) -> Self {
        Self {
            metadata,
            registry,
            config,
            runtime: Handle::current(),
            backup_runtime: OnceLock::new(),
            transactions,
            rounds: Mutex::default(),
        }
    }

    /// Returns the place of the backup, or why there is none.
    pub(crate) fn url(&self) -> anyhow::Result<BackupUrl> {
        ensure!(
            self.metadata.image().restore != Some(Restore::Drill),
            "a drill makes no backups"
        );
        self.config
            .get()
            .backup
            .url
            .clone()
            .context("backup.url is not set")
    }

    pub(crate) async fn bucket(&self) -> anyhow::Result<Bucket> {
        Bucket::open(self.url()?, &self.config.get().backup).await
    }

    /// Takes a step. Only an upload returns anything.
    pub(crate) async fn take(self: Arc<Self>, round: Uuid, step: Step) -> anyhow::Result<Uploaded> {
        match step {
            Step::Begin(version) => self.begin(round, version).await?,
            Step::Pause => self.pause(round).await?,
            Step::Cut(partitions) => spawn_blocking(move || self.cut(round, &partitions)).await??,
            Step::Resume => ensure!(
                self.resume(round),
                "the pause of commits has ended before all logs were cut"
            ),
            Step::Upload {
                generation,
                point,
                chains,
            } => {
                let cuts = self
                    .rounds
                    .lock()
                    .remove(&round)
                    .context("the round has ended")?
                    .cuts;
                let mut chains: HashMap<_, _> = chains.into_iter().collect();
                let sources = cuts
                    .into_iter()
                    .map(|(key, cut)| Source {
                        key,
                        cut,
                        chain: chains.remove(&key),
                    })
                    .collect();
                let runtime = self
                    .backup_runtime
                    .get()
                    .context("the node is starting")?
                    .clone();
                let rate = self.config.get().backup.bytes_per_second;
                return runtime
                    .spawn(async move {
                        Upload::new(self.bucket().await?, generation, rate)
                            .run(sources, point)
                            .await
                    })
                    .await?;
            }
        }
        Ok(Uploaded::default())
    }

    async fn begin(self: Arc<Self>, round: Uuid, version: u64) -> anyhow::Result<()> {
        self.url()?;
        self.rounds.lock().insert(round, Round::default());
        self.at(Instant::now() + ROUND_TIMEOUT, move |node| {
            node.rounds.lock().remove(&round);
        });
        let until = Instant::now() + STEP_TIMEOUT / 2;
        timeout_at(until, self.registry.reconciled_to(version))
            .await
            .ok()
            .context("it is opening partitions")?;
        Ok(timeout_at(until, self.transactions.finish_commits())
            .await
            .ok()
            .context(SLOW_COMMIT)??)
    }

    async fn pause(self: Arc<Self>, round: Uuid) -> anyhow::Result<()> {
        let pause = self
            .config
            .get()
            .cluster
            .as_ref()
            .map_or(PAUSE_ALONE, |cluster| cluster.timeouts.session / 2);
        let until = Instant::now() + pause;
        let paused = async {
            let guard = Arc::clone(&self.registry.cut_lock).write_owned().await;
            self.transactions.finish_commits().await.map(|()| guard)
        };
        let guard = timeout_at(until, paused)
            .await
            .ok()
            .context(SLOW_COMMIT)??;
        self.rounds
            .lock()
            .get_mut(&round)
            .context("the round has ended")?
            .pause = Some(guard);
        self.at(until, move |node| _ = node.resume(round));
        Ok(())
    }

    /// Cleans up later, since the controller may never call again.
    fn at(self: &Arc<Self>, time: Instant, clean_up: impl FnOnce(Arc<Self>) + Send + 'static) {
        let node = Arc::downgrade(self);
        tokio::spawn(async move {
            sleep_until(time).await;
            node.upgrade().map(clean_up)
        });
    }

    /// Returns whether commits were paused.
    fn resume(&self, round: Uuid) -> bool {
        self.rounds
            .lock()
            .get_mut(&round)
            .and_then(|round| round.pause.take())
            .is_some()
    }

    /// Cuts all partitions that it can, and names the others.
    fn cut(&self, round: Uuid, partitions: &[(PartitionKey, LeaderEpoch)]) -> anyhow::Result<()> {
        let mut cuts = Vec::new();
        let mut missing = Vec::new();
        for &(key, epoch) in partitions {
            match self.cut_one(key, epoch) {
                Some(cut) => cuts.push((key, cut)),
                None => missing.push(key),
            }
        }
        self.rounds
            .lock()
            .get_mut(&round)
            .context("the round has ended")?
            .cuts
            .extend(cuts);
        let fault = "is offline, or its leader is changing";
        name_partitions(&self.metadata.image(), &missing, fault)
            .map_or(Ok(()), |why| Err(anyhow!(why)))
    }

    fn cut_one(&self, key: PartitionKey, epoch: LeaderEpoch) -> Option<Cut> {
        let Slot::Online(partition) = self.registry.get(key)? else {
            return None;
        };
        let cut = (partition.leader_epoch() == epoch && partition.knows_committed())
            .then(|| partition.log().cut(epoch))?;
        (partition.leader_epoch() == epoch && partition.leads()).then_some(cut)
    }
}
