//! The topics that a worker forwards. For a worker with a job, the node decides them.

use std::collections::BTreeSet;

use proto::admin::v1 as pb;

/// The topics of a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The names of the topics.
    pub topics: BTreeSet<String>,
    /// Whether the job is paused.
    pub is_paused: bool,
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
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
