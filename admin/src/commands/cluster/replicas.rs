//! `chronosctl cluster replicate|move|rebalance|remove`: begins copies, and shows their progress.

use admin_client::{grpc, wire::TopicPartition};
use anyhow::ensure;
use clap::Args;
use output::{Format, confirm};
use proto::admin::v1::{self as pb, plan_moves_request::Operation};
use serde::Serialize;

use super::{
    client::Client,
    leaders,
    moves::{self, announce, dry_run, ids},
    progress::follow,
};
use crate::commands::unknown;

/// The number of replicas that `replicate` gives a topic if there are enough nodes.
const REPLICAS: usize = 3;

/// The options of all commands that move replicas.
#[derive(Clone, Copy, Debug, Args)]
pub struct MoveOptions {
    /// Start the moves, and do not wait until they end
    #[arg(long)]
    no_wait: bool,
    /// Only show what would move
    #[arg(long)]
    dry_run: bool,
}

/// Reads the id of a node, also with the blanks of a list that a table has shown.
pub(super) fn node(text: &str) -> Result<i32, &'static str> {
    text.trim()
        .parse()
        .map_err(|_| "write the ids of nodes: 1,2,3")
}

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
    options: MoveOptions,
) -> anyhow::Result<()> {
    let (request, wait) = (pb::ReplicateTopicsRequest { topics }, !options.no_wait);
    let operation = Operation::ReplicateTopics(request.clone());
    if options.dry_run {
        return dry_run(client, format, operation).await;
    }
    announce(format, &moves::plan(client, operation).await?)?;
    let response = client.replicate_topics(request.clone()).await;
    let begun = response.map_err(grpc::to_error)?.into_inner().reassignments;
    if begun.is_empty() {
        output::note(format, "each topic has as many replicas as it can have now");
    }
    follow(client, format, &begun, wait).await?;
    report(format, begun, wait)?;
    check_replicas(client, format, &request.topics).await
}

/// Fails if partitions of these topics, or of all, lack replicas because nodes are lost or drained.
async fn check_replicas(
    client: &mut Client,
    format: Format,
    topics: &[String],
) -> anyhow::Result<()> {
    let mut partitions = leaders::for_note(client, "").await;
    partitions.retain(|partition| topics.is_empty() || topics.contains(&partition.topic));
    let Some(fewest) = partitions
        .iter()
        .min_by_key(|partition| partition.replicas.len())
    else {
        return Ok(());
    };
    let count = fewest.replicas.len();
    if count >= REPLICAS {
        return Ok(());
    }
    let cluster = client.get_cluster(pb::GetClusterRequest {}).await;
    let nodes = cluster.map_err(grpc::to_error)?.into_inner().node_count;
    ensure!(
        usize::try_from(nodes).is_ok_and(|nodes| nodes <= count),
        "{} has only {count} replicas; run this again when it has a leader, all nodes are alive and none is drained",
        leaders::name(fewest)
    );
    output::note(format, "for three replicas, add a node and run this again");
    Ok(())
}

/// Moves a partition to other nodes.
pub(super) async fn move_partition(
    client: &mut Client,
    format: Format,
    (partition, to): (TopicPartition, Vec<i32>),
    allows_fewer: bool,
    options: MoveOptions,
) -> anyhow::Result<()> {
    let request = pb::MovePartitionRequest {
        topic: partition.topic.clone(),
        partition: partition.partition,
        replicas: to.clone(),
    };
    let (operation, wait) = (Operation::MovePartition(request.clone()), !options.no_wait);
    if options.dry_run {
        return dry_run(client, format, operation).await;
    }
    let plan = moves::plan(client, operation).await?;
    let before = match plan.reassignments.first() {
        Some(planned) => planned.previous_replicas.clone(),
        None => find(client, &request).await.unwrap_or_default().replicas,
    };
    if to.len() < before.len() && !allows_fewer {
        confirm_fewer(&partition, &before, &to)?;
    }
    announce(format, &plan)?;
    let response = client.move_partition(request.clone()).await;
    response.map_err(grpc::to_error)?;
    let begun = vec![pb::Reassignment {
        topic: partition.topic,
        partition: partition.partition,
        replicas: to,
        ..pb::Reassignment::default()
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

/// Asks whether a partition may lose replicas.
fn confirm_fewer(partition: &TopicPartition, before: &[i32], to: &[i32]) -> anyhow::Result<()> {
    let change = format!(
        "{partition} has replicas on {}, and would have them only on {}",
        ids(before),
        ids(to)
    );
    ensure!(
        confirm::is_possible(),
        "{change}; to change the leader, name all its nodes with the leader first, or add --fewer-replicas"
    );
    confirm::or_stop(&format!("{change}. Delete the others?"))
}

async fn find(
    client: &mut Client,
    moved: &pb::MovePartitionRequest,
) -> Option<pb::PartitionLeader> {
    let mut partitions = leaders::for_note(client, &moved.topic).await.into_iter();
    partitions.find(|p| p.partition == moved.partition)
}

/// Returns a partition, if it has the replicas of a move.
async fn after_move(
    client: &mut Client,
    moved: &pb::MovePartitionRequest,
) -> Option<pb::PartitionLeader> {
    find(client, moved)
        .await
        .filter(|p| p.replicas == moved.replicas)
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
    options: MoveOptions,
) -> anyhow::Result<()> {
    let (operation, wait) = (
        Operation::Rebalance(pb::RebalanceRequest {}),
        !options.no_wait,
    );
    if options.dry_run {
        return dry_run(client, format, operation).await;
    }
    announce(format, &moves::plan(client, operation).await?)?;
    let response = client.rebalance(pb::RebalanceRequest {}).await;
    let response = response.map_err(grpc::to_error)?.into_inner();
    let (begun, leaders) = (response.reassignments, response.leader_changes);
    if !response.excluded_nodes.is_empty() {
        let nodes = ids(&response.excluded_nodes);
        output::note(
            format,
            &format!("these nodes are left out, because they are lost or drained: {nodes}"),
        );
    }
    if begun.is_empty() && leaders == 0 {
        let is_even = response.excluded_nodes.is_empty() && response.full_nodes.is_empty();
        output::note(
            format,
            if is_even {
                "leaders and replicas are even already"
            } else {
                "nothing moves"
            },
        );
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
    report(format, begun, wait)?;
    moves::check_space(&response.full_nodes)
}

/// Moves the replicas of a node to others, and removes it if it is stopped.
pub(super) async fn remove(
    client: &mut Client,
    format: Format,
    node: i32,
    options: MoveOptions,
) -> anyhow::Result<()> {
    let (request, wait) = (pb::RemoveNodeRequest { node_id: node }, !options.no_wait);
    let operation = Operation::RemoveNode(request);
    if options.dry_run {
        dry_run(client, format, operation).await?;
        let note = format!(
            "if node {node} is stopped, this also removes it for good: its data folder is refused from then on"
        );
        output::note(format, &note);
        return Ok(());
    }
    announce(format, &moves::plan(client, operation).await?)?;
    let response = unknown::until_led(async || client.remove_node(request).await).await;
    let mut response = response.map_err(grpc::to_error)?.into_inner();
    // After a start, the node is not drained any more, and can get new replicas.
    while wait && !response.reassignments.is_empty() {
        follow(client, format, &response.reassignments, true).await?;
        let again = unknown::until_led(async || client.remove_node(request).await).await;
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

/// Prints the partitions that were moved, for programs.
fn report(format: Format, begun: Vec<pb::Reassignment>, in_sync: bool) -> anyhow::Result<()> {
    if format.is_for_people() {
        if !in_sync && !begun.is_empty() {
            output::text("the copies continue; chronosctl cluster moves shows them");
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
}
