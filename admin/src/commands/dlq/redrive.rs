//! `chronosctl dlq redrive`.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use admin_client::{
    endpoint::Endpoint,
    grpc::{self, Channel},
};
use anyhow::ensure;
use output::dead_letter::DeadLetter;
use output::{Format, escape};
use proto::admin::v1::{self as pb, RedriveResult, group_service_client::GroupServiceClient};
use rdkafka::{Message, message::BorrowedMessage};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    RedriveArgs, States, TopicReader, dead_letter, letter_at,
    pass::{Offsets, Pass, SharePartition, SourceRecord},
};

const TIMEOUT: Duration = Duration::from_mins(1);
/// How long a group may have too many parked records, before the other records are left out.
const FULL_TIMEOUT: Duration = Duration::from_secs(10);
const FULL_RETRY_AFTER: Duration = Duration::from_millis(200);
/// The most source records in memory. For more, the topic is read again.
const PASS_RECORDS_MAX: usize = 1_000_000;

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
    /// Dead letters that an earlier command has redriven.
    already_redriven: usize,
}

impl Counts {
    /// Fails with the reasons if a record does not reach its group.
    fn check(&self) -> anyhow::Result<()> {
        let reasons = [
            (
                self.removed,
                "removed from the source topic, and their dead letters have no copy that the group can get; see chronosctl dlq show",
            ),
            (
                self.too_many,
                "still open, because the group has reached chronos.share.parked.max, or 4 MiB of copied records; start its workers, and redrive again",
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
    letters: (&TopicReader, &States),
    admin: &Endpoint,
    format: Format,
    args: &RedriveArgs,
) -> anyhow::Result<()> {
    let mut counts = Counts::default();
    let done = redrive(letters, admin, args, &mut counts).await;
    if done.is_ok() || counts.redriven > 0 {
        output::rows(format, &[&counts])?;
    }
    done.and_then(|()| counts.check())?;
    if counts.redriven + counts.unfinished > 0 {
        return Ok(());
    }
    if counts.already_redriven > 0 {
        output::warn(
            "the dead letters are already redriven; --again delivers their records once more",
        );
    } else {
        let problem = "no dead letter matches; chronosctl dlq list shows them with their groups";
        // With `--all`, an empty topic is not a failure.
        ensure!(args.all && counts.skipped == 0, "{problem}");
        output::warn(problem);
    }
    Ok(())
}

async fn redrive(
    letters: (&TopicReader, &States),
    admin: &Endpoint,
    args: &RedriveArgs,
    counts: &mut Counts,
) -> anyhow::Result<()> {
    let mut next = Some(Pass::first(PASS_RECORDS_MAX));
    let mut is_first = true;
    while let Some(mut pass) = next {
        let (skipped, redriven) = collect(letters, args, &mut pass)?;
        if std::mem::take(&mut is_first) {
            (counts.skipped, counts.already_redriven) = (skipped, redriven);
        }
        // Reading blocks the runtime, so an older connection could have timed out.
        let mut client = GroupServiceClient::new(grpc::connect(admin, Some(TIMEOUT)).await?);
        // After their topic has grown, the later dead letters of a source can be in a lower partition.
        let mut oldest_first: Vec<_> = pass.records.iter().collect();
        oldest_first.sort_by_key(|(_, positions)| positions.first());
        for (source, positions) in oldest_first {
            send(&mut client, args, source, positions, counts).await;
        }
        next = pass.into_next();
    }
    Ok(())
}

/// Adds the sources of the chosen dead letters to a pass. Returns the numbers of records that lack the headers, and of redriven ones.
fn collect(
    (reader, states): (&TopicReader, &States),
    args: &RedriveArgs,
    pass: &mut Pass,
) -> anyhow::Result<(usize, usize)> {
    let all = args.all.then(|| reader.all()).into_iter().flatten();
    let named = args
        .positions
        .iter()
        .map(|position| letter_at(reader, *position));
    let (mut skipped, mut redriven) = (0, 0);
    for record in all.chain(named) {
        let record = record?;
        let is_done =
            args.all && !args.again && states.is_redriven(record.partition(), record.offset());
        match dead_letter(&record) {
            Some(letter) if !letter.matches(args.group.as_deref()) => {}
            Some(_) if is_done => redriven += 1,
            letter => match letter.and_then(|letter| source_record(letter, &record)) {
                Some(source) => pass.insert(source),
                None => skipped += 1,
            },
        }
    }
    Ok((skipped, redriven))
}

fn source_record(letter: DeadLetter, record: &BorrowedMessage<'_>) -> Option<SourceRecord> {
    let partition = SharePartition {
        group: letter.group,
        topic: letter.source_topic,
        topic_id: letter.topic_id?,
        partition: letter.source_partition,
        letter_partition: record.partition(),
    };
    Some((
        partition,
        (letter.source_offset, letter.leader_epoch?, record.offset()),
    ))
}

/// Redrives records of one partition, as fast as the group finishes its parked records. Stops at the first failed request.
async fn send(
    client: &mut GroupServiceClient<Channel>,
    args: &RedriveArgs,
    source: &SharePartition,
    positions: &BTreeSet<Offsets>,
    counts: &mut Counts,
) {
    let mut records: VecDeque<_> = positions
        .iter()
        .map(
            |&(offset, leader_epoch, dead_letter_offset)| pb::RecordPosition {
                offset,
                leader_epoch,
                dead_letter_offset,
            },
        )
        .collect();
    let (mut advanced_at, mut has_waited) = (Instant::now(), false);
    while !records.is_empty() {
        let chunk = pb::RedriveRecordsRequest::next_records(records.make_contiguous()).to_vec();
        let request = pb::RedriveRecordsRequest {
            group_id: source.group.clone(),
            topic: source.topic.clone(),
            topic_id: source.topic_id.clone(),
            partition: source.partition,
            records: chunk.clone(),
            dead_letter_topic: args.topic.clone(),
            dead_letter_partition: source.letter_partition,
            again: args.again,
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
        let mut previous = None;
        for record in chunk {
            let is_new = previous.replace(record.offset) != Some(record.offset);
            match results.next().unwrap_or_default() {
                RedriveResult::Redriven => {
                    counts.redriven += 1;
                    advanced_at = Instant::now();
                }
                RedriveResult::Unfinished => counts.unfinished += usize::from(is_new),
                RedriveResult::AlreadyRedriven => counts.already_redriven += 1,
                RedriveResult::Removed => counts.removed += usize::from(is_new),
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
