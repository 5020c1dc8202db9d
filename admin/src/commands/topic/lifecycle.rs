//! `chronosctl topic create|delete`, over Kafka's protocol: unlike librdkafka, it passes on the broker's error message.

use std::process::ExitCode;

use admin_client::{
    endpoint::Endpoint,
    wire::{self, Cluster, Code, create_topic, timeout_ms},
};
use anyhow::Context;
use kafka_protocol::messages::DeleteTopicsRequest;
use output::Format;
use security::acl::{Operation, Resource};

use crate::commands::outcome::{Outcome, report};

/// The last version of DeleteTopics whose request is a plain list of names.
const DELETE_TOPICS_MAX: i16 = 5;

pub(super) async fn create(
    bootstrap: &Endpoint,
    format: Format,
    name: &str,
    (partitions, replication_factor): (i32, i32),
    config: &[(String, String)],
) -> anyhow::Result<ExitCode> {
    let replication_factor = i16::try_from(replication_factor)
        .with_context(|| format!("the replication factor {replication_factor} is too large"))?;
    let mut cluster = Cluster::connect(bootstrap).await?;
    let (_, created) =
        create_topic(&mut cluster, name, (partitions, replication_factor), config).await?;
    let outcome = Outcome::new(name, created.map_err(|error| error.to_string()));
    report(format, ("create", "topic"), &[outcome])
}

pub(super) async fn delete(
    bootstrap: &Endpoint,
    format: Format,
    names: &[String],
) -> anyhow::Result<ExitCode> {
    let request = DeleteTopicsRequest::default()
        .with_topic_names(names.iter().map(|name| wire::topic(name)).collect())
        .with_timeout_ms(timeout_ms());
    let mut cluster = Cluster::connect(bootstrap).await?;
    let controller = cluster.controller().await?;
    let answer = controller.ask_up_to(&request, DELETE_TOPICS_MAX).await?;
    let outcomes = answer.responses.iter().map(|deleted| {
        let name = deleted.name.clone().unwrap_or_default();
        let message = deleted.error_message.as_ref();
        let done =
            Code(deleted.error_code).check(message, Operation::Delete, Resource::topic(&name));
        Outcome::new(name.as_str(), done.map_err(|error| error.to_string()))
    });
    report(format, ("delete", "topic"), &outcomes.collect::<Vec<_>>())
}
