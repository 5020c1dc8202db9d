//! `chronosctl cluster can-stop|drain`.

use std::process::ExitCode;

use admin_client::grpc;
use output::{Format, SHOWN_MAX, first_of};
use proto::admin::v1 as pb;
use serde::Serialize;

use super::{client::Client, leaders};

#[derive(Serialize)]
struct StopRow {
    node: i32,
    can_stop: bool,
    reasons: Vec<ReasonRow>,
}

#[derive(Serialize)]
struct ReasonRow {
    subject: String,
    message: String,
}

#[derive(Serialize)]
struct DrainRow {
    node: i32,
    drained: bool,
    still_leads: Vec<String>,
    without_leader: Vec<String>,
}

fn code(is_well: bool) -> ExitCode {
    if is_well {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Prints the partitions that cannot recognize all duplicates while this node does not lead them.
fn warn_of_lacking_ids(partitions: &[pb::PartitionLeader], node: i32) {
    let affected = partitions.iter().filter(|partition| {
        let is_replaced = leaders::leader_lacks_ids(partition)
            && partition.replicas.contains(&node)
            && !partition.replicas_lacking_message_ids.contains(&node);
        is_replaced || leaders::is_last_with_ids(partition, node)
    });
    let names: Vec<String> = affected.map(leaders::name).collect();
    if !names.is_empty() {
        output::text(&format!(
            "other replicas lack message ids of removed records, and cannot recognize their duplicates, in: {}",
            first_of(&names)
        ));
    }
}

/// Says which of its partitions a node does not lead after `drain --undo`.
async fn after_undo(client: &mut Client, partitions: &[pb::PartitionLeader], node: i32) -> String {
    let found = client
        .get_node(pb::GetNodeRequest {
            node_id: Some(node),
        })
        .await;
    let found = found.ok().and_then(|response| response.into_inner().node);
    if found.is_some_and(|node| node.status() != pb::NodeStatus::Alive) {
        return format!("node {node} is not drained any more, but leads nothing until it is alive");
    }
    let own = partitions
        .iter()
        .filter(|partition| partition.replicas.first() == Some(&node));
    let not_led = own.filter_map(|partition| {
        let why = leaders::why_first_does_not_lead(partition)?;
        Some(format!("{} (it {why})", leaders::name(partition)))
    });
    let not_led: Vec<String> = not_led.collect();
    if not_led.is_empty() {
        format!("node {node} leads its partitions again")
    } else {
        format!(
            "node {node} is not drained any more, but does not lead {}",
            first_of(&not_led)
        )
    }
}

/// Says whether everything works while a node is stopped.
pub(super) async fn check(
    client: &mut Client,
    format: Format,
    node: i32,
) -> anyhow::Result<ExitCode> {
    let request = pb::CheckStopRequest { node_id: node };
    let response = client.check_stop(request).await.map_err(grpc::to_error)?;
    let reasons = response.into_inner().obstacles.into_iter();
    let reasons = reasons.map(|obstacle| ReasonRow {
        subject: obstacle.subject,
        message: obstacle.message,
    });
    let reasons: Vec<ReasonRow> = reasons.collect();
    let can_stop = reasons.is_empty();
    if !format.is_for_people() {
        let row = StopRow {
            node,
            can_stop,
            reasons,
        };
        output::rows(format, &[row])?;
        return Ok(code(can_stop));
    }
    if can_stop {
        output::text(&format!("node {node} can be stopped"));
        warn_of_lacking_ids(&leaders::for_note(client, "").await, node);
        return Ok(code(true));
    }
    output::text(&format!("node {node} must not be stopped:"));
    for reason in reasons.iter().take(SHOWN_MAX) {
        let subject = match reason.subject.as_str() {
            "" => String::new(),
            subject => format!("{subject}: "),
        };
        output::text(&format!("  {subject}{}", reason.message));
    }
    let more = reasons.len().saturating_sub(SHOWN_MAX);
    if more > 0 {
        output::text(&format!("  and {more} more partitions"));
    }
    Ok(code(false))
}

/// Lets other nodes lead the partitions of a node, or lets it lead them again.
pub(super) async fn drain(
    client: &mut Client,
    format: Format,
    node: i32,
    undo: bool,
) -> anyhow::Result<ExitCode> {
    let request = pb::DrainNodeRequest {
        node_id: node,
        undo,
    };
    let response = client.drain_node(request).await.map_err(grpc::to_error)?;
    let still_leads = response.into_inner().still_led;
    let partitions = leaders::for_note(client, "").await;
    let offline = partitions
        .iter()
        .filter(|partition| !undo && partition.leader < 0 && partition.replicas.contains(&node));
    let without_leader: Vec<String> = offline.map(leaders::name).collect();
    let is_done = still_leads.is_empty() && without_leader.is_empty();
    if !format.is_for_people() {
        let row = DrainRow {
            node,
            drained: !undo,
            still_leads,
            without_leader,
        };
        output::rows(format, &[row])?;
        return Ok(code(is_done));
    }
    let text = if undo {
        after_undo(client, &partitions, node).await
    } else if is_done {
        format!("other nodes lead the partitions of node {node} until it starts again")
    } else if still_leads.is_empty() {
        format!(
            "node {node} leads nothing, and no other node can lead {}",
            first_of(&without_leader)
        )
    } else {
        format!(
            "node {node} is drained, but still leads {} partitions, because no other node can (lost, drained, slow, not in sync or without the message ids): {}",
            still_leads.len(),
            first_of(&still_leads)
        )
    };
    output::text(&text);
    if !undo {
        warn_of_lacking_ids(&partitions, node);
    }
    Ok(code(is_done))
}
