//! Calls between the nodes of a cluster for transactions.
//!
//! The node that coordinates a transaction asks the leaders of its partitions to write markers. The leader of a partition asks the coordinator whether the
//! partition is part of the transaction.

use std::time::Duration;

use common::units::{NodeId, Producer};
use metadata::Metadata;
use peers::{Kind, json};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::control::{Marker, MarkerKind};

use super::markers::{Failed, TopicPartition};

/// How long another node may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A call to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TransactionCall {
    /// Writes markers. The response is a list of [`Written`].
    WriteMarkers {
        /// The id of the producer.
        producer_id: i64,
        /// Its epoch.
        producer_epoch: i16,
        /// Whether the transaction is committed.
        commit: bool,
        /// The coordinator epoch.
        coordinator_epoch: i32,
        /// The transaction version.
        transaction_version: i16,
        /// The partitions.
        places: Vec<TopicPartition>,
    },
    /// Makes sure that partitions are part of a transaction. The response is a list of error codes; 0 stands for success.
    TakePart {
        /// The transactional id.
        id: String,
        /// The id of the producer.
        producer_id: i64,
        /// Its epoch.
        producer_epoch: i16,
        /// The partitions.
        places: Vec<TopicPartition>,
        /// The version of transactions that the producer expects, see `Support` of the Kafka API.
        support: u8,
    },
    /// Asks for the ids of the producers whose commits these shards have decided, and that may lack markers.
    Committing(Vec<i32>),
}

/// The result of writing a marker.
pub(crate) type Written = (TopicPartition, Result<(), Failed>);

impl TransactionCall {
    /// Returns the call that writes markers.
    pub(super) fn write_markers(
        producer: Producer,
        marker: Marker,
        places: Vec<TopicPartition>,
    ) -> Self {
        Self::WriteMarkers {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            commit: marker.kind == MarkerKind::Commit,
            coordinator_epoch: marker.coordinator_epoch,
            transaction_version: marker.transaction_version,
            places,
        }
    }

    /// Calls a node. An error is a message for the log.
    pub async fn call<T: DeserializeOwned>(
        &self,
        metadata: &Metadata,
        node: NodeId,
    ) -> Result<T, String> {
        let called = metadata.call_unless_fenced(node, Kind::Transaction, json(self)?, TIMEOUT);
        let response = called.await?;
        serde_json::from_slice(&response).map_err(|error| error.to_string())
    }
}
