//! `chronosdb backup list` and `chronosdb restore`.

use std::{sync::Arc, time::Duration};

use anyhow::Context;
use backup::{Bucket, Catalog, Choice, Damage, Plan, Purpose, Restored};
use clap::{Args, Subcommand};
use common::units::{TimestampMs, TopicId};
use output::{
    Format, size,
    time::{self, When},
};
use parking_lot::Mutex;
use serde::Serialize;
use settings::Config;
use tokio::{runtime::Runtime, time::Instant};

/// The interval at which a restore reports its progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);
/// The interval at which it reports that it waits for the bucket.
const OUTAGE_EVERY: Duration = Duration::from_secs(15);

/// A command about backups.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// List the generations of the backup (each is a full copy and its later restore points), and the times to which they can be restored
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
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct RestoreArgs {
    /// The bucket or the folder [default: backup.url]
    url: Option<String>,
    /// Use the last restore point at or before this time, such as 2027-01-31T14:02:00+01:00 or -10m [default: the newest point]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<When>,
    /// Use a restore point of this generation or cluster id, as `backup list` names it
    #[arg(long, value_name = "NAME", allow_hyphen_values = true)]
    from: Option<String>,
    /// Restore only this topic and the groups, from the last restore point that has the topic. The node is built as with --drill
    #[arg(long)]
    topic: Option<String>,
    /// Skip the restore points in which the topic has this id; for a topic that was deleted and created again
    #[arg(long, value_name = "UUID", requires = "topic")]
    except_id: Option<TopicId>,
    /// Build a node that can run beside the original: it has another cluster id, and never changes the backup
    #[arg(long)]
    drill: bool,
    /// Restore all that is intact: accept a restore point in which some partitions are behind, and end a partition where its backup is damaged. A transaction can then be restored only in part
    #[arg(long)]
    allow_partial: bool,
    /// Read and verify all data of the restore point, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// First write and delete an object, to prove that a real restore and its backups could write to the bucket
    #[arg(long)]
    check_write: bool,
    /// The number of this restore, for a read-only bucket: higher than that of each earlier restore of the cluster [default: the next one in the bucket]
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["drill", "topic", "dry_run"])]
    restore_number: Option<i32>,
    /// How long to wait for a bucket that is unreachable, overloaded or failing. A request without a response fails after a minute
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = time::span)]
    wait: Duration,
    /// Print no instructions, and do not choose between deleted topics with the same name
    #[arg(long, hide = true)]
    for_topic_restore: bool,
}

#[derive(Serialize)]
struct Row<Time> {
    generation: String,
    first_point: Option<Time>,
    last_point: Option<Time>,
    complete_points: usize,
    /// The last point, if it is partial.
    partial_until: Option<Time>,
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
        partial_until: generation.last_partial_point().map(|at| shown(at.0)),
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
pub fn restore(config: &Config, args: &RestoreArgs) -> anyhow::Result<()> {
    crate::process::raise_file_limit();
    let runtime = Runtime::new()?;
    let progress = Arc::new(Progress::default());
    let plan = runtime.block_on(Box::pin(find_point(config, args, &progress)))?;
    if args.check_write {
        runtime.block_on(plan.check_writes())?;
        output::text("the bucket accepts writes");
    }
    let on_read = progress.begin(plan.bytes());
    if args.dry_run {
        let damage = runtime.block_on(plan.verify(on_read))?;
        warn_of(&damage, args);
        output::text(if damage.ended.is_empty() {
            "all its data is valid; nothing was written"
        } else {
            "its other data is valid; nothing was written"
        });
        return Ok(());
    }
    let purpose = if args.drill || args.topic.is_some() {
        Purpose::Drill
    } else {
        Purpose::Production {
            number: args.restore_number,
        }
    };
    let now = TimestampMs(time::now_ms());
    let restored = runtime.block_on(Box::pin(plan.restore(config, purpose, now, on_read)))?;
    warn_of(&restored.damage, args);
    if !args.for_topic_restore {
        print_instructions(config, purpose, restored);
    }
    Ok(())
}

/// Chooses the point, and prints what it has and lacks.
async fn find_point(
    config: &Config,
    args: &RestoreArgs,
    progress: &Arc<Progress>,
) -> anyhow::Result<Plan> {
    let choice = Choice {
        at: args.at.map(|at| TimestampMs(at.ms())),
        from: args.from.clone(),
        allows_partial: args.allow_partial,
        topic: args.topic.clone(),
        except_id: args.except_id,
        needs_unique_topic: args.for_topic_restore,
    };
    if let Some(at) = choice.at.filter(|at| at.0 > time::now_ms()) {
        output::warn(&format!(
            "--at {} is in the future, so the newest point is taken",
            rfc3339(at.0)
        ));
    }
    let progress = Arc::clone(progress);
    let wait = args.wait;
    let on_outage = move |waited, why: &str| progress.on_outage(wait.saturating_sub(waited), why);
    let bucket = open(config, args.url.clone()).await?;
    let plan = Plan::new(bucket.waiting(wait, Box::new(on_outage)), choice).await?;
    output::text(&format!(
        "the point of {} in generation {} has {}",
        rfc3339(plan.time().0),
        plan.generation().name,
        size::bytes(plan.bytes())
    ));
    if let Some(why) = plan.generation().problem() {
        output::warn(&format!("this point is partial: {why}"));
        output::warn(&format!(
            "a partition that was offline or behind is as at its last upload. {}",
            consequences(args)
        ));
    }
    for warning in &plan.warnings {
        output::warn(warning);
    }
    Ok(plan)
}

/// Returns the consequences of partitions that are older than the others.
fn consequences(args: &RestoreArgs) -> &'static str {
    if args.for_topic_restore {
        "Records that were cancelled or delivered since can return there, and groups can go back or lose their places."
    } else {
        "Records that were cancelled or delivered since can return there, so check them with chronosctl schedule list before you resume deliveries. In __consumer_offsets and __share_group_state, groups go back or lose their places. Such a group can skip to the end, so check chronosctl group describe, and run chronosctl group seek before you start it."
    }
}

fn warn_of(damage: &Damage, args: &RestoreArgs) {
    for line in damage.lines() {
        output::warn(&line);
    }
    if !damage.ended.is_empty() {
        output::warn(&format!(
            "these partitions lack all that was appended from there on, also old held records that were copied forward. {}",
            consequences(args)
        ));
    } else if !damage.packs.is_empty() {
        output::warn("this point needs none of the damaged data");
    }
}

fn print_instructions(config: &Config, purpose: Purpose, restored: Restored) {
    for (name, value) in restored.differing {
        output::warn(&format!(
            "the original had the setting {name}={value}; give it to the node before you start it"
        ));
    }
    if let Some(number) = restored.unclaimed {
        output::warn(&format!(
            "the bucket is read-only, and does not know of this restore: give the next one --restore-number {}, and give the node a backup.url to which it can write",
            number + 1
        ));
    }
    let next = if purpose == Purpose::Drill {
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
}

/// Prints the progress of a restore, and its waits for the bucket.
#[derive(Debug, Default)]
struct Progress(Mutex<ProgressState>);

#[derive(Debug, Default)]
struct ProgressState {
    /// The bytes that are read, as a text; `None` while the points are read.
    done: Option<String>,
    /// When the last outage was printed.
    outage_at: Option<Instant>,
}

fn spoken(span: Duration) -> String {
    time::spoken(span.as_secs().cast_signed().saturating_mul(1_000))
}

impl Progress {
    /// Returns a function that takes the bytes that are done, and prints the time left.
    fn begin(&self, total: u64) -> impl FnMut(u64) {
        let share = move |done| format!("{} of {}", size::bytes(done), size::bytes(total));
        self.0.lock().done = Some(share(0));
        // The speed is measured from this time and these bytes on.
        let mut began = Instant::now();
        let mut done_before = 0;
        let mut printed = Instant::now();
        move |done| {
            let mut state = self.0.lock();
            state.done = Some(share(done));
            if state.outage_at.is_some_and(|at| at > began) {
                began = Instant::now();
                done_before = done;
                output::warn(&format!("{}; the restore continues", share(done)));
            } else if printed.elapsed() >= PROGRESS_EVERY && began.elapsed() >= PROGRESS_EVERY {
                printed = Instant::now();
                let left = began.elapsed().as_secs().saturating_mul(total - done)
                    / (done - done_before).max(1);
                output::warn(&format!(
                    "{}, {} left",
                    share(done),
                    spoken(Duration::from_secs(left))
                ));
            }
        }
    }

    fn on_outage(&self, left: Duration, why: &str) {
        let mut state = self.0.lock();
        if state
            .outage_at
            .is_none_or(|at| at.elapsed() >= OUTAGE_EVERY)
        {
            state.outage_at = Some(Instant::now());
            let done = state.done.as_deref().unwrap_or("reading the points");
            output::warn(&format!(
                "{done}; the bucket is unavailable, waiting up to {} (--wait): {why}",
                spoken(left)
            ));
        }
    }
}
