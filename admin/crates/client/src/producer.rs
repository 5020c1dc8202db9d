//! A producer that learns what the node has done with each record, and the node's message if it refuses one. librdkafka returns neither.
//!
//! It has one batch in flight, and repeats a batch only if the broker has answered that it does not lead the partition, and has not appended the batch.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use common::{
    Retry,
    effect::{self, Effect},
};
use kafka_protocol::{
    error::ResponseError as Kafka,
    messages::{
        ProduceRequest,
        produce_request::{PartitionProduceData, TopicProduceData},
        produce_response::PartitionProduceResponse,
    },
};
use security::acl::{Operation, Resource};
use tokio::time::{Instant, timeout};

use crate::{
    batch::{Batch, Record},
    endpoint::Endpoint,
    kafka::{self, TIMEOUT},
    wire::{self, Cluster, Code},
};

/// The last version of Produce that names topics: later ones have their ids.
pub const PRODUCE_MAX: i16 = 12;
const TIMEOUT_MS: i32 = 10_000;
/// The size of a batch of several records. It is halved while the topic refuses it.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// An older connection is opened again. A write to one that the broker has closed would leave open whether the batch is stored.
const IDLE_MAX: Duration = Duration::from_secs(1);
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// The ack of a record.
#[derive(Clone, Copy, Debug)]
pub struct Ack {
    /// The partition that has the record.
    pub partition: i32,
    /// The record's offset; for a held record, its schedule id.
    pub offset: i64,
    /// `None` if the broker is Apache Kafka.
    pub effect: Option<Effect>,
}

/// Records that are not acked.
#[derive(Debug)]
pub struct NotAcked {
    /// How many records were sent.
    pub records: usize,
    /// The cause.
    pub error: anyhow::Error,
}

/// Returns the partition of a batch, given the number of partitions.
pub type ChoosePartition<'a> = &'a (dyn Fn(usize) -> i32 + Sync);

/// A producer for one topic, with `acks=all`.
#[derive(Debug)]
pub struct Producer {
    bootstrap: Endpoint,
    topic: String,
    /// The number of partitions at the start.
    pub partitions: usize,
    /// The connections, and the time of their last use.
    idle: Option<(Cluster, Instant)>,
    batch_bytes_max: usize,
}

impl Producer {
    /// Connects, and fails unless the topic has this partition. The broker creates a missing topic, as for any producer.
    pub async fn open(
        bootstrap: &Endpoint,
        topic: &str,
        partition: Option<i32>,
    ) -> anyhow::Result<Self> {
        let mut cluster = Cluster::connect(bootstrap).await?;
        let count = cluster.find_or_create(topic).await?;
        if let Some(partition) = partition {
            let is_there = usize::try_from(partition).is_ok_and(|partition| partition < count);
            ensure!(is_there, kafka::no_partition(topic, partition, count));
        }
        Ok(Self {
            bootstrap: bootstrap.clone(),
            topic: topic.to_owned(),
            partitions: count,
            idle: Some((cluster, Instant::now())),
            batch_bytes_max: BATCH_BYTES_MAX,
        })
    }

    /// Returns the settings of the topic; none if the user may not see them.
    pub async fn settings(&mut self) -> HashMap<String, String> {
        let request = wire::settings_request(wire::TOPIC, &self.topic, None);
        let asking = async {
            let (mut cluster, since) = self.idle.take()?;
            let response = cluster.any().await.ok()?.ask(&request).await.ok()?;
            self.idle = Some((cluster, since));
            Some(response.results)
        };
        let settings = asking
            .await
            .into_iter()
            .flatten()
            .flat_map(|result| result.configs);
        let settings = settings.filter_map(|it| Some((it.name.to_string(), it.value?.to_string())));
        settings.collect()
    }

    /// Sends as many of the first records as fit into a batch, at least one. Returns their acks.
    pub async fn send(
        &mut self,
        records: &[Record<'_>],
        place: ChoosePartition<'_>,
    ) -> Result<Vec<Ack>, NotAcked> {
        loop {
            let mut batch = Batch::default();
            let fitting = records
                .iter()
                .take_while(|record| batch.push(record, self.batch_bytes_max));
            let count = fitting.count();
            let response = match self.send_to_leader(batch.finish(), place).await {
                Ok(response) => response,
                Err(error) => return Err(self.not_acked(count, error)),
            };
            let code = Code(response.error_code);
            let error = match code.error() {
                None => return Ok(acks(&response, count)),
                // The broker refuses a batch as a whole: in a smaller one, the first record can be valid.
                Some(
                    Kafka::InvalidRecord
                    | Kafka::InvalidTimestamp
                    | Kafka::MessageTooLarge
                    | Kafka::RecordListTooLarge
                    | Kafka::PolicyViolation,
                ) if count > 1 => {
                    self.batch_bytes_max /= 2;
                    continue;
                }
                Some(Kafka::TopicAuthorizationFailed) => {
                    wire::denied(Operation::Write, Resource::topic(&self.topic))
                }
                Some(_) => {
                    let mut errors = response.record_errors.iter();
                    let message = errors.find_map(|error| error.batch_index_error_message.as_ref());
                    let message = message.or(response.error_message.as_ref());
                    anyhow!(message.map_or_else(|| code.to_string(), ToString::to_string))
                }
            };
            return Err(self.not_acked(count, error));
        }
    }

    fn not_acked(&self, records: usize, error: anyhow::Error) -> NotAcked {
        let error = error.context(format!("cannot produce to {}", self.topic));
        NotAcked { records, error }
    }

    async fn send_to_leader(
        &mut self,
        batch: Bytes,
        place: ChoosePartition<'_>,
    ) -> anyhow::Result<PartitionProduceResponse> {
        let mut retry = Retry::every(RETRY_EVERY).within(TIMEOUT);
        loop {
            let found = timeout(TIMEOUT, Box::pin(self.find_leader(place))).await;
            let (mut cluster, partition, leader) =
                match found.context("the broker does not respond")? {
                    Ok(found) => found,
                    Err(_) if retry.pause().await => continue,
                    Err(error) => return Err(error),
                };
            let request = self.request(partition, batch.clone());
            let asked = cluster
                .broker(leader)
                .await?
                .ask_up_to(&request, PRODUCE_MAX);
            let response = timeout(TIMEOUT, asked)
                .await
                .context("the broker does not respond");
            let response = response
                .flatten()
                .context("the record may or may not be stored")?;
            self.idle = Some((cluster, Instant::now()));
            let mut partitions = response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partition_responses);
            let response = partitions.next().context("the response is empty")?;
            let code = Code(response.error_code);
            let is_appended = response.unknown_tagged_fields.contains_key(&effect::TAG);
            ensure!(
                code.error().is_none() || !is_appended,
                "the record may or may not be stored: {code}"
            );
            let has_other_leader = matches!(
                code.error(),
                Some(
                    Kafka::NotLeaderOrFollower
                        | Kafka::LeaderNotAvailable
                        | Kafka::UnknownTopicOrPartition
                )
            );
            if !(has_other_leader && retry.pause().await) {
                return Ok(response);
            }
        }
    }

    /// Chooses a partition, and connects to its leader. Returns the connections, the partition and the leader.
    async fn find_leader(
        &mut self,
        place: ChoosePartition<'_>,
    ) -> anyhow::Result<(Cluster, i32, i32)> {
        let mut cluster = match self.idle.take() {
            Some((cluster, since)) if since.elapsed() < IDLE_MAX => cluster,
            _ => Cluster::connect(&self.bootstrap).await?,
        };
        let leaders = cluster
            .leaders(Some(&BTreeSet::from([self.topic.clone()])))
            .await?;
        ensure!(!leaders.is_empty(), "there is no such topic");
        let partition = place(leaders.len());
        let leader = leaders
            .iter()
            .find(|(of, leader)| of.partition == partition && **leader >= 0);
        let (_, leader) = leader.with_context(|| format!("partition {partition} has no leader"))?;
        cluster.broker(*leader).await?;
        Ok((cluster, partition, *leader))
    }

    fn request(&self, partition: i32, batch: Bytes) -> ProduceRequest {
        let partition = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_name(wire::topic(&self.topic))
            .with_partition_data(vec![partition]);
        ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(TIMEOUT_MS)
            .with_topic_data(vec![topic])
            .with_unknown_tagged_field(effect::TAG, Bytes::new())
    }
}

fn acks(response: &PartitionProduceResponse, count: usize) -> Vec<Ack> {
    let effects = response.unknown_tagged_fields.get(&effect::TAG);
    let acks = (0..count)
        .zip(response.base_offset..)
        .map(|(index, offset)| Ack {
            partition: response.index,
            offset,
            effect: effects.and_then(|effects| Effect::from_byte(*effects.get(index)?)),
        });
    acks.collect()
}
