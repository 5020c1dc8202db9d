//! Starts the workers of the jobs, watches them, and stops them.

use std::{
    collections::HashMap,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use common::Retry;
use futures::future::BoxFuture;
use metadata::BridgeJob;
use settings::{Config, ForwardOptions, join_address};
use storage::data_dir::DataDir;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{Instant, interval, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use super::{
    BridgeJobs,
    process::{WorkerCommand, chronosctl_path},
    progress::Live,
};

/// The longest pause before a worker is started again. A worker that has run for longer begins with the shortest one.
const PAUSE_MAX: Duration = Duration::from_mins(1);
const RESTART: Retry = Retry::doubling(Duration::from_secs(1), PAUSE_MAX);
/// The interval at which progress is saved in the metadata.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which a node checks whether it must run the workers.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Where the workers find this node.
#[derive(Clone, Debug)]
pub struct NodeAddresses {
    /// The address for Kafka clients.
    kafka: String,
    /// The address of the gRPC API.
    grpc: String,
    /// The folder for files with progress.
    folder: PathBuf,
}

impl NodeAddresses {
    /// Returns the addresses of a node that listens there. Workers use the first listener with the protocol of the gRPC API.
    pub fn new(
        config: &Config,
        kafka: &[SocketAddr],
        grpc: SocketAddr,
        data_dir: &DataDir,
    ) -> Self {
        let protocol = config.listeners.grpc.protection.protocol;
        let mut listeners = config.listeners.kafka.iter().zip(kafka);
        let first = listeners.clone().next();
        let chosen = listeners
            .find(|(listener, _)| listener.protection.protocol == protocol)
            .or(first);
        // A certificate has the names that clients use.
        let host = chosen
            .and_then(|(listener, _)| listener.advertised.as_ref())
            .filter(|_| protocol.has_tls());
        let address = |bound: SocketAddr| match host {
            Some((host, _)) if bound.ip().is_unspecified() => join_address(host, bound.port()),
            _ => reachable(bound),
        };
        Self {
            kafka: match host {
                Some((host, port)) if *port != 0 => join_address(host, *port),
                _ => chosen.map_or_default(|(_, bound)| address(*bound)),
            },
            grpc: address(grpc),
            folder: data_dir.path().join("forward"),
        }
    }
}

/// The task that runs the worker of a job.
struct Supervised {
    created_ms: i64,
    options: ForwardOptions,
    stop: CancellationToken,
    task: AbortHandle,
}

impl Supervised {
    fn is_for(&self, job: &BridgeJob) -> bool {
        self.created_ms == job.created_ms && self.options == job.options
    }
}

/// Returns an address that a program on this machine can connect to.
fn reachable(mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        let ip = match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        };
        address.set_ip(ip);
    }
    address.to_string()
}

impl BridgeJobs {
    /// Runs the workers of all jobs until the node stops.
    pub fn run(self, node: NodeAddresses, stopped: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let follow = |direction| stopped.run_until_cancelled(self.follow_settings(direction));
            tokio::join!(
                follow("forward"),
                follow("pull"),
                self.run_workers(node, stopped.clone())
            );
        })
    }

    async fn run_workers(&self, node: NodeAddresses, stopped: CancellationToken) {
        let mut images = self.metadata.watch();
        let mut save = interval(SAVE_INTERVAL);
        let mut tasks: JoinSet<String> = JoinSet::new();
        let mut running: HashMap<String, Supervised> = HashMap::new();
        let mut is_owner = false;
        loop {
            let jobs = images.borrow_and_update().bridge_jobs.clone();
            if !is_owner {
                // Another node may have saved a later progress since.
                self.live.lock().retain(|_, live| live.is_recent());
            }
            is_owner = self.runs_workers();
            // Only its worker can count how far a paused pull job is behind.
            let should_run = |job: &BridgeJob| {
                is_owner
                    && !job.options.external_worker
                    && (!job.is_paused || job.options.pull.is_some() && !self.is_drill())
            };
            for (id, supervised) in &running {
                let job = jobs.get(id);
                if !job.is_some_and(|job| should_run(job) && supervised.is_for(job)) {
                    supervised.stop.cancel();
                }
            }
            for job in jobs.values().filter(|job| should_run(job)) {
                running.entry(job.id.clone()).or_insert_with(|| {
                    let stop = CancellationToken::new();
                    let supervise =
                        self.clone()
                            .supervise(Arc::clone(job), node.clone(), stop.clone());
                    Supervised {
                        created_ms: job.created_ms,
                        options: job.options.clone(),
                        stop,
                        task: tasks.spawn(common::tasks::watched(
                            "supervising a forward job",
                            supervise,
                        )),
                    }
                });
            }
            self.live.lock().retain(|id, _| jobs.contains_key(id));
            self.stalls.lock().retain(|id, _| jobs.contains_key(id));
            tokio::select! {
                biased;
                () = stopped.cancelled() => break,
                Some(ended) = tasks.join_next(), if !tasks.is_empty() => match ended {
                    Ok(id) => {
                        running.remove(&id);
                        // Other nodes get no reports of a paused job.
                        save.reset_immediately();
                    }
                    Err(error) => {
                        error!(%error, "the task of a forward job failed");
                        running.retain(|_, supervised| !supervised.task.is_finished());
                    }
                },
                changed = images.changed() => if changed.is_err() {
                    break;
                },
                () = sleep(OWNER_CHECK_INTERVAL) => {}
                _ = save.tick() => if is_owner && self.runs_workers() {
                    stopped.run_until_cancelled(self.save_progress()).await;
                },
            }
        }
        for supervised in running.values() {
            supervised.stop.cancel();
        }
        while tasks.join_next().await.is_some() {}
        // If the progress is not saved, retention keeps records a little longer.
        if is_owner {
            let _ = tokio::time::timeout(crate::LAST_SAVE_MAX, self.save_progress()).await;
        }
    }

    /// Runs the worker of a job, again and again, until `stop` is cancelled. Returns the id of the job.
    async fn supervise(
        self,
        job: Arc<BridgeJob>,
        node: NodeAddresses,
        stop: CancellationToken,
    ) -> String {
        let has_file = job.options.at_least_once && job.options.pull.is_none();
        let progress_file = has_file.then(|| {
            // An error is reported by the worker, which cannot write the file.
            let _ = std::fs::create_dir_all(&node.folder);
            // Each target has a progress of its own.
            let servers = crc32c::crc32c(job.options.bootstrap_servers.as_bytes());
            node.folder.join(format!("{}-{servers:08x}.json", job.id))
        });
        let command = WorkerCommand {
            program: chronosctl_path(self.config.get().forward.worker.as_deref()),
            client_config: self.config.get().forward.worker_config.clone(),
            job: job.id.clone(),
            direction: job.options.direction(),
            kafka: node.kafka,
            grpc: node.grpc,
            progress_file,
        };
        Live::of(&mut self.live.lock(), &job);
        let mut retry = RESTART;
        loop {
            let started = Instant::now();
            let Some(why) = command.run(&stop).await else {
                self.end_worker(&job, None);
                return job.id.clone();
            };
            if started.elapsed() > PAUSE_MAX {
                retry = RESTART;
            }
            let pause = retry.next_pause();
            warn!(job = job.id, why, again_in = ?pause, "a {} worker ended", command.direction);
            self.end_worker(&job, Some(why));
            tokio::select! {
                () = stop.cancelled() => {
                    self.end_worker(&job, None);
                    return job.id.clone();
                }
                () = sleep(pause) => {}
            }
        }
    }

    fn end_worker(&self, job: &BridgeJob, failure: Option<String>) {
        let mut all = self.live.lock();
        let live = all.entry(job.id.clone()).or_insert_with(|| Live::new(job));
        if live.is_of(job) {
            live.end(failure);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_connect_to_an_address_of_this_machine() {
        for (listen, expected) in [
            ("0.0.0.0:9092", "127.0.0.1:9092"),
            ("[::]:9092", "[::1]:9092"),
            ("10.0.0.1:9092", "10.0.0.1:9092"),
        ] {
            assert_eq!(reachable(listen.parse().unwrap()), expected);
        }
    }
}
