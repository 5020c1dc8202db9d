//! Expires the offsets of the groups that this node coordinates.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use common::units::{DueTime, PartitionKey, TimestampMs, TopicId};
use coordinators::group::{DueTimes, LatestDueTime, Position};
use data_plane::Broker;
use metadata::Topic;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{Question, ask, lag::RecordsLeft};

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
    let positions =
        tokio::task::spawn_blocking(move || groups.positions_without_due_time()).await?;
    let due_times = due_times(broker, positions).await;
    Ok(timeout(TIMEOUT, broker.groups.expire(&due_times)).await??)
}

/// Returns the latest due times of the topics of which all leaders answer, and the positions with unread records.
async fn due_times(broker: &Broker, positions: HashSet<Position>) -> DueTimes {
    let names: HashSet<_> = positions.iter().map(|at| at.topic.clone()).collect();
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
    let topics: HashMap<_, _> = topics.collect();
    let has_held = topics.values().any(|topic| topic.due > DueTime(0));
    let unread = if has_held {
        unread(broker, positions).await
    } else {
        HashSet::new()
    };
    let retention_ms = broker.config.get().groups.offsets_retention_ms;
    let now = broker.now();
    let doubted_ms = broker.clock.doubted_ms();
    DueTimes {
        asked,
        topics,
        unread,
        paused_ms: (image.backup.paused_ms(retention_ms, now.0)).saturating_add(doubted_ms),
    }
}

/// Returns the positions behind which their leaders have a record.
async fn unread(broker: &Broker, mut positions: HashSet<Position>) -> HashSet<Position> {
    let asked = positions
        .iter()
        .map(|at| (at.topic.as_str(), at.partition, at.offset));
    let left = RecordsLeft::at(broker, asked.collect()).await;
    positions.retain(|at| left.get(&at.topic, at.partition, at.offset) > Some(0));
    positions
}

fn partitions(topic: &Topic) -> impl Iterator<Item = PartitionKey> {
    let indexes = (0..).take(topic.partitions.len());
    indexes.map(|index| PartitionKey {
        topic: topic.id,
        index,
    })
}
