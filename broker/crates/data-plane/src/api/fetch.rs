//! Fetch (key 1): versions 4 to 18.
//!
//! - The response is sent when `min_bytes` are visible, when `max_wait_ms` is over, or at once if a log fails or a segment ends that is not
//!   the last, as in Kafka. Sessions (KIP-227) are in [`super::fetch_session`].
//! - The first batch is sent whole, however large it is (KIP-74). Later partitions get the rest of `max_bytes`.
//! - Hidden frames are skipped, so consumers see gaps in the offsets. Clients get the visible end as high watermark; requested offsets are
//!   compared with the log end offset.
//! - v12: if the client's last epoch ended earlier here, it gets the diverging epoch (KIP-595). v13 has topic ids instead of names
//!   (KIP-516). v16 names the leader if this node is not it (KIP-951).
//! - v11: a client that names its rack can be sent to a follower, see [`super::nearest_replica`].

use std::{sync::Arc, time::Duration};

use common::{
    blocking,
    units::{LeaderEpoch, Offset, PartitionKey},
};
use futures::{StreamExt, stream::FuturesUnordered};
use kafka_compat::{
    fetch_response::{FetchBody, FetchPartitionBody, FetchTopicBody, NodeEndpoint},
    protocol::messages::FetchRequest,
    response::{Response, first_error},
};
use metadata::{Image, Topic};
use partition::{Partition, Replica};
use security::acl::{Operation, Resource};
use storage::log::{Log, Offsets, ReadError, ReadResult, ReadUpTo};
use tokio::{
    sync::watch::Receiver,
    time::{Instant, timeout_at},
};

use super::{
    error_code::{self, Kafka},
    fetch_session::{FetchPlan, FetchedPartition},
    fetch_verification::VerifiedBytes,
    lookup::{self, NO_EPOCH},
    nearest_replica,
};
use crate::{Broker, auth::Caller};

const READ_COMMITTED: i8 = 1;
/// The first version whose clients know `KAFKA_STORAGE_ERROR`.
const STORAGE_ERRORS: i16 = 6;
const TOPIC_IDS: i16 = 13;
const LEADER_HINTS: i16 = 16;
/// Verifying more bytes would keep the other tasks of the thread waiting.
const INLINE_VERIFY_BYTES: usize = 256 << 10;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: FetchRequest,
) -> FetchBody {
    let context = match broker
        .fetch_sessions
        .begin(version, &request, Instant::now())
    {
        Ok(context) => context,
        Err(code) => return FetchBody::error(code.code()),
    };
    // Only replicas send their id. Those of this cluster use the listener for nodes instead.
    let from_replica = request.replica_id.0 >= 0 || request.replica_state.replica_id.0 >= 0;
    let quota = caller
        .throttle()
        .and_then(|throttle| throttle.fetch_bytes_max())
        .unwrap_or(usize::MAX);
    let ask = Ask {
        version,
        max_bytes: usize::try_from(request.max_bytes).unwrap_or(0).min(quota),
        from_replica,
        is_refused: from_replica
            && caller
                .check(Operation::ClusterAction, Resource::CLUSTER)
                .is_err(),
        caller: caller.detached(),
        rack: Some(request.rack_id.to_string()).filter(|rack| !rack.is_empty()),
        upto: if request.isolation_level == READ_COMMITTED {
            ReadUpTo::Stable
        } else {
            ReadUpTo::Visible
        },
    };
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let min_bytes = usize::try_from(request.min_bytes).unwrap_or(0).min(quota);
    // The request's frame would stay in memory while the fetch waits.
    drop((request, caller));
    let deadline = Instant::now() + wait;
    // A fetch can wait for weeks, and must not return records after the end of its login.
    let deadline = ask
        .caller
        .expires()
        .map_or(deadline, |end| end.min(deadline));
    loop {
        let mut round = Round::read(&broker, &ask, &context);
        let enough = round.bytes >= min_bytes || round.has_more;
        let ends = enough || round.failed || round.waits.is_empty();
        if ends || Instant::now() >= deadline {
            return round.answer(&broker, &ask, &context);
        }
        // A waiting fetch must not keep deleted partitions and their files open.
        round.sent.clear();
        round.answers.clear();
        // The fetch wakes up only for records that it can return, not for held records.
        let mut news: FuturesUnordered<_> = round
            .waits
            .iter_mut()
            .map(|(offsets, seen)| offsets.wait_for(|now| now.end(ask.upto) > *seen))
            .collect();
        if timeout_at(deadline, news.next()).await.is_err() {
            return Round::read(&broker, &ask, &context).answer(&broker, &ask, &context);
        }
    }
}

/// The part of a request that holds for all partitions.
struct Ask {
    version: i16,
    max_bytes: usize,
    from_replica: bool,
    /// Whether the client calls itself a replica, and may not.
    is_refused: bool,
    caller: Caller,
    /// The client's `client.rack`.
    rack: Option<String>,
    upto: ReadUpTo,
}

/// The replica of this node from which a client reads.
enum Source {
    Leader(Arc<Partition>),
    Follower(Arc<Replica>),
}

impl Source {
    fn log(&self) -> &Log {
        match self {
            Self::Leader(partition) => partition.log(),
            Self::Follower(replica) => &replica.log,
        }
    }
}

/// One pass over the requested partitions.
struct Round {
    answers: Vec<(FetchedPartition, FetchPartitionBody)>,
    /// Partitions that do not exist. They are listed last, and do not end the wait.
    unknown: Vec<(FetchedPartition, FetchPartitionBody)>,
    bytes: usize,
    failed: bool,
    /// Whether a partition has more records in a later segment.
    has_more: bool,
    /// The partitions that were read, each with its visible end before the read.
    waits: Vec<(Receiver<Offsets>, Offset)>,
    /// The partitions with records in the response, each with the bytes of its records.
    sent: Vec<(Source, usize)>,
}

impl Round {
    fn read(broker: &Broker, ask: &Ask, context: &FetchPlan) -> Self {
        let image = broker.metadata.image();
        let mut left = ask.max_bytes.min(broker.config.get().fetch_max_bytes);
        let mut round = Self {
            answers: Vec::with_capacity(context.partitions.len()),
            unknown: Vec::new(),
            bytes: 0,
            failed: false,
            has_more: false,
            waits: Vec::with_capacity(context.partitions.len()),
            sent: Vec::new(),
        };
        for asked in &context.partitions {
            let (name, by_id) = match &asked.known_as {
                Some(name) => (name, false),
                None => (&asked.topic, ask.version >= TOPIC_IDS),
            };
            let topic = if ask.is_refused {
                Err(Kafka::TopicAuthorizationFailed)
            } else {
                lookup::topic(
                    &image,
                    (&ask.caller, Operation::Read),
                    name,
                    asked.topic_id,
                    by_id,
                )
            };
            let topic = match topic.and_then(|t| lookup::is_there(t, asked.index).map(|()| t)) {
                Ok(topic) => topic,
                Err(code) => {
                    let body = FetchPartitionBody::unknown(asked.index, code.code());
                    round.unknown.push((asked.clone(), body));
                    continue;
                }
            };
            let body = match round.partition((broker, &image), ask, topic, asked, left) {
                Ok(body) => body,
                Err(code) => failed(topic, asked, code, ask.version),
            };
            round.failed |= body.needs_action();
            let bytes = body.records_len();
            round.bytes += bytes;
            left = left.saturating_sub(bytes);
            round.answers.push((asked.clone(), body));
        }
        round
    }

    fn partition(
        &mut self,
        (broker, image): (&Broker, &Image),
        ask: &Ask,
        topic: &Topic,
        asked: &FetchedPartition,
        left: usize,
    ) -> Result<FetchPartitionBody, Kafka> {
        if ask.from_replica {
            return Err(Kafka::NotLeaderOrFollower);
        }
        // The topic was deleted and created again under the name that the session knows.
        if ask.version >= TOPIC_IDS && topic.id != asked.topic_id {
            return Err(Kafka::InconsistentTopicId);
        }
        // Unlike in other APIs, every negative epoch means that there is none.
        let epoch = asked.leader_epoch.max(NO_EPOCH);
        let key = PartitionKey {
            topic: topic.id,
            index: asked.index,
        };
        // Only the leader can tell where a client's log diverges.
        let rack = ask.rack.as_deref().filter(|_| asked.last_epoch < 0);
        let source = match lookup::partition(broker, topic, asked.index, epoch) {
            Err(code @ Kafka::NotLeaderOrFollower) => {
                let replica = rack.and_then(|_| nearest_replica::follower(broker, image, key));
                Source::Follower(replica.ok_or(code)?)
            }
            led => Source::Leader(led?),
        };
        // The subscription comes before the read, so that the wait after it notices records that are committed meanwhile.
        let offsets = source.log().watch();
        let before = *offsets.borrow();
        let seen = before.end(ask.upto);
        let mut body = FetchPartitionBody {
            index: asked.index,
            ..FetchPartitionBody::default()
        };
        let state = rack.and_then(|_| image.partition((key.topic, key.index)));
        if let Source::Leader(partition) = &source {
            body.diverging_epoch =
                diverging(partition, asked)?.map(|(epoch, end)| (epoch.0, end.0));
            // Each replica in sync has the log up to the high watermark.
            let start = before.log_start.max(partition.followers_start());
            let is_copied = (start.0..=before.high_watermark.0).contains(&asked.offset);
            let rack = rack.filter(|_| is_copied && has_rack_selector(broker));
            body.preferred_replica = state.zip(rack).and_then(|(state, rack)| {
                nearest_replica::preferred(image, state, rack, ask.caller.listener())
                    .map(|node| node.0)
            });
        } else if let Some(state) = state {
            body.preferred_replica =
                nearest_replica::back_to_leader(image, state, broker.node_id).map(|node| node.0);
        }
        if !body.needs_action() {
            let wanted = (left, ask.upto, self.bytes == 0);
            let state = image.partition((key.topic, key.index));
            let verified = state
                .is_some_and(|state| state.has_other_copy(broker.node_id))
                .then_some(&broker.verified_bytes);
            let read = read_records(source.log(), topic, asked, wanted, seen, verified)?;
            if ask.upto == ReadUpTo::Stable {
                body.aborted = Some(aborted(source.log(), Offset(asked.offset), &read));
            }
            self.has_more |= read.has_more;
            body.chunks = read.chunks;
        }
        // The offsets are read after the records, so that no record lies behind the end in the response.
        let after = source.log().offsets();
        body.high_watermark = after.visible_end.0;
        body.last_stable_offset = after.visible_stable.0;
        body.log_start_offset = after.log_start.0;
        self.waits.push((offsets, seen));
        if body.records_len() > 0 {
            self.sent.push((source, body.records_len()));
        }
        Ok(body)
    }

    fn answer(self, broker: &Broker, ask: &Ask, context: &FetchPlan) -> FetchBody {
        if ask
            .caller
            .throttle()
            .is_some_and(|throttle| !throttle.fetch(self.bytes))
        {
            // The session must not note offsets that the client does not get.
            return FetchBody {
                session_id: context.session_id(),
                ..FetchBody::default()
            };
        }
        for (source, bytes) in &self.sent {
            match source {
                Source::Leader(partition) => partition.metrics.fetched(*bytes),
                Source::Follower(replica) => {
                    broker.metrics.fetched_from_follower(&replica.topic, *bytes);
                }
            }
        }
        let mut answers = self.answers;
        answers.extend(self.unknown);
        let image = broker.metadata.image();
        let slots = broker.config.get().fetch_session_slots;
        let now = Instant::now();
        let session_id = broker
            .fetch_sessions
            .finish(context, &image, &mut answers, slots, now);
        let hinted = answers
            .iter()
            .any(|(_, body)| body.current_leader.is_some());
        let mut body = FetchBody {
            session_id,
            nodes: if hinted && !ask.from_replica {
                nodes(&image, ask.caller.listener())
            } else {
                Vec::new()
            },
            ..FetchBody::default()
        };
        for (asked, answer) in answers {
            match body.topics.last_mut() {
                Some(t) if t.topic_id == asked.topic_id && t.name == asked.topic => {
                    t.partitions.push(answer);
                }
                _ => body.topics.push(FetchTopicBody {
                    name: asked.topic,
                    topic_id: asked.topic_id,
                    partitions: vec![answer],
                }),
            }
        }
        body
    }
}

/// Returns an error for a partition, with the leader if the client asked the wrong broker (KIP-951).
fn failed(
    topic: &Topic,
    asked: &FetchedPartition,
    code: Kafka,
    version: i16,
) -> FetchPartitionBody {
    let code = match code {
        // Older clients do not retry after KAFKA_STORAGE_ERROR, so they get the same error as from Kafka.
        Kafka::KafkaStorageError if version < STORAGE_ERRORS => Kafka::NotLeaderOrFollower,
        code => code,
    };
    let mut body = FetchPartitionBody::error(asked.index, code.code());
    let hint = matches!(code, Kafka::NotLeaderOrFollower | Kafka::FencedLeaderEpoch);
    if hint && version >= LEADER_HINTS {
        let index = usize::try_from(asked.index).ok();
        let known = index.and_then(|i| topic.partitions.get(i));
        // A hint with the leader -1 makes librdkafka 2.16 read memory that it has not set: it crashes, or never reads a partition again.
        body.current_leader = known.and_then(|p| Some((p.leader?.0, p.leader_epoch)));
    }
    body
}

/// Returns the addresses of all nodes on a listener.
pub(super) fn nodes(image: &Image, listener: &str) -> Vec<NodeEndpoint> {
    let nodes = image.brokers.iter().filter_map(|(id, broker)| {
        let (host, port) = broker.address(listener)?;
        Some(NodeEndpoint {
            id: id.0,
            host: host.into(),
            port: port.into(),
            rack: broker.rack.clone(),
        })
    });
    nodes.collect()
}

fn has_rack_selector(broker: &Broker) -> bool {
    let config = broker.config.get();
    config
        .cluster
        .as_ref()
        .is_some_and(|cluster| cluster.has_rack_selector)
}

/// Reads a log from the requested offset on. `seen` is the end of what the client may read. All bytes that were not just written are verified.
/// With `verified`, some others are too, and another replica takes over from a damaged one, so the client gets an error after which it tries again.
fn read_records(
    log: &Log,
    topic: &Topic,
    asked: &FetchedPartition,
    (left, upto, is_first): (usize, ReadUpTo, bool),
    seen: Offset,
    verified: Option<&VerifiedBytes>,
) -> Result<ReadResult, Kafka> {
    let max_bytes = left.min(usize::try_from(asked.max_bytes).unwrap_or(0));
    let from = Offset(asked.offset);
    let read = || log.read(from, max_bytes, upto, is_first);
    // Finding the first batch reads headers. If they are not in the page cache, the read must not block the runtime's thread.
    let read = if from >= seen || log.is_cached(from, 1) {
        read()
    } else {
        blocking::run_in_place(read)
    };
    let mut read = read.map_err(|error| {
        if !matches!(error, ReadError::OutOfRange { .. }) {
            tracing::error!(topic = topic.name, partition = asked.index,
                            offset = asked.offset, %error, "a fetch failed");
        }
        match error {
            ReadError::Corrupt { .. } if verified.is_some() => Kafka::KafkaStorageError,
            _ => error_code::of_read(&error),
        }
    })?;
    if read.bytes == 0 {
        return Ok(read);
    }
    let is_cached = log.is_cached(from, read.bytes);
    if !read.is_just_written(Instant::now().into_std())
        || verified.is_some_and(|verified| verified.take(read.bytes))
    {
        let is_valid = if read.bytes <= INLINE_VERIFY_BYTES && is_cached {
            log.verify(&read)
        } else {
            blocking::run_in_place(|| log.verify(&read))
        };
        if !is_valid {
            return Err(Kafka::KafkaStorageError);
        }
    } else if is_cached {
        read.end_before_wrong_offset();
    } else {
        blocking::run_in_place(|| read.end_before_wrong_offset());
    }
    Ok(read)
}

/// Returns the producers and first offsets of the aborted transactions in the result of a read.
fn aborted(log: &Log, from: Offset, read: &ReadResult) -> Vec<(i64, i64)> {
    if read.bytes == 0 {
        return Vec::new();
    }
    let aborted = log.aborted_transactions(from, read.end).into_iter();
    aborted.map(|a| (a.producer_id, a.first_offset.0)).collect()
}

/// Returns the epoch and offset where the client's log diverges from this one (KIP-595), if the last epoch that the client knows ended
/// earlier here.
fn diverging(
    partition: &Partition,
    asked: &FetchedPartition,
) -> Result<Option<(LeaderEpoch, Offset)>, Kafka> {
    if asked.last_epoch < 0 {
        return Ok(None);
    }
    let asked_epoch = LeaderEpoch(asked.last_epoch);
    let (epoch, end) = partition.log().end_offset_for_epoch(asked_epoch);
    if end.0 < 0 || asked_epoch > partition.leader_epoch() {
        return Err(Kafka::OffsetOutOfRange);
    }
    Ok((epoch < asked_epoch || end.0 < asked.offset).then_some((epoch, end)))
}

/// Returns the response with its first error.
pub(super) fn to_response(body: FetchBody) -> Response {
    let partitions = body.topics.iter().flat_map(|t| &t.partitions);
    let first =
        first_error(std::iter::once(body.error_code).chain(partitions.map(|p| p.error_code)));
    Response::new(body, first)
}
