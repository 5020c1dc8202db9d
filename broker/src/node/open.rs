//! Opens the stored state of a node: metadata, journal, indexes and partitions.

use std::{net::SocketAddr, sync::Arc};

use anyhow::Context;
use cluster::{ClientAddress, ClusterMember, replicas::ReplicaManager, single_node};
use common::units::NodeId;
use data_plane::capacity;
use metadata::{Command, Image, Metadata, MetadataOptions, PartitionState};
use partition::{
    Registry, RegistryOptions, firing::fire_loop::FireHandle, held::key_index::KeyIndex,
    message_ids::MessageIdIndex,
};
use peers::level::Level;
use scheduler::Clock;
use settings::LiveConfig;
use storage::{
    data_dir::{DataDir, FORMAT},
    disk::{
        FileCache, RealDisk,
        filesystem_sync::{FileSystem, FilesystemSync},
    },
    journal::{self, Journal},
    log::{JournalOptions, Syncer, SyncerOptions},
};
use telemetry::Metrics;
use tokio::runtime::Handle;
use tracing::{info, warn};

use super::shared::Shared;

/// The number of threads that sync logs. With two, one slow log does not delay all others.
const SYNC_THREADS: usize = 2;

/// The highest number of threads that deliver held records. Up to this number there is one for each processor.
const FIRE_LOOPS_MAX: usize = 4;

/// The open parts of a node.
pub(super) struct Opened {
    pub(super) metrics: Arc<Metrics>,
    pub(super) metadata: Metadata,
    pub(super) syncer: Syncer,
    pub(super) fire: FireHandle,
    pub(super) dedup: Arc<MessageIdIndex>,
    pub(super) registry: Arc<Registry>,
    /// Copies partitions between the nodes of a cluster; `None` if the node runs alone.
    pub(super) replicas: Option<Arc<ReplicaManager>>,
}

/// Opens all parts. The metadata decides which partitions there are.
pub(super) async fn open(
    live: &LiveConfig,
    (data_dir, clock): (&Arc<DataDir>, &Arc<dyn Clock>),
    kafka_at: &[SocketAddr],
    member: Option<&Arc<ClusterMember>>,
) -> anyhow::Result<Opened> {
    let config = live.get();
    let clients = ClientAddress::of(&config, kafka_at);
    let metrics = Arc::new(Metrics::new()?);
    let metadata = if let Some(member) = member {
        let metadata = member.open_metadata(data_dir).await?;
        if metadata.is_leader() && !metadata.image().has_members() {
            // This node has formed the cluster, perhaps with the topics of an earlier release.
            keep_ended_rule(&metadata, data_dir).await?;
        }
        let shared = Shared::new(member, &metadata, live, data_dir);
        shared.register(&clients).await?;
        metadata
    } else {
        let options = MetadataOptions {
            node_id: config.node_id,
            host: clients.host,
            port: clients.port,
            rack: clients.rack,
            listeners: clients.listeners,
        };
        let metadata = Metadata::open(data_dir.path(), options).await?;
        // A start must work on a full disk.
        if let Err(error) = stamp_format(&metadata, data_dir).await {
            warn!(%error, "cannot note the format of this release in the data folder; the next start tries again");
        }
        metadata
    };
    let journal = open_journal(data_dir, &metadata.image(), config.node_id)?;
    let syncer = start_syncer(data_dir, journal, &metrics, config.flush_journal_bytes)?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let fire = FireHandle::new(cores.min(FIRE_LOOPS_MAX));
    let keys = KeyIndex::open_in(data_dir).context("cannot open the index of schedule keys")?;
    let dedup = MessageIdIndex::open(data_dir.path(), Arc::clone(clock), Arc::clone(&metrics))?;
    let dedup = Arc::new(dedup);
    let registry = Arc::new(Registry::new(RegistryOptions {
        data_dir: Arc::clone(data_dir),
        node_id: config.node_id,
        is_member: member.is_some(),
        disk: Arc::new(RealDisk),
        timer_disk: Arc::new(FileCache::new(Arc::new(RealDisk), capacity::timer_files())),
        syncer: syncer.clone(),
        clock: Arc::clone(clock),
        config: live.clone(),
        fire: fire.clone(),
        metrics: Arc::clone(&metrics),
        keys: Arc::new(keys),
        dedup: Arc::clone(&dedup),
    }));
    registry.sweep(&metadata.image());
    let replicas = member
        .zip(config.cluster.as_ref())
        .map(|(member, cluster)| {
            let replicas = ReplicaManager::new(
                metadata.clone(),
                Arc::clone(&registry),
                Arc::clone(member.peers()),
                cluster,
                live,
            );
            member.replicate(&replicas);
            replicas
        });
    super::follow::reconcile(&registry, &metadata, replicas.as_ref()).await?;
    if member.is_none()
        && single_node::mark_lost_ids(&metadata, &registry)
            .await
            .context("cannot note which message ids are lost")?
    {
        super::follow::reconcile(&registry, &metadata, None).await?;
    }
    Ok(Opened {
        metrics,
        metadata,
        syncer,
        fire,
        dedup,
        registry,
        replicas,
    })
}

/// Gives the folder of a single node the format of this release, so that earlier releases refuse it.
async fn stamp_format(metadata: &Metadata, data_dir: &DataDir) -> anyhow::Result<()> {
    keep_ended_rule(metadata, data_dir).await?;
    Ok(data_dir.raise_format(FORMAT)?)
}

/// Lets the topics of a single node treat ended schedules as before its upgrade. Release 0.2.0 forgot them. A folder without a format does not say which
/// release has written it, but each later release leaves traces.
async fn keep_ended_rule(metadata: &Metadata, data_dir: &DataDir) -> anyhow::Result<()> {
    let image = metadata.image();
    let is_stamped = !Level(data_dir.format()).is_first();
    if is_stamped || !image.topics.values().any(|topic| topic.lacks_ended_rule()) {
        return Ok(());
    }
    let remembered = image.restore.is_some()
        || (image.topics.values()).any(|topic| !topic.header_version.is_first())
        || KeyIndex::has_counted_syncs(data_dir);
    let forgot = !remembered;
    metadata.propose(Command::KeepEndedRule { forgot }).await?;
    info!(
        remembered,
        "topics of earlier releases keep their rule for ended schedules; chronos.schedule.ended changes it"
    );
    Ok(())
}

/// Completes the segments with data that only the journal has. Gives up a damaged journal if each log of the node will be compared with another one.
fn open_journal(
    data_dir: &DataDir,
    image: &Image,
    node: NodeId,
) -> anyhow::Result<Option<Journal>> {
    let partitions = || image.topics.values().flat_map(|topic| &topic.partitions);
    let is_believed = |p: &PartitionState| {
        p.isr == [node] || p.isr.contains(&node) && !p.unproven.contains(&node)
    };
    let (journal, recovery) = match Journal::open(&RealDisk, data_dir.path()) {
        Err(error)
            if error.is_damage() && image.has_members() && !partitions().any(is_believed) =>
        {
            warn!(why = %error, "the journal is moved aside; the other replicas have its records");
            journal::damaged::move_aside(&RealDisk, data_dir.path())?;
            return Ok(None);
        }
        opened => opened?,
    };
    if recovery.rounds > 0 {
        info!(
            rounds = recovery.rounds,
            bytes = recovery.bytes,
            written_bytes = recovery.written_bytes,
            segments = recovery.segments,
            passed_over = recovery.skipped_entries,
            "journal replayed"
        );
    }
    Ok(journal)
}

/// Starts the threads that sync all logs.
fn start_syncer(
    data_dir: &DataDir,
    journal: Option<Journal>,
    metrics: &Arc<Metrics>,
    journal_bytes: u64,
) -> anyhow::Result<Syncer> {
    let disk = Arc::new(RealDisk);
    let journal = match journal {
        Some(unwanted) if journal_bytes == 0 => {
            unwanted.remove(&*disk)?;
            None
        }
        other => other,
    };
    let on_sync = Arc::clone(metrics);
    let filesystem = FileSystem::of(data_dir.path())?;
    let journal = (journal_bytes > 0).then(|| JournalOptions {
        disk,
        node_dir: data_dir.path().to_path_buf(),
        journal,
        bytes_max: journal_bytes,
    });
    Ok(Syncer::start(SyncerOptions {
        threads: SYNC_THREADS,
        on_sync: Some(Arc::new(move |synced| on_sync.synced(synced))),
        filesystem: filesystem.map(|all| -> Arc<dyn FilesystemSync> { Arc::new(all) }),
        journal,
        runtime: Some(Handle::current()),
    })?)
}
