//! Builds requests for settings.

use kafka_protocol::messages::{
    DescribeConfigsRequest, describe_configs_request::DescribeConfigsResource,
};

/// The resource type of a topic.
pub const TOPIC: i8 = 2;
/// The resource type of a broker.
pub const BROKER: i8 = 4;
/// The resource type of a group.
pub const GROUP: i8 = 32;

/// Returns the request for one setting of a resource, or for all.
pub fn settings_request(
    resource_type: i8,
    name: &str,
    setting: Option<&str>,
) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(super::text(name))
        .with_configuration_keys(setting.map(|setting| vec![super::text(setting)]));
    DescribeConfigsRequest::default().with_resources(vec![resource])
}
