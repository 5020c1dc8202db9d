//! AlterConfigs (key 33): versions 0 to 2. Replaces all settings that are set for a resource itself; KafkaJS, sarama and librdkafka
//! use it.

use std::collections::BTreeMap;

use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, alter_configs_request::AlterConfigsResource,
    alter_configs_response::AlterConfigsResourceResponse,
};

use super::{
    auto_create::Refused,
    config_change::{self, BROKER_LOGGER, Changes},
    repeated::repeated,
};

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let changing = config_change::change_all(
        broker,
        caller,
        &request.resources,
        |resource| (resource.resource_type, &resource.resource_name),
        request.validate_only,
        |resource, target| replace(resource, &target.own(broker)),
    );
    let results = changing.await.into_iter().zip(&request.resources);
    let responses = results.map(|((code, message), resource)| {
        AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone())
    });
    AlterConfigsResponse::default().with_responses(responses.collect())
}

fn replace(
    resource: &AlterConfigsResource,
    own: &BTreeMap<String, String>,
) -> Result<Changes, Refused> {
    let mut changes: Changes = own.keys().map(|key| (key.clone(), None)).collect();
    if resource.resource_type == BROKER_LOGGER {
        let why = "AlterConfigs is not supported for broker loggers".to_owned();
        return Err((Kafka::InvalidRequest, why));
    }
    let twice = repeated(resource.configs.iter().map(|c| c.name.as_str()));
    if let Some(name) = twice.iter().min() {
        let why = format!("Error due to duplicate config keys: {name}");
        return Err((Kafka::InvalidRequest, why));
    }
    for config in &resource.configs {
        let Some(value) = &config.value else {
            let why = format!("Null value not supported for : {}", config.name);
            return Err((Kafka::InvalidRequest, why));
        };
        changes.insert(config.name.to_string(), Some(value.to_string()));
    }
    Ok(changes)
}

impl super::ErrorCodes for AlterConfigsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.responses.iter().map(|r| r.error_code)
    }
}
