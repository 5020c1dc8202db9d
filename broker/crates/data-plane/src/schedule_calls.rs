//! Answers the calls of other nodes about held records, and divides the limits of deliveries between the leaders of a topic's partitions.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use common::units::{NodeId, PartitionKey, TimestampMs, TopicId};
use futures::future::join_all;
use metadata::{Image, Topic};
use partition::Slot;
use peers::{Payload, json};
use serde::{Deserialize, Serialize};
use settings::topic_config::MAX_DELIVERIES;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    Broker,
    key_placements::leaders::{self, ask},
};

/// The time between two divisions of the topics' limits.
const SHARE_INTERVAL: Duration = Duration::from_millis(250);
/// Records count as demand this long before they are due. The other nodes lower their shares in that time.
const DEMAND_AHEAD_MS: i64 = 1_000;
/// The most records of a topic that a node counts.
const DEMAND_MAX: u64 = 20_000;
/// The weight of a due record, where a node without any has the weight 1.
const WEIGHT_OF_RECORD: u64 = 100;

/// The number of records that are about to be due on a node, for each topic with a limit.
type Demand = HashMap<TopicId, u64>;

#[derive(Debug, Serialize, Deserialize)]
enum Call {
    /// Asks for the [`Demand`].
    Demand,
    /// Asks about schedule keys.
    #[serde(untagged)]
    Keys(leaders::Call),
}

/// Answers a call of another node.
pub async fn answer(broker: &Broker, request: &[u8]) -> Result<Payload, String> {
    match serde_json::from_slice(request).map_err(|error| error.to_string())? {
        Call::Demand => json(&*broker.demand.lock()),
        Call::Keys(call) => json(&leaders::answer(broker, call).await?),
    }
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
