//! DeleteTopics (key 20): versions 1 to 6. From v6 on topics can be named by id, also together with others that are named by name.
//!
//! Unlike in Kafka, a topic with held records is refused: the tools of Kafka show it as empty.
//!
//! The response is sent when the deletion is committed to the metadata. The folders of the partitions are deleted in the background.

use std::{collections::BTreeMap, sync::Arc};

use common::units::TopicId;
use data_plane::{
    Broker,
    api::{error_code::Kafka, lookup},
    auth::Caller,
    waiting_work,
};
use futures::{StreamExt, stream};
use kafka_compat::protocol::{
    messages::{
        DeleteTopicsRequest, DeleteTopicsResponse, delete_topics_request::DeleteTopicState,
        delete_topics_response::DeletableTopicResult,
    },
    protocol::StrBytes,
};
use metadata::{Command, Image, Topic};
use security::acl::{Operation, Resource};

use super::{
    authorized,
    auto_create::Refused,
    repeated::repeated,
    topic_changes::{self, Deadline, PROPOSALS_MAX, TopicChange},
};

/// The first version whose clients know `THROTTLING_QUOTA_EXCEEDED`.
const KNOWS_QUOTA: i16 = 5;

/// The treatment of a topic that has held records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldRecords {
    /// The topic is not deleted.
    Keep,
    /// The topic is deleted with them, even if its partitions are offline.
    Discard,
}

/// Handles a DeleteTopics request.
pub async fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: DeleteTopicsRequest,
    held: HeldRecords,
) -> DeleteTopicsResponse {
    let deadline = Deadline::after_ms(request.timeout_ms);
    let asked: Vec<DeleteTopicState> = if version >= 6 {
        request.topics
    } else {
        let names = request.topic_names.into_iter();
        names
            .map(|name| DeleteTopicState::default().with_name(Some(name)))
            .collect()
    };
    let has_topics = |image: &Image| {
        asked.iter().all(|topic| match &topic.name {
            Some(name) => image.topics.contains_key(name.0.as_str()),
            None => image.topic_by_id(topic.topic_id).is_some(),
        })
    };
    let caught_up = deadline.run(broker.catch_up_unless(has_topics)).await;
    if caught_up.is_none() {
        // This node cannot say that a topic does not exist.
        let responses = asked.iter().map(|topic| {
            let (code, why) = topic_changes::timed_out();
            let name = topic.name.as_ref().map(|name| name.0.as_str());
            refuse(answer(name, topic.topic_id), code, why)
        });
        return DeleteTopicsResponse::default().with_responses(responses.collect());
    }
    let image = broker.metadata.image();
    let (doomed, mut responses) = validate(&image, caller, &asked);
    let (mut accepted, mut changes) = (Vec::new(), Vec::new());
    let checks = doomed
        .iter()
        .map(|topic| check_allowed(broker, (caller, version), topic, held, deadline));
    let checks: Vec<_> = stream::iter(checks.collect::<Vec<_>>())
        .buffered(PROPOSALS_MAX)
        .collect()
        .await;
    for (topic, checked) in doomed.into_iter().zip(checks) {
        let result = answer(Some(topic.name.as_str()), topic.id);
        if let Err((code, why)) = checked {
            responses.push(refuse(result, code, why));
            continue;
        }
        accepted.push(result);
        changes.push(TopicChange {
            command: Command::DeleteTopic { topic_id: topic.id },
            reserved: None,
        });
    }
    let outcomes = topic_changes::commit(broker, changes.into_iter(), deadline).await;
    for (result, outcome) in accepted.into_iter().zip(outcomes) {
        responses.push(match outcome {
            Ok(_) => result,
            Err((code, why)) => refuse(result, code, why),
        });
    }
    DeleteTopicsResponse::default().with_responses(responses)
}

/// Returns the topics to delete, and the errors of all others. Source: Apache Kafka, `ControllerApis`.
fn validate<'a>(
    image: &'a Image,
    caller: &Caller,
    asked: &[DeleteTopicState],
) -> (Vec<&'a Arc<Topic>>, Vec<DeletableTopicResult>) {
    let mut refused = Vec::new();
    let (mut names, mut ids) = (Vec::new(), Vec::new());
    for topic in asked {
        let by_id = !topic.topic_id.is_nil();
        let invalid = |why: &str| {
            let result = answer(topic.name.as_ref().map(|n| n.0.as_str()), topic.topic_id);
            refuse(result, Kafka::InvalidRequest, why.to_owned())
        };
        match &topic.name {
            None if by_id => ids.push(topic.topic_id),
            None => refused.push(invalid("Neither topic name nor id were specified.")),
            Some(name) if !by_id => names.push(name.0.as_str()),
            Some(_) => refused.push(invalid("You may not specify both topic name and topic id.")),
        }
    }
    let names_twice = repeated(names.iter().copied());
    let mut ids_twice = repeated(ids.iter().copied());
    for name in &names_twice {
        let result = answer(Some(name), TopicId::nil());
        refused.push(refuse(
            result,
            Kafka::InvalidRequest,
            "Duplicate topic name.".into(),
        ));
    }
    for id in &ids_twice {
        let result = answer(None, *id);
        refused.push(refuse(
            result,
            Kafka::InvalidRequest,
            "Duplicate topic id.".into(),
        ));
    }
    let mut doomed = BTreeMap::new();
    for id in ids
        .into_iter()
        .filter(|id| !ids_twice.contains(id))
        .collect::<Vec<_>>()
    {
        if let Some(topic) = image.topic_by_id(id) {
            if is_denied(caller, &topic.name, true) {
                refused.push(denied(
                    caller
                        .sees_topic(&topic.name)
                        .then_some(topic.name.as_str()),
                    id,
                ));
            } else {
                doomed.insert(id, topic);
            }
        } else {
            let code = Kafka::UnknownTopicId;
            refused.push(refuse(answer(None, id), code, code.to_string()));
        }
    }
    for name in names.into_iter().filter(|name| !names_twice.contains(name)) {
        match image.topics.get(name) {
            topic if is_denied(caller, name, topic.is_some()) => {
                refused.push(denied(Some(name), TopicId::nil()));
            }
            None => {
                let code = Kafka::UnknownTopicOrPartition;
                let result = answer(Some(name), TopicId::nil());
                refused.push(refuse(result, code, code.to_string()));
            }
            Some(topic) if ids_twice.contains(&topic.id) || doomed.contains_key(&topic.id) => {
                let why = "The provided topic name maps to an ID that was already supplied.";
                doomed.remove(&topic.id);
                ids_twice.insert(topic.id);
                let result = answer(Some(name), topic.id);
                refused.push(refuse(result, Kafka::InvalidRequest, why.into()));
            }
            Some(topic) => {
                doomed.insert(topic.id, topic);
            }
        }
    }
    (doomed.into_values().collect(), refused)
}

/// Returns whether the ACLs refuse a deletion. A client that may describe a topic learns that it does not exist.
fn is_denied(caller: &Caller, name: &str, exists: bool) -> bool {
    let topic = Resource::topic(name);
    let may_describe = caller.may(Operation::Delete, Resource::CLUSTER)
        || caller.check(Operation::Describe, topic).is_ok();
    !may_describe || (exists && caller.check_or_cluster(Operation::Delete, topic).is_err())
}

fn denied(name: Option<&str>, id: TopicId) -> DeletableTopicResult {
    let (code, why) = authorized::refused(Kafka::TopicAuthorizationFailed);
    refuse(answer(name, id), code, why)
}

fn answer(name: Option<&str>, id: TopicId) -> DeletableTopicResult {
    DeletableTopicResult::default()
        .with_name(name.map(lookup::name))
        .with_topic_id(id)
}

fn refuse(result: DeletableTopicResult, code: Kafka, why: String) -> DeletableTopicResult {
    result
        .with_error_code(code.code())
        .with_error_message(Some(StrBytes::from_string(why)))
}

/// Checks that a topic may be deleted, and charges the client's quota.
async fn check_allowed(
    broker: &Broker,
    (caller, version): (&Caller, i16),
    topic: &Topic,
    held: HeldRecords,
    deadline: Deadline,
) -> Result<(), Refused> {
    let refused = |code: Kafka| (code, code.to_string());
    if !broker.config.get().delete_topic_enable {
        return Err(refused(Kafka::TopicDeletionDisabled));
    }
    let is_guarded = !topic.internal && broker.for_tests.is_none();
    if is_guarded && held == HeldRecords::Keep {
        let count = deadline
            .halfway()
            .run(waiting_work::count_held(broker, topic.id))
            .await;
        refuse_held(
            &topic.name,
            count.unwrap_or_else(|| Err("a leader does not answer".into())),
        )?;
    }
    (caller.mutate_partitions(topic.partitions.len(), version >= KNOWS_QUOTA)).map_err(refused)
}

/// Fails unless a topic is known to have no held record.
fn refuse_held(topic: &str, count: Result<u64, String>) -> Result<(), Refused> {
    let cause = match count {
        Ok(0) => return Ok(()),
        Ok(count) => format!("The topic has {count} held records, which consumers cannot see yet."),
        Err(why) => format!("Cannot find out whether the topic has held records ({why})."),
    };
    let why = format!(
        "{cause} To delete it with all its held records, run chronosctl topic delete {topic} --with-held."
    );
    // Before version 5, the response has no message.
    tracing::info!(topic, why, "the deletion of a topic is refused");
    Err((Kafka::PolicyViolation, why))
}

impl super::ErrorCodes for DeleteTopicsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.responses.iter().map(|r| r.error_code)
    }
}
