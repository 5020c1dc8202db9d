//! FindCoordinator (key 10): versions 0 to 6. From v4 on a request can have several keys.
//!
//! The coordinator is the leader of the partition that has the group or transaction. Only Kafka's brokers ask for the coordinator of a share partition; that gets `COORDINATOR_NOT_AVAILABLE`.

use common::units::NodeId;
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        FindCoordinatorRequest, FindCoordinatorResponse, find_coordinator_response::Coordinator,
    },
    protocol::StrBytes,
};
use metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use security::acl::{Operation, Resource};

use super::{authorized, internal_topics};
use crate::broker_id::broker_id;

const MESSAGE: &str = "The coordinator is not available.";
/// The highest key type: share groups, from v6 on (KIP-932).
const KEY_TYPE_MAX: i8 = 2;
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: &FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let key_type = request.key_type;
    let topic = if key_type == TRANSACTION {
        TRANSACTION_STATE
    } else {
        CONSUMER_OFFSETS
    };
    let check = |key: &StrBytes| match key_type {
        GROUP => caller.check(Operation::Describe, Resource::group(key)),
        TRANSACTION => caller.check(Operation::Describe, Resource::transactional_id(key)),
        SHARE => caller.check(Operation::ClusterAction, Resource::CLUSTER),
        _ => Ok(()),
    };
    let keys = if version >= 4 {
        &request.coordinator_keys[..]
    } else {
        std::slice::from_ref(&request.key)
    };
    let allowed: Vec<_> = keys.iter().map(check).collect();
    let made = match key_type {
        GROUP if allowed.contains(&Ok(())) => internal_topics::ensure_offsets(broker).await,
        TRANSACTION if allowed.contains(&Ok(())) => {
            internal_topics::ensure_transactions(broker).await
        }
        _ => Err(Kafka::CoordinatorNotAvailable),
    };
    let found = |key: &StrBytes, allowed: Result<(), Kafka>| {
        if let Err(code) = allowed {
            let message = authorized::message(code).filter(|_| version < 4);
            return refused(code).with_error_message(Some(message.unwrap_or_default()));
        }
        let known = (0..=KEY_TYPE_MAX).contains(&key_type);
        if !known || (key_type == SHARE && !is_share_key(key)) {
            return refused(Kafka::InvalidRequest);
        }
        match made {
            Ok(()) => coordinator_of(broker, caller, topic, key),
            Err(code) => refused(code),
        }
    };
    if version >= 4 {
        let coordinators = keys.iter().zip(allowed).map(|(key, allowed)| {
            let found = found(key, allowed).with_key(key.clone());
            match found.error_code {
                // Only older versions have an error message on success.
                0 => found.with_error_message(Some(StrBytes::default())),
                _ => found,
            }
        });
        return FindCoordinatorResponse::default().with_coordinators(coordinators.collect());
    }
    let found = found(&request.key, allowed.into_iter().collect());
    FindCoordinatorResponse::default()
        .with_error_code(found.error_code)
        .with_error_message(found.error_message)
        .with_node_id(found.node_id)
        .with_host(found.host)
        .with_port(found.port)
}

fn coordinator_of(broker: &Broker, caller: &Caller, topic: &str, key: &str) -> Coordinator {
    let image = broker.metadata.image();
    let found = coordinators::node_of(&image, topic, key);
    let found =
        found.and_then(|id| Some((id, image.brokers.get(&id)?.address(caller.listener())?)));
    let Some((id, (host, port))) = found else {
        return refused(Kafka::CoordinatorNotAvailable);
    };
    Coordinator::default()
        .with_node_id(broker_id(id))
        .with_host(StrBytes::from_string(host.into()))
        .with_port(i32::from(port))
        .with_error_message(Some(StrBytes::from_static_str("NONE")))
}

fn refused(code: Kafka) -> Coordinator {
    Coordinator::default()
        .with_node_id(broker_id(NodeId::NONE))
        .with_port(-1)
        .with_error_code(code.code())
        .with_error_message(Some(StrBytes::from_static_str(MESSAGE)))
}

/// Checks a key of the form `group:topic id:partition`, with the id in URL-safe Base64. Source: Apache Kafka, `SharePartitionKey`.
fn is_share_key(key: &str) -> bool {
    let mut parts = key.rsplitn(3, ':');
    let (partition, id, group) = (parts.next(), parts.next(), parts.next());
    let digit = |c: u8| c.is_ascii_alphanumeric() || c == b'-' || c == b'_';
    group.is_some_and(|group| !group.is_empty())
        && id.is_some_and(|id| id.len() == 22 && id.bytes().all(digit))
        && partition.is_some_and(|p| p.parse::<i32>().is_ok_and(|p| p >= 0))
}

impl super::ErrorCodes for FindCoordinatorResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
