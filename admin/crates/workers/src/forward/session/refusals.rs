//! Handles the records that the target refuses: finds them, and makes dead letters of them, or lets their partitions wait.

use admin_client::wire::TopicPartition;
use rdkafka::{Message, message::BorrowedMessage};
use tokio::time::Instant;

use super::{Destination, Failure, Origin, Session};
use crate::forward::{
    batch::BatchLimit,
    cause::{Cause, CauseKind},
    dead_letter::{Identity, Source},
    partitions::Refusal,
};

impl Session<'_, '_> {
    /// Handles the refusal of a record by this topic. The job's own topic is mostly just created late, so its records wait for some minutes first.
    pub(super) fn on_refusal(
        &mut self,
        record: &BorrowedMessage<'_>,
        (origin, topic): (&Origin, &str),
        cause: &Cause,
    ) -> Result<(), Failure> {
        if topic == origin.target_topic && cause.kind == CauseKind::UnusableTopic {
            let fault = self
                .worker
                .topic_faults
                .entry(topic.to_owned())
                .or_default();
            if !fault.has_lasted(Instant::now()) {
                self.wait(&origin.place, record.offset(), &cause.text);
                return Ok(());
            }
        }
        self.refuse(record, &origin.place, &cause.text)
    }

    /// Sends a record that the target refuses to the dead-letter topic. Without one, its partition waits.
    pub(super) fn refuse(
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
        let source = Source {
            place: place.clone(),
            offset,
            identity: (self.topics.get(&place.topic)).map(|topic| Identity::of(record, topic.id)),
        };
        let headers = source.headers(&settings.job, record, cause);
        let destination = Destination {
            topic,
            partition: None,
            key: record.key(),
            value: record.payload(),
            // With an old timestamp, the dead-letter topic could refuse the record, or delete it at once.
            timestamp: None,
            is_dead_letter: true,
        };
        self.send(record, place, destination, Some(headers))
    }

    /// Stops reading a partition until its next record is tried again.
    fn wait(&mut self, place: &TopicPartition, offset: i64, cause: &str) {
        let end = match self.worker.settings.dead_letter_topic {
            None => {
                " until the target accepts the record; with --dead-letter-topic, such records go to another topic"
            }
            Some(_) => "",
        };
        self.wait_until(place, offset, cause, end);
    }

    /// Lets a partition wait. `end` continues the sentence of the log that says when the worker tries again.
    pub(super) fn wait_until(
        &mut self,
        place: &TopicPartition,
        offset: i64,
        cause: &str,
        end: &str,
    ) {
        if (self.worker.refused).add(place, offset, cause, Instant::now()) {
            output::warn(&format!(
                "{place} is not forwarded from offset {offset} on: {cause}. The worker tries again{end}"
            ));
        }
        let status = self.worker.status();
        status.set_partition_problem(place, &format!("waits at offset {offset}: {cause}"));
        self.partitions.wait(place);
        self.reads_waiting = true;
    }

    /// Finds the record that the target refused: repeats the transaction with half as many records, until it has only one.
    pub(super) fn split(&mut self, cause: Cause) -> Result<(), Failure> {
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
            Some(refusal) => {
                let cause = format!(
                    "{}. The dead-letter topic: {cause}. To discard the record, run chronosctl topic trim {} -p {} --before {}",
                    refusal.cause,
                    place.topic,
                    place.partition,
                    offset + 1
                );
                self.wait(&place, offset, &cause);
            }
            None => self.partitions.refuse(&place, Refusal { offset, cause }),
        }
        Ok(())
    }
}
