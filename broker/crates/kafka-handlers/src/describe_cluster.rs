//! DescribeCluster (key 60): versions 0 to 2. Only endpoint type 1 (brokers) is supported. v2 can list fenced brokers.

use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        DescribeClusterRequest, DescribeClusterResponse,
        describe_cluster_response::DescribeClusterBroker,
    },
    protocol::StrBytes,
};
use security::acl::Resource;

use super::authorized;
use crate::broker_id::broker_id;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let answer = DescribeClusterResponse::default()
        .with_endpoint_type(BROKERS)
        .with_cluster_authorized_operations(authorized::operations(
            caller,
            Resource::CLUSTER,
            request.include_cluster_authorized_operations,
        ));
    if version >= 1 && request.endpoint_type != BROKERS {
        let (code, why) = if request.endpoint_type == CONTROLLERS {
            (
                Kafka::MismatchedEndpointType,
                "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER",
            )
        } else {
            (Kafka::UnsupportedEndpointType, "Unsupported endpoint type")
        };
        return answer
            .with_error_code(code.code())
            .with_error_message(Some(StrBytes::from_static_str(why)));
    }
    let image = broker.metadata.image();
    let with_fenced = version >= 2 && request.include_fenced_brokers;
    let brokers = image.brokers.iter().filter_map(|(id, b)| {
        let (host, port) = b.address(caller.listener())?;
        let is_fenced = b.member.as_ref().is_some_and(|member| member.fenced);
        (with_fenced || !is_fenced).then(|| {
            DescribeClusterBroker::default()
                .with_broker_id(broker_id(*id))
                .with_host(StrBytes::from_string(host.into()))
                .with_port(i32::from(port))
                .with_rack(b.rack.clone().map(StrBytes::from_string))
                .with_is_fenced(is_fenced)
        })
    });
    answer
        .with_cluster_id(StrBytes::from_string(image.cluster_id.clone()))
        .with_controller_id(broker_id(broker.controller(&image)))
        .with_brokers(brokers.collect())
}

impl super::ErrorCodes for DescribeClusterResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
