//! The common part of the transaction APIs.

use std::time::Duration;

use common::units::Producer;
use coordinators::transaction::{
    Partitions, TransactionCall,
    markers::{self, Node},
};
use metadata::TRANSACTION_STATE;
use peers::{Payload, json};
use storage::control::{Marker, MarkerKind};

use super::{error_code::Kafka, lookup};
use crate::Broker;

/// Replaces `PRODUCER_FENCED` by `INVALID_PRODUCER_EPOCH` for clients that do not know it.
pub fn or_older(code: Kafka, says_fenced: bool) -> Kafka {
    match code {
        Kafka::ProducerFenced if !says_fenced => Kafka::InvalidProducerEpoch,
        code => code,
    }
}

/// What a request that writes in a transaction expects of the broker, by its version. Source: Apache Kafka,
/// `TransactionSupportedOperation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Support {
    /// The client has added the partition, and does not know `TRANSACTION_ABORTABLE`.
    Verified,
    /// The client has added the partition, and knows `TRANSACTION_ABORTABLE`.
    VerifiedOrAbortable,
    /// The broker adds the partition (KIP-890).
    Added,
}

impl Support {
    const ALL: [Self; 3] = [Self::Verified, Self::VerifiedOrAbortable, Self::Added];

    /// Returns what a request of a version expects. `abortable` and `added` are the first versions of the two newer kinds.
    pub fn of(version: i16, abortable: i16, added: i16) -> Self {
        if version >= added {
            Self::Added
        } else if version >= abortable {
            Self::VerifiedOrAbortable
        } else {
            Self::Verified
        }
    }
}

/// How long to wait before partitions are added again, while the previous transaction still ends, and how often. Source: Apache Kafka,
/// `add.partitions.to.txn.retry.backoff.ms`, `.max.ms`.
const RETRY_AFTER: Duration = Duration::from_millis(20);
const RETRIES: u32 = 5;
/// The transaction version of clients for which the broker adds partitions.
const ADDED_VERSION: i16 = 2;

/// Makes sure that partitions are part of a transaction. A fenced producer gets [`Kafka::InvalidProducerEpoch`]. The coordinator can be another node.
pub async fn take_part(
    broker: &Broker,
    id: &str,
    producer: Producer,
    partitions: Vec<(String, i32)>,
    support: Support,
) -> Vec<((String, i32), Result<(), Kafka>)> {
    let coordinator = coordinators::node_of(&broker.metadata.image(), TRANSACTION_STATE, id);
    let Some(node) = coordinator.filter(|node| *node != broker.node_id) else {
        return take_part_here(broker, id, producer, partitions, support).await;
    };
    let call = TransactionCall::TakePart {
        id: id.to_owned(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        places: partitions.clone(),
        support: support as u8,
    };
    let codes = call.call::<Vec<i16>>(&broker.metadata, node).await;
    let codes = codes.unwrap_or_else(|why| {
        tracing::debug!(why, "the coordinator of a transaction cannot be asked now");
        vec![Kafka::CoordinatorNotAvailable.code(); partitions.len()]
    });
    let results = codes.into_iter().map(|code| match code {
        0 => Ok(()),
        code => Err(Kafka::try_from_code(code).unwrap_or(Kafka::Unknown(code))),
    });
    partitions.into_iter().zip(results).collect()
}

/// Works as [`take_part`] does, for transactions that this node coordinates.
async fn take_part_here(
    broker: &Broker,
    id: &str,
    producer: Producer,
    partitions: Vec<(String, i32)>,
    support: Support,
) -> Vec<((String, i32), Result<(), Kafka>)> {
    let for_client = |code: Kafka| match code {
        Kafka::ProducerFenced => Kafka::InvalidProducerEpoch,
        Kafka::TransactionAbortable if support == Support::Verified => Kafka::InvalidTxnState,
        code => code,
    };
    if support != Support::Added {
        if !broker.transactions.verifies() {
            return partitions.into_iter().map(|p| (p, Ok(()))).collect();
        }
        return match broker.transactions.verify(id, producer, &partitions) {
            Ok(each) => {
                let each = each
                    .into_iter()
                    .map(|verified| verified.map_err(for_client));
                partitions.into_iter().zip(each).collect()
            }
            Err(code) => {
                let refused = partitions.into_iter();
                refused.map(|p| (p, Err(for_client(code)))).collect()
            }
        };
    }
    let mut all = Partitions::new();
    for (topic, index) in &partitions {
        all.entry(topic.clone()).or_default().insert(*index);
    }
    let mut left = RETRIES;
    let added = loop {
        let adding = broker.transactions.add(id, producer, &all, ADDED_VERSION);
        match adding.await {
            Err(Kafka::ConcurrentTransactions) if left > 0 => {
                left -= 1;
                tokio::time::sleep(RETRY_AFTER).await;
            }
            added => break added.map_err(for_client),
        }
    };
    partitions.into_iter().map(|p| (p, added)).collect()
}

/// Answers another node of the cluster.
pub async fn answer_node(broker: &Broker, payload: &[u8]) -> Result<Payload, String> {
    let call = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
    match call {
        TransactionCall::Committing(shards) => {
            json(&(broker.transactions.committing(&shards)).map_err(|error| error.to_string())?)
        }
        TransactionCall::WriteMarkers {
            producer_id,
            producer_epoch,
            commit,
            coordinator_epoch,
            transaction_version,
            places,
        } => {
            let node = Node {
                metadata: &broker.metadata,
                registry: &broker.registry,
                groups: &broker.groups,
                fire: &broker.fire,
            };
            let producer = Producer {
                id: producer_id,
                epoch: producer_epoch,
            };
            let marker = Marker {
                kind: if commit {
                    MarkerKind::Commit
                } else {
                    MarkerKind::Abort
                },
                coordinator_epoch,
                transaction_version,
            };
            json(&markers::write_here(&node, producer, marker, places).await)
        }
        TransactionCall::TakePart {
            id,
            producer_id,
            producer_epoch,
            places,
            support,
        } => {
            let producer = Producer {
                id: producer_id,
                epoch: producer_epoch,
            };
            // If this node learns of a topic later than the others, it could not write its markers.
            let image = broker.metadata.image();
            let is_known = |(topic, index): &(String, i32)| {
                let topic = image.topics.get(topic.as_str());
                topic.is_some_and(|topic| lookup::is_there(topic, *index).is_ok())
            };
            if !places.iter().all(is_known) {
                let code = Kafka::CoordinatorNotAvailable.code();
                return json(&vec![code; places.len()]);
            }
            let support = Support::ALL.into_iter().find(|s| *s as u8 == support);
            let support = support.ok_or("the other node runs a later release")?;
            let results = take_part_here(broker, &id, producer, places, support).await;
            let codes = results
                .into_iter()
                .map(|(_, result)| result.err().map_or(0, |code| code.code()));
            json(&codes.collect::<Vec<i16>>())
        }
    }
}
