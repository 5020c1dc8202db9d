//! Expires the offsets of the groups that this node coordinates.

use std::{collections::HashSet, sync::Arc, time::Duration};

use common::units::{DueTime, PartitionKey, TimestampMs, TopicId};
use coordinators::group::{DueTimes, LatestDueTime};
use data_plane::Broker;
use metadata::Topic;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{Question, ask};

/// How long a leader may search its partitions, and how long the changes may take to be committed.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Checks the offsets every `offsets.retention.check.interval.ms`.
pub async fn run(broker: Arc<Broker>, stopped: CancellationToken) {
    let checks = async {
        loop {
            let every_ms = broker.config.get().groups.offsets_check_interval_ms;
            sleep(Duration::from_millis(every_ms.unsigned_abs())).await;
            if let Err(error) = check(&broker).await {
                warn!(%error, "cannot remove expired offsets; the next check tries again");
            }
        }
    };
    stopped.run_until_cancelled(checks).await;
}

async fn check(broker: &Broker) -> anyhow::Result<()> {
    if broker.config.get().backup.restore_pending || broker.clock.expiry_time().is_none() {
        return Ok(());
    }
    let groups = broker.groups.clone();
    let topics = tokio::task::spawn_blocking(move || groups.topics_without_due_time()).await?;
    let due_times = due_times(broker, topics).await;
    Ok(timeout(TIMEOUT, broker.groups.expire(&due_times)).await??)
}

/// Returns the latest due times of the topics of which all leaders answer.
async fn due_times(broker: &Broker, names: HashSet<String>) -> DueTimes {
    // The times of commits do not follow the steps of a test.
    let asked = TimestampMs(broker.clock.wall().0 - broker.clock.moved_ms());
    let image = broker.metadata.image();
    let topics = names.iter().filter_map(|name| image.topics.get(name));
    let keys = topics.flat_map(|topic| partitions(topic));
    let questions = keys.map(|key| (key, Question::LatestDue)).collect();
    let answers = ask(broker, questions, TIMEOUT).await;
    let topics = names.into_iter().filter_map(|name| {
        let (mut id, mut due) = (TopicId::nil(), DueTime(0));
        if let Some(topic) = image.topics.get(&name) {
            id = topic.id;
            for key in partitions(topic) {
                due = due.max(DueTime(*answers.get(&key)?.first()?));
            }
        }
        Some((name, LatestDueTime { id, due }))
    });
    DueTimes {
        asked,
        topics: topics.collect(),
        paused_ms: (image.backup).paused_ms(
            broker.config.get().groups.offsets_retention_ms,
            broker.now().0,
        ),
    }
}

fn partitions(topic: &Topic) -> impl Iterator<Item = PartitionKey> {
    let indexes = (0..).take(topic.partitions.len());
    indexes.map(|index| PartitionKey {
        topic: topic.id,
        index,
    })
}
