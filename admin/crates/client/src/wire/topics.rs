//! Creates a topic. Unlike librdkafka, this passes on the broker's error message.

use anyhow::Context;
use kafka_protocol::messages::{
    CreateTopicsRequest,
    create_topics_request::{CreatableTopic, CreatableTopicConfig},
};
use security::acl::{Operation, Resource};

use crate::{
    kafka::TIMEOUT,
    wire::{self, Cluster, Code},
};

/// Asks the controller to create a topic. Returns the error code, and the result with the broker's message.
pub async fn create_topic(
    cluster: &mut Cluster,
    name: &str,
    (partitions, replication_factor): (i32, i16),
    config: &[(String, String)],
) -> anyhow::Result<(Code, anyhow::Result<()>)> {
    let config = config.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(wire::text(key))
            .with_value(Some(wire::text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(wire::topic(name))
        .with_num_partitions(partitions)
        .with_replication_factor(replication_factor)
        .with_configs(config.collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(timeout_ms());
    let answer = cluster.controller().await?.ask(&request).await?;
    let created = answer
        .topics
        .first()
        .context("the broker returned no topic")?;
    let code = Code(created.error_code);
    let message = created.error_message.as_ref();
    Ok((
        code,
        code.check(message, Operation::Create, Resource::topic(name)),
    ))
}

/// Returns the timeout for requests that have one.
pub fn timeout_ms() -> i32 {
    i32::try_from(TIMEOUT.as_millis()).unwrap_or(i32::MAX)
}
