//! A producer whose errors have the broker's message. rdkafka returns only the error code: librdkafka frees the message before it reports the
//! error.

use std::{collections::BTreeSet, fmt};

use anyhow::{Context, anyhow, bail};
use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    indexmap::IndexMap,
    messages::{
        ProduceRequest,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    protocol::StrBytes,
    records::{
        Compression, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE,
        Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
    },
};
use rdkafka::{
    Message,
    error::RDKafkaErrorCode,
    message::{Headers, OwnedMessage, ToBytes},
    producer::{FutureProducer, FutureRecord},
};
use security::acl::{Operation, Resource};

use crate::{
    endpoint::Endpoint,
    kafka::{TIMEOUT, TokenSource},
    time,
    wire::{self, Cluster, Code, TopicPartition},
};

/// The last version of Produce that names topics: later ones have their ids.
pub(crate) const PRODUCE_MAX: i16 = 12;
const TIMEOUT_MS: i32 = 10_000;

/// Where the broker stored a record.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// The partition.
    pub partition: i32,
    /// The record's offset; for a held record, its schedule id.
    pub offset: i64,
}

/// A producer that reports for each record whether the broker has stored it.
pub struct Producer {
    client: FutureProducer<TokenSource>,
    bootstrap: Endpoint,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").finish_non_exhaustive()
    }
}

impl Producer {
    /// Uses a client that [`crate::kafka`] configured.
    pub(crate) fn new(client: FutureProducer<TokenSource>, bootstrap: &Endpoint) -> Self {
        let bootstrap = bootstrap.clone();
        Self { client, bootstrap }
    }

    /// Sends a record, and waits until the broker has stored it.
    pub async fn send<K, P>(&self, record: FutureRecord<'_, K, P>) -> anyhow::Result<Delivery>
    where
        K: ToBytes + ?Sized,
        P: ToBytes + ?Sized,
    {
        let topic = record.topic;
        let (error, refused) = match self.client.send(record, TIMEOUT).await {
            Ok(stored) => {
                return Ok(Delivery {
                    partition: stored.partition,
                    offset: stored.offset,
                });
            }
            Err(failure) => failure,
        };
        let code = error.rdkafka_error_code();
        // The broker refuses a batch as a whole: alone, the record can be valid.
        let is_refused = matches!(
            code,
            Some(
                RDKafkaErrorCode::InvalidRecord
                    | RDKafkaErrorCode::InvalidTimestamp
                    | RDKafkaErrorCode::MessageSizeTooLarge
            )
        );
        let done = match batch(&refused) {
            Some(batch) if is_refused => self.send_again(&refused, batch?).await,
            _ if code == Some(RDKafkaErrorCode::TopicAuthorizationFailed) => {
                Err(wire::denied(Operation::Write, Resource::topic(topic)))
            }
            _ => Err(code.map_or_else(|| anyhow!("{error}"), |code| anyhow!("{code}"))),
        };
        done.with_context(|| format!("cannot produce to {topic}"))
    }

    /// Sends a record that the broker refused over a connection that returns the broker's message. The broker has not stored the record, so it
    /// cannot be stored twice.
    async fn send_again(&self, record: &OwnedMessage, batch: Bytes) -> anyhow::Result<Delivery> {
        let place = TopicPartition {
            topic: record.topic().to_owned(),
            partition: record.partition(),
        };
        let mut cluster = Cluster::connect(&self.bootstrap).await?;
        let topics = BTreeSet::from([place.topic.clone()]);
        let leaders = cluster.leaders(Some(&topics)).await?;
        let leader = leaders.get(&place).context("the partition has no leader")?;
        let partition = PartitionProduceData::default()
            .with_index(place.partition)
            .with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_name(wire::topic(&place.topic))
            .with_partition_data(vec![partition]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        let broker = cluster.broker(*leader).await?;
        let answer = broker.ask_up_to(&request, PRODUCE_MAX).await?;
        let mut partitions = answer.responses.iter().flat_map(|t| &t.partition_responses);
        let stored = partitions.next().context("the broker did not answer")?;
        let code = Code(stored.error_code);
        if code.is_ok() {
            return Ok(Delivery {
                partition: place.partition,
                offset: stored.base_offset,
            });
        }
        let mut errors = stored.record_errors.iter();
        let message = errors.find_map(|error| error.batch_index_error_message.as_ref());
        match message.or(stored.error_message.as_ref()) {
            Some(message) => bail!("{message}"),
            None => bail!("{code}"),
        }
    }
}

/// Returns a batch of this record, or nothing if two headers have the same name: the codec would drop one of them.
fn batch(record: &OwnedMessage) -> Option<anyhow::Result<Bytes>> {
    let bytes = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    let mut headers = IndexMap::new();
    for header in record.headers().into_iter().flat_map(Headers::iter) {
        let name = StrBytes::from_string(header.key.to_owned());
        if headers.insert(name, header.value.map(bytes)).is_some() {
            return None;
        }
    }
    let record = Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        timestamp_type: TimestampType::Creation,
        offset: 0,
        sequence: NO_SEQUENCE,
        timestamp: time::now_ms(),
        key: record.key().map(bytes),
        value: record.payload().map(bytes),
        headers,
    };
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let mut batch = BytesMut::new();
    let encoded = RecordBatchEncoder::encode(&mut batch, &[record], &options);
    Some(encoded.map(|()| batch.freeze()))
}
