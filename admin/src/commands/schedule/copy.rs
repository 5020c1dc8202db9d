//! `chronosctl schedule copy`: undoes cancels, or copies the held records of another node.

use std::{
    collections::{HashMap, HashSet},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, ensure};
use clap::{ArgGroup, Args, ValueEnum, builder::NonEmptyStringValueParser};
use output::Format;
use prost::Message;
use proto::admin::v1::{self as pb, copy_scheduled_messages_request::Source};
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::{
    client::Client,
    filter::Filter,
    other_node::OtherNode,
    place::{self, schedule_id},
    progress::with_held_count,
};
use crate::{
    grpc,
    time::{When, millis, now_ms, timestamp},
};

/// The limits of a request: its records and their headers, and the bytes of a key or value.
const ENTRIES_MAX: usize = 1_000;
const FIELD_BYTES_MAX: usize = 1 << 20;
/// The records of a request have so many bytes at most.
const REQUEST_BYTES_MAX: usize = 3 << 20;
/// A call is repeated for so long, while a partition gets its next leader.
const RETRY_FOR: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_millis(500);
const SOURCE_FAILED: &str = "cannot read the source";

/// The options of `chronosctl schedule copy`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("records").required(true).multiple(true)), mut_arg("recurring", |arg| arg.help("Only recurring schedules")))]
pub struct CopyArgs {
    #[command(flatten)]
    filter: Filter,
    /// Undo the cancels of these schedule ids of one partition
    #[arg(group = "records", value_parser = schedule_id)]
    ids: Vec<i64>,
    /// Undo the cancels of this span: FROM..TO or FROM.., each epoch milliseconds, RFC 3339 with offset, or -10m from now
    #[arg(long, group = "records", value_name = "FROM..TO", allow_hyphen_values = true, value_parser = time_span)]
    cancelled: Option<(i64, Option<i64>)>,
    /// Undo the cancels of this request, which `schedule cancel` has printed
    #[arg(long, group = "records", value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    request: Option<String>,
    /// Copy the records that the topic of this name holds on another node: the address of its admin API. With cancels to undo, it is a restore from before them, and has the records that are gone here
    #[arg(long, group = "records", value_name = "HOST:PORT")]
    source: Option<String>,
    /// File with the TLS and SASL settings for the source, like --command-config
    #[arg(long, value_name = "FILE", requires = "source")]
    source_config: Option<PathBuf>,
    /// The treatment of records whose time has passed [default: leave them out, and fail]
    #[arg(long, value_name = "ACTION")]
    overdue: Option<Overdue>,
    /// Count the records, and copy nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Overdue {
    /// Deliver them at once
    Deliver,
    /// Leave them out; schedules continue with their next occurrences
    Drop,
}

/// Returns an id for a request that cancels. It has the time, which shows whether retention may have removed the cancels.
pub(super) fn new_request_id() -> String {
    format!(
        "cancel-{}-{:08x}",
        now_ms(),
        uuid::Uuid::new_v4().as_fields().0
    )
}

fn time_of_request(id: &str) -> Option<i64> {
    id.strip_prefix("cancel-")?.split_once('-')?.0.parse().ok()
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

#[derive(Debug, Default, PartialEq, Serialize)]
struct Counts {
    copied: i64,
    duplicate: i64,
    key_changed: i64,
    overdue: i64,
    gone: i64,
    too_old: i64,
    invalid: i64,
    dry_run: bool,
}

/// Sends the requests, and adds up their results.
struct Copies {
    client: Client,
    filter: pb::ScheduleFilter,
    overdue: pb::OverdueAction,
    counts: Counts,
    problem: Option<String>,
    is_dry_run: bool,
    /// The earliest time of the wanted cancels, if it is known.
    since_ms: Option<i64>,
    /// Whether the log of a partition begins after that time.
    is_log_short: bool,
    /// The number of schedule ids that the user has named.
    named: i64,
    /// The first failure since the last success.
    failed_at: Option<Instant>,
}

pub(super) async fn run(
    channel: grpc::Channel,
    format: Format,
    args: CopyArgs,
) -> anyhow::Result<ExitCode> {
    let mut filter = args.filter.into_message();
    filter.partitions.sort_unstable();
    filter.partitions.dedup();
    let topic = place::topic(&channel, &filter.topic).await?;
    let mut copies = Copies {
        client: Client::new(channel),
        filter,
        overdue: match args.overdue {
            None => pb::OverdueAction::Unspecified,
            Some(Overdue::Deliver) => pb::OverdueAction::Deliver,
            Some(Overdue::Drop) => pb::OverdueAction::Drop,
        },
        counts: Counts::default(),
        problem: None,
        since_ms: args
            .request
            .as_deref()
            .and_then(time_of_request)
            .max(args.cancelled.map(|(from, _)| from)),
        is_log_short: false,
        named: args.ids.iter().collect::<HashSet<_>>().len().try_into()?,
        failed_at: None,
        is_dry_run: args.dry_run,
    };
    let cancelled = pb::CancelledRecords {
        start_time: args.cancelled.map(|(from, _)| timestamp(from)),
        end_time: args.cancelled.and_then(|(_, to)| to).map(timestamp),
        request_id: args.request.unwrap_or_default(),
        schedule_ids: args.ids,
        from_schedule_id: 0,
        originals: None,
    };
    ensure!(
        cancelled.schedule_ids.is_empty() || copies.partitions(&topic)?.len() == 1,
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
                copies.copy_held(source, &topic).await
            }
            source => copies.undo(&cancelled, &topic, source.as_ref()).await,
        }
    });
    let done = with_held_count(watched, copy).await;
    copies.report(format, done)
}

impl Copies {
    /// Returns the chosen partitions of a topic.
    fn partitions(&self, topic: &pb::Topic) -> anyhow::Result<Vec<i32>> {
        let (all, chosen) = (0..topic.partition_count, &self.filter.partitions);
        ensure!(
            chosen.iter().all(|index| all.contains(index)),
            "{} has only the partitions 0 to {}",
            topic.name,
            all.end - 1
        );
        Ok(if chosen.is_empty() {
            all.collect()
        } else {
            chosen.clone()
        })
    }

    async fn undo(
        &mut self,
        cancelled: &pb::CancelledRecords,
        topic: &pb::Topic,
        source: Option<&OtherNode>,
    ) -> anyhow::Result<()> {
        ensure!(
            source.is_none_or(|source| source.topic.topic_id == topic.topic_id),
            "the source has another topic of this name; to copy its held records, name no cancels"
        );
        let mut result = Ok(());
        for partition in self.partitions(topic)? {
            let source = source.filter(|source| partition < source.topic.partition_count);
            let undone = self.undo_in(partition, cancelled, source).await;
            // Retention may be about to remove the records of the other partitions.
            result = result.and(undone.with_context(|| format!("partition {partition}")));
        }
        result
    }

    /// Takes the records from the log, and those that it lacks from the source.
    async fn undo_in(
        &mut self,
        partition: i32,
        cancelled: &pb::CancelledRecords,
        source: Option<&OtherNode>,
    ) -> anyhow::Result<()> {
        self.filter.partitions = vec![partition];
        let (mut next, mut removed) = (Some(0), HashMap::new());
        while let Some(from_schedule_id) = next {
            let done = self
                .send(Source::Cancelled(pb::CancelledRecords {
                    from_schedule_id,
                    ..cancelled.clone()
                }))
                .await?;
            next = done.next_schedule_id;
            removed.extend(done.removed);
        }
        let Some(source) = source.filter(|_| !removed.is_empty()) else {
            return Ok(());
        };
        // A record can have another time there.
        let mut pages = source.list(source.all_of(partition));
        while let Some(mut page) = pages.next().await.context(SOURCE_FAILED)? {
            page.retain(|record| {
                removed
                    .remove(&record.schedule_id)
                    .inspect(|is_gone| self.counts.gone -= i64::from(*is_gone))
                    .is_some()
            });
            for records in self.requests(page) {
                let originals = Some(source.with_topic(records));
                self.send(Source::Cancelled(pb::CancelledRecords {
                    originals,
                    ..cancelled.clone()
                }))
                .await?;
            }
        }
        Ok(())
    }

    async fn copy_held(&mut self, source: &OtherNode, target: &pb::Topic) -> anyhow::Result<()> {
        let (count, own) = (source.topic.partition_count, target.partition_count);
        ensure!(
            count == own,
            "the topic has {count} partitions on the source and {own} here, so keys belong to other partitions; add partitions to the smaller one"
        );
        for partition in self.partitions(target)? {
            self.filter.partitions = vec![partition];
            let copied = source.copied_to(self.client.clone(), partition).await?;
            let log_end_offset = source.log_end(partition).await.context(SOURCE_FAILED)?;
            let mut pages = source.list(self.filter.clone());
            while let Some(mut page) = pages.next().await.context(SOURCE_FAILED)? {
                let duplicates = page
                    .extract_if(.., |record| copied.contains(&record.schedule_id))
                    .count();
                self.counts.duplicate += i64::try_from(duplicates)?;
                for records in self.requests(page) {
                    let held = pb::HeldRecords {
                        log_end_offset,
                        ..source.with_topic(records)
                    };
                    self.send(Source::Held(held)).await?;
                }
            }
        }
        Ok(())
    }

    /// Divides a page into the records of requests. Counts those that no request can have.
    fn requests(&mut self, page: Vec<pb::ScheduledMessage>) -> Vec<Vec<pb::ScheduledMessage>> {
        let (mut requests, mut records, mut bytes, mut headers) = (Vec::new(), Vec::new(), 0, 0);
        for record in page {
            let len = record.encoded_len();
            if record.create_time.is_none() {
                self.counts.gone += 1;
            } else if record.value.is_none() && record.value_bytes > 0
                || len > REQUEST_BYTES_MAX
                || has_large_field(&record)
            {
                self.counts.invalid += 1;
                self.problem.get_or_insert_with(|| {
                    format!("{} is too large for the admin API", record.name)
                });
            } else {
                if bytes + len > REQUEST_BYTES_MAX || headers + record.headers.len() > ENTRIES_MAX {
                    requests.push(std::mem::take(&mut records));
                    (bytes, headers) = (0, 0);
                }
                bytes += len;
                headers += record.headers.len();
                records.push(record);
            }
        }
        requests.push(records);
        requests
    }

    async fn send(&mut self, source: Source) -> anyhow::Result<pb::CopyScheduledMessagesResponse> {
        let request = pb::CopyScheduledMessagesRequest {
            filter: Some(self.filter.clone()),
            source: Some(source),
            overdue: self.overdue.into(),
            dry_run: self.is_dry_run,
        };
        let done = loop {
            match self.client.copy_scheduled_messages(request.clone()).await {
                Err(status)
                    if status.code() == Code::Unavailable
                        && self.failed_at.get_or_insert_with(Instant::now).elapsed()
                            < RETRY_FOR =>
                {
                    sleep(RETRY_AFTER).await;
                }
                done => break done.map_err(grpc::to_error)?.into_inner(),
            }
        };
        self.failed_at = None;
        self.is_log_short |= self
            .since_ms
            .is_some_and(|since| since < millis(done.log_start_time.as_ref()));
        let counts = &mut self.counts;
        counts.copied += done.copied;
        counts.duplicate += done.duplicate;
        counts.key_changed += done.key_changed;
        counts.overdue += done.overdue;
        counts.gone += done.gone;
        counts.too_old += done.too_old;
        counts.invalid += done.invalid;
        if done.invalid > 0 {
            self.problem.get_or_insert_with(|| done.problem.clone());
        }
        Ok(done)
    }

    fn report(self, format: Format, done: anyhow::Result<()>) -> anyhow::Result<ExitCode> {
        let is_empty = self.counts == Counts::default();
        let counts = Counts {
            dry_run: self.is_dry_run,
            ..self.counts
        };
        if done.is_ok() || !is_empty {
            output::rows(format, std::slice::from_ref(&counts))?;
        }
        done?;
        let invalid = format!(
            "the topic does not accept some records, for example: {}",
            self.problem.unwrap_or_default()
        );
        let found = counts.copied
            + counts.duplicate
            + counts.key_changed
            + counts.overdue
            + counts.gone
            + counts.too_old;
        let problems = [
            (
                self.is_log_short,
                "retention has removed a part of the log from that time, so more records may be gone than are counted",
            ),
            (
                found < self.named,
                "the log has no matching cancel for some of the schedule ids",
            ),
            (
                is_empty,
                "no record matches; check the topic and the options",
            ),
            (
                counts.overdue > 0 && self.overdue == pb::OverdueAction::Unspecified,
                "overdue records are left out; repeat the command with --overdue deliver or --overdue drop",
            ),
            (
                counts.gone > 0,
                "some records are gone: retention, compaction or damage has removed them, or the history of their schedule keys; for removed records, --source can name a restore that holds them",
            ),
            (
                counts.too_old > 0,
                "some cancels are older than chronos.dedup.window.ms; if they were never undone, raise it and repeat the command",
            ),
            (counts.invalid > 0, invalid.as_str()),
        ];
        let mut code = ExitCode::SUCCESS;
        for (_, text) in problems.into_iter().filter(|(is_there, _)| *is_there) {
            output::warn(text);
            code = ExitCode::FAILURE;
        }
        Ok(code)
    }
}

fn has_large_field(record: &pb::ScheduledMessage) -> bool {
    let values = record.headers.iter().map(|header| &header.value);
    record.headers.len() > ENTRIES_MAX
        || values
            .chain([&record.key, &record.value])
            .flatten()
            .any(|bytes| bytes.len() > FIELD_BYTES_MAX)
}
