//! Replay: reads a range of a topic again, by time or by offset, without a consumer group.
//!
//! [`Replay`] merges the partitions, and returns a resume token with each response. Its calls block on the disk, but never wait for the
//! client, the clock or new records: the gRPC service does that. One read of each partition is in memory.
//!
//! | modules | content |
//! |---|---|
//! | [`cursor`], [`cursor_order`] | read one partition; choose the partition of the next record |
//! | [`copied_records`], [`encoding`] | copy records from the log into a response, if no filter has to decode them |
//! | [`whole_batches`], [`message`] | responses with whole batches, which the kernel sends from the log's files |
//! | [`held`], [`held_changes`] | held records, and what happened to them since the replay began |
//! | [`memory`] | the limit of what all streams have read ahead |
//! | [`wanted`] | the filter |
//! | [`token`], [`estimate`] | resume tokens; the expected number of records and bytes |
//! | [`job`] | replay jobs, which append the records to a topic |

mod copied_records;
mod cursor;
mod cursor_order;
mod encoding;
pub mod error;
pub mod estimate;
mod held;
mod held_changes;
pub mod job;
mod memory;
mod message;
pub mod plan;
mod replayed;
#[cfg(test)]
mod tests;
mod token;
mod wanted;
mod whole_batches;

use std::sync::Arc;

use common::units::TimestampMs;
use partition::{Partition, held::firing_order::Position};

use self::{
    cursor::Cursor,
    cursor_order::CursorOrder,
    held::{HeldReplay, Read},
    held_changes::LogPosition,
};
pub use self::{
    error::ReplayError,
    memory::OWN_BYTES,
    message::Message,
    plan::{Form, Plan, Span},
    replayed::Replayed,
    token::Token,
    wanted::Wanted,
};

/// The most bytes of records in a response, unless the first record is larger.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// The approximate size of a resume token per partition, with its surroundings.
const TOKEN_BYTES: usize = 256;
/// The most bytes that are read for one response, so that a client gets a response even if the filter matches nothing.
const READ_BUDGET_BYTES: usize = 8 << 20;
/// The most bytes that one read of a partition returns. With many partitions it is less.
const READ_BYTES: usize = 1 << 20;
const READ_BYTES_MIN: usize = 16 << 10;

/// The reason why a response has no more records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The response is full, or the read budget is used up. There may be more records.
    Busy,
    /// The response must be sent even without a record: its token names the next held record.
    Positioned,
    /// All records are sent. More may be produced later.
    CaughtUp,
    /// The next record has this timestamp, and must wait.
    NotBefore(i64),
    /// The replay is complete.
    Completed,
}

/// The source of the next record.
#[derive(Clone, Copy)]
enum Next {
    /// The log of the cursor with this index.
    Log(usize),
    /// The held records.
    Held,
}

/// A running replay.
#[derive(Debug)]
pub struct Replay {
    cursors: Vec<Cursor>,
    /// The held records, if they are part of the replay.
    future: Option<HeldReplay>,
    plan: Plan,
    streamed: u64,
    /// With [`Plan::singly`]: the position of a held record that a token has named.
    named: Option<Position>,
    read_bytes: usize,
    memory: memory::Share,
}

impl Replay {
    /// Begins a replay of these partitions, each with the requested offsets.
    pub fn begin(
        partitions: Vec<(Arc<Partition>, Option<Span>)>,
        plan: Plan,
    ) -> Result<Self, ReplayError> {
        let all = partitions
            .iter()
            .map(|(partition, _)| Arc::clone(partition));
        let all: Vec<_> = all.collect();
        // The offsets are read first, so that no record that fires in between is missed by both parts.
        let offsets: Vec<_> = all.iter().map(|p| p.offsets()).collect();
        let cursors = partitions
            .into_iter()
            .map(|(partition, span)| Cursor::begin(partition, span, &plan));
        let cursors = cursors.collect::<Result<Vec<_>, _>>()?;
        let future = plan.future.then(|| {
            // Nor may it be returned by both parts.
            let places = cursors.iter().zip(offsets).map(|(cursor, offsets)| {
                let end = offsets.visible_stable;
                let read_to = cursor.place().end;
                LogPosition {
                    fires: read_to.map_or(end, |read_to| read_to.max(end)),
                    moves: offsets.log_end,
                }
            });
            HeldReplay::begin(all, places.collect(), &plan.wanted)
        });
        Ok(Self::of(cursors, future, plan, 0))
    }

    /// Continues a replay at the position of a resume token. The token was created for the same `request`.
    pub fn resume(
        partitions: Vec<Arc<Partition>>,
        plan: Plan,
        token: &str,
        request: &[u8],
    ) -> Result<Self, ReplayError> {
        let Token {
            streamed,
            places,
            next,
            held,
        } = Token::open(token, request).ok_or(ReplayError::Token)?;
        if plan.future && held.len() != places.len() {
            return Err(ReplayError::Token);
        }
        // Partitions that were added later are not part of the replay.
        if places.len() > partitions.len() {
            return Err(ReplayError::Token);
        }
        // This also applies to their held records.
        let partitions = partitions.into_iter().take(places.len());
        let partitions: Vec<_> = partitions.collect();
        let future = plan
            .future
            .then(|| HeldReplay::at(partitions.clone(), held, &plan.wanted, next));
        let cursors = partitions.into_iter().zip(places);
        let cursors = cursors.map(|(partition, span)| Cursor::resume(partition, span));
        Ok(Self::of(cursors.collect(), future, plan, streamed))
    }

    fn of(
        mut cursors: Vec<Cursor>,
        mut future: Option<HeldReplay>,
        plan: Plan,
        streamed: u64,
    ) -> Self {
        if let Some(future) = future.as_mut().filter(|_| plan.singly) {
            // Each response reads its records anew.
            future.read_bytes = 2;
        }
        let read_bytes = if plan.form == Form::Batches {
            whole_batches::BATCHES_BYTES_MAX
        } else if plan.copies_records() {
            cursors.iter_mut().for_each(Cursor::keep_batches);
            copied_records::READ_BYTES
        } else {
            let each = READ_BUDGET_BYTES / cursors.len().max(1);
            each.clamp(READ_BYTES_MIN, READ_BYTES)
        };
        Self {
            cursors,
            future,
            plan,
            streamed,
            named: None,
            read_bytes,
            memory: memory::Share::default(),
        }
    }

    /// Makes the replay fail if its records do not fit into `memory`.
    #[must_use]
    pub fn within(self, memory: &common::MemoryBudget) -> Self {
        Self {
            memory: memory::Share::of(memory),
            ..self
        }
    }

    /// Counts a response, and the records that are read and not in a response yet.
    fn count_memory(&mut self, response: &mut Message) -> Result<(), ReplayError> {
        self.memory
            .set(self.cursors.iter().map(Cursor::bytes).sum())?;
        response.memory = self.memory.of_response(response.bytes.len())?;
        if response.memory.is_some() {
            // Otherwise the resume token would double the buffer.
            response
                .bytes
                .reserve_exact((1 + self.cursors.len()) * TOKEN_BYTES);
        }
        Ok(())
    }

    /// Returns the resume token for the position behind the last record that was returned.
    pub fn token(&self, request: &[u8]) -> String {
        let token = Token {
            streamed: self.streamed,
            places: self.cursors.iter().map(Cursor::place).collect(),
            next: self.future.as_ref().and_then(HeldReplay::place),
            held: self.future.iter().flat_map(HeldReplay::places).collect(),
        };
        token.seal(request)
    }

    /// Returns the approximate memory that a response takes.
    pub fn answer_room(&self) -> usize {
        if self.plan.form == Form::Batches {
            (1 + self.cursors.len()) * TOKEN_BYTES
        } else {
            // Protobuf adds some bytes to each record.
            RESPONSE_BYTES_MAX * 3 / 2
        }
    }

    /// Returns whether this node still leads all partitions. The log of a follower can lack committed records.
    pub fn leads_all(&self) -> bool {
        self.cursors.iter().all(Cursor::leads)
    }

    /// Returns how many records were sent, including those before the replay was resumed.
    pub fn streamed(&self) -> u64 {
        self.streamed
    }

    /// Returns the next records up to the timestamp `horizon`. Not for plans that copy batches (see [`copied_records`]).
    pub(crate) fn take(
        &mut self,
        horizon: Option<i64>,
        now: TimestampMs,
    ) -> Result<(Vec<Replayed>, Stop), ReplayError> {
        self.cursors.iter_mut().try_for_each(Cursor::refresh)?;
        // The timers of an earlier leader lack what the new one has cancelled or fired.
        if self.future.is_some() && !self.leads_all() {
            return Err(ReplayError::NotLeader);
        }
        if let Some(future) = &mut self.future {
            if horizon.is_some() {
                future.refresh_paced(now);
            } else {
                future.refresh();
            }
        }
        let mut taken = Vec::new();
        let (mut bytes, mut budget) = (0, READ_BUDGET_BYTES);
        let mut order = CursorOrder::new(self.cursors.len(), self.plan.merged);
        loop {
            if self.plan.limit.is_some_and(|limit| self.streamed >= limit) {
                return Ok((taken, Stop::Completed));
            }
            let next = match order.next(&mut budget, |at, budget| self.peek(at, budget))? {
                Some(at) => Next::Log(at),
                None => match self.stop_reason(budget, now) {
                    Stop::Completed => match self.stop_reason_of_held(&mut budget)? {
                        None => Next::Held,
                        Some(why) => return Ok((taken, why)),
                    },
                    why => return Ok((taken, why)),
                },
            };
            if self.plan.singly && matches!(next, Next::Held) {
                // The node that merges must know the position before each held record, or a resumed stream would repeat those of other nodes.
                let position = self.future.as_ref().and_then(HeldReplay::place);
                if std::mem::replace(&mut self.named, position) != position || !taken.is_empty() {
                    return Ok((taken, Stop::Positioned));
                }
            }
            let Some(first) = self.first(next) else {
                return Ok((taken, Stop::Busy));
            };
            let len = first.record.encoded_len();
            let timestamp = self.position_ms(next).unwrap_or(first.timestamp);
            if horizon.is_some_and(|horizon| timestamp > horizon) {
                return Ok((taken, Stop::NotBefore(timestamp)));
            }
            if bytes + len > RESPONSE_BYTES_MAX && !taken.is_empty() {
                return Ok((taken, Stop::Busy));
            }
            bytes += len;
            taken.extend(self.take_first(next));
            self.streamed += 1;
        }
    }

    fn first(&self, next: Next) -> Option<&Replayed> {
        match next {
            Next::Log(at) => self.cursors.get(at)?.first(),
            Next::Held => self.future.as_ref()?.first(),
        }
    }

    /// Returns the timestamp that decides on the position of a held record.
    fn position_ms(&self, next: Next) -> Option<i64> {
        match next {
            Next::Log(_) => None,
            Next::Held => self.future.as_ref()?.position_ms(),
        }
    }

    fn take_first(&mut self, next: Next) -> Option<Replayed> {
        match next {
            Next::Log(at) => self.cursors.get_mut(at)?.take(),
            Next::Held => self.future.as_mut()?.take(),
        }
    }

    /// Looks for the next held record. Returns the reason if there is none now.
    fn stop_reason_of_held(&mut self, budget: &mut usize) -> Result<Option<Stop>, ReplayError> {
        let Some(future) = &mut self.future else {
            return Ok(Some(Stop::Completed));
        };
        while future.first().is_none() {
            if *budget == 0 {
                // The held records were not searched to the end.
                return Ok(Some(Stop::Busy));
            }
            match future.read(&self.plan.wanted)? {
                Read::Bytes(read) => *budget = budget.saturating_sub(read),
                Read::Uncommitted => return Ok(Some(Stop::CaughtUp)),
                Read::End => return Ok(Some(Stop::Completed)),
            }
        }
        Ok(None)
    }

    /// Returns the timestamp of a cursor's next record. Reads until there is one, the partition has no more, or the budget is used up.
    fn peek(&mut self, at: usize, budget: &mut usize) -> Result<Option<i64>, ReplayError> {
        let Some(cursor) = self.cursors.get_mut(at) else {
            return Ok(None);
        };
        while cursor.first().is_none() && *budget > 0 {
            let read = cursor.read(self.read_bytes, &self.plan, &mut self.memory)?;
            if read == 0 {
                break;
            }
            // The budget also limits the small batches that one response decompresses, since they are counted only after it.
            *budget = budget.saturating_sub(read.max(cursor.bytes()));
        }
        Ok(cursor.first().map(|first| first.timestamp))
    }

    fn stop_reason(&self, budget: usize, now: TimestampMs) -> Stop {
        if budget == 0 {
            return Stop::Busy;
        }
        let end_came = self.plan.wanted.end_ms.is_some_and(|end| now.0 >= end);
        let is_over = !self.plan.waits || end_came || self.cursors.iter().all(Cursor::is_at_end);
        if is_over {
            Stop::Completed
        } else {
            Stop::CaughtUp
        }
    }
}
