//! CreateTopics (key 19): versions 2 to 7.
//!
//! Partitions or replication factor -1 mean the broker's defaults (KIP-464). A manual assignment may name this cluster's brokers only. The
//! response has the settings from v5 on, and the topic's id from v7 on. Each topic succeeds or fails by itself.

use std::collections::BTreeMap;

use common::units::{NodeId, TopicId};
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        CreateTopicsRequest, CreateTopicsResponse,
        create_topics_request::CreatableTopic,
        create_topics_response::{CreatableTopicConfigs, CreatableTopicResult},
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};
use settings::topic_config;

use super::{
    authorized,
    auto_create::{self, NewTopics, Refused, Wish},
    repeated::repeated,
    topic_changes::Deadline,
};

/// The first version with the settings in the response.
const WITH_CONFIGS: i16 = 5;
/// The first version whose clients know `THROTTLING_QUOTA_EXCEEDED`.
const KNOWS_QUOTA: i16 = 6;

/// Handles a CreateTopics request.
pub async fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let deadline = Deadline::after_ms(request.timeout_ms);
    let names: Vec<String> = request
        .topics
        .iter()
        .map(|t| t.name.0.to_string())
        .collect();
    // Each repeated topic is refused once.
    let twice = repeated(names.iter().map(String::as_str));
    let mut not_yet_refused = twice.clone();
    let mut new_topics = NewTopics::new(broker);
    let mut entries = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let made = if twice.contains(topic.name.0.as_str()) {
            if !not_yet_refused.remove(topic.name.0.as_str()) {
                continue;
            }
            Err((Kafka::InvalidRequest, "Duplicate topic name.".to_owned()))
        } else if let Err(code) =
            caller.check_or_cluster(Operation::Create, Resource::topic(&topic.name))
        {
            Err((code, "Authorization failed.".to_owned()))
        } else {
            add(broker, &mut new_topics, &topic, |partitions| {
                if request.validate_only {
                    return Ok(());
                }
                let charged = caller.mutate_partitions(partitions, version >= KNOWS_QUOTA);
                charged.map_err(authorized::refused)
            })
        };
        entries.push((topic.name, made));
    }
    // As in Kafka, validation returns an id, which the topic will not have.
    let created = if request.validate_only {
        drop(new_topics);
        Vec::new()
    } else {
        new_topics.create(deadline).await
    };
    let accepted = entries.iter_mut().filter(|(_, made)| made.is_ok());
    for ((_, made), created) in accepted.zip(created) {
        if let Err(refused) = created {
            *made = Err(refused);
        }
    }
    let mut results = Vec::with_capacity(entries.len());
    for (name, made) in entries {
        let shows_configs = caller.may(Operation::DescribeConfigs, Resource::topic(&name));
        let result = CreatableTopicResult::default()
            .with_error_message(None)
            .with_name(name);
        results.push(match made {
            Ok(made) if !shows_configs && version >= WITH_CONFIGS => result
                .with_topic_id(made.id)
                .with_topic_config_error_code(Kafka::TopicAuthorizationFailed.code()),
            Ok(made) => describe(result, broker, version, &made),
            Err((code, message)) => result
                .with_error_code(code.code())
                .with_error_message(Some(StrBytes::from_string(message)))
                .with_num_partitions(-1)
                .with_replication_factor(-1),
        });
    }
    CreateTopicsResponse::default().with_topics(results)
}

struct Made {
    id: TopicId,
    partitions: i32,
    replication_factor: i16,
    configs: BTreeMap<String, String>,
}

/// Checks an entry of the request, and adds it to the topics to create.
fn add(
    broker: &Broker,
    new_topics: &mut NewTopics<'_>,
    asked: &CreatableTopic,
    charge_quota: impl FnOnce(usize) -> Result<(), Refused>,
) -> Result<Made, Refused> {
    let configs = configs(broker, asked)?;
    let (partitions, replication_factor, assignments) = counts(broker, asked)?;
    let wish = Wish {
        name: asked.name.0.to_string(),
        partitions,
        replication_factor,
        configs: configs.clone(),
        assignments,
    };
    Ok(Made {
        id: new_topics.add(wish, charge_quota)?,
        partitions,
        replication_factor,
        configs,
    })
}

/// The number of partitions, their replication factor, and their brokers if the client chooses them.
type Counts = (i32, i16, Option<Vec<Vec<NodeId>>>);

fn counts(broker: &Broker, asked: &CreatableTopic) -> Result<Counts, Refused> {
    if asked.assignments.is_empty() {
        let partitions = match asked.num_partitions {
            -1 => broker.config.get().num_partitions,
            n => n,
        };
        let factor = match asked.replication_factor {
            -1 => auto_create::default_factor(broker),
            n => n,
        };
        return Ok((partitions, factor, None));
    }
    if asked.num_partitions != -1 || asked.replication_factor != -1 {
        let why = "A manual partition assignment was specified, but numPartitions or replicationFactor was not set to -1.";
        return Err((Kafka::InvalidRequest, why.into()));
    }
    let mut indexes: Vec<i32> = asked
        .assignments
        .iter()
        .map(|a| a.partition_index)
        .collect();
    indexes.sort_unstable();
    if !indexes.iter().copied().eq((0i32..).take(indexes.len())) {
        let why = "partitions should be a consecutive 0-based integer sequence";
        return Err((Kafka::InvalidReplicaAssignment, why.into()));
    }
    let mut partitions: Vec<_> = asked.assignments.iter().collect();
    partitions.sort_unstable_by_key(|assignment| assignment.partition_index);
    let brokers = partitions.iter().map(|a| &a.broker_ids);
    let assignments = auto_create::check_assignment(broker, brokers)?;
    let factor = assignments.first().map_or(1, Vec::len);
    Ok((
        i32::try_from(indexes.len()).unwrap_or(i32::MAX),
        i16::try_from(factor).unwrap_or(i16::MAX),
        Some(assignments),
    ))
}

fn configs(broker: &Broker, asked: &CreatableTopic) -> Result<BTreeMap<String, String>, Refused> {
    let mut configs = BTreeMap::new();
    for config in &asked.configs {
        let Some(value) = &config.value else {
            let why = format!(
                "Null value not supported for topic configs: {}",
                config.name
            );
            return Err((Kafka::InvalidConfig, why));
        };
        configs.insert(config.name.to_string(), value.to_string());
    }
    super::config_change::check_size(&configs)?;
    topic_config::validate(&configs, &broker.config.get())
        .map_err(|why| (Kafka::InvalidConfig, why))?;
    super::key_placement::check_level(broker, &configs)?;
    Ok(configs)
}

fn describe(
    result: CreatableTopicResult,
    broker: &Broker,
    version: i16,
    made: &Made,
) -> CreatableTopicResult {
    let result = result.with_topic_id(made.id);
    if version < WITH_CONFIGS {
        return result;
    }
    let replicas = usize::try_from(made.replication_factor).unwrap_or(1);
    let configs = super::topic_settings::describe(broker, &made.configs, replicas)
        .into_iter()
        .map(|entry| {
            CreatableTopicConfigs::default()
                .with_name(StrBytes::from_string(entry.name))
                .with_value(entry.value.map(StrBytes::from_string))
                .with_read_only(entry.read_only)
                .with_config_source(entry.source)
                .with_is_sensitive(entry.sensitive)
        });
    result
        .with_num_partitions(made.partitions)
        .with_replication_factor(made.replication_factor)
        .with_configs(Some(configs.collect()))
}

impl super::ErrorCodes for CreateTopicsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.topics.iter().map(|r| r.error_code)
    }
}
