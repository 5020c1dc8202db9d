//! `chronosctl work`: runs a command for each record of a work queue.

mod job;

use std::{ffi::OsString, process::ExitCode, sync::Arc, time::Duration};

use anyhow::bail;
use clap::{Args, value_parser};
use proto::admin::v1::{self as pb, delivery_service_client::DeliveryServiceClient};
use tokio::{sync::Semaphore, task::JoinSet, time::sleep};
use tonic::Streaming;

use self::job::Job;
use crate::{endpoint::Endpoint, grpc, stop_requests::StopRequests};

/// The pause before a node that cannot be reached is called again.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How long the node may take to begin a response.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

const HELP: &str = "The command gets the value on its standard input, and the variables RECORD_TOPIC, RECORD_PARTITION, RECORD_OFFSET, RECORD_TRY and \
    RECORD_KEY (if the key has at most 64 KiB and no zero byte). Exit code 0 accepts the record, 65 rejects it, and any other releases it. The lock is \
    extended while the command runs. After Ctrl-C or SIGTERM, running commands finish; a second signal kills them.";

type Client = DeliveryServiceClient<grpc::Channel>;

/// The options of `chronosctl work`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct WorkArgs {
    /// The topic
    topic: String,
    /// The share group. A new one gets only new records, unless group setup says otherwise
    #[arg(long)]
    group: String,
    /// How many commands run at once
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=1_000))]
    jobs: u32,
    /// Stop after so many tries
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    count: Option<u32>,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

pub(super) async fn run(admin: &Endpoint, args: WorkArgs) -> anyhow::Result<ExitCode> {
    job::check_program(&args.command)?;
    let client = Client::new(grpc::connect(admin, Some(CALL_TIMEOUT)).await?)
        .max_decoding_message_size(usize::MAX);
    let (mut signals, mut jobs) = (StopRequests::new(false)?, JoinSet::new());
    let mut result = tokio::select! {
        ended = start_jobs(client, Arc::new(args), &mut jobs) => ended,
        () = signals.next() => Ok(()),
    };
    loop {
        tokio::select! {
            ended = jobs.join_next() => match ended {
                Some(ended) => result = result.and(ended?),
                None => return result.map(|()| ExitCode::SUCCESS),
            },
            () = signals.next() => {
                jobs.shutdown().await;
                bail!("the running commands were killed; their records return when their locks expire");
            }
        }
    }
}

/// Starts a job for each delivery. Subscribes again after the node was away.
async fn start_jobs(
    mut client: Client,
    args: Arc<WorkArgs>,
    jobs: &mut JoinSet<anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let mut request = pb::SubscribeRequest {
        group_id: args.group.clone(),
        topic: args.topic.clone(),
        credits: args.jobs,
        max_deliveries: args.count.unwrap_or(0),
    };
    let mut stream = subscribe(&mut client, &request).await?;
    // A command can outlive its lock, and then the node has a credit too many.
    let slots = Arc::new(Semaphore::new(args.jobs as usize));
    loop {
        let message = tokio::select! {
            message = stream.message() => message,
            Some(ended) = jobs.join_next() => {
                ended??;
                continue;
            }
        };
        match message {
            Ok(Some(response)) => {
                for delivery in response.deliveries {
                    request.max_deliveries = request.max_deliveries.saturating_sub(1);
                    jobs.spawn(
                        Job {
                            client: client.clone(),
                            args: Arc::clone(&args),
                            delivery,
                        }
                        .run(Arc::clone(&slots)),
                    );
                }
                if args.count.is_some() && request.max_deliveries == 0 {
                    return Ok(());
                }
            }
            ended => {
                // If the cause lasts, the next call fails.
                let why = ended.err().map_or_else(
                    || "the stream has ended".into(),
                    |status| grpc::to_error(status).to_string(),
                );
                output::warn(&format!("subscribing again: {why}"));
                sleep(RETRY_AFTER).await;
                stream = subscribe(&mut client, &request).await?;
            }
        }
    }
}

/// Asks until the node responds.
async fn subscribe(
    client: &mut Client,
    request: &pb::SubscribeRequest,
) -> anyhow::Result<Streaming<pb::SubscribeResponse>> {
    let mut has_warned = false;
    loop {
        match client.subscribe(request.clone()).await {
            Err(status) if grpc::is_lost(&status) => {
                if !std::mem::replace(&mut has_warned, true) {
                    output::warn(&format!("waiting for the node: {}", grpc::to_error(status)));
                }
                sleep(RETRY_AFTER).await;
            }
            decided => return Ok(decided.map_err(grpc::to_error)?.into_inner()),
        }
    }
}
