//! Finds the problems of a node, and those of a cluster.

mod agreement;
mod certificates;
mod cluster;
mod damage;
mod few_replicas;
mod header_faults;
mod held_back;
mod held_twice;
mod links;
mod misplaced_keys;
mod placement;
mod reason;
mod refills;
mod waiting_work;

use std::{collections::BTreeSet, fmt};

use ::cluster::{ClusterMember, Excluded, NotServing};
use common::units::NodeId;
use data_plane::Broker;
use metadata::JobState;
use partition::{Offline, Partition};
use serde::{Deserialize, Serialize};

pub use self::{
    agreement::check_upgrade,
    certificates::Certificate,
    cluster::{problems_of_cluster, why_no_leader},
    header_faults::{HeaderFaults, count_set_aside},
    held_back::HeldBackTopic,
    held_twice::{KeySample, sample_keys},
    links::problems_of_links,
    misplaced_keys::{MisplacedKeys, suggestions},
    reason::{Gravity, Reason},
    refills::FirstSync,
};

/// The most problems that are reported.
const PROBLEMS_MAX: usize = 1_000;
/// Held records that have been due for longer than this are reported.
const OVERDUE_MS: i64 = 5_000;
/// A disk with less free space is reported: it will soon refuse produce requests.
const FREE_BYTES_MIN: i64 = 1 << 30;
/// A disk with less free space than this is reported if it is also less than a twentieth of the disk.
const FREE_BYTES_LOW: i64 = 10 << 30;
const FREE_SHARE_LOW: i64 = 20;
/// The problem of a node that reaches most voters, while none of them can change the metadata.
const NO_CONTROLLER: &str = "no node leads the metadata; if this lasts, links or disks are too slow for cluster.election.timeout.ms";

/// A problem of a node or of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The kind of the problem.
    pub reason: Reason,
    /// A partition such as "orders-3", a topic, or the id of a job; empty if the problem affects the whole node.
    pub subject: String,
    /// A description of the problem.
    pub message: String,
    /// The node that has the problem, where problems of several nodes are reported together.
    #[serde(default)]
    pub node: Option<NodeId>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.subject.is_empty() {
            write!(f, "{}: ", self.subject)?;
        }
        f.write_str(&self.message)
    }
}

fn problem(reason: Reason, subject: impl Into<String>, message: impl Into<String>) -> Problem {
    Problem {
        reason,
        subject: subject.into(),
        message: message.into(),
        node: None,
    }
}

/// Keeps the first problems, and at least one of each kind.
fn truncate(problems: &mut Vec<Problem>) {
    let mut kinds: BTreeSet<_> = problems.iter().map(|problem| problem.reason).collect();
    let mut further = 0..PROBLEMS_MAX - kinds.len();
    problems.retain(|problem| kinds.remove(&problem.reason) || further.next().is_some());
}

fn failed_tasks() -> Vec<Problem> {
    let problem = |name| {
        let why = format!("{name} ended with an internal error; restart the node");
        problem(Reason::TaskFailed, "", why)
    };
    common::tasks::failed().into_iter().map(problem).collect()
}

/// Returns whether the metadata log has a leader that can commit changes, as far as this node can tell.
pub fn has_metadata_leader(broker: &Broker) -> bool {
    match &broker.member {
        Some(member) => member.has_controller(),
        None => broker.metadata.quorum().leader != NodeId::NONE,
    }
}

/// Returns why a node of a cluster is not ready.
fn of_member(broker: &Broker, member: &ClusterMember) -> Option<Problem> {
    let image = broker.metadata.image();
    let (reason, why) = match member.not_serving() {
        Some(why @ NotServing::NoAnswers) => (Reason::NoLeader, why.to_string()),
        Some(why @ NotServing::HangingDisk) => (Reason::TooSlow, why.to_string()),
        Some(why) => (Reason::NodeLost, why.to_string()),
        None if !member.has_controller() => (Reason::NoLeader, NO_CONTROLLER.to_owned()),
        None if !member.has_started() => (Reason::NodeLost, "the node is starting".to_owned()),
        None if image.is_live(broker.node_id) => return None,
        None => (Reason::NodeLost, Excluded::Fenced.to_string()),
    };
    Some(problem(reason, "", why))
}

/// Returns the problems because of which `/readyz` reports that the node is not ready.
pub fn not_ready_because(broker: &Broker) -> Vec<Problem> {
    let mut found = failed_tasks();
    found.extend(
        unwritable_key_index(broker).filter(|problem| problem.reason == Reason::TaskFailed),
    );
    if let Some(member) = &broker.member {
        found.extend(of_member(broker, member));
    } else if !has_metadata_leader(broker) {
        let why = "the metadata log has no leader; restart the node";
        found.push(problem(Reason::NoLeader, "", why));
    }
    let image = broker.metadata.image();
    for Offline {
        key,
        partition,
        why,
    } in broker.registry.offline()
    {
        if !damage::is_served_elsewhere(broker, &image, key) {
            found.push(problem(Reason::PartitionOffline, partition, why));
        }
    }
    found
}

/// Returns all problems of this node, the most severe first. Blocks on the disk.
pub fn problems(broker: &Broker) -> Vec<Problem> {
    let mut found = not_ready_because(broker);
    found.extend(damage::lost_ids(broker));
    found.extend(broker.registry.disk_bytes().and_then(disk));
    found.extend(unwritable_key_index(broker).filter(|problem| problem.reason == Reason::DiskLow));
    let now_ms = broker.clock.wall();
    found.extend(damage::problems(broker));
    for partition in broker.registry.online() {
        if let Some(late_ms) = late(&partition, now_ms) {
            let name = format!("{}-{}", partition.topic, partition.key.index);
            let cause = if partition.inbox_wait().deliverable_up_to().0 < now_ms.0 - late_ms {
                ", and waits until the pull job has read its inbox; see chronosctl pull status"
            } else if partition.held().lock().has_due_named() {
                ", and an open transaction cancels or replaces a due record; see chronosctl txn list"
            } else {
                ""
            };
            let why = format!(
                "a held record has been due for {} s{cause}",
                late_ms / 1_000
            );
            found.push(problem(Reason::Overdue, name, why));
        }
    }
    for job in broker.replay_jobs.list() {
        if let JobState::Failed { why } = &job.state {
            found.push(problem(Reason::ReplayJobFailed, job.id.as_str(), why));
        }
    }
    for status in broker.bridge_jobs.list() {
        let waits = status.problems();
        let id = status.job.id.as_str();
        let reason = if status.job.options.pull.is_some() {
            Reason::PullJobWaits
        } else {
            Reason::ForwardJobWaits
        };
        found.extend(waits.map(|why| problem(reason, id, why)));
        if status.has_new_dead_letters {
            let why = format!(
                "refused records become dead letters, of which {} are open; see chronosctl {} status",
                status.open_dead_letters(),
                status.job.options.direction()
            );
            found.push(problem(Reason::JobDeadLetters, id, why));
        }
    }
    for (group, partition, parked) in broker.shares.context.problems() {
        let reason = if parked.names_key() {
            Reason::ShareGroupFull
        } else {
            Reason::DeadLettersWait
        };
        let why = format!(
            "share group {}: {}",
            group.escape_debug(),
            parked.problem.unwrap_or_default()
        );
        found.push(problem(reason, partition, why));
    }
    found.extend(late_backup(broker));
    truncate(&mut found);
    found
}

/// Returns the problem of an index of schedule keys that refuses writes. Only another cause than a full disk makes the node not ready.
fn unwritable_key_index(broker: &Broker) -> Option<Problem> {
    let error = broker.registry.key_index_error()?;
    let why = |fix: &str| format!("records with schedule keys are refused: {error}; {fix}");
    Some(if error.is_disk_full() {
        let why = why("free disk space, and restart the node if this stays");
        problem(Reason::DiskLow, "", why)
    } else {
        let why = why("fix the cause, and restart the node");
        problem(Reason::TaskFailed, "", why)
    })
}

fn late_backup(broker: &Broker) -> Option<Problem> {
    let status = broker.backups.status().filter(|status| status.is_late)?;
    let point = status.point.map_or_else(
        || "has no complete point".into(),
        |_| format!("is {} s old", status.age.as_secs()),
    );
    let cause = status
        .problem
        .unwrap_or_else(|| "a round is under way".into());
    let why = format!("the backup {point}: {cause}");
    Some(problem(Reason::BackupLate, "", why))
}

/// Returns for how many milliseconds the first held record has been due, if that is too long. Records may wait for the limit of their topic.
fn late(partition: &Partition, now: common::units::TimestampMs) -> Option<i64> {
    // An error of the timer store is already logged.
    let since = partition.held().backlog(now, 1).ok()?.since?;
    let late_ms = now.0.saturating_sub(since.0);
    (late_ms > OVERDUE_MS && partition.max_deliveries().is_none()).then_some(late_ms)
}

fn disk((total, free): (i64, i64)) -> Option<Problem> {
    let is_low = free < FREE_BYTES_MIN || free < FREE_BYTES_LOW && free < total / FREE_SHARE_LOW;
    let why = format!("{free} of {total} bytes are free");
    is_low.then(|| problem(Reason::DiskLow, "", why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_that_panics_is_a_problem_and_one_that_ends_is_none() {
        common::tasks::watched("compacting logs", async {}).await;
        assert_eq!(failed_tasks(), []);
        let name = "delivering held records";
        let task = common::tasks::watched(name, async { panic!("on purpose") });
        assert!(tokio::spawn(task).await.is_err());
        let problems = failed_tasks();
        assert_eq!(problems.len(), 1);
        assert!(problems[0].to_string().contains(name), "{problems:?}");
        assert_eq!(problems[0].reason.gravity(), Gravity::Unhealthy);
    }

    #[test]
    fn a_disk_is_low_below_a_gibibyte_or_a_small_share() {
        let gib = 1 << 30;
        for (total, free) in [(100, 50), (2_000, 12), (100, 9), (16, 2)] {
            assert_eq!(disk((total * gib, free * gib)), None, "{free} of {total}");
        }
        let low = disk((2_000 * gib, 9 * gib)).unwrap();
        assert_eq!(low.reason, Reason::DiskLow);
        assert_eq!(disk((4 * gib, gib - 1)).unwrap().reason, Reason::DiskLow);
    }
}
