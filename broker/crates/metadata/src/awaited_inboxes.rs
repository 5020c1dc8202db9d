//! Finds the topics of pull jobs, and the inboxes for which deliveries wait (ADR 38).

use peers::Restore;

use crate::image::Image;

/// An inbox for which the deliveries of a topic wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedInbox {
    /// The id of the pull job.
    pub job: String,
    /// The time at which the job was created.
    pub job_created_ms: i64,
    /// The name of the topic.
    pub topic: String,
    /// The number of partitions that wait; `None` for all, until a worker has seen the inbox.
    pub partitions: Option<i32>,
    /// See [`PullState::delivers_before_ms`](crate::PullState::delivers_before_ms).
    pub delivers_before_ms: Option<i64>,
}

impl Image {
    /// Returns whether a pull job writes to a topic.
    pub fn is_pulled(&self, topic: &str) -> bool {
        let mut pulls = (self.bridge_jobs.values()).filter_map(|job| job.options.pull.as_ref());
        pulls.any(|pull| pull.topic == topic)
    }

    /// Returns the inboxes for which deliveries wait. A job that a drill has paused never reads its inbox.
    pub fn awaited_inboxes(&self) -> Vec<AwaitedInbox> {
        let is_drill = self.restore == Some(Restore::Drill);
        let jobs = (self.bridge_jobs.values()).filter(|job| !(job.is_paused && is_drill));
        let awaited = jobs.filter_map(|job| {
            let options = job.options.pull.as_ref().filter(|pull| pull.waits())?;
            let state = self.pull_states.get(&options.state_key());
            Some(AwaitedInbox {
                job: job.id.clone(),
                job_created_ms: job.created_ms,
                topic: options.topic.clone(),
                partitions: state.and_then(|state| state.inbox_partitions),
                delivers_before_ms: state.and_then(|state| state.delivers_before_ms),
            })
        });
        awaited.collect()
    }
}
