//! `chronosctl dlq purge`.

use std::{collections::BTreeSet, ops::Range};

use admin_client::{
    endpoint::Endpoint,
    wire::{self, Cluster, Code, TopicPartition, timeout_ms},
};
use anyhow::{Context, ensure};
use kafka_protocol::messages::{
    DeleteRecordsRequest,
    delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
};
use output::Format;
use rdkafka::Message;
use security::acl::{Operation, Resource};

use super::{States, open_letters};
use crate::commands::{
    confirm,
    settings::{self, DEAD_LETTER_ENABLE},
    topic::Trimmed,
    topic_reader::{self, TopicReader},
};

/// With `states`, deletes only the redriven dead letters before the first open one.
pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    topic: &str,
    states: Option<&States>,
    is_confirmed: bool,
) -> anyhow::Result<()> {
    let mut cluster = Cluster::connect(bootstrap).await?;
    // Dead letters that arrive during the confirmation stay.
    let ranges = topic_reader::ranges(&mut cluster, topic).await?;
    let settings = settings::read(&mut cluster, wire::TOPIC, topic).await?;
    let enable = settings
        .into_iter()
        .find(|row| row.setting == DEAD_LETTER_ENABLE);
    let enable = enable.and_then(|row| row.value).unwrap_or_default();
    ensure!(
        enable.eq_ignore_ascii_case("true"),
        "{topic} is not a dead-letter topic: it lacks {DEAD_LETTER_ENABLE}=true; chronosctl topic trim deletes records of any topic"
    );
    if states.is_none() && !is_confirmed && !ranges.is_empty() {
        ensure!(
            confirm::is_possible(),
            "this deletes all dead letters in {topic}; without a terminal, confirm it with --yes, or keep the open ones with --redriven"
        );
        confirm::or_stop(&format!(
            "This deletes all dead letters of all groups in {topic}. Continue?"
        ))?;
    }
    let topics = BTreeSet::from([topic.to_owned()]);
    let letters = match states {
        Some(_) => Some(open_letters(bootstrap, topic).await?),
        None => None,
    };
    let (mut rows, mut failures) = (Vec::new(), Vec::new());
    for (place, leader) in cluster.leaders(Some(&topics)).await? {
        let Some(range) = ranges.get(&place.partition) else {
            continue;
        };
        let first_open = match states.zip(letters.as_ref()) {
            Some((states, letters)) => first_open(states, letters, place.partition, range.clone())?,
            None => None,
        };
        if let Some(offset) = first_open {
            output::note(
                format,
                &format!(
                    "{0}:{offset} is not redriven, so it stays with all behind it; to give it up: chronosctl topic trim {topic} -p {0} --before {1}",
                    place.partition,
                    offset + 1
                ),
            );
        }
        match delete(
            &mut cluster,
            leader,
            &place,
            first_open.unwrap_or(range.end),
        )
        .await
        {
            Ok(start_after) => rows.push(Trimmed {
                topic: place.topic,
                partition: place.partition,
                start_before: range.start,
                start_after,
            }),
            Err(error) => failures.push(format!("cannot purge {place}: {error:#}")),
        }
    }
    output::rows(format, &rows)?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Returns the offset of the first dead letter that is not redriven. Only the log knows which offsets have one.
fn first_open(
    states: &States,
    letters: &TopicReader,
    partition: i32,
    mut range: Range<i64>,
) -> anyhow::Result<Option<i64>> {
    let is_open = |offset: &i64| !states.is_redriven(partition, *offset);
    while let Some(from) = range.find(is_open)
        && let Some(letter) = letters.read_from(partition, from).next()
    {
        let offset = letter?.offset();
        if is_open(&offset) {
            return Ok(Some(offset).filter(|offset| *offset < range.end));
        }
        range.start = offset + 1;
    }
    Ok(None)
}

/// Deletes the records before an offset, and returns the new log start offset.
async fn delete(
    cluster: &mut Cluster,
    leader: i32,
    place: &TopicPartition,
    before: i64,
) -> anyhow::Result<i64> {
    let partition = DeleteRecordsPartition::default()
        .with_partition_index(place.partition)
        .with_offset(before);
    let topic = DeleteRecordsTopic::default()
        .with_name(wire::topic(&place.topic))
        .with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(timeout_ms());
    let answer = cluster.broker(leader).await?.ask(&request).await?;
    let deleted = answer
        .topics
        .iter()
        .find_map(|topic| topic.partitions.first());
    let deleted = deleted.context("the broker returned no partition")?;
    Code(deleted.error_code).check(None, Operation::Delete, Resource::topic(&place.topic))?;
    Ok(deleted.low_watermark)
}
