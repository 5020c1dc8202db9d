//! Creates and deletes topics, and moves their partitions.

use maud::{Markup, html};
use proto::{admin::v1 as pb, time::timestamp};

use super::plan::{Done, Plan};
use crate::{
    Error, Link, Result, Visit, browse,
    command::Command,
    view::{
        form,
        numbers::{bytes, counted},
        parts::{group_link, topic_link},
        payload::name,
    },
};

pub(super) fn create_form(visit: &Visit) -> Markup {
    html! {
        (form::text(visit, "topic", "Name", ""))
        div.row { (form::text(visit, "partitions", "Partitions", "default")) (form::text(visit, "replicas", "Replicas", "default")) }
    }
}

pub(super) async fn create(visit: &Visit) -> Result<Plan> {
    let (params, mut client) = (&visit.params, visit.api.topics());
    let request = pb::CreateTopicRequest {
        topic: params.required("topic")?,
        partition_count: params.number("partitions")?,
        replication_factor: params.number("replicas")?,
        ..Default::default()
    };
    let checked = client
        .create_topic(pb::CreateTopicRequest {
            validate_only: true,
            ..request.clone()
        })
        .await?;
    let pb::Topic {
        name,
        partition_count,
        replication_factor,
        ..
    } = checked.into_inner().topic.unwrap_or_default();
    let shape = format!(
        "{}, each with {}",
        counted(partition_count, "partition"),
        counted(replication_factor, "replica")
    );
    let summary = html! { p { "This creates the topic " strong { (name) } " with " (shape) "." } };
    let command = Command::new("topic create")
        .argument(&name)
        .option("partitions", partition_count.to_string());
    let command = command.option("replication-factor", replication_factor.to_string());
    Ok(Plan::new(
        summary,
        command,
        "Create the topic",
        async move {
            client.create_topic(request).await?;
            Ok(Done::new("The topic is created.").on(Link::to("topic").with("topic", name)))
        },
    ))
}

/// Returns the most records that a topic can have before a time; `None` if the user may not read the topic.
pub(super) async fn records_before(visit: &Visit, topic: &str, end: Option<i64>) -> Option<i64> {
    let range = pb::ReplayRange {
        end_time: end.map(timestamp),
        ..Default::default()
    };
    let request = pb::EstimateReplayRequest {
        topic: topic.to_owned(),
        range: Some(range),
        ..Default::default()
    };
    let estimate = visit.api.replay().estimate_replay(request).await.ok()?;
    Some(estimate.get_ref().records)
}

pub(super) async fn delete(visit: &Visit) -> Result<Plan> {
    let (name, mut client) = (visit.params.required("topic")?, visit.api.topics());
    let request = pb::DeleteTopicRequest {
        topic: name.clone(),
        topic_id: visit.params.word("topic-id"),
        with_held: true,
        ..Default::default()
    };
    let checked = client
        .delete_topic(pb::DeleteTopicRequest {
            validate_only: true,
            ..request.clone()
        })
        .await?;
    let checked = checked.into_inner();
    let topic = checked.topic.unwrap_or_default();
    let records = records_before(visit, &name, None).await;
    let writers = browse::letter_states(&visit.api, &name).await;
    let lags = pb::ListGroupLagsRequest {
        topics: vec![name.clone()],
        ..Default::default()
    };
    let lags = visit.api.groups().list_group_lags(lags).await;
    let knows_groups =
        writers.is_ok() && lags.as_ref().is_ok_and(|lags| !lags.get_ref().incomplete);
    let writers = writers.unwrap_or_default().group_ids;
    let readers = lags.map_or(0, |lags| lags.get_ref().lags.len());
    let jobs = visit
        .api
        .replay()
        .list_replay_jobs(pb::ListReplayJobsRequest {
            page_size: 1_000,
            ..Default::default()
        })
        .await?
        .into_inner()
        .jobs;
    let jobs = jobs.iter().filter(|job| {
        [&job.topic, &job.target_topic].contains(&&name)
            && matches!(
                job.state(),
                pb::ReplayJobState::Running | pb::ReplayJobState::Paused
            )
    });
    let summary = html! {
        p {
            "This deletes the topic " (topic_link(&name)) " with " (bytes(topic.bytes)) ": "
            @if let Some(records) = records { "up to " strong { (counted(records, "record")) } } @else { "all records" }
            " that consumers can read, and " strong { (counted(topic.held, "held record")) } ". That cannot be undone."
        }
        @for work in &checked.discarded_work { p.notice.warning { "It discards " (work) "." } }
        @if readers > 0 { p { "It is read by " strong { (counted(readers, "group")) } "." } }
        @if !knows_groups { p.notice.warning { "Not all groups are known now, so more of them may use this topic." } }
        @for job in jobs { p.notice.warning { "The replay job " (job.job_id) " needs this topic, and will fail." } }
        @for group in &writers { p.notice.warning { "The dead letters of " (group_link(group)) " go to this topic. They will wait until it exists again." } }
        @if topic.unavailable_partitions > 0 { p.notice.warning { "These numbers lack " (counted(topic.unavailable_partitions, "offline partition")) "." } }
    };
    let plan = Plan::new(
        summary,
        Command::new("topic delete")
            .argument(&name)
            .flag("with-held"),
        "Delete the topic",
        async move {
            client.delete_topic(request).await?;
            Ok(Done::new(format!("The topic {name} is deleted.")).on(Link::to("topics")))
        },
    );
    Ok(plan.destructive(true).pin("topic-id", topic.topic_id))
}

pub(super) fn move_form(visit: &Visit) -> Markup {
    let params = &visit.params;
    html! {
        p { "Partition " (name(&params.word("partition"))) " of " (topic_link(&params.word("topic"))) }
        (form::text(visit, "nodes", "Nodes (the first one leads)", "1,2,3"))
    }
}

pub(super) async fn move_partition(visit: &Visit) -> Result<Plan> {
    let params = &visit.params;
    let (topic, partition, nodes) = (
        params.required("topic")?,
        params.required_number::<i32>("partition")?,
        params.required("nodes")?,
    );
    let ids: Vec<_> = nodes
        .split([',', ' '])
        .filter(|id| !id.is_empty())
        .collect();
    let replicas: Result<Vec<i32>, _> = ids.iter().map(|id| id.parse()).collect();
    let replicas =
        replicas.map_err(|_| Error::invalid("nodes: write ids of nodes, such as 1,2,3"))?;
    let found = visit
        .api
        .topics()
        .get_partition(pb::GetPartitionRequest {
            topic: topic.clone(),
            partition,
        })
        .await?;
    let before = found.into_inner().partition.unwrap_or_default();
    let copies = replicas
        .iter()
        .filter(|node| !before.replicas.contains(node))
        .count();
    let loses_replicas = replicas.len() < before.replicas.len();
    let summary = html! {
        p { "This moves partition " (partition) " of " (topic_link(&topic)) " to the nodes " strong { (ids.join(", ")) } "." }
        @if copies > 0 { p { "It copies " (bytes(before.bytes)) " to " (counted(copies, "node")) "." } }
        @if loses_replicas { p.notice.warning { "The partition will have " (counted(replicas.len(), "replica")) " instead of " (before.replicas.len()) "." } }
    };
    let mut command = Command::new("cluster move")
        .argument(format!("{topic}-{partition}"))
        .option("to", ids.join(","))
        .flag("no-wait");
    if loses_replicas {
        command = command.flag("fewer-replicas");
    }
    let mut client = visit.api.cluster();
    let plan = Plan::new(summary, command, "Move the partition", async move {
        client
            .move_partition(pb::MovePartitionRequest {
                topic,
                partition,
                replicas,
            })
            .await?;
        Ok(Done::new("The move has begun."))
    });
    Ok(plan.destructive(loses_replicas))
}
