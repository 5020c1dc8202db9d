//! Converts the id of a node to the type of Kafka's messages.

use common::units::NodeId;
use kafka_compat::protocol::messages::BrokerId;

/// Returns the id of a node as Kafka's messages have it.
pub(crate) fn broker_id(node: NodeId) -> BrokerId {
    BrokerId(node.0)
}
