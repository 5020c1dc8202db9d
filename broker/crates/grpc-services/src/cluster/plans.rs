//! Plans the moves of an operator's request, and checks that they are possible. Nothing is changed here.

use std::{collections::BTreeSet, sync::Arc};

use cluster::{
    layout::{self, Moves},
    space::{Space, new_replicas},
};
use common::units::NodeId;
use data_plane::Broker;
use diagnostics::{
    fewer_replicas,
    report::{self, Reports},
};
use metadata::{Image, Topic};
use proto::admin::v1::{self as pb, plan_moves_request::Operation};
use settings::UNCLEAN_ELECTIONS;
use tonic::{Code, Status};

use super::reassignments::waits_for;
use crate::{
    conversions::node_numbers,
    errors::{invalid, status, topic_not_found},
};

/// Free bytes that stay free when replicas move to a disk.
const FREE_BYTES_MIN: i64 = 1 << 30;
/// Of a small disk, its size divided by this stays free.
const FREE_PART_MIN: i64 = 10;

/// Moves, and the metadata and the disks for which they were planned.
pub(super) struct Plan {
    pub(super) image: Arc<Image>,
    pub(super) space: Space,
    pub(super) moves: Moves,
}

/// Plans an operation with the current metadata.
pub(super) async fn plan(broker: &Arc<Broker>, operation: &Operation) -> Result<Plan, Status> {
    let image = broker.metadata.image();
    let moves = match operation {
        Operation::ReplicateTopics(request) => replicate(&image, &request.topics)?,
        Operation::MovePartition(request) => move_partition(&image, request)?,
        Operation::RemoveNode(request) => remove(&image, NodeId(request.node_id))?,
        Operation::Rebalance(_) => {
            let reports = report::of_live_nodes(broker, &image).await;
            let mut space = space(broker, &reports).await;
            let image = broker.metadata.image();
            let balance = move || Plan {
                moves: layout::balance(&image, &mut space),
                image,
                space,
            };
            return crate::run_blocking(balance).await;
        }
    };
    let reports = report::of_live_nodes(broker, &image).await;
    let refusal = moves.iter().find_map(|((topic, index), to)| {
        let partition = (&**image.topic_by_id(*topic)?, *index);
        fewer_replicas::refusal(&image, &reports, partition, Some(to))
    });
    if let Some(why) = refusal {
        return Err(invalid("replicas", why));
    }
    let copies = moves
        .iter()
        .any(|(id, to)| new_replicas(&image, *id, to).next().is_some());
    let space = if copies {
        space(broker, &reports).await
    } else {
        Space::default()
    };
    if let Some((node, needed, free)) = space.first_lack(&image, &moves) {
        let (needed, free) = (output::size::bytes(needed), output::size::bytes(free));
        let why = format!(
            "node {node} would need {needed} more, and has {free} for new replicas; add a node, or free space"
        );
        return Err(status(Code::FailedPrecondition, "DISK_FULL", why));
    }
    Ok(Plan {
        image,
        space,
        moves,
    })
}

impl Plan {
    pub(super) fn to_proto(&self) -> pb::PlanMovesResponse {
        let planned = self.moves.iter().filter_map(|(id, to)| {
            let partition = self.image.partition(*id)?;
            let in_sync = self.image.live_isr(partition);
            let missing = to.iter().filter(|node| !in_sync.contains(node));
            let copies = missing.map(|node| pb::ReplicaCopy {
                node_id: node.0,
                records_behind: None,
                waits_for: waits_for(&self.image, &Reports::new(), partition, *node),
            });
            Some(pb::Reassignment {
                topic: self.image.topic_by_id(id.0)?.name.clone(),
                partition: id.1,
                replicas: node_numbers(to),
                copies: copies.collect(),
                previous_replicas: node_numbers(partition.replicas_before_move()),
                bytes_to_copy: new_replicas(&self.image, *id, to)
                    .map(|_| self.space.size(*id))
                    .sum(),
            })
        });
        pb::PlanMovesResponse {
            reassignments: planned.collect(),
            full_nodes: node_numbers(&self.space.full_nodes),
        }
    }
}

/// Asks the nodes for the sizes of their partitions. Their reports give the space that the copies under way leave.
async fn space(broker: &Arc<Broker>, reports: &Reports) -> Space {
    let mut space = Space {
        sizes: report::log_sizes(broker).await,
        ..Space::default()
    };
    for (node, report) in reports {
        if let Some(report) = report.as_ref().ok().filter(|report| report.disk_bytes > 0) {
            let kept = FREE_BYTES_MIN.min(report.disk_bytes / FREE_PART_MIN);
            let behind = reports.values().flatten().flat_map(|report| &report.behind);
            let arriving: i64 = behind
                .filter(|replica| replica.node == *node)
                .map(|replica| replica.bytes)
                .sum();
            space
                .free
                .insert(*node, (report.disk_free_bytes - kept - arriving).max(0));
        }
    }
    space
}

pub(super) fn too_few_nodes(why: impl Into<String>) -> Status {
    status(Code::FailedPrecondition, "TOO_FEW_NODES", why.into())
}

/// Returns the topics with these names, or all topics if there is no name.
pub(super) fn topics<'a>(image: &'a Image, names: &[String]) -> Result<Vec<&'a Topic>, Status> {
    if names.is_empty() {
        return Ok(image.topics.values().map(|topic| &**topic).collect());
    }
    let names: BTreeSet<_> = names.iter().collect();
    names.iter().map(|name| find_topic(image, name)).collect()
}

fn replicate(image: &Image, names: &[String]) -> Result<Moves, Status> {
    let topics = topics(image, names)?;
    if layout::replicas_max(image) < 2 {
        let advice = layout::advice_on_nodes(image, None);
        return Err(too_few_nodes(format!(
            "fewer than two nodes can take replicas; {advice}"
        )));
    }
    let mut moves = layout::replicate(image, topics.into_iter());
    // Without a leader, such a move could neither end nor be cancelled.
    moves.retain(|(id, _)| {
        image
            .partition(*id)
            .is_some_and(|state| state.leader.is_some())
    });
    Ok(moves)
}

/// Returns a topic, if it has this partition.
pub(super) fn find_partition<'a>(
    image: &'a Image,
    name: &str,
    index: i32,
) -> Result<&'a Topic, Status> {
    let topic = find_topic(image, name)?;
    if image.partition((topic.id, index)).is_none() {
        let count = topic.partitions.len();
        let why = format!("topic {name} has no partition {index}: it has {count}, numbered from 0");
        return Err(topic_not_found(why));
    }
    Ok(topic)
}

fn move_partition(image: &Image, request: &pb::MovePartitionRequest) -> Result<Moves, Status> {
    let id = (
        find_partition(image, &request.topic, request.partition)?.id,
        request.partition,
    );
    let to: Vec<_> = request.replicas.iter().copied().map(NodeId).collect();
    if to.is_empty() {
        return Err(invalid("replicas", "name at least one node"));
    }
    let mut seen = BTreeSet::new();
    for node in &to {
        check_node(image, *node)?;
        if !seen.insert(node) {
            return Err(invalid("replicas", format!("node {node} is named twice")));
        }
    }
    if let Some(node) = new_replicas(image, id, &to).find(|node| !image.is_live(*node)) {
        return Err(invalid(
            "replicas",
            format!("node {node} is lost; start it first"),
        ));
    }
    Ok(vec![(id, to)])
}

/// Fails unless the cluster has this node, and another one.
pub(super) fn check_removable(image: &Image, node: NodeId) -> Result<(), Status> {
    check_node(image, node)?;
    if image.brokers.len() < 2 {
        return Err(too_few_nodes(format!("node {node} is the only one")));
    }
    Ok(())
}

/// Plans where the replicas of a node go. Fails if they have no place.
fn remove(image: &Image, node: NodeId) -> Result<Moves, Status> {
    check_removable(image, node)?;
    if let Some((name, value)) = image.setting_changed_without(node) {
        let why = format!(
            "without node {node}, {name} would become '{value}' for all topics that do not set it; first give the other nodes the value that chronosctl cluster health names, or node {node} theirs"
        );
        return Err(status(Code::FailedPrecondition, "SETTINGS_DIFFER", why));
    }
    let moves = layout::without_node(image, node).map_err(too_few_nodes)?;
    if let Some(partition) = layout::first_without_leader(image, node) {
        let why = format!(
            "{partition} has no leader, so it cannot be copied; start the nodes of its replicas. To give up the records that only lost nodes have, start all others, set {UNCLEAN_ELECTIONS}=true for the topic until it has a leader, and move a partition without a live replica to other nodes, where it begins empty"
        );
        return Err(status(Code::FailedPrecondition, "PARTITION_OFFLINE", why));
    }
    Ok(moves)
}

/// Fails unless the cluster has this node.
pub(super) fn check_node(image: &Image, node: NodeId) -> Result<(), Status> {
    if image.brokers.contains_key(&node) {
        return Ok(());
    }
    let ids: Vec<String> = image.brokers.keys().map(ToString::to_string).collect();
    let why = format!(
        "there is no node {node}; the cluster has {}",
        ids.join(", ")
    );
    Err(status(Code::NotFound, "NODE_NOT_FOUND", why))
}

fn find_topic<'a>(image: &'a Image, name: &str) -> Result<&'a Topic, Status> {
    let why = || format!("there is no topic '{name}'");
    let topic = image.topics.get(name).map(|topic| &**topic);
    topic.ok_or_else(|| topic_not_found(why()))
}
