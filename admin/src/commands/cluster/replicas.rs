//! `chronosctl cluster replicate|move|rebalance|remove`: begins copies, and shows their progress.

use std::{
    collections::BTreeSet,
    io::{IsTerminal, stdout},
    time::Duration,
};

use anyhow::{Context, ensure};
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;
use tokio::time::Instant;

use super::{client::Client, leaders};
use crate::{grpc, wire::TopicPartition};

/// The interval at which the progress is read.
const POLL: Duration = Duration::from_millis(500);

/// How long the command stays when all replicas wait for something, such as a lost node.
const WAITING_MAX: Duration = Duration::from_secs(10);

/// The number of replicas that `replicate` gives a topic if there are enough nodes.
const REPLICAS: usize = 3;

/// Reads a partition as users write it: `orders-3`.
pub(super) fn partition(text: &str) -> Result<TopicPartition, String> {
    let parts = text.rsplit_once('-');
    let parts = parts.and_then(|(topic, index)| Some((topic, index.parse().ok()?)));
    let parts = parts.filter(|(topic, _): &(&str, i32)| !topic.is_empty());
    let (topic, partition) = parts.ok_or("write the topic, '-' and the partition: orders-3")?;
    Ok(TopicPartition {
        topic: topic.to_owned(),
        partition,
    })
}

fn place(moved: &pb::Reassignment) -> TopicPartition {
    TopicPartition {
        topic: moved.topic.clone(),
        partition: moved.partition,
    }
}

#[derive(Serialize)]
struct MoveRow {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    in_sync: bool,
}

#[derive(Serialize)]
struct RemoveRow {
    node: i32,
    removed: bool,
    moving: usize,
}

/// Gives topics three replicas.
pub(super) async fn replicate(
    client: &mut Client,
    format: Format,
    topics: Vec<String>,
    wait: bool,
) -> anyhow::Result<()> {
    let request = pb::ReplicateTopicsRequest { topics };
    let response = client.replicate_topics(request).await;
    let begun = response.map_err(grpc::to_error)?.into_inner().reassignments;
    if begun.is_empty() {
        output::note(format, "each topic has as many replicas as it can have");
    } else if begun.iter().any(|moved| moved.replicas.len() < REPLICAS) {
        let note = "fewer than three nodes can take replicas; run this again when all nodes are alive and none is drained";
        output::note(format, note);
    }
    follow(client, format, &begun, wait).await?;
    report(format, begun, wait)
}

/// Moves a partition to other nodes.
pub(super) async fn move_partition(
    client: &mut Client,
    format: Format,
    partition: TopicPartition,
    to: Vec<i32>,
    wait: bool,
) -> anyhow::Result<()> {
    let request = pb::MovePartitionRequest {
        topic: partition.topic.clone(),
        partition: partition.partition,
        replicas: to.clone(),
    };
    let response = client.move_partition(request.clone()).await;
    response.map_err(grpc::to_error)?;
    let begun = vec![pb::Reassignment {
        topic: partition.topic,
        partition: partition.partition,
        replicas: to,
        copies: Vec::new(),
    }];
    follow(client, format, &begun, wait).await?;
    if wait {
        let mut moved = after_move(client, &request).await;
        if moved
            .as_ref()
            .and_then(leaders::why_first_does_not_lead)
            .is_some()
        {
            // A replica that has just been copied can lead.
            let again = client.move_partition(request.clone()).await;
            again.map_err(grpc::to_error)?;
            moved = after_move(client, &request).await;
        }
        if let Some(note) = moved.as_ref().and_then(note_on_leader) {
            output::note(format, &note);
        }
    }
    report(format, begun, wait)
}

/// Returns a partition, if it has the replicas of a move.
async fn after_move(
    client: &mut Client,
    moved: &pb::MovePartitionRequest,
) -> Option<pb::PartitionLeader> {
    let mut partitions = leaders::for_note(client, &moved.topic).await.into_iter();
    partitions.find(|p| p.partition == moved.partition && p.replicas == moved.replicas)
}

/// Returns a note if the leader of a moved partition lacks message ids, or is not the first replica.
fn note_on_leader(partition: &pb::PartitionLeader) -> Option<String> {
    let (first, name) = (partition.replicas.first()?, leaders::name(partition));
    if leaders::leader_lacks_ids(partition) {
        let leader = partition.leader;
        return Some(format!(
            "node {leader} leads {name}, and lacks message ids of removed records: these ids can be used again"
        ));
    }
    let why = leaders::why_first_does_not_lead(partition)?;
    Some(format!("node {first} does not lead {name}: it {why}"))
}

/// Spreads leaders and replicas evenly.
pub(super) async fn rebalance(
    client: &mut Client,
    format: Format,
    wait: bool,
) -> anyhow::Result<()> {
    let response = client.rebalance(pb::RebalanceRequest {}).await;
    let response = response.map_err(grpc::to_error)?.into_inner();
    let (begun, leaders) = (response.reassignments, response.leader_changes);
    if begun.is_empty() && leaders == 0 {
        output::note(format, "leaders and replicas are even already");
    } else {
        let text = format!(
            "{leaders} partitions have another leader; {} move",
            begun.len()
        );
        output::note(format, &text);
    }
    follow(client, format, &begun, wait).await?;
    if wait && !begun.is_empty() {
        // Replicas that have just been copied can lead.
        let again = client.rebalance(pb::RebalanceRequest {}).await;
        again.map_err(grpc::to_error)?;
    }
    report(format, begun, wait)
}

/// Moves the replicas of a node to others, and removes it if it is stopped.
pub(super) async fn remove(
    client: &mut Client,
    format: Format,
    node: i32,
    wait: bool,
) -> anyhow::Result<()> {
    let request = pb::RemoveNodeRequest { node_id: node };
    let response = client.remove_node(request).await;
    let mut response = response.map_err(grpc::to_error)?.into_inner();
    if wait && !response.reassignments.is_empty() {
        follow(client, format, &response.reassignments, true).await?;
        let again = client.remove_node(request).await;
        response = again.map_err(grpc::to_error)?.into_inner();
    }
    let (moving, removed) = (response.reassignments.len(), response.removed);
    if !format.is_for_people() {
        let row = RemoveRow {
            node,
            removed,
            moving,
        };
        return output::rows(format, &[row]);
    }
    output::text(&match (removed, moving) {
        (true, _) => format!("node {node} is removed from the cluster"),
        (false, 0) => format!(
            "node {node} has no replicas any more: stop it, then run this command again to remove it"
        ),
        (false, moving) => format!("{moving} partitions of node {node} move to other nodes"),
    });
    Ok(())
}

/// Waits until no replica of these partitions is copied any more, and shows the progress.
async fn follow(
    client: &mut Client,
    format: Format,
    begun: &[pb::Reassignment],
    wait: bool,
) -> anyhow::Result<()> {
    if !wait || begun.is_empty() {
        return Ok(());
    }
    let places: BTreeSet<TopicPartition> = begun.iter().map(place).collect();
    let replaces_line = format.is_for_people() && stdout().is_terminal();
    let mut last = String::new();
    let mut copied_at = Instant::now();
    loop {
        let response = client
            .list_reassignments(pb::ListReassignmentsRequest {})
            .await;
        let response = response
            .map_err(grpc::to_error)
            .context("the copies continue; run the command again to see their progress")?;
        let pb::ListReassignmentsResponse {
            reassignments,
            total,
        } = response.into_inner();
        let lists_all = usize::try_from(total).is_ok_and(|total| total <= reassignments.len());
        let moving = reassignments.into_iter();
        let left: Vec<_> = moving.filter(|m| places.contains(&place(m))).collect();
        let text = progress(places.len(), &left);
        if replaces_line {
            output::bytes(format!("\r\x1b[K{}", output::escape::line(&text)).as_bytes());
        } else if text != last {
            output::note(format, &text);
        }
        last = text;
        if left.is_empty() && lists_all {
            if replaces_line {
                output::bytes(b"\n");
            }
            return Ok(());
        }
        let waits = |moved: &pb::Reassignment| {
            let mut copies = moved.copies.iter();
            !moved.copies.is_empty() && copies.all(|copy| !copy.waits_for.is_empty())
        };
        if !left.iter().all(waits) {
            copied_at = Instant::now();
        }
        ensure!(
            copied_at.elapsed() < WAITING_MAX,
            "{}; the copies are made as soon as that changes",
            last.trim_end()
        );
        tokio::time::sleep(POLL).await;
    }
}

/// Returns how many partitions are done, and what the first one of the others waits for.
fn progress(all: usize, left: &[pb::Reassignment]) -> String {
    let done = format!(
        "{} of {all} partitions are in sync",
        all - left.len().min(all)
    );
    let next = left.iter().find_map(|moved| {
        let copy = moved.copies.first()?;
        let place = format!(
            "{}-{} on node {}",
            moved.topic, moved.partition, copy.node_id
        );
        Some(match copy.records_behind {
            _ if !copy.waits_for.is_empty() => format!("; {place} waits: {}", copy.waits_for),
            Some(records) => format!("; {place} lacks {records} records"),
            None => format!("; {place} begins"),
        })
    });
    done + &next.unwrap_or_default()
}

/// Prints the partitions that were moved, for programs.
fn report(format: Format, begun: Vec<pb::Reassignment>, in_sync: bool) -> anyhow::Result<()> {
    if format.is_for_people() {
        if !in_sync && !begun.is_empty() {
            let count = begun.len();
            output::text(&format!("{count} partitions get other replicas"));
        }
        return Ok(());
    }
    let rows = begun.into_iter().map(|moved| MoveRow {
        topic: moved.topic,
        partition: moved.partition,
        replicas: moved.replicas,
        in_sync,
    });
    output::rows(format, &rows.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_named_by_topic_and_number() {
        let place = partition("my-orders-12").unwrap();
        assert_eq!((place.topic.as_str(), place.partition), ("my-orders", 12));
        for wrong in ["orders", "orders-", "-1", "orders-x"] {
            assert!(partition(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_progress_names_what_a_replica_lacks_or_waits_for() {
        let moved = |copy| pb::Reassignment {
            topic: "t".into(),
            copies: vec![copy],
            ..pb::Reassignment::default()
        };
        let copy = pb::ReplicaCopy {
            node_id: 2,
            records_behind: Some(7),
            waits_for: String::new(),
        };
        let lacks = progress(3, &[moved(copy.clone())]);
        assert_eq!(
            lacks,
            "2 of 3 partitions are in sync; t-0 on node 2 lacks 7 records"
        );
        let waits = pb::ReplicaCopy {
            waits_for: "node 2 is lost".into(),
            ..copy
        };
        let waits = progress(3, &[moved(waits)]);
        assert!(waits.ends_with("waits: node 2 is lost"), "{waits}");
        assert_eq!(progress(3, &[]), "3 of 3 partitions are in sync");
    }
}
