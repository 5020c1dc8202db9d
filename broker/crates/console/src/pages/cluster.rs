//! The nodes, the moves of replicas, and the replicas of each partition.

use maud::{Markup, html};
use output::time::spoken;
use proto::{admin::v1 as pb, time::duration_ms};

use crate::{
    Link, Page, Result, Section, Visit,
    view::{
        form,
        numbers::{bytes, count, counted, per_second},
        parts::{self, Tone, badge, card, sentence, table, tile, topic_link},
        payload::name,
        sorted::{self, Order},
    },
    visit::{PAGE_SIZE, ROWS},
};

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let cluster = visit
        .api
        .cluster()
        .get_cluster(pb::GetClusterRequest {})
        .await?
        .into_inner();
    let (nodes, moves, replicas) = futures::join!(
        nodes(visit),
        moves(visit),
        replicas(visit, cluster.node_count)
    );
    let controller = match cluster.controller {
        ..0 => "none is the controller".to_owned(),
        id => format!("node {id} is the controller"),
    };
    let none = html! {};
    let body = html! {
        dl.tiles #figures data-live {
            (tile("Nodes", count(cluster.node_count), controller))
            (tile("Partitions", count(cluster.partition_count), format!("in {}", counted(cluster.topic_count, "topic"))))
            (tile("Level", count(cluster.level), format!("cluster {}", cluster.cluster_id)))
        }
        (card("nodes", "Nodes", &none, nodes.map(|nodes| node_table(visit, &nodes))))
        (card("moves", "Moves", &none, moves))
        (form::filters(visit, &[], &form::text(visit, "topic", "Topic", "all topics")))
        (card("replicas", "Replicas", &none, replicas))
    };
    Ok(Page::new(Section::Cluster, "Cluster", body).live(true))
}

pub(super) async fn nodes(visit: &Visit) -> Result<Vec<pb::Node>> {
    let response = visit
        .api
        .cluster()
        .list_nodes(pb::ListNodesRequest {})
        .await?;
    Ok(response.into_inner().nodes)
}

pub(super) fn node_table(visit: &Visit, nodes: &[pb::Node]) -> Markup {
    let (order, mut nodes): (_, Vec<_>) = (Order::new(visit, "Node"), nodes.iter().collect());
    order.sort(&mut nodes, |node, column| {
        let state = node.state.clone().unwrap_or_default();
        match column {
            "State" => sorted::number(node.status),
            "Leads" => sorted::number(node.leader_count),
            "Replicas" => sorted::number(node.replica_count),
            "Produced" => sorted::fraction(state.rates.unwrap_or_default().produced_records),
            "Logs" => sorted::number(state.log_bytes),
            "Free disk" => sorted::number(state.disk_free_bytes),
            "Memory" => sorted::number(state.resident_bytes),
            "Uptime" => sorted::number(state.uptime.unwrap_or_default().seconds),
            "Version" => sorted::text(&state.version),
            _ => sorted::number(node.node_id),
        }
    });
    let rows = html! {
        @for node in nodes { tr {
            td.nowrap { strong { (node.node_id) } " " span.muted { (name(&node.host)) ":" (node.port) " " (name(&node.rack)) } }
            td.nowrap {
                @match node.status() {
                    pb::NodeStatus::Alive => (badge(Tone::Good, "alive")),
                    pb::NodeStatus::Waits => (badge(Tone::Warning, "waits")),
                    _ => (badge(Tone::Bad, "lost")),
                }
                @if node.controller { " " (badge(Tone::Plain, "controller")) }
                @if node.drained { " " (badge(Tone::Warning, "drained")) }
            }
            td.number { (count(node.leader_count)) }
            td.number {
                @if node.out_of_sync_count > 0 { (badge(Tone::Warning, &format!("{} behind", count(node.out_of_sync_count)))) " " }
                (count(node.replica_count))
            }
            @if let Some(state) = &node.state {
                td.number { (state.rates.map_or("–".into(), |rates| per_second(rates.produced_records))) }
                td.number { (bytes(state.log_bytes)) }
                td.number { (bytes(state.disk_free_bytes)) }
                td.number { (bytes(state.resident_bytes)) }
                td.number { (spoken(state.uptime.as_ref().map_or(0, duration_ms))) }
                td { (name(&state.version)) }
            } @else {
                td.muted colspan="6" { "The node does not report its state." }
            }
        } }
    };
    let columns = [
        "Node",
        "State",
        "#Leads",
        "#Replicas",
        "#Produced",
        "#Logs",
        "#Free disk",
        "#Memory",
        "#Uptime",
        "Version",
    ];
    order.table("Table of nodes", &columns, &rows)
}

async fn moves(visit: &Visit) -> Result<Markup> {
    let moves = visit
        .api
        .cluster()
        .list_reassignments(pb::ListReassignmentsRequest {})
        .await?
        .into_inner();
    if moves.reassignments.is_empty() {
        let next = html! { code { "chronosctl cluster rebalance" } " spreads replicas evenly over the nodes." };
        return Ok(parts::empty("No replica is moving.", &next));
    }
    let rows = html! {
        @for moving in moves.reassignments.iter().take(ROWS) { tr {
            td { (topic_link(&moving.topic)) }
            td.number { (moving.partition) }
            td { (node_ids(&moving.replicas)) }
            td.wrap { @for copy in &moving.copies { div {
                "Node " (copy.node_id)
                @if let Some(behind) = copy.records_behind { " lacks " (counted(behind, "record")) } @else { " begins" }
                @if !copy.waits_for.is_empty() { ": " (sentence(&copy.waits_for)) }
            } } }
        } }
    };
    Ok(html! {
        (table("Table of moves", &["Topic", "#Partition", "To nodes", "Progress"], &rows))
        p.padded.muted { (counted(moves.total, "partition")) " in all" }
    })
}

async fn replicas(visit: &Visit, node_count: i32) -> Result<Markup> {
    let request = pb::ListPartitionLeadersRequest {
        topic: visit.params.word("topic"),
        page_size: PAGE_SIZE,
        page_token: visit.params.word("page"),
    };
    let page = visit
        .api
        .cluster()
        .list_partition_leaders(request)
        .await?
        .into_inner();
    if page.leaders.is_empty() {
        return Ok(parts::empty(
            "There are no partitions.",
            &html! { a href=(Link::to("topics")) { "Create a topic" } "." },
        ));
    }
    let move_link = |partition: &pb::PartitionLeader| {
        let link = Link::to("move-partition").with("topic", &partition.topic);
        link.with_number("partition", partition.partition)
            .with("nodes", node_ids(&partition.replicas))
    };
    let rows = html! {
        @for partition in &page.leaders { tr {
            td { (topic_link(&partition.topic)) }
            td.number { (partition.partition) }
            td { (replica_badges(partition.leader, &partition.replicas, &partition.in_sync_replicas)) }
            td.number { @if node_count > 1 { (parts::action(visit, "small", "Move", move_link(partition))) } }
        } }
    };
    Ok(html! {
        (table("Table of replicas", &["Topic", "#Partition", "Nodes", "#Actions"], &rows))
        (parts::pager(visit, &page.next_page_token, "Next page"))
    })
}

fn node_ids(nodes: &[i32]) -> String {
    nodes
        .iter()
        .map(i32::to_string)
        .collect::<Vec<_>>()
        .join(",")
}

pub(super) fn replica_badges(leader: i32, replicas: &[i32], in_sync: &[i32]) -> Markup {
    html! {
        span.nowrap {
            @for node in replicas {
                @if *node == leader { (badge(Tone::Good, &format!("leader {node}"))) }
                @else if in_sync.contains(node) { (badge(Tone::Plain, &node.to_string())) }
                @else { (badge(Tone::Warning, &format!("{node} behind"))) }
                " "
            }
            @if leader < 0 { (badge(Tone::Bad, "no leader")) }
        }
    }
}
