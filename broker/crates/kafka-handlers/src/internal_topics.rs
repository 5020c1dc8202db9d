//! The topics in which the node stores groups and transactions. They are created when they are first needed, and clients cannot write to
//! them.

use std::{collections::BTreeMap, future::Future, time::Duration};

use coordinators::group::Refused;
use data_plane::{Broker, api::error_code::Kafka};
use metadata::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use tokio::time::timeout;

use super::auto_create::{self, Wish};

/// How long a request waits until a new coordinator is loaded.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates the topic of groups if it does not exist.
pub async fn ensure_offsets(broker: &Broker) -> Result<(), Kafka> {
    let config = broker.config.get().groups;
    let configs = vec![
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "producer".to_owned()),
        ("segment.bytes", config.topic_segment_bytes.to_string()),
    ];
    let made = ensure(broker, CONSUMER_OFFSETS, config.topic_partitions, configs).await?;
    wait_if(made, broker.groups.loaded()).await;
    Ok(())
}

/// Creates the topic of transactions if it does not exist.
pub(super) async fn ensure_transactions(broker: &Broker) -> Result<(), Kafka> {
    let config = broker.config.get().transactions;
    let configs = vec![
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "uncompressed".to_owned()),
        ("segment.bytes", config.topic_segment_bytes.to_string()),
    ];
    let made = ensure(broker, TRANSACTION_STATE, config.topic_partitions, configs).await?;
    wait_if(made, broker.transactions.loaded()).await;
    Ok(())
}

/// Creates the topic of share groups if it does not exist.
pub async fn ensure_share_state(broker: &Broker) -> Result<(), Refused> {
    if let Some(why) = broker.metadata.image().share_topic_conflict() {
        return Err(Refused::new(Kafka::InvalidRequest, why));
    }
    let partitions = broker.config.get().groups.share.topic_partitions;
    let made = ensure(broker, SHARE_GROUP_STATE, partitions, Vec::new()).await?;
    wait_if(made, broker.share_state().loaded()).await;
    Ok(())
}

/// Waits until a new coordinator is loaded. This takes less time than a client that finds it loading waits before it retries.
async fn wait_if(made: bool, loaded: impl Future<Output = ()>) {
    if made && timeout(LOAD_TIMEOUT, loaded).await.is_err() {
        tracing::warn!("a new coordinator takes long to load");
    }
}

/// Creates a topic if it does not exist. Returns whether it did so.
async fn ensure(
    broker: &Broker,
    topic: &str,
    partitions: i32,
    configs: Vec<(&str, String)>,
) -> Result<bool, Kafka> {
    if broker.metadata.image().topics.contains_key(topic) {
        return Ok(false);
    }
    let wish = Wish {
        name: topic.to_owned(),
        partitions,
        replication_factor: auto_create::factor_of_cluster(&broker.metadata.image()),
        assignments: None,
        configs: configs
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect::<BTreeMap<_, _>>(),
    };
    match auto_create::create(broker, wish).await {
        Ok(()) | Err((Kafka::TopicAlreadyExists, _)) => Ok(true),
        Err((code, why)) => {
            tracing::warn!(topic, ?code, why, "cannot be made");
            Err(Kafka::CoordinatorNotAvailable)
        }
    }
}
