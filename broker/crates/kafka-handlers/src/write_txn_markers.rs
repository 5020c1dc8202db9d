//! WriteTxnMarkers (key 27): versions 1 and 2. Ends transactions of producers in partitions without asking the coordinator. Operators use
//! it to abort hanging transactions (KIP-664).

use std::sync::Arc;

use common::units::Producer;
use coordinators::transaction::markers::{self, Failed, Node};
use data_plane::{
    Broker,
    api::{error_code::Kafka, lookup},
    auth::Caller,
};
use indexmap::{IndexMap, IndexSet};
use kafka_compat::{
    marker_request::{MarkerAsked, MarkerRequest},
    protocol::messages::{
        ProducerId, WriteTxnMarkersResponse,
        write_txn_markers_response::{
            WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
        },
    },
};
use security::acl::{Operation, Resource};
use storage::control::{Marker, MarkerKind};

/// The producer epoch of a batch without a producer.
const NO_EPOCH: i16 = -1;

/// The error code of each partition.
type Codes = IndexMap<(String, i32), i16>;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    request: MarkerRequest,
) -> WriteTxnMarkersResponse {
    // Kafka's response has one entry per producer. If a producer has several markers, the last one counts for each partition.
    let mut by_producer: IndexMap<i64, Codes> = IndexMap::new();
    let operation = if caller.may(Operation::ClusterAction, Resource::CLUSTER) {
        Operation::ClusterAction
    } else {
        Operation::Alter
    };
    let allowed = caller.check(operation, Resource::CLUSTER);
    for asked in &request.markers {
        // Kafka leaves out markers without partitions.
        if asked.topics.iter().any(|(_, indexes)| !indexes.is_empty()) {
            let codes = one(&broker, allowed, asked).await;
            let known = by_producer.entry(asked.producer_id).or_default();
            known.extend(codes);
        }
    }
    let markers = by_producer.into_iter().map(to_result).collect();
    WriteTxnMarkersResponse::default().with_markers(markers)
}

async fn one(broker: &Broker, allowed: Result<(), Kafka>, asked: &MarkerAsked) -> Codes {
    let marker = Marker {
        kind: if asked.commit {
            MarkerKind::Commit
        } else {
            MarkerKind::Abort
        },
        coordinator_epoch: asked.coordinator_epoch,
        transaction_version: asked.transaction_version,
    };
    let producer = Producer {
        id: asked.producer_id,
        epoch: asked.producer_epoch,
    };
    let node = Node {
        metadata: &broker.metadata,
        registry: &broker.registry,
        groups: &broker.groups,
        fire: &broker.fire,
    };
    let places = asked.topics.iter().flat_map(|(topic, indexes)| {
        let indexes = indexes.iter();
        indexes.map(|index| (topic.clone(), *index))
    });
    let places: IndexSet<_> = places.collect();
    let is_nobodys = producer.id < 0 || producer.epoch == NO_EPOCH || asked.transaction_version < 0;
    // No batch can have such a producer. Kafka's handler fails when it builds the batch.
    if let Some(code) = allowed
        .err()
        .or(is_nobodys.then_some(Kafka::UnknownServerError))
    {
        return places
            .into_iter()
            .map(|place| (place, code.code()))
            .collect();
    }
    let places = places.into_iter().collect();
    let written = markers::write_all(&node, producer, marker, places).await;
    let codes = written.into_iter().map(|(place, result)| {
        let code = result.err().map_or(0, |failed| code(&failed));
        (place, code)
    });
    codes.collect()
}

/// Returns the results of a producer.
fn to_result((producer, codes): (i64, Codes)) -> WritableTxnMarkerResult {
    let mut by_topic: IndexMap<String, Vec<WritableTxnMarkerPartitionResult>> = IndexMap::new();
    for ((topic, index), code) in codes {
        let result = WritableTxnMarkerPartitionResult::default()
            .with_partition_index(index)
            .with_error_code(code);
        by_topic.entry(topic).or_default().push(result);
    }
    let topics = by_topic.into_iter().map(|(topic, partitions)| {
        WritableTxnMarkerTopicResult::default()
            .with_name(lookup::name(&topic))
            .with_partitions(partitions)
    });
    WritableTxnMarkerResult::default()
        .with_producer_id(ProducerId(producer))
        .with_topics(topics.collect())
}

fn code(failed: &Failed) -> i16 {
    match failed {
        Failed::NoSuchPartition => Kafka::UnknownTopicOrPartition.code(),
        Failed::Epoch(_) => Kafka::InvalidProducerEpoch.code(),
        Failed::Fenced(_) => Kafka::TransactionCoordinatorFenced.code(),
        Failed::NotNow(_) => Kafka::NotLeaderOrFollower.code(),
    }
}

impl super::ErrorCodes for WriteTxnMarkersResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let topics = self.markers.iter().flat_map(|m| &m.topics);
        topics.flat_map(|t| &t.partitions).map(|p| p.error_code)
    }
}
