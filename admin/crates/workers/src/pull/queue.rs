//! Keeps the records of a partition that are read and not acked, and decides what follows the response to each batch.
//!
//! A partition has one batch in flight, so no record passes a refused one.

use std::collections::VecDeque;

use admin_client::batch::{Batch, Record};
use rdkafka::{Message, Timestamp, message::BorrowedMessage};

use super::{cursor::Cursor, inbox, record::Rules, state::Origin, topic::Outcome};

/// After a refusal, each stored batch lets the next one be so many times longer.
const BATCH_GROWTH: usize = 8;

/// A record that is read and not acked.
pub(super) struct Entry<'r> {
    pub(super) message: BorrowedMessage<'r>,
    pub(super) origin: Origin,
    pub(super) bytes: usize,
}

impl Entry<'_> {
    pub(super) fn has_append_time(&self) -> bool {
        matches!(self.message.timestamp(), Timestamp::LogAppendTime(_))
    }

    pub(super) fn convert<'a>(&'a self, rules: &'a Rules) -> Result<Option<Record<'a>>, String> {
        let record = inbox::record(&self.message)
            .ok_or("its headers cannot be read; at most 100,000 are allowed")?;
        rules.convert(
            record,
            (self.message.partition(), self.origin),
            self.has_append_time(),
        )
    }
}

/// The next action for the first entries of a queue.
#[derive(Debug, Default, PartialEq, Eq)]
enum Next {
    /// They are sent with the next round.
    #[default]
    Send,
    /// The first entry becomes a dead letter, because it is invalid or the node refuses it for this reason.
    DeadLetter(String),
    /// Nothing is sent until the next refresh, because the node or the cursor does not take records now.
    Wait,
}

/// The size of the batch in flight.
#[derive(Clone, Copy, Debug, Default)]
struct InFlight {
    entries: usize,
    /// The number of its records. An entry that is dropped has none.
    records: i32,
}

/// The entries of a partition.
#[derive(Default)]
pub(super) struct Queue<'r> {
    entries: VecDeque<Entry<'r>>,
    bytes: usize,
    next: Next,
    /// The most entries of the next batch. Small batches find a bad record, and fit below a limit of held records.
    limit: Option<usize>,
    in_flight: InFlight,
    /// Whether the reader leaves the partition out.
    pub(super) is_paused: bool,
}

impl<'r> Queue<'r> {
    pub(super) fn push(&mut self, entry: Entry<'r>) {
        self.bytes += entry.bytes;
        self.entries.push_back(entry);
    }

    pub(super) fn first(&self) -> Option<&Entry<'r>> {
        self.entries.front()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the memory of the entries.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether a batch can be sent.
    pub(super) fn is_ready(&self) -> bool {
        self.next == Next::Send && !self.is_empty()
    }

    /// Sends nothing until [`Self::end_wait`].
    pub(super) fn wait(&mut self) {
        self.next = Next::Wait;
    }

    pub(super) fn end_wait(&mut self) {
        if self.next == Next::Wait {
            self.next = Next::Send;
        }
    }

    /// Returns whether the reader must leave the partition out: from the start of a wait until the queue is empty.
    pub(super) fn needs_pause(&self) -> bool {
        !self.is_empty() && (self.next == Next::Wait || self.is_paused)
    }

    /// Returns why the first entry must become a dead letter. The caller writes it.
    pub(super) fn take_dead_letter_reason(&mut self) -> Option<String> {
        let Next::DeadLetter(why) = &mut self.next else {
            return None;
        };
        let why = std::mem::take(why);
        self.next = Next::Send;
        Some(why)
    }

    /// Returns the next batch to send. Entries that make no batch, because they are all dropped, are acked at once.
    pub(super) fn next_batch(
        &mut self,
        cursor: &mut Cursor,
        rules: &Rules,
        bytes_max: usize,
    ) -> Option<Batch> {
        let mut batch = Batch::default();
        let mut entries = 0;
        for entry in self.entries.iter().take(self.limit.unwrap_or(usize::MAX)) {
            let is_taken = match entry.convert(rules) {
                Ok(Some(record)) => batch.push(&record, bytes_max),
                Ok(None) => true,
                Err(why) => {
                    // The entries before an invalid one are sent first.
                    if entries == 0 {
                        self.next = Next::DeadLetter(why);
                    }
                    false
                }
            };
            if !is_taken {
                break;
            }
            entries += 1;
        }
        self.in_flight = InFlight {
            entries,
            records: batch.count,
        };
        if batch.count == 0 {
            self.ack(cursor, entries, None);
            return None;
        }
        Some(batch)
    }

    /// Removes the first `count` entries, because they are done.
    pub(super) fn ack(&mut self, cursor: &mut Cursor, count: usize, own_end: Option<i64>) {
        for entry in self.entries.drain(..count) {
            self.bytes -= entry.bytes;
            cursor.ack(entry.origin, own_end);
        }
    }

    /// Applies the response to the batch in flight. Returns the number of acked records.
    pub(super) fn settle(&mut self, cursor: &mut Cursor, outcome: Outcome) -> usize {
        let InFlight { entries, records } = self.in_flight;
        if matches!(outcome, Outcome::Unknown(_)) {
            cursor.doubt();
        }
        cursor.is_at_limit = entries == 1 && matches!(outcome, Outcome::AtLimit(_));
        match outcome {
            Outcome::Stored(base) => {
                self.ack(cursor, entries, Some(base + i64::from(records)));
                self.limit = self.limit.and_then(|limit| limit.checked_mul(BATCH_GROWTH));
                return records.unsigned_abs() as usize;
            }
            Outcome::Refused(_, why) if entries == 1 => self.next = Next::DeadLetter(why),
            Outcome::Refused(index, _) => self.limit = Some(index.unwrap_or(entries / 2).max(1)),
            // The first records may fit, or be cancels for which deliveries must still wait.
            Outcome::AtLimit(_) if entries > 1 => self.limit = Some(entries / 2),
            Outcome::Blocked(why) | Outcome::AtLimit(why) | Outcome::Unknown(why) => {
                cursor.refusal = Some(why);
                self.limit = Some(1);
                self.next = Next::Wait;
            }
        }
        0
    }
}
