//! Asks the leaders of a topic's partitions about their held records: whether they have schedules, which keys these have, and how many of their records are due.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use common::{
    blocking::run_in_place,
    units::{NodeId, PartitionKey, TimestampMs, TopicId},
};
use futures::future::{join_all, try_join_all};
use metadata::{Image, Topic};
use partition::{Partition, Slot, held::read::Loader};
use peers::{Kind, Payload, json};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use settings::topic_config::MAX_DELIVERIES;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::Broker;

/// The time between two divisions of the topics' limits.
const SHARE_INTERVAL: Duration = Duration::from_millis(250);
/// Records count as demand this long before they are due. The other nodes lower their shares in that time.
const DEMAND_AHEAD_MS: i64 = 1_000;
/// The most records of a topic that a node counts.
const DEMAND_MAX: u64 = 20_000;
/// The weight of a due record, where a node without any has the weight 1.
const WEIGHT_OF_RECORD: u64 = 100;
/// How long the search for schedules waits for a leader, or for the next one.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a search for keys waits for the leaders of other partitions.
const FIND_TIMEOUT: Duration = Duration::from_secs(2);

/// Schedule keys. Nodes of release 0.4.0 send and require a `null` after each.
type SoughtKeys = Vec<(Vec<u8>, ())>;
/// Schedule keys, each with the partition that has its recurring schedule.
type FoundKeys = Vec<(Vec<u8>, i32)>;

/// The number of records that are about to be due on a node, for each topic with a limit.
type Demand = HashMap<TopicId, u64>;

#[derive(Debug, Serialize, Deserialize)]
enum Call {
    /// Asks for the [`Demand`].
    Demand,
    /// Asks whether one of these partitions of a topic has a recurring schedule.
    HasSchedules(TopicId, Vec<i32>),
    /// Asks for the [`FoundKeys`] in these partitions of a topic.
    FindKeys(TopicId, Vec<i32>, SoughtKeys),
    /// Asks for the records with these schedule keys in the partitions of a topic that the node leads.
    FindHeld(TopicId, Vec<Vec<u8>>),
}

/// The held record of a schedule key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeldKey {
    pub(crate) key: Vec<u8>,
    pub(crate) partition: i32,
    /// Tells the record from a later one. Unlike the schedule id, it stays the same for all occurrences of a schedule.
    created_ms: i64,
}

/// Answers a call of another node.
pub async fn answer(broker: &Broker, request: &[u8]) -> Result<Payload, String> {
    match serde_json::from_slice(request).map_err(|error| error.to_string())? {
        Call::Demand => json(&*broker.demand.lock()),
        Call::HasSchedules(topic, partitions) => json(&search(broker, topic, partitions).await?),
        Call::FindKeys(topic, partitions, keys) => {
            json(&find_keys(broker, topic, partitions, keys).await?)
        }
        Call::FindHeld(topic, keys) => json(&find_held_here(broker, topic, keys).await),
    }
}

async fn ask<T: DeserializeOwned>(
    broker: &Broker,
    node: NodeId,
    call: &Call,
    timeout: Duration,
) -> Result<T, String> {
    let metadata = &broker.metadata;
    let answer = metadata
        .call_broker(node, Kind::Schedules, json(call)?, timeout)
        .await;
    let answer = answer.map_err(|error| format!("node {node}: {error}"))?;
    serde_json::from_slice(&answer).map_err(|error| error.to_string())
}

/// Returns whether a topic has a recurring schedule. Fails if a partition stays offline.
pub async fn has_schedules(broker: &Broker, topic: TopicId) -> Result<bool, String> {
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    loop {
        let image = broker.metadata.image();
        let Some(found) = image.topic_by_id(topic) else {
            return Ok(false);
        };
        let answers = leaders(found).into_iter().map(async |node| {
            let led = (0..)
                .zip(&found.partitions)
                .filter(|(_, p)| p.leader == Some(node));
            let led = led.map(|(index, _)| index).collect();
            if node == broker.node_id || !image.has_members() {
                return search(broker, topic, led).await;
            }
            ask(
                broker,
                node,
                &Call::HasSchedules(topic, led),
                SEARCH_TIMEOUT / 2,
            )
            .await
        });
        let answers = match found.partitions.iter().position(|p| p.leader.is_none()) {
            Some(index) => Err(format!("partition {index} has no leader")),
            None => try_join_all(answers).await,
        };
        match answers {
            Err(_) if Instant::now() < deadline => sleep(SHARE_INTERVAL).await,
            answers => return Ok(answers?.contains(&true)),
        }
    }
}

/// Searches partitions that this node leads for a schedule.
async fn search(broker: &Broker, topic: TopicId, partitions: Vec<i32>) -> Result<bool, String> {
    let registry = Arc::clone(&broker.registry);
    let found = tokio::task::spawn_blocking(move || {
        for index in partitions {
            match registry.get(PartitionKey { topic, index }) {
                Some(Slot::Online(partition)) => {
                    if partition
                        .held()
                        .has_schedules()
                        .map_err(|e| e.to_string())?
                    {
                        return Ok(true);
                    }
                }
                _ => {
                    return Err(format!(
                        "partition {index} is offline, or changes its leader"
                    ));
                }
            }
        }
        Ok(false)
    });
    found.await.map_err(|error| error.to_string())?
}

/// Returns those keys of the partition `own` whose recurring schedules are in other partitions only, with these partitions. A leader
/// that cannot be asked is left out, and the second result says why.
pub async fn find_elsewhere(
    broker: &Broker,
    topic: &Topic,
    own: &Partition,
    keys: &[Bytes],
) -> (HashMap<Bytes, i32>, Option<String>) {
    let (index, mut loader) = (own.key.index, Loader::new(own.held()));
    let keys: SoughtKeys = run_in_place(|| {
        let lacking = keys
            .iter()
            .filter(|key| matches!(loader.load_keyed(key, true), Ok(None)));
        lacking.map(|key| (key.to_vec(), ())).collect()
    });
    if keys.is_empty() {
        return (HashMap::new(), None);
    }
    let image = broker.metadata.image();
    let mut by_leader: HashMap<NodeId, Vec<i32>> = HashMap::new();
    for (other, partition) in (0..).zip(&topic.partitions) {
        if other != index {
            by_leader
                .entry(partition.leader_id())
                .or_default()
                .push(other);
        }
    }
    let answers = by_leader.into_iter().map(async |(node, led)| {
        if node == broker.node_id || !image.has_members() {
            return find_keys(broker, topic.id, led, keys.clone()).await;
        }
        if node == NodeId::NONE {
            return Err("a partition has no leader that can be asked".to_owned());
        }
        ask(
            broker,
            node,
            &Call::FindKeys(topic.id, led, keys.clone()),
            FIND_TIMEOUT,
        )
        .await
    });
    let (mut found, mut failure) = (HashMap::new(), None);
    for answer in join_all(answers).await {
        match answer {
            Ok((keys, closed)) => {
                found.extend(keys.into_iter().map(|(key, index)| (key.into(), index)));
                failure = failure.or(closed.map(|index| format!("partition {index} is not open")));
            }
            Err(why) => {
                tracing::debug!(topic = %topic.name, why, "some partitions are not searched for schedule keys");
                failure = Some(why);
            }
        }
    }
    (found, failure)
}

/// Searches partitions that this node leads for the recurring schedules with these keys. One that has ended does not count: its key
/// may be in use in another partition since. Also returns a partition that is not open.
async fn find_keys(
    broker: &Broker,
    topic: TopicId,
    partitions: Vec<i32>,
    keys: SoughtKeys,
) -> Result<(FoundKeys, Option<i32>), String> {
    let registry = Arc::clone(&broker.registry);
    let found = tokio::task::spawn_blocking(move || {
        let (mut found, mut closed) = (FoundKeys::new(), None);
        for index in partitions {
            let Some(Slot::Online(partition)) = registry.get(PartitionKey { topic, index }) else {
                closed = Some(index);
                continue;
            };
            let mut loader = Loader::new(partition.held());
            for (key, ()) in &keys {
                let held = loader.load_by_key(key).map_err(|e| e.to_string())?;
                if held.is_some_and(|held| held.repeats()) {
                    found.push((key.clone(), index));
                }
            }
        }
        Ok((found, closed))
    });
    found.await.map_err(|error| error.to_string())?
}

/// Returns the held records with these schedule keys in all partitions of a topic. Leaves out leaders that cannot be asked.
pub(crate) async fn find_held(broker: &Broker, topic: TopicId, keys: &[Vec<u8>]) -> Vec<HeldKey> {
    let image = broker.metadata.image();
    let mut found = find_held_here(broker, topic, keys.to_vec()).await;
    if let Some(of_cluster) = image.topic_by_id(topic).filter(|_| image.has_members()) {
        let call = Call::FindHeld(topic, keys.to_vec());
        let others = leaders(of_cluster)
            .into_iter()
            .filter(|node| *node != broker.node_id);
        let answers = others.map(|node| ask::<Vec<HeldKey>>(broker, node, &call, FIND_TIMEOUT));
        found.extend(
            join_all(answers.collect::<Vec<_>>())
                .await
                .into_iter()
                .flatten()
                .flatten(),
        );
    }
    found
}

async fn find_held_here(broker: &Broker, topic: TopicId, keys: Vec<Vec<u8>>) -> Vec<HeldKey> {
    let mut partitions = broker.registry.online();
    partitions.retain(|partition| partition.key.topic == topic);
    let found = tokio::task::spawn_blocking(move || {
        let mut found = Vec::new();
        for partition in partitions {
            let mut loader = Loader::new(partition.held());
            // Requests for the records report errors of the disk.
            found.extend(keys.iter().filter_map(|key| {
                Some(HeldKey {
                    created_ms: loader.load_by_key(key).ok()??.created.0,
                    key: key.clone(),
                    partition: partition.key.index,
                })
            }));
        }
        found
    });
    found.await.unwrap_or_default()
}

/// Divides the limit of each topic between the leaders of its partitions, in proportion to their demand. Runs until the node stops.
pub async fn share_limits(broker: Arc<Broker>, stopped: CancellationToken) {
    let mut images = broker.metadata.watch();
    let share = async {
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let limited = limited_topics(&image, broker.node_id);
            let is_idle = limited.is_empty();
            broker
                .fire
                .limits()
                .set_shares(shares(&broker, limited).await);
            sleep(SHARE_INTERVAL).await;
            if is_idle && images.changed().await.is_err() {
                return;
            }
        }
    };
    stopped.run_until_cancelled(share).await;
}

/// Returns the topics with a limit of which a node leads a partition, each with the most records that count as demand.
fn limited_topics(image: &Image, node: NodeId) -> Vec<(Arc<Topic>, u64)> {
    let limited = image.topics.values().filter_map(|topic| {
        let rate: u64 = topic.configs.get(MAX_DELIVERIES)?.trim().parse().ok()?;
        let leads = topic.partitions.iter().any(|p| p.leader == Some(node));
        // While deliveries are paused, the demand is counted for the moment when they continue.
        leads.then(|| (Arc::clone(topic), rate.clamp(1, DEMAND_MAX)))
    });
    limited.collect()
}

fn leaders(topic: &Topic) -> BTreeSet<NodeId> {
    let all = topic
        .partitions
        .iter()
        .map(metadata::PartitionState::leader_id);
    all.filter(|node| *node != NodeId::NONE).collect()
}

async fn shares(
    broker: &Arc<Broker>,
    limited: Vec<(Arc<Topic>, u64)>,
) -> HashMap<TopicId, (u64, u64)> {
    let (of, topics) = (Arc::clone(broker), limited.clone());
    let own = tokio::task::spawn_blocking(move || {
        let demand = topics
            .iter()
            .map(|(topic, max)| (topic.id, count_due(&of, topic, *max)));
        demand.collect::<Demand>()
    });
    let own = own.await.unwrap_or_default();
    broker.demand.lock().clone_from(&own);
    let nodes: BTreeSet<NodeId> = limited
        .iter()
        .flat_map(|(topic, _)| leaders(topic))
        .collect();
    let config = broker.config.get();
    let timeout =
        (config.cluster.as_ref()).map_or(SHARE_INTERVAL, |cluster| cluster.timeouts.lease());
    let demands = nodes.into_iter().map(async |node| {
        if node == broker.node_id {
            return (node, own.clone());
        }
        (
            node,
            ask(broker, node, &Call::Demand, timeout)
                .await
                .unwrap_or_default(),
        )
    });
    let demands: HashMap<NodeId, Demand> = join_all(demands).await.into_iter().collect();
    let shares = limited.iter().map(|(topic, max)| {
        // A node that does not answer may deliver all it can. A node without demand keeps a share for new records.
        let demand = |node: NodeId| {
            demands
                .get(&node)
                .and_then(|of| of.get(&topic.id))
                .unwrap_or(max)
        };
        let weight = |node: NodeId| demand(node) * WEIGHT_OF_RECORD + 1;
        (
            topic.id,
            (
                weight(broker.node_id),
                leaders(topic).into_iter().map(weight).sum(),
            ),
        )
    });
    shares.collect()
}

/// Counts the records of a topic that are about to be due on this node, up to `max`. Blocks on the disk.
fn count_due(broker: &Broker, topic: &Topic, max: u64) -> u64 {
    let by = TimestampMs(broker.now().0 + DEMAND_AHEAD_MS);
    let mut count = 0;
    for (index, _) in (0..).zip(&topic.partitions) {
        if count < max
            && let Some(Slot::Online(partition)) = broker.registry.get(PartitionKey {
                topic: topic.id,
                index,
            })
            && partition.has_enough_replicas()
        {
            count += partition
                .held()
                .backlog(by, max - count)
                .map_or(0, |backlog| backlog.due);
        }
    }
    count.min(max)
}
