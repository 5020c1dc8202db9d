//! Fetch sessions (KIP-227): a consumer names all its partitions once, and then only changes. Responses leave out partitions without news.
//!
//! `max.incremental.fetch.session.cache.slots` limits the sessions. If the cache is full, a new session replaces one that was not used for
//! two minutes, or else the smallest one that is older than that and not larger than the new one. If there is none, the response has
//! session id 0, and the client continues without a session. Unlike Kafka, the node also limits the bytes of all sessions. Source: Apache Kafka, `FetchSession`.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use common::{MemoryBudget, Reservation, units::TopicId};
use kafka_compat::{
    fetch_response::FetchPartitionBody,
    protocol::{
        messages::{FetchRequest, TopicName},
        protocol::StrBytes,
    },
};
use metadata::Image;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{error_code::Kafka, lookup};

/// A session that was not used for this long can be replaced by any other, one that is older than this by a larger one.
const EVICT_AFTER: Duration = Duration::from_mins(2);
/// The memory of a partition in a session, without the name of its topic.
const PARTITION_BYTES: usize = 512;
const NO_SESSION: i32 = 0;
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;
const TOPIC_IDS: i16 = 13;

/// A partition of a fetch request.
#[derive(Clone, Debug)]
pub(super) struct FetchedPartition {
    pub(super) topic: TopicName,
    pub(super) topic_id: TopicId,
    pub(super) index: i32,
    pub(super) leader_epoch: i32,
    pub(super) offset: i64,
    pub(super) last_epoch: i32,
    pub(super) max_bytes: i32,
    /// The topic's name, after a session has found the topic by its id. From then on the topic is looked up by name.
    pub(super) known_as: Option<TopicName>,
}

/// Identifies a partition in a session: by topic id from v13 on, else by topic name.
type Key = (TopicId, TopicName, i32);

/// The state of a partition in a session.
#[derive(Debug)]
struct Cached {
    asked: FetchedPartition,
    /// The partition's position in the order of the session. A partition that returned records moves to the end.
    turn: u64,
    /// The high watermark of the last response; -1 makes the next response include the partition.
    high_watermark: i64,
    log_start: i64,
}

#[derive(Debug)]
struct Session {
    epoch: i32,
    by_id: bool,
    created: Instant,
    used: Instant,
    partitions: HashMap<Key, Cached>,
    order: BTreeMap<u64, Key>,
    next_turn: u64,
    bytes: usize,
}

/// How a fetch uses sessions.
#[derive(Debug, PartialEq, Eq)]
enum Kind {
    Sessionless,
    /// A full fetch, which may begin a session.
    Full {
        by_id: bool,
    },
    Incremental {
        session: i32,
    },
}

/// A fetch with its partitions, in their order.
#[derive(Debug)]
pub(super) struct FetchPlan {
    kind: Kind,
    pub(super) partitions: Vec<FetchedPartition>,
    _memory: Option<Reservation>,
}

impl FetchPlan {
    /// Returns the session that the client continues, or 0.
    pub(super) fn session_id(&self) -> i32 {
        match self.kind {
            Kind::Incremental { session } => session,
            Kind::Sessionless | Kind::Full { .. } => NO_SESSION,
        }
    }
}

/// The fetch sessions of this node.
#[derive(Debug)]
pub struct FetchSessions {
    all: Mutex<HashMap<i32, Session>>,
    bytes_max: usize,
    /// Limits the copies that running fetches have of their sessions. Small requests can make many of them.
    copies: MemoryBudget,
}

impl FetchSessions {
    /// Returns an empty cache whose sessions take `bytes_max` at most.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            all: Mutex::default(),
            bytes_max,
            copies: MemoryBudget::new(bytes_max),
        }
    }

    /// Applies a request to its session. Returns the partitions to read.
    pub(super) fn begin(
        &self,
        version: i16,
        request: &FetchRequest,
        now: Instant,
    ) -> Result<FetchPlan, Kafka> {
        let by_id = version >= TOPIC_IDS;
        let (id, epoch) = (request.session_id, request.session_epoch);
        let asked = asked(request);
        if epoch == INITIAL_EPOCH || epoch == FINAL_EPOCH || version < 7 {
            if id != NO_SESSION {
                self.all.lock().remove(&id);
            }
            let kind = if epoch == FINAL_EPOCH || version < 7 {
                Kind::Sessionless
            } else {
                Kind::Full { by_id }
            };
            return Ok(FetchPlan {
                kind,
                partitions: asked,
                _memory: None,
            });
        }
        let mut sessions = self.all.lock();
        let session = sessions.get_mut(&id).ok_or(Kafka::FetchSessionIdNotFound)?;
        if session.epoch != epoch {
            return Err(Kafka::InvalidFetchSessionEpoch);
        }
        if session.by_id != by_id {
            return Err(Kafka::FetchSessionTopicIdError);
        }
        session.used = now;
        let bytes_before = session.bytes;
        session.update(asked.clone(), request);
        if session.bytes > bytes_before && !fits(&mut sessions, 0, self.bytes_max, now) {
            sessions.remove(&id);
        }
        let session = sessions.get_mut(&id).ok_or(Kafka::FetchSessionIdNotFound)?;
        if session.partitions.is_empty() {
            sessions.remove(&id);
            return Ok(FetchPlan {
                kind: Kind::Sessionless,
                partitions: asked,
                _memory: None,
            });
        }
        let Some(memory) = self.copies.try_reserve(session.bytes) else {
            sessions.remove(&id);
            return Err(Kafka::FetchSessionIdNotFound);
        };
        session.epoch = epoch.checked_add(1).unwrap_or(1);
        let all = session.order.values();
        let partitions = all.filter_map(|key| session.partitions.get(key));
        Ok(FetchPlan {
            kind: Kind::Incremental { session: id },
            partitions: partitions.map(|cached| cached.asked.clone()).collect(),
            _memory: Some(memory),
        })
    }

    /// Prepares a response: removes partitions without news, and sets the session id.
    pub(super) fn finish(
        &self,
        context: &FetchPlan,
        image: &Image,
        answers: &mut Vec<(FetchedPartition, FetchPartitionBody)>,
        slots: usize,
        now: Instant,
    ) -> i32 {
        match context.kind {
            Kind::Sessionless => NO_SESSION,
            Kind::Full { by_id } => {
                let mut sessions = self.all.lock();
                let bytes = answers.iter().map(|(asked, _)| asked.bytes()).sum();
                if !fits(&mut sessions, bytes, self.bytes_max, now)
                    || !has_space(&mut sessions, answers.len(), slots, now)
                {
                    return NO_SESSION;
                }
                let mut session = Session::new(by_id, now);
                for (asked, body) in &*answers {
                    session.add(asked.clone());
                    session.update_partition(asked, body, image);
                }
                let id = new_id(&sessions);
                sessions.insert(id, session);
                id
            }
            Kind::Incremental { session: id } => {
                if let Some(session) = self.all.lock().get_mut(&id) {
                    answers.retain(|(asked, body)| session.update_partition(asked, body, image));
                }
                id
            }
        }
    }

    /// Returns the number of sessions.
    pub fn len(&self) -> usize {
        self.all.lock().len()
    }

    /// Returns whether there are no sessions.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Returns the partitions of a request. If one is named twice, the last entry counts.
fn asked(request: &FetchRequest) -> Vec<FetchedPartition> {
    let count = request.topics.iter().map(|t| t.partitions.len()).sum();
    let mut asked = Vec::with_capacity(count);
    for topic in &request.topics {
        // A copy: the name in the request would keep the request's frame in memory while the fetch waits or the session exists.
        let name = TopicName(StrBytes::from_string(topic.topic.0.to_string()));
        for p in &topic.partitions {
            asked.push(FetchedPartition {
                topic: name.clone(),
                topic_id: topic.topic_id,
                index: p.partition,
                leader_epoch: p.current_leader_epoch,
                offset: p.fetch_offset,
                last_epoch: p.last_fetched_epoch,
                max_bytes: p.partition_max_bytes,
                known_as: None,
            });
        }
    }
    if asked.len() > 1 {
        let mut seen = HashSet::with_capacity(asked.len());
        let mut kept: Vec<FetchedPartition> = asked
            .iter()
            .rev()
            .filter(|a| seen.insert((a.topic_id, &a.topic, a.index)))
            .cloned()
            .collect();
        if kept.len() < asked.len() {
            kept.reverse();
            return kept;
        }
    }
    asked
}

impl FetchedPartition {
    fn bytes(&self) -> usize {
        PARTITION_BYTES + self.topic.len()
    }

    fn key(&self) -> Key {
        (self.topic_id, self.topic.clone(), self.index)
    }
}

impl Session {
    fn new(by_id: bool, now: Instant) -> Self {
        Self {
            epoch: 1,
            by_id,
            created: now,
            used: now,
            partitions: HashMap::new(),
            order: BTreeMap::new(),
            next_turn: 0,
            bytes: 0,
        }
    }

    fn update(&mut self, asked: Vec<FetchedPartition>, request: &FetchRequest) {
        for asked in asked {
            match self.partitions.get_mut(&asked.key()) {
                Some(cached) => {
                    let known_as = cached.asked.known_as.take();
                    cached.asked = FetchedPartition { known_as, ..asked };
                }
                None => self.add(asked),
            }
        }
        let count = self.partitions.len();
        for topic in &request.forgotten_topics_data {
            for index in &topic.partitions {
                let key = (topic.topic_id, topic.topic.clone(), *index);
                if let Some(cached) = self.partitions.remove(&key) {
                    self.order.remove(&cached.turn);
                    self.bytes -= cached.asked.bytes();
                }
            }
        }
        if self.partitions.len() < count {
            self.partitions.shrink_to_fit();
        }
    }

    fn add(&mut self, asked: FetchedPartition) {
        let (key, turn) = (asked.key(), self.next_turn);
        self.next_turn += 1;
        self.bytes += asked.bytes();
        self.order.insert(turn, key.clone());
        let cached = Cached {
            asked,
            turn,
            high_watermark: -1,
            log_start: -1,
        };
        self.partitions.insert(key, cached);
    }

    /// Updates the state of a partition. Returns whether the response has news of it. A partition with records moves to the end of the
    /// order, so that the next response begins with others.
    fn update_partition(
        &mut self,
        asked: &FetchedPartition,
        body: &FetchPartitionBody,
        image: &Image,
    ) -> bool {
        let Some(cached) = self.partitions.get_mut(&asked.key()) else {
            return true;
        };
        let has_records = body.records_len() > 0;
        let must_tell_again = body.needs_action();
        let news = has_records
            || must_tell_again
            || cached.high_watermark != body.high_watermark
            || cached.log_start != body.log_start_offset;
        if self.by_id && cached.asked.known_as.is_none() {
            let topic = image.topic_by_id(asked.topic_id);
            cached.asked.known_as = topic.map(|topic| lookup::name(&topic.name));
        }
        cached.log_start = body.log_start_offset;
        cached.high_watermark = if must_tell_again {
            -1
        } else {
            body.high_watermark
        };
        if has_records && let Some(key) = self.order.remove(&cached.turn) {
            cached.turn = self.next_turn;
            self.order.insert(self.next_turn, key);
            self.next_turn += 1;
        }
        news
    }
}

/// Returns whether the sessions can have `more` bytes. Removes unused sessions if necessary.
fn fits(sessions: &mut HashMap<i32, Session>, more: usize, bytes_max: usize, now: Instant) -> bool {
    let bytes = |all: &HashMap<i32, Session>| more + all.values().map(|s| s.bytes).sum::<usize>();
    if bytes(sessions) > bytes_max {
        sessions.retain(|_, session| now.duration_since(session.used) <= EVICT_AFTER);
    }
    bytes(sessions) <= bytes_max
}

/// Returns whether a session with `size` partitions may be added. Removes another session if necessary.
fn has_space(
    sessions: &mut HashMap<i32, Session>,
    size: usize,
    slots: usize,
    now: Instant,
) -> bool {
    if sessions.len() < slots {
        return true;
    }
    let silent = sessions.iter().min_by_key(|(_, s)| s.used);
    if let Some((id, _)) = silent.filter(|(_, s)| now.duration_since(s.used) > EVICT_AFTER) {
        let id = *id;
        sessions.remove(&id);
        return true;
    }
    let old = sessions
        .iter()
        .filter(|(_, s)| now.duration_since(s.created) > EVICT_AFTER)
        .min_by_key(|(id, s)| (s.partitions.len(), **id));
    match old.filter(|(_, s)| s.partitions.len() <= size) {
        Some((id, _)) => {
            let id = *id;
            sessions.remove(&id);
            true
        }
        None => false,
    }
}

fn new_id(sessions: &HashMap<i32, Session>) -> i32 {
    loop {
        // Ids are random, so that a client cannot continue a session of another client that began before a restart.
        let id = uuid::Uuid::new_v4().as_fields().0.cast_signed() & i32::MAX;
        if id != NO_SESSION && !sessions.contains_key(&id) {
            return id;
        }
    }
}

#[cfg(test)]
mod tests;
