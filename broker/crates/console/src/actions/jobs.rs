//! Starts replay jobs and backups, and changes the state of replay jobs and forward jobs.

use maud::{Markup, html};
use proto::{admin::v1 as pb, time::timestamp};

use super::plan::{Done, Plan};
use crate::{
    Error, Link, Result, Visit,
    command::Command,
    link::positions,
    times::utc,
    view::{
        form,
        numbers::{bytes, counted},
        parts::topic_link,
    },
};

pub(super) fn replay_form(visit: &Visit) -> Markup {
    html! {
        div.row { (form::text(visit, "topic", "From topic", "")) (form::text(visit, "into", "Into topic", "")) }
        div.row { (form::time(visit, "from", "From time (empty: the start)")) (form::time(visit, "to", "Before time (empty: the end)")) }
        div.row { (form::text(visit, "key", "Only this key", "")) (form::text(visit, "header", "Only this header", "NAME or NAME=VALUE")) }
        div.row { (form::text(visit, "rate", "Records per second", "no limit")) (form::select(visit, "by-key", "Partition of a copy", &[("", "The same number, if both topics have as many"), ("java", "By key, as Java's clients")])) }
        (form::select(visit, "new-timestamps", "Timestamp of a copy", &[("", "That of its record"), ("yes", "The time of the append")]))
    }
}

/// Returns the offsets of a topic, without those that it has gained since the review.
async fn reviewed_offsets(visit: &Visit, topic: &str) -> Result<Vec<pb::OffsetRange>> {
    let request = pb::EstimateReplayRequest {
        topic: topic.to_owned(),
        ..Default::default()
    };
    let mut offsets = visit
        .api
        .replay()
        .estimate_replay(request)
        .await?
        .into_inner()
        .offsets;
    if visit.params.has("ends") {
        let ends = visit
            .params
            .positions("ends")?
            .into_iter()
            .map(|(_, end)| end);
        // Partitions that are newer than the review have no reviewed records.
        for (range, end) in offsets.iter_mut().zip(ends.chain(std::iter::repeat(0))) {
            range.end_offset = Some(end.max(range.start_offset));
        }
    }
    Ok(offsets)
}

pub(super) async fn replay(visit: &Visit) -> Result<Plan> {
    let Visit { params, times, .. } = visit;
    let (topic, into, mut client) = (
        params.required("topic")?,
        params.required("into")?,
        visit.api.replay(),
    );
    let (from, to, rate) = (
        times.read(params, "from")?,
        times.read(params, "to")?,
        params.number::<i64>("rate")?,
    );
    let offsets = reviewed_offsets(visit, &topic).await?;
    let ends = positions(
        offsets
            .iter()
            .map(|range| (range.partition, range.end_offset())),
    );
    let range = pb::ReplayRange {
        offsets,
        start_time: from.map(timestamp),
        end_time: to.map(timestamp),
        ..Default::default()
    };
    let (sources, targets) = (
        visit.topic(&topic).await?.partition_count,
        visit.topic(&into).await?.partition_count,
    );
    let is_by_key = params.has("by-key") || sources != targets;
    let new_timestamps = params.has("new-timestamps");
    let estimate = pb::EstimateReplayRequest {
        topic: topic.clone(),
        range: Some(range.clone()),
        ..Default::default()
    };
    let estimate = client.estimate_replay(estimate).await?.into_inner();
    let job_id = params
        .required("job")
        .unwrap_or_else(|_| format!("replay-{}", times.format(times.now, "%Y%m%d-%H%M%S%.3f")));
    let summary = html! {
        p {
            "This copies up to " strong { (counted(estimate.records, "record")) } " (" (bytes(estimate.bytes)) ") from "
            (topic_link(&topic)) " into " (topic_link(&into)) ", each once."
        }
        @if let Some(from) = from { p { "It begins at " (times.show_relative(from)) "." } }
        @if let Some(to) = to { p { "It ends before " (times.show_relative(to)) "." } }
        @if visit.replay_filter().is_some() { p { "Of these, it takes only those with the key and the header that you entered." } }
        @if topic == into { p.notice.warning { "Both topics are the same, so its consumers get the records again." } }
        @if to.is_some() { p { "If the records are not in the order of their timestamps, there can be more." } }
        @if is_by_key { p { "Each copy goes to the partition that Java's clients choose for its key." } }
        @else { p { "Each copy goes to the partition with the same number." } }
        p { "The copies " @if new_timestamps { "get new" } @else { "keep their" } " timestamps, and lose the headers that begin with " code { "chronos-" } "." }
    };
    let command = Command::new("replay start")
        .argument(&topic)
        .option("into", &into)
        .option("job", &job_id);
    let command = command
        .options("from", from.map(utc))
        .options("to", to.map(utc));
    let command = command
        .options("key", params.optional("key"))
        .options("header", params.optional("header"));
    let command = command.options("records-per-second", rate.map(|rate| rate.to_string()));
    let command = if new_timestamps {
        command.flag("new-timestamps")
    } else {
        command
    };
    let (command, partitioning) = if is_by_key {
        (command.flag("by-key"), pb::ReplayPartitioning::Key)
    } else {
        (command, pb::ReplayPartitioning::Same)
    };
    let request = pb::CreateReplayJobRequest {
        partitioning: partitioning.into(),
        job_id: job_id.clone(),
        topic,
        range: Some(range),
        filter: visit.replay_filter(),
        target_topic: into,
        new_timestamps,
        records_per_second: rate.unwrap_or(0),
        ..Default::default()
    };
    let plan = Plan::new(summary, command, "Start the replay", async move {
        client.create_replay_job(request).await?;
        Ok(Done::new("The replay has begun.").on(Link::to("jobs")))
    });
    let [from, to] = [from, to].map(|ms| ms.map_or_default(utc));
    Ok(plan
        .pin("job", job_id)
        .pin("ends", ends)
        .pin("from", from)
        .pin("to", to))
}

pub(super) async fn change_replay(visit: &Visit) -> Result<Plan> {
    let (job_id, mut client) = (visit.params.required("job")?, visit.api.replay());
    let job = client
        .get_replay_job(pb::GetReplayJobRequest {
            job_id: job_id.clone(),
        })
        .await?
        .into_inner()
        .job
        .unwrap_or_default();
    let (name, button, state) = match visit.params.word("change").as_str() {
        "pause" => ("replay pause", "Pause the job", "paused"),
        "resume" => ("replay resume", "Resume the job", "resumed"),
        "cancel" => ("replay cancel", "Cancel the job", "cancelled"),
        "delete" => ("replay delete", "Delete the job", "deleted"),
        _ => {
            return Err(Error::invalid(
                "change: allowed values: pause, resume, cancel, delete",
            ));
        }
    };
    let left: i64 = job
        .spans
        .iter()
        .map(|span| span.end_offset - span.next_offset)
        .sum();
    let summary = html! {
        p { "The job " strong { (job_id) } " has copied " (counted(job.records, "record")) " into " (topic_link(&job.target_topic)) ". They stay." }
        p { "It has up to " strong { (counted(left, "record")) } " left." }
    };
    let plan = Plan::new(
        summary,
        Command::new(name).argument(&job_id),
        button,
        async move {
            match state {
                "paused" => client
                    .pause_replay_job(pb::PauseReplayJobRequest { job_id })
                    .await
                    .map(drop),
                "resumed" => client
                    .resume_replay_job(pb::ResumeReplayJobRequest { job_id })
                    .await
                    .map(drop),
                "cancelled" => client
                    .cancel_replay_job(pb::CancelReplayJobRequest { job_id })
                    .await
                    .map(drop),
                _ => client
                    .delete_replay_job(pb::DeleteReplayJobRequest { job_id })
                    .await
                    .map(drop),
            }?;
            Ok(Done::new(format!("The job is {state}.")))
        },
    );
    Ok(plan.destructive(state == "cancelled"))
}

pub(super) async fn change_forward(visit: &Visit) -> Result<Plan> {
    let (job_id, mut client) = (visit.params.required("job")?, visit.api.forward());
    let job = client
        .get_forward_job(pb::GetForwardJobRequest {
            job_id: job_id.clone(),
        })
        .await?
        .into_inner()
        .job
        .unwrap_or_default();
    let pauses = match visit.params.word("change").as_str() {
        "pause" => true,
        "resume" => false,
        _ => return Err(Error::invalid("change: allowed values: pause, resume")),
    };
    let is_pull = job.options.is_some_and(|options| options.pull.is_some());
    let (name, button) = match (is_pull, pauses) {
        (false, true) => ("forward pause", "Pause the job"),
        (false, false) => ("forward resume", "Resume the job"),
        (true, true) => ("pull pause", "Pause the job"),
        (true, false) => ("pull resume", "Resume the job"),
    };
    let summary = html! {
        p { "The job " strong { (job_id) } " has up to " (counted(job.behind, "record")) @if is_pull { " to pull." } @else { " to forward." } }
        @if is_pull { p { "If the job waits for its inbox, as it does by default, no held record of its topic is delivered during a pause. Otherwise held records are delivered, even if the inbox has cancels for them." } }
        @else { p { "During a pause, the node keeps its records up to " code { "forward.retention.ms" } " and " code { "forward.retention.bytes" } "." } }
    };
    Ok(Plan::new(
        summary,
        Command::new(name).argument(&job_id),
        button,
        async move {
            if pauses {
                client
                    .pause_forward_job(pb::PauseForwardJobRequest { job_id })
                    .await?;
            } else {
                client
                    .resume_forward_job(pb::ResumeForwardJobRequest {
                        job_id,
                        ..Default::default()
                    })
                    .await?;
            }
            Ok(Done::new(if pauses {
                "The job is paused."
            } else {
                "The job is resumed."
            }))
        },
    ))
}

pub(super) async fn back_up(visit: &Visit) -> Result<Plan> {
    let mut client = visit.api.maintenance();
    let backup = client
        .get_backup(pb::GetBackupRequest {})
        .await?
        .into_inner()
        .backup
        .unwrap_or_default();
    let summary = html! { p { "This copies all that is acked to " code { (backup.url) } ", and waits for a complete restore point." } };
    Ok(Plan::new(
        summary,
        Command::new("backup now"),
        "Back up now",
        async move {
            client
                .create_backup_point(pb::CreateBackupPointRequest::default())
                .await?;
            Ok(Done::new("The backup has a new point."))
        },
    ))
}
