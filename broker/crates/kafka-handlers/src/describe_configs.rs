//! DescribeConfigs (key 32): versions 1 to 4. Describes topics, this broker, the defaults of all brokers, groups, client metrics
//! subscriptions, and this broker's loggers. Each setting has its source, so that a tool can show whether it was set.

use std::collections::HashSet;

use common::blocking;
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use indexmap::IndexMap;
use kafka_compat::protocol::{
    messages::{
        DescribeConfigsRequest, DescribeConfigsResponse,
        describe_configs_request::DescribeConfigsResource,
        describe_configs_response::{
            DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
        },
    },
    protocol::StrBytes,
};
use security::acl::Operation;
use settings::{ConfigEntry, Layer, source};

use super::{
    auto_create::Refused,
    broker_logger, client_metrics_config,
    config_change::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC, authorize},
    describe_topic, group_config, topic_name,
};

/// Describing more resources takes milliseconds; the thread's other tasks then move to another thread.
const INLINE_MAX: usize = 100;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let results = || {
        let results = wanted(request).into_iter().map(|(resource, keys)| {
            let result = DescribeConfigsResult::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            let allowed = authorize(
                caller,
                Operation::DescribeConfigs,
                resource.resource_type,
                &resource.resource_name,
            );
            match allowed.and_then(|()| entries(broker, resource)) {
                Ok(entries) => result.with_configs(
                    entries
                        .into_iter()
                        .filter(|e| keys.as_ref().is_none_or(|k| k.contains(e.name.as_str())))
                        .map(|entry| describe(entry, version, request))
                        .collect(),
                ),
                Err((code, message)) => result
                    .with_error_code(code.code())
                    .with_error_message(Some(StrBytes::from_string(message))),
            }
        });
        results.collect()
    };
    let results = if request.resources.len() > INLINE_MAX {
        blocking::run_in_place(results)
    } else {
        results()
    };
    DescribeConfigsResponse::default().with_results(results)
}

/// Returns each requested resource once, with the requested settings; `None` means all settings. If a resource is named again, its
/// settings are merged.
fn wanted(
    request: &DescribeConfigsRequest,
) -> impl IntoIterator<Item = (&DescribeConfigsResource, Option<HashSet<&str>>)> {
    let mut wanted = IndexMap::new();
    for resource in &request.resources {
        let name = (resource.resource_type, resource.resource_name.as_str());
        let (_, keys) = wanted
            .entry(name)
            .or_insert_with(|| (resource, Some(HashSet::new())));
        match &resource.configuration_keys {
            // An empty list means all settings, as in Kafka.
            Some(more) if !more.is_empty() => {
                if let Some(keys) = keys {
                    keys.extend(more.iter().map(StrBytes::as_str));
                }
            }
            _ => *keys = None,
        }
    }
    wanted.into_values()
}

fn entries(
    broker: &Broker,
    resource: &DescribeConfigsResource,
) -> Result<Vec<ConfigEntry>, Refused> {
    let given = given(broker, resource)?;
    // Settings for all brokers stay as they were set, because no broker has parsed them yet.
    if resource.resource_type == BROKER && resource.resource_name.is_empty() {
        return Ok(given);
    }
    Ok(given.into_iter().map(as_read).collect())
}

/// Returns the settings of a resource with their values as they were set.
fn given(broker: &Broker, resource: &DescribeConfigsResource) -> Result<Vec<ConfigEntry>, Refused> {
    let name = resource.resource_name.as_str();
    match resource.resource_type {
        TOPIC => {
            if let Some(why) = topic_name::refuse(name) {
                return Err((Kafka::InvalidTopicException, why));
            }
            let image = broker.metadata.image();
            let topic = image.topics.get(name).ok_or_else(|| {
                (
                    Kafka::UnknownTopicOrPartition,
                    "This server does not host this topic-partition.".to_owned(),
                )
            })?;
            Ok(describe_topic(broker, topic))
        }
        // The resource of all brokers has only settings that were changed for all.
        BROKER if name.is_empty() => {
            let config = broker.config.get();
            let changed = |e: &ConfigEntry| {
                let mut layers = config.effective().layers(&e.name);
                layers.any(|(_, layer)| layer == Layer::DynamicDefault)
            };
            let entries = config.describe().into_iter().filter(changed);
            Ok(entries.map(for_all).collect())
        }
        BROKER if name.parse() == Ok(broker.node_id) => Ok(broker.config.get().describe()),
        BROKER_LOGGER if name.parse() == Ok(broker.node_id) => {
            Ok(broker_logger::describe(&broker.loggers))
        }
        BROKER_LOGGER if name.is_empty() => Err((
            Kafka::InvalidRequest,
            "Broker id must not be empty".to_owned(),
        )),
        CLIENT_METRICS | GROUP if name.is_empty() => Err((
            Kafka::InvalidRequest,
            "Resource name must not be empty".to_owned(),
        )),
        CLIENT_METRICS => {
            let image = broker.metadata.image();
            let own = image.client_metrics_configs.get(name);
            Ok(client_metrics_config::describe(
                &own.cloned().unwrap_or_default(),
            ))
        }
        GROUP => {
            let image = broker.metadata.image();
            let own = image.group_configs.get(name).cloned().unwrap_or_default();
            Ok(group_config::describe(&own, &broker.config.get()))
        }
        BROKER | BROKER_LOGGER => Err((
            Kafka::InvalidRequest,
            format!(
                "Unexpected broker id, expected {} or empty string, but received {name}",
                broker.node_id
            ),
        )),
        other => Err((
            Kafka::InvalidRequest,
            format!("Unsupported resource type: {other}"),
        )),
    }
}

/// Returns a setting with its value for all brokers.
fn for_all(mut entry: ConfigEntry) -> ConfigEntry {
    entry
        .synonyms
        .retain(|s| s.source == source::DYNAMIC_DEFAULT_BROKER);
    entry.value = entry.synonyms.first().and_then(|s| s.value.clone());
    entry.source = source::DYNAMIC_DEFAULT_BROKER;
    entry
}

/// Returns a setting as Kafka lists it: parsed values for the effective value and for the resource's own, unparsed values for those of the
/// broker.
fn as_read(mut entry: ConfigEntry) -> ConfigEntry {
    let kind = entry.kind;
    let read = |value: &mut Option<String>| *value = value.as_deref().map(|v| kind.as_read(v));
    read(&mut entry.value);
    for synonym in &mut entry.synonyms {
        if matches!(
            synonym.source,
            source::TOPIC | source::GROUP | source::CLIENT_METRICS
        ) {
            read(&mut synonym.value);
        }
    }
    entry
}

fn describe(
    entry: ConfigEntry,
    version: i16,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResourceResult {
    let result = DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_string(entry.name))
        .with_value(entry.value.map(StrBytes::from_string))
        .with_read_only(entry.read_only)
        .with_config_source(entry.source)
        .with_is_sensitive(entry.sensitive);
    let result = if request.include_synonyms {
        let synonyms = entry.synonyms.into_iter().map(|synonym| {
            DescribeConfigsSynonym::default()
                .with_name(StrBytes::from_string(synonym.name))
                .with_value(synonym.value.map(StrBytes::from_string))
                .with_source(synonym.source)
        });
        result.with_synonyms(synonyms.collect())
    } else {
        result
    };
    if version < 3 {
        return result;
    }
    let documentation = request
        .include_documentation
        .then(|| StrBytes::from_string(entry.doc));
    result
        .with_config_type(entry.kind.kafka_type())
        .with_documentation(documentation)
}

impl super::ErrorCodes for DescribeConfigsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.results.iter().map(|r| r.error_code)
    }
}
