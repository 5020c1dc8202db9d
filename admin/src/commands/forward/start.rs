//! `chronosctl forward start`: creates a forward job, and waits for what its worker says.

use std::process::ExitCode;

use admin_client::{
    address::{self, KAFKA_PORT},
    endpoint::Endpoint,
    grpc,
    key_value::key_value,
    time::millis,
};
use anyhow::Context;
use clap::Args;
use output::Format;
use proto::admin::v1 as pb;
use workers::{forward, job::ClientSettings};

use crate::commands::bridge::{
    describe,
    first_report::{has_old_report, wait_while},
    jobs,
    replace::{Choice, CommonOptions, Kept, ReplaceArgs},
    service::{Client, client, get_if_any},
};

/// The options of `chronosctl forward start`.
#[derive(Debug, Args)]
pub struct StartArgs {
    /// The topics of the node; * stands for any text, also in topics that are created later
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Address of the other Kafka cluster, the target
    #[arg(long, value_name = "HOST:PORT")]
    to: String,
    /// Name of the job; each job has its own progress
    #[arg(long, default_value = jobs::DEFAULT, value_name = "NAME")]
    job: String,
    /// Text before the topic names in the target
    #[arg(long)]
    prefix: Option<String>,
    /// Forward ordinary records, too, and not only those with a due time
    #[arg(long)]
    all_records: bool,
    /// A setting of the target's client, for example security.protocol; may be given several times. The node's machine reads the value from a file with `file:PATH`, and from an environment variable with `env:NAME`
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Topic of the target for records that it refuses [default: the partition of such a record waits until the target accepts it]
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// Allow duplicates after a crash, for targets without transactions
    #[arg(long)]
    at_least_once: bool,
    /// The change of an existing job
    #[command(flatten)]
    replace: ReplaceArgs,
    /// Start no worker on the node; run `chronosctl forward run --job NAME` where both clusters can be reached
    #[arg(long)]
    external_worker: bool,
}

impl StartArgs {
    /// Checks the options that need no node, and returns the addresses of the target.
    fn check(&self) -> anyhow::Result<String> {
        let bootstrap_servers = address::complete_list(&self.to, KAFKA_PORT).context("--to")?;
        ClientSettings::check(&self.config)?;
        let prefix = self.prefix.as_deref().unwrap_or_default();
        forward::check_names(&self.topics, prefix, self.dead_letter_topic.as_deref())?;
        Ok(bootstrap_servers)
    }

    /// Returns the request for a job that has the `stored` options, and those of them that it keeps.
    fn into_request(
        self,
        bootstrap_servers: String,
        stored: &pb::ForwardJobOptions,
    ) -> anyhow::Result<(pb::CreateForwardJobRequest, Kept)> {
        let mut choice = Choice::new(&self.replace);
        let given = CommonOptions {
            bootstrap_servers,
            prefix: self.prefix,
            dead_letter_topic: self.dead_letter_topic,
            at_least_once: self.at_least_once,
            external_worker: self.external_worker,
            config: self.config,
        };
        let options = pb::ForwardJobOptions {
            topics: self.topics,
            all_records: choice.flag("all-records", self.all_records, stored.all_records)?,
            ..choice.common_options(given, stored)?
        };
        let request = pb::CreateForwardJobRequest {
            job_id: self.job,
            options: Some(options),
            replace: self.replace.replace,
        };
        Ok((request, choice.finish()?))
    }
}

pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    args: StartArgs,
) -> anyhow::Result<ExitCode> {
    let bootstrap_servers = args.check()?;
    let mut client = client(admin).await?;
    let old = if args.replace.replace {
        get_if_any(&mut client, &args.job).await?
    } else {
        None
    };
    let stored = old.as_ref().and_then(|old| old.options.clone());
    let (request, kept) = args.into_request(bootstrap_servers, &stored.unwrap_or_default())?;
    let answer = client.create_forward_job(request).await;
    let job = answer
        .map_err(grpc::to_error)?
        .into_inner()
        .job
        .unwrap_or_default();
    let is_old = |job: &pb::ForwardJob| old.as_ref().is_some_and(|old| has_old_report(job, old));
    let job = wait_while(&mut client, job, is_old).await?;
    kept.print(format);
    print(&mut client, format, job).await
}

/// Prints what a job does, when its worker has reported.
pub(super) async fn print(
    client: &mut Client,
    format: Format,
    job: pb::ForwardJob,
) -> anyhow::Result<ExitCode> {
    let job = wait_while(client, job, is_starting).await?;
    output::row(format, &describe::describe(&job), &text(&job))?;
    describe::missing_topics(&job).for_each(|missing| output::warn(&missing));
    Ok(ExitCode::SUCCESS)
}

fn is_starting(job: &pb::ForwardJob) -> bool {
    let options = job.options.as_ref();
    let created_ms = millis(job.create_time.as_ref());
    let has_reported = match &job.worker {
        // The worker of an earlier job with this name may still report.
        Some(worker) => millis(worker.start_time.as_ref()) >= created_ms,
        None => !job.problem.is_empty(),
    };
    job.state() == pb::ForwardJobState::Running
        && !options.is_some_and(|options| options.external_worker)
        && !has_reported
}

/// Returns what a job does after it was started, paused or resumed.
fn text(job: &pb::ForwardJob) -> String {
    let options = job.options.clone().unwrap_or_default();
    let id = &job.job_id;
    if job.state() == pb::ForwardJobState::Paused {
        return format!("the job {id} is paused; resume it with `chronosctl forward resume {id}`");
    }
    if options.external_worker && job.worker.is_none() {
        return format!(
            "created the job {id}; start its worker where both clusters can be reached: chronosctl forward run --job {id}"
        );
    }
    if is_starting(job) {
        return format!(
            "the worker of the job {id} has not reported yet; its messages are in the log of the node"
        );
    }
    let problems = describe::problems(job);
    if describe::problem(job).is_some() {
        return format!(
            "the job {id} runs, but forwards nothing yet\n{}",
            problems.join("\n")
        );
    }
    let (topics, to) = (&options.topics, &options.bootstrap_servers);
    let exactly_once = !options.at_least_once;
    let forwarding = describe::forwarding(topics, to, id, options.all_records, exactly_once);
    let lines = [forwarding].into_iter().chain(problems);
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_says_what_happens() {
        let mut job = pb::ForwardJob {
            job_id: "j".into(),
            options: Some(pb::ForwardJobOptions {
                topics: vec!["a*".into(), "b".into()],
                bootstrap_servers: "kafka:9092".into(),
                ..pb::ForwardJobOptions::default()
            }),
            ..pb::ForwardJob::default()
        };
        job.set_state(pb::ForwardJobState::Running);
        assert!(is_starting(&job));
        assert!(text(&job).starts_with("the worker of the job j has not reported"));
        job.worker = Some(pb::ForwardWorker::default());
        job.create_time = Some(admin_client::time::timestamp(1));
        assert!(is_starting(&job));
        job.create_time = None;
        assert!(!is_starting(&job));
        assert_eq!(
            text(&job),
            "forwarding delivered records of a*, b to kafka:9092, exactly once (job j)"
        );
        let missing: Vec<String> = describe::missing_topics(&job).collect();
        assert_eq!(
            missing,
            ["there is no topic b; the job forwards it when it is created"]
        );
        job.problem = "it refuses the credentials".into();
        assert!(text(&job).ends_with("yet\njob j: it refuses the credentials"));
        job.set_state(pb::ForwardJobState::Paused);
        assert!(text(&job).starts_with("the job j is paused"));
    }
}
