//! `chronosctl consume`: prints the records of a topic or of one partition.

use std::{collections::BTreeSet, process::ExitCode, time::Duration};

use admin_client::{
    endpoint::Endpoint,
    kafka::{self, Reader, TIMEOUT},
    record_headers,
};
use anyhow::{Context, bail, ensure};
use clap::Args;
use output::{Format, record::Content};
use rdkafka::{
    Message, Offset,
    consumer::Consumer,
    error::{KafkaError, RDKafkaErrorCode},
    message::BorrowedMessage,
    metadata::MetadataPartition,
};
use serde::Serialize;

use super::record_content::{ContentFilter, REGISTRY, check_complete, decoded_key, decoded_value};

/// How long one poll waits for new records with `--follow`.
const TURN: Duration = Duration::from_millis(500);

/// The options of `chronosctl consume`.
#[derive(Debug, Args)]
pub struct ConsumeArgs {
    /// The topic
    pub topic: String,
    /// The partition [default: all, each in its own order]
    #[arg(short, long)]
    pub partition: Option<i32>,
    /// Where to start: earliest (or beginning), latest (or end), or an offset
    #[arg(short, long, default_value = "beginning", allow_hyphen_values = true, value_parser = start)]
    pub from: Offset,
    /// The default, as an option of Kafka's console consumer
    #[arg(long, hide = true, conflicts_with = "from")]
    pub from_beginning: bool,
    /// Stop after this many records
    #[arg(short = 'n', long)]
    pub limit: Option<usize>,
    /// Wait for new records at the end instead of stopping
    #[arg(short = 'F', long)]
    pub follow: bool,
    /// The records to print.
    #[command(flatten)]
    pub filter: ContentFilter,
}

fn start(text: &str) -> Result<Offset, String> {
    match text {
        "beginning" | "earliest" => Ok(Offset::Beginning),
        "end" | "latest" => Ok(Offset::End),
        number => number
            .parse()
            .ok()
            .filter(|n: &i64| *n >= 0)
            .map(Offset::Offset)
            .ok_or_else(|| {
                format!(
                    "'{text}' is not earliest, latest or an offset; chronosctl replay stream --from takes a time"
                )
            }),
    }
}

#[derive(Serialize)]
struct Consumed {
    topic: String,
    partition: i32,
    offset: i64,
    timestamp: Option<i64>,
    #[serde(flatten)]
    content: Content,
}

pub(super) fn run(
    bootstrap: &Endpoint,
    format: Format,
    args: &ConsumeArgs,
) -> anyhow::Result<ExitCode> {
    let (matcher, mut problem) = (args.filter.matcher()?, None);
    let consumer = kafka::reader(bootstrap)?;
    let partitions = partitions(&consumer, bootstrap, args)?;
    let from = starts(&consumer, args, &partitions)?;
    kafka::assign(&consumer, &args.topic, from)?;
    let mut at_end = BTreeSet::new();
    let mut seen = 0;
    let mut is_outage_reported = false;
    while args.limit.is_none_or(|limit| seen < limit) {
        // With `--follow`, a partition without new records is no error. Without it, librdkafka reports the end of each partition in time.
        let patience = if args.follow { TURN } else { TIMEOUT };
        match consumer.poll(patience) {
            None | Some(Err(KafkaError::PartitionEOF(_))) if args.follow => {}
            None => bail!("no answer from {bootstrap} within {TIMEOUT:?}"),
            Some(Ok(message)) => {
                let matches = matcher.as_ref().map_or(Ok(true), |matcher| {
                    matcher.matches(
                        &REGISTRY,
                        message.key(),
                        message.payload(),
                        record_headers::of(&message).into_iter().flatten(),
                    )
                });
                if let Err(why) = &matches
                    && problem.replace(why.clone()).is_none()
                {
                    output::warn(
                        "leaving out records that cannot be decoded; check CHRONOS_SCHEMA_REGISTRY_URL",
                    );
                }
                if matches != Ok(true) {
                    continue;
                }
                let record = consumed(&message);
                output::row(format, &record, &record.text(partitions.len() > 1))?;
                seen += 1;
                is_outage_reported = false;
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => {
                at_end.insert(partition);
                if at_end.len() == partitions.len() {
                    break;
                }
            }
            Some(Err(error)) if is_passing(&error) => {}
            Some(Err(error)) if args.follow && is_outage(&error) => {
                if !std::mem::replace(&mut is_outage_reported, true) {
                    output::warn(&format!(
                        "{bootstrap} does not answer; waiting for the node to start again"
                    ));
                }
            }
            Some(Err(error)) => return Err(kafka::read_failed(&args.topic, error)),
        }
    }
    check_complete(problem).map(|()| ExitCode::SUCCESS)
}

/// Returns where to start in each partition. If a partition does not have the offset, its first or end offset is used, with a warning:
/// librdkafka would silently start at the end in both cases.
fn starts(
    consumer: &Reader,
    args: &ConsumeArgs,
    partitions: &[i32],
) -> anyhow::Result<Vec<(i32, Offset)>> {
    let Offset::Offset(asked) = args.from else {
        return Ok(partitions.iter().map(|id| (*id, args.from)).collect());
    };
    let topic = &args.topic;
    let mut bounds = Vec::with_capacity(partitions.len());
    for id in partitions {
        let found = consumer.fetch_watermarks(topic, *id, TIMEOUT);
        let (first, end) =
            found.with_context(|| format!("cannot read the offsets of {topic}-{id}"))?;
        bounds.push((*id, first, end));
    }
    let last = bounds.iter().map(|(_, _, end)| *end).max().unwrap_or(0);
    ensure!(
        asked <= last,
        "topic {topic} has no offset {asked}: it ends at {last}"
    );
    let mut starts = Vec::with_capacity(partitions.len());
    for (id, first, end) in bounds {
        let start = asked.clamp(first, end);
        if start != asked {
            output::warn(&format!(
                "{topic}-{id} has offsets {first} to {end}: starting at {start}, not at {asked}"
            ));
        }
        starts.push((id, Offset::Offset(start)));
    }
    Ok(starts)
}

/// Returns the partition given by `--partition`, or all partitions of the topic.
fn partitions(
    consumer: &Reader,
    bootstrap: &Endpoint,
    args: &ConsumeArgs,
) -> anyhow::Result<Vec<i32>> {
    let metadata = kafka::metadata(consumer, bootstrap)?;
    let topic = kafka::find(&metadata, &args.topic)?;
    let there = topic.partitions().iter().map(MetadataPartition::id);
    let read: Vec<i32> = there
        .filter(|id| args.partition.is_none_or(|asked| asked == *id))
        .collect();
    if let (true, Some(asked)) = (read.is_empty(), args.partition) {
        let count = topic.partitions().len();
        bail!(kafka::no_partition(&args.topic, asked, count));
    }
    Ok(read)
}

/// Returns whether the client lost all connections. librdkafka reconnects by itself and continues at the same offsets.
fn is_outage(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(RDKafkaErrorCode::AllBrokersDown | RDKafkaErrorCode::Resolve)
    )
}

/// Returns whether librdkafka retries after this error.
pub(super) fn is_passing(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(RDKafkaErrorCode::BrokerTransportFailure | RDKafkaErrorCode::OperationTimedOut)
    )
}

/// Copies the key, the value and the headers of a record.
pub(super) fn content(message: &BorrowedMessage<'_>) -> Content {
    let headers = record_headers::of(message).into_iter().flatten();
    let headers: Vec<_> = headers
        .map(|(name, value)| (String::from_utf8_lossy(name), value))
        .collect();
    let headers = headers.iter().map(|(name, value)| (name.as_ref(), *value));
    Content::new(
        message.key().map(decoded_key).as_deref(),
        message.payload().map(decoded_value).as_deref(),
        headers,
    )
}

fn consumed(message: &BorrowedMessage<'_>) -> Consumed {
    Consumed {
        topic: message.topic().to_owned(),
        partition: message.partition(),
        offset: message.offset(),
        timestamp: message.timestamp().to_millis(),
        content: content(message),
    }
}

impl Consumed {
    /// Formats the record as a line, with its partition if several are read.
    fn text(&self, with_partition: bool) -> String {
        let partition = if with_partition {
            format!("{:>3} ", self.partition)
        } else {
            String::new()
        };
        let at = self
            .timestamp
            .map_or_else(|| "-".into(), output::local_time);
        let content = &self.content;
        let key = content.key.as_deref().map(|key| format!("{key}: "));
        let headers: Vec<String> = content
            .headers
            .iter()
            .map(|(name, value)| format!("{name}={}", value.as_deref().unwrap_or("(null)")))
            .collect();
        let headers = if headers.is_empty() {
            String::new()
        } else {
            format!("  [{}]", headers.join(" "))
        };
        format!(
            "{partition}{:>6}  {at}  {}{}{headers}",
            self.offset,
            key.unwrap_or_default(),
            content.value.as_deref().unwrap_or("(null)"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_to_start_are_understood_or_refused() {
        assert_eq!(start("end"), Ok(Offset::End));
        assert_eq!(start("latest"), Ok(Offset::End));
        assert_eq!(start("earliest"), start("beginning"));
        assert_eq!(start("7"), Ok(Offset::Offset(7)));
        assert!(start("-7").is_err());
    }
}
