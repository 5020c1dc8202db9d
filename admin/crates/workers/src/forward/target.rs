//! Writes records to the target, together with the progress.

mod connection;

use std::{cell::Cell, collections::HashMap, thread, time::Duration};

use admin_client::wire::TopicPartition;
use rdkafka::{
    error::{KafkaError, RDKafkaErrorCode as Code},
    message::OwnedHeaders,
    producer::{BaseProducer, BaseRecord, Producer, PurgeConfig},
};
use serde::Serialize;
use tokio::time::Instant;

pub(super) use self::connection::{Claim, Connection};
use super::{
    cause::Cause,
    failure::{self, Failure},
    ledger::Ledger,
    progress::{Progress, TOPIC},
    progress_file::ProgressFile,
};
use crate::job::{
    events::{self, Events},
    outage::Outage,
};

/// How long one attempt may take, before the worker looks whether it shall stop.
const ATTEMPT: Duration = Duration::from_secs(1);
/// How often the worker looks whether all records are acked.
const ACK_PAUSE: Duration = Duration::from_millis(1);
/// How often it looks before it asks whether the transaction has failed: then they would never be.
const ACK_PAUSES: u32 = 50;
/// After how many attempts without an answer the target is not just slow.
const SLOW_ATTEMPTS: u32 = 5;
/// How many attempts to commit the worker makes after it was told to stop.
const COMMITS_AT_STOP: u32 = 10;
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new topic may take to appear.
const CREATION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new topic may take if the target has not created an earlier one. Kafka calls a topic unknown while it creates it, so the first answer says nothing.
const SHORT_CREATION_TIMEOUT: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(100);
/// How long the number of partitions of a topic is taken for granted.
const COUNT_VALID_FOR: Duration = Duration::from_secs(30);
/// How long the reason why a topic cannot be written is taken for granted.
const REFUSAL_VALID_FOR: Duration = Duration::from_secs(5);
/// A record for the target.
#[derive(Debug)]
pub(super) struct Outgoing<'a> {
    pub(super) topic: &'a str,
    /// The partition; without one, the key decides.
    pub(super) partition: Option<i32>,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) timestamp: Option<i64>,
    pub(super) headers: Option<OwnedHeaders>,
}

/// A producer, and the place where it stores the progress.
pub(super) struct Target<'a> {
    pub(super) cluster_id: Option<String>,
    connection: Connection<'a>,
    producer: BaseProducer<Events>,
    storage: Storage,
    /// The number of partitions of each topic, or why it cannot be written, and when the target was asked.
    partition_counts: HashMap<String, (Result<usize, Cause>, Instant)>,
    /// When the target did not create a topic.
    waited_in_vain: Option<Instant>,
}

enum Storage {
    /// Records and progress are committed together.
    Transactions,
    /// The progress is written after the records.
    File(ProgressFile),
}

impl<'a> Target<'a> {
    fn new(connection: Connection<'a>, producer: BaseProducer<Events>, storage: Storage) -> Self {
        Self {
            connection,
            producer,
            storage,
            partition_counts: HashMap::new(),
            cluster_id: None,
            waited_in_vain: None,
        }
    }

    fn events(&self) -> &Events {
        self.producer.client().context()
    }

    /// Repeats a call until the target answers. After the worker was told to stop, makes this many attempts.
    fn wait_until(
        &self,
        attempts_at_stop: u32,
        outage: &mut Outage,
        call: impl Fn(&BaseProducer<Events>) -> Result<(), KafkaError>,
    ) -> Result<(), Failure> {
        let (mut attempts, mut made_at_stop) = (0, 0);
        loop {
            let Err(error) = call(&self.producer) else {
                self.events().forget_connection_failures();
                return Ok(());
            };
            // Receives the reports of the client.
            self.producer.poll(Duration::from_millis(10));
            if let Some(why) = self.events().authentication_failure() {
                return Err(Failure::Login(format!(
                    "the target {} refuses the credentials: {why}; check the settings given with -c",
                    self.connection.bootstrap
                )));
            }
            if !is_retriable(&error) {
                return Err(self.failure(&error));
            }
            attempts += 1;
            let failure = self.events().connection_failure();
            let is_outage = failure.is_some() || attempts >= SLOW_ATTEMPTS;
            let cause = failure.unwrap_or_else(|| error.to_string());
            if is_outage {
                outage.begin(&cause);
            }
            if self.connection.stop.is_requested() {
                made_at_stop += 1;
                if made_at_stop > attempts_at_stop {
                    return Err(Failure::Interrupted(cause));
                }
            }
        }
    }

    /// Waits until the target answers at all.
    fn wait_for_answer(&self, outage: &mut Outage) -> Result<(), Failure> {
        self.wait_until(0, outage, |producer| {
            let asked = producer.client().fetch_metadata(None, ATTEMPT);
            asked.map(|_| ())
        })
    }

    /// Fails if the target is the source: records would go round in circles.
    fn check_cluster(&mut self) -> Result<(), Failure> {
        self.cluster_id = self.producer.client().fetch_cluster_id(METADATA_TIMEOUT);
        if self
            .cluster_id
            .as_ref()
            .is_some_and(|id| self.connection.job.is_from(id))
        {
            return Err(Failure::Final(format!(
                "--to {} is the node that the records come from; give the address of another cluster",
                self.connection.bootstrap
            )));
        }
        Ok(())
    }

    /// Returns the number of partitions of a topic. If the topic does not exist, the target may create it.
    pub(super) fn partition_count(
        &mut self,
        topic: &str,
        outage: &mut Outage,
    ) -> Result<usize, Failure> {
        let known = self.partition_counts.get(topic);
        if let Some((count, asked_at)) = known
            && asked_at.elapsed()
                < if count.is_ok() {
                    COUNT_VALID_FOR
                } else {
                    REFUSAL_VALID_FOR
                }
        {
            return count.clone().map_err(Failure::Refused);
        }
        let creates_none = self
            .waited_in_vain
            .is_some_and(|at| at.elapsed() < COUNT_VALID_FOR);
        let timeout = match known {
            Some((Err(_), _)) => Duration::ZERO,
            _ if creates_none => SHORT_CREATION_TIMEOUT,
            _ => CREATION_TIMEOUT,
        };
        let until = Instant::now() + timeout;
        let count = loop {
            match self.ask_partition_count(topic, outage)? {
                Err(Code::UnknownTopicOrPartition | Code::LeaderNotAvailable)
                    if Instant::now() < until =>
                {
                    self.connection.stop.wait(PAUSE);
                }
                Err(code) if events::is_refusal(code) || code == Code::PolicyViolation => {
                    if timeout == CREATION_TIMEOUT && code == Code::UnknownTopicOrPartition {
                        self.waited_in_vain = Some(Instant::now());
                    }
                    break Err(Cause::of(code));
                }
                Err(code) => return Err(Failure::Interrupted(code.to_string())),
                Ok(count) => break Ok(count),
            }
        };
        let asked = (count.clone(), Instant::now());
        self.partition_counts.insert(topic.to_owned(), asked);
        count.map_err(Failure::Refused)
    }

    /// Asks the target again for the partitions of its topics when they are needed next.
    pub(super) fn forget_partition_counts(&mut self) {
        self.partition_counts.clear();
    }

    fn ask_partition_count(
        &self,
        topic: &str,
        outage: &mut Outage,
    ) -> Result<Result<usize, Code>, Failure> {
        let count = Cell::new(Err(Code::UnknownTopicOrPartition));
        self.wait_until(0, outage, |producer| {
            let metadata = producer.client().fetch_metadata(Some(topic), ATTEMPT)?;
            if let Some(found) = metadata.topics().first() {
                count.set(match found.error() {
                    Some(code) => Err(Code::from(code)),
                    None if found.partitions().is_empty() => Err(Code::UnknownTopicOrPartition),
                    None => Ok(found.partitions().len()),
                });
            }
            Ok(())
        })?;
        Ok(count.into_inner())
    }

    /// Begins a transaction.
    pub(super) fn begin(&self) -> Result<(), Failure> {
        self.events().forget_delivery_failure();
        match self.storage {
            Storage::Transactions => {
                let begun = self.producer.begin_transaction();
                begun.map_err(|error| self.failure(&error))
            }
            Storage::File(_) => Ok(()),
        }
    }

    /// Adds a record to the transaction.
    pub(super) fn send(&self, record: Outgoing<'_>) -> Result<(), Failure> {
        let mut sent = BaseRecord::<[u8], [u8]>::to(record.topic);
        sent.partition = record.partition;
        sent.key = record.key;
        sent.payload = record.value;
        sent.timestamp = record.timestamp;
        sent.headers = record.headers;
        let sent = self.producer.send(sent);
        sent.map_err(|(error, _)| match error.rdkafka_error_code() {
            // The transaction has failed before. Its end tells why.
            Some(Code::State) => self.failure(&self.transaction_error().unwrap_or(error)),
            _ => self.failure(&error),
        })
    }

    fn failure(&self, error: &KafkaError) -> Failure {
        // The calls and the records of a fenced producer fail with codes that do not name the cause.
        match self.producer.client().fatal_error() {
            Some((code, _)) if failure::is_fenced(code) => Failure::Fenced,
            _ => Failure::new(error, self.events().delivery_failure()),
        }
    }

    /// Returns why the open transaction has failed, if it has.
    fn transaction_error(&self) -> Option<KafkaError> {
        if let Some(code) = self.events().delivery_failure() {
            return Some(KafkaError::MessageProduction(code));
        }
        let Storage::Transactions = self.storage else {
            return None;
        };
        // A transaction is open, so that this call fails: with `State`, or with the reason why the transaction has failed.
        let error = self.producer.begin_transaction().err();
        error.filter(|error| error.rdkafka_error_code() != Some(Code::State))
    }

    /// Receives the reports that are there. With a timeout, the client would always take all of it, and the processor in its last millisecond.
    fn receive_reports(&self) {
        let mut before = i32::MAX;
        while self.producer.in_flight_count() < before {
            before = self.producer.in_flight_count();
            self.producer.poll(Duration::ZERO);
        }
    }

    /// Waits until the target has answered for all records.
    #[expect(
        clippy::disallowed_methods,
        reason = "the worker has a thread of its own"
    )]
    fn flush(&self) -> Result<(), KafkaError> {
        let until = Instant::now() + ATTEMPT;
        loop {
            let mut last = Ok(());
            for _ in 0..ACK_PAUSES {
                self.receive_reports();
                last = self.producer.flush(Duration::ZERO);
                if last.is_ok() {
                    return last;
                }
                thread::sleep(ACK_PAUSE);
            }
            if let Some(cause) = self.transaction_error() {
                return Err(cause);
            }
            if Instant::now() > until {
                return last;
            }
        }
    }

    fn store(&self, key: &str, value: &impl Serialize) -> Result<(), Failure> {
        let value = serde_json::to_vec(value).map_err(|e| Failure::Final(e.to_string()))?;
        self.send(Outgoing {
            topic: TOPIC,
            partition: Some(0),
            key: Some(key.as_bytes()),
            value: Some(&value),
            timestamp: None,
            headers: None,
        })
    }

    /// Commits the transaction, with the progress that it makes, and a ledger that has changed.
    pub(super) fn commit(
        &mut self,
        progress: &[(TopicPartition, Progress)],
        ledger: Option<&Ledger>,
        outage: &mut Outage,
    ) -> Result<(), Failure> {
        let job = self.connection.job;
        if let Storage::Transactions = self.storage {
            let ended = progress
                .iter()
                .try_for_each(|(place, progress)| self.store(&job.key(place), progress))
                .and_then(|()| {
                    ledger.map_or(Ok(()), |ledger| self.store(&job.ledger_key(), ledger))
                })
                .and_then(|()| self.end_transaction(outage));
            // A missing progress topic is not the fault of a record. The next session creates it.
            if matches!(ended, Err(Failure::Refused(_)))
                && self.ask_partition_count(TOPIC, outage)? == Err(Code::UnknownTopicOrPartition)
            {
                return Err(Failure::Interrupted(format!(
                    "it has lost the topic {TOPIC}"
                )));
            }
            return ended;
        }
        self.wait_until(COMMITS_AT_STOP, outage, |_| self.flush())?;
        if let Some(error) = self.transaction_error() {
            return Err(self.failure(&error));
        }
        match &mut self.storage {
            Storage::Transactions => Ok(()),
            Storage::File(file) => {
                let written = file.write(job, progress, ledger);
                written.map_err(|error| Failure::Final(format!("{error:#}")))
            }
        }
    }

    fn end_transaction(&self, outage: &mut Outage) -> Result<(), Failure> {
        self.wait_until(COMMITS_AT_STOP, outage, |_| self.flush())?;
        self.wait_until(COMMITS_AT_STOP, outage, |producer| {
            producer.commit_transaction(ATTEMPT)
        })
    }

    /// Drops the records of the transaction.
    pub(super) fn abort(&self) -> Result<(), Failure> {
        let aborted = match self.storage {
            Storage::Transactions => thread::scope(|scope| {
                let aborting = scope.spawn(|| self.producer.abort_transaction(METADATA_TIMEOUT));
                // The call waits for reports that arrive only while another thread polls.
                while !aborting.is_finished() {
                    self.producer.poll(Duration::from_millis(5));
                }
                aborting.join().unwrap_or(Err(KafkaError::Canceled))
            }),
            Storage::File(_) => {
                self.producer
                    .purge(PurgeConfig::default().queue().inflight());
                self.producer.flush(METADATA_TIMEOUT)
            }
        };
        aborted.map_err(|error| match Failure::new(&error, None) {
            Failure::Refused(cause) => Failure::Interrupted(cause.text),
            other => other,
        })
    }
}

fn is_retriable(error: &KafkaError) -> bool {
    match error {
        KafkaError::Transaction(error) => error.is_retriable(),
        KafkaError::Flush(code) | KafkaError::MetadataFetch(code) => matches!(
            code,
            Code::OperationTimedOut
                | Code::BrokerTransportFailure
                | Code::AllBrokersDown
                | Code::Resolve
        ),
        _ => false,
    }
}
