//! Reads the open dead letters of a job from the target.

use std::{collections::BTreeMap, ops::ControlFlow, time::Duration};

use admin_client::wire::TopicInfo;
use rdkafka::{
    Message,
    consumer::{BaseConsumer, Consumer},
    error::{KafkaError, RDKafkaErrorCode as Code},
    message::BorrowedMessage,
};

use crate::{
    forward::{
        dead_letter::Source,
        failure::Failure,
        ledger::{Ledger, Position},
        progress::Job,
        progress_topic,
        target::{Connection, Outgoing},
    },
    job::{events::Events, request::Redrive, scan::scan},
};

const TIMEOUT: Duration = Duration::from_secs(10);
/// The limits of a round. Its dead letters are in memory.
const LETTERS_MAX: usize = 5_000;
const BYTES_MAX: usize = 32 << 20;

/// Why a round has ended without its dead letters.
pub(super) enum Unreadable {
    /// The worker lacks a permission, so the redrive ends.
    Denied(String),
    /// The next session continues the redrive.
    Failed(Failure),
}

impl From<Failure> for Unreadable {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// An open dead letter.
pub(super) struct Letter<'r> {
    pub(super) message: BorrowedMessage<'r>,
    pub(super) source: Source,
}

fn position(letter: &BorrowedMessage<'_>) -> Position {
    Position {
        offset: letter.offset(),
        timestamp: letter.timestamp().to_millis().unwrap_or(0),
    }
}

impl Letter<'_> {
    pub(super) fn position(&self) -> Position {
        position(&self.message)
    }

    /// Returns the copy for the end of its partition, with a new cause.
    pub(super) fn again<'a>(&'a self, topic: &'a str, job: &Job, cause: &str) -> Outgoing<'a> {
        Outgoing {
            topic,
            partition: Some(self.message.partition()),
            key: self.message.key(),
            value: self.message.payload(),
            timestamp: None,
            headers: Some(self.source.headers(job, &self.message, cause)),
        }
    }
}

/// The dead-letter topic.
pub(super) struct Letters<'a> {
    connection: Connection<'a>,
    /// Empty if the job has none.
    topic: &'a str,
    reader: BaseConsumer<Events>,
}

impl<'a> Letters<'a> {
    pub(super) fn new(connection: Connection<'a>, topic: &'a str) -> Result<Self, Failure> {
        Ok(Self {
            reader: reader(connection, "read_committed")?,
            connection,
            topic,
        })
    }

    fn unreadable(&self, error: &KafkaError) -> Unreadable {
        let topic = self.topic;
        match error.rdkafka_error_code() {
            Some(Code::TopicAuthorizationFailed) => Unreadable::Denied(format!(
                "the target's user may not read the topic {topic}; allow READ and DESCRIBE"
            )),
            Some(Code::UnknownPartition | Code::UnknownTopicOrPartition) => {
                Unreadable::Denied(format!("the topic {topic} was deleted"))
            }
            _ => Failure::Interrupted(format!("cannot read the topic {topic}: {error}")).into(),
        }
    }

    /// Returns the ends of the partitions, behind the records of open transactions; none if there is no such topic.
    pub(super) fn ends(&self) -> Result<BTreeMap<i32, i64>, Unreadable> {
        if self.topic.is_empty() {
            return Ok(BTreeMap::new());
        }
        let reader = reader(self.connection, "read_uncommitted")?;
        let metadata = reader.fetch_metadata(Some(self.topic), TIMEOUT);
        let metadata = metadata.map_err(|error| self.unreadable(&error))?;
        let mut ends = BTreeMap::new();
        for topic in metadata.topics() {
            if let Some(code) = (topic.error().map(Code::from))
                .filter(|code| *code != Code::UnknownTopicOrPartition)
            {
                return Err(self.unreadable(&KafkaError::MetadataFetch(code)));
            }
            for partition in topic.partitions() {
                let bounds = reader.fetch_watermarks(self.topic, partition.id(), TIMEOUT);
                ends.insert(
                    partition.id(),
                    bounds.map_err(|error| self.unreadable(&error))?.1,
                );
            }
        }
        Ok(ends)
    }

    /// Returns the next open dead letters of a redrive, all of one partition; `None` while a transaction hides some.
    pub(super) fn next(
        &self,
        redrive: &Redrive,
        ledger: &Ledger,
        topics: &BTreeMap<String, TopicInfo>,
    ) -> Result<Option<Vec<Letter<'_>>>, Unreadable> {
        let mut letters = Vec::new();
        let mut bytes = 0;
        for (partition, end) in &redrive.ends {
            let bounds = self
                .reader
                .fetch_watermarks(self.topic, *partition, TIMEOUT);
            let (first, stable_end) = bounds.map_err(|error| self.unreadable(&error))?;
            if stable_end < *end {
                if self.ends()?.get(partition) < Some(end) {
                    return Err(self.unreadable(&KafkaError::MetadataFetch(Code::UnknownPartition)));
                }
                return Ok(None);
            }
            let from = (self.topic, *partition, first..*end);
            let scanned = scan(&self.reader, from, self.connection.stop, |message| {
                if letters.len() >= LETTERS_MAX || bytes >= BYTES_MAX {
                    return ControlFlow::Break(());
                }
                // A dead letter of release 0.3.0 does not name its job.
                let is_own = |source: &Source| {
                    source.identity.is_some() || topics.contains_key(&source.place.topic)
                };
                if !ledger.is_redriven((self.topic, *partition), position(&message))
                    && let Some(source) = Source::of(&message, self.connection.job).filter(is_own)
                {
                    bytes += message.key_len() + message.payload_len();
                    letters.push(Letter { message, source });
                }
                ControlFlow::Continue(())
            });
            scanned.map_err(|error| self.unreadable(&error))?;
            if !letters.is_empty() {
                break;
            }
        }
        Ok(Some(letters))
    }
}

fn reader(connection: Connection<'_>, isolation: &str) -> Result<BaseConsumer<Events>, Failure> {
    let mut config = connection.client.config(connection.bootstrap);
    config
        .set("auto.offset.reset", "earliest")
        .set("allow.auto.create.topics", "false")
        .set("fetch.wait.max.ms", "10");
    progress_topic::reader(&config, isolation)
        .map_err(|error| Failure::Interrupted(connection.client.explain(&error)))
}
