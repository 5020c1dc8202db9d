//! The topics in which the node stores groups and transactions. They are created when they are first needed, and clients cannot write to
//! them. Each request that needs a new topic waits for its first load, not only the request that has created it.

use std::collections::BTreeMap;

use coordinators::group::Refused;
use data_plane::{Broker, api::error_code::Kafka};
use metadata::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};

use super::auto_create::{self, Wish};

/// Creates the topic of groups if it does not exist.
pub async fn ensure_offsets(broker: &Broker) -> Result<(), Kafka> {
    let config = broker.config.get().groups;
    let configs = vec![
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "producer".to_owned()),
        ("segment.bytes", config.topic_segment_bytes.to_string()),
    ];
    ensure(broker, CONSUMER_OFFSETS, config.topic_partitions, configs).await?;
    broker.groups.first_load().await;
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
    ensure(broker, TRANSACTION_STATE, config.topic_partitions, configs).await?;
    broker.transactions.first_load().await;
    Ok(())
}

/// Creates the topic of share groups if it does not exist.
pub async fn ensure_share_state(broker: &Broker) -> Result<(), Refused> {
    if let Some(why) = broker.metadata.image().share_topic_conflict() {
        return Err(Refused::new(Kafka::InvalidRequest, why));
    }
    let partitions = broker.config.get().groups.share.topic_partitions;
    ensure(broker, SHARE_GROUP_STATE, partitions, Vec::new()).await?;
    broker.share_state().first_load().await;
    Ok(())
}

/// Returns what this node has listed of the shards of a topic, or the error for a client that lists those of all nodes.
pub(super) fn check_list<T>(
    broker: &Broker,
    topic: &str,
    listed: Result<T, Kafka>,
) -> Result<T, Kafka> {
    let image = broker.metadata.image();
    let mut shards = image
        .topics
        .get(topic)
        .into_iter()
        .flat_map(|topic| &topic.partitions);
    // One node reports the shards without a leader, so that clients still get the lists of the other nodes.
    let first_node = image.live_brokers().next().map(|(id, _)| id);
    let reports_lack =
        first_node == Some(broker.node_id) && shards.any(|shard| shard.leader.is_none());
    list_result(reports_lack, listed)
}

/// Fails if a shard has no leader: no node lists that shard, so a client would take the sum of the lists for complete. Replaces
/// `NOT_COORDINATOR`, which Kafka's clients do not expect, because a list has no coordinator that they could look up again.
fn list_result<T>(lacks_leader: bool, listed: Result<T, Kafka>) -> Result<T, Kafka> {
    if lacks_leader || matches!(listed, Err(Kafka::NotCoordinator)) {
        return Err(Kafka::CoordinatorNotAvailable);
    }
    listed
}

/// Creates a topic if it does not exist.
async fn ensure(
    broker: &Broker,
    topic: &str,
    partitions: i32,
    configs: Vec<(&str, String)>,
) -> Result<(), Kafka> {
    if broker.metadata.image().topics.contains_key(topic) {
        return Ok(());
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
        Ok(()) | Err((Kafka::TopicAlreadyExists, _)) => Ok(()),
        Err((code, why)) => {
            tracing::warn!(topic, ?code, why, "cannot be made");
            Err(Kafka::CoordinatorNotAvailable)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_fails_while_a_shard_has_no_coordinator() {
        let unavailable: Result<(), _> = Err(Kafka::CoordinatorNotAvailable);
        let loading: Result<(), _> = Err(Kafka::CoordinatorLoadInProgress);
        assert_eq!(list_result(false, Ok(())), Ok(()));
        assert_eq!(list_result(true, Ok(())), unavailable);
        assert_eq!(
            list_result::<()>(false, Err(Kafka::NotCoordinator)),
            unavailable
        );
        assert_eq!(list_result(false, loading), loading);
    }
}
