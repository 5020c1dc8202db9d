//! `chronosctl forward run`: writes delivered records to another Kafka cluster, the target.

use std::{future, path::PathBuf, process::ExitCode, sync::Arc};

use admin_client::{
    address::{self, KAFKA_PORT},
    endpoint::Endpoint,
    kafka,
    key_value::key_value,
    target::Target,
    wire::{self, Cluster},
};
use anyhow::{Context, bail, ensure};
use clap::Args;
use common::header_aliases::Alias;
use output::Format;
use proto::admin::v1 as pb;
use security::client_settings::PARTITIONER;
use serde::Serialize;
use tokio::sync::watch;
use workers::{
    forward::{self, Guarantee, Job, Routing, Settings},
    job::{Assignment, ClientSettings, Control},
};

use crate::{
    commands::bridge::{
        describe,
        service::Direction,
        worker::{self, Work},
    },
    stop_requests::StopRequests,
};

const HEADER_ALIASES: &str = "schedule.header.aliases";

/// The options of `chronosctl forward run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The topics of the node [default: those of the job that --job names, with its other options]
    #[arg(required_unless_present = "job", requires = "to", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Address of the other Kafka cluster, the target
    #[arg(
        long,
        required_unless_present = "job",
        requires = "topics",
        value_name = "HOST:PORT"
    )]
    to: Option<String>,
    /// Name of the job; each job has its own progress, and one worker at a time [default: default]
    #[arg(long, value_name = "NAME")]
    job: Option<String>,
    /// Text before the topic names in the target
    #[arg(long, requires = "to")]
    prefix: Option<String>,
    /// Forward ordinary records, too, and not only those with a due time
    #[arg(long, requires = "to")]
    all_records: bool,

    /// A setting of the target's client, for example security.protocol; may be given several times. The value is read from a file with `file:PATH`, and from an environment variable with `env:NAME`
    #[arg(short, long = "config", requires = "to", value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Topic of the target for records that it refuses [default: the partition of such a record waits until the target accepts it]
    #[arg(long, requires = "to", value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// Allow duplicates after a crash, for targets without transactions
    #[arg(long, requires = "to", requires = "progress_file")]
    at_least_once: bool,
    /// File that stores the progress with --at-least-once
    #[arg(long, value_name = "FILE")]
    progress_file: Option<PathBuf>,
    /// Stop when the standard input ends
    #[arg(long, hide = true)]
    until_input_ends: bool,
}

#[derive(Serialize)]
struct Started {
    topics: Vec<String>,
    to: String,
    job: String,
    all_records: bool,
    exactly_once: bool,
}

pub(super) async fn run(
    target: &Target,
    format: Format,
    args: RunArgs,
) -> anyhow::Result<ExitCode> {
    let bootstrap = kafka::checked(target).await?;
    let mut cluster = Cluster::connect(&bootstrap).await?;
    // The worker waits for topics that do not exist, but not for a permission.
    cluster
        .topics(&args.topics.iter().cloned().collect())
        .await?;
    let cluster_id = cluster.id().to_owned();
    // A job of the node comes with the aliases, and --all-records needs none.
    let header_aliases = if args.to.is_some() && !args.all_records {
        header_aliases(&mut cluster).await
    } else {
        Vec::new()
    };
    drop(cluster);
    let mut stop = StopRequests::new(args.until_input_ends)?;
    let name = args.job.clone().unwrap_or_else(|| "default".to_owned());
    let job = Job::new(&cluster_id, &name)?;
    if args.to.is_none() {
        let admin = worker::admin(target, &bootstrap).await?;
        let work_of = |defined: &pb::ForwardJob| {
            let options = defined.options.clone().unwrap_or_default();
            let mut settings = settings(
                &options,
                bootstrap.clone(),
                cluster_id.clone(),
                job.clone(),
                args.progress_file.clone(),
            )?;
            // The node says which topics match.
            settings.topics.clear();
            let aliases = &mut settings.routing.header_aliases;
            aliases.clone_from(&defined.header_aliases);
            Ok(work(settings, &options, format))
        };
        return worker::run_job(&admin, (Direction::Forward, &name), &mut stop, &work_of).await;
    }
    ensure!(
        args.at_least_once || args.progress_file.is_none(),
        "--progress-file needs --at-least-once; otherwise the target stores the progress"
    );
    let options = args.options();
    let mut settings = settings(&options, bootstrap, cluster_id, job, args.progress_file)?;
    settings.routing.header_aliases = header_aliases;
    settings.check()?;
    let assignment = Assignment {
        topics: settings.topics.iter().cloned().collect(),
        ..Assignment::default()
    };
    let control = Control {
        stop: Arc::default(),
        status: Arc::default(),
        assignment: watch::channel(assignment).1,
    };
    worker::run_until(
        work(settings, &options, format),
        control,
        &mut stop,
        future::pending(),
    )
    .await?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the names in `schedule.header.aliases` of the first node that shows them. Warns if none does.
async fn header_aliases(cluster: &mut Cluster) -> Vec<String> {
    for node in cluster.brokers() {
        if let Some(aliases) = header_aliases_of(cluster, node).await {
            return aliases.into_iter().map(|alias| alias.name).collect();
        }
    }
    output::warn(&format!(
        "cannot read the setting {HEADER_ALIASES}, which needs DescribeConfigs on the cluster; records with such a header are forwarded only if the node has held them"
    ));
    Vec::new()
}

async fn header_aliases_of(cluster: &mut Cluster, node: i32) -> Option<Vec<Alias>> {
    let request = wire::settings_request(wire::BROKER, &node.to_string(), Some(HEADER_ALIASES));
    let response = cluster.broker(node).await.ok()?.ask(&request).await.ok()?;
    let setting = response.results.first()?.configs.first()?;
    Alias::list(setting.value.as_deref().unwrap_or_default()).ok()
}

impl RunArgs {
    /// Returns the options as a job in the node has them.
    fn options(&self) -> pb::ForwardJobOptions {
        pb::ForwardJobOptions {
            topics: self.topics.clone(),
            bootstrap_servers: self.to.clone().unwrap_or_default(),
            topic_prefix: self.prefix.clone().unwrap_or_default(),
            all_records: self.all_records,
            dead_letter_topic: self.dead_letter_topic.clone().unwrap_or_default(),
            client_settings: self.config.iter().cloned().collect(),
            at_least_once: self.at_least_once,
            external_worker: true,
            pull: None,
        }
    }
}

/// Returns the settings of a worker, with the values of files and environment variables.
fn settings(
    options: &pb::ForwardJobOptions,
    bootstrap: Endpoint,
    cluster_id: String,
    job: Job,
    progress_file: Option<PathBuf>,
) -> anyhow::Result<Settings> {
    let guarantee = match progress_file {
        Some(file) if options.at_least_once => Guarantee::AtLeastOnce(file),
        None if options.at_least_once => {
            bail!(
                "the job forwards at least once: give a file for its progress with --progress-file"
            )
        }
        _ => Guarantee::ExactlyOnce,
    };
    let client: Vec<_> = options.client_settings.clone().into_iter().collect();
    let dead_letter_topic = options.dead_letter_topic.clone();
    Ok(Settings {
        bootstrap,
        topics: options.topics.clone(),
        to: address::complete_list(&options.bootstrap_servers, KAFKA_PORT).context("--to")?,
        job,
        cluster_id,
        routing: Routing {
            prefix: options.topic_prefix.clone(),
            all_records: options.all_records,
            has_partitioner: options.client_settings.contains_key(PARTITIONER),
            header_aliases: Vec::new(),
        },
        client: ClientSettings::read(&client, |name| std::env::var(name).ok())?,
        dead_letter_topic: Some(dead_letter_topic).filter(|topic| !topic.is_empty()),
        guarantee,
    })
}

fn work(settings: Settings, options: &pb::ForwardJobOptions, format: Format) -> Work {
    let started = Started::new(&settings.job.to_string(), &settings.to, options);
    Box::new(move |control, runtime| {
        forward::run(&settings, control, runtime, || {
            // A closed standard output ends the program; other failures are not possible here.
            let _ = output::row(format, &started, &started.text());
        })
    })
}

impl Started {
    fn new(job: &str, to: &str, options: &pb::ForwardJobOptions) -> Self {
        Self {
            topics: options.topics.clone(),
            to: to.to_owned(),
            job: job.to_owned(),
            all_records: options.all_records,
            exactly_once: !options.at_least_once,
        }
    }

    fn text(&self) -> String {
        let Self {
            topics, to, job, ..
        } = self;
        describe::forwarding(topics, to, job, self.all_records, self.exactly_once)
    }
}
