//! Prepares the topics of a job in this cluster, and produces to them.

mod dead_letters;

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use admin_client::{
    grpc::{self, Channel},
    producer::PRODUCE_MAX,
    record_headers::PULLED_FROM,
    wire::{self, Cluster, Code, EpochEnd, TopicPartition},
};
use anyhow::{Context, ensure};
use bytes::Bytes;
use common::{
    partitioner::{PARTITION_CHECK, PARTITIONER_SETTING},
    record_defaults::{DELAY_SETTING, KEY_SETTING, RecordDefaults},
};
use kafka_protocol::{
    error::ResponseError as Kafka,
    messages::{
        ProduceRequest,
        produce_request::{PartitionProduceData, TopicProduceData},
        produce_response::PartitionProduceResponse,
    },
};
use proto::admin::v1::{
    self as pb, dedup_service_client::DedupServiceClient,
    schedule_service_client::ScheduleServiceClient, topic_service_client::TopicServiceClient,
};
use tokio::time::timeout;

pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
const ACK_TIMEOUT_MS: i32 = 8_000;

const WINDOW: &str = "chronos.dedup.window.ms";
const BYTES_MAX: &str = "max.message.bytes";
/// The headers that a record gains on its way back, and the default of Kafka for the whole record.
const ADDED_BYTES: i32 = 1_024;
const KAFKA_BYTES_MAX: i32 = 1_048_588;
/// The limit of an inbox is for compressed records, and the job sends them uncompressed.
const UNCOMPRESSED_BYTES_MAX: i32 = 16 << 20;
/// The node closes the connection at a larger request.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// The response to a batch.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The batch is stored from this offset on.
    Stored(i64),
    /// The batch will never be stored, because of the record at this index, if the node names one.
    Refused(Option<usize>, String),
    /// The batch is not stored now.
    Blocked(String),
    /// The batch is not stored until held records are delivered or cancelled, because of a limit.
    AtLimit(String),
    /// The batch may be stored.
    Unknown(String),
}

impl Outcome {
    fn of(response: &PartitionProduceResponse) -> Self {
        let (code, record) = (Code(response.error_code), response.record_errors.first());
        let message = record
            .and_then(|record| record.batch_index_error_message.as_ref())
            .or(response.error_message.as_ref());
        let Err(why) = code.ok_or_message(message) else {
            return Self::Stored(response.base_offset);
        };
        match code.error() {
            Some(
                Kafka::InvalidRecord
                | Kafka::InvalidTimestamp
                | Kafka::MessageTooLarge
                | Kafka::RecordListTooLarge,
            ) => Self::Refused(
                record.and_then(|record| record.batch_index.try_into().ok()),
                why,
            ),
            Some(Kafka::PolicyViolation) => Self::AtLimit(why),
            Some(Kafka::TopicAuthorizationFailed) => Self::Blocked(why),
            _ => Self::Unknown(format!("{why}; see chronosctl cluster health")),
        }
    }
}

/// A topic of this cluster that a job can use.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) id: String,
    pub(super) partitions: usize,
    pub(super) window_ms: i64,
    pub(super) batch_bytes_max: usize,
    pub(super) is_compacted: bool,
    pub(super) defaults: RecordDefaults,
    /// Whether the topic may refuse the schedules of the inbox for their partitions.
    checks_partition: bool,
}

/// Returns the settings for the topic of an inbox that has these.
pub(super) fn settings_like(
    mut inbox: BTreeMap<String, String>,
    goes_back: bool,
) -> BTreeMap<String, String> {
    let bytes_max = inbox
        .get(BYTES_MAX)
        .and_then(|text| text.parse().ok())
        .unwrap_or(KAFKA_BYTES_MAX);
    // A record that is too large for the way back becomes a dead letter here, where it keeps its value.
    let bytes_max = if goes_back {
        (bytes_max - ADDED_BYTES).max(ADDED_BYTES)
    } else {
        bytes_max
            .saturating_add(ADDED_BYTES)
            .max(UNCOMPRESSED_BYTES_MAX)
    };
    // Compaction would not wait for the forward job.
    inbox.retain(|name, _| {
        name == "message.timestamp.after.max.ms"
            || !goes_back && ["retention.ms", "cleanup.policy"].contains(&name.as_str())
    });
    if inbox
        .get("cleanup.policy")
        .is_some_and(|policy| policy.contains("compact"))
    {
        // In a cluster, compaction waits for the whole window.
        inbox.insert(WINDOW.into(), "86400000".into());
    }
    inbox.insert(BYTES_MAX.into(), bytes_max.to_string());
    inbox
}

/// The connections to this cluster. After a failure they stay closed, since the node may have started again with fewer records.
#[derive(Debug)]
pub(super) struct Sink {
    cluster: Option<Cluster>,
    admin: Channel,
    name: String,
    pub(super) dead_letters: String,
    leaders: BTreeMap<TopicPartition, i32>,
}

impl Sink {
    pub(super) fn new(cluster: Cluster, admin: Channel, topic: &str, job: &str) -> Self {
        Self {
            cluster: Some(cluster),
            admin,
            name: topic.to_owned(),
            dead_letters: common::pull_dead_letter_topic(job),
            leaders: BTreeMap::new(),
        }
    }

    fn topics(&self) -> TopicServiceClient<Channel> {
        TopicServiceClient::new(self.admin.clone())
    }

    fn partition(&self, partition: i32) -> TopicPartition {
        TopicPartition {
            topic: self.name.clone(),
            partition,
        }
    }

    async fn ask<T>(
        &mut self,
        request: impl AsyncFnOnce(&mut Cluster) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut cluster = self
            .cluster
            .take()
            .context("the connection to the node is lost")?;
        let response = timeout(TIMEOUT, Box::pin(request(&mut cluster)))
            .await
            .context("a node does not respond")??;
        self.cluster = Some(cluster);
        Ok(response)
    }

    /// Returns the topic, if it exists. Fails if records would be early or double there.
    pub(super) async fn topic(&self) -> anyhow::Result<Option<Topic>> {
        let topic = match self
            .topics()
            .get_topic(pb::GetTopicRequest {
                topic: self.name.clone(),
            })
            .await
        {
            Err(status) if status.code() == tonic::Code::NotFound => return Ok(None),
            found => found
                .map_err(grpc::to_error)?
                .into_inner()
                .topic
                .unwrap_or_default(),
        };
        let setting = |name: &str| {
            topic
                .setting(name)
                .map(str::to_ascii_lowercase)
                .with_context(|| {
                    format!(
                        "the worker's user needs DescribeConfigs on the topic {}",
                        self.name
                    )
                })
        };
        let window_ms = setting(WINDOW)?.parse()?;
        ensure!(
            window_ms > 0 && setting("chronos.schedule.enable")? == "true",
            "the topic {} keeps no message ids; set {WINDOW} and chronos.schedule.enable",
            self.name
        );
        Ok(Some(Topic {
            id: topic.topic_id.clone(),
            partitions: topic.partition_count.try_into()?,
            window_ms,
            batch_bytes_max: setting(BYTES_MAX)?.parse()?,
            is_compacted: setting("cleanup.policy")?.contains("compact"),
            defaults: RecordDefaults {
                delay_ms: setting(DELAY_SETTING)?.parse()?,
                key_is_schedule_key: setting(KEY_SETTING)? == "true",
            },
            checks_partition: setting(PARTITION_CHECK)? == "true"
                && setting(PARTITIONER_SETTING)? != "auto",
        }))
    }

    pub(super) async fn create(
        &self,
        topic: &str,
        partitions: usize,
        settings: BTreeMap<String, String>,
    ) -> anyhow::Result<()> {
        let request = pb::CreateTopicRequest {
            topic: topic.to_owned(),
            partition_count: Some(partitions.try_into()?),
            settings,
            ..Default::default()
        };
        match self.topics().create_topic(request).await {
            Ok(_) => output::warn(&format!("created the topic {topic}")),
            Err(status) if status.code() == tonic::Code::AlreadyExists => {}
            Err(status) => {
                return Err(
                    grpc::to_error(status).context(format!("cannot create the topic {topic}"))
                );
            }
        }
        Ok(())
    }

    /// Lets the partitioner of the inbox's producers decide, and gives the topic at least so many partitions, whatever it holds.
    pub(super) async fn adjust(&self, topic: &mut Topic, partitions: usize) -> anyhow::Result<()> {
        if std::mem::take(&mut topic.checks_partition) {
            let request = pb::UpdateTopicConfigRequest {
                topic: self.name.clone(),
                set: [(PARTITION_CHECK.into(), "false".into())].into(),
                ..Default::default()
            };
            self.topics()
                .update_topic_config(request)
                .await
                .map_err(grpc::to_error)
                .with_context(|| format!("cannot set {PARTITION_CHECK}=false"))?;
        }
        if topic.partitions < partitions {
            let request = pb::AddPartitionsRequest {
                topic: self.name.clone(),
                partition_count: partitions.try_into()?,
                validate_only: false,
            };
            self.topics()
                .add_partitions(request)
                .await
                .map_err(grpc::to_error)
                .with_context(|| format!("cannot give {} {partitions} partitions", self.name))?;
            topic.partitions = partitions;
        }
        Ok(())
    }

    /// Returns whether consumers can read a record of the topic.
    pub(super) async fn has_records(&mut self, partitions: usize) -> anyhow::Result<bool> {
        let at = |time| {
            (0..)
                .take(partitions)
                .map(|index| (self.partition(index), time))
                .collect::<Vec<_>>()
        };
        let (firsts, ends) = (at(wire::EARLIEST), at(wire::LATEST));
        self.ask(async |cluster| {
            let (firsts, ends) = (
                cluster.offsets(&firsts).await?,
                cluster.offsets(&ends).await?,
            );
            ensure!(
                firsts.values().chain(ends.values()).flatten().count() == 2 * partitions,
                "a partition of the topic has no leader"
            );
            Ok(firsts != ends)
        })
        .await
    }

    pub(super) async fn find_leaders(&mut self) -> anyhow::Result<()> {
        let names = [self.name.clone(), self.dead_letters.clone()].into();
        self.leaders = self
            .ask(async |cluster| cluster.leaders(Some(&names)).await)
            .await?;
        Ok(())
    }

    /// Returns where an epoch ends in each partition.
    pub(super) async fn epoch_ends(
        &mut self,
        epochs: impl Iterator<Item = i32>,
    ) -> anyhow::Result<HashMap<i32, EpochEnd>> {
        let epochs = (0..)
            .map(|index| self.partition(index))
            .zip(epochs)
            .collect();
        let ends = self
            .ask(async |cluster| cluster.epoch_ends(&epochs).await)
            .await?;
        Ok(ends
            .into_iter()
            .map(|(of, end)| (of.partition, end))
            .collect())
    }

    /// Returns whether a partition has had a record with this message id.
    pub(super) async fn has_id(&self, partition: i32, id: &[u8]) -> anyhow::Result<bool> {
        let request = pb::CheckMessageIdsRequest {
            topic: self.name.clone(),
            partition,
            message_ids: vec![Bytes::copy_from_slice(id)],
        };
        match DedupServiceClient::new(self.admin.clone())
            .check_message_ids(request)
            .await
        {
            Err(status) if status.code() == tonic::Code::InvalidArgument => Ok(false),
            found => Ok(found
                .map_err(grpc::to_error)?
                .into_inner()
                .uses
                .iter()
                .any(|id| id.state() == pb::MessageIdState::Taken)),
        }
    }

    /// Sends a batch to each of some partitions.
    pub(super) async fn send(
        &mut self,
        batches: Vec<(i32, Bytes)>,
    ) -> anyhow::Result<Vec<(i32, Outcome)>> {
        self.produce(self.name.clone(), batches).await
    }

    /// Returns whether a partition holds a record with this schedule key that has not come from an inbox.
    pub(super) async fn holds_direct_record(
        &self,
        partition: i32,
        key: &[u8],
    ) -> anyhow::Result<bool> {
        let request = pb::GetScheduleRequest {
            topic: self.name.clone(),
            schedule_key: Bytes::copy_from_slice(key),
            partitions: vec![partition],
            ..Default::default()
        };
        let found = match ScheduleServiceClient::new(self.admin.clone())
            .get_schedule(request)
            .await
        {
            Err(status)
                if matches!(
                    status.code(),
                    tonic::Code::NotFound | tonic::Code::InvalidArgument
                ) =>
            {
                return Ok(false);
            }
            found => found.map_err(grpc::to_error)?.into_inner().schedules,
        };
        let mut held = found
            .iter()
            .filter_map(|schedule| schedule.message.as_ref());
        Ok(held.any(|held| held.headers.iter().all(|header| header.key != PULLED_FROM)))
    }

    async fn produce(
        &mut self,
        topic: String,
        batches: Vec<(i32, Bytes)>,
    ) -> anyhow::Result<Vec<(i32, Outcome)>> {
        let (mut outcomes, mut by_leader) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (partition, batch) in batches {
            match self.leaders.get(&TopicPartition {
                topic: topic.clone(),
                partition,
            }) {
                _ if batch.len() > BATCH_BYTES_MAX => outcomes.push((
                    partition,
                    Outcome::Refused(None, "the record is larger than 64 MiB".into()),
                )),
                Some(leader @ 0..) => by_leader.entry(*leader).or_default().push(
                    PartitionProduceData::default()
                        .with_index(partition)
                        .with_records(Some(batch)),
                ),
                _ => outcomes.push((
                    partition,
                    Outcome::Blocked(format!("{topic}-{partition} has no leader")),
                )),
            }
        }
        self.ask(async |cluster| {
            for (leader, partitions) in &mut by_leader {
                let data = TopicProduceData::default()
                    .with_name(wire::topic(&topic))
                    .with_partition_data(std::mem::take(partitions));
                let request = ProduceRequest::default()
                    .with_acks(-1)
                    .with_timeout_ms(ACK_TIMEOUT_MS)
                    .with_topic_data(vec![data]);
                cluster
                    .broker(*leader)
                    .await?
                    .send(&request, PRODUCE_MAX)
                    .await?;
            }
            for leader in by_leader.keys() {
                let response = cluster
                    .broker(*leader)
                    .await?
                    .receive::<ProduceRequest>(PRODUCE_MAX)
                    .await?;
                let partitions = response
                    .responses
                    .iter()
                    .flat_map(|topic| &topic.partition_responses);
                outcomes
                    .extend(partitions.map(|partition| (partition.index, Outcome::of(partition))));
            }
            Ok(outcomes)
        })
        .await
    }
}
