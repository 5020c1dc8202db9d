//! Reads the metadata, and proposes changes to Raft.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use common::units::NodeId;
use futures::future::BoxFuture;
use openraft::{Config, Raft, SnapshotPolicy, async_runtime::watch::WatchReceiver};
use peers::Peers;
use settings::ClusterTimeouts;
use storage::kv::Kv;
use tokio::sync::{Mutex, MutexGuard, watch};

use crate::{
    cluster_change::Endpoints,
    command::Command,
    error::MetadataError,
    image::Image,
    outcome::Outcome,
    quorum::Quorum,
    raft::{
        hard_state::HardStateFile,
        log_store::LogStore,
        log_writer::SaveTimes,
        network::Network,
        state_machine::StateMachine,
        types::{RaftId, RaftNode, Types},
    },
};

/// The number of applied entries after which a snapshot replaces them. It limits the log and the time of a start.
const SNAPSHOT_EVERY: u64 = 500;
/// The number of entries that are kept behind a snapshot for voters that lag a little.
const ENTRIES_KEPT: u64 = 100;
/// The interval at which a single node, which always leads, checks its timers.
const HEARTBEAT_ALONE_MS: u64 = 250;
/// How long a node that lacks more than the log has may take to install the metadata. The time for sending it is added.
const SNAPSHOT_TIMEOUT_MS: u64 = 30_000;
/// The start fails if this node has not become the leader within this time. With one voter this takes milliseconds.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The properties with which a node registers.
#[derive(Clone, Debug)]
pub struct MetadataOptions {
    /// The id of the node.
    pub node_id: NodeId,
    /// The host that clients connect to.
    pub host: String,
    /// The port that clients connect to.
    pub port: u16,
    /// The rack of the node.
    pub rack: Option<String>,
    /// The addresses of the listeners.
    pub listeners: Endpoints,
}

/// How a node takes part in a cluster of several nodes.
#[derive(Clone, Debug)]
pub struct MemberOptions {
    /// The id of this node's metadata log.
    pub raft_id: u64,
    /// This node as the others know it.
    pub node: RaftNode,
    /// The connections to the other nodes.
    pub peers: Arc<Peers>,
}

/// Access to the cluster metadata. All clones share the same state.
#[derive(Clone, Debug)]
pub struct Metadata {
    pub(super) raft: Raft<Types, StateMachine>,
    pub(super) network: Network,
    images: watch::Sender<Arc<Image>>,
    dir: Arc<Path>,
    settings: Arc<Mutex<()>>,
    pub(super) save_times: SaveTimes,
    /// The last term whose controller has begun to hand over.
    pub(super) handed_over_in: Arc<AtomicU64>,
}

impl Metadata {
    /// Opens or creates the metadata in `dir`, applies all entries of its log, and registers this node.
    ///
    /// # Errors
    ///
    /// Returns [`MetadataError::Unreadable`], [`MetadataError::Store`] or [`MetadataError::Forgotten`] if acked
    /// metadata is missing or damaged. Nothing is changed in this case: somebody has to repair the folder or restore a
    /// backup.
    pub fn open(
        dir: &Path,
        options: MetadataOptions,
    ) -> BoxFuture<'_, Result<Self, MetadataError>> {
        Box::pin(async move {
            let id = RaftId::from(options.node_id.0.unsigned_abs());
            let (metadata, store) = Self::start(dir, id, None).await?;
            metadata.lead(id, RaftNode::default()).await?;
            let MetadataOptions {
                node_id: id,
                host,
                port,
                rack,
                listeners,
            } = options;
            metadata
                .propose(Command::RegisterBroker {
                    id,
                    host,
                    port,
                    rack,
                    listeners,
                })
                .await?;
            store.keep_room();
            Ok(metadata)
        })
    }

    /// Opens the metadata of a node that belongs to a cluster, or that joins one: then the log is empty, and another node fills it. Does not wait for the other nodes.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn open_member(
        dir: &Path,
        options: MemberOptions,
    ) -> BoxFuture<'_, Result<Self, MetadataError>> {
        Box::pin(async move {
            let MemberOptions {
                raft_id,
                node,
                peers,
            } = options;
            let (metadata, store) = Self::start(dir, raft_id, Some(peers)).await?;
            let voters = metadata.raft.voter_ids().collect::<Vec<_>>();
            if voters == [raft_id] {
                metadata.lead(raft_id, node).await?;
            }
            store.keep_room();
            Ok(metadata)
        })
    }

    /// Creates a cluster that has only this node. Others can join it.
    pub fn found(dir: &Path, options: MemberOptions) -> BoxFuture<'_, Result<Self, MetadataError>> {
        Box::pin(async move {
            let id = options.raft_id;
            let (metadata, store) = Self::start(dir, id, Some(options.peers)).await?;
            metadata.lead(id, options.node).await?;
            store.keep_room();
            Ok(metadata)
        })
    }

    /// Returns the metadata of a node that has run alone, and closes it again.
    pub fn read_alone(
        dir: &Path,
        node_id: NodeId,
    ) -> BoxFuture<'_, Result<Arc<Image>, MetadataError>> {
        Box::pin(async move {
            let id = RaftId::from(node_id.0.unsigned_abs());
            let (metadata, store) = Self::start(dir, id, None).await?;
            metadata.lead(id, RaftNode::default()).await?;
            let image = metadata.image();
            metadata.stop().await;
            drop(metadata);
            // The tasks of Raft end a moment later, and the store can be open only once: if they hang, its next opening fails.
            let began = tokio::time::Instant::now();
            while Arc::strong_count(&store) > 1 && began.elapsed() < Duration::from_secs(30) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Ok(image)
        })
    }

    async fn start(
        dir: &Path,
        id: RaftId,
        peers: Option<Arc<Peers>>,
    ) -> Result<(Self, Arc<Kv>), MetadataError> {
        let kv = Arc::new(Kv::open(&dir.join("kv"))?);
        let hard_state = HardStateFile::open(&dir.join("raft"))?;
        let (log, is_new) = LogStore::open(Arc::clone(&kv), hard_state)?;
        if is_new && has_partitions(dir) {
            return Err(MetadataError::Forgotten(dir.to_path_buf()));
        }
        let store = Arc::clone(&kv);
        let machine = StateMachine::open(kv)?;
        let images = machine.images();
        let config = Arc::new(raft_config(peers.as_deref().map(Peers::timeouts))?);
        let network = Network {
            own: id,
            peers,
            images: images.subscribe(),
            first_version: images.borrow().version,
        };
        let save_times = log.save_times();
        let raft = Raft::new(id, config, network.clone(), log, machine)
            .await
            .map_err(not_agreed)?;
        let metadata = Self {
            raft,
            network,
            images,
            dir: dir.into(),
            settings: Arc::default(),
            save_times,
            handed_over_in: Arc::default(),
        };
        Ok((metadata, store))
    }

    /// Returns the current metadata.
    pub fn image(&self) -> Arc<Image> {
        Arc::clone(&self.images.borrow())
    }

    /// Returns a receiver for all further versions of the metadata.
    pub fn watch(&self) -> watch::Receiver<Arc<Image>> {
        self.images.subscribe()
    }

    /// Locks settings for a change that depends on their current values. Without the lock, two clients could overwrite
    /// each other's changes.
    pub async fn lock_settings(&self) -> MutexGuard<'_, ()> {
        self.settings.lock().await
    }

    /// Changes the metadata. When this returns, the change is agreed, durable and part of [`Self::image`].
    ///
    /// # Errors
    ///
    /// After [`MetadataError::StorageFull`] nothing has changed. After [`MetadataError::NotAgreed`] the change may or
    /// may not take effect.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, MetadataError>> {
        Box::pin(async move {
            self.image().check_level(&command)?;
            // The free space is checked before, because a key-value store that fails on a full disk in the middle of a
            // write must be reopened.
            if free_bytes(&self.dir).is_some_and(|free| free < FREE_BYTES_MIN) {
                return Err(MetadataError::StorageFull);
            }
            if let Some(peers) = &self.network.peers {
                return self.propose_anywhere(peers, command).await;
            }
            match self.raft.client_write(command).await {
                Ok(written) => Ok(written.data),
                Err(error) => Err(not_agreed(error)),
            }
        })
    }

    /// Returns the state of the Raft quorum.
    pub fn quorum(&self) -> Quorum {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let members = &metrics.membership_config;
        let id = |id: RaftId| {
            let node = members.nodes().find(|(raft_id, _)| **raft_id == id);
            node.map_or(NodeId::NONE, |(_, node)| node.broker_id(id))
        };
        // A stopped Raft node still reports the last leader that it knew.
        let leader = metrics
            .current_leader
            .filter(|_| metrics.running_state.is_ok());
        Quorum {
            leader: leader.map_or(NodeId::NONE, id),
            term: i32::try_from(metrics.current_term).unwrap_or(i32::MAX),
            log_end: metrics
                .last_log_index
                .map_or(0, |index| i64::try_from(index + 1).unwrap_or(i64::MAX)),
            applied: metrics.last_applied.map_or(0, |applied| {
                i64::try_from(applied.index + 1).unwrap_or(i64::MAX)
            }),
            voters: members.voter_ids().map(id).collect(),
        }
    }

    /// Stops Raft. All agreed changes are already durable.
    pub async fn stop(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(%error, "stopping the metadata log failed");
        }
    }

    /// Makes this node the leader of its one-voter cluster, and applies all entries of the log. Creates the cluster if there is none.
    async fn lead(&self, id: RaftId, node: RaftNode) -> Result<(), MetadataError> {
        if !self.raft.is_initialized().await.map_err(not_agreed)? {
            let voters = BTreeMap::from([(id, node)]);
            self.raft.initialize(voters).await.map_err(not_agreed)?;
        } else if self.raft.voter_ids().any(|voter| voter != id) {
            return Err(MetadataError::OfCluster);
        } else if !self.raft.is_leader() {
            // There is no other voter that could be the leader, so the election does not have to wait for a timeout.
            self.raft.trigger().elect(false).await.map_err(not_agreed)?;
        }
        self.raft
            .wait_for_recovery(Some(START_TIMEOUT))
            .await
            .map_err(not_agreed)?;
        if self.image().cluster_id.is_empty() {
            let cluster_id = random_uuid();
            self.propose(Command::InitCluster { cluster_id }).await?;
        }
        Ok(())
    }
}

/// The free disk space below which metadata changes are refused. A change takes a few kilobytes, a snapshot somewhat
/// more.
const FREE_BYTES_MIN: u64 = 1 << 20;

fn free_bytes(dir: &Path) -> Option<u64> {
    let stat = rustix::fs::statvfs(dir).ok()?;
    Some(stat.f_bavail.saturating_mul(stat.f_frsize))
}

fn has_partitions(dir: &Path) -> bool {
    std::fs::read_dir(dir.join("partitions"))
        .is_ok_and(|mut entries| entries.any(|e| e.is_ok_and(|e| e.path().is_dir())))
}

fn raft_config(timeouts: Option<ClusterTimeouts>) -> Result<Config, MetadataError> {
    let alone = Config {
        cluster_name: "chronosdb".into(),
        heartbeat_interval: HEARTBEAT_ALONE_MS,
        election_timeout_min: 4 * HEARTBEAT_ALONE_MS,
        election_timeout_max: 8 * HEARTBEAT_ALONE_MS,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        ..Config::default()
    };
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let config = if let Some(timeouts) = timeouts {
        Config {
            // openraft takes its timeouts for calls from this. `Metadata::send_heartbeats` sends heartbeats more often.
            heartbeat_interval: millis(timeouts.round_trip_max()),
            election_timeout_min: millis(timeouts.election),
            election_timeout_max: millis(timeouts.lease()),
            install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
            enable_pre_vote: Some(true),
            // A restarted leader could have an old image, so it asks for votes again.
            enable_leader_restore: Some(false),
            // A node that was started with an old copy of its folder must not end the leader.
            allow_log_reversion: Some(true),
            ..alone
        }
    } else {
        alone
    };
    config.validate().map_err(not_agreed)
}

pub(super) fn not_agreed(error: impl std::fmt::Display) -> MetadataError {
    MetadataError::NotAgreed(error.to_string())
}

/// Returns a random UUID in Kafka's form: 22 characters of URL-safe base64 without padding.
pub fn random_uuid() -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let number = uuid::Uuid::new_v4().as_u128();
    // 128 bits are 21 digits of 6 bits and one of 2 bits. Base64 fills the last digit with zeros on the right.
    let digit = |i: u32| {
        let six = if i < 21 {
            (number >> (122 - 6 * i)) & 63
        } else {
            (number << 4) & 63
        };
        usize::try_from(six)
            .ok()
            .and_then(|at| DIGITS.get(at))
            .map_or('A', |d| char::from(*d))
    };
    (0..22).map(digit).collect()
}
