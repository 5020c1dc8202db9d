//! `chronosdb backup list` and `chronosdb restore`.

use std::time::Duration;

use anyhow::Context;
use backup::{Bucket, Catalog, Choice, Plan};
use clap::{Args, Subcommand};
use output::{
    Format, size,
    time::{self, When},
};
use serde::Serialize;
use settings::Config;
use storage::units::TimestampMs;
use tokio::{runtime::Runtime, time::Instant};

/// The interval at which a restore reports its progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// A command about backups.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// List the generations, and the times to which they can be restored
    List {
        /// The bucket or the folder [default: backup.url]
        url: Option<String>,
        /// Output format
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
    },
}

/// The options of `restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The bucket or the folder [default: backup.url]
    url: Option<String>,
    /// Take the last point up to this time, such as 2027-01-31T14:02:00+01:00 or -10m [default: the newest point]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<When>,
    /// Take a point of this generation, or of this cluster id, as `backup list` names it
    #[arg(long, value_name = "NAME", allow_hyphen_values = true)]
    from: Option<String>,
    /// Restore only this topic, as a drill
    #[arg(long)]
    topic: Option<String>,
    /// Build a node that can run beside the original: it has another cluster id, and never changes the backup
    #[arg(long)]
    drill: bool,
    /// Also take a point that lacks records, or has parts of transactions
    #[arg(long)]
    allow_partial: bool,
    /// Read and verify all data of the point, and write nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct Row<Time> {
    generation: String,
    first_point: Option<Time>,
    last_point: Option<Time>,
    complete_points: usize,
    bytes: u64,
    problem: Option<String>,
}

async fn open(config: &Config, url: Option<String>) -> anyhow::Result<Bucket> {
    // An error of the parser of flags would print credentials in the URL.
    let url = url
        .map(|url| url.parse())
        .transpose()
        .map_err(anyhow::Error::msg)?;
    let url = url
        .or(config.backup.url.clone())
        .context("name the backup: s3://BUCKET/PREFIX or file:///FOLDER")?;
    Bucket::open(url, &config.backup).await
}

/// Returns a time as `--at` takes it.
fn rfc3339(ms: i64) -> String {
    proto::time::timestamp(ms).to_string()
}

fn rows<Time>(catalog: &Catalog, shown: fn(i64) -> Time) -> Vec<Row<Time>> {
    let rows = catalog.generations().iter().map(|generation| Row {
        generation: generation.name.to_string(),
        first_point: generation.complete_points().next().map(|at| shown(at.0)),
        last_point: generation
            .complete_points()
            .next_back()
            .map(|at| shown(at.0)),
        complete_points: generation.complete_points().count(),
        bytes: generation.bytes,
        problem: generation.problem().cloned(),
    });
    rows.collect()
}

/// Prints the generations.
pub fn list(
    config: &Config,
    BackupCommand::List { url, output }: BackupCommand,
) -> anyhow::Result<()> {
    let catalog =
        Runtime::new()?.block_on(async { Catalog::read(&open(config, url).await?).await })?;
    if output.is_for_people() {
        output::rows(output, &rows(&catalog, rfc3339))
    } else {
        output::rows(output, &rows(&catalog, |ms| ms))
    }
}

/// Restores or verifies a point.
pub fn restore(config: &Config, args: RestoreArgs) -> anyhow::Result<()> {
    crate::process::raise_file_limit();
    let runtime = Runtime::new()?;
    let is_drill = args.drill || args.topic.is_some();
    let choice = Choice {
        at: args.at.map(|at| TimestampMs(at.ms())),
        from: args.from,
        allows_partial: args.allow_partial,
    };
    let plan = runtime.block_on(async {
        Plan::new(
            open(config, args.url).await?,
            &choice,
            args.topic.as_deref(),
        )
        .await
    })?;
    let (generation, total) = (plan.generation(), plan.bytes());
    output::text(&format!(
        "the point of {} in generation {} has {}",
        rfc3339(plan.time().0),
        generation.name,
        size::bytes(total)
    ));
    if let Some(why) = generation.problem() {
        output::warn(&format!("this point is partial: {why}"));
    }
    if args.dry_run {
        runtime.block_on(plan.verify(progress(total)))?;
        output::text("all its data is valid; nothing was written");
        return Ok(());
    }
    let now = TimestampMs(time::now_ms());
    let differing = runtime.block_on(Box::pin(plan.restore(
        config,
        is_drill,
        now,
        progress(total),
    )))?;
    for (name, value) in differing {
        output::warn(&format!(
            "the original had the setting {name}={value}; give it to the node before you start it"
        ));
    }
    let next = if is_drill {
        "Start it without cluster.seeds, where no client of the original can reach it."
    } else {
        "Next:\n\
         1. Make sure that no node of the original runs, and start this one.\n\
         2. Records that were delivered after the point are held again. To skip those that do not recur, run chronosctl schedule cancel -t TOPIC --before TIME.\n\
         3. Run chronosctl cluster resume-deliveries, and check chronosctl backup status.\n\
         4. Resume the forward and replay jobs, and restart the clients without their local state, such as state.dir of Kafka Streams."
    };
    output::text(&format!(
        "node {} is restored in {}, with paused deliveries and jobs. {next}",
        config.node_id,
        config.data_dir.display()
    ));
    Ok(())
}

/// Returns a function that takes the bytes that are done, and prints the time left.
fn progress(total: u64) -> impl FnMut(u64) {
    let (began, mut printed) = (Instant::now(), Instant::now());
    move |done| {
        if printed.elapsed() >= PROGRESS_EVERY {
            printed = Instant::now();
            let left = began.elapsed().as_secs().saturating_mul(total - done) / done.max(1);
            let left = time::spoken(left.cast_signed().saturating_mul(1_000));
            output::warn(&format!(
                "{} of {}, {left} left",
                size::bytes(done),
                size::bytes(total)
            ));
        }
    }
}
