//! Asks the leaders of a topic's partitions about their schedule keys and their waiting work. `here` answers for the partitions of this node.

mod call;
mod here;

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use bytes::Bytes;
use common::{
    Retry,
    blocking::run_in_place,
    units::{NodeId, TopicId},
};
use futures::future::join_all;
use metadata::Topic;
use partition::{Partition, held::read::Loader};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, timeout_at};

use self::call::FoundKeys;
pub use self::call::InUse;
pub(super) use self::call::{FoundRecord, Sought};
pub(crate) use self::{call::Call, here::answer};
use crate::Broker;

/// How long the search for keys in use waits for a leader, or for the next one.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(10);
const SURVEY_RETRY_EVERY: Duration = Duration::from_millis(250);
/// How long a copy waits for the leaders of other partitions.
const FIND_SCHEDULES_TIMEOUT: Duration = Duration::from_secs(2);
/// The most cancels of one call.
const CANCELS_PER_CALL: usize = 2_000;

/// Sends a call about held records to another node.
pub(crate) async fn ask<T: DeserializeOwned>(
    broker: &Broker,
    node: NodeId,
    call: &impl Serialize,
    timeout: Duration,
) -> Result<T, String> {
    let payload = peers::json(call)?;
    let answer = (broker.metadata).call_broker(node, peers::Kind::Schedules, payload, timeout);
    let answer = answer
        .await
        .map_err(|error| format!("node {node}: {error}"))?;
    serde_json::from_slice(&answer).map_err(|error| error.to_string())
}

/// Sends each leader the `call` for its partitions, without the partition `except`. Returns what they answer by the deadline.
pub(crate) async fn ask_each<T: DeserializeOwned>(
    broker: &Broker,
    (topic, except): (&Topic, Option<i32>),
    call: impl Fn(Vec<i32>) -> Call,
    deadline: Instant,
) -> Vec<Result<T, String>> {
    let mut by_leader = BTreeMap::<_, Vec<i32>>::new();
    for (index, partition) in (0..).zip(&topic.partitions) {
        if Some(index) != except {
            by_leader.entry(partition.leader).or_default().push(index);
        }
    }
    let answers = by_leader.into_iter().map(async |(leader, led)| {
        let Some(node) = leader else {
            return Err(format!(
                "partition {} has no leader",
                led.first().unwrap_or(&0)
            ));
        };
        if node != broker.node_id && broker.member.is_some() {
            return ask(broker, node, &call(led), deadline - Instant::now()).await;
        }
        let answer = timeout_at(deadline, answer(broker, call(led))).await;
        let answer = answer.map_err(|_| format!("node {node} needs too long for the search"))??;
        serde_json::from_value(answer).map_err(|error| error.to_string())
    });
    join_all(answers.collect::<Vec<_>>()).await
}

/// Asks all leaders of a topic, again and again until all have answered. Fails if a partition stays offline.
pub(crate) async fn survey<T: DeserializeOwned>(
    broker: &Broker,
    topic: TopicId,
    call: impl Fn(u64, Vec<i32>) -> Call,
) -> Result<Vec<T>, String> {
    let mut retry = Retry::every(SURVEY_RETRY_EVERY).within(SURVEY_TIMEOUT);
    loop {
        let image = broker.metadata.image();
        let Some(found) = image.topic_by_id(topic) else {
            return Ok(Vec::new());
        };
        let deadline = Instant::now() + SURVEY_TIMEOUT / 2;
        let answers = ask_each(
            broker,
            (found, None),
            |led| call(image.version, led),
            deadline,
        );
        match answers.await.into_iter().collect() {
            Err(_) if retry.pause().await => {}
            answers => return answers,
        }
    }
}

/// Returns whether a topic has a recurring schedule. Nodes of release 0.4.0 know no other survey.
pub async fn has_schedules(broker: &Broker, topic: TopicId) -> Result<bool, String> {
    let answers = survey(broker, topic, |_, led| Call::HasSchedules(topic, led)).await?;
    Ok(answers.contains(&true))
}

/// Returns the schedule keys and message ids that a topic has. Each leader first waits for the metadata of this node, and so for a seal in it.
pub async fn in_use(broker: &Broker, topic: TopicId) -> Result<InUse, String> {
    let call = |version, partitions| Call::InUse {
        topic,
        partitions,
        version,
    };
    let answers: Vec<InUse> = survey(broker, topic, call).await?;
    Ok(answers.into_iter().fold(InUse::NONE, InUse::merge))
}

/// Returns those keys that the partition `own` lacks, and that others have: as schedules, or in a topic that refuses misplaced records.
pub async fn held_elsewhere(
    broker: &Broker,
    topic: &Topic,
    own: &Partition,
    keys: &[Bytes],
) -> Result<HashSet<Bytes>, String> {
    let mut loader = Loader::new(own.held());
    let keys: Vec<_> = run_in_place(|| {
        let lacking = keys
            .iter()
            .filter(|key| matches!(loader.load_keyed(key, true), Ok(None)));
        lacking.map(|key| (key.to_vec(), ())).collect()
    });
    let mut found = HashSet::new();
    if keys.is_empty() {
        return Ok(found);
    }
    let call = |led| Call::FindKeys(topic.id, led, keys.clone());
    let deadline = Instant::now() + FIND_SCHEDULES_TIMEOUT;
    for answer in ask_each(broker, (topic, Some(own.key.index)), call, deadline).await {
        let (keys, closed): (FoundKeys, Option<i32>) = answer?;
        if let Some(index) = closed {
            return Err(format!("partition {index} is not open"));
        }
        found.extend(keys.into_iter().map(|(key, _)| Bytes::from(key)));
    }
    Ok(found)
}

/// Returns the records that some cancels name in the partitions of a topic, without the partition `except`. Ends with the first call that finds some, or
/// after a second. Leaves out the partitions that do not answer.
pub(super) async fn find_cancelled(
    broker: &Broker,
    (topic, except): (TopicId, Option<i32>),
    sought: &[Sought],
) -> Vec<FoundRecord> {
    let image = broker.metadata.image();
    let deadline = Instant::now() + call::FIND_TIMEOUT;
    let Some(of_image) = image.topic_by_id(topic) else {
        return Vec::new();
    };
    for (number, some) in sought.chunks(CANCELS_PER_CALL).enumerate() {
        let call = |partitions| Call::FindCancelled {
            topic,
            partitions,
            sought: some.to_vec(),
        };
        let answers =
            ask_each::<Vec<FoundRecord>>(broker, (of_image, except), call, deadline).await;
        let found = answers
            .into_iter()
            .flatten()
            .flatten()
            .map(|found| FoundRecord {
                place: number * CANCELS_PER_CALL + found.place,
                ..found
            });
        let found: Vec<_> = found.collect();
        if !found.is_empty() || Instant::now() >= deadline {
            return found;
        }
    }
    Vec::new()
}
