//! `chronosctl txn find-hanging`: finds transactions that no coordinator will end. Consumers with `isolation.level=read_committed` wait for them
//! forever. Source: Apache Kafka, `TransactionsCommand.FindHangingTransactionsCommand`.

use std::{collections::BTreeSet, process::ExitCode, time::Duration};

use admin_client::{
    kafka::no_partition,
    time,
    wire::{Cluster, TopicPartition},
};
use anyhow::{bail, ensure};
use kafka_protocol::{error::ResponseError as Kafka, messages::ListTransactionsRequest};
use output::Format;
use serde::Serialize;

use super::{producers, producers::Producer, states};

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    producer_id: i64,
    producer_epoch: i32,
    coordinator_epoch: i32,
    start_offset: Option<i64>,
    last_written: String,
    last_written_ms: i64,
    silent_for: String,
}

pub(super) async fn run(
    cluster: &mut Cluster,
    format: Format,
    (topics, partition): (&[String], Option<i32>),
    timeout: Duration,
) -> anyhow::Result<ExitCode> {
    let timeout_ms = i64::try_from(timeout.as_millis())?;
    let places = places(cluster, topics, partition).await?;
    let now = time::now_ms();
    let mut open = producers::of(cluster, &places).await?;
    open.retain(|p| p.start_offset.is_some() && now.saturating_sub(p.last_ms) > timeout_ms);
    let rows: Vec<Row> = hanging(cluster, open)
        .await?
        .into_iter()
        .map(|producer| Row {
            topic: producer.place.topic,
            partition: producer.place.partition,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            coordinator_epoch: producer.coordinator_epoch,
            start_offset: producer.start_offset,
            last_written: output::local_time(producer.last_ms),
            last_written_ms: producer.last_ms,
            silent_for: time::spoken(now.saturating_sub(producer.last_ms)),
        })
        .collect();
    output::rows(format, &rows)?;
    Ok(ExitCode::SUCCESS)
}

async fn places(
    cluster: &mut Cluster,
    topics: &[String],
    partition: Option<i32>,
) -> anyhow::Result<BTreeSet<TopicPartition>> {
    ensure!(
        partition.is_none() || topics.len() == 1,
        "--partition needs exactly one --topic"
    );
    let topics: BTreeSet<String> = topics.iter().cloned().collect();
    let there = cluster.leaders(Some(&topics)).await?;
    for topic in &topics {
        if !there.keys().any(|place| place.topic == *topic) {
            bail!("there is no topic {topic}");
        }
    }
    let count = there.len();
    let is_asked =
        |place: &TopicPartition| partition.is_none_or(|partition| partition == place.partition);
    let asked: BTreeSet<TopicPartition> = there.into_keys().filter(is_asked).collect();
    if let (true, Some(partition), Some(topic)) = (asked.is_empty(), partition, topics.first()) {
        bail!(no_partition(topic, partition, count));
    }
    Ok(asked)
}

/// Returns the open transactions whose partition is in no transaction of a coordinator.
pub(super) async fn hanging(
    cluster: &mut Cluster,
    open: Vec<Producer>,
) -> anyhow::Result<Vec<Producer>> {
    if open.is_empty() {
        return Ok(open);
    }
    let ids: BTreeSet<i64> = open.iter().map(|producer| producer.id).collect();
    let request = ListTransactionsRequest::default()
        .with_producer_id_filters(ids.into_iter().map(Into::into).collect())
        .with_duration_filter(-1);
    let listed = states::list(cluster, &request).await?;
    if let Some(why) = listed.incomplete {
        bail!("cannot list all transactions: {why}; see chronosctl cluster health, and try again");
    }
    let mut known = Vec::new();
    for listed in listed.entries {
        match states::describe(cluster, &listed.id).await? {
            Ok(described) => known.push(described),
            // A transactional id that was deleted since it was listed owns nothing.
            Err(code) if code.error() == Some(Kafka::TransactionalIdNotFound) => {}
            Err(code) => bail!("cannot describe {}: {code}", listed.id),
        }
    }
    let mut hanging = open;
    // After a recovery, a coordinator can have an earlier epoch than the partition, which then refuses its markers.
    hanging.retain(|producer| {
        !known.iter().any(|described| {
            described.producer_id == producer.id
                && i32::from(described.producer_epoch) >= producer.epoch
                && described.places.contains(&producer.place)
        })
    });
    Ok(hanging)
}
