//! The part of a replay that one leader streams.

use std::collections::VecDeque;

use common::units::{NodeId, Offset, TopicId};
use jobs::replay::Token;
use prost::Message;
use proto::admin::v1 as pb;
use tonic::{Request, Status, codec::Streaming, metadata::MetadataValue};

use super::Cluster;
use crate::{conversions, encoded::STREAM_REPLAY, replay};

/// The stream of a leader.
pub(super) struct Part {
    /// The partitions of this leader, as indexes into those of the whole replay.
    which: Vec<usize>,
    /// The numbers of these partitions, sorted.
    partitions: Vec<i32>,
    sealed: Vec<u8>,
    stream: Streaming<pb::StreamReplayResponse>,
    is_merged: bool,
    /// The records of the last message that are not sent yet.
    unsent: VecDeque<Unsent>,
    /// The positions before and behind the last message.
    before: Token,
    after: Token,
    streamed: i64,
    is_complete: bool,
    /// Whether the leader has no more records at the moment.
    pub(super) is_quiet: bool,
}

/// The place of a record in the order of the whole replay. Held records follow those of the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RecordOrder {
    /// A record of a log. The first number is the partition, or its timestamp if all partitions are merged.
    Log(i64, i64),
    /// A held record: its delivery time, partition and schedule id when the replay came to it, and the time for a replay with a speed.
    Held(i64, i32, i64, i64),
}

impl RecordOrder {
    pub(super) fn is_held(self) -> bool {
        matches!(self, Self::Held(..))
    }

    /// Returns the timestamp that decides when the record is sent, if the replay has a speed.
    pub(super) fn timestamp(self) -> i64 {
        match self {
            Self::Log(timestamp, _) | Self::Held(.., timestamp) => timestamp,
        }
    }
}

struct Unsent {
    place: RecordOrder,
    partition: i32,
    /// The offset at which the replay continues if this is not sent.
    start: i64,
    records: i64,
    content: Content,
}

enum Content {
    Record(pb::ReplayRecord),
    Batches(pb::ReplayBatches),
}

impl Part {
    /// Lets a leader begin at a position; without one, at the start of the range. `all` has the partitions of the whole replay, and `own` those of the leader.
    pub(super) async fn open(
        cluster: &Cluster,
        leader: NodeId,
        request: &pb::StreamReplayRequest,
        topic: TopicId,
        (all, own): (&[i32], Vec<i32>),
        position: Option<&Token>,
    ) -> Result<Self, Status> {
        let mut request = request.clone();
        let is_merged =
            request.speed > 0.0 || request.order == i32::from(pb::ReplayOrder::MergedByTime);
        if is_merged {
            request.order = pb::ReplayOrder::MergedByTime.into();
        }
        // The node that merges applies these.
        (request.speed, request.limit) = (0.0, 0);
        if let Some(range) = &mut request.range {
            let is_elsewhere = |index: i32| all.contains(&index) && !own.contains(&index);
            range.offsets.retain(|range| !is_elsewhere(range.partition));
        }
        request.partitions.clone_from(&own);
        let which = (0..).zip(all).filter(|(_, index)| own.contains(index));
        let which: Vec<usize> = which.map(|(which, _)| which).collect();
        let sealed = replay::sealed(&request, topic);
        if let Some(position) = position {
            request.resume_token = position.part(&which).seal(&sealed);
        }
        let mut request = Request::new(request);
        let metadata = request.metadata_mut();
        metadata.insert(replay::PART, MetadataValue::from_static("true"));
        let mut this = Self {
            which,
            partitions: own,
            sealed,
            stream: cluster.open(leader, STREAM_REPLAY, request).await?,
            is_merged,
            unsent: VecDeque::new(),
            before: Token::default(),
            after: Token::default(),
            streamed: 0,
            is_complete: false,
            is_quiet: false,
        };
        // The first message has no records, only the position at which the leader begins.
        this.receive().await?;
        Ok(this)
    }

    /// Returns whether the next record is not known.
    pub(super) fn is_missing(&self) -> bool {
        self.unsent.is_empty() && !self.is_complete
    }

    /// Returns whether records of other parts must wait until the next record is known. Without an order by time, a stream that waits
    /// for new records sends those that are there: otherwise a busy partition would keep back all later ones.
    pub(super) fn is_awaited(&self, waits: bool) -> bool {
        self.is_missing() && !self.is_quiet && (self.is_merged || !waits)
    }

    /// Returns whether all records are sent.
    pub(super) fn is_over(&self) -> bool {
        self.unsent.is_empty() && self.is_complete
    }

    /// Returns the place of the next record.
    pub(super) fn place(&self) -> Option<RecordOrder> {
        self.unsent.front().map(|unsent| unsent.place)
    }

    /// Receives the next message. It has no records if no record matched for a while.
    pub(super) async fn receive(&mut self) -> Result<(), Status> {
        let message = self.stream.message().await?;
        let message = message.ok_or_else(|| Status::internal("the replay ended early"))?;
        let token = Token::open(&message.resume_token, &self.sealed);
        let token = token.ok_or_else(|| Status::internal("the position of a part is damaged"))?;
        self.before = std::mem::replace(&mut self.after, token);
        let held = |partition: i32, offset: i64, is_held: bool| {
            self.before.held_at(
                self.partitions.binary_search(&partition).ok()?,
                Offset(offset),
                is_held,
            )
        };
        let place = |partition: i32, offset: i64, timestamp: i64, is_held: bool| match held(
            partition, offset, is_held,
        ) {
            // A record that was rescheduled keeps its place.
            Some(at) if (at.partition, at.id.0) == (partition, offset) => {
                RecordOrder::Held(at.due.0, partition, offset, at.due.0)
            }
            // A record that was delivered meanwhile comes at the position of its token. Otherwise a resumed stream would repeat those that overtook it.
            Some(at) => RecordOrder::Held(at.due.0, at.partition, at.id.0, timestamp),
            None if self.is_merged => RecordOrder::Log(timestamp, partition.into()),
            None => RecordOrder::Log(partition.into(), 0),
        };
        let records = message.records.into_iter().map(|record| Unsent {
            place: place(
                record.partition,
                record.offset,
                record.time.as_ref().map_or(0, conversions::ms_of),
                record.pending,
            ),
            partition: record.partition,
            start: record.offset,
            records: 1,
            content: Content::Record(record),
        });
        self.unsent.extend(records);
        let batches = message.batches.into_iter().map(|batches| Unsent {
            place: place(batches.partition, batches.start_offset, 0, false),
            partition: batches.partition,
            start: batches.start_offset,
            records: 0,
            content: Content::Batches(batches),
        });
        self.unsent.extend(batches);
        if let Some(last) = self.unsent.back_mut()
            && matches!(last.content, Content::Batches(_))
        {
            last.records = message.streamed - self.streamed;
        }
        self.streamed = message.streamed;
        self.is_complete = message.completed;
        self.is_quiet = false;
        Ok(())
    }

    /// Returns the size of the next record.
    pub(super) fn first_len(&self) -> usize {
        match self.unsent.front().map(|unsent| &unsent.content) {
            Some(Content::Record(record)) => record.encoded_len(),
            Some(Content::Batches(batches)) => batches.encoded_len(),
            None => 0,
        }
    }

    /// Moves the next record into a response. Returns how many records it stands for.
    pub(super) fn take_into(&mut self, response: &mut pb::StreamReplayResponse) -> u64 {
        let Some(first) = self.unsent.pop_front() else {
            return 0;
        };
        match first.content {
            Content::Record(record) => response.records.push(record),
            Content::Batches(batches) => response.batches.push(batches),
        }
        u64::try_from(first.records).unwrap_or(0)
    }

    /// Returns the partitions, as indexes into those of the whole replay, and the position before the next record.
    pub(super) fn position(&self) -> (&[usize], Token) {
        if self.place().is_some_and(RecordOrder::is_held) {
            // Such a message has a single record.
            return (&self.which, self.before.clone());
        }
        let mut position = self.after.clone();
        for unsent in self.unsent.iter().rev() {
            if let Ok(which) = self.partitions.binary_search(&unsent.partition) {
                position.restart(which, Offset(unsent.start));
            }
        }
        (&self.which, position)
    }
}
