//! CreatePartitions (key 37): versions 0 to 3. Partitions are only added, and never to internal topics.

use cluster::{layout::planned_replicas, placement::NewPartitions};
use common::units::{NodeId, TopicId};
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use futures::{StreamExt, stream};
use kafka_compat::protocol::{
    messages::{
        CreatePartitionsRequest, CreatePartitionsResponse,
        create_partitions_request::CreatePartitionsTopic,
        create_partitions_response::CreatePartitionsTopicResult,
    },
    protocol::StrBytes,
};
use metadata::{Command, Image, Outcome, Seal, Topic};
use security::acl::{Operation, Resource};

use super::{
    authorized,
    auto_create::{PARTITIONS_MAX, Refused, check_assignment, check_files, place},
    key_placement,
    repeated::repeated,
    topic_changes::{self, Deadline, TopicChange},
};

/// The first version whose clients know `THROTTLING_QUOTA_EXCEEDED`.
const KNOWS_QUOTA: i16 = 3;
/// The most topics of one request that are searched for schedule keys at the same time. Each search takes a thread of each leader.
const SEARCHES_MAX: usize = 16;

/// A topic of the request.
struct Entry<'a> {
    topic: &'a CreatePartitionsTopic,
    /// `None` until the topic has grown or is refused.
    result: Option<Result<(), Refused>>,
}

/// The partitions to add to a topic.
#[derive(Clone)]
struct Growth {
    topic_id: TopicId,
    /// The number of partitions that the topic has.
    existing: usize,
    /// The brokers of each new partition.
    added: Vec<Vec<NodeId>>,
    /// The proof that the topic has no schedule keys and message ids.
    seal: Option<Seal>,
}

/// Handles a CreatePartitions request.
pub async fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let deadline = Deadline::after_ms(request.timeout_ms);
    let has_topics = |image: &Image| {
        let mut topics = request.topics.iter();
        topics.all(|topic| image.topics.contains_key(topic.name.0.as_str()))
    };
    deadline.run(broker.catch_up_unless(has_topics)).await;
    let mut entries = Vec::with_capacity(request.topics.len());
    let twice = repeated(request.topics.iter().map(|t| t.name.0.as_str()));
    // Each repeated topic is refused once.
    let mut not_yet_refused = twice.clone();
    for topic in &request.topics {
        let name = topic.name.0.as_str();
        let result = if twice.contains(name) {
            if !not_yet_refused.remove(name) {
                continue;
            }
            let why = "Duplicate topic in request.".to_owned();
            Some(Err((Kafka::InvalidRequest, why)))
        } else {
            let allowed = caller.check(Operation::Alter, Resource::topic(name));
            allowed.err().map(|code| Err(authorized::refused(code)))
        };
        entries.push(Entry { topic, result });
    }
    while entries.iter().any(|entry| entry.result.is_none()) && !deadline.has_passed() {
        grow(
            broker,
            caller,
            version,
            &mut entries,
            request.validate_only,
            deadline,
        )
        .await;
    }
    let mut results = Vec::with_capacity(entries.len());
    for Entry { topic, result } in entries {
        let grown = result.unwrap_or_else(|| Err(topic_changes::timed_out()));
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

/// Tries once to grow the topics that have no result yet.
async fn grow(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    entries: &mut [Entry<'_>],
    validate_only: bool,
    deadline: Deadline,
) {
    let growths = check_all(broker, entries, validate_only, deadline).await;
    let (mut accepted, mut changes) = (Vec::new(), Vec::new());
    for (entry, growth) in entries.iter_mut().zip(growths) {
        let Some(growth) = growth else { continue };
        let change = growth.and_then(
            |Growth {
                 topic_id,
                 existing,
                 added,
                 seal,
             }| {
                let reserved = Some(check_files(broker, &entry.topic.name, entry.topic.count)?);
                if !validate_only {
                    let charged = caller.mutate_partitions(added.len(), version >= KNOWS_QUOTA);
                    charged.map_err(authorized::refused)?;
                }
                let command = Command::CreatePartitions {
                    topic_id,
                    added,
                    existing: Some(existing),
                    time_ms: Some(broker.now().0),
                    seal,
                };
                Ok(TopicChange { command, reserved })
            },
        );
        match change {
            Ok(change) => {
                accepted.push(entry);
                changes.push(change);
            }
            Err(refused) => entry.result = Some(Err(refused)),
        }
    }
    let outcomes = if validate_only {
        vec![Ok(Outcome::Done); changes.len()]
    } else {
        topic_changes::commit(broker, changes.into_iter(), deadline).await
    };
    for (entry, outcome) in accepted.into_iter().zip(outcomes) {
        entry.result = match outcome {
            // Another client has added partitions, or has deleted the topic and may have created it again. The entry is checked again.
            Ok(Outcome::OtherPartitions | Outcome::NoSuchTopic) => None,
            Ok(Outcome::Unsealed) => Some(Err(key_placement::busy())),
            outcome => Some(outcome.map(|_| ())),
        };
    }
}

/// Checks the entries that have no result yet. Returns `None` for the others, and for those whose check has not ended in time.
async fn check_all(
    broker: &Broker,
    entries: &[Entry<'_>],
    validate_only: bool,
    deadline: Deadline,
) -> Vec<Option<Result<Growth, Refused>>> {
    let checks = stream::iter(0..entries.len()).map(|at| async move {
        let entry = entries.get(at).filter(|entry| entry.result.is_none())?;
        Some((at, check(broker, entry.topic, validate_only).await))
    });
    let mut checks = checks.buffer_unordered(SEARCHES_MAX);
    let mut growths = vec![None; entries.len()];
    let halfway = deadline.halfway();
    let mut limit = deadline;
    while let Some(Some(checked)) = limit.run(checks.next()).await {
        if let Some((at, growth)) = checked
            && let Some(slot) = growths.get_mut(at)
        {
            if growth.is_ok() {
                // A slow check of another topic must leave this one time for its commit.
                limit = halfway;
            }
            *slot = Some(growth);
        }
    }
    growths
}

fn unknown() -> Refused {
    let why = "This server does not host this topic-partition.";
    (Kafka::UnknownTopicOrPartition, why.into())
}

/// Checks an entry of the request, and chooses the brokers of its new partitions.
async fn check(
    broker: &Broker,
    asked: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<Growth, Refused> {
    let image = broker.metadata.image();
    let topic = image
        .topics
        .get(asked.name.0.as_str())
        .ok_or_else(unknown)?;
    Ok(Growth {
        topic_id: topic.id,
        existing: topic.partitions.len(),
        added: assign(broker, topic, asked)?,
        seal: key_placement::check_growth(broker, topic, validate_only).await?,
    })
}

/// Returns the brokers of each new partition.
fn assign(
    broker: &Broker,
    topic: &Topic,
    asked: &CreatePartitionsTopic,
) -> Result<Vec<Vec<NodeId>>, Refused> {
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
        return check_assignment(broker, brokers);
    }
    let new = NewPartitions {
        topic: topic.id,
        first: existing,
        count: usize::try_from(added).unwrap_or(0),
        // Kafka counts the replicas of partition 0, which an operator may have reduced for a while.
        replication_factor: (topic.partitions.iter())
            .map(|partition| planned_replicas(partition).len())
            .max()
            .unwrap_or(1),
    };
    Ok(place(broker, new))
}

impl super::ErrorCodes for CreatePartitionsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.results.iter().map(|r| r.error_code)
    }
}
