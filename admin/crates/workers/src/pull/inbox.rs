//! Reads the inbox with librdkafka, which has all logins.

use std::{collections::BTreeMap, ffi::CString, ops::Range, ptr, slice, sync::Arc, time::Duration};

use admin_client::{
    batch::Record,
    record_headers,
    wire::{EARLIEST, LATEST},
};
use anyhow::{anyhow, bail};
use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, ResourceSpecifier},
    bindings as ffi,
    consumer::{BaseConsumer, Consumer},
    error::{KafkaError, RDKafkaErrorCode as Code},
    message::BorrowedMessage,
    metadata::Metadata,
};
use tokio::time::Instant;
use uuid::Uuid;

use super::state::Origin;
use crate::job::{ClientSettings, events::Events};

const TIMEOUT_MS: u16 = 5_000;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);

pub(super) type Reader = BaseConsumer<Events>;

/// The metadata of the inbox.
#[derive(Debug, Default)]
pub(super) struct Description {
    pub(super) id: Uuid,
    pub(super) partitions: usize,
    /// The partitions that have a leader.
    pub(super) led: Vec<i32>,
}

/// A topic of the other cluster.
pub(super) struct Inbox {
    name: String,
    address: String,
    config: ClientConfig,
    /// Asks for metadata and offsets. On the connections of a reader, these requests would wait behind its fetches.
    client: Reader,
}

impl Inbox {
    pub(super) fn new(
        name: &str,
        address: &str,
        settings: &ClientSettings,
    ) -> anyhow::Result<Self> {
        let mut config = settings.config(address);
        for (key, value) in [
            ("enable.auto.commit", "false"),
            ("enable.partition.eof", "false"),
            ("allow.auto.create.topics", "false"),
            ("auto.offset.reset", "error"),
            ("check.crcs", "true"),
            ("isolation.level", "read_uncommitted"),
            // The default pauses for a second when the queue is full.
            ("fetch.queue.backoff.ms", "10"),
        ] {
            config.set(key, value);
        }
        let client = config
            .create_with_context(Events::default())
            .map_err(|error| anyhow!(settings.explain(&error)))?;
        Ok(Self {
            name: name.to_owned(),
            address: address.to_owned(),
            config,
            client,
        })
    }

    pub(super) fn failure(&self, error: &KafkaError) -> anyhow::Error {
        let Self { name, address, .. } = self;
        self.take_events();
        let events = self.client.context();
        let why = match error.rdkafka_error_code() {
            Some(Code::UnknownTopicOrPartition | Code::UnknownTopic) => {
                "there is no such topic; create it".into()
            }
            Some(Code::TopicAuthorizationFailed) => {
                "permission denied; allow READ and DESCRIBE for the topic".into()
            }
            Some(Code::OperationTimedOut)
                if events
                    .authentication_failure()
                    .or_else(|| events.connection_failure())
                    .is_none() =>
            {
                "it does not respond".into()
            }
            Some(Code::AutoOffsetReset) => "it lacks the next offset of a partition".into(),
            _ => events
                .authentication_failure()
                .or_else(|| events.connection_failure())
                .unwrap_or_else(|| error.to_string()),
        };
        anyhow!("cannot read {name} at {address}: {why}")
    }

    /// Lets the client's context see its errors and log lines.
    fn take_events(&self) {
        for _ in 0..100 {
            self.client.poll(Duration::ZERO);
        }
    }

    /// Returns a partition whose batch at one of these offsets is unreadable, and that offset. The error of a reader names neither.
    pub(super) fn find_unreadable(
        &self,
        offsets: &BTreeMap<i32, i64>,
    ) -> anyhow::Result<Option<(i32, i64)>> {
        let mut config = self.reader_config();
        // Each partition has a queue of its own, and only its first batch counts.
        config
            .set("queued.min.messages", "1")
            .set("fetch.message.max.bytes", "65536");
        let reader: Arc<Reader> = Arc::new(config.create_with_context(Events::default())?);
        let mut queues: Vec<_> = offsets
            .iter()
            .filter_map(|(index, offset)| {
                Some((
                    (*index, *offset),
                    reader.split_partition_queue(&self.name, *index)?,
                ))
            })
            .collect();
        reader.assign(&self.list(offsets.clone())?)?;
        let (began, mut found) = (Instant::now(), None);
        while found.is_none() && !queues.is_empty() && began.elapsed() < TIMEOUT {
            reader.poll(Duration::from_millis(10));
            queues.retain(|(place, queue)| {
                let first = queue.poll(Duration::ZERO);
                if matches!(&first, Some(Err(error)) if is_unreadable(error)) {
                    found = Some(*place);
                }
                first.is_none()
            });
        }
        Ok(found)
    }

    pub(super) fn cluster_id(&self) -> anyhow::Result<String> {
        let metadata = self.client.fetch_metadata(Some(&self.name), TIMEOUT);
        metadata.map_err(|error| self.failure(&error))?;
        Ok(self
            .client
            .client()
            .fetch_cluster_id(TIMEOUT)
            .unwrap_or_default())
    }

    pub(super) fn describe(&self) -> anyhow::Result<Description> {
        let described = describe(&self.client, &CString::new(&*self.name)?);
        described.map_err(|code| self.failure(&KafkaError::MetadataFetch(code)))
    }

    /// Returns the settings of the topic; none if the user may not describe them.
    pub(super) async fn settings(&self) -> anyhow::Result<BTreeMap<String, String>> {
        self.settings_of(&self.name).await
    }

    /// Returns whether a topic of the inbox's cluster is compacted; `None` if the cluster does not say.
    pub(super) async fn is_compacted(&self, topic: &str) -> Option<bool> {
        let settings = self.settings_of(topic).await.ok()?;
        Some(settings.get("cleanup.policy")?.contains("compact"))
    }

    async fn settings_of(&self, topic: &str) -> anyhow::Result<BTreeMap<String, String>> {
        let admin: AdminClient<Events> = self.config.create_with_context(Events::default())?;
        let options = AdminOptions::new().request_timeout(Some(TIMEOUT));
        let described = admin
            .describe_configs([&ResourceSpecifier::Topic(topic)], &options)
            .await;
        let entries = described
            .into_iter()
            .flatten()
            .flatten()
            .flat_map(|topic| topic.entries);
        Ok(entries
            .filter_map(|entry| Some((entry.name, entry.value?)))
            .collect())
    }

    fn list(
        &self,
        offsets: impl IntoIterator<Item = (i32, i64)>,
    ) -> anyhow::Result<TopicPartitionList> {
        let mut list = TopicPartitionList::new();
        for (partition, offset) in offsets {
            list.add_partition_offset(&self.name, partition, Offset::from_raw(offset))?;
        }
        Ok(list)
    }

    fn offsets_at(
        &self,
        client: &Reader,
        partitions: &[i32],
        time: i64,
    ) -> anyhow::Result<TopicPartitionList> {
        if partitions.is_empty() {
            return Ok(TopicPartitionList::new());
        }
        let found = client.offsets_for_times(
            self.list(partitions.iter().map(|index| (*index, time)))?,
            TIMEOUT,
        );
        let found = found.and_then(|found| {
            for element in found.elements() {
                element.error()?;
            }
            Ok(found)
        });
        found.map_err(|error| self.failure(&error))
    }

    /// Returns the offsets that partitions have, with those of open transactions.
    pub(super) fn bounds(&self, partitions: &[i32]) -> anyhow::Result<BTreeMap<i32, Range<i64>>> {
        let (firsts, ends) = (
            offsets(&self.offsets_at(&self.client, partitions, EARLIEST)?),
            offsets(&self.offsets_at(&self.client, partitions, LATEST)?),
        );
        self.take_events();
        self.client.context().forget_connection_failures();
        Ok(firsts
            .into_iter()
            .filter_map(|(index, first)| Some((index, first..*ends.get(&index)?)))
            .collect())
    }

    /// Returns the ends of partitions, behind the records of open transactions.
    pub(super) fn ends(&self, partitions: &[i32]) -> anyhow::Result<BTreeMap<i32, i64>> {
        Ok(offsets(&self.offsets_at(
            &self.client,
            partitions,
            LATEST,
        )?))
    }

    /// Returns the offset of each partition at a time of ListOffsets, and its current leader epoch. No offset is behind an open transaction.
    pub(super) fn starts(
        &self,
        inbox: &Description,
        time: i64,
    ) -> anyhow::Result<Vec<(i64, Option<i32>)>> {
        let reader = self.reader([])?;
        let ends = self.offsets_at(&reader, &inbox.led, LATEST)?;
        let (mut starts, name) = (offsets(&ends), CString::new(&*self.name)?);
        if starts.len() < inbox.partitions {
            bail!("a partition of {} has no leader", self.name);
        }
        starts.extend(offsets(&self.offsets_at(&reader, &inbox.led, time)?));
        let epoch = |index| leader_epoch(&ends, &name, index).filter(|_| !inbox.id.is_nil());
        Ok(starts
            .into_iter()
            .map(|(index, offset)| (offset, epoch(index)))
            .collect())
    }

    fn reader_config(&self) -> ClientConfig {
        let mut config = self.config.clone();
        config
            .set("group.id", "chronosctl-pull")
            .set("isolation.level", "read_committed");
        config
    }

    /// Returns a consumer of the committed records from these offsets on. It joins no group.
    pub(super) fn reader(
        &self,
        offsets: impl IntoIterator<Item = (i32, i64)>,
    ) -> anyhow::Result<Reader> {
        let reader: Reader = self
            .reader_config()
            .create_with_context(Events::default())?;
        reader.assign(&self.list(offsets)?)?;
        Ok(reader)
    }

    /// Returns a consumer of the committed records for scans.
    pub(super) fn scanner(&self) -> anyhow::Result<Reader> {
        let mut config = self.reader_config();
        config
            .set("enable.partition.eof", "true")
            .set("fetch.wait.max.ms", "10");
        Ok(config.create_with_context(Events::default())?)
    }

    /// Returns whether the cluster says that it has no topic with this name.
    pub(super) fn lacks_topic(&self, name: &str) -> bool {
        let metadata = self.client.fetch_metadata(Some(name), TIMEOUT);
        let mut topics = metadata.iter().flat_map(Metadata::topics);
        topics.any(|topic| topic.error().map(Code::from) == Some(Code::UnknownTopicOrPartition))
    }

    pub(super) fn set_paused(
        &self,
        reader: &Reader,
        partition: i32,
        is_paused: bool,
    ) -> anyhow::Result<()> {
        let list = self.list([(partition, LATEST)])?;
        Ok(if is_paused {
            reader.pause(&list)
        } else {
            reader.resume(&list)
        }?)
    }
}

/// Returns whether a damaged batch causes this error.
pub(super) fn is_unreadable(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            Code::BadMessage
                | Code::BadCompression
                | Code::InvalidMessage
                | Code::NotImplemented
                | Code::Unknown
        )
    )
}

#[expect(
    unsafe_code,
    reason = "rdkafka has no safe way to read the epochs of a list"
)]
fn leader_epoch(list: &TopicPartitionList, topic: &CString, partition: i32) -> Option<i32> {
    // SAFETY: The element is null, or belongs to the list, which outlives the call.
    let epoch = unsafe {
        let element =
            ffi::rd_kafka_topic_partition_list_find(list.ptr(), topic.as_ptr(), partition);
        ffi::rd_kafka_topic_partition_get_leader_epoch(element.as_ref()?)
    };
    (epoch >= 0).then_some(epoch)
}

/// Returns the known offsets of a list.
pub(super) fn offsets(list: &TopicPartitionList) -> BTreeMap<i32, i64> {
    list.elements()
        .iter()
        .filter_map(|element| {
            Some((
                element.partition(),
                element.offset().to_raw().filter(|offset| *offset >= 0)?,
            ))
        })
        .collect()
}

/// Without a topic id, epochs are left out: those of a topic that is created again would seem old.
pub(super) fn origin(message: &BorrowedMessage<'_>, inbox_id: Uuid) -> Origin {
    Origin {
        offset: message.offset(),
        epoch: record_headers::leader_epoch(message).filter(|_| !inbox_id.is_nil()),
        timestamp: message.timestamp().to_millis().unwrap_or(-1),
    }
}

/// Returns the content of a message; `None` if its headers cannot be read.
pub(super) fn record<'a>(message: &'a BorrowedMessage<'_>) -> Option<Record<'a>> {
    let headers =
        record_headers::of(message)?.map(|(name, value)| (name.into(), value.map(Into::into)));
    Some(Record {
        key: message.key(),
        value: message.payload(),
        timestamp: message.timestamp().to_millis().unwrap_or(-1),
        headers: headers.collect(),
    })
}

#[expect(
    unsafe_code,
    reason = "rdkafka has no safe way to read the id of a topic"
)]
fn describe(client: &Reader, topic: &CString) -> Result<Description, Code> {
    // SAFETY: The client outlives the call, and librdkafka copies the name. Each object is destroyed once, after its last use. A late result
    // keeps its queue alive, and is dropped with it.
    unsafe {
        let (client, mut name) = (client.client().native_ptr(), topic.as_ptr());
        let (queue, topics) = (
            ffi::rd_kafka_queue_new(client),
            ffi::rd_kafka_TopicCollection_of_topic_names(&raw mut name, 1),
        );
        ffi::rd_kafka_DescribeTopics(client, topics, ptr::null(), queue);
        let event = ffi::rd_kafka_queue_poll(queue, TIMEOUT_MS.into());
        let described = if event.is_null() {
            Err(Code::OperationTimedOut)
        } else {
            description(event)
        };
        ffi::rd_kafka_event_destroy(event);
        ffi::rd_kafka_TopicCollection_destroy(topics);
        ffi::rd_kafka_queue_destroy(queue);
        described
    }
}

/// Reads the result of `DescribeTopics`, which must be valid.
#[expect(unsafe_code, reason = "see describe")]
unsafe fn description(event: *mut ffi::rd_kafka_event_t) -> Result<Description, Code> {
    let check = |code| match Code::from(code) {
        Code::NoError => Ok(()),
        code => Err(code),
    };
    // SAFETY: All pointers belong to the event. Each array has the length that its function has returned, and is not read if that is 0.
    unsafe {
        check(ffi::rd_kafka_event_error(event))?;
        let mut count = 0;
        let topics = ffi::rd_kafka_DescribeTopics_result_topics(
            ffi::rd_kafka_event_DescribeTopics_result(event),
            &raw mut count,
        );
        if count == 0 {
            return Err(Code::UnknownTopic);
        }
        check(ffi::rd_kafka_error_code(
            ffi::rd_kafka_TopicDescription_error(*topics),
        ))?;
        let partitions = ffi::rd_kafka_TopicDescription_partitions(*topics, &raw mut count);
        if count == 0 {
            return Err(Code::LeaderNotAvailable);
        }
        let led = slice::from_raw_parts(partitions, count)
            .iter()
            .filter(|partition| !ffi::rd_kafka_TopicPartitionInfo_leader(**partition).is_null());
        let id = ffi::rd_kafka_TopicDescription_topic_id(*topics);
        Ok(Description {
            id: Uuid::from_u64_pair(
                ffi::rd_kafka_Uuid_most_significant_bits(id).cast_unsigned(),
                ffi::rd_kafka_Uuid_least_significant_bits(id).cast_unsigned(),
            ),
            partitions: count,
            led: led
                .map(|partition| ffi::rd_kafka_TopicPartitionInfo_partition(*partition))
                .collect(),
        })
    }
}
