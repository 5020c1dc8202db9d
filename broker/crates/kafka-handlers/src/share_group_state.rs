//! `InitializeShareGroupState`, `ReadShareGroupState`, `WriteShareGroupState`, `DeleteShareGroupState` and `ReadShareGroupStateSummary` (keys 83 to
//! 87, KIP-932). Only Kafka's brokers send them. Nodes have calls of their own for that state, so no node is a coordinator for these.

use data_plane::{api::error_code::Kafka, auth::Caller};
use kafka_compat::{
    protocol::messages::ApiKey, service::Reply, share_state_request::ShareStateRequest,
};
use security::acl::{Operation, Resource};

use super::authorized;

pub(super) fn handle(caller: &Caller, api: (ApiKey, i16), request: &ShareStateRequest) -> Reply {
    let (code, why) = match caller.check(Operation::ClusterAction, Resource::CLUSTER) {
        Ok(()) => (
            Kafka::NotCoordinator,
            "Use the APIs for the offsets of share groups.".into(),
        ),
        Err(code) => authorized::refused(code),
    };
    Reply::Now(request.refuse(api, code, &why))
}
