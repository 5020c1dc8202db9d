//! Moves records from a reader to the node.

use std::{collections::BTreeMap, time::Duration};

use admin_client::{
    batch::Record,
    record_headers::{self, CANCEL, MESSAGE_ID},
    time::now_ms,
};
use proto::admin::v1 as pb;
use rdkafka::{Message, consumer::Consumer, error::KafkaError};
use tokio::time::Instant;

use super::{
    cursor::{Cursor, Verdict},
    dead_letter::Letter,
    inbox::{self, Reader},
    queue::{Entry, Queue},
    record::Rules,
    redrive,
    session::{Session, Worker},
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

/// Why the work with a reader has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// A partition must be read from another offset. The session continues with a new reader.
    NewReader,
    /// The worker stops, or a topic or the stored progress has changed.
    Session,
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
        match transfer.run(worker).await? {
            End::NewReader => {}
            End::Session => return Ok(()),
        }
    }
}

impl Transfer<'_, '_> {
    /// Reads and sends records until the reader must be replaced.
    async fn run(mut self, worker: &mut Worker<'_>) -> anyhow::Result<End> {
        let control = worker.control;
        let mut refreshed_at = Instant::now();
        // The records before a failure of the reader are still sent.
        let mut failure = None;
        while !control.stop.is_requested() {
            let is_paused = control.assignment.borrow().is_paused;
            if refreshed_at.elapsed() >= REFRESH_EVERY {
                let is_unchanged = self.refresh().await?;
                if !is_unchanged {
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
                    return Ok(End::NewReader);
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
            self.pause_waiting()?;
            if self.queues.iter().any(Queue::is_ready) {
                let is_same_inbox = self.session.prepare_to_send().await?;
                if !is_same_inbox {
                    break;
                }
                control.status.add_records(self.send().await?);
                self.send_dead_letters().await?;
            } else if let Some(error) = &failure {
                self.suspend_unreadable(error)?;
                self.session.report(worker, is_paused);
                return Ok(End::NewReader);
            }
        }
        Ok(End::Session)
    }

    /// Suspends the partition whose batch has caused the error of the reader. Fails for other errors.
    fn suspend_unreadable(&mut self, error: &KafkaError) -> anyhow::Result<()> {
        self.offsets
            .extend(inbox::offsets(&self.reader.position()?));
        if inbox::is_unreadable(error)
            && let Some((index, offset)) = self.session.inbox.find_unreadable(&self.offsets)?
            && let Some(cursor) = self.session.cursors.get_mut(usize::try_from(index)?)
        {
            cursor.on_unreadable(offset, now_ms());
            return Ok(());
        }
        Err(self.session.inbox.failure(error))
    }

    async fn refresh(&mut self) -> anyhow::Result<bool> {
        for (queue, cursor) in self.queues.iter_mut().zip(&mut self.session.cursors) {
            queue.end_wait();
            cursor.resume_if_due(now_ms());
        }
        self.note_positions()?;
        self.session.refresh().await
    }

    /// Moves the cursors of empty queues to the positions of the reader.
    fn note_positions(&mut self) -> anyhow::Result<()> {
        let positions = inbox::offsets(&self.reader.position()?);
        for ((index, queue), cursor) in (0..).zip(&self.queues).zip(&mut self.session.cursors) {
            if let Some(position) = positions.get(&index).filter(|_| queue.is_empty()) {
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
            .map(Queue::bytes)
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
            let (Some(queue), Some(cursor)) = (
                self.queues.get_mut(index),
                self.session.cursors.get_mut(index),
            ) else {
                continue;
            };
            match cursor.on_record(origin) {
                Verdict::Send => queue.push(Entry {
                    message,
                    origin,
                    bytes,
                }),
                Verdict::Skip => {}
            }
        }
        Ok(None)
    }

    /// Stops reading each partition that waits, until its queue is empty.
    fn pause_waiting(&mut self) -> anyhow::Result<()> {
        let ids_since = self.session.ids_since();
        for ((index, queue), cursor) in (0..).zip(&mut self.queues).zip(&self.session.cursors) {
            if !queue.is_empty() && !cursor.may_send(ids_since) {
                queue.wait();
            }
            let needs_pause = queue.needs_pause();
            if queue.is_paused != needs_pause {
                queue.is_paused = needs_pause;
                self.session
                    .inbox
                    .set_paused(self.reader, index, needs_pause)?;
            }
        }
        Ok(())
    }

    /// Sends a batch of each partition that is ready. Returns the number of acked records.
    async fn send(&mut self) -> anyhow::Result<usize> {
        let session = &mut *self.session;
        let batch_bytes_max = (session.topic.batch_bytes_max)
            .min(self.round_bytes)
            .min(BATCH_BYTES_MAX);
        let mut batches = Vec::new();
        let mut bytes = 0;
        for ((index, queue), cursor) in (0..).zip(&mut self.queues).zip(&mut session.cursors) {
            if !queue.is_ready() || bytes >= self.round_bytes {
                continue;
            }
            let batch = queue.next_batch(cursor, self.rules, batch_bytes_max);
            if let Some(batch) = batch {
                let batch = batch.finish();
                bytes += batch.len();
                batches.push((index, batch));
            }
        }
        let mut acked = 0;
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
            let why = queue.take_dead_letter_reason();
            let (Some(why), Some(entry)) = (why, queue.first()) else {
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
            let whole = inbox::record(&entry.message);
            let is_readable = whole.is_some();
            let mut letter = Letter {
                record: whole.unwrap_or_default(),
                partition: index,
                origin: entry.origin,
                has_append_time: entry.has_append_time(),
                id: self.rules.id((index, entry.origin)),
            };
            let source = (self.rules.inbox.as_str(), why.as_str());
            let mut outcome = if is_readable {
                sink.send_dead_letter(&letter, source, None).await?
            } else {
                Outcome::Refused(None, why.clone())
            };
            if let Outcome::Refused(_, cause) = &outcome {
                outcome = if Some(&entry.origin.offset) < self.session.skips_below.get(&index) {
                    letter.record = Record::default();
                    sink.send_dead_letter(&letter, source, None).await?
                } else {
                    Outcome::Blocked(format!(
                        "it would lack the content of offset {} ({cause}); save that record, and run chronosctl pull resume --skip-lost",
                        entry.origin.offset
                    ))
                };
            }
            match outcome {
                Outcome::Stored(_) => {
                    self.session.skips_below.remove(&index);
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
