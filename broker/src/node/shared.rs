//! Keeps a node in step with the level and the shared settings of its cluster.

use std::{io, sync::Arc, time::Duration};

use anyhow::{Context, bail};
use cluster::{ClientAddress, ClusterMember, upgrade::ComparedSettings};
use metadata::{Command, Metadata};
use peers::level::Level;
use settings::LiveConfig;
use storage::data_dir::DataDir;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// The pause before a step that has failed is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The parts of a node that follow the level and the shared settings.
pub(super) struct Shared {
    member: Arc<ClusterMember>,
    metadata: Metadata,
    config: LiveConfig,
    data_dir: Arc<DataDir>,
}

impl Shared {
    pub(super) fn new(
        member: &Arc<ClusterMember>,
        metadata: &Metadata,
        config: &LiveConfig,
        data_dir: &Arc<DataDir>,
    ) -> Self {
        Self {
            member: Arc::clone(member),
            metadata: metadata.clone(),
            config: config.clone(),
            data_dir: Arc::clone(data_dir),
        }
    }

    /// Registers this start of the node. If the node has just formed the cluster, it first sets the cluster level.
    pub(super) async fn register(&self, clients: &ClientAddress) -> anyhow::Result<()> {
        let settings = ComparedSettings::of(&self.config);
        let format = Level(self.data_dir.format());
        let seeds = (self.config.get().cluster.as_ref()).map_or(0, |cluster| cluster.seeds.len());
        let chosen = (self.member).choose_first_level(format, settings.shared.clone(), seeds);
        chosen
            .await
            .map_err(anyhow::Error::msg)
            .context("cannot set the level of the new cluster")?;
        tokio::select! {
            registered = self.member.register(clients, settings) => registered?,
            () = self.follow_level() => {}
            () = self.metadata.ended() => bail!("the metadata log has failed; the messages above say why"),
        }
        cluster::measure_clocks(&self.member, &self.metadata).await;
        self.apply_level().await;
        Ok(())
    }

    /// Follows the level, and declares the settings of this node, until the node stops.
    pub(super) async fn run(self, stopped: CancellationToken) {
        tokio::select! {
            biased;
            () = stopped.cancelled() => {}
            () = self.follow_level() => {}
            () = self.declare_settings() => {}
        }
    }

    /// Applies each new level of the cluster. Never returns.
    async fn follow_level(&self) {
        let mut images = self.metadata.watch();
        loop {
            let format = self.data_dir.format();
            // The sender lives as long as `self.metadata`.
            let _ = images.wait_for(|image| image.level.0 > format).await;
            if !self.apply_level().await {
                sleep(RETRY_AFTER).await;
            }
        }
    }

    /// Keeps releases below the level of the cluster away from this node's connections and from its folder. Returns false if the disk has failed.
    async fn apply_level(&self) -> bool {
        let level = self.metadata.image().level;
        self.member.levels().raise_cluster(level);
        let data_dir = Arc::clone(&self.data_dir);
        let raised = tokio::task::spawn_blocking(move || data_dir.raise_format(level.0)).await;
        let raised = raised.unwrap_or_else(|error| Err(io::Error::other(error)));
        if let Err(error) = &raised {
            warn!(%error, "cannot write the level of the cluster to node.json yet");
        }
        raised.is_ok()
    }

    /// Writes the shared settings of this node's file to the metadata, whenever it has others. Never returns.
    async fn declare_settings(&self) {
        let (mut images, mut reloads) = (self.metadata.watch(), self.config.reloads());
        let node = self.config.get().node_id;
        let mut settings = self.config.of_file().shared_values();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let takes_part = image.brokers.contains_key(&node);
            if takes_part && image.shared_settings.files.get(&node) != Some(&settings) {
                let settings = settings.clone();
                let declared = self
                    .metadata
                    .propose(Command::DeclareSettings { node, settings });
                if let Err(error) = declared.await {
                    warn!(%error, "cannot send the settings of this node to the cluster yet");
                    sleep(RETRY_AFTER).await;
                    images.mark_changed();
                }
            }
            // The senders live as long as `self`.
            tokio::select! {
                biased;
                _ = reloads.changed() => settings = self.config.of_file().shared_values(),
                _ = images.changed() => {}
            }
        }
    }
}
