//! CreatePartitions (key 37): versions 0 to 3. Partitions are only added, and never to internal topics.

use cluster::{layout::planned_replicas, placement::NewPartitions};
use data_plane::{
    Broker,
    api::error_code::{self, Kafka},
    auth::Caller,
    schedule_calls,
};
use kafka_compat::protocol::{
    messages::{
        CreatePartitionsRequest, CreatePartitionsResponse,
        create_partitions_request::CreatePartitionsTopic,
        create_partitions_response::CreatePartitionsTopicResult,
    },
    protocol::StrBytes,
};
use metadata::{Command, Image, Outcome};
use security::acl::{Operation, Resource};
use settings::{TopicConfig, topic_config::PARTITION_CHECK};
use storage::units::TopicId;

use super::{
    authorized,
    auto_create::{PARTITIONS_MAX, Refused, check_assignment, check_files, place},
    repeated::repeated,
};

/// The first version whose clients know `THROTTLING_QUOTA_EXCEEDED`.
const KNOWS_QUOTA: i16 = 3;

pub(crate) async fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let has_topics = |image: &Image| {
        let mut topics = request.topics.iter();
        topics.all(|topic| image.topics.contains_key(topic.name.0.as_str()))
    };
    broker.catch_up_unless(has_topics).await;
    let mut results = Vec::with_capacity(request.topics.len());
    let twice = repeated(request.topics.iter().map(|t| t.name.0.as_str()));
    // Each repeated topic is refused once.
    let mut not_yet_refused = twice.clone();
    for topic in &request.topics {
        let name = topic.name.0.as_str();
        let grown = if twice.contains(name) {
            if !not_yet_refused.remove(name) {
                continue;
            }
            let why = "Duplicate topic in request.".to_owned();
            Err((Kafka::InvalidRequest, why))
        } else {
            grow(broker, caller, version, topic, request.validate_only).await
        };
        let result = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
        results.push(match grown {
            Ok(()) => result,
            Err((code, message)) => result
                .with_error_code(code.code())
                // As in Kafka, there is no message if the topic does not exist or is refused.
                .with_error_message(
                    (![Kafka::UnknownTopicOrPartition, Kafka::TopicAuthorizationFailed].contains(&code))
                        .then(|| StrBytes::from_string(message)),
                ),
        });
    }
    CreatePartitionsResponse::default().with_results(results)
}

async fn grow(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    asked: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), Refused> {
    caller
        .check(Operation::Alter, Resource::topic(&asked.name))
        .map_err(authorized::refused)?;
    loop {
        let (topic_id, existing, added) = check(broker, asked)?;
        check_schedules(broker, topic_id).await?;
        let _accepted = check_files(broker, &asked.name, asked.count)?;
        if validate_only {
            return Ok(());
        }
        caller
            .mutate_partitions(added.len(), version >= KNOWS_QUOTA)
            .map_err(authorized::refused)?;
        let command = Command::CreatePartitions {
            topic_id,
            added,
            existing: Some(existing),
            time_ms: Some(broker.now().0),
        };
        match broker.change_metadata(command).await {
            // Another client has added partitions, or has deleted the topic and may have created it again. The request is checked again.
            Ok(Outcome::OtherPartitions | Outcome::NoSuchTopic) => {}
            Ok(_) => return Ok(()),
            Err(error) => return Err((error_code::of_metadata(&error), error.to_string())),
        }
    }
}

/// Refuses more partitions for a topic with recurring schedules: the next upsert of a key could reach another partition.
async fn check_schedules(broker: &Broker, topic: TopicId) -> Result<(), Refused> {
    let image = broker.metadata.image();
    let own = &image.topic_by_id(topic).ok_or_else(unknown)?.configs;
    if !TopicConfig::resolve(own, &broker.config.get()).checks_partition {
        return Ok(());
    }
    match schedule_calls::has_schedules(broker, topic).await {
        Ok(false) => Ok(()),
        Ok(true) => Err((
            Kafka::InvalidPartitions,
            format!(
                "The topic has recurring schedules. With more partitions, their next upserts would create them twice. Cancel them first, or set {PARTITION_CHECK}=false."
            ),
        )),
        Err(why) => Err((
            Kafka::RequestTimedOut,
            format!(
                "Cannot find out whether the topic has recurring schedules ({why}). Try again, or set {PARTITION_CHECK}=false."
            ),
        )),
    }
}

fn unknown() -> Refused {
    let why = "This server does not host this topic-partition.";
    (Kafka::UnknownTopicOrPartition, why.into())
}

/// Checks a request. Returns the topic's id, its number of partitions, and the brokers of those to add.
fn check(
    broker: &Broker,
    asked: &CreatePartitionsTopic,
) -> Result<(TopicId, usize, Vec<Vec<i32>>), Refused> {
    let image = broker.metadata.image();
    let topic = image
        .topics
        .get(asked.name.0.as_str())
        .ok_or_else(unknown)?;
    let existing = topic.partitions.len();
    let now = i32::try_from(existing).unwrap_or(i32::MAX);
    if asked.count < now {
        let why = format!(
            "The topic {} currently has {now} partition(s); {} would not be an increase.",
            topic.name, asked.count
        );
        return Err((Kafka::InvalidPartitions, why));
    }
    if asked.count == now {
        let why = format!("Topic already has {now} partition(s).");
        return Err((Kafka::InvalidPartitions, why));
    }
    if topic.internal {
        let why = format!(
            "The number of partitions of {} decides where each group or transaction is stored. It cannot be changed, because their state would be lost.",
            topic.name
        );
        return Err((Kafka::InvalidTopicException, why));
    }
    if asked.count > PARTITIONS_MAX {
        let why = format!("Number of partitions must be at most {PARTITIONS_MAX}.");
        return Err((Kafka::InvalidPartitions, why));
    }
    let added = asked.count - now;
    if let Some(assignments) = &asked.assignments {
        if i32::try_from(assignments.len()).is_ok_and(|n| n != added) {
            let why = format!(
                "Attempted to add {added} additional partition(s), but only {} assignment(s) were specified.",
                assignments.len()
            );
            return Err((Kafka::InvalidReplicaAssignment, why));
        }
        let brokers = assignments.iter().map(|a| &a.broker_ids);
        let added = check_assignment(broker, brokers)?;
        return Ok((topic.id, existing, added));
    }
    let new = NewPartitions {
        topic: topic.id,
        first: existing,
        count: usize::try_from(added).unwrap_or(0),
        replication_factor: topic
            .partitions
            .first()
            .map_or(1, |p| planned_replicas(p).len()),
    };
    Ok((topic.id, existing, place(broker, new)))
}

impl super::ErrorCodes for CreatePartitionsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.results.iter().map(|r| r.error_code)
    }
}
