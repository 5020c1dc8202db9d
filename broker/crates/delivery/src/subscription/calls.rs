//! Brings the calls of a subscription to this node or to another.

use std::sync::Arc;

use common::units::NodeId;
use coordinators::{group::Refused, node_of};
use kafka_compat::protocol::error::ResponseError as Kafka;
use metadata::CONSUMER_OFFSETS;
use peers::{Kind, Payload};
use serde::{Deserialize, Serialize};

use super::{
    in_flight::Unsent,
    leader::{Poll, Polled},
    member::Heartbeat,
};
use crate::{partitions::SharePartitions, state::encode};

/// Variants are sent by their position, so new ones go to the end.
#[derive(Debug, Serialize, Deserialize)]
enum Call {
    Heartbeat(Heartbeat),
    Poll(Poll),
    Release(Unsent),
}

impl SharePartitions {
    /// Answers the call of a subscription on another node.
    pub async fn answer_subscription(self: &Arc<Self>, payload: &[u8]) -> Result<Payload, String> {
        match postcard::from_bytes(payload).map_err(|e| e.to_string())? {
            Call::Heartbeat(heartbeat) => encode(
                &heartbeat
                    .handle(&self.context)
                    .await
                    .map_err(|refused| (refused.code.code(), refused.why)),
            ),
            Call::Poll(poll) => encode(&self.poll_here(&poll).await),
            Call::Release(unsent) => {
                unsent.release(self);
                encode(&())
            }
        }
    }

    /// Calls the coordinator of the group.
    pub(super) async fn heartbeat(&self, heartbeat: Heartbeat) -> Result<i32, Refused> {
        let (store, unavailable) = (&self.context.store, Kafka::CoordinatorNotAvailable);
        let node = node_of(
            &store.metadata.image(),
            CONSUMER_OFFSETS,
            &heartbeat.subscriber.group,
        )
        .ok_or(unavailable)?;
        if node == store.registry.node_id() {
            return heartbeat.handle(&self.context).await;
        }
        let response: Option<Result<i32, (i16, Option<String>)>> = store
            .call_node(node, Kind::Subscription, &Call::Heartbeat(heartbeat))
            .await;
        response.ok_or(unavailable)?.map_err(|(code, why)| Refused {
            code: Kafka::try_from_code(code).unwrap_or(unavailable),
            why,
        })
    }

    /// Calls a leader; `None` if it does not respond.
    pub(super) async fn poll(self: &Arc<Self>, node: NodeId, poll: Poll) -> Option<Polled> {
        if node == self.context.store.registry.node_id() {
            return self.poll_here(&poll).await;
        }
        self.context
            .store
            .call_node(node, Kind::Subscription, &Call::Poll(poll))
            .await?
    }

    /// Lets a leader release records; `None` if it does not respond.
    pub(super) async fn release_unsent(&self, node: NodeId, unsent: &Unsent) -> Option<()> {
        let store = &self.context.store;
        if node == store.registry.node_id() {
            unsent.release(self);
            return Some(());
        }
        let call = Call::Release(unsent.clone());
        store.call_node(node, Kind::Subscription, &call).await
    }
}
