//! The commands `status`, `pause`, `resume` and `stop` of forward jobs and pull jobs.

use std::process::ExitCode;

use admin_client::grpc;
use anyhow::bail;
use output::Format;
use proto::admin::v1 as pb;

use super::{
    describe::{self, pull_options},
    first_report::wait_while,
    service::{Client, Direction, get},
};

/// The name of a job that was given none.
pub(crate) const DEFAULT: &str = "default";

pub(crate) async fn status(
    mut client: Client,
    format: Format,
    (direction, of_topics): (Direction, &[pb::HealthProblem]),
    job: Option<String>,
) -> anyhow::Result<ExitCode> {
    let forward_jobs = match direction {
        Direction::Pull => list(&mut client, Direction::Forward).await?,
        Direction::Forward => Vec::new(),
    };
    let related = describe::Related {
        forward_jobs: &forward_jobs,
        of_topics,
    };
    match job {
        Some(_) => describe::job(format, &find(&mut client, direction, job).await?, related)?,
        None => describe::jobs(format, &list(&mut client, direction).await?, related)?,
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn pause(
    client: &mut Client,
    direction: Direction,
    job: Option<String>,
) -> anyhow::Result<pb::ForwardJob> {
    let job_id = find(client, direction, job).await?.job_id;
    let answer = client
        .pause_forward_job(pb::PauseForwardJobRequest { job_id })
        .await;
    Ok(answer
        .map_err(grpc::to_error)?
        .into_inner()
        .job
        .unwrap_or_default())
}

pub(crate) async fn resume(
    client: &mut Client,
    direction: Direction,
    job: Option<String>,
    mut request: pb::ResumeForwardJobRequest,
) -> anyhow::Result<pb::ForwardJob> {
    request.job_id = find(client, direction, job).await?.job_id;
    let answer = client.resume_forward_job(request).await;
    Ok(answer
        .map_err(grpc::to_error)?
        .into_inner()
        .job
        .unwrap_or_default())
}

pub(crate) async fn stop(
    mut client: Client,
    format: Format,
    direction: Direction,
    job: Option<String>,
    force: bool,
) -> anyhow::Result<ExitCode> {
    let mut job = find(&mut client, direction, job).await?;
    if !force {
        if let Some(pull) =
            pull_options(&job).filter(|pull| pull.after_ms > 0 && pull.key_is_schedule_key)
        {
            bail!(
                "without the job {}, no key of {} gets a newer record, so each held one is delivered, for example as a false alarm; pause the job, or add --force",
                job.job_id,
                pull.topic
            );
        }
        let is_catching_up = |job: &pb::ForwardJob| {
            let is_running = job.state() == pb::ForwardJobState::Running && job.problem.is_empty();
            is_running && backlog(job).is_some()
        };
        job = wait_while(&mut client, job, is_catching_up).await?;
        if let Some(backlog) = backlog(&job) {
            bail!(
                "the job {} {backlog}; let it catch up, pause it, or add --force",
                job.job_id
            );
        }
    }
    let same = if direction == Direction::Pull {
        "topics"
    } else {
        "name and target"
    };
    let caveat = match pull_options(&job) {
Some(pull) if pull.back => format!(". The forward job {}.back keeps writing the held records back", pull.topic),
None if job.options.as_ref().is_some_and(|options| options.at_least_once) => ", but only on the node that ran its worker: on another one, it forwards everything again".into(),
_ => String::new(),
};
    delete(&mut client, &job).await?;
    if let Some(backlog) = backlog(&job) {
        output::warn(&format!("the job {} {backlog}", job.job_id));
    }
    output::note(
        format,
        &format!(
            "stopped the job {}; `chronosctl {} start` with the same {same} continues where it was{caveat}",
            job.job_id,
            direction.command()
        ),
    );
    Ok(ExitCode::SUCCESS)
}

/// Returns the loss that the stop of a job risks, unless the job is known to have caught up.
fn backlog(job: &pb::ForwardJob) -> Option<String> {
    let Some(pull) = pull_options(job) else {
        let is_counted = job
            .partitions
            .iter()
            .all(|partition| partition.leader_id.is_some());
        let loss = "may have records left to forward, which retention can remove without the job";
        return (job.lag.is_some() || !is_counted).then(|| loss.to_owned());
    };
    let is_reading = job.worker.is_some() && job.problem.is_empty() && !job.deliveries_wait;
    let has_caught_up =
        is_reading && (job.pull.as_ref()).is_some_and(|status| status.caught_up && !status.paused);
    (!has_caught_up).then(|| {
        format!(
            "has not read {} up to now, and without the job, the held records of {} are delivered although their cancels are unread",
            pull.inbox, pull.topic
        )
    })
}

pub(crate) async fn delete(client: &mut Client, job: &pb::ForwardJob) -> anyhow::Result<()> {
    let answer = client
        .delete_forward_job(pb::DeleteForwardJobRequest {
            job_id: job.job_id.clone(),
        })
        .await;
    answer.map(drop).map_err(grpc::to_error)
}

pub(crate) async fn find(
    client: &mut Client,
    direction: Direction,
    given: Option<String>,
) -> anyhow::Result<pb::ForwardJob> {
    let jobs = if given.is_some() {
        Vec::new()
    } else {
        list(client, direction).await?
    };
    direction.check(get(client, &choose(direction, given, &jobs)?).await?)
}

async fn list(client: &mut Client, direction: Direction) -> anyhow::Result<Vec<pb::ForwardJob>> {
    let (mut jobs, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = pb::ListForwardJobsRequest {
            page_size: 0,
            pull: direction == Direction::Pull,
            page_token,
        };
        let answer = client.list_forward_jobs(request).await;
        let page = answer.map_err(grpc::to_error)?.into_inner();
        jobs.extend(page.jobs);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(jobs);
        }
    }
}

/// Returns the given name, or that of the only job, or the default name.
fn choose(
    direction: Direction,
    given: Option<String>,
    jobs: &[pb::ForwardJob],
) -> anyhow::Result<String> {
    if let Some(given) = given {
        return Ok(given);
    }
    let names: Vec<&str> = jobs.iter().map(|job| job.job_id.as_str()).collect();
    match names[..] {
        [] => bail!(
            "there is no job; `chronosctl {} start` starts one",
            direction.command()
        ),
        [only] => Ok(only.to_owned()),
        _ if names.contains(&DEFAULT) => Ok(DEFAULT.to_owned()),
        _ => bail!("there are several jobs, name one: {}", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_has_a_backlog_unless_it_is_known_to_have_caught_up() {
        let mut forward = pb::ForwardJob::default();
        assert_eq!(backlog(&forward), None);
        forward.partitions.push(pb::ForwardPartition::default());
        assert!(
            backlog(&forward).is_some(),
            "no leader has counted the partition"
        );

        let mut pull = pb::ForwardJob {
            options: Some(pb::ForwardJobOptions {
                pull: Some(pb::PullOptions::default()),
                ..Default::default()
            }),
            pull: Some(pb::PullStatus {
                caught_up: true,
                ..Default::default()
            }),
            ..Default::default()
        };
        assert!(
            backlog(&pull).is_some(),
            "the report is that of a lost worker"
        );
        pull.worker = Some(pb::ForwardWorker::default());
        assert_eq!(backlog(&pull), None);
        pull.deliveries_wait = true;
        assert!(backlog(&pull).is_some());
    }

    #[test]
    fn a_command_without_a_name_means_the_only_job_or_the_default_one() {
        let chosen = |given: Option<&str>, names: &[&str]| {
            let jobs = names.iter().map(|&name| pb::ForwardJob {
                job_id: name.into(),
                ..pb::ForwardJob::default()
            });
            let jobs: Vec<_> = jobs.collect();
            choose(Direction::Forward, given.map(str::to_owned), &jobs)
                .unwrap_or_else(|error| error.to_string())
        };
        assert_eq!(chosen(Some("x"), &["a"]), "x");
        assert_eq!(chosen(None, &["a"]), "a");
        assert_eq!(chosen(None, &["a", "default"]), "default");
        assert!(chosen(None, &["a", "b"]).ends_with("name one: a, b"));
        assert!(chosen(None, &[]).starts_with("there is no job"));
    }
}
