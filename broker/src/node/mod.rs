//! Starts all parts of a node in order, and stops them in reverse order.
//!
//! The order is: data folder, metadata, partitions, delivery of held records, listeners. The node also starts if a
//! partition cannot be opened.

mod admin;
mod clock_watch;
mod follow;
mod listener;
mod membership;
mod open;
mod serve;
mod shared;
mod shares;
mod tasks;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use backup::Backups;
use cluster::{ClusterMember, WaitReason, replicas::ReplicaManager};
use coordinators::{
    CoordinatorOptions,
    group::Groups,
    transaction::{self, Transactions},
};
use data_plane::{
    Broker,
    api::{FetchSessions, VerifiedBytes, in_flight::InFlight, partition_limit::PartitionLimit},
    auth::{Auth, OpenListeners},
    capacity::Capacity,
    for_tests::{self, ForTests},
    key_placements::{Findings, Notes, missed_cancels},
};
use delivery::Sessions;
use housekeeping::{retention, unused_memory::return_unused_memory};
use jobs::{
    bridge::{BridgeJobs, NodeAddresses},
    replay::job::{self, ReplayJobs},
};
use metadata::{CONSUMER_OFFSETS, Metadata, TRANSACTION_STATE};
use partition::{
    BUSY_LOG_BYTES, Registry, UNSYNCED_BYTES,
    background::{compaction, message_ids, scrub, zones},
    firing::fire_loop::FireHandle,
    registry::prepare,
};
use scheduler::{Clock, SystemClock};
use settings::{Config, LiveConfig};
use storage::{data_dir::DataDir, log::Syncer};
use telemetry::{Loggers, Metrics};
use tokio::{task::JoinHandle, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{error, info};

pub(crate) use self::membership::transport;
use self::{admin::AdminThreads, open::Opened, tasks::Tasks};
use crate::auth::bootstrap::Bootstrap;

/// The number of changed timers after which a partition writes a checkpoint of its timers. A start has to apply at most
/// this many changes again, and those of the last [`BUSY_LOG_INTERVAL`].
const BUSY_TIMER_CHANGES: u64 = 16 * 1024;

/// The interval at which logs with many changes are searched.
const BUSY_LOG_INTERVAL: Duration = Duration::from_secs(1);
/// The search interval while some logs are busy. A disk needs a tenth of a second to write what one log receives in this
/// time.
const BUSY_LOG_INTERVAL_SHORT: Duration = Duration::from_millis(250);

/// The interval at which the indexes are asked whether they have met damage.
const DAMAGED_INDEX_INTERVAL: Duration = Duration::from_secs(1);

/// A running node.
#[derive(Debug)]
pub struct Node {
    /// The addresses for Kafka clients, in the order of `listeners`.
    pub kafka: Vec<SocketAddr>,
    /// The address for metrics and health checks.
    pub http: SocketAddr,
    /// The address of the gRPC admin API.
    pub grpc: SocketAddr,
    metadata: Metadata,
    registry: Arc<Registry>,
    shutdown: DropGuard,
    syncer: Syncer,
    tasks: Tasks,
    admin: AdminThreads,
    reconcile: JoinHandle<()>,
    /// The node in its cluster; `None` if it runs alone.
    member: Option<Arc<ClusterMember>>,
    replicas: Option<Arc<ReplicaManager>>,
    // This must be the last field: no other part may use the folder after it is unlocked.
    _data_dir: Arc<DataDir>,
}

impl Node {
    /// Starts a node. Clients are served when this returns. Until then, `waits_for` says why a node of a cluster waits.
    pub async fn start(
        live: LiveConfig,
        loggers: Loggers,
        waits_for: WaitReason,
        for_tests: Option<Arc<ForTests>>,
    ) -> anyhow::Result<Self> {
        let config = live.get();
        // A mistake in one of these files changes nothing.
        let listeners = OpenListeners::open(&config)?;
        let bootstrap = Bootstrap::read(&config.access)?;
        // The folder is locked first: a second node with the same folder must not take the ports.
        let data_dir = open_folder(&config, for_tests.is_some())?;
        let log_dir = std::path::absolute(&config.data_dir)?;
        info!(folder = %log_dir.display(), node = config.node_id.0, "data folder");
        let stopped = CancellationToken::new();
        // A start that fails stops its tasks, too.
        let shutdown = stopped.clone().drop_guard();
        let clock = clock(for_tests.as_deref(), data_dir.path());
        let (ports, opened, member) =
            serve::open_with_ports(&live, &listeners, (&data_dir, &clock), waits_for, &stopped)
                .await?;
        let clock = membership::node_clock(member.as_ref(), clock);
        let unmoved_clock = unmoved(&clock, for_tests.as_deref());
        let at = ports.addresses()?;
        let Opened {
            metrics,
            metadata,
            syncer,
            fire,
            dedup,
            registry,
            replicas,
        } = opened;

        let bridge_jobs = BridgeJobs::new(&metadata, &registry, &live, &clock);
        bridge_jobs.recover().await;
        let mut tasks = Tasks::default();
        start_delivery(&mut tasks, &fire, &clock, &stopped)?;
        let groups = groups(&metadata, &registry, &live, &metrics, &unmoved_clock);
        tasks.spawn("managing groups", groups.clone().run(stopped.clone()));
        let context = transaction::TransactionContext {
            metadata: metadata.clone(),
            registry: Arc::clone(&registry),
            groups: groups.clone(),
            fire: fire.clone(),
            producer_ids: Arc::default(),
            config: live.clone(),
        };
        let (transactions, replay_jobs) =
            start_jobs(&context, (&clock, unmoved_clock), &mut tasks, &stopped);
        let auth = Arc::new(Auth::new(&config, listeners, metrics.security()));
        let host = shares::ShareHost::new(&clock, &auth, &metadata, member.as_ref());
        let shares = host.start(&context, &metrics, &mut tasks, &stopped);
        let broker = Arc::new(Broker {
            node_id: config.node_id,
            auth,
            log_dir: log_dir.display().to_string(),
            config: live.clone(),
            loggers,
            metadata: metadata.clone(),
            member: member.clone(),
            fetch_sessions: FetchSessions::new(Capacity::of_process().fetch_session_bytes()),
            verified_bytes: VerifiedBytes::new(config.scrub_bytes_per_second),
            partition_limit: PartitionLimit::default(),
            new_replay_jobs: InFlight::default(),

            schemas: schemas(&config),
            registry: Arc::clone(&registry),
            groups: groups.clone(),
            fire,
            share_sessions: Sessions::new(Arc::clone(&shares)),
            shares,
            backups: Backups::new(&metadata, &registry, &transactions, &live),
            transactions,
            producer_ids: context.producer_ids,
            clock,
            for_tests,
            replay_jobs,
            bridge_jobs,
            dedup,
            metrics,
            demand: parking_lot::Mutex::default(),
            key_findings: Findings::default(),
            key_notes: Notes::default(),
        });
        membership::set_call_handler(member.as_ref(), &broker);
        bootstrap.apply(&broker, data_dir.path()).await?;
        let admin = ports.serve(&broker, &mut tasks, &stopped)?;
        let addresses = NodeAddresses::new(&config, &at.kafka, at.grpc, &data_dir);
        maintain(&mut tasks, &broker, addresses, &stopped)?;
        let partitions = Arc::clone(&registry);
        let follow = follow::run(partitions, metadata.clone(), live, replicas.clone());
        let reconcile = tokio::spawn(common::tasks::watched("opening partitions", follow));
        membership::take_part(&broker, &data_dir, &mut tasks, stopped);
        Ok(Self {
            kafka: at.kafka,
            http: at.http,
            grpc: at.grpc,
            metadata,
            registry,
            shutdown,
            syncer,
            tasks,
            admin,
            reconcile,
            member,
            replicas,
            _data_dir: data_dir,
        })
    }

    /// Waits until the other nodes of a cluster count on this one, for a few seconds at most.
    pub async fn wait_for_cluster(&self) {
        if let Some(member) = &self.member {
            member.wait_until_started().await;
        }
    }

    /// Waits until an index of the node is damaged. Only a start builds it again.
    pub async fn damaged_index(&self) {
        while !self.registry.has_damaged_index() {
            tokio::time::sleep(DAMAGED_INDEX_INTERVAL).await;
        }
    }

    /// Stops the node: first the listeners, then the logs are closed. Before that, it waits `for_workers` of share groups to acknowledge their records.
    pub async fn stop(mut self, for_workers: Duration) {
        info!("stopping");
        let _paused =
            partition::wait_for_workers(self.registry.online(), Instant::now() + for_workers).await;
        if let Some(member) = &self.member {
            member.hand_over().await;
        }
        drop(self.shutdown);
        self.tasks.join().await;
        drop(self.admin);
        self.reconcile.abort();
        if let Some(replicas) = &self.replicas {
            replicas.stop().await;
        }
        self.metadata.stop().await;
        let registry = Arc::clone(&self.registry);
        let syncer = self.syncer;
        let close = move || {
            registry.close();
            syncer.close_journal();
        };
        if let Err(error) = tokio::task::spawn_blocking(close).await {
            error!(%error, "cannot close the logs; the next start recovers them");
        } else if let Some(member) = &self.member {
            member.stop();
        }
        info!("stopped");
    }
}

/// Opens and locks the data folder.
fn open_folder(config: &Config, is_for_tests: bool) -> anyhow::Result<Arc<DataDir>> {
    membership::check_node_id(config)?;
    let data_dir = DataDir::open(&config.data_dir, config.node_id)?;
    if !is_for_tests {
        // A node for tests may have taken the empty folder since the first check.
        for_tests::folder::check_ordinary(&config.data_dir)?;
    }
    Ok(Arc::new(data_dir))
}

/// Returns the clock of a node that runs alone.
fn clock(for_tests: Option<&ForTests>, folder: &std::path::Path) -> Arc<dyn Clock> {
    if let Some(for_tests) = for_tests {
        return Arc::<scheduler::ShiftedClock>::clone(&for_tests.clock);
    }
    let clock = cluster::single_clock::SingleClock::default();
    clock.keep_steps_in(folder);
    Arc::new(clock)
}

/// Returns the clock of groups and transactions, whose clients must outlast a step of a test's clock.
fn unmoved(clock: &Arc<dyn Clock>, for_tests: Option<&ForTests>) -> Arc<dyn Clock> {
    match for_tests {
        Some(_) => Arc::new(SystemClock),
        None => Arc::clone(clock),
    }
}

/// Starts to manage transactions and replay jobs.
fn start_jobs(
    context: &transaction::TransactionContext,
    (clock, unmoved_clock): (&Arc<dyn Clock>, Arc<dyn Clock>),
    tasks: &mut Tasks,
    stopped: &CancellationToken,
) -> (Transactions, ReplayJobs) {
    let transactions = transactions(context.clone(), unmoved_clock);
    let run_transactions = transactions.clone().run(stopped.clone());
    tasks.spawn("managing transactions", run_transactions);
    let replay_jobs = replay_jobs(context, clock, stopped);
    let run_jobs = replay_jobs.clone().run();
    tasks.spawn("running replay jobs", run_jobs);
    (transactions, replay_jobs)
}

/// Creates the coordinator of consumer groups. It loads the groups later.
fn groups(
    metadata: &Metadata,
    registry: &Arc<Registry>,
    live: &LiveConfig,
    metrics: &Metrics,
    clock: &Arc<dyn Clock>,
) -> Groups {
    let options = CoordinatorOptions {
        topic: CONSUMER_OFFSETS,
        metadata: metadata.clone(),
        registry: Arc::clone(registry),
        clock: Arc::clone(clock),
    };
    Groups::new(options, live.clone(), metrics.groups().clone())
}

/// Creates the coordinator of transactions. It loads them later.
fn transactions(context: transaction::TransactionContext, clock: Arc<dyn Clock>) -> Transactions {
    let options = CoordinatorOptions {
        topic: TRANSACTION_STATE,
        metadata: context.metadata.clone(),
        registry: Arc::clone(&context.registry),
        clock,
    };
    Transactions::new(options, context)
}

/// Creates the list of replay jobs, which use the same parts as transactions.
fn replay_jobs(
    context: &transaction::TransactionContext,
    clock: &Arc<dyn Clock>,
    stopped: &CancellationToken,
) -> ReplayJobs {
    ReplayJobs::new(job::JobContext {
        metadata: context.metadata.clone(),
        registry: Arc::clone(&context.registry),
        fire: context.fire.clone(),
        producer_ids: Arc::clone(&context.producer_ids),
        config: context.config.clone(),
        clock: Arc::clone(clock),
        stopped: stopped.clone(),
    })
}

/// Starts the loops that deliver held records. Each loop has its own thread: a burst keeps it busy for milliseconds, and clients must not
/// wait for that.
fn start_delivery(
    tasks: &mut Tasks,
    fire: &FireHandle,
    clock: &Arc<dyn Clock>,
    stopped: &CancellationToken,
) -> std::io::Result<()> {
    const NAME: &str = "delivering held records";
    for fire_loop in fire.loops(clock) {
        tasks.spawn_thread(NAME, "fire", fire_loop.run(stopped.clone()))?;
    }
    Ok(())
}

/// Starts the tasks that run forward jobs and backups, maintain logs and watch the clock.
fn maintain(
    tasks: &mut Tasks,
    broker: &Arc<Broker>,
    own: NodeAddresses,
    stopped: &CancellationToken,
) -> std::io::Result<()> {
    let run_workers = broker.bridge_jobs.clone().run(own, stopped.clone());
    tasks.spawn("running forward jobs", run_workers);
    let watch_clock = clock_watch::run(stopped.clone());
    tasks.spawn("watching the clock", watch_clock);
    let (registry, stopped) = (|| Arc::clone(&broker.registry), || stopped.clone());
    let (live, metrics) = (&broker.config, Arc::clone(&broker.metrics));
    let checkpoints = checkpoints(registry(), live.get().checkpoint_interval, stopped());
    tasks.spawn("checkpointing logs", checkpoints);
    let (ids, interval) = (Arc::clone(&broker.dedup), live.get().dedup_index_interval);
    let index_ids = message_ids::run(registry(), ids, interval, stopped());
    tasks.spawn("indexing message ids", index_ids);
    tasks.spawn("syncing logs", sync_busy_logs(registry(), stopped()));
    if registry().is_member() {
        tasks.spawn("preparing to lead", prepare::run(registry(), stopped()));
        let replicate = grpc_services::replicate_when_grown(Arc::clone(broker), stopped());
        tasks.spawn("replicating the topics of the first node", replicate);
    }
    let suspects = scrub::run_for_suspects(registry(), stopped());
    tasks.spawn("searching suspect segments for damage", suspects);
    let compact = compaction::run(registry(), live.clone(), Arc::clone(&metrics), stopped());
    tasks.spawn("compacting logs", compact);
    let scrub = scrub::run(registry(), live.clone(), metrics, stopped());
    tasks.spawn("searching logs for damage", scrub);
    let replan = zones::run(registry(), broker.fire.clone(), stopped());
    tasks.spawn("applying time zones", replan);
    let search = missed_cancels::search(Arc::clone(broker), stopped());
    tasks.spawn("searching for the keys of missed cancels", search);
    let expire = housekeeping::groups::expiry::run(Arc::clone(broker), stopped());
    tasks.spawn("expiring offsets", expire);
    tasks.spawn(
        "applying retention",
        retention::run(Arc::clone(broker), stopped()),
    );
    if live.get().backup.url.is_some() {
        // Checksums, TLS and a folder that hangs must not use up the threads that serve clients.
        tasks.spawn_thread(
            "backing up",
            "backup",
            Arc::clone(&broker.backups).run(stopped()),
        )?;
    }
    Ok(())
}

/// Writes checkpoints of all logs every `log.flush.offset.checkpoint.interval.ms`, and more often of logs with many
/// appends. A start after a crash reads only what is newer than the checkpoint.
async fn checkpoints(registry: Arc<Registry>, every: Duration, stopped: CancellationToken) {
    let mut all_at = Instant::now() + every;
    loop {
        tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            () = tokio::time::sleep(every.min(BUSY_LOG_INTERVAL)) => {}
        }
        let all = Instant::now() >= all_at;
        if all {
            all_at = Instant::now() + every;
        }
        let least = if all { 0 } else { BUSY_LOG_BYTES };
        let (registry, stopped) = (Arc::clone(&registry), stopped.clone());
        let task = move || {
            registry.checkpoint_where(least, &stopped);
            registry.checkpoint_timers(BUSY_TIMER_CHANGES, &stopped);
            // Partitions are opened on these threads, and nothing else returns the unused memory of the threads.
            return_unused_memory();
        };
        if let Err(error) = tokio::task::spawn_blocking(task).await {
            error!(%error, "cannot write checkpoints; the next start reads more of the logs");
        }
    }
}

/// Syncs logs that have many unsynced bytes.
async fn sync_busy_logs(registry: Arc<Registry>, stopped: CancellationToken) {
    let mut rest = BUSY_LOG_INTERVAL;
    loop {
        tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            () = tokio::time::sleep(rest) => {}
        }
        let registry = Arc::clone(&registry);
        let task = move || registry.sync_where(UNSYNCED_BYTES);
        rest = match tokio::task::spawn_blocking(task).await {
            Ok(true) => BUSY_LOG_INTERVAL_SHORT,
            Ok(false) | Err(_) => BUSY_LOG_INTERVAL,
        };
    }
}

fn schemas(config: &Config) -> Arc<content::Registry> {
    Arc::new(content::Registry::new(
        config.schema_registry_url.as_deref(),
        config.schema_registry_login.clone(),
    ))
}
