//! The replay jobs of `ReplayService`: checks requests, and converts jobs to messages. [`jobs::replay::job`] runs the jobs.

use std::{pin::Pin, sync::Arc, time::Duration};

use common::units::TopicId;
use data_plane::{Broker, api::in_flight::Accepted, auth::Caller};
use futures::Stream;
use jobs::replay::job::{self, JobError};
use metadata::{JobDeliver, JobSpan, JobSpec, JobState, ReplayJob};
use prost::Message;
use proto::admin::v1 as pb;
use security::acl::{Operation, Resource};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::{
    range::{spans, wanted},
    status::replay_status,
};
use crate::{
    conversions,
    errors::{self, invalid, status, topic_not_found},
    lookup,
    pages::{self, PAGE_BYTES_MAX},
};

const ID_MAX: usize = 100;
/// The most jobs of a user, so that one user cannot take all jobs of the cluster.
pub const JOBS_PER_USER_MAX: usize = 250;
/// The most headers that a job sets, and the most that it removes.
pub const HEADERS_MAX: usize = 100;
/// The most bytes of a job's filter and headers together. Each node keeps them in its metadata until the job is deleted.
pub const FILTER_AND_HEADERS_BYTES_MAX: usize = 16 << 10;
/// The longest time between two responses about a watched job, even if it made no progress.
const REPORT_EVERY: Duration = Duration::from_secs(1);
const SPEED_MAX: f64 = 1_000_000.0;

/// Creates a job. If several nodes lead the source partitions, they have already found the offsets to read.
pub(crate) async fn create(
    broker: &Broker,
    caller: &Caller,
    request: pb::CreateReplayJobRequest,
    found: Option<Vec<JobSpan>>,
) -> Result<pb::ReplayJob, Status> {
    let id = &request.job_id;
    if !(1..=ID_MAX).contains(&id.len()) || !id.chars().all(common::is_name_char) {
        let why = format!("must have 1 to {ID_MAX} characters of a-z, A-Z, 0-9, '.', '_' and '-'");
        return Err(invalid("job_id", why));
    }
    let target_id = target(broker, &request.target_topic)?;
    let sources = match found {
        Some(_) => Vec::new(),
        None => lookup::partitions_with_ends(broker, &request.topic, &request.partitions)?,
    };
    let mut spec = spec(broker, &request, target_id)?;
    if let Some(job) = find(broker, &request).await? {
        return Ok(job);
    }
    let (user, _accepted) = check_share(broker, caller, id)?;
    spec.spans = if let Some(spans) = found {
        spans
    } else {
        let (range, spec) = (request.range.clone(), spec.clone());
        let find = move || {
            let spans = spans(range.as_ref(), &sources)?;
            let sources = sources.into_iter().zip(spans).collect();
            job::spans(sources, &spec).map_err(|error| replay_status(&error))
        };
        crate::run_blocking(find).await??
    };
    let jobs = &broker.replay_jobs;
    let made = jobs.create(id, user, spec, &request.encode_to_vec()).await;
    made.map(|job| to_proto(&job))
        .map_err(|error| job_status(&error))
}

/// Fails if a user has too many jobs, and may not alter the cluster. Returns the user; nothing for a client without a login.
fn check_share(
    broker: &Broker,
    caller: &Caller,
    id: &str,
) -> Result<(String, Option<Accepted<String>>), Status> {
    let user = &caller.session().principal;
    if caller.session().user() == security::ANONYMOUS {
        return Ok((String::new(), None));
    }
    let accepted = broker.new_replay_jobs.accept(id, user.clone(), |mut users| {
        let image = broker.metadata.image();
        users.retain(|id, _| !image.replay_jobs.contains_key(id));
        let users = users.values().chain(image.replay_jobs.values().map(|job| &job.user));
        if users.filter(|of| *of == user).count() <= JOBS_PER_USER_MAX || caller.may(Operation::Alter, Resource::CLUSTER) {
            return Ok(());
        }
        let why = format!(
            "{user} has {JOBS_PER_USER_MAX} replay jobs, which is the limit for a user; delete some that have ended"
        );
        Err(status(Code::ResourceExhausted, "TOO_MANY_JOBS", why))
    })?;
    Ok((user.clone(), Some(accepted)))
}

/// Returns the job that the same request has created. Fails if another request has created a job with this id.
pub(crate) async fn find(
    broker: &Broker,
    request: &pb::CreateReplayJobRequest,
) -> Result<Option<pb::ReplayJob>, Status> {
    let jobs = &broker.replay_jobs;
    let found = jobs.find(&request.job_id, &request.encode_to_vec()).await;
    found
        .map(|job| job.as_ref().map(to_proto))
        .map_err(|error| job_status(&error))
}

/// Returns the id of the target topic. Fails if clients may not write to it.
fn target(broker: &Broker, name: &str) -> Result<TopicId, Status> {
    let image = broker.metadata.image();
    let Some(topic) = image.topics.get(name) else {
        let why = format!("there is no topic '{name}' to write to; create it first");
        return Err(topic_not_found(why));
    };
    if topic.internal {
        return Err(invalid(
            "target_topic",
            "the topic is internal: only the node writes to it",
        ));
    }
    Ok(topic.id)
}

fn spec(
    broker: &Broker,
    request: &pb::CreateReplayJobRequest,
    target_id: TopicId,
) -> Result<JobSpec, Status> {
    let image = broker.metadata.image();
    let source = image.topics.get(&request.topic);
    let source = source.ok_or_else(|| job_status(&JobError::Gone("source")))?;
    let wanted = wanted(request.range.as_ref(), request.filter.as_ref())?;
    let partitioning = pb::ReplayPartitioning::try_from(request.partitioning);
    let partitioning = partitioning
        .map_err(|_| invalid("partitioning", "is not a value of ReplayPartitioning"))?;
    let by_key = match partitioning {
        pb::ReplayPartitioning::Unspecified => (image.topic_by_id(target_id))
            .is_some_and(|target| target.partitions.len() != source.partitions.len()),
        pb::ReplayPartitioning::Same => false,
        pb::ReplayPartitioning::Key => true,
    };
    let rate = |field: &str, limit: i64| {
        u64::try_from(limit).map_err(|_| invalid(field, "must not be negative"))
    };
    if request.set_headers.len().max(request.remove_headers.len()) > HEADERS_MAX {
        let why = format!("must have at most {HEADERS_MAX} headers");
        return Err(invalid("set_headers", why));
    }
    let deliver = match &request.delivery {
        None => None,
        Some(delivery) => {
            let at = delivery.start_time.as_ref();
            let at = at.ok_or_else(|| invalid("delivery.start_time", "this field is required"))?;
            let why = "this field is required with delivery: delivery times are counted from it";
            Some(JobDeliver {
                at_ms: conversions::to_wall_ms("delivery.start_time", at)?,
                first_ms: wanted
                    .start_ms
                    .ok_or_else(|| invalid("range.start_time", why))?,
                speed_milli: match milli("delivery.speed", delivery.speed)? {
                    0 => 1_000,
                    speed => speed,
                },
            })
        }
    };
    let headers = request.set_headers.iter();
    let spec = JobSpec {
        source: request.topic.clone(),
        source_id: source.id,
        target: request.target_topic.clone(),
        target_id,
        spans: Vec::new(),
        start_ms: wanted.start_ms,
        end_ms: wanted.end_ms,
        key: wanted.key,
        header: wanted.header,
        message_id: wanted.message_id,
        by_key,
        keeps_chronos_headers: request.keep_chronos_headers,
        removed_headers: request.remove_headers.clone(),
        set_headers: headers
            .map(|header| {
                let value = header.value.as_ref().map(|value| value.to_vec());
                (header.key.clone(), value)
            })
            .collect(),
        new_timestamps: request.new_timestamps,
        records_per_second: rate("records_per_second", request.records_per_second)?,
        bytes_per_second: rate("bytes_per_second", request.bytes_per_second)?,
        speed_milli: milli("speed", request.speed)?,
        deliver,
    };
    check_size(&spec)?;
    Ok(spec)
}

/// Fails if the filter and the headers of a job are too large. The error names the largest of them.
fn check_size(spec: &JobSpec) -> Result<(), Status> {
    let header =
        |(name, value): &(String, Option<Vec<u8>>)| name.len() + value.as_ref().map_or(0, Vec::len);
    let filter = spec.key.as_ref().map_or(0, Vec::len)
        + spec.header.as_ref().map_or(0, header)
        + spec.message_id.as_ref().map_or(0, String::len);
    let set: usize = spec.set_headers.iter().map(header).sum();
    let removed: usize = spec.removed_headers.iter().map(String::len).sum();
    let bytes = filter + set + removed;
    if bytes <= FILTER_AND_HEADERS_BYTES_MAX {
        return Ok(());
    }
    let largest = (filter, "filter").max((set, "set_headers"));
    let (_, field) = largest.max((removed, "remove_headers"));
    let why = format!(
        "the filter and the headers of a job may have {FILTER_AND_HEADERS_BYTES_MAX} bytes together, but they have {bytes}; shorten them"
    );
    Err(invalid(field, why))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "it is in range"
)]
fn milli(field: &str, speed: f64) -> Result<u64, Status> {
    if !speed.is_finite() || !(0.0..=SPEED_MAX).contains(&speed) {
        let why = format!("must be a number from 0 to {SPEED_MAX}");
        return Err(invalid(field, why));
    }
    let milli = (speed * 1_000.0).round() as u64;
    if speed > 0.0 && milli == 0 {
        return Err(invalid(field, "must be 0 or at least 0.001"));
    }
    Ok(milli)
}

pub(super) async fn get(broker: &Broker, id: &str) -> Result<pb::ReplayJob, Status> {
    let job = broker.replay_jobs.get(id).await;
    job.map(|job| to_proto(&job))
        .map_err(|error| job_status(&error))
}

/// Lists a page of jobs, sorted by id. A request without a page size gets all jobs at once. The jobs lack their offsets if the
/// response would be larger than clients accept.
pub(super) fn list(
    jobs: &[ReplayJob],
    request: &pb::ListReplayJobsRequest,
) -> Result<pb::ListReplayJobsResponse, Status> {
    if request.page_size == 0 && request.page_token.is_empty() {
        let mut jobs: Vec<_> = jobs.iter().map(to_proto).collect();
        let bytes: usize = jobs.iter().map(pages::entry_len).sum();
        if bytes > PAGE_BYTES_MAX {
            for job in &mut jobs {
                job.spans = Vec::new();
            }
        }
        return Ok(pb::ListReplayJobsResponse {
            jobs,
            next_page_token: String::new(),
        });
    }
    let (jobs, next_page_token) = pages::page(
        jobs.iter(),
        |job| job.id.clone(),
        to_proto,
        (request.page_size, &request.page_token),
        b"",
    )?;
    Ok(pb::ListReplayJobsResponse {
        jobs,
        next_page_token,
    })
}

pub(super) async fn set_state(
    broker: &Broker,
    id: &str,
    state: JobState,
) -> Result<pb::ReplayJob, Status> {
    let job = broker.replay_jobs.set_state(id, state).await;
    job.map(|job| to_proto(&job))
        .map_err(|error| job_status(&error))
}

pub(super) async fn remove(broker: &Broker, id: &str) -> Result<(), Status> {
    let removed = broker.replay_jobs.remove(id).await;
    removed.map_err(|error| job_status(&error))
}

pub(super) type Watched =
    Pin<Box<dyn Stream<Item = Result<pb::WatchReplayJobResponse, Status>> + Send>>;

/// Streams the state of a job until it ends.
pub(super) async fn watch(
    broker: &Arc<Broker>,
    id: String,
    stopped: CancellationToken,
) -> Result<Watched, Status> {
    let jobs = broker.replay_jobs.clone();
    let first = jobs.get(&id).await.map_err(|error| job_status(&error))?;
    let begun = (jobs, stopped, Some(first), true);
    let stream = futures::stream::unfold(begun, |(jobs, stopped, last, is_first)| async move {
        // `None` after the last response.
        let last = last?;
        let job = if is_first {
            Ok(last)
        } else {
            tokio::select! {
                () = stopped.cancelled() => return None,
                () = jobs.changed(&last, REPORT_EVERY) => {}
            }
            jobs.get(&last.id).await
        };
        let next = job.as_ref().ok().filter(|job| job.state.is_open()).cloned();
        let answer = job.map_err(|error| job_status(&error));
        let answer = answer.map(|job| pb::WatchReplayJobResponse {
            job: Some(to_proto(&job)),
        });
        Some((answer, (jobs, stopped, next, false)))
    });
    Ok(Box::pin(stream))
}

fn to_proto(job: &ReplayJob) -> pb::ReplayJob {
    let (state, failure) = match &job.state {
        JobState::Running => (pb::ReplayJobState::Running, job.progress.waits_for.as_str()),
        JobState::Paused => (pb::ReplayJobState::Paused, ""),
        JobState::Completed => (pb::ReplayJobState::Completed, ""),
        JobState::Cancelled => (pb::ReplayJobState::Cancelled, ""),
        JobState::Failed { why } => (pb::ReplayJobState::Failed, why.as_str()),
    };
    let next = job.progress.next.iter().copied();
    let spans = job.spec.spans.iter().zip(next);
    let spans: Vec<_> = spans
        .map(|(span, next)| pb::ReplayJobSpan {
            partition: span.partition,
            start_offset: span.start,
            end_offset: span.end,
            next_offset: next,
        })
        .collect();
    let (done, all) = job.offsets_done();
    let remaining = (done > 0 && job.state == JobState::Running && done < all).then(|| {
        let ran = i128::from(job.progress.ran_ms);
        let left = ran * i128::from(all - done) / i128::from(done);
        let left = i64::try_from(left).unwrap_or(i64::MAX);
        conversions::duration(left)
    });
    pb::ReplayJob {
        job_id: job.id.clone(),
        user: job.user.clone(),
        topic: job.spec.source.clone(),
        target_topic: job.spec.target.clone(),
        state: state.into(),
        failure: failure.to_owned(),
        create_time: Some(conversions::timestamp(job.created_ms)),
        progress: job.share_done(),
        remaining,
        records: conversions::to_i64(job.progress.records),
        bytes: conversions::to_i64(job.progress.bytes),
        spans,
    }
}

pub(crate) fn job_status(error: &JobError) -> Status {
    let message = error.to_string();
    match error {
        JobError::Exists => status(Code::AlreadyExists, "JOB_EXISTS", message),
        JobError::NotFound => status(Code::NotFound, "JOB_NOT_FOUND", message),
        JobError::Ended => status(Code::FailedPrecondition, "JOB_ENDED", message),
        JobError::NotEnded => status(Code::FailedPrecondition, "JOB_NOT_ENDED", message),
        JobError::TooMany => status(Code::ResourceExhausted, "TOO_MANY_JOBS", message),
        JobError::Expired { .. } => invalid("target_topic", message),
        JobError::Source(error) => replay_status(error),
        JobError::Gone(_) => topic_not_found(message),
        JobError::Passing(_) => errors::unavailable("PARTITION_OFFLINE", message),
        JobError::Refused(_)
        | JobError::TargetTruncated(_)
        | JobError::Elsewhere(_)
        | JobError::Metadata(_) => status(Code::Internal, "STORAGE", message),
    }
}

#[cfg(test)]
mod tests {
    use metadata::JobProgress;

    use super::*;

    #[test]
    fn the_filter_and_the_headers_have_one_limit() {
        let text = |len: usize| "x".repeat(len);
        let bytes = |len: usize| Some(text(len).into_bytes());
        let at_limit = JobSpec {
            key: bytes(1 << 10),
            header: Some((text(1 << 10), bytes(1 << 10))),
            message_id: Some(text(1 << 10)),
            removed_headers: vec![text(1 << 10); 2],
            set_headers: vec![(text(1 << 10), bytes(4 << 10)); 2],
            ..JobSpec::default()
        };
        assert!(check_size(&at_limit).is_ok());
        let above = JobSpec {
            key: bytes((1 << 10) + 1),
            ..at_limit
        };
        let refused = check_size(&above).unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        let why = refused.message();
        assert!(
            why.contains("set_headers") && why.contains("16385"),
            "{why}"
        );
    }

    /// Lists a thousand jobs that each read a thousand partitions.
    #[test]
    fn jobs_come_in_pages_and_all_at_once_to_clients_that_know_no_pages() {
        let spans: Vec<_> = (0..1_000)
            .map(|partition| JobSpan {
                partition,
                start: 0,
                end: 1 << 50,
            })
            .collect();
        let job = |number: i32| ReplayJob {
            user: String::new(),
            id: format!("job-{number:04}"),
            fingerprint: 0,
            producers: Vec::new(),
            created_ms: 0,
            state: JobState::Running,
            progress: JobProgress {
                next: vec![0; spans.len()],
                ..JobProgress::default()
            },
            spec: JobSpec {
                spans: spans.clone(),
                ..JobSpec::default()
            },
        };
        let jobs: Vec<_> = (0..1_000).map(job).collect();
        let all = list(&jobs, &pb::ListReplayJobsRequest::default()).unwrap();
        assert!(all.encoded_len() < 4 << 20, "{}", all.encoded_len());
        assert_eq!((all.jobs.len(), all.next_page_token.as_str()), (1_000, ""));
        let few = list(&jobs[..3], &pb::ListReplayJobsRequest::default()).unwrap();
        assert!(few.jobs.iter().all(|job| job.spans.len() == 1_000));

        let mut request = pb::ListReplayJobsRequest {
            page_size: 300,
            ..pb::ListReplayJobsRequest::default()
        };
        let mut listed = Vec::new();
        loop {
            let page = list(&jobs, &request).unwrap();
            assert!(page.encoded_len() < 4 << 20, "{}", page.encoded_len());
            assert!(page.jobs.iter().all(|job| job.spans.len() == 1_000));
            listed.extend(page.jobs.into_iter().map(|job| job.job_id));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        assert!(listed.iter().eq(jobs.iter().map(|job| &job.id)));
    }
}
