//! Moves replicas and leaders, as an operator asks. The controller decides, whichever node gets the call.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use cluster::{ClusterMember, layout::Moves, stop_check};
use common::{Retry, units::NodeId};
use data_plane::Broker;
use diagnostics::{
    fewer_replicas, health,
    report::{self, NoReport, Reports},
};
use metadata::{Image, NO_MAJORITY};
use proto::admin::v1::{self as pb, plan_moves_request::Operation};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::{
    plans::{self, Plan, check_node, plan, too_few_nodes},
    reassignments::under_way,
};
use crate::{
    conversions::node_numbers,
    errors::{invalid, status, unavailable},
};

/// How long to wait for another controller.
const ELECTION_MAX: Duration = Duration::from_secs(3);
/// The pause before another attempt.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// How long other nodes may take to lead the partitions of a drained one.
const DRAIN_MAX: Duration = Duration::from_secs(3);

/// Returns this node as a member of the cluster, with current metadata.
pub(super) async fn member(broker: &Broker) -> Result<&Arc<ClusterMember>, Status> {
    let alone = || {
        let why = "this node runs alone; to add nodes, set cluster.seeds";
        status(Code::FailedPrecondition, "RUNS_ALONE", why)
    };
    let member = broker.member.as_ref().ok_or_else(alone)?;
    let mut retry = Retry::every(RETRY_AFTER).within(ELECTION_MAX);
    loop {
        // A controller without a majority would answer itself, or never.
        let mut why = String::new();
        if !broker.metadata.is_leader() || member.has_controller() {
            match member.catch_up().await {
                Ok(()) => return Ok(member),
                Err(cause) if cause != NO_MAJORITY => why = format!(" ({cause})"),
                Err(_) => {}
            }
        }
        if !retry.pause().await {
            return Err(not_agreed(format!("{NO_MAJORITY}{why}")));
        }
    }
}

pub(super) fn not_agreed(why: String) -> Status {
    unavailable("NOT_AGREED", why)
}

/// Begins to move partitions.
async fn begin(member: &ClusterMember, moves: Moves) -> Result<(), Status> {
    if moves.is_empty() {
        return Ok(());
    }
    let moves = moves.into_iter().map(|(id, to)| (id, Some(to)));
    member.reassign(moves.collect()).await.map_err(not_agreed)
}

/// Gives topics three replicas.
pub(super) async fn replicate(
    broker: &Arc<Broker>,
    request: pb::ReplicateTopicsRequest,
) -> Result<Vec<pb::Reassignment>, Status> {
    let member = member(broker).await?;
    let Plan { image, moves, .. } =
        plan(broker, &Operation::ReplicateTopics(request.clone())).await?;
    let topics = plans::topics(&image, &request.topics)?;
    begin(member, moves).await?;
    let chosen: BTreeSet<_> = topics.iter().map(|topic| topic.id).collect();
    let image = broker.metadata.image();
    Ok(under_way(&image, &Reports::new(), |(topic, _)| {
        chosen.contains(&topic)
    }))
}

pub(super) async fn move_partition(
    broker: &Arc<Broker>,
    request: pb::MovePartitionRequest,
) -> Result<(), Status> {
    let member = member(broker).await?;
    let planned = plan(broker, &Operation::MovePartition(request)).await?;
    begin(member, planned.moves).await?;
    let led = member.lead_by_first_replicas(&broker.metadata).await;
    led.map_err(not_agreed)?;
    Ok(())
}

pub(super) async fn rebalance(broker: &Arc<Broker>) -> Result<pb::RebalanceResponse, Status> {
    let member = member(broker).await?;
    let Plan {
        image,
        space,
        moves,
    } = plan(broker, &Operation::Rebalance(pb::RebalanceRequest {})).await?;
    begin(member, moves).await?;
    // A command that is run again waits for the moves of its first run.
    let reassignments = under_way(&broker.metadata.image(), &Reports::new(), |_| true);
    let leader_changes = member.lead_by_first_replicas(&broker.metadata).await;
    let is_excluded = |id: &NodeId| image.open_brokers().all(|(open, _)| open != *id);
    Ok(pb::RebalanceResponse {
        reassignments,
        leader_changes: i32::try_from(leader_changes.map_err(not_agreed)?).unwrap_or(i32::MAX),
        full_nodes: node_numbers(space.full_nodes),
        excluded_nodes: node_numbers(image.brokers.keys().copied().filter(is_excluded)),
    })
}

/// Cancels the move of a partition, or all moves. Returns those that were under way.
pub(super) async fn cancel(
    broker: &Arc<Broker>,
    request: &pb::CancelReassignmentsRequest,
) -> Result<Vec<pb::Reassignment>, Status> {
    let member = member(broker).await?;
    let image = broker.metadata.image();
    let only = match request.topic.as_str() {
        "" => None,
        name => Some((
            plans::find_partition(&image, name, request.partition)?.id,
            request.partition,
        )),
    };
    let moving = under_way(&image, &Reports::new(), |id| {
        only.is_none_or(|only| only == id)
    });
    let reports = report::of_live_nodes(broker, &image).await;
    let (mut cancels, mut refusal) = (Vec::new(), None);
    for moved in &moving {
        let Some(topic) = image.topics.get(&moved.topic) else {
            continue;
        };
        match fewer_replicas::refusal(&image, &reports, (topic, moved.partition), None) {
            Some(why) => refusal = Some(why),
            None => cancels.push(((topic.id, moved.partition), None)),
        }
    }
    let count = cancels.len();
    let cancelled = member.reassign(cancels).await;
    cancelled.map_err(not_agreed)?;
    match refusal {
        Some(why) => Err(invalid(
            "replicas",
            format!("{why}; {count} of {} moves are cancelled", moving.len()),
        )),
        None => Ok(moving),
    }
}

pub(super) async fn check_stop(
    broker: &Arc<Broker>,
    node: NodeId,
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
    let full = reports
        .iter()
        .filter(|(_, report)| report.as_ref().is_ok_and(|report| report.links.lacks_space));
    let impaired = impaired
        .chain(lagging)
        .chain(full.map(|(id, _)| *id))
        .collect();
    let mut obstacles = stop_check::obstacles(&image, &broker.metadata.members(), &impaired, node);
    let wrong_clocks = reports
        .iter()
        .filter(|(_, report)| report.as_ref().is_ok_and(|report| report.clock_is_off));
    let wrong_clocks = wrong_clocks.map(|(id, _)| *id).collect();
    obstacles.extend(stop_check::of_clocks(&image, &wrong_clocks, node));
    let to_proto = |obstacle: stop_check::Obstacle| pb::StopObstacle {
        subject: obstacle.subject,
        message: obstacle.message,
    };
    // Such a node still counts as in sync, and only its report would show its blocked links.
    let silent = image
        .live_brokers()
        .filter(|(id, _)| *id != node && matches!(reports.get(id), Some(Err(NoReport::Silent))));
    let unknown = silent.map(|(id, _)| pb::StopObstacle {
        subject: String::new(),
        message: format!(
            "node {id} counts as alive, but does not respond to node {}; chronosctl cluster health says more",
            broker.node_id
        ),
    });
    Ok(unknown.chain(obstacles.into_iter().map(to_proto)).collect())
}

/// Lets other nodes lead the partitions of a node. Returns the partitions that it still leads.
pub(super) async fn drain(
    broker: &Broker,
    node: NodeId,
    undo: bool,
) -> Result<Vec<String>, Status> {
    let member = member(broker).await?;
    let image = broker.metadata.image();
    check_node(&image, node)?;
    if !undo && !image.live_brokers().any(|(id, _)| id != node) {
        return Err(too_few_nodes("no other node is alive; start one first"));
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

fn led_by(image: &Image, node: NodeId) -> Vec<String> {
    let mut led = Vec::new();
    for topic in image.topics.values() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            if partition.leader == Some(node) {
                led.push(format!("{}-{index}", topic.name));
            }
        }
    }
    led
}

pub(super) async fn remove(
    broker: &Arc<Broker>,
    node: NodeId,
) -> Result<pb::RemoveNodeResponse, Status> {
    let member = member(broker).await?;
    let image = broker.metadata.image();
    plans::check_removable(&image, node)?;
    let state = image.brokers.get(&node);
    let was_drained = state.is_some_and(|b| b.member.as_ref().is_some_and(|m| m.drained));
    // New partitions are placed on other nodes from here on, also those of another node that is removed at the same time.
    let drained = member.set_drained(node, true).await;
    drained.map_err(not_agreed)?;
    let moves = match plan(
        broker,
        &Operation::RemoveNode(pb::RemoveNodeRequest { node_id: node.0 }),
    )
    .await
    {
        Ok(planned) => planned.moves,
        Err(refusal) => {
            if !was_drained {
                let undone = member.set_drained(node, false).await;
                undone.map_err(not_agreed)?;
            }
            return Err(refusal);
        }
    };
    begin(member, moves).await?;
    let image = broker.metadata.image();
    let has_replica = |id| {
        image
            .partition(id)
            .is_some_and(|p| p.replicas.contains(&node))
    };
    let reassignments = under_way(&image, &Reports::new(), has_replica);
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
