//! Produce (key 0): versions 3 to 13. Versions 0 to 2 are listed and refused (KAFKA-18659).
//!
//! - Each partition gets one batch of format v2, which is checked as in Kafka and appended before the handler returns. With acks -1 the
//!   response waits for the commit, and so it does with acks 1 for a batch that holds, replaces or cancels. With acks 0 there is no response, and an error closes the connection, as in Kafka.
//! - A record with a deliver-at header is held. The response has the batch's base offset, and the record's offset is its schedule id (see
//!   [`partition::held`]).
//! - v8 adds errors of single records (KIP-467). v10 adds hints at new leaders (KIP-951), which a single node does not need. v13 has topic
//!   ids instead of names (KIP-516).
//! - A record whose message id is already in the log is left out, and acknowledged as if it had been appended (see [`partition::message_ids`]).
//! - A request waits, at most for its timeout, for an open transaction that has one of its message ids. If the client leaves meanwhile, or has no
//!   sequences and the wait fails, the connection is closed. Its later requests are dropped, so that they neither overtake the batch nor act late.
//! - A batch is refused if one of its schedule keys, cancels or message ids could miss its record in another partition (see [`crate::key_placements`]).
//! - A client can ask for the effect of each record (see [`common::effect`]).
//! - A batch of a transaction is appended when the coordinator knows that the partition is part of the transaction. The client has added
//!   the partition before; from v12 on the broker adds it here (KIP-890), and later requests of the connection wait for that.

mod append;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use common::units::{Producer, TopicId};
use futures::FutureExt;
use kafka_compat::{
    protocol::{
        messages::{
            ProduceRequest, ProduceResponse, TopicName,
            produce_request::PartitionProduceData,
            produce_response::{
                BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
            },
        },
        protocol::StrBytes,
    },
    records::Refusal,
    response::{Response, first_error},
    service::Reply,
};
use metadata::{Image, Topic};
use partition::{AppendedUnit, Partition, ProduceError};
use security::acl::{Operation, Resource};
use storage::{
    batch::BatchHeader,
    log::{FirstBatch, Guard},
};
use tokio::time::{Instant, timeout_at};

pub use self::append::check as check_batch;
use super::{
    error_code::{self, Kafka},
    lookup,
    transactional::{self, Support},
};
use crate::{Broker, auth::Caller};

const ACKS_ALL: i16 = -1;
const ACKS_LEADER: i16 = 1;
/// The first version whose client knows that its transaction is to be aborted, and the first that leaves it to the broker what
/// takes part.
const ABORTABLE: i16 = 11;
const ADDED: i16 = 12;
/// How long a response waits for a sync. `timeout_ms` does not limit this, because the sync is part of the append. A disk that takes longer
/// is broken.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of a partition, and the commit that it waits for.
struct Outcome {
    answer: PartitionProduceResponse,
    wait: Option<(Arc<Partition>, AppendedUnit)>,
}

pub(super) async fn handle(
    broker: &Arc<Broker>,
    caller: &Caller,
    version: i16,
    request: ProduceRequest,
) -> Reply {
    let acks = request.acks;
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let image = broker.metadata.image();
    let begun = Instant::now();
    let client_id = caller.client_id();
    // Only `chronosctl` asks for the effects.
    let is_own_writer = (request.unknown_tagged_fields).contains_key(&common::effect::TAG);
    let shared = append::Request {
        broker,
        client_id: &client_id,
        is_own_writer,
        places_keyless: is_own_writer,
        version,
        acks,
        may_set_aside: true,
        deadline: begun + timeout,
        hung_up: (acks != 0).then(|| caller.hung_up()),
    };
    let (refused, mut parts) = match transaction_of(caller, &request) {
        Err(code) => (Some(code), Parts::default()),
        Ok(None) => (refusal_of_all(&request), Parts::default()),
        Ok(Some(transaction)) => {
            let refused = refusal_of_all(&request);
            let parts = match refused {
                Some(_) => Parts::default(),
                None => take_part(shared, caller, &image, &request, &transaction).await,
            };
            (refused, parts)
        }
    };
    if refused.is_none()
        && wait_for_ids(shared, caller, &image, &request)
            .await
            .is_err()
    {
        return Reply::Close;
    }
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for data in request.topic_data {
        let topic = lookup::topic(
            &image,
            (caller, Operation::Write),
            &data.name,
            data.topic_id,
            version >= 13,
        );
        if data.partition_data.is_empty() {
            continue;
        }
        let mut outcomes = Vec::with_capacity(data.partition_data.len());
        for partition in last_of_each(data.partition_data) {
            let lacks_sequences = lacks_sequences(&partition);
            let outcome = match (refused, topic) {
                (Some(code), _) => Outcome::with_message(partition.index, &whole(code)),
                (None, Err(code)) => Outcome::error(partition.index, code),
                (None, Ok(topic)) => match parts.remove(&(topic.id, partition.index)).transpose() {
                    Ok(guard) => append::append(shared, topic, partition, guard).await,
                    Err(refused) => refused_part(broker, topic, &partition, &refused),
                },
            };
            if outcome.answer.error_code == Kafka::RequestTimedOut.code()
                && (lacks_sequences || caller.hung_up().is_cancelled())
            {
                return Reply::Close;
            }
            outcomes.push(outcome);
        }
        topics.push((data.name, data.topic_id, outcomes));
    }
    reply(acks, timeout, topics)
}

/// Returns the reply to a request whose batches are appended or refused.
fn reply(
    acks: i16,
    timeout: Duration,
    mut topics: Vec<(TopicName, TopicId, Vec<Outcome>)>,
) -> Reply {
    if acks == 0 {
        let failed = topics
            .iter()
            .flat_map(|(_, _, o)| o)
            .any(|o| o.answer.error_code != 0);
        return if failed { Reply::Close } else { Reply::None };
    }
    let mut outcomes = topics.iter().flat_map(|(_, _, outcomes)| outcomes);
    if !outcomes.any(|outcome| outcome.wait.is_some()) {
        let answered = topics.into_iter().map(|(name, id, outcomes)| {
            let answers = outcomes.into_iter().map(|outcome| outcome.answer);
            of_topic(name, id, answers.collect())
        });
        return Reply::Now(response(answered.collect()));
    }
    for (name, ..) in &mut topics {
        // A copy: the name in the request would keep its records in memory until the commit.
        *name = lookup::name(name.0.as_str());
    }
    // A wait for a transaction may have used up the timeout. An error now would make the client send appended records again.
    let deadline = Instant::now() + timeout.max(SYNC_TIMEOUT);
    let answered = async move {
        let mut responses = Vec::with_capacity(topics.len());
        for (name, id, outcomes) in topics {
            let mut answers = Vec::with_capacity(outcomes.len());
            for outcome in outcomes {
                answers.push(outcome.answered(deadline).await);
            }
            responses.push(of_topic(name, id, answers));
        }
        response(responses)
    };
    Reply::Later(answered.boxed())
}

fn lacks_sequences(data: &PartitionProduceData) -> bool {
    let header = (data.records.as_ref()).and_then(|records| BatchHeader::parse(records).ok());
    header.is_some_and(|header| !header.has_producer_id())
}

/// Waits for the message ids of a request with several batches, before the first one is appended. A producer without sequences sends the whole request
/// again if the wait is too long, and would double the appended batches.
async fn wait_for_ids(
    shared: append::Request<'_>,
    caller: &Caller,
    image: &Image,
    request: &ProduceRequest,
) -> Result<(), ProduceError> {
    let batches = request
        .topic_data
        .iter()
        .flat_map(|data| &data.partition_data);
    let mut must_check = batches.clone().nth(1).is_some() && batches.clone().any(lacks_sequences);
    // During a wait, a transaction can take the id of a batch that was checked.
    while std::mem::take(&mut must_check) {
        for data in &request.topic_data {
            let by_id = shared.version >= 13;
            let access = (caller, Operation::Write);
            let Ok(topic) = lookup::topic(image, access, &data.name, data.topic_id, by_id) else {
                continue;
            };
            for batch in &data.partition_data {
                must_check |= append::wait_for_ids(shared, topic, batch).await?;
            }
        }
    }
    Ok(())
}

/// Returns the result of a batch whose transaction cannot write to its partition.
fn refused_part(
    broker: &Broker,
    topic: &Topic,
    data: &PartitionProduceData,
    refused: &Refused,
) -> Outcome {
    if refused.code.is_retriable() {
        let header = (data.records.as_ref()).and_then(|records| BatchHeader::parse(records).ok());
        append::expect_retry(broker, (topic, data.index), header.as_ref());
    }
    Outcome::with_message(data.index, refused)
}

/// A batch that this node has made for a client of the gRPC API.
#[derive(Debug)]
pub struct OwnBatch {
    /// The encoded batch.
    pub bytes: bytes::Bytes,
    /// Whether the same call always reaches the same partition, even without a record key.
    pub places_keyless: bool,
}

/// Appends a batch for a client of the gRPC API, and waits for its commit.
pub async fn one_batch(
    broker: &Broker,
    topic: &Topic,
    index: i32,
    batch: OwnBatch,
) -> PartitionProduceResponse {
    let request = append::Request::of_grpc(broker, batch.places_keyless);
    let data = PartitionProduceData::default()
        .with_index(index)
        .with_records(Some(batch.bytes));
    let outcome = append::append(request, topic, data, None).await;
    outcome.answered(request.deadline).await
}

fn of_topic(
    name: TopicName,
    id: TopicId,
    answers: Vec<PartitionProduceResponse>,
) -> TopicProduceResponse {
    TopicProduceResponse::default()
        .with_name(name)
        .with_topic_id(id)
        .with_partition_responses(answers)
}

fn response(topics: Vec<TopicProduceResponse>) -> Response {
    let body = ProduceResponse::default().with_responses(topics);
    let partitions = body.responses.iter().flat_map(|t| &t.partition_responses);
    let first = first_error(partitions.map(|p| p.error_code));
    Response::new(body, first)
}

/// Returns why the whole request is refused.
fn refusal_of_all(request: &ProduceRequest) -> Option<Kafka> {
    (!(-1..=1).contains(&request.acks)).then_some(Kafka::InvalidRequiredAcks)
}

/// Returns the refusal of the whole request, with Kafka's message.
fn whole(code: Kafka) -> Refused {
    let message = (code == Kafka::InvalidProducerIdMapping)
        .then(|| "Transactional records contained more than one producer ID".to_owned());
    Refused { code, message }
}

/// The transaction that a request writes in.
struct Transaction {
    id: String,
    producer: Producer,
}

/// Guards for the batches of a transaction, or why a batch is refused. Batches outside of transactions have no entry.
type Parts = foldhash::HashMap<(TopicId, i32), Result<Guard, Refused>>;

/// Why a batch is not appended.
struct Refused {
    code: Kafka,
    message: Option<String>,
}

impl From<Kafka> for Refused {
    fn from(code: Kafka) -> Self {
        Self {
            code,
            message: None,
        }
    }
}

/// Returns the transaction that a request writes in, if any.
fn transaction_of(caller: &Caller, request: &ProduceRequest) -> Result<Option<Transaction>, Kafka> {
    let batches = || {
        let partitions = request.topic_data.iter().flat_map(|t| &t.partition_data);
        partitions.filter_map(|p| BatchHeader::parse(p.records.as_ref()?).ok())
    };
    if !batches().any(|header| header.says_transactional()) {
        return Ok(None);
    }
    let id = request.transactional_id.as_ref();
    let id = id.ok_or(Kafka::TransactionalIdAuthorizationFailed)?;
    caller.check(Operation::Write, Resource::transactional_id(id))?;
    let mut producers = batches().filter_map(|header| producer_of(&header));
    let Some(producer) = producers.next() else {
        return Ok(None);
    };
    if producers.any(|other| other != producer) {
        return Err(Kafka::InvalidProducerIdMapping);
    }
    Ok(Some(Transaction {
        id: id.0.to_string(),
        producer,
    }))
}

/// Returns the producer of a batch that belongs to a transaction.
fn producer_of(header: &BatchHeader) -> Option<Producer> {
    header.is_transactional().then_some(Producer {
        id: header.producer_id,
        epoch: header.producer_epoch,
    })
}

/// Asks the coordinator about all partitions in which the transaction is not open yet.
async fn take_part(
    shared: append::Request<'_>,
    caller: &Caller,
    image: &Image,
    request: &ProduceRequest,
    transaction: &Transaction,
) -> Parts {
    let append::Request {
        broker, version, ..
    } = shared;
    let Transaction { id, producer } = transaction;
    let support = Support::of(version, ABORTABLE, ADDED);
    let now_ms = broker.now().0;
    let mut parts = Parts::default();
    let mut guards = HashMap::new();
    let mut places = Vec::new();
    for data in &request.topic_data {
        let Ok(topic) = lookup::topic(
            image,
            (caller, Operation::Write),
            &data.name,
            data.topic_id,
            version >= 13,
        ) else {
            continue;
        };
        for p in &data.partition_data {
            let header = p.records.as_ref().and_then(|r| BatchHeader::parse(r).ok());
            let Some(header) = header.filter(|header| producer_of(header).is_some()) else {
                continue;
            };
            let partition = match append::led_partition(shared, topic, p.index).await {
                Ok(partition) => partition,
                Err(_) if topic.internal => continue,
                // The node may lead the partition a moment later. Without a guard, the batch would then end the transaction.
                Err(code) => {
                    parts.insert((topic.id, p.index), Err(code.into()));
                    continue;
                }
            };
            let first = FirstBatch {
                producer_id: producer.id,
                epoch: producer.epoch,
                sequence: header.base_sequence,
                epoch_per_transaction: support == Support::Added,
            };
            if let Some(guard) = partition.log().guard(&first, now_ms) {
                guards.insert((topic.name.clone(), p.index), (partition, guard));
                places.push((topic.name.clone(), p.index));
            }
        }
    }
    if places.is_empty() {
        return parts;
    }
    let each = transactional::take_part(broker, id, *producer, places, support).await;
    for (place, takes_part) in each {
        let Some((partition, guard)) = guards.remove(&place) else {
            continue;
        };
        let part = takes_part
            .map(|()| guard)
            .map_err(|code| refused(code, support));
        parts.insert((partition.key.topic, place.1), part);
    }
    parts
}

/// Replaces errors of the coordinator that the client does not know by errors after which it retries. Source: Apache Kafka,
/// `ReplicaManager.handleProduceAppend`.
fn refused(code: Kafka, support: Support) -> Refused {
    let is_passing = match code {
        Kafka::ConcurrentTransactions => support != Support::Added,
        Kafka::CoordinatorLoadInProgress
        | Kafka::CoordinatorNotAvailable
        | Kafka::NotCoordinator => true,
        _ => false,
    };
    match code {
        _ if is_passing => Refused {
            code: Kafka::NotEnoughReplicas,
            message: Some(format!(
                "Unable to verify the partition has been added to the transaction. Underlying error: {code}"
            )),
        },
        Kafka::InvalidTxnState => Refused {
            code,
            message: Some("Partition was not added to the transaction".to_owned()),
        },
        code => code.into(),
    }
}

/// Keeps the last entry of each partition, as Kafka does.
fn last_of_each(partitions: Vec<PartitionProduceData>) -> Vec<PartitionProduceData> {
    if partitions.len() < 2 {
        return partitions;
    }
    let mut seen = HashSet::with_capacity(partitions.len());
    let mut kept: Vec<_> = partitions
        .into_iter()
        .rev()
        .filter(|p| seen.insert(p.index))
        .collect();
    kept.reverse();
    kept
}

impl Outcome {
    fn error(index: i32, code: Kafka) -> Self {
        let answer = PartitionProduceResponse::default()
            .with_index(index)
            .with_error_code(code.code())
            .with_base_offset(-1)
            .with_log_append_time_ms(-1)
            .with_log_start_offset(-1);
        Self { answer, wait: None }
    }

    fn with_message(index: i32, refused: &Refused) -> Self {
        let mut outcome = Self::error(index, refused.code);
        outcome.answer.error_message = refused.message.clone().map(StrBytes::from_string);
        outcome
    }

    fn refused(index: i32, refusal: Refusal) -> Self {
        let errors = refusal.record_errors.into_iter().map(|(at, message)| {
            BatchIndexAndErrorMessage::default()
                .with_batch_index(at)
                .with_batch_index_error_message(Some(StrBytes::from_string(message)))
        });
        let mut outcome = Self::error(index, Kafka::Unknown(refusal.code));
        outcome.answer.record_errors = errors.collect();
        outcome.answer.error_message = Some(StrBytes::from_string(refusal.message));
        outcome
    }

    /// Returns the error message of the first refused record, or of the whole batch.
    fn reason(&self) -> Option<&str> {
        let mut records = self.answer.record_errors.iter();
        let of_record = records.find_map(|error| error.batch_index_error_message.as_deref());
        of_record.or(self.answer.error_message.as_deref())
    }

    /// Returns the response of the partition when its records are committed.
    async fn answered(self, deadline: Instant) -> PartitionProduceResponse {
        let Some((partition, appended)) = self.wait else {
            return self.answer;
        };
        // The records may be committed by now: then no timer is needed.
        if partition.may_answer(&appended) {
            return self.answer;
        }
        let index = self.answer.index;
        let code = match timeout_at(deadline, partition.answerable(&appended)).await {
            Ok(Ok(())) => return self.answer,
            Ok(Err(error)) => error_code::of_append(&error),
            Err(_elapsed) => Kafka::RequestTimedOut,
        };
        // Beside an error, the effects say that the records were appended.
        let failed = Self::error(index, code).answer;
        failed.with_unknown_tagged_fields(self.answer.unknown_tagged_fields)
    }
}
