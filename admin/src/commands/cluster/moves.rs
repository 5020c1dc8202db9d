//! `chronosctl cluster moves|cancel-move`, and the plan that other commands show before they move replicas.

use admin_client::{grpc, wire::TopicPartition};
use anyhow::ensure;
use output::{Format, SHOWN_MAX, size};
use proto::admin::v1::{self as pb, plan_moves_request::Operation};
use serde::Serialize;

use super::client::Client;
use crate::commands::unknown;

#[derive(Serialize)]
struct MovingRow {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
    bytes_to_copy: i64,
    waits_for: Option<String>,
}

/// Joins the ids of nodes.
pub(super) fn ids(nodes: &[i32]) -> String {
    let ids: Vec<String> = nodes.iter().map(i32::to_string).collect();
    ids.join(",")
}

/// Returns why a copy of a partition makes no progress.
fn waits_for(moved: &pb::Reassignment) -> Option<&str> {
    let mut reasons = moved.copies.iter().map(|copy| copy.waits_for.as_str());
    reasons.find(|why| !why.is_empty())
}

fn describe(moved: &pb::Reassignment) -> String {
    let (from, to) = (ids(&moved.previous_replicas), ids(&moved.replicas));
    let copy = (moved.bytes_to_copy > 0)
        .then(|| format!(", {} to copy", size::bytes(moved.bytes_to_copy)));
    let waits = waits_for(moved).map(|why| format!("; waits: {why}"));
    let more = copy.unwrap_or_default() + &waits.unwrap_or_default();
    format!(
        "{}-{}: from {from} to {to}{more}",
        moved.topic, moved.partition
    )
}

/// Prints moves. People get at most `shown_max` lines, and the sum.
pub(super) fn print(
    format: Format,
    moves: &[pb::Reassignment],
    shown_max: usize,
) -> anyhow::Result<()> {
    if !format.is_for_people() {
        let rows = moves.iter().map(|moved| MovingRow {
            topic: moved.topic.clone(),
            partition: moved.partition,
            from: moved.previous_replicas.clone(),
            to: moved.replicas.clone(),
            bytes_to_copy: moved.bytes_to_copy,
            waits_for: waits_for(moved).map(Into::into),
        });
        return output::rows(format, &rows.collect::<Vec<_>>());
    }
    for moved in moves.iter().take(shown_max) {
        output::text(&describe(moved));
    }
    if moves.len() > 1 {
        let bytes = size::bytes(moves.iter().map(|moved| moved.bytes_to_copy).sum::<i64>());
        output::text(&format!(
            "in all: {} partitions, {bytes} to copy",
            moves.len()
        ));
    }
    Ok(())
}

/// Returns the moves that an operation would begin.
pub(super) async fn plan(
    client: &mut Client,
    operation: Operation,
) -> anyhow::Result<pb::PlanMovesResponse> {
    let request = pb::PlanMovesRequest {
        operation: Some(operation),
    };
    let response = unknown::until_led(async || client.plan_moves(request.clone()).await).await;
    Ok(response.map_err(grpc::to_error)?.into_inner())
}

/// Tells people what is about to be moved.
pub(super) fn announce(format: Format, plan: &pb::PlanMovesResponse) -> anyhow::Result<()> {
    if format.is_for_people() {
        print(format, &plan.reassignments, SHOWN_MAX)?;
    }
    Ok(())
}

/// Prints the whole plan of an operation.
pub(super) async fn dry_run(
    client: &mut Client,
    format: Format,
    operation: Operation,
) -> anyhow::Result<()> {
    let plan = plan(client, operation).await?;
    print(format, &plan.reassignments, usize::MAX)?;
    if plan.reassignments.is_empty() {
        output::note(format, "no replica would move");
    }
    let shrinks = |moved: &pb::Reassignment| moved.replicas.len() < moved.previous_replicas.len();
    if plan.reassignments.iter().any(shrinks) {
        output::note(
            format,
            "this lowers the number of replicas, which needs --fewer-replicas",
        );
    }
    output::note(format, "nothing was changed, because this is a dry run");
    check_space(&plan.full_nodes)
}

/// Fails if a rebalance has left out moves for lack of space.
pub(super) fn check_space(full_nodes: &[i32]) -> anyhow::Result<()> {
    ensure!(
        full_nodes.is_empty(),
        "some replicas stay where they are, because these nodes have no space for them: {}; free space, and run the command again",
        ids(full_nodes)
    );
    Ok(())
}

/// Lists the moves under way.
pub(super) async fn list(client: &mut Client, format: Format) -> anyhow::Result<()> {
    let response = client
        .list_reassignments(pb::ListReassignmentsRequest {})
        .await;
    let pb::ListReassignmentsResponse {
        reassignments,
        total,
    } = response.map_err(grpc::to_error)?.into_inner();
    print(format, &reassignments, usize::MAX)?;
    if total == 0 {
        output::note(format, "no replica is moving");
    } else if usize::try_from(total).is_ok_and(|total| total > reassignments.len()) {
        output::warn(&format!(
            "these are the first {} of {total} moves",
            reassignments.len()
        ));
    }
    Ok(())
}

/// Cancels the move of a partition, or all moves.
pub(super) async fn cancel(
    client: &mut Client,
    format: Format,
    partition: Option<TopicPartition>,
) -> anyhow::Result<()> {
    let request =
        partition.map(
            |TopicPartition { topic, partition }| pb::CancelReassignmentsRequest {
                topic,
                partition,
            },
        );
    let response = client
        .cancel_reassignments(request.unwrap_or_default())
        .await;
    let cancelled = response.map_err(grpc::to_error)?.into_inner().reassignments;
    if !format.is_for_people() {
        return print(format, &cancelled, usize::MAX);
    }
    if cancelled.is_empty() {
        output::text("there is no move to cancel");
    }
    for moved in &cancelled {
        let nodes = ids(&moved.previous_replicas);
        output::text(&format!(
            "{}-{} returns to {nodes}, as soon as enough of them are in sync",
            moved.topic, moved.partition
        ));
    }
    Ok(())
}
