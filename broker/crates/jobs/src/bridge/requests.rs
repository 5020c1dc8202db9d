//! Stores the requests of operators. A worker finds its request in the response to a report, and has the outcome in a later report.

use metadata::{BridgeCommand, JobAction, JobRequest};

use super::{BridgeError, BridgeJobs};

impl BridgeJobs {
    /// Replaces the request of a job. Returns the id of the new one.
    pub async fn request(&self, id: &str, action: JobAction) -> Result<i64, BridgeError> {
        let job = self.job(id)?;
        let progress = self.live(&job).progress;
        let is_seek = |action| matches!(action, JobAction::Seek(_));
        if let Some(last) = &job.request
            && is_seek(last.action)
            && !is_seek(action)
            && !progress.has_done(last)
        {
            return Err(BridgeError::Conflict(format!(
                "the job {id} has not done its seek yet; see chronosctl {} status",
                job.options.direction()
            )));
        }
        let after_last = (job.request.map(|last| last.id).max(progress.last_done()))
            .map_or(0, |last| last.saturating_add(1));
        let request = JobRequest {
            id: self.clock.wall().0.max(after_last),
            action,
        };
        let command = BridgeCommand::Request {
            id: id.to_owned(),
            request,
        };
        self.propose(id, command).await?;
        Ok(request.id)
    }
}
