//! Sets up the `rdkafka` crate for tests: producers, and readers of whole partitions.

use std::time::Duration;

use anyhow::{Context, bail};
use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    consumer::{BaseConsumer, CommitMode, Consumer},
    error::{KafkaError, RDKafkaErrorCode},
    message::{Header, Headers, OwnedHeaders},
    producer::{BaseProducer, BaseRecord, FutureProducer, FutureRecord, Producer},
};

/// A record as a consumer gets it.
#[derive(Clone, Debug)]
pub struct Consumed {
    /// The offset of the record.
    pub offset: i64,
    /// The value as text.
    pub value: String,
    /// The header `chronos-due-at`, which only delivered records have.
    pub due_at: Option<i64>,
    /// The timestamp of the record.
    pub timestamp: Option<i64>,
}

/// Returns an idempotent producer with acks=all. It retries for `patience`.
pub fn producer(brokers: &str, patience: Duration) -> anyhow::Result<FutureProducer> {
    Ok(ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("enable.idempotence", "true")
        .set("linger.ms", "2")
        .set("message.timeout.ms", patience.as_millis().to_string())
        .set("reconnect.backoff.max.ms", "200")
        .set("retry.backoff.max.ms", "200")
        .create()?)
}

/// Creates a topic with one partition and these settings.
pub async fn create_topic(
    brokers: &str,
    topic: &str,
    settings: &[(&str, &str)],
) -> anyhow::Result<()> {
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .create()?;
    let new = settings.iter().fold(
        NewTopic::new(topic, 1, TopicReplication::Fixed(1)),
        |new, (key, value)| new.set(key, value),
    );
    for result in admin.create_topics([&new], &AdminOptions::new()).await? {
        result.map_err(|(topic, code)| anyhow::anyhow!("creating {topic}: {code}"))?;
    }
    Ok(())
}

/// Deletes a topic.
pub async fn delete_topic(brokers: &str, topic: &str) -> anyhow::Result<()> {
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .create()?;
    for result in admin.delete_topics(&[topic], &AdminOptions::new()).await? {
        result.map_err(|(topic, code)| anyhow::anyhow!("deleting {topic}: {code}"))?;
    }
    Ok(())
}

/// Sends a record that is due at `due_ms`. Returns its schedule id.
pub async fn send_held(
    producer: &FutureProducer,
    topic: &str,
    value: &str,
    due_ms: i64,
) -> anyhow::Result<i64> {
    let due = due_ms.to_string();
    let headers = OwnedHeaders::new().insert(Header {
        key: "chronos-deliver-at",
        value: Some(&due),
    });
    let record = FutureRecord::<(), _>::to(topic)
        .partition(0)
        .payload(value)
        .headers(headers);
    let delivery = producer.send(record, Duration::from_secs(10)).await;
    Ok(delivery.map_err(|(error, _)| error)?.offset)
}

/// Commits a transaction that holds records in partition 0 for a day.
pub fn hold_in_transaction(brokers: &str, topic: &str, records: usize) -> anyhow::Result<()> {
    let timeout = Duration::from_secs(30);
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("transactional.id", "holding")
        .create()?;
    producer.init_transactions(timeout)?;
    producer.begin_transaction()?;
    for _ in 0..records {
        let headers = OwnedHeaders::new().insert(Header {
            key: "chronos-deliver-after",
            value: Some("24h"),
        });
        let record = BaseRecord::<(), _>::to(topic).partition(0).payload("later");
        let sent = producer.send(record.headers(headers));
        sent.map_err(|(error, _)| error)?;
    }
    Ok(producer.commit_transaction(timeout)?)
}

/// Produces a record to partition 0 that is due soon.
pub async fn send_soon(brokers: &str, topic: &str, value: &str) -> anyhow::Result<()> {
    let producer = producer(brokers, Duration::from_secs(10))?;
    send_held(&producer, topic, value, crate::tool::now_ms() + 300).await?;
    Ok(())
}

/// Creates a topic by producing a record to it.
pub fn warm_up(brokers: &str, topic: &str) -> anyhow::Result<()> {
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .create()?;
    producer
        .send(BaseRecord::<(), _>::to(topic).payload("warm"))
        .map_err(|(error, _)| error)?;
    Ok(producer.flush(Duration::from_secs(10))?)
}

/// Returns a consumer without a group that reads partition 0 from `from` on.
pub fn consumer(brokers: &str, topic: &str, from: Offset) -> anyhow::Result<BaseConsumer> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("group.id", "none")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("fetch.wait.max.ms", "100")
        .set("check.crcs", "true")
        .set("reconnect.backoff.max.ms", "200")
        .create()?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, from)?;
    consumer.assign(&partitions)?;
    Ok(consumer)
}

/// Reads all records of partition 0 of `topic`.
pub fn read_all(brokers: &str, topic: &str, patience: Duration) -> anyhow::Result<Vec<Consumed>> {
    let consumer = consumer(brokers, topic, Offset::Beginning)?;
    let mut found = Vec::new();
    loop {
        match consumer.poll(patience) {
            None => bail!(
                "no end of {topic} within {patience:?}, {} records so far",
                found.len()
            ),
            Some(Err(KafkaError::PartitionEOF(_))) => return Ok(found),
            Some(Err(error)) => return Err(error).context("consuming"),
            Some(Ok(message)) => found.push(to_found(&message)),
        }
    }
}

/// Commits offsets for a group without members. Waits while the coordinator is loading: librdkafka returns that error to its caller.
pub async fn commit(
    bootstrap: &str,
    group: &str,
    offsets: &TopicPartitionList,
) -> anyhow::Result<()> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", group)
        .create()?;
    let loading = Some(RDKafkaErrorCode::CoordinatorLoadInProgress);
    let commit_if_loaded = || match consumer.commit(offsets, CommitMode::Sync) {
        Err(error) if error.rdkafka_error_code() == loading => Err(error.into()),
        committed => Ok(committed),
    };
    let committed = crate::tool::eventually(Duration::from_secs(10), commit_if_loaded).await?;
    Ok(committed?)
}

/// Returns the parts of a record that tests check.
pub fn to_found(message: &impl Message) -> Consumed {
    let due_at = message.headers().and_then(|headers| {
        headers
            .iter()
            .filter(|h| h.key == "chronos-due-at")
            .find_map(|h| std::str::from_utf8(h.value?).ok()?.parse().ok())
    });
    Consumed {
        offset: message.offset(),
        value: String::from_utf8_lossy(message.payload().unwrap_or_default()).into_owned(),
        due_at,
        timestamp: message.timestamp().to_millis(),
    }
}
