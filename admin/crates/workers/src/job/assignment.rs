//! The topics that a worker forwards. For a worker with a job, the node decides them.

use std::collections::BTreeSet;

use proto::admin::v1 as pb;

use super::request::Outcome;

/// The topics of a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The names of the topics.
    pub topics: BTreeSet<String>,
    /// Whether the job is paused.
    pub is_paused: bool,
    /// The request of an operator that is not done, as far as the node knows.
    pub request: Option<pb::JobRequest>,
}

impl Assignment {
    /// Returns what the node assigns to the worker of a job.
    pub fn of_job(job: &pb::ForwardJob) -> Self {
        let partitions = job.partitions.iter();
        Self {
            topics: partitions
                .map(|partition| partition.topic.clone())
                .collect(),
            is_paused: job.state() == pb::ForwardJobState::Paused,
            request: job.request,
        }
    }

    /// Returns the request, unless this is its outcome or that of a later one. A restored node has an old request.
    pub(crate) fn open_request(&self, last: Option<&Outcome>) -> Option<pb::JobRequest> {
        (self.request)
            .filter(|request| last.is_none_or(|last| last.request_id < request.request_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_of_a_backup_is_not_done_again() {
        let assignment = Assignment {
            request: Some(pb::JobRequest {
                request_id: 5,
                ..Default::default()
            }),
            ..Assignment::default()
        };
        let is_open = |last| {
            assignment
                .open_request(Some(&Outcome::new(last, Ok(String::new()))))
                .is_some()
        };
        assert_eq!([4, 5, 6].map(is_open), [true, false, false]);
    }

    #[test]
    fn a_job_assigns_the_topics_that_match_at_the_moment() {
        let partition = |topic: &str, partition| pb::ForwardPartition {
            topic: topic.into(),
            partition,
            ..pb::ForwardPartition::default()
        };
        let mut job = pb::ForwardJob {
            partitions: vec![partition("a", 0), partition("a", 1), partition("b", 0)],
            ..pb::ForwardJob::default()
        };
        let assignment = Assignment::of_job(&job);
        assert_eq!(assignment.topics, ["a".into(), "b".into()].into());
        assert!(!assignment.is_paused);
        job.set_state(pb::ForwardJobState::Paused);
        assert!(Assignment::of_job(&job).is_paused);
    }
}
