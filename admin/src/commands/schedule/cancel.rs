//! `chronosctl schedule cancel`: cancels held records by ids, by a file of ids, or by a filter.

use std::{
    collections::{BTreeMap, HashSet},
    path::Path,
    process::ExitCode,
};

use admin_client::grpc::{self, Channel};
use anyhow::{Context, bail};
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;
use tonic_types::StatusExt;

use super::{
    Client, Filter, place,
    progress::{INTERRUPTED, with_held_count},
    request_id::{new_request_id, undo_hint},
};
use crate::commands::list_file;

/// The largest number of ids in one request.
const IDS_AT_ONCE: usize = 10_000;
/// The number of parallel lookups: the node runs this many calls of a connection at the same time.
const LOOKUPS_AT_ONCE: usize = 64;
const UNFINISHED: &str =
    "some records may have been cancelled; repeat the command to cancel the others";

/// Selects the held records of a topic to cancel.
pub(super) enum Records {
    /// Records with these ids. The outcome of each is shown.
    Named(Vec<i64>),
    /// Records whose ids come from a file. Their outcomes are counted.
    Listed(Vec<i64>),
    /// Records that match the filter. `all` allows a filter that has only the topic.
    Fitting { all: bool },
}

impl Records {
    /// Reads the ids of a file.
    pub(super) fn ids_of(file: &Path) -> anyhow::Result<Self> {
        let ids = list_file::read(file)?;
        let ids = ids.iter().map(|id| {
            let parsed = id.parse::<i64>().ok();
            parsed.with_context(|| {
                let file = file.display();
                format!("{file}: '{id}' is not a schedule id: write one number per line")
            })
        });
        Ok(Self::Listed(ids.collect::<anyhow::Result<_>>()?))
    }
}

#[derive(Serialize)]
struct Outcome {
    schedule_id: i64,
    result: &'static str,
    delivered_offset: Option<i64>,
}

#[derive(Serialize)]
struct CountRow {
    result: &'static str,
    records: u64,
}

#[derive(Serialize)]
struct Counted {
    matched: i64,
    cancelled: i64,
    dry_run: bool,
}

pub(super) async fn run(
    client: Client,
    channel: &Channel,
    format: Format,
    selected: (Filter, Records),
    dry_run: bool,
) -> anyhow::Result<ExitCode> {
    tokio::select! {
        result = cancel(client, channel, format, selected, dry_run) => result,
        Ok(()) = tokio::signal::ctrl_c(), if !dry_run => {
            output::warn(&format!("interrupted: {UNFINISHED}"));
            Ok(ExitCode::from(INTERRUPTED))
        }
    }
}

async fn cancel(
    mut client: Client,
    channel: &Channel,
    format: Format,
    (filter, records): (Filter, Records),
    dry_run: bool,
) -> anyhow::Result<ExitCode> {
    let (mut ids, is_listed) = match records {
        Records::Fitting { all } => return by_filter(client, format, filter, dry_run, all).await,
        Records::Named(ids) => (ids, false),
        Records::Listed(ids) => (ids, true),
    };
    // An id that is given twice is one record, and is counted once.
    let mut seen = HashSet::new();
    ids.retain(|id| seen.insert(*id));
    let partition = partition_of(channel, &filter, &ids).await?;
    let place = (filter.topic.as_str(), partition);
    let mut outcomes = Vec::with_capacity(ids.len());
    let mut failure = None;
    let request_id = new_request(format, &filter, dry_run || !is_listed);
    for (part, some) in ids.chunks(IDS_AT_ONCE).enumerate() {
        let done = if dry_run {
            look_up(&client, place, some).await
        } else {
            cancel_some(&mut client, place, some, format!("{request_id}/{part}")).await
        };
        match done {
            Ok(done) => outcomes.extend(done),
            Err(error) => {
                failure = Some(error);
                break;
            }
        }
    }
    if let Some(error) = failure {
        // Shows what was cancelled before the failure.
        if !outcomes.is_empty() {
            output::rows(format, &counts(&outcomes))?;
        }
        return Err(error);
    }
    if is_listed {
        output::rows(format, &counts(&outcomes))?;
    } else {
        output::rows(format, &outcomes)?;
    }
    let wanted = if dry_run { HELD } else { CANCELLED };
    if dry_run {
        output::note(format, "nothing was cancelled: this was a dry run");
    }
    Ok(if outcomes.iter().all(|outcome| outcome.result == wanted) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

async fn by_filter(
    mut client: Client,
    format: Format,
    filter: Filter,
    dry_run: bool,
    all: bool,
) -> anyhow::Result<ExitCode> {
    if !(all || dry_run || filter.names_more_than_a_topic()) {
        let records = if filter.recurring {
            "recurring schedules"
        } else {
            "held records"
        };
        bail!(
            "this would cancel all {records} of the topic: add --all to do so, or --dry-run to count them"
        );
    }
    let is_recurring = filter.has_only_schedules();
    let request_id = new_request(format, &filter, dry_run);
    let filter = filter.into_message();
    let watched = (client.clone(), filter.clone());
    let request = pb::BatchCancelScheduledMessagesRequest {
        request_id,
        filter: Some(filter),
        dry_run,
    };
    let answer = with_held_count(watched, client.batch_cancel_scheduled_messages(request)).await;
    if !dry_run && answer.as_ref().is_err_and(grpc::is_lost) {
        output::warn(UNFINISHED);
    }
    let answer = answer.map_err(grpc::to_error)?.into_inner();
    let row = Counted {
        matched: answer.matched,
        cancelled: answer.cancelled,
        dry_run,
    };
    output::rows(format, &[row])?;
    if is_recurring {
        output::note(
            format,
            "one-time records are kept; the same command without --recurring cancels them",
        );
    }
    if answer.kept_schedules > 0 {
        let count = answer.kept_schedules;
        output::warn(&format!(
            "recurring schedules that match and were kept: {count}; the same command with --recurring cancels them"
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the id for a request. It is printed before the request, which the user may interrupt.
fn new_request(format: Format, filter: &Filter, is_silent: bool) -> String {
    let id = new_request_id();
    if !is_silent && format.is_for_people() {
        output::warn(&undo_hint("this", &filter.topic, &id));
    }
    id
}

/// Returns the partition that the ids belong to.
async fn partition_of(channel: &Channel, filter: &Filter, ids: &[i64]) -> anyhow::Result<i32> {
    match (filter.partition.as_slice(), ids) {
        ([one], _) => Ok(*one),
        ([], [first, ..]) => place::only_partition(channel, &filter.topic, *first).await,
        ([], []) => Ok(0),
        _ => bail!("schedule ids belong to one partition: give a single -p"),
    }
}

async fn cancel_some(
    client: &mut Client,
    (topic, partition): (&str, i32),
    ids: &[i64],
    request_id: String,
) -> anyhow::Result<Vec<Outcome>> {
    let request = pb::CancelScheduledMessagesRequest {
        topic: topic.to_owned(),
        partition,
        schedule_ids: ids.to_vec(),
        request_id,
        by_operator: true,
    };
    let answer = client.cancel_scheduled_messages(request).await;
    let outcomes = answer.map_err(grpc::to_error)?.into_inner().outcomes;
    let outcomes = outcomes.into_iter().map(|outcome| Outcome {
        schedule_id: outcome.schedule_id,
        result: match outcome.result() {
            pb::CancelResult::Cancelled => CANCELLED,
            pb::CancelResult::AlreadyDelivered => ALREADY_DELIVERED,
            pb::CancelResult::NotFound => NOT_FOUND,
            pb::CancelResult::Unspecified => "unknown",
        },
        delivered_offset: outcome.delivered_offset,
    });
    Ok(outcomes.collect())
}

const CANCELLED: &str = "cancelled";
const ALREADY_DELIVERED: &str = "already delivered";
const NOT_FOUND: &str = "not found";
/// The result of a dry run for a record that would be cancelled.
const HELD: &str = "held";

/// Tells what a cancellation would find. The API has no dry run for ids, so that each record is looked up.
async fn look_up(
    client: &Client,
    (topic, partition): (&str, i32),
    ids: &[i64],
) -> anyhow::Result<Vec<Outcome>> {
    let mut outcomes = Vec::with_capacity(ids.len());
    for some in ids.chunks(LOOKUPS_AT_ONCE) {
        let lookups = some.iter().map(|id| {
            let name = place::name(topic, partition, *id);
            tokio::spawn(look_up_one(client.clone(), name, *id))
        });
        for lookup in lookups.collect::<Vec<_>>() {
            outcomes.push(lookup.await??);
        }
    }
    Ok(outcomes)
}

async fn look_up_one(
    mut client: Client,
    name: String,
    schedule_id: i64,
) -> anyhow::Result<Outcome> {
    let request = pb::GetScheduledMessageRequest { name };
    let (result, delivered_offset) = match client.get_scheduled_message(request).await {
        Ok(_) => (HELD, None),
        Err(status) => {
            let details = status.get_error_details();
            let info = details.error_info();
            match info.map(|info| info.reason.as_str()) {
                Some("NOT_FOUND" | "EXPIRED") => (NOT_FOUND, None),
                Some("ALREADY_DELIVERED") => {
                    let offset = info.and_then(|info| info.metadata.get("offset")?.parse().ok());
                    (ALREADY_DELIVERED, offset)
                }
                _ => return Err(grpc::to_error(status)),
            }
        }
    };
    Ok(Outcome {
        schedule_id,
        result,
        delivered_offset,
    })
}

fn counts(outcomes: &[Outcome]) -> Vec<CountRow> {
    let mut counts: BTreeMap<&'static str, u64> = BTreeMap::new();
    for outcome in outcomes {
        *counts.entry(outcome.result).or_default() += 1;
    }
    let rows = counts.into_iter();
    rows.map(|(result, records)| CountRow { result, records })
        .collect()
}
