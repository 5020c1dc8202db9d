//! `UnregisterBroker` (key 64), `AddRaftVoter` (key 80) and `RemoveRaftVoter` (key 81). Each request is refused: the controller chooses the voters,
//! so they get the error of a Kafka with static voters, and `chronosctl cluster remove` removes a node.

use common::units::NodeId;
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
        UnregisterBrokerRequest, UnregisterBrokerResponse,
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};

use super::{authorized, auto_create::Refused};

pub(super) fn unregister(
    broker: &Broker,
    caller: &Caller,
    request: &UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let id = NodeId(request.broker_id.0);
    let (code, why) = match caller.check(Operation::Alter, Resource::CLUSTER) {
        Err(code) => authorized::refused(code),
        Ok(()) if broker.metadata.image().brokers.contains_key(&id) => (
            Kafka::InvalidRequest,
            format!("This request cannot remove a node; run chronosctl cluster remove {id}."),
        ),
        Ok(()) => (
            Kafka::BrokerIdNotRegistered,
            format!("Broker ID {id} is not currently registered"),
        ),
    };
    UnregisterBrokerResponse::default()
        .with_error_code(code.code())
        .with_error_message(Some(StrBytes::from_string(why)))
}

pub(super) fn add_voter(
    broker: &Broker,
    caller: &Caller,
    request: &AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    let (code, why) = refuse_voter(broker, caller, request.cluster_id.as_deref());
    AddRaftVoterResponse::default()
        .with_error_code(code.code())
        .with_error_message(Some(StrBytes::from_string(why)))
}

pub(super) fn remove_voter(
    broker: &Broker,
    caller: &Caller,
    request: &RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    let (code, why) = refuse_voter(broker, caller, request.cluster_id.as_deref());
    RemoveRaftVoterResponse::default()
        .with_error_code(code.code())
        .with_error_message(Some(StrBytes::from_string(why)))
}

fn refuse_voter(broker: &Broker, caller: &Caller, cluster_id: Option<&str>) -> Refused {
    if let Err(code) = caller.check(Operation::Alter, Resource::CLUSTER) {
        return authorized::refused(code);
    }
    let own = &broker.metadata.image().cluster_id;
    match cluster_id {
        Some(id) if id != own => (
            Kafka::InconsistentClusterId,
            format!("The request is for another cluster; this one has the id {own}."),
        ),
        _ => (
            Kafka::UnsupportedVersion,
            "The cluster chooses its voters itself: kraft.version is 0.".into(),
        ),
    }
}

impl super::ErrorCodes for UnregisterBrokerResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

impl super::ErrorCodes for AddRaftVoterResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

impl super::ErrorCodes for RemoveRaftVoterResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
