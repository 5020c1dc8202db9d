//! `chronosctl topic alter|grow|trim|offsets`: commands that use the admin API.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use admin_client::{
    endpoint::Endpoint,
    grpc::{self, Channel},
    key_value::{key_value, refuse_repeated},
    time::{self, When, millis},
};
use anyhow::ensure;
use clap::Subcommand;
use output::Format;
use proto::admin::v1::{self as pb, topic_service_client::TopicServiceClient};
use serde::Serialize;

use crate::commands::{
    confirm,
    outcome::{Outcome, report},
};

const TIMEOUT: Duration = Duration::from_mins(1);

/// A command about a topic that uses the admin API.
#[derive(Debug, Subcommand)]
pub enum TopicChange {
    /// Change settings of a topic; if one is refused, none is changed
    Alter {
        /// The topic
        name: String,
        /// New value of a setting; may be given several times
        #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value, required_unless_present = "reset")]
        config: Vec<(String, String)>,
        /// Setting to reset to its default; may be given several times
        #[arg(long, value_name = "KEY")]
        reset: Vec<String>,
        /// Check the change, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Add partitions to a topic; refused while that would break schedule keys or message ids
    Grow {
        /// The topic
        name: String,
        /// New number of partitions, including the existing ones
        partitions: i32,
        /// Check the change, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete the first records of a partition, even if share groups or forward jobs still need them; held records stay
    Trim {
        /// The topic
        name: String,
        /// The partition
        #[arg(short, long)]
        partition: i32,
        /// First offset to keep [default: deletes all records that consumers can read, after a confirmation on a terminal]
        #[arg(long, value_name = "OFFSET")]
        before: Option<i64>,
        /// Show what would be deleted, and delete nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Find the first offset of each partition at or after a time
    Offsets {
        /// The topic
        name: String,
        /// Epoch milliseconds, RFC 3339 with offset, or -1h30m from now
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        time: When,
        /// A partition; may be given several times [default: all]
        #[arg(short, long)]
        partition: Vec<i32>,
    },
}

#[derive(Serialize)]
struct TopicRow {
    topic: String,
    id: String,
    partitions: i32,
    bytes: i64,
    held: i64,
    own_settings: BTreeMap<String, Option<String>>,
}

fn row(topic: Option<pb::Topic>) -> TopicRow {
    let topic = topic.unwrap_or_default();
    let own = topic.settings.into_iter();
    let own = own.filter(|setting| setting.source() == pb::SettingSource::Topic);
    TopicRow {
        topic: topic.name,
        id: topic.topic_id,
        partitions: topic.partition_count,
        bytes: topic.bytes,
        held: topic.held,
        own_settings: own.map(|setting| (setting.name, setting.value)).collect(),
    }
}

/// A partition whose first records were deleted.
#[derive(Serialize)]
pub(in crate::commands) struct Trimmed {
    pub(in crate::commands) topic: String,
    pub(in crate::commands) partition: i32,
    pub(in crate::commands) start_before: i64,
    pub(in crate::commands) start_after: i64,
}

#[derive(Serialize)]
struct OffsetRow {
    partition: i32,
    offset: Option<i64>,
    time: Option<String>,
    timestamp_ms: Option<i64>,
}

fn was_dry(format: Format, dry_run: bool) {
    if dry_run {
        output::note(format, "nothing was changed: this was a dry run");
    }
}

/// Shows what a deletion of topics would delete.
pub(super) async fn would_delete(
    admin: &Endpoint,
    format: Format,
    names: Vec<String>,
) -> anyhow::Result<ExitCode> {
    let mut client = TopicServiceClient::new(grpc::connect(admin, Some(TIMEOUT)).await?);
    let mut rows = Vec::with_capacity(names.len());
    for topic in names {
        let request = pb::DeleteTopicRequest {
            topic,
            validate_only: true,
            ..pb::DeleteTopicRequest::default()
        };
        let answer = client
            .delete_topic(request)
            .await
            .map_err(grpc::to_error)?
            .into_inner();
        print_losses(&answer, true);
        rows.push(row(answer.topic));
    }
    output::rows(format, &rows)?;
    was_dry(format, true);
    Ok(ExitCode::SUCCESS)
}

/// Deletes topics whatever they hold, and says what is lost.
pub(super) async fn delete_with_held(
    admin: &Endpoint,
    format: Format,
    names: Vec<String>,
) -> anyhow::Result<ExitCode> {
    let mut client = TopicServiceClient::new(grpc::connect(admin, Some(TIMEOUT)).await?);
    let mut outcomes = Vec::with_capacity(names.len());
    for name in names {
        let request = pb::DeleteTopicRequest {
            topic: name.clone(),
            with_held: true,
            ..pb::DeleteTopicRequest::default()
        };
        let answer = client.delete_topic(request).await;
        let done = answer.map(|answer| print_losses(answer.get_ref(), false));
        outcomes.push(Outcome::new(
            name,
            done.map_err(|status| grpc::to_error(status).to_string()),
        ));
    }
    report(format, ("delete", "topic"), &outcomes)
}

/// Prints the work that goes with a topic.
fn print_losses(deleted: &pb::DeleteTopicResponse, dry_run: bool) {
    let topic = deleted.topic.clone().unwrap_or_default();
    let held = (topic.held > 0).then(|| format!("{} held records", topic.held));
    let offline = (topic.unavailable_partitions > 0).then(|| {
        format!(
            "the records and held records of {} offline partitions, which cannot be counted",
            topic.unavailable_partitions
        )
    });
    let losses = held.iter().chain(&offline).chain(&deleted.discarded_work);
    print_discarded(&topic.name, losses, dry_run);
}

fn print_discarded<'a>(place: &str, losses: impl IntoIterator<Item = &'a String>, dry_run: bool) {
    let verb = if dry_run {
        "would discard"
    } else {
        "discarded"
    };
    for loss in losses {
        output::warn(&format!("{place}: {verb} {loss}"));
    }
}

/// Refuses to reset settings that a topic does not have. The node ignores them, as Kafka does, and a misspelled name would seem to work.
async fn refuse_unknown(
    client: &mut TopicServiceClient<Channel>,
    topic: &str,
    reset: &[String],
) -> anyhow::Result<()> {
    if reset.is_empty() {
        return Ok(());
    }
    let topic = topic.to_owned();
    let answer = client.get_topic(pb::GetTopicRequest { topic }).await;
    let topic = answer.map_err(grpc::to_error)?.into_inner().topic;
    let settings = topic.unwrap_or_default().settings;
    for name in reset {
        ensure!(
            settings.iter().any(|setting| setting.name == *name),
            "there is no setting {name}; chronosctl topic describe lists all"
        );
    }
    Ok(())
}

/// Shows which offsets a trim without `--before` deletes, and asks for a confirmation. Returns the first offset that stays.
async fn end_of_trim(
    client: &mut TopicServiceClient<Channel>,
    request: &pb::TruncatePartitionRequest,
) -> anyhow::Result<i64> {
    let dry = pb::TruncatePartitionRequest {
        dry_run: true,
        ..request.clone()
    };
    let answer = client.truncate_partition(dry).await;
    let answer = answer.map_err(grpc::to_error)?.into_inner();
    let (first, end) = (answer.previous_start_offset, answer.log_start_offset);
    if first < end {
        print_discarded(
            &format!("{}-{}", request.topic, request.partition),
            &answer.discarded_work,
            true,
        );
        confirm::or_stop(&format!(
            "Without --before, this deletes all records of {}-{}, offsets {first} to {}. Continue?",
            request.topic,
            request.partition,
            end - 1
        ))?;
    }
    Ok(end)
}

async fn trim(
    client: &mut TopicServiceClient<Channel>,
    format: Format,
    mut request: pb::TruncatePartitionRequest,
) -> anyhow::Result<()> {
    let pb::TruncatePartitionRequest {
        topic: name,
        partition,
        before_offset: before,
        dry_run,
    } = request.clone();
    if before.is_none() && !dry_run && confirm::is_possible() {
        request.before_offset = Some(end_of_trim(client, &request).await?);
    }
    let answer = client.truncate_partition(request).await;
    let answer = answer.map_err(grpc::to_error)?.into_inner();
    print_discarded(
        &format!("{name}-{partition}"),
        &answer.discarded_work,
        dry_run,
    );
    let trimmed = Trimmed {
        topic: name,
        partition,
        start_before: answer.previous_start_offset,
        start_after: answer.log_start_offset,
    };
    output::rows(format, &[trimmed])?;
    if let Some(before) = before.filter(|before| answer.log_start_offset < *before) {
        let note = format!(
            "the start is below {before}: the offsets between have no record that consumers can read"
        );
        output::note(format, &note);
    }
    was_dry(format, dry_run);
    Ok(())
}

/// Runs a command.
pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    command: TopicChange,
) -> anyhow::Result<ExitCode> {
    let mut client = TopicServiceClient::new(grpc::connect(admin, Some(TIMEOUT)).await?);
    match command {
        TopicChange::Alter {
            name,
            config,
            reset,
            dry_run,
        } => {
            let set = config.iter().map(|(setting, _)| setting);
            refuse_repeated(set.chain(&reset))?;
            refuse_unknown(&mut client, &name, &reset).await?;
            let request = pb::UpdateTopicConfigRequest {
                topic: name,
                set: config.into_iter().collect(),
                reset,
                validate_only: dry_run,
            };
            let answer = client.update_topic_config(request).await;
            let answer = answer.map_err(grpc::to_error)?.into_inner();
            output::rows(format, &[row(answer.topic)])?;
            was_dry(format, dry_run);
        }
        TopicChange::Grow {
            name,
            partitions,
            dry_run,
        } => {
            let request = pb::AddPartitionsRequest {
                topic: name,
                partition_count: partitions,
                validate_only: dry_run,
            };
            let answer = client.add_partitions(request).await;
            let answer = answer.map_err(grpc::to_error)?.into_inner();
            output::rows(format, &[row(answer.topic)])?;
            output::note(
                format,
                "restart the running producers that set schedule keys or message ids, so that they use the new partitions",
            );
            was_dry(format, dry_run);
        }
        TopicChange::Trim {
            name,
            partition,
            before,
            dry_run,
        } => {
            let request = pb::TruncatePartitionRequest {
                topic: name,
                partition,
                before_offset: before,
                dry_run,
            };
            trim(&mut client, format, request).await?;
        }
        TopicChange::Offsets {
            name,
            time,
            partition,
        } => {
            let request = pb::ListOffsetsForTimesRequest {
                topic: name,
                partitions: partition,
                time: Some(time::timestamp(time.ms())),
            };
            let answer = client.list_offsets_for_times(request).await;
            let answer = answer.map_err(grpc::to_error)?.into_inner();
            let rows = answer.offsets.into_iter().map(|found| {
                let at = found.timestamp.as_ref().map(|at| millis(Some(at)));
                OffsetRow {
                    partition: found.partition,
                    offset: found.offset,
                    time: at.map(output::local_time),
                    timestamp_ms: at,
                }
            });
            output::rows(format, &rows.collect::<Vec<_>>())?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
