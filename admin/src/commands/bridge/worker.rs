//! Runs the worker of any job: reports for it, starts it again with new options, and stops it.

use std::{process::ExitCode, sync::Arc};

use admin_client::{endpoint::Endpoint, target::Target};
use anyhow::bail;
use proto::admin::v1 as pb;
use tokio::{runtime::Handle, task};
use workers::job::{Control, End, Reporter, Status};

use super::service::{Direction, client, get};
use crate::stop_requests::StopRequests;

/// Moves records until a stop is requested. It gets a thread of its own.
pub(crate) type Work = Box<dyn FnOnce(&Control, &Handle) -> anyhow::Result<()> + Send>;

/// Returns the address of the gRPC API. It mostly listens on 127.0.0.1, for which no public authority signs a certificate.
pub(crate) async fn admin(target: &Target, bootstrap: &Endpoint) -> anyhow::Result<Endpoint> {
    Ok(target.admin().await?.with_host_of(bootstrap))
}

/// Works for a job of the node until a stop is requested.
pub(crate) async fn run_job(
    admin: &Endpoint,
    (direction, name): (Direction, &str),
    stop: &mut StopRequests,
    work_of: &dyn Fn(&pb::ForwardJob) -> anyhow::Result<Work>,
) -> anyhow::Result<ExitCode> {
    loop {
        let mut client = client(admin).await?;
        let job = direction.check(get(&mut client, name).await?)?;
        let (status, work) = (Arc::new(Status::of_job(&job)), work_of(&job));
        let (mut reporter, assignment) = Reporter::new(client, job, Arc::clone(&status));
        let control = Control {
            stop: Arc::default(),
            status,
            assignment,
        };
        let ended = async { run_until(work?, control, stop, reporter.run()).await }.await;
        match ended {
            Ok(None) => {
                reporter.end(String::new()).await;
                return Ok(ExitCode::SUCCESS);
            }
            Err(error) => {
                reporter.end(format!("{error:#}")).await;
                return Err(error);
            }
            Ok(Some(End::Changed)) => {
                // With another mode, the next worker continues at the progress that the node knows.
                reporter.end(String::new()).await;
                output::warn(&format!("the options of the job {name} have changed"));
            }
            Ok(Some(End::Deleted)) if direction == Direction::Pull => {
                bail!("the job {name} was deleted, or has other topics")
            }
            Ok(Some(End::Deleted)) => bail!(
                "the job {name} was deleted, or has another target; for a new target, start a worker with a new --progress-file if it has one"
            ),
            Ok(Some(End::Refused)) => bail!(
                "the node refuses the reports of the job {name}; check the login in the file of --command-config, and that its user has ClusterAction on the cluster"
            ),
            Ok(Some(End::Replaced)) => bail!("another worker has taken over the job {name}"),
        }
    }
}

/// Works until a stop is requested, or until `end` says why the worker must not continue.
pub(crate) async fn run_until(
    work: Work,
    control: Control,
    stop: &mut StopRequests,
    end: impl Future<Output = End>,
) -> anyhow::Result<Option<End>> {
    let (worker_stop, runtime) = (Arc::clone(&control.stop), Handle::current());
    let mut worker = task::spawn_blocking(move || work(&control, &runtime));
    let end = tokio::select! {
        done = &mut worker => return done?.map(|()| None),
        () = stop.next() => None,
        end = end => Some(end),
    };
    worker_stop.request();
    tokio::select! {
        done = worker => done??,
        _ = stop.interrupt.recv() => output::warn("stopped before the last progress was stored; the next start continues at the stored one"),
    }
    Ok(end)
}
