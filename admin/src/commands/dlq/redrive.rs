//! `chronosctl dlq redrive`.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use anyhow::ensure;
use output::dead_letter::DeadLetter;
use output::{Format, escape};
use proto::admin::v1::{self as pb, RedriveResult, group_service_client::GroupServiceClient};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    RedriveArgs, TopicReader, dead_letter,
    pass::{Pass, SharePartition, SourceRecord},
};
use crate::{
    endpoint::Endpoint,
    grpc::{self, Channel},
};

const TIMEOUT: Duration = Duration::from_mins(1);
/// How long a group may have too many parked records, before the other records are left out.
const FULL_TIMEOUT: Duration = Duration::from_secs(10);
const FULL_RETRY_AFTER: Duration = Duration::from_millis(200);
/// The most records in one request.
const REQUEST_RECORDS_MAX: usize = 1_000;
/// The most source records in memory. For more, the topic is read again.
const PASS_RECORDS_MAX: usize = 1_000_000;
/// The leader epoch in a dead letter whose source record was already removed.
const REMOVED_EPOCH: i32 = -1;

/// The numbers of source records, by result.
#[derive(Default, Serialize)]
struct Counts {
    redriven: usize,
    unfinished: usize,
    removed: usize,
    too_many: usize,
    refused: usize,
    /// Records of the dead-letter topic that lack the headers.
    skipped: usize,
}

impl Counts {
    /// Fails with the reasons if a record does not reach its group.
    fn check(&self) -> anyhow::Result<()> {
        let reasons = [
            (
                self.removed,
                "removed from the source topic; chronosctl replay start copies dead letters back, for all groups",
            ),
            (
                self.too_many,
                "above the group's chronos.share.parked.max; raise it, or let workers finish parked records sooner. Another redrive of all also delivers the redriven records again",
            ),
            (self.refused, "refused by the node, or not confirmed"),
        ];
        let reasons = reasons.iter().filter(|(count, _)| *count > 0);
        let reasons: Vec<_> = reasons
            .map(|(count, why)| format!("{count} {why}"))
            .collect();
        ensure!(
            reasons.is_empty(),
            "not all records were redriven:\n{}",
            reasons.join("\n")
        );
        Ok(())
    }
}

pub(super) async fn run(
    reader: &TopicReader,
    admin: &Endpoint,
    format: Format,
    args: &RedriveArgs,
) -> anyhow::Result<()> {
    let mut counts = Counts::default();
    let done = redrive(reader, admin, args, &mut counts).await;
    if done.is_ok() || counts.redriven > 0 {
        output::rows(format, &[&counts])?;
    }
    done.and_then(|()| counts.check())?;
    if counts.redriven + counts.unfinished == 0 {
        let problem = "no dead letter matches; chronosctl dlq list shows them with their groups";
        // With `--all`, an empty topic is not a failure.
        ensure!(args.all && counts.skipped == 0, "{problem}");
        output::warn(problem);
    }
    Ok(())
}

async fn redrive(
    reader: &TopicReader,
    admin: &Endpoint,
    args: &RedriveArgs,
    counts: &mut Counts,
) -> anyhow::Result<()> {
    let mut next = Some(Pass::first(PASS_RECORDS_MAX));
    while let Some(mut pass) = next {
        counts.skipped = collect(reader, args, &mut pass)?;
        // Reading blocks the runtime, so an older connection could have timed out.
        let mut client = GroupServiceClient::new(grpc::connect(admin, Some(TIMEOUT)).await?);
        for (source, positions) in &pass.records {
            send(&mut client, source, positions, counts).await;
        }
        next = pass.into_next();
    }
    Ok(())
}

/// Adds the sources of the chosen dead letters to a pass. Returns the number of records that lack the headers.
fn collect(reader: &TopicReader, args: &RedriveArgs, pass: &mut Pass) -> anyhow::Result<usize> {
    let all = args.all.then(|| reader.all()).into_iter().flatten();
    let named = args.positions.iter().map(|position| reader.get(*position));
    let mut skipped = 0;
    for record in all.chain(named) {
        match dead_letter(&record?) {
            Some(letter) if !letter.matches(args.group.as_deref()) => {}
            letter => match letter.and_then(source_record) {
                Some(source) => pass.insert(source),
                None => skipped += 1,
            },
        }
    }
    Ok(skipped)
}

fn source_record(letter: DeadLetter) -> Option<SourceRecord> {
    let partition = SharePartition {
        group: letter.group,
        topic: letter.source_topic,
        topic_id: letter.topic_id?,
        partition: letter.source_partition,
    };
    Some((partition, (letter.source_offset, letter.leader_epoch?)))
}

/// Redrives records of one partition, as fast as the group finishes its parked records. Stops at the first failed request, because repeating it
/// could deliver a record twice.
async fn send(
    client: &mut GroupServiceClient<Channel>,
    source: &SharePartition,
    positions: &BTreeSet<(i64, i32)>,
    counts: &mut Counts,
) {
    let mut records: VecDeque<_> = positions
        .iter()
        .map(|&(offset, leader_epoch)| pb::RecordPosition {
            offset,
            leader_epoch,
        })
        .filter(|record| record.leader_epoch != REMOVED_EPOCH)
        .collect();
    counts.removed += positions.len() - records.len();
    let (mut advanced_at, mut has_waited) = (Instant::now(), false);
    while !records.is_empty() {
        let chunk: Vec<_> = records.iter().take(REQUEST_RECORDS_MAX).copied().collect();
        let request = pb::RedriveRecordsRequest {
            group_id: source.group.clone(),
            topic: source.topic.clone(),
            topic_id: source.topic_id.clone(),
            partition: source.partition,
            records: chunk.clone(),
        };
        let answer = match client.redrive_records(request).await {
            Ok(answer) => answer.into_inner(),
            Err(status) => {
                output::warn(&escape::line(&format!(
                    "cannot redrive records of {}-{} to group {}: {}",
                    source.topic,
                    source.partition,
                    source.group,
                    grpc::to_error(status)
                )));
                counts.refused += records.len();
                return;
            }
        };
        records.drain(..chunk.len());
        let (mut results, mut too_many) = (answer.results(), Vec::new());
        for record in chunk {
            match results.next().unwrap_or_default() {
                RedriveResult::Redriven => {
                    counts.redriven += 1;
                    advanced_at = Instant::now();
                }
                RedriveResult::Unfinished => counts.unfinished += 1,
                RedriveResult::Removed => counts.removed += 1,
                RedriveResult::TooMany => too_many.push(record),
                RedriveResult::Unspecified => counts.refused += 1,
            }
        }
        if too_many.is_empty() {
            continue;
        }
        for record in too_many.into_iter().rev() {
            records.push_front(record);
        }
        if advanced_at.elapsed() > FULL_TIMEOUT {
            counts.too_many += records.len();
            return;
        }
        if !std::mem::replace(&mut has_waited, true) {
            output::warn(&escape::line(&format!(
                "group {} has too many parked records of {}-{}; waiting for its workers",
                source.group, source.topic, source.partition
            )));
        }
        sleep(FULL_RETRY_AFTER).await;
    }
}
