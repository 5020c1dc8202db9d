//! Moves replicas and leaders, as an operator asks. The controller decides, whichever node gets the call.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use cluster::{
    ClusterMember, PartitionId,
    layout::{self, Moves},
    stop_check,
};
use metadata::{Command, Image, Topic};
use proto::admin::v1 as pb;
use settings::MIN_INSYNC;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use super::reassignments::under_way;
use crate::{
    Broker,
    api::min_insync,
    diagnostics::{
        health,
        report::{self, NodeReport},
    },
    grpc::errors::{invalid, status, topic_not_found, unavailable},
};

/// How long to wait for another controller.
const ELECTION_MAX: Duration = Duration::from_secs(3);
/// The pause before another attempt.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// How long other nodes may take to lead the partitions of a drained one.
const DRAIN_MAX: Duration = Duration::from_secs(3);
/// Free bytes that stay free when replicas move to a disk.
const FREE_BYTES_MIN: i64 = 1 << 30;

/// Returns this node as a member of the cluster, with current metadata.
pub(super) async fn member(broker: &Broker) -> Result<&Arc<ClusterMember>, Status> {
    let alone = || {
        let why = "this node runs alone; to add nodes, set cluster.seeds";
        status(Code::FailedPrecondition, "RUNS_ALONE", why)
    };
    let member = broker.member.as_ref().ok_or_else(alone)?;
    let until = Instant::now() + ELECTION_MAX;
    loop {
        match member.catch_up().await {
            Ok(()) => return Ok(member),
            Err(why) if Instant::now() >= until => return Err(not_agreed(why)),
            Err(_) => sleep(RETRY_AFTER).await,
        }
    }
}

pub(super) fn not_agreed(why: String) -> Status {
    unavailable("NOT_AGREED", why)
}

/// Fails unless the cluster has this node.
fn check_node(image: &Image, node: i32) -> Result<(), Status> {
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

/// Begins to move partitions. Returns those of them whose replicas are not all in sync yet.
async fn begin(
    broker: &Broker,
    member: &ClusterMember,
    moves: Moves,
) -> Result<Vec<pb::Reassignment>, Status> {
    let ids: BTreeSet<PartitionId> = moves.iter().map(|(id, _)| *id).collect();
    if !moves.is_empty() {
        let moves = moves.into_iter().map(|(id, to)| (id, Some(to)));
        let begun = member.reassign(moves.collect()).await;
        begun.map_err(not_agreed)?;
    }
    let image = broker.metadata.image();
    Ok(under_way(&image, &[], |id| ids.contains(&id)))
}

/// Gives topics three replicas, or all topics if `names` is empty.
pub(super) async fn replicate(
    broker: &Broker,
    names: &[String],
) -> Result<Vec<pb::Reassignment>, Status> {
    let member = member(broker).await?;
    let image = broker.metadata.image();
    let topics: Vec<&Topic> = if names.is_empty() {
        image.topics.values().map(|topic| &**topic).collect()
    } else {
        let topics = names.iter().map(|name| find_topic(&image, name));
        topics.collect::<Result<_, _>>()?
    };
    let wanted = layout::replicas_max(&image);
    if wanted < 2 {
        let why = "only one node can have replicas; start another node first";
        return Err(status(Code::FailedPrecondition, "TOO_FEW_NODES", why));
    }
    let moves = layout::replicate(&image, topics.iter().copied());
    for topic in &topics {
        let grows = moves.iter().any(|((id, _), _)| *id == topic.id);
        let value = min_insync(broker, wanted).filter(|_| grows && !topic.internal);
        let value = value.filter(|_| !topic.configs.contains_key(MIN_INSYNC));
        if let Some(value) = value {
            let command = Command::AlterTopicConfig {
                topic_id: topic.id,
                changes: [(MIN_INSYNC.to_owned(), Some(value))].into(),
            };
            let changed = broker.metadata.propose(command).await;
            changed.map_err(|error| not_agreed(error.to_string()))?;
        }
    }
    begin(broker, member, moves).await?;
    let chosen: BTreeSet<_> = topics.iter().map(|topic| topic.id).collect();
    let image = broker.metadata.image();
    Ok(under_way(&image, &[], |(topic, _)| chosen.contains(&topic)))
}

pub(super) async fn move_partition(
    broker: &Broker,
    request: pb::MovePartitionRequest,
) -> Result<(), Status> {
    let member = member(broker).await?;
    let image = broker.metadata.image();
    let topic = find_topic(&image, &request.topic)?;
    let index = usize::try_from(request.partition).ok();
    let partition = index.and_then(|index| topic.partitions.get(index));
    if partition.is_none() {
        let (name, count) = (&topic.name, topic.partitions.len());
        let why = format!(
            "topic {name} has no partition {}: it has {count}, numbered from 0",
            request.partition
        );
        return Err(topic_not_found(why));
    }
    let to = request.replicas;
    if to.is_empty() {
        return Err(invalid("replicas", "name at least one node"));
    }
    let mut seen = BTreeSet::new();
    for node in &to {
        check_node(&image, *node)?;
        if !seen.insert(node) {
            return Err(invalid("replicas", format!("node {node} is named twice")));
        }
        let is_new = partition.is_some_and(|partition| !partition.replicas.contains(node));
        if is_new && !image.is_live(*node) {
            let why = format!("node {node} is lost; start it first");
            return Err(invalid("replicas", why));
        }
    }
    begin(broker, member, vec![((topic.id, request.partition), to)]).await?;
    let led = member.lead_by_first_replicas(&broker.metadata).await;
    led.map_err(not_agreed)?;
    Ok(())
}

pub(super) async fn rebalance(broker: &Broker) -> Result<pb::RebalanceResponse, Status> {
    let member = member(broker).await?;
    let image = broker.metadata.image();
    let planned = crate::grpc::run_blocking(move || layout::balance(&image));
    let reassignments = begin(broker, member, planned.await?).await?;
    let leader_changes = member.lead_by_first_replicas(&broker.metadata).await;
    Ok(pb::RebalanceResponse {
        reassignments,
        leader_changes: i32::try_from(leader_changes.map_err(not_agreed)?).unwrap_or(i32::MAX),
    })
}

pub(super) async fn check_stop(
    broker: &Arc<Broker>,
    node: i32,
) -> Result<Vec<pb::StopObstacle>, Status> {
    if broker.member.is_none() {
        check_node(&broker.metadata.image(), node)?;
        return Ok(vec![pb::StopObstacle {
            subject: String::new(),
            message: "this node runs alone, so clients must wait until it starts again".into(),
        }]);
    }
    let member = member(broker).await?;
    let image = broker.metadata.image();
    check_node(&image, node)?;
    let (reports, lagging) = tokio::join!(
        report::of_nodes(broker, &image, None),
        member.lagging_voters(&image)
    );
    let links = health::problems_of_links(&image, &reports, &lagging, Some(node));
    let impaired = links.iter().filter_map(|problem| problem.node);
    let impaired = impaired.chain(lagging).collect();
    let obstacles = stop_check::obstacles(&image, &broker.metadata.members(), &impaired, node);
    let to_proto = |obstacle: stop_check::Obstacle| pb::StopObstacle {
        subject: obstacle.subject,
        message: obstacle.message,
    };
    Ok(obstacles.into_iter().map(to_proto).collect())
}

/// Lets other nodes lead the partitions of a node. Returns the partitions that it still leads.
pub(super) async fn drain(broker: &Broker, node: i32, undo: bool) -> Result<Vec<String>, Status> {
    let member = member(broker).await?;
    let image = broker.metadata.image();
    check_node(&image, node)?;
    if !undo && !image.live_brokers().any(|(id, _)| id != node) {
        let why = "no other node is alive; start one first";
        return Err(status(Code::FailedPrecondition, "TOO_FEW_NODES", why));
    }
    let drained = member.set_drained(node, !undo).await;
    drained.map_err(not_agreed)?;
    if undo {
        return Ok(Vec::new());
    }
    // A replica that is about to be in sync can lead soon.
    let until = Instant::now() + DRAIN_MAX;
    let mut images = broker.metadata.watch();
    let led = timeout_at(
        until,
        images.wait_for(|image| led_by(image, node).is_empty()),
    );
    // The response has the partitions that the node still leads then.
    let _ = led.await;
    Ok(led_by(&broker.metadata.image(), node))
}

fn led_by(image: &Image, node: i32) -> Vec<String> {
    let mut led = Vec::new();
    for topic in image.topics.values() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            if partition.leader == node {
                led.push(format!("{}-{index}", topic.name));
            }
        }
    }
    led
}

pub(super) async fn remove(
    broker: &Arc<Broker>,
    node: i32,
) -> Result<pb::RemoveNodeResponse, Status> {
    let member = member(broker).await?;
    let image = broker.metadata.image();
    check_node(&image, node)?;
    if image.brokers.len() < 2 {
        let why = format!("node {node} is the only one");
        return Err(status(Code::FailedPrecondition, "TOO_FEW_NODES", why));
    }
    let state = image.brokers.get(&node);
    let was_drained = state.is_some_and(|b| b.member.as_ref().is_some_and(|m| m.drained));
    // New partitions are placed on other nodes from here on, also those of another node that is removed at the same time.
    let drained = member.set_drained(node, true).await;
    drained.map_err(not_agreed)?;
    let moves = match plan_removal(broker, node).await {
        Ok(moves) => moves,
        Err(refusal) => {
            if !was_drained {
                let undone = member.set_drained(node, false).await;
                undone.map_err(not_agreed)?;
            }
            return Err(refusal);
        }
    };
    begin(broker, member, moves).await?;
    let image = broker.metadata.image();
    let has_replica = |id: PartitionId| {
        let topic = image.topic_by_id(id.0);
        let index = usize::try_from(id.1).ok();
        let partition = topic.and_then(|topic| topic.partitions.get(index?));
        partition.is_some_and(|partition| partition.replicas.contains(&node))
    };
    let reassignments = under_way(&image, &[], has_replica);
    let is_live = image.is_live(node);
    let removed = reassignments.is_empty() && !is_live;
    if removed {
        let removed = member.remove(node).await;
        removed.map_err(not_agreed)?;
    }
    Ok(pb::RemoveNodeResponse {
        reassignments,
        removed,
    })
}

/// Plans where the replicas of a node go. Fails if they have no place.
async fn plan_removal(broker: &Arc<Broker>, node: i32) -> Result<Moves, Status> {
    let image = broker.metadata.image();
    if let Some((name, value)) = image.setting_changed_without(node) {
        let why = format!(
            "without node {node}, {name} would become '{value}' for all topics that do not set it; first give the other nodes the value that chronosctl cluster health names, or node {node} theirs"
        );
        return Err(status(Code::FailedPrecondition, "SETTINGS_DIFFER", why));
    }
    let moves = layout::without_node(&image, node)
        .map_err(|why| status(Code::FailedPrecondition, "TOO_FEW_NODES", why))?;
    if let Some(partition) = first_without_leader(&image, &moves) {
        let why = format!(
            "{partition} has no leader, so it cannot be copied; start the node that has it, or delete the topic"
        );
        return Err(status(Code::FailedPrecondition, "PARTITION_OFFLINE", why));
    }
    check_space(broker, &image, node, &moves).await?;
    Ok(moves)
}

fn first_without_leader(image: &Image, moves: &Moves) -> Option<String> {
    moves.iter().find_map(|((topic, index), _)| {
        let topic = image.topic_by_id(*topic)?;
        let partition = topic.partitions.get(usize::try_from(*index).ok()?)?;
        (partition.leader < 0).then(|| format!("{}-{index}", topic.name))
    })
}

/// Fails if the replicas of a node do not fit on the disks of the others. All replicas count as equally large.
async fn check_space(
    broker: &Arc<Broker>,
    image: &Image,
    node: i32,
    moves: &Moves,
) -> Result<(), Status> {
    let reports = report::of_nodes(broker, image, None).await;
    let Some(Ok(leaving)) = reports.get(&node) else {
        return Ok(());
    };
    let replicas = i64::try_from(moves.len().max(1)).unwrap_or(i64::MAX);
    for (other, report) in &reports {
        let Ok(NodeReport {
            disk_bytes: 1..,
            disk_free_bytes,
            ..
        }) = report
        else {
            continue;
        };
        let is_new = |(id, to): &&(PartitionId, Vec<i32>)| {
            let topic = image.topic_by_id(id.0);
            let index = usize::try_from(id.1).ok();
            let partition = topic.and_then(|topic| topic.partitions.get(index?));
            to.contains(other) && partition.is_some_and(|p| !p.replicas.contains(other))
        };
        let added = i64::try_from(moves.iter().filter(is_new).count()).unwrap_or(i64::MAX);
        let needed = leaving.log_bytes / replicas * added;
        if added > 0 && needed > disk_free_bytes - FREE_BYTES_MIN {
            let why = format!(
                "node {other} would need about {} MiB more, and {} MiB are free; add a node, or free space",
                needed >> 20,
                disk_free_bytes >> 20
            );
            return Err(status(Code::FailedPrecondition, "DISK_FULL", why));
        }
    }
    Ok(())
}
