//! IncrementalAlterConfigs (key 44): versions 0 and 1 (KIP-339). Sets or deletes settings, or changes items of lists: for topics, groups,
//! client metrics subscriptions, and those settings of brokers that Kafka can change at run time. Also changes log levels.

use std::collections::BTreeSet;

use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::messages::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    incremental_alter_configs_response::AlterConfigsResourceResponse,
};
use settings::Config;

use super::{
    auto_create::Refused,
    config_change::{self, Changes, Target},
};

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Handles an IncrementalAlterConfigs request.
pub async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let changing = config_change::change_all(
        broker,
        caller,
        &request.resources,
        |resource| (resource.resource_type, &resource.resource_name),
        request.validate_only,
        |resource, target| changes(resource, target, &broker.config.get()),
    );
    let results = changing.await.into_iter().zip(&request.resources);
    let responses = results.map(|((code, message), resource)| {
        AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone())
    });
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}

fn changes(
    resource: &AlterConfigsResource,
    target: &Target,
    config: &Config,
) -> Result<Changes, Refused> {
    let mut seen = BTreeSet::new();
    let mut changes = Changes::new();
    for asked in &resource.configs {
        if !seen.insert(asked.name.as_str()) {
            let why = format!("Error due to duplicate config keys: {}", asked.name);
            return Err((Kafka::InvalidRequest, why));
        }
        changes.insert(asked.name.to_string(), value(asked, target, config)?);
    }
    Ok(changes)
}

/// Returns the new value of a setting; `None` restores the default.
fn value(
    asked: &AlterableConfig,
    target: &Target,
    config: &Config,
) -> Result<Option<String>, Refused> {
    let name = asked.name.as_str();
    if asked.config_operation == DELETE {
        return Ok(None);
    }
    let Some(given) = asked.value.as_deref() else {
        let why = format!("Null value not supported for : {name}");
        return Err((Kafka::InvalidRequest, why));
    };
    let operation = match asked.config_operation {
        SET => return Ok(Some(given.to_owned())),
        APPEND => "APPEND",
        SUBTRACT => "SUBTRACT",
        other => {
            let why = format!("Unknown operation type {other}");
            return Err((Kafka::InvalidRequest, why));
        }
    };
    if matches!(target, Target::Loggers) {
        let why = format!("{operation} is not supported for broker loggers");
        return Err((Kafka::InvalidRequest, why));
    }
    let Some(now) = target.list_value(name, config) else {
        let why = format!("Can't {operation} to key {name} because its type is not LIST.");
        return Err((Kafka::InvalidConfig, why));
    };
    let given: Vec<&str> = given.split(',').collect();
    let mut items: Vec<&str> = now.split(',').filter(|item| !item.is_empty()).collect();
    if asked.config_operation == APPEND {
        items.extend(
            given
                .iter()
                .filter(|item| !now.split(',').any(|n| n == **item)),
        );
    } else {
        items.retain(|item| !given.contains(item));
    }
    Ok(Some(items.join(",")))
}

impl super::ErrorCodes for IncrementalAlterConfigsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.responses.iter().map(|r| r.error_code)
    }
}
