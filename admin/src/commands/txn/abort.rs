//! `chronosctl txn abort`: writes an abort marker to one partition, as a coordinator would.
//!
//! The coordinator does not learn of the marker, so the command is only for hanging transactions, which have no coordinator.

use std::{collections::BTreeSet, process::ExitCode};

use admin_client::wire::{self, Cluster, Code, TopicPartition};
use anyhow::{Context, bail};
use kafka_protocol::messages::{
    WriteTxnMarkersRequest,
    write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
};
use output::Format;
use serde::Serialize;

use super::{args::AbortArgs, find_hanging::hanging, producers};

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    producer_id: i64,
    producer_epoch: i16,
    coordinator_epoch: i32,
    aborted: bool,
    error: Option<String>,
}

/// The producer and the coordinator of a transaction.
struct Owner {
    producer_id: i64,
    producer_epoch: i16,
    coordinator_epoch: i32,
}

pub(super) async fn run(
    cluster: &mut Cluster,
    format: Format,
    args: &AbortArgs,
) -> anyhow::Result<ExitCode> {
    let place = TopicPartition {
        topic: args.topic.clone(),
        partition: args.partition,
    };
    let owner = match (args.start_offset, args.producer_id) {
        (Some(start), _) => owner(cluster, &place, start).await?,
        (None, Some(producer_id)) => Owner {
            producer_id,
            producer_epoch: args.producer_epoch.context("--producer-epoch is missing")?,
            coordinator_epoch: args
                .coordinator_epoch
                .context("--coordinator-epoch is missing")?,
        },
        (None, None) => bail!("give --start-offset or --producer-id"),
    };
    let code = write_marker(cluster, &place, &owner).await?;
    let row = Row {
        topic: args.topic.clone(),
        partition: args.partition,
        producer_id: owner.producer_id,
        producer_epoch: owner.producer_epoch,
        coordinator_epoch: owner.coordinator_epoch,
        aborted: code.is_ok(),
        error: (!code.is_ok()).then(|| code.to_string()),
    };
    if code.is_ok() || !format.is_for_people() {
        output::rows(format, &[row])?;
    }
    code.ok()
        .with_context(|| format!("cannot abort the transaction in {place}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the owner of the open transaction that began at an offset.
async fn owner(cluster: &mut Cluster, place: &TopicPartition, start: i64) -> anyhow::Result<Owner> {
    let producers = producers::of(cluster, &BTreeSet::from([place.clone()])).await?;
    let found = producers
        .into_iter()
        .find(|p| p.start_offset == Some(start));
    let Some(found) = found else {
        bail!("no open transaction of {place} began at offset {start}");
    };
    let owner = Owner {
        producer_id: found.id,
        producer_epoch: i16::try_from(found.epoch)?,
        // -1 means that no coordinator has written a marker for this producer. Any coordinator accepts 0.
        coordinator_epoch: found.coordinator_epoch.max(0),
    };
    // A user may lack the permission to list transactions.
    if hanging(cluster, vec![found])
        .await
        .is_ok_and(|it| it.is_empty())
    {
        output::warn(&format!(
            "the transaction does not hang, so its producer can still commit its other partitions; to prevent that, run chronosctl txn terminate for the id that txn list shows with producer {}",
            owner.producer_id
        ));
    }
    Ok(owner)
}

async fn write_marker(
    cluster: &mut Cluster,
    place: &TopicPartition,
    owner: &Owner,
) -> anyhow::Result<Code> {
    let leaders = cluster
        .leaders(Some(&BTreeSet::from([place.topic.clone()])))
        .await?;
    let Some(leader) = leaders.get(place).copied() else {
        bail!("there is no partition {place}");
    };
    let topic = WritableTxnMarkerTopic::default()
        .with_name(wire::topic(&place.topic))
        .with_partition_indexes(vec![place.partition]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(owner.producer_id.into())
        .with_producer_epoch(owner.producer_epoch)
        .with_coordinator_epoch(owner.coordinator_epoch)
        .with_transaction_result(false)
        .with_topics(vec![topic]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let answer = cluster.broker(leader).await?.ask(&request).await?;
    let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
    let code = topics.flat_map(|topic| &topic.partitions).next();
    code.map(|partition| Code(partition.error_code))
        .context("the broker did not answer for the partition")
}
