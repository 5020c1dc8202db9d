//! The messages on a connection between two nodes.
//!
//! ```text
//! length u32 │ call u64 │ kind u8 │ payload
//! ```
//! The length counts what follows it. A response has the number of its call, and [`DONE`], [`FAILED`] or [`PARTIAL`] as its kind.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use serde::{Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::level::Level;

/// The number of a message that has no response.
pub(super) const WITHOUT_RESPONSE: u64 = 0;
/// The kind of a response whose payload is the result.
pub(super) const DONE: u8 = 0;
/// The kind of a response whose payload is an error message.
pub(super) const FAILED: u8 = 1;
/// The kind of a response that further ones to the same call follow.
pub(super) const PARTIAL: u8 = 2;

/// The largest message. A snapshot of the metadata is the largest payload.
const MESSAGE_BYTES_MAX: usize = 1 << 30;
/// The size of the buffer that small messages share.
pub(super) const BUFFER_BYTES: usize = 4 << 10;
/// A read has at least this much space, so that it gets a small message whole.
const READ_BYTES_MIN: usize = 1 << 10;
/// The buffer grows by at most this much at a time, so that an announced length alone takes no memory.
const READ_STEP: usize = 1 << 20;
/// Messages that wait together are written together, up to this size.
const WRITE_BYTES: usize = 256 << 10;
const HEAD_BYTES: usize = 9;

/// The kinds of calls between nodes. A number never gets another meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// The state of a seed: whether it belongs to a cluster, and whether it has data.
    Status = 10,
    /// To become a member of the cluster.
    Join = 11,
    /// Raft: to append entries to the metadata log.
    AppendEntries = 20,
    /// Raft: to vote.
    Vote = 21,
    /// Raft: whether the node would vote.
    PreVote = 22,
    /// Raft: to install a snapshot of the metadata.
    Snapshot = 23,
    /// Raft: to become the leader.
    TransferLeader = 24,
    /// A change of the metadata.
    Propose = 30,
    /// A request to the controller.
    Control = 31,
    /// A heartbeat.
    Heartbeat = 32,
    /// Asks for the node's report about itself.
    Report = 33,
    /// To finish the appends of partitions that another node is about to lead.
    Drain = 42,
    /// Records of a partition that the node leads.
    Fetch = 43,
    /// How far a replica has synced its log.
    Ack = 44,
    /// A page of the message ids of a partition that another node leads.
    MessageIds = 45,
    /// [`Self::Fetch`] that the leader can answer several times.
    PushedFetch = 46,
    /// A part of a transaction that another node decides or writes.
    Transaction = 50,
    /// A part of a replay job that another node runs.
    ReplayJob = 51,
    /// The state of a share group, which another node stores.
    ShareState = 52,
    /// The visible ends of partitions that another node leads.
    VisibleEnds = 53,
    /// The share groups that park records.
    ParkingGroups = 54,
    /// Dead letters for a partition that another node leads.
    DeadLetters = 55,
    /// A heartbeat or a poll for a client of `DeliveryService`.
    Subscription = 56,
    /// The schedules and the due records of partitions that another node leads.
    Schedules = 57,
    /// The latest due times, or the records that groups have left, in partitions that another node leads.
    GroupPartitions = 58,
    /// Dead letters, their states, or the ages of records, for share groups.
    ShareQuery = 59,
    /// A step of a backup round.
    Backup = 60,
}

impl Kind {
    /// Returns the level from which on all nodes know the call.
    pub(super) fn level(self) -> Level {
        match self {
            Self::Status
            | Self::Join
            | Self::AppendEntries
            | Self::Vote
            | Self::PreVote
            | Self::Snapshot
            | Self::TransferLeader
            | Self::Propose
            | Self::Control
            | Self::Heartbeat
            | Self::Report
            | Self::Fetch
            | Self::Ack
            | Self::Transaction
            | Self::ReplayJob
            | Self::ShareState
            | Self::VisibleEnds
            | Self::ParkingGroups
            | Self::DeadLetters
            | Self::Subscription
            | Self::ShareQuery
            | Self::Backup
            | Self::Schedules
            | Self::GroupPartitions
            | Self::MessageIds
            | Self::PushedFetch
            | Self::Drain => Level::FLOOR,
        }
    }

    pub(super) fn of(number: u8) -> Option<Self> {
        const ALL: [Kind; 27] = [
            Kind::Status,
            Kind::Join,
            Kind::AppendEntries,
            Kind::Vote,
            Kind::PreVote,
            Kind::Snapshot,
            Kind::TransferLeader,
            Kind::Propose,
            Kind::Control,
            Kind::Heartbeat,
            Kind::Report,
            Kind::Fetch,
            Kind::Ack,
            Kind::Drain,
            Kind::MessageIds,
            Kind::PushedFetch,
            Kind::Transaction,
            Kind::ReplayJob,
            Kind::ShareState,
            Kind::VisibleEnds,
            Kind::ParkingGroups,
            Kind::DeadLetters,
            Kind::Subscription,
            Kind::Schedules,
            Kind::GroupPartitions,
            Kind::ShareQuery,
            Kind::Backup,
        ];
        ALL.into_iter().find(|kind| *kind as u8 == number)
    }
}

/// The payload of a message. Its two parts are sent one after the other, and arrive as one.
#[derive(Clone, Debug, Default)]
pub struct Payload {
    /// A few bytes that were written for this message.
    pub head: Vec<u8>,
    /// Bytes that can be large, and are shared with their source.
    pub body: Bytes,
}

impl Payload {
    /// Returns the number of bytes.
    pub fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }

    /// Returns whether there are no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn parts(&self) -> [&[u8]; 2] {
        [&self.head, &self.body]
    }
}

impl From<Vec<u8>> for Payload {
    fn from(bytes: Vec<u8>) -> Self {
        Bytes::from(bytes).into()
    }
}

impl From<Bytes> for Payload {
    fn from(body: Bytes) -> Self {
        let head = Vec::new();
        Self { head, body }
    }
}

/// A message that was received.
#[derive(Clone, Debug)]
pub(super) struct Incoming {
    pub(super) call: u64,
    pub(super) kind: u8,
    pub(super) payload: Bytes,
}

/// A message to send.
#[derive(Clone, Debug)]
pub(super) struct Outgoing {
    pub(super) call: u64,
    pub(super) kind: u8,
    pub(super) payload: Payload,
}

/// Reads messages from a connection.
#[derive(Debug)]
pub(super) struct Reader<R> {
    from: R,
    buffer: BytesMut,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) fn new(from: R) -> Self {
        let buffer = BytesMut::new();
        Self { from, buffer }
    }

    /// Returns the connection, and the bytes that were received from it and not read yet.
    pub(super) fn into_parts(self) -> (R, Bytes) {
        (self.from, self.buffer.freeze())
    }

    /// Returns the next message; `None` if the other node has closed the connection.
    pub(super) async fn next(&mut self) -> io::Result<Option<Incoming>> {
        self.next_up_to(MESSAGE_BYTES_MAX).await
    }

    /// As [`Self::next`], with a limit for the size.
    pub(super) async fn next_up_to(&mut self, bytes_max: usize) -> io::Result<Option<Incoming>> {
        if !self.fill(4).await? {
            return Ok(None);
        }
        let length = usize::try_from(self.buffer.get_u32()).unwrap_or(usize::MAX);
        if !(HEAD_BYTES..=bytes_max).contains(&length) {
            let why = format!("a message of {length} bytes is not allowed here");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        if !self.fill(length).await? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut message = self.buffer.split_to(length).freeze();
        if length > BUFFER_BYTES {
            // An idle connection must not keep the memory of a large message.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        Ok(Some(Incoming {
            call: message.get_u64(),
            kind: message.get_u8(),
            payload: message,
        }))
    }

    /// Reads until the buffer has `length` bytes. Returns false if the connection ended before the first byte.
    async fn fill(&mut self, length: usize) -> io::Result<bool> {
        while self.buffer.len() < length {
            let missing = length - self.buffer.len();
            let free = self.buffer.capacity() - self.buffer.len();
            if free < missing.max(READ_BYTES_MIN) {
                self.buffer.reserve(missing.clamp(BUFFER_BYTES, READ_STEP));
            }
            if self.from.read_buf(&mut self.buffer).await? == 0 {
                let is_between = self.buffer.is_empty();
                return if is_between {
                    Ok(false)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
        }
        Ok(true)
    }
}

/// Adds a message to a buffer. Large payloads are written at once instead.
pub(super) async fn write(
    to: &mut (impl AsyncWrite + Unpin),
    buffer: &mut Vec<u8>,
    message: &Outgoing,
) -> io::Result<()> {
    let length = u32::try_from(HEAD_BYTES + message.payload.len())
        .map_err(|_| io::Error::other("the payload is too large"))?;
    buffer.extend_from_slice(&length.to_be_bytes());
    buffer.extend_from_slice(&message.call.to_be_bytes());
    buffer.push(message.kind);
    for part in message.payload.parts() {
        if buffer.len() + part.len() > WRITE_BYTES {
            flush(to, buffer).await?;
        }
        if part.len() > WRITE_BYTES {
            to.write_all(part).await?;
        } else {
            buffer.extend_from_slice(part);
        }
    }
    Ok(())
}

/// Writes the buffer.
pub(super) async fn flush(
    to: &mut (impl AsyncWrite + Unpin),
    buffer: &mut Vec<u8>,
) -> io::Result<()> {
    if !buffer.is_empty() {
        to.write_all(buffer).await?;
        buffer.clear();
    }
    // TLS keeps bytes back that the socket did not take at once.
    to.flush().await
}

/// Returns a value as a JSON payload.
pub fn json(value: &impl Serialize) -> Result<Payload, String> {
    let json = serde_json::to_vec(value).map_err(|error| error.to_string())?;
    Ok(json.into())
}

/// Returns a payload that has a JSON value, behind its length, and then `body`.
pub fn with_head(head: &impl Serialize, body: Bytes) -> Result<Payload, String> {
    let json = serde_json::to_vec(head).map_err(|error| error.to_string())?;
    let length = u32::try_from(json.len()).map_err(|error| error.to_string())?;
    let head = [&length.to_be_bytes()[..], &json].concat();
    Ok(Payload { head, body })
}

/// Splits a payload of [`with_head`].
pub fn split_head<T: DeserializeOwned>(mut payload: Bytes) -> Result<(T, Bytes), String> {
    let cut_off = || "the message is cut off".to_owned();
    let length = payload.try_get_u32().map_err(|_short| cut_off())?;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if payload.len() < length {
        return Err(cut_off());
    }
    let head = payload.split_to(length);
    let head = serde_json::from_slice(&head).map_err(|error| error.to_string())?;
    Ok((head, payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_of_mixed_sizes_stay_whole_and_a_large_one_leaves_no_large_buffer() {
        let sizes = [0, 100, 3_000, 3_000, BUFFER_BYTES, 1, 3 << 20, 100];
        let mut stream = Vec::new();
        let mut buffer = Vec::new();
        for (kind, size) in (0..).zip(sizes) {
            let payload = vec![kind; size].into();
            let message = Outgoing {
                call: 1,
                kind,
                payload,
            };
            write(&mut stream, &mut buffer, &message).await.unwrap();
        }
        flush(&mut stream, &mut buffer).await.unwrap();

        let mut reader = Reader::new(stream.as_slice());
        let mut received = Vec::new();
        while let Some(message) = reader.next().await.unwrap() {
            received.push(message);
        }
        let lengths: Vec<_> = received.iter().map(|m| m.payload.len()).collect();
        assert_eq!(lengths, sizes);
        for message in received {
            assert!(message.payload.iter().all(|byte| *byte == message.kind));
        }
        assert!(!reader.buffer.try_reclaim(2 * BUFFER_BYTES));
    }
}
