//! The backups of a node: times the rounds while it is the controller, and takes requests.

use std::{mem, sync::Arc, time::Duration};

use common::units::TimestampMs;
use coordinators::transaction::Transactions;
use futures::future::BoxFuture;
use metadata::Metadata;
use parking_lot::Mutex;
use partition::Registry;
use peers::{Payload, Restore, json};
use settings::{BackupUrl, LiveConfig};
use tokio::{
    runtime::Handle,
    sync::{Notify, oneshot},
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::{
    controller::{Controller, Status},
    cuts::Node,
};

/// The interval at which a node checks whether it is the controller.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Requests cause at most one round in this time, since each pauses commits.
const REQUESTED_EVERY: Duration = Duration::from_secs(1);
/// The longest time until a failed round is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// A backup is late after two intervals and this time for the uploads.
const UPLOAD_ALLOWANCE: Duration = Duration::from_mins(1);

/// A request for a point.
#[derive(Debug)]
struct Request {
    is_full: bool,
    done: oneshot::Sender<Result<(), String>>,
}

/// The backups of a node.
#[derive(Debug)]
pub struct Backups {
    node: Arc<Node>,
    /// The state after the last round, and when this node became the controller.
    status: Mutex<Option<(Status, TimestampMs)>>,
    requests: Mutex<Vec<Request>>,
    requested: Notify,
}

impl Backups {
    /// Creates the backups, on the runtime that serves clients.
    pub fn new(
        metadata: &Metadata,
        registry: &Arc<Registry>,
        transactions: &Transactions,
        config: &LiveConfig,
    ) -> Arc<Self> {
        let node = Arc::new(Node::new(
            metadata.clone(),
            Arc::clone(registry),
            transactions.clone(),
            config.clone(),
        ));
        Arc::new(Self {
            node,
            status: Mutex::default(),
            requests: Mutex::default(),
            requested: Notify::new(),
        })
    }

    /// Returns the place of the backup, or why there is none.
    pub fn url(&self) -> anyhow::Result<BackupUrl> {
        self.node.url()
    }

    /// Returns the age above which the backup is late.
    pub fn age_limit(&self) -> Duration {
        2 * self.node.config.get().backup.interval + UPLOAD_ALLOWANCE
    }

    fn runs_rounds(&self) -> bool {
        self.node.metadata.is_leader() && self.url().is_ok()
    }

    /// Returns whether this node is the controller of a drill that delivers records, and whose operator expects backups.
    fn is_resumed_drill(&self) -> bool {
        let backup = &self.node.config.get().backup;
        self.node.metadata.image().restore == Some(Restore::Drill)
            && self.node.metadata.is_leader()
            && backup.url.is_some()
            && !backup.restore_pending
    }

    /// Returns the state of the backup, if this node is a controller that should make one.
    pub fn status(&self) -> Option<Status> {
        if self.is_resumed_drill() {
            let why = "a drill makes no backups; for production, restore without --drill, else remove backup.url";
            return Some(Status {
                is_late: true,
                problem: Some(why.into()),
                ..Status::default()
            });
        }
        let now = self.node.registry.now();
        let (status, since) = self
            .status
            .lock()
            .clone()
            .unwrap_or_else(|| (Status::default(), now));
        let age = Duration::from_millis(
            (now.0 - status.point.unwrap_or(since).0)
                .try_into()
                .unwrap_or(0),
        );
        let is_late = status.is_late
            || age > self.age_limit()
            || status.point.is_none() && status.problem.is_some();
        self.runs_rounds().then_some(Status {
            age,
            is_late,
            ..status
        })
    }

    /// Waits for a complete point whose round begins after this call.
    pub fn create_point(&self, is_full: bool) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let (done, result) = oneshot::channel();
            {
                let mut requests = self.requests.lock();
                requests.retain(|request| !request.done.is_closed());
                requests.push(Request { is_full, done });
            }
            self.requested.notify_one();
            result
                .await
                .unwrap_or_else(|_| Err("the controller has changed; try again".into()))
        })
    }

    /// Answers the controller.
    pub fn answer<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Payload, String>> {
        Box::pin(async move {
            let (round, step) =
                serde_json::from_slice(payload).map_err(|error| error.to_string())?;
            json(
                &Arc::clone(&self.node)
                    .take(round, step)
                    .await
                    .map_err(|error| format!("{error:#}"))?,
            )
        })
    }

    /// Runs until the node stops. Needs a runtime of its own, which the uploads use, too.
    pub fn run(self: Arc<Self>, stopped: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.node.backup_runtime.get_or_init(Handle::current);
            while !stopped.is_cancelled() {
                stopped
                    .run_until_cancelled(self.wait(Instant::now() + CHECK_EVERY))
                    .await;
                stopped.run_until_cancelled(Box::pin(self.control())).await;
                *self.status.lock() = None;
                self.requests.lock().clear();
            }
        })
    }

    async fn wait(&self, until: Instant) {
        // The caller looks for requests in either case.
        let _ = timeout_at(until, self.requested.notified()).await;
    }

    /// Runs rounds while this node is the controller.
    async fn control(&self) {
        let (since, interval) = (
            self.node.registry.now(),
            self.node.config.get().backup.interval,
        );
        let (mut controller, mut waiting, mut due) =
            (Controller::default(), Vec::new(), Instant::now());
        *self.status.lock() = Some((Status::default(), since));
        while self.runs_rounds() {
            let (requests, now) = (mem::take(&mut *self.requests.lock()), Instant::now());
            if requests.is_empty() && now < due {
                if controller
                    .scrub_between_rounds(self.node.registry.now())
                    .await
                {
                    due = now;
                }
                self.wait(due.min(now + CHECK_EVERY)).await;
                continue;
            }
            for request in requests {
                if request.is_full
                    && let Err(why) = controller.request_full(self.node.registry.now())
                {
                    // The client may have left.
                    let _ = request.done.send(Err(why));
                } else {
                    waiting.push(request);
                }
            }
            waiting.retain(|request| !request.done.is_closed());
            let is_behind = controller.back_up(&self.node).await;
            *self.status.lock() = Some((controller.status(), since));
            let problem = &controller.failure;
            due = match problem {
                _ if is_behind => now,
                _ if self.node.config.get().backup.restore_pending => now + CHECK_EVERY,
                Some(_) => Instant::now() + interval.min(RETRY_AFTER),
                None => now + interval,
            };
            for request in waiting.extract_if(.., |_| !is_behind) {
                // The client may have left.
                let _ = request.done.send(problem.clone().map_or(Ok(()), Err));
            }
            sleep_until(due.min(now + REQUESTED_EVERY)).await;
        }
    }
}
