//! `chronosctl pull start`: creates a pull job, and waits until both directions work.

use std::time::Duration;

use admin_client::{
    address::{self, KAFKA_PORT},
    grpc,
    key_value::key_value,
    time::span_ms,
};
use anyhow::{Context, bail};
use clap::Args;
use common::Retry;
use output::Format;
use proto::admin::v1 as pb;
use tokio::time::Instant;
use workers::{forward, job::ClientSettings};

use crate::{
    commands::bridge::{
        describe,
        first_report::has_old_report,
        jobs,
        replace::{Choice, CommonOptions, Kept, ReplaceArgs},
        request::position,
        service::{Client, get, get_if_any},
    },
    stop_requests::StopRequests,
};

/// How long a new job may take to start, and how long it may have a problem meanwhile.
const START_TIMEOUT: Duration = Duration::from_mins(1);
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(10);

/// The options of `chronosctl pull start`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub struct StartArgs {
    /// The inbox: the topic of the other cluster that the job reads
    inbox: String,
    /// Address of the other Kafka cluster
    #[arg(long, value_name = "HOST:PORT")]
    from: String,
    /// The topic here; it is created with as many partitions as the inbox [default: the name of the inbox]
    #[arg(long, value_name = "TOPIC")]
    into: Option<String>,
    /// When the records are due, write them back to the other cluster, into a topic with the same name as the topic here; this starts the forward job TOPIC.back
    #[arg(long)]
    back: bool,
    /// With --back: text before the name of the topic in the other cluster
    #[arg(long)]
    prefix: Option<String>,
    /// With --back: topic of the other cluster for records that it refuses [default: dlq.TOPIC.back]
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// With --back: allow duplicates after a crash, for a cluster without transactions
    #[arg(long)]
    at_least_once: bool,
    /// Where a job without progress begins: latest, earliest, epoch milliseconds, RFC 3339 with offset, or -10m from now; required if the inbox has records
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = position)]
    start: Option<i64>,
    /// Action for records that were due before the job was created; required unless --start is latest
    #[arg(long, value_name = "ACTION", value_parser = ["deliver", "drop"])]
    overdue: Option<String>,
    /// Delay of records that have no due time of their own, such as 10m [default: the topic's chronos.deliver.after.ms]
    #[arg(long, value_name = "SPAN", allow_hyphen_values = true, value_parser = span_ms)]
    after: Option<i64>,
    /// The record key is the schedule key, a tombstone cancels, and the header scheduler-epoch is a due time
    #[arg(long)]
    key_is_schedule_key: bool,
    /// With --key-is-schedule-key: store a tombstone, so that consumers get it, or drop it when it has cancelled its key [default: store; drop with --scheduler-headers]
    #[arg(long, value_name = "ACTION", value_parser = ["store", "drop"])]
    tombstones: Option<String>,
    /// With --key-is-schedule-key: give records the same headers and key as etf1/kafka-message-scheduler does when it delivers them
    #[arg(long)]
    scheduler_headers: bool,
    /// Deliver a record only when the job has read the inbox up to its due time, so that no cancel in the inbox comes too late [default: true for a new job]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    wait_for_inbox: Option<bool>,
    /// Name of the job [default: the name of the inbox]
    #[arg(long, value_name = "NAME")]
    job: Option<String>,
    /// A setting of the other cluster's client, as for `forward start`; may be given several times
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// The change of an existing job
    #[command(flatten)]
    replace: ReplaceArgs,
    /// Start no worker on the node; run `chronosctl pull run --job NAME` where both clusters can be reached
    #[arg(long)]
    external_worker: bool,
}

impl StartArgs {
    /// Checks the options that need no node, and returns the addresses of the other cluster.
    pub(super) fn check(&self) -> anyhow::Result<String> {
        ClientSettings::check(&self.config)?;
        let topic = self.into.as_ref().unwrap_or(&self.inbox);
        let forwarded = self.prefix.as_ref().map(|_| topic.clone());
        let prefix = self.prefix.as_deref().unwrap_or_default();
        forward::check_names(
            forwarded.as_slice(),
            prefix,
            self.dead_letter_topic.as_deref(),
        )?;
        address::complete_list(&self.from, KAFKA_PORT).context("--from")
    }

    fn job_id(&self) -> String {
        self.job.clone().unwrap_or_else(|| self.inbox.clone())
    }

    /// Returns the options that only a pull job has, for a job that has the `stored` ones.
    fn pull_options(
        &self,
        choice: &mut Choice,
        stored: Option<&pb::PullOptions>,
    ) -> anyhow::Result<pb::PullOptions> {
        let none = pb::PullOptions::default();
        let old = stored.unwrap_or(&none);
        let into = (old.topic != old.inbox).then(|| old.topic.clone());
        let topic = choice.value("into", self.into.clone(), into, String::clone)?;
        let topic = topic.unwrap_or_else(|| self.inbox.clone());
        let has_same_topics = (&old.inbox, &old.topic) == (&self.inbox, &topic);
        anyhow::ensure!(
            stored.is_none() || has_same_topics || self.start.is_some(),
            "the progress of the job is for other topics; say with --start where to begin"
        );
        // The start is not kept: the progress replaces it, and it would begin the inbox anew if the topic were deleted.
        let overdue = match self.overdue.as_deref() {
            None => pb::OverdueAction::Unspecified,
            Some("drop") => pb::OverdueAction::Drop,
            Some(_) => pb::OverdueAction::Deliver,
        };
        let key_is_schedule_key = choice.flag(
            "key-is-schedule-key",
            self.key_is_schedule_key,
            old.key_is_schedule_key,
        )?;
        let scheduler_headers = choice.flag(
            "scheduler-headers",
            self.scheduler_headers,
            old.scheduler_headers,
        )?;
        let had_keys = old.key_is_schedule_key && key_is_schedule_key;
        let stores = choice.value(
            "tombstones",
            self.tombstones.as_ref().map(|action| action == "store"),
            had_keys.then_some(old.store_tombstones()),
            |stores| if *stores { "store" } else { "drop" },
        )?;
        let never_waited = stored
            .map(pb::PullOptions::wait_for_inbox)
            .filter(|waits| !waits);
        let waits = choice.value(
            "wait-for-inbox",
            self.wait_for_inbox,
            never_waited,
            bool::clone,
        )?;
        let after_ms = Some(old.after_ms).filter(|ms| *ms > 0);
        Ok(pb::PullOptions {
            inbox: self.inbox.clone(),
            topic,
            back: choice.flag("back", self.back, old.back)?,
            start: self.start,
            overdue: overdue.into(),
            after_ms: (choice.value("after", self.after, after_ms, |ms| format!("{ms}ms"))?)
                .unwrap_or(0),
            key_is_schedule_key,
            scheduler_headers,
            // Without a value, the node would keep one that is reset.
            store_tombstones: stores.or(had_keys.then_some(!scheduler_headers)),
            wait_for_inbox: waits.or(stored.map(|_| true)),
        })
    }

    /// Returns the request for a job that has the `stored` options, and those of them that it keeps.
    fn into_request(
        self,
        bootstrap_servers: String,
        stored: &pb::ForwardJobOptions,
    ) -> anyhow::Result<(pb::CreateForwardJobRequest, Kept)> {
        let job_id = self.job_id();
        let mut choice = Choice::new(&self.replace);
        let pull = self.pull_options(&mut choice, stored.pull.as_ref())?;
        let given = CommonOptions {
            bootstrap_servers,
            prefix: self.prefix,
            dead_letter_topic: self.dead_letter_topic,
            at_least_once: self.at_least_once,
            external_worker: self.external_worker,
            config: self.config,
        };
        let options = pb::ForwardJobOptions {
            pull: Some(pull),
            ..choice.common_options(given, stored)?
        };
        let request = pb::CreateForwardJobRequest {
            job_id,
            options: Some(options),
            replace: self.replace.replace,
        };
        Ok((request, choice.finish()?))
    }
}

/// Asks for a job until it `is_started`. Returns why it is not, if a problem lasts or the user interrupts. At first, the job can still
/// have the report for its `old` options.
async fn wait_for_start(
    (client, stop): (&mut Client, &mut StopRequests),
    id: &str,
    old: Option<&pb::ForwardJob>,
    is_started: impl Fn(&pb::ForwardJob) -> bool,
) -> anyhow::Result<Result<pb::ForwardJob, String>> {
    let mut retry = Retry::every(Duration::from_millis(100)).within(START_TIMEOUT);
    let mut well_at = Instant::now();
    loop {
        let job = get(client, id).await?;
        let is_old = old.is_some_and(|old| has_old_report(&job, old));
        if !is_old && is_started(&job) {
            return Ok(Ok(job));
        }
        if is_old || job.problem.is_empty() {
            well_at = Instant::now();
        }
        let has_time = tokio::select! {
            has_time = retry.pause() => has_time,
            () = stop.next() => return Ok(Err("the command was interrupted".into())),
        };
        if !has_time || well_at.elapsed() > PROBLEM_TIMEOUT {
            let silent = || "its worker has not reported yet; see the log of the node".into();
            return Ok(Err(describe::problem(&job).unwrap_or_else(silent)));
        }
    }
}

/// Creates or changes a job, and prints the options that it keeps. `from` is the result of [`StartArgs::check`].
pub(super) async fn run(
    args: StartArgs,
    from: String,
    client: &mut Client,
    format: Format,
) -> anyhow::Result<pb::ForwardJob> {
    let old = get_if_any(client, &args.job_id()).await?;
    let stored = old
        .as_ref()
        .filter(|_| args.replace.replace)
        .and_then(|old| old.options.clone());
    let (request, kept) = args.into_request(from, &stored.unwrap_or_default())?;
    let job = start(request, old, client).await?;
    kept.print(format);
    Ok(job)
}

/// Creates a job, and waits until its start is stored, and its way back has begun a transaction. Undoes that if either cannot start.
async fn start(
    request: pb::CreateForwardJobRequest,
    old: Option<pb::ForwardJob>,
    client: &mut Client,
) -> anyhow::Result<pb::ForwardJob> {
    let options = request.options.clone().unwrap_or_default();
    let back_id = describe::back_id(&options);
    let old_back = match &back_id {
        Some(id) => get(client, id).await.ok(),
        None => None,
    };
    let created = client.create_forward_job(request).await;
    let mut stop = StopRequests::new(false)?;
    let created = created.map_err(grpc::to_error)?.into_inner();
    let job = created.job.unwrap_or_default();
    if options.external_worker {
        return Ok(job);
    }
    let pulls = |job: &pb::ForwardJob| job.worker.is_some() && job.pull.is_some();
    let pulling =
        match wait_for_start((client, &mut stop), &job.job_id, old.as_ref(), pulls).await? {
            Ok(pulling) => pulling,
            Err(why) => return undo(client, &job, old, &why).await,
        };
    // A job that waits for a seek has not changed its way back yet.
    let Some(back_id) = back_id.filter(|_| pulling.problem.is_empty()) else {
        return Ok(pulling);
    };
    let forwards = |back: &pb::ForwardJob| {
        back.state() == pb::ForwardJobState::Paused
            || back.worker.is_some() && back.problem.is_empty()
    };
    let Err(why) =
        wait_for_start((client, &mut stop), &back_id, old_back.as_ref(), forwards).await?
    else {
        return Ok(pulling);
    };
    let undone = undo(
        client,
        &job,
        old,
        &format!("its way back does not work: {why}"),
    )
    .await;
    if old_back.is_none() {
        let back = pb::ForwardJob {
            job_id: back_id,
            ..Default::default()
        };
        // Another pull job may have begun to use it.
        let _kept = jobs::delete(client, &back).await;
    }
    undone
}

/// Deletes a job that cannot start, or gives it its `old` options again. Always fails, with the reason.
async fn undo(
    client: &mut Client,
    job: &pb::ForwardJob,
    old: Option<pb::ForwardJob>,
    why: &str,
) -> anyhow::Result<pb::ForwardJob> {
    if let Some(mut old) = old {
        // Without a value, the job would keep the new one.
        if let Some(pull) = old
            .options
            .as_mut()
            .and_then(|options| options.pull.as_mut())
        {
            pull.wait_for_inbox = Some(pull.wait_for_inbox());
            pull.store_tombstones = pull.key_is_schedule_key.then_some(pull.store_tombstones());
        }
        let request = pb::CreateForwardJobRequest {
            job_id: old.job_id,
            options: old.options,
            replace: true,
        };
        client
            .create_forward_job(request)
            .await
            .map_err(grpc::to_error)?;
        bail!("the job keeps its earlier options: {why}");
    }
    jobs::delete(client, job).await?;
    bail!("the job is not started: {why}")
}
