//! Configures librdkafka's clients for a command line, with short timeouts.

use std::{collections::BTreeSet, error::Error, fmt, ops::Deref, path::PathBuf, time::Duration};

use anyhow::Context;
use rdkafka::{
    ClientConfig, ClientContext, Offset, TopicPartitionList,
    client::OAuthToken,
    config::RDKafkaLogLevel,
    consumer::{BaseConsumer, Consumer, ConsumerContext},
    error::{KafkaError, KafkaResult, RDKafkaErrorCode},
    message::BorrowedMessage,
    metadata::{Metadata, MetadataTopic},
};
use security::acl::{Operation, Resource};

use crate::{
    command_config::{Login, read_token},
    endpoint::Endpoint,
    target::Target,
    time,
    wire::{self, Cluster},
};

/// How long a command waits for the broker.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// The lifetime that librdkafka is told for a token. It asks for the next one before the end, so that a new login uses a renewed file.
const TOKEN_LIFETIME_MS: i64 = 3000;
/// How long a new consumer is polled, so that it asks for its first token.
const FIRST_TOKEN_POLL: Duration = Duration::from_millis(10);

/// The context of a client. It reads the file of a bearer token when librdkafka asks for one.
#[derive(Clone, Debug)]
pub struct TokenSource(Option<PathBuf>);

impl TokenSource {
    /// Returns the context for clients of these brokers.
    pub fn new(bootstrap: &Endpoint) -> Self {
        Self(match bootstrap.login() {
            Some(Login::Token(path)) => Some(path.clone()),
            _ => None,
        })
    }
}

impl ClientContext for TokenSource {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        Ok(OAuthToken {
            token: read_token(self.0.as_ref().ok_or("there is no token file")?)?,
            // The broker takes the user from the token.
            principal_name: "chronosctl".into(),
            lifetime_ms: time::now_ms() + TOKEN_LIFETIME_MS,
        })
    }
}

impl ConsumerContext for TokenSource {}

/// A consumer that reads assigned partitions, and neither joins a group nor commits.
pub struct Reader(BaseConsumer<TokenSource>);

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").finish_non_exhaustive()
    }
}

impl Deref for Reader {
    type Target = BaseConsumer<TokenSource>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Reader {
    /// Creates a consumer with settings for these brokers.
    pub fn new(config: &ClientConfig, bootstrap: &Endpoint) -> anyhow::Result<Self> {
        let tokens = TokenSource::new(bootstrap);
        let needs_token = tokens.0.is_some();
        let reader = Self(config.create_with_context(tokens)?);
        if needs_token {
            // Requests for metadata and offsets do not poll, and would wait for the token in vain.
            reader.poll(FIRST_TOKEN_POLL).transpose()?;
        }
        Ok(reader)
    }

    /// Waits for the next record. librdkafka needs a group id and looks for its coordinator, but reading needs no ACL for that group.
    pub fn poll(&self, patience: Duration) -> Option<KafkaResult<BorrowedMessage<'_>>> {
        loop {
            match self.0.poll(patience) {
                Some(Err(KafkaError::MessageConsumption(
                    RDKafkaErrorCode::GroupAuthorizationFailed,
                ))) => {}
                other => return other,
            }
        }
    }
}

/// Returns the error of a consumer of this topic. If the topic is refused, the error names the missing ACL.
pub fn read_failed(topic: &str, error: KafkaError) -> anyhow::Error {
    let cause = match error.rdkafka_error_code() {
        Some(RDKafkaErrorCode::TopicAuthorizationFailed) => {
            wire::denied(Operation::Read, Resource::topic(topic))
        }
        Some(RDKafkaErrorCode::InvalidMessage) => anyhow::anyhow!(
            "a batch of its log is damaged (CORRUPT_MESSAGE); chronosctl cluster health names the partition and the offsets"
        ),
        _ => error.into(),
    };
    cause.context(format!("cannot read {topic}"))
}

/// Returns the settings that all clients of the node have.
pub fn config(bootstrap: &Endpoint) -> ClientConfig {
    let mut config = ClientConfig::new();
    bootstrap.config().configure(&mut config);
    config
        .set("bootstrap.servers", bootstrap.address())
        .set("client.id", "chronosctl")
        .set("socket.timeout.ms", "10000")
        // ChronosDB allows larger records than librdkafka's default of 100 MB.
        .set("receive.message.max.bytes", "1000000000")
        .set_log_level(RDKafkaLogLevel::Critical);
    config
}

/// Returns the bootstrap addresses after a broker has answered. librdkafka alone would try for ten seconds, and then report a timeout.
pub async fn checked(target: &Target) -> anyhow::Result<Endpoint> {
    let bootstrap = target.bootstrap().await?;
    Cluster::connect(&bootstrap).await?.reach().await?;
    Ok(bootstrap)
}

/// Returns the bootstrap addresses after a broker has answered, and fails if the user may not describe the topic. librdkafka's list of all
/// topics would only lack the topic.
pub async fn checked_for_topic(target: &Target, topic: &str) -> anyhow::Result<Endpoint> {
    let bootstrap = target.bootstrap().await?;
    let topics = BTreeSet::from([topic.to_owned()]);
    Cluster::connect(&bootstrap).await?.topics(&topics).await?;
    Ok(bootstrap)
}

/// Returns the error message for a partition that the topic does not have.
pub fn no_partition(topic: &str, partition: i32, count: usize) -> String {
    format!("topic {topic} has no partition {partition}: it has {count}, numbered from 0")
}

/// Returns a client that reads metadata, offsets and records.
pub fn reader(bootstrap: &Endpoint) -> anyhow::Result<Reader> {
    Reader::new(&reader_config(bootstrap), bootstrap)
}

/// Returns the settings of a [`reader`].
pub fn reader_config(bootstrap: &Endpoint) -> ClientConfig {
    let mut config = config(bootstrap);
    config
        .set("group.id", "chronosctl")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true");
    config
}

/// Returns the metadata of all topics. A request for a single topic could create it.
pub fn metadata(reader: &Reader, bootstrap: &Endpoint) -> anyhow::Result<Metadata> {
    reader
        .fetch_metadata(None, TIMEOUT)
        .with_context(|| format!("cannot read metadata from {bootstrap}"))
}

/// Finds a topic in the metadata.
pub fn find<'m>(metadata: &'m Metadata, name: &str) -> anyhow::Result<&'m MetadataTopic> {
    let mut topics = metadata.topics().iter();
    topics
        .find(|topic| topic.name() == name)
        .with_context(|| format!("there is no topic {name}"))
}

/// Makes a consumer read partitions from the given offsets, without a group and without commits.
pub fn assign(
    consumer: &Reader,
    topic: &str,
    from: impl IntoIterator<Item = (i32, Offset)>,
) -> anyhow::Result<()> {
    let mut assigned = TopicPartitionList::new();
    for (partition, offset) in from {
        assigned.add_partition_offset(topic, partition, offset)?;
    }
    Ok(consumer.assign(&assigned)?)
}
