//! `chronosctl work`: runs a command for each record of a work queue.

mod job;
mod nodes;
mod process;
mod tries;
mod warnings;

use std::{ffi::OsString, process::ExitCode, sync::Arc, time::Duration};

use admin_client::{grpc, target::Target, time};
use anyhow::{bail, ensure};
use clap::{Args, value_parser};
use proto::admin::v1 as pb;
use tokio::{
    sync::{Notify, Semaphore, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tonic::Streaming;

use self::{job::Job, nodes::Nodes};
use crate::stop_requests::StopRequests;

/// The pause before a node that cannot be reached is called again.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// A worker that stops waits so long for deliveries that are on their way. They would lose a try.
const QUIET_FOR: Duration = Duration::from_millis(500);
/// After `QUIET_FOR`, a worker ends its stream when no delivery has arrived for this long, at the latest when all credits are used.
const QUIET_AFTER_DELIVERY: Duration = Duration::from_millis(100);
/// How long a node may refuse a subscription before the next one is tried.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Signals within this time count as one: timeout(1) signals its command, and then their process group.
const SAME_SIGNAL_WITHIN: Duration = Duration::from_millis(100);

const HELP: &str = "The command gets the value on its standard input, and the variables RECORD_TOPIC, RECORD_PARTITION, RECORD_OFFSET, RECORD_TRY, \
    RECORD_KEY, RECORD_DEADLINE (chronos-deliver-by in epoch milliseconds) and RECORD_HEADER_NAME, as in RECORD_HEADER_TRACE_ID for trace-id. \
    Exit code 0 accepts the record, 65 rejects it, and any other releases \
    it. The lock is extended while the command runs. It cannot read from the terminal. After Ctrl-C or SIGTERM, running commands finish; a second \
    signal kills them. With several addresses in --admin, the worker uses any node that answers.";

/// The options of `chronosctl work`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct WorkArgs {
    /// The topic
    topic: String,
    /// The share group. A new group begins at the first record, backs off, and gets the dead-letter topic dlq.GROUP
    #[arg(short, long)]
    group: String,
    /// How many commands run at once
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=1_000))]
    jobs: u32,
    /// Stop after this many tries
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    count: Option<u32>,
    /// End a command that runs longer, and release its record: SIGTERM, and SIGKILL after 5s
    #[arg(long, value_name = "SPAN", value_parser = time::span)]
    timeout: Option<Duration>,
    /// End a command as --timeout does when the lock of its record is lost, because another worker can then get the record
    #[arg(long)]
    end_on_lost_lock: bool,
    /// Accept a record without running the command if its chronos-deliver-by has passed
    #[arg(long)]
    skip_expired: bool,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    /// Answers wait, so that no credit returns and the stream becomes quiet.
    Stopping,
    Unsubscribed,
}

/// The state that all jobs share.
struct Worker {
    nodes: Nodes,
    args: WorkArgs,
    /// A command can outlive its lock, and then the node has a credit too many.
    slots: Semaphore,
    state: watch::Sender<State>,
    delivered: Notify,
    tries: tries::Tries,
}

type Jobs = JoinSet<anyhow::Result<()>>;

pub(super) async fn run(target: &Target, args: WorkArgs) -> anyhow::Result<ExitCode> {
    let ended = Box::pin(work(target, args)).await;
    warnings::flush().await;
    ended
}

async fn work(target: &Target, args: WorkArgs) -> anyhow::Result<ExitCode> {
    ensure!(
        args.timeout != Some(Duration::ZERO),
        "--timeout must be longer than 0s; leave it out for no limit"
    );
    process::check_program(&args.command)?;
    let worker = Arc::new(Worker {
        nodes: Nodes::connect(target).await?,
        slots: Semaphore::new(args.jobs as usize),
        args,
        state: watch::Sender::new(State::Running),
        delivered: Notify::new(),
        tries: tries::Tries::default(),
    });
    let (mut signals, mut jobs) = (StopRequests::new(false)?, Jobs::new());
    let mut hangup = super::hangup::signal()?;
    let second_signal = async {
        // SIGHUP never counts as the second signal: a closed terminal can send it twice, and systemd can send it right after SIGTERM.
        let hung_up = async { hangup.as_mut()?.recv().await };
        tokio::select! {
            biased;
            () = signals.next() => {}
            Some(()) = hung_up => {}
        }
        warnings::warn("stopping after the running commands; a second signal kills them");
        worker.stop();
        let repeated = async {
            loop {
                signals.next().await;
            }
        };
        let _over = timeout(SAME_SIGNAL_WITHIN, repeated).await;
        signals.next().await;
    };
    tokio::select! {
        ended = worker.run(&mut jobs) => return ended.map(|()| ExitCode::SUCCESS),
        never = Box::pin(worker.nodes.supervise()) => match never {},
        () = second_signal => {}
    }
    jobs.shutdown().await;
    bail!("the running commands were killed; their records return when their locks expire")
}

impl Worker {
    fn stop(&self) {
        self.state.send_modify(|state| {
            if *state == State::Running {
                *state = State::Stopping;
            }
        });
    }

    /// Runs until all jobs have ended.
    async fn run(self: &Arc<Self>, jobs: &mut Jobs) -> anyhow::Result<()> {
        let stopped = async {
            // The sender is not dropped before.
            let _ = self
                .state
                .subscribe()
                .wait_for(|state| *state == State::Stopping)
                .await;
            sleep(QUIET_FOR).await;
            while timeout(QUIET_AFTER_DELIVERY, self.delivered.notified())
                .await
                .is_ok()
            {}
        };
        let mut result = tokio::select! {
            biased;
            ended = self.start_jobs(jobs) => ended,
            () = stopped => Ok(()),
        };
        self.state.send_replace(State::Unsubscribed);
        while let Some(ended) = jobs.join_next().await {
            result = result.and(ended?);
        }
        result
    }

    /// Starts a job for each delivery. Subscribes again after the node was away.
    async fn start_jobs(self: &Arc<Self>, jobs: &mut Jobs) -> anyhow::Result<()> {
        let (args, nodes) = (&self.args, &self.nodes);
        let mut request = pb::SubscribeRequest {
            group_id: args.group.clone(),
            topic: args.topic.clone(),
            credits: args.jobs,
            max_deliveries: args.count.unwrap_or(0),
        };
        let mut stream = subscribe(nodes, &request).await?;
        while args.count.is_none() || request.max_deliveries > 0 {
            while let Some(ended) = jobs.try_join_next() {
                ended??;
            }
            match nodes.call(|_| stream.message()).await {
                Ok(Some(response)) => {
                    self.delivered.notify_waiters();
                    for delivery in response.deliveries {
                        request.max_deliveries = request.max_deliveries.saturating_sub(1);
                        jobs.spawn(
                            Job {
                                worker: Arc::clone(self),
                                delivery: Arc::new(delivery),
                            }
                            .run(),
                        );
                    }
                }
                ended => {
                    if let Err(status) = &ended {
                        Box::pin(nodes.on_stream_error(status)).await;
                    }
                    // If the cause lasts, the next call fails.
                    let why = ended.err().map_or_else(
                        || "the stream has ended".into(),
                        |status| grpc::to_error(status).to_string(),
                    );
                    warnings::warn(&format!("subscribing again: {why}"));
                    sleep(RETRY_AFTER).await;
                    stream = subscribe(nodes, &request).await?;
                }
            }
        }
        Ok(())
    }
}

/// Asks until a node responds.
async fn subscribe(
    nodes: &Nodes,
    request: &pb::SubscribeRequest,
) -> anyhow::Result<Streaming<pb::SubscribeResponse>> {
    let (mut has_warned, mut since) = (false, Instant::now());
    loop {
        match nodes
            .call(|mut client| async move { client.subscribe(request.clone()).await })
            .await
        {
            Err(status) if grpc::is_lost(&status) => {
                if since.elapsed() >= SUBSCRIBE_TIMEOUT {
                    Box::pin(nodes.on_stream_error(&status)).await;
                    since = Instant::now();
                }
                if !std::mem::replace(&mut has_warned, true) {
                    warnings::warn(&format!("waiting for the node: {}", grpc::to_error(status)));
                }
                sleep(RETRY_AFTER).await;
            }
            decided => return Ok(decided.map_err(grpc::to_error)?.into_inner()),
        }
    }
}
