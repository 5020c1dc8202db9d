//! Converts responses of Kafka handlers. The services of topics and groups call these handlers, so that both APIs have the same rules.

use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        IncrementalAlterConfigsRequest,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
    protocol::StrBytes,
};
use tonic::{Code, Status};

use super::errors::{status, unavailable};

/// The types of resources with settings, and the operations on a setting.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;
const SET: i8 = 0;
const RESET: i8 = 1;

/// Changes the settings of a resource. `None` restores the default.
pub(super) async fn alter_settings(
    broker: &Broker,
    (resource_type, name): (i8, &str),
    changes: Vec<(&str, Option<&str>)>,
    validate_only: bool,
) -> Result<(), Status> {
    let changes = changes.into_iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(if value.is_some() { SET } else { RESET })
            .with_value(value.map(text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(text(name))
        .with_configs(changes.collect());
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![resource])
        .with_validate_only(validate_only);
    let answer =
        kafka_handlers::incremental_alter_configs::handle(broker, &Caller::node(), request).await;
    let changed = only(answer.responses)?;
    check(changed.error_code, changed.error_message.as_ref())
}

/// Converts a text to the type that Kafka messages have.
pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Returns the only element of a response to a request with one element.
pub(super) fn only<T>(answers: Vec<T>) -> Result<T, Status> {
    let only = answers.into_iter().next();
    only.ok_or_else(|| Status::internal("the response is empty"))
}

/// Returns an error if the code of a response is one.
pub(super) fn check(code: i16, message: Option<&StrBytes>) -> Result<(), Status> {
    match Kafka::try_from_code(code) {
        None => Ok(()),
        Some(error) => Err(error_status(error, message.map(StrBytes::as_str))),
    }
}

/// Returns the status for a Kafka error. Its reason is the name of the error in Kafka.
pub(super) fn error_status(error: Kafka, message: Option<&str>) -> Status {
    let error = match error {
        // NOT_COORDINATOR makes Kafka clients look for another node. A gRPC client can only try again, as with this error.
        Kafka::NotCoordinator => Kafka::CoordinatorNotAvailable,
        error => error,
    };
    let message = message.map_or_else(|| description(error), str::to_owned);
    let reason = name(error);
    match code(error) {
        // A disk that failed or is full will not work again a second later.
        Code::Unavailable if error != Kafka::KafkaStorageError => unavailable(&reason, message),
        code => status(code, &reason, message),
    }
}

fn code(error: Kafka) -> Code {
    match error {
        Kafka::UnknownTopicOrPartition
        | Kafka::UnknownTopicId
        | Kafka::GroupIdNotFound
        | Kafka::ResourceNotFound => Code::NotFound,
        Kafka::TopicAlreadyExists => Code::AlreadyExists,
        Kafka::OffsetOutOfRange => Code::OutOfRange,
        Kafka::NonEmptyGroup
        | Kafka::TopicDeletionDisabled
        | Kafka::PolicyViolation
        | Kafka::GroupMaxSizeReached
        | Kafka::UnknownMemberId
        | Kafka::IllegalGeneration
        | Kafka::GroupSubscribedToTopic
        | Kafka::UnstableOffsetCommit => Code::FailedPrecondition,
        Kafka::InvalidTopicException
        | Kafka::InvalidConfig
        | Kafka::InvalidPartitions
        | Kafka::InvalidReplicationFactor
        | Kafka::InvalidReplicaAssignment
        | Kafka::InvalidRequest
        | Kafka::InvalidGroupId
        | Kafka::InvalidRecord
        | Kafka::InvalidTimestamp
        | Kafka::MessageTooLarge
        | Kafka::RecordListTooLarge
        | Kafka::OffsetMetadataTooLarge => Code::InvalidArgument,
        Kafka::TopicAuthorizationFailed
        | Kafka::GroupAuthorizationFailed
        | Kafka::ClusterAuthorizationFailed => Code::PermissionDenied,
        Kafka::CorruptMessage => Code::DataLoss,
        Kafka::RequestTimedOut
        | Kafka::KafkaStorageError
        | Kafka::NotLeaderOrFollower
        | Kafka::NotEnoughReplicas
        | Kafka::NotEnoughReplicasAfterAppend
        | Kafka::NotCoordinator
        | Kafka::CoordinatorNotAvailable
        | Kafka::CoordinatorLoadInProgress => Code::Unavailable,
        _ => Code::Internal,
    }
}

/// Returns the name of an error as Kafka writes it, for example `TOPIC_ALREADY_EXISTS`.
fn name(error: Kafka) -> String {
    let mut name = String::new();
    for c in format!("{error:?}").chars() {
        if c.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(c.to_ascii_uppercase());
    }
    name
}

/// Describes an error for which the handler returned no message.
fn description(error: Kafka) -> String {
    match error {
        Kafka::NonEmptyGroup | Kafka::UnknownMemberId => {
            "the group has members; stop its consumers first".into()
        }
        Kafka::GroupIdNotFound => "there is no such group".into(),
        Kafka::UnknownTopicOrPartition => "there is no such topic or partition".into(),
        Kafka::PolicyViolation => {
            "records can be deleted only if the topic's cleanup.policy has delete".into()
        }
        Kafka::InvalidTopicException => "the topic is internal: only the node writes to it".into(),
        Kafka::TopicDeletionDisabled => {
            "the node does not delete topics: delete.topic.enable is false".into()
        }
        Kafka::CoordinatorNotAvailable | Kafka::CoordinatorLoadInProgress => {
            "the coordinator is loading; try again".into()
        }
        Kafka::OffsetOutOfRange => "the offset is larger than the end of the log".into(),
        Kafka::NotLeaderOrFollower => "the leader of the partition has changed; try again".into(),
        Kafka::CorruptMessage => "the log is damaged at this offset".into(),
        Kafka::KafkaStorageError => {
            "the partition is offline, or its disk failed or is full".into()
        }
        other => name(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_kafkas_name() {
        assert_eq!(name(Kafka::TopicAlreadyExists), "TOPIC_ALREADY_EXISTS");
        let status = error_status(Kafka::TopicAlreadyExists, Some("it is there"));
        assert_eq!(status.code(), Code::AlreadyExists);
        assert_eq!(status.message(), "it is there");
        assert!(check(0, None).is_ok());
        assert_eq!(check(3, None).unwrap_err().code(), Code::NotFound);
    }
}
