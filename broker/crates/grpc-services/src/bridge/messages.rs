//! Converts jobs, their options and the reports of their workers to and from messages.

use std::collections::BTreeMap;

use common::units::TopicId;
use jobs::bridge::{JobStatus, PartitionReport, Report, Worker};
use metadata::{JobAction, JobRequest, JobSummary, RequestOutcome};
use proto::admin::v1 as pb;
use settings::{ForwardOptions, PullOptions};
use tonic::Status;

use crate::{conversions, errors::invalid};

pub(super) fn read_pull(options: pb::PullOptions) -> PullOptions {
    PullOptions {
        drops_overdue: (options.overdue() != pb::OverdueAction::Unspecified)
            .then(|| options.overdue() == pb::OverdueAction::Drop),
        inbox: options.inbox,
        topic: options.topic,
        back: options.back,
        start: options.start,
        waits_for_inbox: options.wait_for_inbox,
        stores_tombstones: options.store_tombstones,
        has_scheduler_headers: options.scheduler_headers,
        after_ms: Some(options.after_ms).filter(|ms| *ms != 0),
        key_is_schedule_key: options.key_is_schedule_key,
    }
}

fn pull_to_proto(options: PullOptions) -> pb::PullOptions {
    let overdue = match options.drops_overdue {
        None => pb::OverdueAction::Unspecified,
        Some(false) => pb::OverdueAction::Deliver,
        Some(true) => pb::OverdueAction::Drop,
    };
    pb::PullOptions {
        inbox: options.inbox,
        topic: options.topic,
        back: options.back,
        start: options.start,
        overdue: overdue.into(),
        wait_for_inbox: options.waits_for_inbox,
        store_tombstones: options.stores_tombstones,
        scheduler_headers: options.has_scheduler_headers,
        after_ms: options.after_ms.unwrap_or(0),
        key_is_schedule_key: options.key_is_schedule_key,
    }
}

pub(super) fn report(request: pb::ReportForwardProgressRequest) -> Result<Report, Status> {
    let worker = request.worker.unwrap_or_default();
    if worker.worker_id.is_empty() {
        return Err(invalid("worker.worker_id", "this field is required"));
    }
    let started_ms = match &worker.start_time {
        Some(time) => conversions::to_wall_ms("worker.start_time", time)?,
        None => 0,
    };
    let created = request.job_create_time.as_ref();
    let created = created.ok_or_else(|| invalid("job_create_time", "this field is required"))?;
    let partitions = request.partitions.into_iter().map(|partition| {
        let topic: Result<TopicId, _> = partition.topic_id.parse();
        Ok(PartitionReport {
            topic: topic.map_err(|_| invalid("partitions.topic_id", "is not a UUID"))?,
            partition: partition.partition,
            next: partition.next_offset,
            leader_epoch: partition.leader_epoch,
            problem: partition.problem,
        })
    });
    Ok(Report {
        worker: Worker {
            id: worker.worker_id,
            host: worker.host,
            process_id: worker.process_id,
            started_ms,
        },
        job_created_ms: conversions::to_wall_ms("job_create_time", created)?,
        problem: request.problem,
        pull: request.pull,
        summary: request.summary.map(read_summary),
        records: u64::try_from(request.records).unwrap_or(0),
        earlier_records: request
            .earlier_records
            .and_then(|records| u64::try_from(records).ok()),
        partitions: partitions.collect::<Result<_, Status>>()?,
    })
}

pub(super) fn read_options(options: pb::ForwardJobOptions) -> ForwardOptions {
    ForwardOptions {
        topics: options.topics,
        bootstrap_servers: options.bootstrap_servers,
        topic_prefix: options.topic_prefix,
        all_records: options.all_records,
        dead_letter_topic: options.dead_letter_topic,
        client_settings: options.client_settings,
        pull: options.pull.map(read_pull),
        at_least_once: options.at_least_once,
        external_worker: options.external_worker,
    }
}

fn options_to_proto(options: &ForwardOptions) -> pb::ForwardJobOptions {
    let options = options.without_secrets();
    pb::ForwardJobOptions {
        topics: options.topics,
        bootstrap_servers: options.bootstrap_servers,
        topic_prefix: options.topic_prefix,
        all_records: options.all_records,
        dead_letter_topic: options.dead_letter_topic,
        client_settings: BTreeMap::from_iter(options.client_settings),
        pull: options.pull.map(pull_to_proto),
        at_least_once: options.at_least_once,
        external_worker: options.external_worker,
    }
}

pub(super) fn to_proto(status: &JobStatus, header_aliases: Vec<String>) -> pb::ForwardJob {
    let job = &status.job;
    let state = if job.is_paused {
        pb::ForwardJobState::Paused
    } else {
        pb::ForwardJobState::Running
    };
    let worker = status.worker.as_ref().map(|worker| pb::ForwardWorker {
        worker_id: worker.id.clone(),
        host: worker.host.clone(),
        process_id: worker.process_id,
        start_time: Some(conversions::timestamp(worker.started_ms)),
    });
    let partitions = status.partitions.iter();
    let partitions = partitions.map(|partition| pb::ForwardPartition {
        topic: partition.topic.clone(),
        topic_id: partition.key.topic.to_string(),
        partition: partition.key.index,
        next_offset: partition.next.map(|next| next.0),
        leader_epoch: partition.leader_epoch,
        end_offset: partition.end.0,
        leader_id: partition.is_counted.then_some(status.node.0),
        problem: partition.problem.clone(),
    });
    let lag = status.lag.map(|lag| {
        let ms = i64::try_from(lag.as_millis()).unwrap_or(i64::MAX);
        conversions::duration(ms)
    });
    pb::ForwardJob {
        job_id: job.id.clone(),
        options: Some(options_to_proto(&job.options)),
        state: state.into(),
        problem: status.problem.clone(),
        in_settings: job.in_settings,
        create_time: Some(conversions::timestamp(job.created_ms)),
        node_id: status.node.0,
        worker,
        records: conversions::to_i64(status.records),
        behind: status.behind,
        pull: status.pull.clone(),
        deliveries_wait: status.deliveries_wait,
        summary: status.summary.clone().map(summary_to_proto),
        request: status.request.map(request_to_proto),
        retained_bytes: conversions::to_i64(status.retained_bytes),
        partitions: partitions.collect(),
        lag,
        header_aliases,
    }
}

fn read_summary(summary: pb::JobSummary) -> JobSummary {
    JobSummary {
        dead_letters: summary.dead_letters,
        open_dead_letters: summary.open_dead_letters,
        outcome: summary.outcome.map(|outcome| RequestOutcome {
            request_id: outcome.request_id,
            has_failed: outcome.failed,
            message: outcome.message,
        }),
        worker_state: summary.worker_state,
    }
}

fn summary_to_proto(summary: JobSummary) -> pb::JobSummary {
    pb::JobSummary {
        dead_letters: summary.dead_letters,
        open_dead_letters: summary.open_dead_letters,
        outcome: summary.outcome.map(|outcome| pb::RequestOutcome {
            request_id: outcome.request_id,
            failed: outcome.has_failed,
            message: outcome.message,
        }),
        worker_state: summary.worker_state,
    }
}

fn request_to_proto(request: JobRequest) -> pb::JobRequest {
    let (action, time) = match request.action {
        JobAction::Seek(time) => (pb::JobAction::Seek, time),
        JobAction::Redrive => (pb::JobAction::Redrive, 0),
        JobAction::Discard => (pb::JobAction::Discard, 0),
    };
    pb::JobRequest {
        request_id: request.id,
        action: action.into(),
        time,
    }
}
