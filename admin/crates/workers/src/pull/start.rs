//! Checks the inbox and the topic at the start of a session, and fits the stored state to them.

use std::{error::Error, fmt};

use admin_client::{
    endpoint::Endpoint,
    time::{millis, now_ms},
    wire::LATEST,
};
use anyhow::{Context, ensure};
use proto::admin::v1 as pb;

use super::{
    inbox::{Description, Inbox},
    seek,
    state::{Partition, State},
    topic::{Sink, Topic, settings_like},
};
use crate::job::ClientSettings;

/// The state of more partitions would be too large for the metadata.
const PARTITIONS_MAX: usize = 1_000;
/// A worker that the node starts for a command needs less time than this.
const LATE_MS: i64 = 20_000;

/// The options of a worker.
#[derive(Debug)]
pub struct Settings {
    /// The address of the node for Kafka's protocol.
    pub bootstrap: Endpoint,
    /// The address of the node for gRPC.
    pub admin: Endpoint,
    /// The job as the node has it.
    pub job: pb::ForwardJob,
    /// The options of the job for pulling.
    pub pull: pb::PullOptions,
    /// The addresses of the other cluster.
    pub from: String,
    /// The settings for the clients of the other cluster.
    pub client: ClientSettings,
}

/// How a stored progress fits the topic, and the cluster of the inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fit {
    Same,
    OtherTopic,
    OtherCluster,
    OtherTopicAndCluster,
}

/// The error of a job that has met another cluster, and waits for a seek.
#[derive(Debug)]
pub(super) struct OtherCluster;

impl fmt::Display for OtherCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "the progress of the job belongs to another cluster; correct the address, or say where to continue in this one: chronosctl pull seek --to earliest, latest or a time",
        )
    }
}

impl Error for OtherCluster {}

/// Returns whether the job begins at its option `start`. No option moves a progress that fits: going forward would skip records, and after going
/// back, old records could replace newer ones.
fn begins_anew(
    job: &pb::ForwardJob,
    pull: &pb::PullOptions,
    state: &State,
    fit: Fit,
) -> anyhow::Result<bool> {
    let is_new_job = millis(job.create_time.as_ref()) != state.job_created_ms;
    if state.partitions.is_empty()
        || matches!(fit, Fit::OtherTopic | Fit::OtherTopicAndCluster)
            && is_new_job
            && pull.start.is_some()
    {
        return Ok(true);
    }
    ensure!(matches!(fit, Fit::Same | Fit::OtherTopic), OtherCluster);
    let overdue = if state.drops_before.is_some() {
        pb::OverdueAction::Drop
    } else {
        pb::OverdueAction::Deliver
    };
    let is_unchanged = pull.start.is_none_or(|start| start == state.start)
        && [overdue, pb::OverdueAction::Unspecified].contains(&pull.overdue());
    ensure!(
        is_unchanged || job.in_settings,
        "these topics have a progress, which began with another --start or --overdue; leave both out to continue, or name another topic with --into"
    );
    Ok(false)
}

impl Settings {
    /// Returns the time at which a job without progress begins.
    fn start_time(&self) -> i64 {
        let job = &self.job;
        // No command waits for the worker of such a job, so producers can begin before it.
        let can_be_late = job.in_settings
            || now_ms() - millis(job.create_time.as_ref()) > LATE_MS
            || job
                .options
                .as_ref()
                .is_some_and(|options| options.external_worker);
        match self.pull.start {
            Some(start) if start != LATEST || !can_be_late => start,
            _ => millis(job.create_time.as_ref()),
        }
    }
}

/// Returns the topic, after it is created or changed as needed. Does a seek, if there is one.
pub(super) async fn prepare(
    settings: &Settings,
    (inbox, cluster_id): (&Inbox, String),
    sink: &mut Sink,
    state: &mut State,
    seek: Option<&pb::JobRequest>,
) -> anyhow::Result<Topic> {
    let (pull, described) = (&settings.pull, inbox.describe()?);
    let count = described.partitions;
    ensure!(
        count <= PARTITIONS_MAX,
        "the inbox has {count} partitions, and the limit is {PARTITIONS_MAX}"
    );
    let is_same_inbox = state.is_inbox(&cluster_id, described.id);
    let is_same_topic = sink
        .topic()
        .await?
        .is_some_and(|topic| topic.id == state.topic_id);
    let fit = match (
        is_same_topic,
        is_same_inbox || state.cluster_id == cluster_id,
    ) {
        (true, true) => Fit::Same,
        (false, true) => Fit::OtherTopic,
        (true, false) => Fit::OtherCluster,
        (false, false) => Fit::OtherTopicAndCluster,
    };
    let is_first = match seek {
        Some(_) => state.partitions.is_empty(),
        None => begins_anew(&settings.job, pull, state, fit)?,
    };
    let topic = topic(settings, (inbox, &described), sink, is_first).await?;
    ensure!(
        !pull.back || state.goes_back || !sink.has_records(topic.partitions).await?,
        "the topic {} has records, which --back would forward; trim the topic, or leave out --back and start a forward job with --all-records",
        pull.topic
    );
    state.goes_back |= pull.back;
    let now = now_ms();
    state.job_created_ms = millis(settings.job.create_time.as_ref());
    if std::mem::replace(&mut state.topic_id, topic.id.clone()) != topic.id {
        state
            .partitions
            .iter_mut()
            .for_each(|partition| partition.forget_own_log(now));
    }
    if is_first {
        let time = settings.start_time();
        let (starts, bounds) = (
            inbox.starts(&described, time)?,
            inbox.bounds(&described.led)?,
        );
        let offsets: Vec<_> = starts.iter().map(|(offset, _)| *offset).collect();
        // A record that was produced after the creation of the job can have an earlier timestamp.
        ensure!(
            pull.start.is_some()
                || seek.is_some()
                || offsets
                    .iter()
                    .zip(bounds.values())
                    .all(|(offset, bounds)| *offset <= bounds.start),
            "the inbox has records from before the creation of the job; set --start (or pull.start) to earliest, with --overdue, to pull them, or to latest to skip them"
        );
        output::warn(&format!("the job begins at the offsets {offsets:?}"));
        state.partitions = starts
            .into_iter()
            .map(|(next, epoch)| Partition::starting_at(next, epoch, now))
            .collect();
        state.drops_below = bounds
            .into_iter()
            .map(|(index, bounds)| (index, bounds.end))
            .collect();
        state.start = pull.start.unwrap_or(LATEST);
        state.delivers_before =
            (pull.overdue() == pb::OverdueAction::Deliver).then_some(state.job_created_ms);
        state.drops_before =
            (pull.overdue() == pb::OverdueAction::Drop).then_some(state.job_created_ms);
    } else if !is_same_inbox {
        if seek.is_none() {
            output::warn(
                "the inbox was deleted, with any unread records, and created again; pulling it from its beginning",
            );
        }
        state.partitions.clear();
        state.drops_below.clear();
    } else if count > state.partitions.len() {
        output::warn(&format!(
            "the inbox has grown to {count} partitions; keys that have moved cannot cancel or replace their earlier records"
        ));
    }
    state.partitions.resize(
        count.max(state.partitions.len()),
        Partition::starting_at(0, None, now),
    );
    if let Some(request) = seek {
        let has_pulled = is_same_inbox && !is_first;
        seek::run(request, (inbox, &described), state, has_pulled)?;
    }
    if !is_same_inbox {
        state.inbox_id = described.id;
    }
    state.cluster_id = cluster_id;
    Ok(topic)
}

async fn topic(
    settings: &Settings,
    (inbox, described): (&Inbox, &Description),
    sink: &Sink,
    is_first: bool,
) -> anyhow::Result<Topic> {
    let (name, back, count) = (
        &settings.pull.topic,
        settings.pull.back,
        described.partitions,
    );
    if is_first {
        if let Some(Topic { partitions, .. }) = sink.topic().await? {
            ensure!(
                partitions == count,
                "the inbox has {count} partitions, and the topic {name} has {partitions}; add partitions, or name another topic with --into"
            );
        } else {
            let of_inbox = inbox.settings().await?;
            ensure!(
                back || !of_inbox.is_empty(),
                "cannot read the retention of the inbox; allow DESCRIBE_CONFIGS for it, or create the topic {name} with {count} partitions"
            );
            sink.create(name, count, settings_like(of_inbox, back))
                .await?;
        }
    }
    let mut topic = sink
        .topic()
        .await?
        .with_context(|| format!("there is no topic {name}; create it to continue, or stop the job to discard its progress"))?;
    sink.adjust(&mut topic, count).await?;
    Ok(topic)
}

#[cfg(test)]
mod tests {
    use admin_client::{time::timestamp, wire::EARLIEST};

    use super::*;

    #[test]
    fn only_a_new_job_for_a_new_topic_leaves_a_progress() {
        let state = State {
            job_created_ms: 1,
            start: LATEST,
            partitions: vec![Partition::starting_at(5, None, 0)],
            ..State::default()
        };
        let (begins, continues, fails) = (Some(true), Some(false), None);
        // The results without a start, with the same one, and with another one.
        for (fit, created_ms, expected) in [
            (Fit::Same, 1, [continues, continues, fails]),
            (Fit::Same, 2, [continues, continues, fails]),
            (Fit::OtherTopic, 1, [continues, continues, fails]),
            (Fit::OtherTopic, 2, [continues, begins, begins]),
            (Fit::OtherCluster, 1, [fails, fails, fails]),
            (Fit::OtherCluster, 2, [fails, fails, fails]),
            (Fit::OtherTopicAndCluster, 1, [fails, fails, fails]),
            (Fit::OtherTopicAndCluster, 2, [fails, begins, begins]),
        ] {
            let job = pb::ForwardJob {
                create_time: Some(timestamp(created_ms)),
                ..Default::default()
            };
            let found = [None, Some(LATEST), Some(EARLIEST)].map(|start| {
                begins_anew(
                    &job,
                    &pb::PullOptions {
                        start,
                        ..Default::default()
                    },
                    &state,
                    fit,
                )
                .ok()
            });
            assert_eq!(found, expected, "{fit:?} {created_ms}");
        }
    }
}
