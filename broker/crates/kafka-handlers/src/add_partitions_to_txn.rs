//! AddPartitionsToTxn (key 24): versions 0 to 5. A client names the partitions that its transaction writes to. From v4 on brokers send it
//! too, for several transactions, or only to ask whether partitions were added (KIP-890).
//!
//! If one partition of a transaction cannot be added, none is.

use std::{collections::HashSet, sync::Arc};

use common::units::Producer;
use coordinators::transaction::Partitions;
use data_plane::{
    Broker,
    api::{lookup, transactional},
    auth::Caller,
};
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, TransactionalId,
        add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction},
        add_partitions_to_txn_response::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult,
            AddPartitionsToTxnTopicResult,
        },
    },
};
use metadata::is_internal;
use security::acl::{Operation, Resource};

/// The first version with several transactions in a request.
const BATCHED: i16 = 4;
/// The first version whose clients know `PRODUCER_FENCED`.
const SAYS_FENCED: i16 = 2;
/// Transaction versions: of clients that add partitions themselves, and of clients for which the broker does it.
const OF_CLIENT: i16 = 0;
const OF_BROKER: i16 = 2;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if version < BATCHED {
        let asked = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        let results = one(&broker, &caller, version, &asked).await;
        return AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results);
    }
    if let Err(code) = caller.check(Operation::ClusterAction, Resource::CLUSTER) {
        return AddPartitionsToTxnResponse::default().with_error_code(code.code());
    }
    let mut results = Vec::with_capacity(request.transactions.len());
    for asked in &request.transactions {
        let id = TransactionalId(asked.transactional_id.0.clone());
        results.push(
            AddPartitionsToTxnResult::default()
                .with_transactional_id(id)
                .with_topic_results(one(&broker, &caller, version, asked).await),
        );
    }
    AddPartitionsToTxnResponse::default().with_results_by_transaction(results)
}

async fn one(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    asked: &AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = broker.metadata.image();
    let is_there = |topic: &str, index: i32| {
        let topic = image.topics.get(topic);
        topic.is_some_and(|topic| lookup::is_there(topic, index).is_ok())
    };
    let all = places(&asked.topics);
    let is_client = version < BATCHED;
    if is_client
        && let Err(code) = caller.check(
            Operation::Write,
            Resource::transactional_id(&asked.transactional_id),
        )
    {
        return to_results(&asked.topics, |_, _| code.code());
    }
    // Clients add the topic of groups with AddOffsetsToTxn instead.
    let is_denied = |topic: &&str| {
        is_client
            && (is_internal(topic)
                || caller
                    .check(Operation::Write, Resource::topic(topic))
                    .is_err())
    };
    let denied: HashSet<&str> = asked
        .topics
        .iter()
        .map(|topic| topic.name.as_str())
        .filter(is_denied)
        .collect();
    let refusal = |topic: &str, index: i32| {
        if denied.contains(topic) {
            Some(Kafka::TopicAuthorizationFailed)
        } else {
            (!is_there(topic, index)).then_some(Kafka::UnknownTopicOrPartition)
        }
    };
    if all
        .iter()
        .any(|(topic, index)| refusal(topic, *index).is_some())
    {
        return to_results(&asked.topics, |topic, index| {
            refusal(topic, index)
                .unwrap_or(Kafka::OperationNotAttempted)
                .code()
        });
    }
    let id = asked.transactional_id.0.as_str();
    let producer = Producer {
        id: asked.producer_id.0,
        epoch: asked.producer_epoch,
    };
    let older = |code: Kafka| transactional::or_older(code, version >= SAYS_FENCED).code();
    if asked.verify_only {
        let verified = broker.transactions.verify(id, producer, &all);
        let mut each = match verified {
            Ok(each) => each.into_iter(),
            Err(code) => return to_results(&asked.topics, |_, _| older(code)),
        };
        return to_results(&asked.topics, |_, _| {
            each.next().unwrap_or(Ok(())).err().map_or(0, older)
        });
    }
    let mut partitions = Partitions::new();
    for (topic, index) in all {
        partitions.entry(topic).or_default().insert(index);
    }
    let client = if version < BATCHED {
        OF_CLIENT
    } else {
        OF_BROKER
    };
    let adding = broker.transactions.add(id, producer, &partitions, client);
    let code = adding.await.err().map_or(0, older);
    to_results(&asked.topics, |_, _| code)
}

fn places(topics: &[AddPartitionsToTxnTopic]) -> Vec<(String, i32)> {
    let topics = topics.iter().flat_map(|topic| {
        let indexes = topic.partitions.iter();
        indexes.map(|index| (topic.name.to_string(), *index))
    });
    topics.collect()
}

fn to_results(
    topics: &[AddPartitionsToTxnTopic],
    mut code: impl FnMut(&str, i32) -> i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut results = Vec::with_capacity(topics.len());
    for topic in topics {
        let indexes = topic.partitions.iter();
        let partitions = indexes.map(|index| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(code(&topic.name, *index))
        });
        results.push(
            AddPartitionsToTxnTopicResult::default()
                .with_results_by_partition(partitions.collect())
                .with_name(topic.name.clone()),
        );
    }
    results
}

impl super::ErrorCodes for AddPartitionsToTxnResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let of_transactions = self.results_by_transaction.iter();
        let topics = of_transactions
            .flat_map(|t| &t.topic_results)
            .chain(&self.results_by_topic_v3_and_below);
        let partitions = topics.flat_map(|t| &t.results_by_partition);
        partitions.map(|p| p.partition_error_code)
    }
}
