//! Moves records from a reader to the node. Each partition has one batch in flight, so no record passes a refused one.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use admin_client::{
    batch::{Batch, Record},
    record_headers::{self, CANCEL, MESSAGE_ID},
    time::now_ms,
};
use proto::admin::v1 as pb;
use rdkafka::{
    Message, Timestamp, consumer::Consumer, error::KafkaError, message::BorrowedMessage,
};
use tokio::time::Instant;

use super::{
    cursor::Cursor,
    dead_letter::Letter,
    inbox::{self, Reader},
    record::Rules,
    redrive,
    session::{Session, Worker},
    state::Origin,
    topic::Outcome,
};
use crate::job::events::is_transient;

const REFRESH_EVERY: Duration = Duration::from_secs(1);
const IDLE_POLL: Duration = Duration::from_millis(100);
/// About the most memory of the records that are ready to be sent, and of one beside its content.
const READY_BYTES_MAX: usize = 4 << 20;
const RECORD_OVERHEAD: usize = 256;
/// Consumers fetch so much of a partition by default.
const BATCH_BYTES_MAX: usize = 1 << 20;
const ROUND_BYTES_MIN: usize = 64 << 10;

/// A record that is read and not acked.
struct Entry<'r> {
    message: BorrowedMessage<'r>,
    origin: Origin,
    bytes: usize,
}

impl Entry<'_> {
    fn has_append_time(&self) -> bool {
        matches!(self.message.timestamp(), Timestamp::LogAppendTime(_))
    }

    fn convert<'a>(&'a self, rules: &'a Rules) -> Result<Option<Record<'a>>, String> {
        let record = inbox::record(&self.message)
            .ok_or("its headers cannot be read; at most 100,000 are allowed")?;
        rules.convert(
            record,
            (self.message.partition(), self.origin),
            self.has_append_time(),
        )
    }
}

/// The entries of a partition.
#[derive(Default)]
struct Queue<'r> {
    entries: VecDeque<Entry<'r>>,
    bytes: usize,
    /// The most entries of the next batch. Small batches find a bad record, and fit below a limit of held records.
    limit: Option<usize>,
    /// The entries and the records of the batch in flight. Dropped entries have no record.
    in_flight: (usize, i32),
    /// Why the first entry must become a dead letter.
    bad: Option<String>,
    /// Whether the partition waits for the next refresh.
    is_waiting: bool,
    /// Whether the reader leaves it out.
    is_paused: bool,
}

impl Queue<'_> {
    fn is_ready(&self) -> bool {
        !self.is_waiting && !self.entries.is_empty()
    }

    fn next_batch(&mut self, rules: &Rules, bytes_max: usize) -> Batch {
        let (mut batch, mut taken) = (Batch::default(), 0);
        for entry in self.entries.iter().take(self.limit.unwrap_or(usize::MAX)) {
            match entry.convert(rules) {
                Ok(Some(record)) if !batch.push(&record, bytes_max) => break,
                Ok(_) => taken += 1,
                Err(why) => {
                    self.bad = (taken == 0).then_some(why);
                    break;
                }
            }
        }
        self.in_flight = (taken, batch.count);
        batch
    }

    fn ack(&mut self, cursor: &mut Cursor, count: usize, own_end: Option<i64>) {
        for entry in self.entries.drain(..count) {
            self.bytes -= entry.bytes;
            cursor.ack(entry.origin, own_end);
        }
    }

    /// Applies the response to the batch in flight. Returns the number of acked records.
    fn settle(&mut self, cursor: &mut Cursor, outcome: Outcome) -> usize {
        let (entries, records) = self.in_flight;
        if matches!(outcome, Outcome::Unknown(_)) {
            cursor.doubt();
        }
        cursor.is_at_limit = entries == 1 && matches!(outcome, Outcome::AtLimit(_));
        match outcome {
            Outcome::Stored(base) => {
                self.ack(cursor, entries, Some(base + i64::from(records)));
                self.limit = self.limit.and_then(|limit| limit.checked_mul(8));
                return records.unsigned_abs() as usize;
            }
            Outcome::Refused(_, why) if entries == 1 => self.bad = Some(why),
            Outcome::Refused(index, _) => self.limit = Some(index.unwrap_or(entries / 2).max(1)),
            // The first records may fit, or be cancels for which deliveries must still wait.
            Outcome::AtLimit(_) if entries > 1 => self.limit = Some(entries / 2),
            Outcome::Blocked(why) | Outcome::AtLimit(why) | Outcome::Unknown(why) => {
                (cursor.refusal, self.limit, self.is_waiting) = (Some(why), Some(1), true);
            }
        }
        0
    }
}

/// The work with one reader.
struct Transfer<'r, 's> {
    session: &'r mut Session<'s>,
    reader: &'r Reader,
    /// The offsets at which the reader has begun.
    offsets: BTreeMap<i32, i64>,
    rules: &'r Rules,
    queues: Vec<Queue<'r>>,
    /// About the most bytes in flight. It grows while their acks come quickly, so that a slow link causes no timeout.
    round_bytes: usize,
}

/// Pulls until the session must end.
pub(super) async fn run(session: &mut Session<'_>, worker: &mut Worker<'_>) -> anyhow::Result<()> {
    let rules = Rules::new(
        (&session.settings.pull, session.topic.defaults),
        &session.state,
        session.aliases.clone(),
    );
    loop {
        // After a seek, a reader could still report its old position.
        let offsets: BTreeMap<_, _> = (0..)
            .zip(&mut session.cursors)
            .filter_map(|(index, cursor)| Some((index, cursor.assign()?)))
            .collect();
        let reader = session.inbox.reader(offsets.clone())?;
        let queues = session.cursors.iter().map(|_| Queue::default()).collect();
        let transfer = Transfer {
            session,
            reader: &reader,
            offsets,
            rules: &rules,
            round_bytes: ROUND_BYTES_MIN,
            queues,
        };
        if !transfer.run(worker).await? {
            return Ok(());
        }
    }
}

impl Transfer<'_, '_> {
    /// Returns true if a partition needs a new reader, and false if the session must end.
    async fn run(mut self, worker: &mut Worker<'_>) -> anyhow::Result<bool> {
        let (control, mut refreshed_at) = (worker.control, Instant::now());
        // The records before a failure of the reader are still sent.
        let mut failure = None;
        while !control.stop.is_requested() {
            let is_paused = control.assignment.borrow().is_paused;
            if refreshed_at.elapsed() >= REFRESH_EVERY {
                if !self.refresh().await? {
                    break;
                }
                match self.session.request(control) {
                    Some(request) if request.action() == pb::JobAction::Seek => break,
                    Some(request) => {
                        Box::pin(redrive::attempt(self.session, self.rules, &request, worker))
                            .await?;
                    }
                    None => {}
                }
                self.session.report(worker, is_paused);
                if self.session.cursors.iter().any(Cursor::needs_reader) {
                    return Ok(true);
                }
                refreshed_at = Instant::now();
            }
            if is_paused {
                control.stop.wait(IDLE_POLL);
                continue;
            }
            if self.session.read_times.is_some() {
                self.note_positions()?;
                self.session.report_read_times().await?;
            }
            if failure.is_none() {
                failure = self.read()?;
            }
            if self.pause_waiting()? {
                if !self.session.prepare_to_send().await? {
                    break;
                }
                control.status.add_records(self.send().await?);
                self.send_dead_letters().await?;
            } else if let Some(error) = &failure {
                self.suspend_unreadable(error)?;
                self.session.report(worker, is_paused);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Suspends the partition whose batch has caused the error of the reader. Fails for other errors.
    fn suspend_unreadable(&mut self, error: &KafkaError) -> anyhow::Result<()> {
        self.offsets
            .extend(inbox::offsets(&self.reader.position()?));
        if inbox::is_unreadable(error)
            && let Some((index, offset)) = self.session.inbox.find_unreadable(&self.offsets)?
            && let Some(cursor) = self.session.cursors.get_mut(usize::try_from(index)?)
        {
            cursor.suspend(offset, now_ms());
            return Ok(());
        }
        Err(self.session.inbox.failure(error))
    }

    async fn refresh(&mut self) -> anyhow::Result<bool> {
        for (queue, cursor) in self.queues.iter_mut().zip(&mut self.session.cursors) {
            queue.is_waiting = false;
            cursor.resume_if_due(now_ms());
        }
        self.note_positions()?;
        self.session.refresh().await
    }

    /// Moves the cursors of empty queues to the positions of the reader.
    fn note_positions(&mut self) -> anyhow::Result<()> {
        let positions = inbox::offsets(&self.reader.position()?);
        for ((index, queue), cursor) in (0..).zip(&self.queues).zip(&mut self.session.cursors) {
            if let Some(position) = positions.get(&index).filter(|_| queue.entries.is_empty()) {
                cursor.reach(*position);
            }
        }
        Ok(())
    }

    /// Takes the records that the reader has. Waits for one if nothing is ready. Returns the error after which the reader cannot continue.
    fn read(&mut self) -> anyhow::Result<Option<KafkaError>> {
        let mut ready: usize = self
            .queues
            .iter()
            .filter(|queue| queue.is_ready())
            .map(|queue| queue.bytes)
            .sum();
        let times = self.session.read_times.as_ref();
        let idle_poll = times.map_or(IDLE_POLL, |times| times.poll_timeout(Instant::now()));
        while ready < READY_BYTES_MAX
            && let Some(polled) = self.reader.poll(if ready == 0 {
                idle_poll
            } else {
                Duration::ZERO
            })
        {
            let message = match polled {
                Ok(message) => message,
                Err(error) => return Ok(Some(error).filter(|error| !is_transient(error))),
            };
            let (index, origin) = (
                usize::try_from(message.partition())?,
                inbox::origin(&message, self.session.state.inbox_id),
            );
            let headers = record_headers::of(&message)
                .into_iter()
                .flatten()
                .map(|(name, value)| name.len() + value.map_or(0, <[u8]>::len));
            let bytes = RECORD_OVERHEAD
                + message.key_len()
                + message.payload_len()
                + headers.sum::<usize>();
            ready += bytes;
            if let Some((queue, cursor)) = self
                .queues
                .get_mut(index)
                .zip(self.session.cursors.get_mut(index))
                && cursor.take(origin)
            {
                queue.bytes += bytes;
                queue.entries.push_back(Entry {
                    message,
                    origin,
                    bytes,
                });
            }
        }
        Ok(None)
    }

    /// Stops reading a partition that waits, until its queue is empty. Returns whether another one is ready.
    fn pause_waiting(&mut self) -> anyhow::Result<bool> {
        let ids_since = self.session.ids_since();
        for ((index, queue), cursor) in (0..).zip(&mut self.queues).zip(&self.session.cursors) {
            queue.is_waiting |= !cursor.may_send(ids_since) && !queue.entries.is_empty();
            let is_paused = !queue.entries.is_empty() && (queue.is_waiting || queue.is_paused);
            if std::mem::replace(&mut queue.is_paused, is_paused) != is_paused {
                self.session
                    .inbox
                    .set_paused(self.reader, index, is_paused)?;
            }
        }
        Ok(self.queues.iter().any(Queue::is_ready))
    }

    /// Sends a batch of each partition that is ready. Returns the number of acked records.
    async fn send(&mut self) -> anyhow::Result<usize> {
        let (session, mut batches, mut bytes, mut acked) = (&mut *self.session, Vec::new(), 0, 0);
        for ((index, queue), cursor) in (0..).zip(&mut self.queues).zip(&mut session.cursors) {
            if queue.is_ready() && queue.bad.is_none() && bytes < self.round_bytes {
                let batch = queue.next_batch(
                    self.rules,
                    session
                        .topic
                        .batch_bytes_max
                        .min(self.round_bytes)
                        .min(BATCH_BYTES_MAX),
                );
                if batch.count == 0 {
                    queue.ack(cursor, queue.in_flight.0, None);
                } else {
                    let batch = batch.finish();
                    bytes += batch.len();
                    batches.push((index, batch));
                }
            }
        }
        let sent_at = Instant::now();
        for (index, outcome) in session.sink.send(batches).await? {
            let index = usize::try_from(index)?;
            if let Some((queue, cursor)) = self
                .queues
                .get_mut(index)
                .zip(session.cursors.get_mut(index))
            {
                acked += queue.settle(cursor, outcome);
            }
        }
        let next = if sent_at.elapsed() < REFRESH_EVERY {
            self.round_bytes.max(2 * bytes)
        } else {
            bytes / 2
        };
        self.round_bytes = next.clamp(ROUND_BYTES_MIN, READY_BYTES_MAX);
        Ok(acked)
    }

    async fn send_dead_letters(&mut self) -> anyhow::Result<()> {
        let sink = &mut self.session.sink;
        for ((index, queue), cursor) in (0..).zip(&mut self.queues).zip(&mut self.session.cursors) {
            let (Some(why), Some(entry)) = (queue.bad.take(), queue.entries.front()) else {
                continue;
            };
            // The node checks times before duplicates, so it can refuse a record that it has stored before.
            let sent = entry
                .convert(self.rules)
                .ok()
                .flatten()
                .filter(|record| record.header(CANCEL).is_none());
            if let Some(id) = sent.as_ref().and_then(|record| record.header(MESSAGE_ID))
                && sink.has_id(index, id).await?
            {
                queue.ack(cursor, 1, None);
                continue;
            }
            let letter = Letter {
                record: inbox::record(&entry.message).unwrap_or_default(),
                partition: index,
                origin: entry.origin,
                has_append_time: entry.has_append_time(),
                id: self.rules.id((index, entry.origin)),
            };
            let outcome = sink
                .send_dead_letter(letter, (&self.rules.inbox, &why), None)
                .await?;
            match outcome {
                Outcome::Stored(_) => {
                    self.session.state.dead_letters += 1;
                    output::warn(&format!(
                        "partition {index}, offset {} goes to the topic {}: {}",
                        entry.origin.offset,
                        sink.dead_letters,
                        why.replace(char::is_control, " ")
                    ));
                    queue.ack(cursor, 1, None);
                }
                Outcome::Refused(_, cause)
                | Outcome::Blocked(cause)
                | Outcome::AtLimit(cause)
                | Outcome::Unknown(cause) => {
                    queue.settle(
                        cursor,
                        Outcome::Blocked(format!(
                            "cannot write a dead letter to {}: {cause}",
                            sink.dead_letters
                        )),
                    );
                }
            }
        }
        Ok(())
    }
}
