//! Reads the progress topic of the target, and creates it.

use std::time::Duration;

use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, NewTopic, ResourceSpecifier, TopicReplication},
    client::DefaultClientContext,
    consumer::{BaseConsumer, Consumer},
    error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code},
    metadata::Metadata,
};
use tokio::{runtime::Handle, time::Instant};
use uuid::Uuid;

use super::{
    cause::Cause,
    failure::Failure,
    progress::{Job, Stored, TOPIC},
};
use crate::job::{events::Events, stop::Stop};

/// How long the target may take for one answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the target may take for all records. It waits for transactions of other jobs, which end within a minute.
const READ_TIMEOUT: Duration = Duration::from_mins(3);
const PAUSE: Duration = Duration::from_millis(50);
/// The size of a segment. The newest segment is never compacted, so that it decides how much a start reads. Some hosted clusters refuse less.
const SEGMENT_BYTES: &str = "52428800";

/// The number of replicas. Kafka's default is one, and all jobs wait while the topic has no leader.
const REPLICAS: usize = 3;
/// Lets the target choose the number of replicas.
const DEFAULT_REPLICAS: i32 = -1;

type Admin = AdminClient<DefaultClientContext>;

fn options() -> AdminOptions {
    AdminOptions::new()
        .request_timeout(Some(REQUEST_TIMEOUT))
        .operation_timeout(Some(REQUEST_TIMEOUT))
}

/// Returns the `cleanup.policy` of a topic; `None` if the user may not describe its settings, or the target does not answer.
pub(super) fn cleanup_policy(
    config: &ClientConfig,
    topic: &str,
    runtime: &Handle,
) -> Option<String> {
    let admin: Admin = config.create().ok()?;
    let described =
        runtime.block_on(admin.describe_configs([&ResourceSpecifier::Topic(topic)], &options()));
    let settings = described.ok()?.pop()?.ok()?;
    settings.get("cleanup.policy")?.value.clone()
}

/// Warns if the topic is not compacted.
fn check_cleanup_policy(config: &ClientConfig, runtime: &Handle) {
    let policy = cleanup_policy(config, TOPIC, runtime);
    if let Some(policy) = policy.filter(|policy| policy.contains("delete")) {
        output::warn(&format!(
            "the topic {TOPIC} of the target has cleanup.policy={policy}, so it loses the progress, and records can be forwarded twice; set cleanup.policy=compact"
        ));
    }
}

/// Looks for the topic in the metadata of all topics. A request that names it could create it with the target's defaults.
fn exists(metadata: &Metadata) -> bool {
    metadata.topics().iter().any(|topic| topic.name() == TOPIC)
}

/// Creates the topic if it does not exist.
pub(super) fn create(config: &ClientConfig, runtime: &Handle) -> Result<(), Failure> {
    let interrupted = |error: KafkaError| Failure::Interrupted(error.to_string());
    let admin: Admin = config.create().map_err(interrupted)?;
    let metadata = admin
        .inner()
        .fetch_metadata(None, REQUEST_TIMEOUT)
        .map_err(interrupted)?;
    if exists(&metadata) {
        check_cleanup_policy(config, runtime);
        return Ok(());
    }
    let create = |replicas| {
        let topic = NewTopic::new(TOPIC, 1, TopicReplication::Fixed(replicas))
            .set("cleanup.policy", "compact")
            .set("segment.bytes", SEGMENT_BYTES);
        let results = runtime.block_on(admin.create_topics([&topic], &options()));
        results
            .map(|results| results.into_iter().next())
            .map_err(interrupted)
    };
    let replicas = metadata.brokers().len().clamp(1, REPLICAS);
    let created = match create(i32::try_from(replicas).unwrap_or(DEFAULT_REPLICAS))? {
        // Hosted clusters allow only their own number.
        Some(Err((_, Code::PolicyViolation | Code::InvalidReplicationFactor))) => {
            create(DEFAULT_REPLICAS)?
        }
        created => created,
    };
    match created {
        None | Some(Ok(_) | Err((_, Code::TopicAlreadyExists))) => Ok(()),
        Some(Err((_, code))) => match code {
            // The topic may exist although this user may not create topics. If not, the first write to it fails.
            Code::TopicAuthorizationFailed | Code::ClusterAuthorizationFailed => Ok(()),
            Code::PolicyViolation | Code::InvalidReplicationFactor | Code::InvalidConfig => {
                Err(Failure::Final(format!(
                    "the target does not let the worker create the topic {TOPIC}: {code}; create it with 1 partition and cleanup.policy=compact"
                )))
            }
            code => Err(Failure::Interrupted(format!(
                "cannot create the topic {TOPIC}: {}",
                Cause::of(code)
            ))),
        },
    }
}

/// Reads everything that is stored for a job. All transactions of the job's earlier workers must have ended.
pub(super) fn read(config: &ClientConfig, job: &Job, stop: &Stop) -> Result<Stored, Failure> {
    read_committed(config, job, stop).map_err(|error| unreadable(&error))
}

/// Reads the id of the worker that started last. Does not wait for open transactions, since one can be the caller's own.
pub(super) fn read_owner(
    config: &ClientConfig,
    job: &Job,
    stop: &Stop,
) -> Result<Option<Uuid>, Failure> {
    let owner = reader(config, "read_uncommitted").and_then(|reader| {
        if !exists(&reader.fetch_metadata(None, REQUEST_TIMEOUT)?) {
            return Ok(None);
        }
        Ok(read_all(&reader, job, stop, Instant::now() + READ_TIMEOUT)?.owner)
    });
    owner.map_err(|error| unreadable(&error))
}

fn unreadable(error: &KafkaError) -> Failure {
    Failure::Interrupted(format!("cannot read the topic {TOPIC}: {error}"))
}

fn read_committed(config: &ClientConfig, job: &Job, stop: &Stop) -> KafkaResult<Stored> {
    let deadline = Instant::now() + READ_TIMEOUT;
    let reader = reader(config, "read_committed")?;
    // An open transaction of another job hides what is behind it. Without the last entries, records would be forwarded twice.
    let (_, end) = self::reader(config, "read_uncommitted")?
        .client()
        .fetch_watermarks(TOPIC, 0, REQUEST_TIMEOUT)?;
    while reader
        .client()
        .fetch_watermarks(TOPIC, 0, REQUEST_TIMEOUT)?
        .1
        < end
    {
        if stop.wait(PAUSE) || Instant::now() > deadline {
            return Err(KafkaError::MessageConsumption(Code::OperationTimedOut));
        }
    }
    read_all(&reader, job, stop, deadline)
}

fn read_all(
    reader: &BaseConsumer<Events>,
    job: &Job,
    stop: &Stop,
    deadline: Instant,
) -> KafkaResult<Stored> {
    let mut assigned = TopicPartitionList::new();
    assigned.add_partition_offset(TOPIC, 0, Offset::Beginning)?;
    reader.assign(&assigned)?;
    let mut stored = Stored::default();
    while !stop.is_requested() && Instant::now() < deadline {
        match reader.poll(Duration::from_millis(500)) {
            Some(Ok(entry)) => {
                let (Some(key), Some(value)) = (entry.key(), entry.payload()) else {
                    continue;
                };
                let key = String::from_utf8_lossy(key);
                if let Err(error) = stored.apply(job, &key, value) {
                    output::warn(&format!(
                        "the topic {TOPIC} has an entry that this version does not understand, at offset {}: {error}",
                        entry.offset()
                    ));
                }
            }
            Some(Err(KafkaError::PartitionEOF(_))) => return Ok(stored),
            // The client connects again by itself.
            Some(Err(_)) | None => {}
        }
    }
    Err(KafkaError::MessageConsumption(Code::OperationTimedOut))
}

/// Returns a consumer of the target that reports the ends of partitions.
pub(super) fn reader(config: &ClientConfig, isolation: &str) -> KafkaResult<BaseConsumer<Events>> {
    config
        .clone()
        .set("group.id", "chronosctl-forward")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("isolation.level", isolation)
        .create_with_context(Events::default())
}
