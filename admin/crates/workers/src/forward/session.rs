//! Reads records from the node and writes them to the target, until the outcome of a transaction is unknown.

mod refusals;
mod source_changes;

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use admin_client::{
    kafka::Reader,
    record_headers,
    time::now_ms,
    wire::{TopicInfo, TopicPartition},
};
use rdkafka::{
    Message,
    message::{BorrowedMessage, OwnedHeaders},
};
use tokio::time::Instant;

use super::{
    batch::{Batch, BatchLimit},
    cause::CauseKind,
    failure::Failure,
    partitions::Partitions,
    progress::Stored,
    routing::{self, Route},
    source::{self, Catalog},
    target::{Outgoing, Target},
    worker::Worker,
};

/// How long a poll waits for records when no transaction is open.
const IDLE_POLL: Duration = Duration::from_millis(100);
/// How often the worker looks for new topics and partitions, and stores the progress of skipped records.
const REFRESH_EVERY: Duration = Duration::from_secs(1);

/// The problem of a partition whose log may have other records below the progress.
const UNVERIFIED: &str = "the position cannot be verified, because the log lacks the last forwarded record, after a compaction or a restore; say where to continue with chronosctl forward seek";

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
    is_dead_letter: bool,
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

    /// Forwards records until a stop or a seek is requested.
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
        while !self.worker.stop.is_requested() && self.worker.seek().is_none() {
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
        if let Some(epoch) = record_headers::leader_epoch(record)
            && self.partitions.has_new_leader(&origin.place, epoch)
        {
            self.partitions.on_new_leader(&origin.place, epoch);
            self.refreshed_at = None;
            return self.commit();
        }
        // The log lacks the last forwarded record. Unless compaction has removed it, the log was restored.
        if let Some(last) = self.partitions.unconfirmed_last(&origin.place) {
            match self.ask(|catalog| catalog.may_be_compacted(&origin.place.topic)) {
                Some(true) if self.partitions.needs_last_record(&origin.place) => {
                    self.wait_until(&origin.place, last + 1, UNVERIFIED, " until a seek");
                    return Ok(());
                }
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
            Route::To(topic, _) if self.would_circle(record, topic) => {
                self.refuse(record, place, &routing::circle_cause(topic))
            }
            Route::To(topic, key) => self.send_to(record, (origin, topic), key),
        }
    }

    /// Sends a record to a topic, unless that has refused it. With a `key`, the record gets that one.
    fn send_to(
        &mut self,
        record: &BorrowedMessage<'_>,
        (origin, topic): (&Origin, &str),
        key: Option<&[u8]>,
    ) -> Result<(), Failure> {
        let place = &origin.place;
        let offset = record.offset();
        let own_time = record.timestamp().to_millis();
        if let Some(cause) =
            (self.partitions.refusal(place, offset)).map(|refusal| refusal.cause.clone())
        {
            let distance_ms = own_time.map_or(0, |own| own.abs_diff(now_ms()));
            if cause.kind != CauseKind::WrongTimestamp
                || !self
                    .worker
                    .timestamps
                    .on_refusal(topic, (place, offset), distance_ms)
            {
                return self.on_refusal(record, (origin, topic), &cause);
            }
            output::warn(&format!(
                "the topic {topic} refuses a timestamp that is {distance_ms} ms from now; such records get the current time"
            ));
            self.partitions.forget_refusal(place);
        }
        let timestamp = self.worker.timestamps.choose(topic, own_time, now_ms);
        let count = match self.partition_count(topic) {
            Err(Failure::Refused(cause)) => {
                return self.on_refusal(record, (origin, topic), &cause.in_topic(topic));
            }
            count => count?,
        };
        let source_count = (self.topics.get(&place.topic)).map_or(0, |topic| topic.partitions);
        let partition =
            (self.worker.settings.routing).partition(place.partition, source_count, count);
        let destination = Destination {
            topic,
            // The key of the record decided its partition in the node.
            partition: partition.filter(|_| key.is_none()),
            key: key.or(record.key()),
            value: record.payload(),
            timestamp,
            is_dead_letter: false,
        };
        self.send(
            record,
            place,
            destination,
            record_headers::for_target(record),
        )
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
        if let Some(batch) = &mut self.batch {
            batch.dead_letters += usize::from(destination.is_dead_letter);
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
        let dead_letters = self.batch.as_ref().map_or(0, |batch| batch.dead_letters);
        let ledger =
            (dead_letters > 0).then(|| self.worker.ledger.with_dead_letters(dead_letters as u64));
        let committed = self.worker.commit(&mut self.target, &progress, ledger);
        match committed.map_err(|failure| self.worker.throttling.classify(failure, Instant::now()))
        {
            Ok(()) => {
                self.worker.limit = limit.after_commit();
                self.partitions.commit();
                self.batch = None;
                self.worker.status().add_records(records - dead_letters);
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
}
