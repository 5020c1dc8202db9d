//! Prints jobs, without their client settings, which may be secret.

use std::slice;

use admin_client::time::{duration_ms, spoken};
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;

/// The columns of a table.
#[derive(Serialize)]
struct Row {
    job: String,
    topics: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    to: String,
    state: &'static str,
    records: i64,
    behind: i64,
    lag: Option<String>,
}

/// A job in JSON and YAML.
#[derive(Serialize)]
pub(crate) struct Described {
    job: String,
    topics: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    to: String,
    state: &'static str,
    problem: Option<String>,
    records: i64,
    behind: i64,
    lag_ms: Option<i64>,
    retained_bytes: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    dead_letters: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    open_dead_letters: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    open_request: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_outcome: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deliveries_wait: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    worker_host: Option<String>,
    worker_process_id: Option<i64>,
    partitions: Vec<PartitionRow>,
    /// The way back of a pull job.
    #[serde(skip_serializing_if = "Option::is_none")]
    back: Option<Box<Self>>,
}

#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    next_offset: Option<i64>,
    end_offset: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

/// The forward jobs and topic problems that the status of pull jobs also shows.
#[derive(Clone, Copy)]
pub(crate) struct Related<'a> {
    /// All forward jobs. Some are ways back.
    pub(crate) forward_jobs: &'a [pb::ForwardJob],
    /// Problems of any topics.
    pub(crate) of_topics: &'a [pb::HealthProblem],
}

impl<'a> Related<'a> {
    fn way_back(self, job: &pb::ForwardJob) -> Option<&'a pb::ForwardJob> {
        let id = back_id(job.options.as_ref()?)?;
        self.forward_jobs.iter().find(|other| other.job_id == id)
    }

    /// Returns the jobs, each with its way back behind it.
    fn with_ways_back(self, jobs: &'a [pb::ForwardJob]) -> Vec<&'a pb::ForwardJob> {
        let mut all: Vec<&pb::ForwardJob> = Vec::new();
        for job in jobs
            .iter()
            .flat_map(|job| [Some(job), self.way_back(job)])
            .flatten()
        {
            // Several pull jobs can share one.
            if all.iter().all(|known| known.job_id != job.job_id) {
                all.push(job);
            }
        }
        all
    }

    fn describe(self, job: &pb::ForwardJob) -> Described {
        Described {
            warnings: warnings(job, self.of_topics),
            back: self.way_back(job).map(|back| Box::new(describe(back))),
            ..describe(job)
        }
    }

    /// Prints the sentences below the tables.
    fn print_notes(self, job: &pb::ForwardJob) {
        let all = problems(job)
            .into_iter()
            .chain(dead_letters(job))
            .chain(request(job));
        all.chain(warnings(job, self.of_topics))
            .for_each(|note| output::text(&note));
    }
}

/// Prints a table of jobs, and a sentence for each problem.
pub(crate) fn jobs(
    format: Format,
    jobs: &[pb::ForwardJob],
    related: Related<'_>,
) -> anyhow::Result<()> {
    if !format.is_for_people() {
        let described = jobs.iter().map(|job| related.describe(job));
        return output::rows(format, &described.collect::<Vec<_>>());
    }
    let jobs = related.with_ways_back(jobs);
    output::rows(format, &jobs.iter().map(|job| row(job)).collect::<Vec<_>>())?;
    for job in jobs {
        related.print_notes(job);
    }
    Ok(())
}

/// Prints a job and its partitions.
pub(crate) fn job(
    format: Format,
    job: &pb::ForwardJob,
    related: Related<'_>,
) -> anyhow::Result<()> {
    if !format.is_for_people() {
        return output::rows(format, &[related.describe(job)]);
    }
    let jobs = related.with_ways_back(slice::from_ref(job));
    output::rows(format, &jobs.iter().map(|job| row(job)).collect::<Vec<_>>())?;
    let partitions = jobs
        .iter()
        .flat_map(|job| &job.partitions)
        .map(|partition| PartitionRow {
            // Problems are sentences below the table.
            problem: None,
            ..describe_partition(partition)
        });
    output::rows(format, &partitions.collect::<Vec<_>>())?;
    for job in jobs {
        related.print_notes(job);
        missing_topics(job)
            .chain(last_outcome(job))
            .for_each(|note| output::text(&note));
    }
    Ok(())
}

pub(crate) fn pull_options(job: &pb::ForwardJob) -> Option<&pb::PullOptions> {
    job.options.as_ref()?.pull.as_ref()
}

/// Returns the name of the forward job that writes the records of a pull job back.
pub(crate) fn back_id(options: &pb::ForwardJobOptions) -> Option<String> {
    let pull = options.pull.as_ref().filter(|pull| pull.back)?;
    Some(format!("{}.back", pull.topic))
}

/// Returns the sentences about the deliveries and cancels of a pull job. `of_topics` has problems of any topics.
fn warnings(job: &pb::ForwardJob, of_topics: &[pb::HealthProblem]) -> Vec<String> {
    let Some(options) = pull_options(job) else {
        return Vec::new();
    };
    let topic = &options.topic;
    let of_wait = if job.deliveries_wait {
        Some(format!(
            "deliveries of {topic} wait until the inbox is read; `chronosctl pull stop` would end that, and unread cancels would miss their records"
        ))
    } else {
        (!options.wait_for_inbox()).then(|| {
            "a record can be delivered while its cancel is unread; to prevent that, repeat `pull start` with --replace --wait-for-inbox, or set pull.wait.for.inbox=true".to_owned()
        })
    };
    let of_topic = of_topics.iter().filter(|problem| problem.subject == *topic);
    let of_topic = of_topic.map(|problem| problem.message.clone());
    let of_worker = job.pull.iter().flat_map(|pull| pull.warnings.clone());
    let all = of_wait.into_iter().chain(of_topic).chain(of_worker);
    all.map(|warning| format!("job {}: {warning}", job.job_id))
        .collect()
}

fn dead_letters(job: &pb::ForwardJob) -> Option<String> {
    let id = &job.job_id;
    let options = job.options.as_ref()?;
    let open = Some(job.summary.as_ref()?.open_dead_letters).filter(|open| *open > 0)?;
    let (place, command) = match options.pull {
        Some(_) => (
            format!(
                "`chronosctl consume {}` shows them",
                common::pull_dead_letter_topic(id)
            ),
            "pull",
        ),
        None => (
            format!(
                "they are in the topic {} of the target",
                options.dead_letter_topic
            ),
            "forward",
        ),
    };
    Some(format!(
        "job {id}: refused records: {open}; {place}. Fix the cause, and run `chronosctl {command} redrive {id}`, or add --discard"
    ))
}

/// Returns the word for the request that is not done.
fn open_request(job: &pb::ForwardJob) -> Option<&'static str> {
    Some(match job.request?.action() {
        pb::JobAction::Seek => "seek",
        pb::JobAction::Redrive | pb::JobAction::Discard | pb::JobAction::Unspecified => "redrive",
    })
}

fn request(job: &pb::ForwardJob) -> Option<String> {
    Some(format!(
        "job {}: a {} is not done yet",
        job.job_id,
        open_request(job)?
    ))
}

fn last_outcome(job: &pb::ForwardJob) -> Option<String> {
    let outcome = job.summary.as_ref()?.outcome.as_ref()?;
    let at = output::local_time(outcome.request_id);
    Some(format!(
        "job {}: request of {at}: {}",
        job.job_id, outcome.message
    ))
}

/// Returns the sentence for a job that works.
pub(crate) fn forwarding(
    topics: &[String],
    to: &str,
    job: &str,
    all_records: bool,
    exactly_once: bool,
) -> String {
    let kind = if all_records { "all" } else { "delivered" };
    let guarantee = if exactly_once {
        "exactly once"
    } else {
        "at least once"
    };
    let topics = topics.join(", ");
    format!("forwarding {kind} records of {topics} to {to}, {guarantee} (job {job})")
}

/// Returns a sentence for each problem of a job.
pub(crate) fn problems(job: &pb::ForwardJob) -> Vec<String> {
    let of_job = problem(job).map(|problem| format!("job {}: {problem}", job.job_id));
    let of_partitions = job
        .partitions
        .iter()
        .filter(|partition| !partition.problem.is_empty());
    let of_partitions = of_partitions.map(|partition| {
        let pb::ForwardPartition {
            topic,
            partition,
            problem,
            ..
        } = partition;
        format!("{topic}-{partition}: {problem}")
    });
    of_job.into_iter().chain(of_partitions).collect()
}

/// Returns a sentence for each topic that a job names and that does not exist.
pub(crate) fn missing_topics(job: &pb::ForwardJob) -> impl Iterator<Item = String> {
    let names = job.options.iter().flat_map(|options| &options.topics);
    let exists = |name: &str| {
        job.partitions
            .iter()
            .any(|partition| partition.topic == name)
    };
    let missing = names.filter(move |name| !name.contains('*') && !exists(name));
    missing.map(|name| format!("there is no topic {name}; the job forwards it when it is created"))
}

/// Returns why a job forwards nothing.
pub(crate) fn problem(job: &pb::ForwardJob) -> Option<String> {
    Some(job.problem.clone()).filter(|problem| !problem.is_empty())
}

fn state(job: &pb::ForwardJob) -> &'static str {
    match job.state() {
        pb::ForwardJobState::Unspecified => "unknown",
        pb::ForwardJobState::Running => "running",
        pb::ForwardJobState::Paused => "paused",
    }
}

/// Returns the topics that a job reads, their cluster if it is another one, and where the records go.
fn route(job: &pb::ForwardJob) -> (Vec<String>, Option<String>, String) {
    let options = job.options.clone().unwrap_or_default();
    match options.pull {
        Some(pull) => (
            vec![pull.inbox],
            Some(options.bootstrap_servers),
            pull.topic,
        ),
        None => (options.topics, None, options.bootstrap_servers),
    }
}

fn row(job: &pb::ForwardJob) -> Row {
    let (topics, from, to) = route(job);
    let lag = job.lag.as_ref().map(duration_ms);
    Row {
        job: job.job_id.clone(),
        topics,
        from,
        to,
        state: state(job),
        records: job.records,
        behind: job.behind,
        lag: lag.map(spoken),
    }
}

/// Returns a job for JSON and YAML.
pub(crate) fn describe(job: &pb::ForwardJob) -> Described {
    let (topics, from, to) = route(job);
    let worker = job.worker.as_ref();
    Described {
        job: job.job_id.clone(),
        topics,
        from,
        to,
        state: state(job),
        problem: problem(job),
        records: job.records,
        behind: job.behind,
        lag_ms: job.lag.as_ref().map(duration_ms),
        retained_bytes: job.retained_bytes,
        dead_letters: job.summary.as_ref().map(|summary| summary.dead_letters),
        open_dead_letters: job
            .summary
            .as_ref()
            .map(|summary| summary.open_dead_letters),
        open_request: open_request(job),
        last_outcome: (job.summary.as_ref())
            .and_then(|summary| Some(summary.outcome.clone()?.message)),
        back: None,
        deliveries_wait: pull_options(job).map(|_| job.deliveries_wait),
        warnings: Vec::new(),
        worker_host: worker.map(|worker| worker.host.clone()),
        worker_process_id: worker.map(|worker| worker.process_id),
        partitions: job.partitions.iter().map(describe_partition).collect(),
    }
}

fn describe_partition(partition: &pb::ForwardPartition) -> PartitionRow {
    let problem = Some(partition.problem.clone());
    PartitionRow {
        topic: partition.topic.clone(),
        partition: partition.partition,
        next_offset: partition.next_offset,
        end_offset: partition.end_offset,
        problem: problem.filter(|problem| !problem.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_problem_is_a_sentence_and_secrets_are_not_shown() {
        let mut job = pb::ForwardJob {
            job_id: "j".into(),
            options: Some(pb::ForwardJobOptions {
                client_settings: [("sasl.password".into(), "env:SECRET".into())].into(),
                ..pb::ForwardJobOptions::default()
            }),
            partitions: vec![
                pb::ForwardPartition {
                    topic: "t".into(),
                    partition: 2,
                    problem: "too large".into(),
                    ..pb::ForwardPartition::default()
                },
                pb::ForwardPartition::default(),
            ],
            ..pb::ForwardJob::default()
        };
        assert_eq!(problems(&job), ["t-2: too large"]);
        job.problem = "the target does not answer".into();
        assert_eq!(problems(&job)[0], "job j: the target does not answer");
        let json = serde_json::to_string(&describe(&job)).unwrap();
        assert!(!json.contains("SECRET"), "{json}");
    }
}
