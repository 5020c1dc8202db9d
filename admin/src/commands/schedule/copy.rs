//! `chronosctl schedule copy`: undoes cancels, or copies the held records of another node.

use std::{
    collections::{BTreeMap, HashSet},
    ffi::OsString,
    path::PathBuf,
    process::ExitCode,
};

use admin_client::{
    grpc,
    target::Target,
    time::{When, now_ms, timestamp},
    wire::{Cluster, EARLIEST, TopicPartition},
};
use anyhow::{Context, ensure};
use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use output::Format;
use proto::admin::v1 as pb;

use super::{
    Client,
    args::KeyChoice,
    copies::{Copies, Overdue, SOURCE_FAILED},
    filter::Filter,
    history,
    other_node::OtherNode,
    place::{self, schedule_id},
    progress::with_held_count,
    request_id::time_of_request,
};
use crate::commands::group::places::{self, GroupOffsets};

/// The options of `chronosctl schedule copy`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("records").required(true).multiple(true)), mut_arg("recurring", |arg| arg.help("Only schedules")))]
pub struct CopyArgs {
    #[command(flatten)]
    filter: Filter,
    /// Undo the cancels of these schedule ids of one partition
    #[arg(group = "records", value_parser = schedule_id)]
    ids: Vec<i64>,
    /// Undo the last cancel of this schedule key
    #[arg(short = 's', long, group = "records", value_name = "KEY", conflicts_with_all = ["ids", "cancelled", "request"])]
    schedule_key: Option<OsString>,
    /// Undo the cancels of this span: FROM..TO or FROM.., each epoch milliseconds, RFC 3339 with offset, or -10m from now
    #[arg(long, group = "records", value_name = "FROM..TO", allow_hyphen_values = true, value_parser = time_span)]
    cancelled: Option<(i64, Option<i64>)>,
    /// Undo the cancels with this request id, which `schedule cancel` has printed
    #[arg(long, group = "records", value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    request: Option<String>,
    /// Address of the admin API of another node. Alone, this option copies the held records of the same topic from that node. In an undo, that node supplies the records that are gone here; restore it from a backup from before the cancels
    #[arg(long, group = "records", value_name = "HOST:PORT")]
    source: Option<String>,
    /// File with the TLS and SASL settings for the source, like --command-config
    #[arg(long, value_name = "FILE", requires = "source")]
    source_config: Option<PathBuf>,
    /// Action for records whose due time has passed [default: leave them out, and fail]
    #[arg(long, value_name = "ACTION")]
    overdue: Option<Overdue>,
    /// Count the records, and copy nothing
    #[arg(long)]
    dry_run: bool,
}

fn time_span(text: &str) -> anyhow::Result<(i64, Option<i64>)> {
    let ends = text.split_once("..").filter(|(from, _)| !from.is_empty());
    let (from, to) = ends.context("write FROM..TO or FROM.., for example -10m..")?;
    let now = now_ms();
    let time = |text: &str| anyhow::Ok(text.trim().parse::<When>()?.ms_from(now));
    let (from, to) = (time(from)?, (!to.is_empty()).then(|| time(to)).transpose()?);
    ensure!(
        to.is_none_or(|to| from < to),
        "the span must end after its start"
    );
    Ok((from, to))
}

pub(super) async fn run(
    target: &Target,
    channel: grpc::Channel,
    format: Format,
    mut args: CopyArgs,
) -> anyhow::Result<ExitCode> {
    if let Some(schedule_key) = args.schedule_key.take() {
        let key = KeyChoice {
            topic: args.filter.topic.clone(),
            partition: args.filter.partition.clone(),
            schedule_key,
        };
        let cancel = history::last_cancel(&mut Client::new(channel.clone()), &key).await?;
        args.filter.partition = vec![cancel.partition];
        args.ids = vec![cancel.schedule_id];
    }
    let mut filter = args.filter.into_message();
    filter.partitions.sort_unstable();
    filter.partitions.dedup();
    let topic = place::topic(&channel, &filter.topic).await?;
    let mut copies = Copies::new(channel.clone(), filter, args.overdue);
    let request_ms = args.request.as_deref().and_then(time_of_request);
    copies.since_ms = request_ms.max(args.cancelled.map(|(from, _)| from));
    copies.named = args.ids.iter().collect::<HashSet<_>>().len().try_into()?;
    copies.is_dry_run = args.dry_run;
    let cancelled = pb::CancelledRecords {
        start_time: args.cancelled.map(|(from, _)| timestamp(from)),
        end_time: args.cancelled.and_then(|(_, to)| to).map(timestamp),
        request_id: args.request.unwrap_or_default(),
        schedule_ids: args.ids,
        from_schedule_id: 0,
        originals: None,
    };
    ensure!(
        cancelled.schedule_ids.is_empty()
            || place::chosen_partitions(&copies.filter, &topic)?.len() == 1,
        "schedule ids belong to one partition: give a single -p"
    );
    let source = match args.source {
        Some(address) => Some(
            Box::pin(OtherNode::connect(
                &address,
                args.source_config,
                &topic.name,
            ))
            .await
            .context(SOURCE_FAILED)?,
        ),
        None => None,
    };
    let watched = (copies.client.clone(), copies.filter.clone());
    let copy = Box::pin(async {
        match &source {
            Some(source) if cancelled == pb::CancelledRecords::default() => {
                if !args.dry_run {
                    begin_groups(target, &channel, source, topic.partition_count)
                        .await
                        .context("cannot give the share groups their places, so nothing is copied; try again")?;
                }
                copies.copy_held(source, &topic).await
            }
            source => copies.undo(&cancelled, &topic, source.as_ref()).await,
        }
    });
    let done = with_held_count(watched, copy).await;
    copies.report(format, done)
}

/// Lets the share groups that read the source's topic begin at the start of this one, where they have no place. It is lost with a deleted topic.
///
/// Fails while groups or partitions are not known. A refusal, which another attempt would meet, too, is only a warning.
async fn begin_groups(
    target: &Target,
    channel: &grpc::Channel,
    source: &OtherNode,
    partition_count: i32,
) -> anyhow::Result<()> {
    let topic = &source.topic.name;
    let warn = |error: anyhow::Error| {
        output::warn(&format!(
            "groups that begin at the end of the topic can miss the copies; set their places with chronosctl group seek: {error:#}"
        ));
    };
    let known = |read: anyhow::Result<_>| match read {
        Err(error) if !grpc::is_unavailable(&error) => {
            warn(error);
            Ok(BTreeMap::<String, GroupOffsets>::new())
        }
        read => read,
    };
    let mut old = known(places::read(source.channel(), topic).await)?;
    old.retain(|_, old| old.is_share_group && !old.offsets.is_empty());
    if old.is_empty() {
        return Ok(());
    }
    let mut cluster = Cluster::connect(&target.bootstrap().await?).await?;
    for (id, now) in known(places::read(channel, topic).await)? {
        let missing = old.get(&id).into_iter().flat_map(|old| old.offsets.keys());
        let missing = missing.filter(|partition| {
            **partition < partition_count && !now.offsets.contains_key(partition)
        });
        let asked = missing
            .map(|&partition| {
                (
                    TopicPartition {
                        topic: topic.clone(),
                        partition,
                    },
                    EARLIEST,
                )
            })
            .collect::<Vec<_>>();
        let starts = cluster.offsets(&asked).await?;
        let mut offsets = BTreeMap::new();
        for (place, _) in &asked {
            let start = starts.get(place).and_then(|start| start.ok());
            let start = start.with_context(|| format!("the start of {place} is not known"))?;
            offsets.insert(place.partition, start);
        }
        let places = GroupOffsets { offsets, ..now };
        places::set(&mut cluster, &id, topic, &places)
            .await
            .unwrap_or_else(warn);
    }
    Ok(())
}
