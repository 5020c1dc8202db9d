//! ListConfigResources (key 74): versions 0 and 1 (KIP-1142). v0 lists client metrics subscriptions only.

use common::units::NodeId;
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        ListConfigResourcesRequest, ListConfigResourcesResponse,
        list_config_resources_response::ConfigResource,
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};

use super::config_change::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};

const ALL: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    if let Err(code) = caller.check(Operation::DescribeConfigs, Resource::CLUSTER) {
        return ListConfigResourcesResponse::default().with_error_code(code.code());
    }
    let response = ListConfigResourcesResponse::default();
    let asked: &[i8] = if version == 0 {
        &[CLIENT_METRICS]
    } else {
        &request.resource_types
    };
    if asked.iter().any(|kind| !ALL.contains(kind)) {
        return response.with_error_code(Kafka::UnsupportedVersion.code());
    }
    let image = broker.metadata.image();
    let mut resources = Vec::new();
    for kind in ALL {
        if !asked.is_empty() && !asked.contains(&kind) {
            continue;
        }
        let names: Vec<String> = match kind {
            TOPIC => image.topics.keys().cloned().collect(),
            BROKER | BROKER_LOGGER => image.brokers.keys().map(NodeId::to_string).collect(),
            CLIENT_METRICS => image.client_metrics_configs.keys().cloned().collect(),
            _ => image.group_configs.keys().cloned().collect(),
        };
        resources.extend(names.into_iter().map(|name| {
            ConfigResource::default()
                .with_resource_name(StrBytes::from_string(name))
                .with_resource_type(kind)
        }));
    }
    response.with_config_resources(resources)
}

impl super::ErrorCodes for ListConfigResourcesResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
