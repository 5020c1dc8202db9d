//! SyncGroup (key 14): versions 0 to 5. The response is sent when the leader has sent the assignments, and they are committed.

use std::sync::Arc;

use bytes::Bytes;
use coordinators::group::SyncRequest;
use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{SyncGroupRequest, SyncGroupResponse},
};
use security::acl::{Operation, Resource};

use super::group_id;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    let refused = |code: Kafka| SyncGroupResponse::default().with_error_code(code.code());
    // From v5 on a member names its protocol (KIP-559).
    if version >= 5 && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        return refused(Kafka::InconsistentGroupProtocol);
    }
    let allowed = caller.check(Operation::Read, Resource::group(&request.group_id));
    if let Err(code) = allowed.and_then(|()| group_id::refuse_empty(&request.group_id)) {
        return refused(code);
    }
    let assignments = request.assignments.iter();
    let asked = SyncRequest {
        group: request.group_id.to_string(),
        who: group_id::identity(&request.member_id, request.group_instance_id.as_ref()),
        generation: request.generation_id,
        protocol_type: request.protocol_type.as_ref().map(ToString::to_string),
        protocol: request.protocol_name.as_ref().map(ToString::to_string),
        assignments: assignments
            .map(|a| {
                (
                    a.member_id.to_string(),
                    Bytes::copy_from_slice(&a.assignment),
                )
            })
            .collect(),
    };
    rejoin_if_loading(broker.groups.sync(asked).await)
}

/// Replaces `COORDINATOR_LOAD_IN_PROGRESS` by `REBALANCE_IN_PROGRESS`, as brokers before Kafka 4 do.
///
/// A coordinator that loads does not know the member's rebalance, so the member has to join again. aiokafka, sarama and Java's consumer
/// take the other error as fatal here.
fn rejoin_if_loading(response: SyncGroupResponse) -> SyncGroupResponse {
    if response.error_code == Kafka::CoordinatorLoadInProgress.code() {
        return response.with_error_code(Kafka::RebalanceInProgress.code());
    }
    response
}

impl super::ErrorCodes for SyncGroupResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_joins_again_where_its_coordinator_loads() {
        let sent_for = |code: Kafka| {
            let response = SyncGroupResponse::default().with_error_code(code.code());
            Kafka::try_from_code(rejoin_if_loading(response).error_code)
        };
        let loading = sent_for(Kafka::CoordinatorLoadInProgress);
        assert_eq!(loading, Some(Kafka::RebalanceInProgress));
        let other = sent_for(Kafka::NotCoordinator);
        assert_eq!(other, Some(Kafka::NotCoordinator));
    }
}
