//! Reads records from the node and writes them to the target, until the outcome of a transaction is unknown.

mod source_changes;

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use rdkafka::{
    Message,
    message::{BorrowedMessage, OwnedHeaders},
};
use tokio::time::Instant;

use super::{
    batch::{Batch, BatchLimit},
    dead_letter,
    failure::{Failure, TOO_LARGE},
    partitions::{Partitions, Refusal},
    progress::Stored,
    routing::{self, Route},
    source::{self, Catalog},
    target::{Outgoing, Target},
    worker::Worker,
};
use crate::{
    kafka::Reader,
    record_headers,
    wire::{TopicInfo, TopicPartition},
};

/// How long a poll waits for records when no transaction is open.
const IDLE_POLL: Duration = Duration::from_millis(100);
/// How often the worker looks for new topics and partitions, and stores the progress of skipped records.
const REFRESH_EVERY: Duration = Duration::from_secs(1);

/// Where records come from, and go to if their headers name no topic.
#[derive(Debug)]
struct Origin {
    place: TopicPartition,
    target_topic: String,
}

/// Where a record goes in the target, with its key and value there.
#[derive(Clone, Copy)]
struct Destination<'a> {
    topic: &'a str,
    /// The partition; without one, the key decides.
    partition: Option<i32>,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    /// `None` for the current time.
    timestamp: Option<i64>,
}

/// A session.
pub(super) struct Session<'w, 'a> {
    worker: &'w mut Worker<'a>,
    target: Target<'a>,
    topics: BTreeMap<String, TopicInfo>,
    partitions: Partitions,
    /// The open transaction.
    batch: Option<Batch>,
    /// Whether the consumer still reads partitions that wait. Their records are ignored until the next refresh, because a new assignment drops what
    /// was fetched for all partitions.
    reads_waiting: bool,
    /// Whether the consumer must be told where to read.
    must_assign: bool,
    /// Whether a topic was deleted. The consumer remembers its leader epochs, and would ignore the lower ones of a new topic with its name.
    must_renew: bool,
    refreshed_at: Option<Instant>,
    /// The origin of the last record. Many records in a row have the same one.
    origin: Option<Rc<Origin>>,
}

impl<'w, 'a> Session<'w, 'a> {
    pub(super) fn new(worker: &'w mut Worker<'a>, target: Target<'a>, stored: Stored) -> Self {
        Self {
            worker,
            target,
            topics: BTreeMap::new(),
            partitions: Partitions::new(stored),
            batch: None,
            reads_waiting: false,
            must_assign: false,
            must_renew: false,
            refreshed_at: None,
            origin: None,
        }
    }

    /// Forwards records until a stop is requested.
    pub(super) fn run(mut self) -> Result<(), Failure> {
        self.partitions.inherited = std::mem::take(&mut self.worker.refusals);
        let result = self.forward_until_stopped();
        self.worker.refusals = self.partitions.into_refusals();
        result
    }

    fn forward_until_stopped(&mut self) -> Result<(), Failure> {
        let mut reader = self.new_reader()?;
        self.worker.target_outage.end();
        self.worker.status().start();
        while !self.worker.stop.is_requested() {
            let is_due = |at: Instant| at.elapsed() >= REFRESH_EVERY;
            if self.batch.is_none() && self.refreshed_at.is_none_or(is_due) {
                self.refresh()?;
            }
            if std::mem::take(&mut self.must_renew) {
                reader = self.new_reader()?;
                self.must_assign = true;
            }
            if std::mem::take(&mut self.must_assign) {
                let is_paused = self.worker.is_paused;
                let positions = self.partitions.positions().filter(|_| !is_paused);
                let assigned = source::assign(&reader, positions);
                assigned.map_err(|error| Failure::Final(error.to_string()))?;
            }
            let patience = match self.batch {
                Some(_) => Duration::ZERO,
                None => IDLE_POLL,
            };
            let polled = reader.poll(patience);
            let has_record = matches!(polled, Some(Ok(_)));
            match polled {
                Some(Ok(record)) => self.forward(&record)?,
                Some(Err(error)) => self.note(&error),
                None => {}
            }
            if let Some(batch) = &self.batch
                && (!has_record || batch.is_full(self.worker.limit, Instant::now()))
            {
                self.commit()?;
            }
        }
        self.commit()
    }

    fn new_reader(&self) -> Result<Reader, Failure> {
        let reader = source::reader(&self.worker.settings.bootstrap);
        reader.map_err(|error| Failure::Final(error.to_string()))
    }

    /// Returns the origin of a record.
    fn origin(&mut self, record: &BorrowedMessage<'_>) -> Rc<Origin> {
        let (topic, partition) = (record.topic(), record.partition());
        let known = self.origin.take();
        let known = known
            .filter(|origin| origin.place.partition == partition && origin.place.topic == topic);
        let origin = known.unwrap_or_else(|| {
            Rc::new(Origin {
                place: TopicPartition {
                    topic: topic.to_owned(),
                    partition,
                },
                target_topic: self.worker.settings.routing.topic(topic),
            })
        });
        self.origin = Some(Rc::clone(&origin));
        origin
    }

    /// Adds a record to the transaction, unless it is skipped.
    fn forward(&mut self, record: &BorrowedMessage<'_>) -> Result<(), Failure> {
        let origin = self.origin(record);
        let offset = record.offset();
        if !self.partitions.is_next(&origin.place, offset) {
            self.compare_last(&origin.place, offset, record.timestamp().to_millis());
            return Ok(());
        }
        if self
            .partitions
            .has_new_leader(&origin.place, record_headers::leader_epoch(record))
        {
            self.refreshed_at = None;
            return self.commit();
        }
        // The log lacks the last forwarded record. Unless compaction has removed it, the log was restored.
        if let Some(last) = self.partitions.unconfirmed_last(&origin.place) {
            match self.ask(|catalog| catalog.may_be_compacted(&origin.place.topic)) {
                Some(true) => {}
                Some(false) => self.compare_last(&origin.place, last, None),
                None => self.must_assign = true,
            }
            if self.must_assign {
                return Ok(());
            }
        }
        if !self.worker.refused.contains(&origin.place, offset) {
            return self.route(record, &origin);
        }
        // The target may refuse the record again: it gets a transaction of its own.
        self.commit()?;
        if self.must_assign {
            // The commit failed, so that the record will be read again.
            return Ok(());
        }
        self.route(record, &origin)?;
        self.commit()
    }

    /// Goes back in a partition if its last forwarded record had this offset and another timestamp.
    fn compare_last(&mut self, place: &TopicPartition, offset: i64, timestamp: Option<i64>) {
        if let Some(problem) = self.partitions.compare_last(place, offset, timestamp) {
            output::warn(&format!("{place}: {problem}"));
            self.must_assign = true;
        }
        self.report_progress(place);
    }

    /// Sends a record where it belongs.
    fn route(&mut self, record: &BorrowedMessage<'_>, origin: &Origin) -> Result<(), Failure> {
        let place = &origin.place;
        let offset = record.offset();
        if let Some(refusal) = self.partitions.refusal(place, offset) {
            let cause = refusal.cause.clone();
            return self.refuse(record, place, &cause);
        }
        let routing = &self.worker.settings.routing;
        let Some(headers) = record_headers::of(record) else {
            return self.refuse(
                record,
                place,
                "its headers cannot be read; at most 100,000 are allowed",
            );
        };
        match routing.route(&origin.target_topic, headers) {
            Route::Skip => {
                self.note_read(place, record);
                Ok(())
            }
            Route::Refuse(cause) => self.refuse(record, place, &cause),
            Route::To(topic, _) if self.would_circle(record, topic) => self.refuse(
                record,
                place,
                &format!("it was pulled from the topic {topic}, and would circle"),
            ),
            Route::To(topic, key) => match self.partition_count(topic) {
                Ok(count) => {
                    let source_count = self.topics.get(&place.topic);
                    let source_count = source_count.map_or(0, |topic| topic.partitions);
                    let partition = routing::partition(place.partition, source_count, count);
                    let destination = Destination {
                        topic,
                        // The key of the record decided its partition in the node.
                        partition: partition.filter(|_| key.is_none()),
                        key: key.or(record.key()),
                        value: record.payload(),
                        timestamp: record.timestamp().to_millis(),
                    };
                    let headers = record_headers::for_target(record);
                    self.send(record, place, destination, headers)
                }
                Err(Failure::Refused(cause)) => {
                    self.refuse(record, place, &format!("topic {topic}: {cause}"))
                }
                Err(failure) => Err(failure),
            },
        }
    }

    fn would_circle(&self, record: &BorrowedMessage<'_>, topic: &str) -> bool {
        record_headers::of(record).is_some_and(|headers| {
            routing::was_pulled_from(headers, self.target.cluster_id.as_deref(), topic)
        })
    }

    /// Notes that a record is skipped or in the open transaction.
    fn note_read(&mut self, place: &TopicPartition, record: &BorrowedMessage<'_>) {
        let (epoch, timestamp) = (
            record_headers::leader_epoch(record),
            record.timestamp().to_millis(),
        );
        self.partitions
            .read(place, record.offset(), epoch, timestamp);
    }

    /// Returns the number of partitions of a topic of the target.
    fn partition_count(&mut self, topic: &str) -> Result<usize, Failure> {
        let outage = &mut self.worker.target_outage;
        self.target.partition_count(topic, outage)
    }

    fn send(
        &mut self,
        record: &BorrowedMessage<'_>,
        place: &TopicPartition,
        destination: Destination<'_>,
        headers: Option<OwnedHeaders>,
    ) -> Result<(), Failure> {
        let bytes = record.payload_len() + record.key_len();
        if let Some(batch) = &mut self.batch {
            batch.add(bytes);
        } else {
            self.target.begin()?;
            let first = (place.clone(), record.offset());
            self.batch = Some(Batch::new(first, bytes, Instant::now()));
        }
        let sent = self.target.send(Outgoing {
            topic: destination.topic,
            partition: destination.partition,
            key: destination.key,
            value: destination.value,
            timestamp: destination.timestamp,
            headers,
        });
        match sent.map_err(|failure| self.worker.throttling.classify(failure, Instant::now())) {
            Ok(()) => {
                self.note_read(place, record);
                Ok(())
            }
            Err(Failure::Refused(cause)) => self.split(cause),
            Err(failure) => Err(failure),
        }
    }

    /// Sends a record that the target refuses to the dead-letter topic. Without one, its partition waits.
    fn refuse(
        &mut self,
        record: &BorrowedMessage<'_>,
        place: &TopicPartition,
        cause: &str,
    ) -> Result<(), Failure> {
        let offset = record.offset();
        let settings = self.worker.settings;
        let Some(topic) = settings
            .dead_letter_topic
            .as_ref()
            .filter(|topic| !self.would_circle(record, topic))
        else {
            self.wait(place, offset, cause);
            return Ok(());
        };
        if let Err(failure) = self.partition_count(topic) {
            let Failure::Refused(why) = failure else {
                return Err(failure);
            };
            let cause = format!("{cause}. The dead-letter topic {topic}: {why}");
            self.wait(place, offset, &cause);
            return Ok(());
        }
        output::warn(&format!(
            "{place}, offset {offset} goes to the topic {topic}: {cause}"
        ));
        // The producer of a pulled record got no refusal, so one record must not stop the partition.
        let is_whole = !(dead_letter::is_pulled(record)
            && self
                .partitions
                .refusal(place, offset)
                .is_some_and(|refusal| refusal.is_too_large));
        let headers = dead_letter::headers(record, is_whole, place, cause);
        let destination = Destination {
            topic,
            partition: None,
            key: record.key().filter(|_| is_whole),
            value: record.payload().filter(|_| is_whole),
            timestamp: record
                .timestamp()
                .to_millis()
                .filter(|_| !dead_letter::is_pulled(record)),
        };
        self.send(record, place, destination, Some(headers))
    }

    /// Stops reading a partition until its next record is tried again.
    fn wait(&mut self, place: &TopicPartition, offset: i64, cause: &str) {
        let refused = &mut self.worker.refused;
        if refused.add(place, offset, cause, Instant::now()) {
            output::warn(&format!(
                "{place} is not forwarded from offset {offset} on: {cause}. The worker tries again until the target accepts the record; with --dead-letter-topic, such records go to another topic"
            ));
        }
        let status = self.worker.status();
        status.set_partition_problem(place, &format!("waits at offset {offset}: {cause}"));
        self.partitions.wait(place);
        self.reads_waiting = true;
    }

    /// Commits the transaction, and the progress of skipped records.
    fn commit(&mut self) -> Result<(), Failure> {
        let progress = self.partitions.uncommitted();
        if progress.is_empty() && self.batch.is_none() {
            return Ok(());
        }
        // The records may be of a topic that was deleted and created again, and has other records at these offsets. This is known only if the
        // node is asked after they were read.
        let Some(topics) = self.ask(Catalog::topics) else {
            self.abort()?;
            return Ok(());
        };
        if self.partitions.is_recreated(&topics) {
            self.abort()?;
            self.update(topics);
            return Ok(());
        }
        if self.batch.is_none() {
            self.target.begin()?;
        }
        // If the target ends this transaction because it takes too long, the next session makes smaller ones.
        let limit = self.worker.limit;
        let records = self.batch.as_ref().map_or(0, Batch::len);
        self.worker.limit = BatchLimit::after_refusal(records);
        let committed = self
            .target
            .commit(&progress, &mut self.worker.target_outage);
        match committed.map_err(|failure| self.worker.throttling.classify(failure, Instant::now()))
        {
            Ok(()) => {
                self.worker.limit = limit.after_commit();
                self.worker.target_outage.end();
                self.worker.has_committed = true;
                self.partitions.commit();
                let status = self.worker.status();
                status.add_records(self.batch.take().map_or(0, |batch| batch.len()));
                status.set_progress(&progress);
                self.note_accepted();
                Ok(())
            }
            Err(Failure::Refused(cause)) => self.split(cause),
            Err(failure) => Err(failure),
        }
    }

    /// Drops the transaction, and reads its records again. Returns the batch that was open.
    fn abort(&mut self) -> Result<Option<Batch>, Failure> {
        let batch = self.batch.take();
        if batch.is_some() {
            self.target.abort()?;
        }
        self.partitions.abort();
        self.must_assign = true;
        Ok(batch)
    }

    /// Finds the record that the target refused: repeats the transaction with half as many records, until it has only one.
    fn split(&mut self, cause: String) -> Result<(), Failure> {
        let Some(batch) = self.abort()? else {
            let why = format!("cannot store the progress in the target: {cause}");
            return Err(Failure::Final(why));
        };
        if batch.len() > 1 {
            self.worker.limit = BatchLimit::after_refusal(batch.len());
            return Ok(());
        }
        let (place, offset) = batch.first;
        match self.partitions.refusal(&place, offset) {
            // The record was sent to the dead-letter topic.
            Some(refusal) if cause == TOO_LARGE && !refusal.is_too_large => {
                let refusal = Refusal {
                    is_too_large: true,
                    ..refusal.clone()
                };
                self.partitions.refuse(&place, refusal);
            }
            Some(refusal) => {
                let cause = format!("{}. The dead-letter topic: {cause}", refusal.cause);
                self.wait(&place, offset, &cause);
            }
            None => self.partitions.refuse(
                &place,
                Refusal {
                    offset,
                    cause,
                    is_too_large: false,
                },
            ),
        }
        Ok(())
    }
}
