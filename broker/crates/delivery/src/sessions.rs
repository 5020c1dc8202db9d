//! Share sessions: the partitions from which a member fetches on this node. Its locks end with its session.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use coordinators::group::Refused;
use kafka_compat::{
    protocol::error::ResponseError as Kafka,
    share_request::{AckBatch, ShareRequest},
};
use parking_lot::Mutex;
use partition::Partition;
use settings::share_groups::ShareGroupConfig;
use storage::{blocking::lock_in_place, units::PartitionKey};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::{
    acknowledgement::{self, Ack},
    closed_sessions::MemberKey,
    context::CachedConfig,
    partitions::SharePartitions,
    share_partition::{Fetched, PendingCommit, SharePartition},
    window::{Budget, Holder, Window, not_acquired},
};

/// The time in which the other nodes get the close of a member.
const CLOSE_SPREAD: Duration = Duration::from_millis(500);

/// The share sessions of this node.
#[derive(Debug)]
pub struct Sessions {
    partitions: Arc<SharePartitions>,
    open: Mutex<HashMap<MemberKey, Arc<Session>>>,
    next_holder: AtomicU64,
}

/// The session of a member.
#[derive(Debug)]
pub struct Session {
    /// Cancelled when the session is closed or replaced, or has lost its connection.
    pub ended: CancellationToken,
    key: MemberKey,
    config: CachedConfig,
    /// The user, or without a login the address.
    client: String,
    holder: Holder,
    next_epoch: AtomicI32,
    /// The number of requests for records. The epoch also counts those that only acknowledge.
    fetches: AtomicUsize,
    /// When the member has last answered a record.
    answered_at: Mutex<Option<Instant>>,
    is_closed: AtomicBool,
    partitions: Arc<SharePartitions>,
    /// Records are acquired under this lock, so none is acquired after the session has released its own.
    fetched: Mutex<BTreeMap<PartitionKey, Option<Attached>>>,
}

/// A share partition that a session uses.
#[derive(Debug)]
struct Attached {
    share: Arc<SharePartition>,
    /// A version from after the session's start. When it is stored, no user has reset the group before.
    version: u64,
}

impl Sessions {
    /// Returns an empty list.
    pub fn new(partitions: Arc<SharePartitions>) -> Arc<Self> {
        Arc::new(Self {
            partitions,
            open: Mutex::default(),
            next_holder: AtomicU64::new(0),
        })
    }

    /// Opens a session that ends with its `connection`, unless `max` are open. It takes over the locks of the member's earlier session.
    ///
    /// At the limit, it replaces the newest session of another `client` that has more than half of them.
    pub fn open(
        self: &Arc<Self>,
        request: &ShareRequest,
        client: String,
        connection: &CancellationToken,
        max: usize,
    ) -> Result<Arc<Session>, Kafka> {
        let (key, mut open) = (key_of(request), self.open.lock());
        let mut evicted = None;
        let holder = match open.get(&key) {
            Some(earlier) if earlier.ended.is_cancelled() => None,
            Some(earlier) => Some(earlier.holder),
            None if open.len() >= max => {
                let clients = open.values().map(|session| session.client.as_str());
                let largest = above_half(clients, max).filter(|largest| *largest != client);
                let of_largest = open
                    .values()
                    .filter(|session| Some(session.client.as_str()) == largest);
                let newest = of_largest
                    .max_by_key(|session| session.holder.member)
                    .cloned();
                evicted = open.remove(&newest.ok_or(Kafka::ShareSessionLimitReached)?.key);
                None
            }
            None => None,
        };
        let session = Arc::new(Session {
            ended: connection.child_token(),
            key: key.clone(),
            config: CachedConfig::default(),
            client,
            holder: holder
                .unwrap_or_else(|| Holder::of_session(self.next_holder.fetch_add(1, Relaxed))),
            next_epoch: AtomicI32::new(1),
            fetches: AtomicUsize::new(0),
            answered_at: Mutex::default(),
            is_closed: AtomicBool::new(false),
            partitions: Arc::clone(&self.partitions),
            fetched: Mutex::default(),
        });
        if let Some(earlier) = open.insert(key, Arc::clone(&session)) {
            earlier.ended.cancel();
        }
        drop(open);
        if let Some(evicted) = evicted {
            evicted.close();
        }
        tokio::spawn(Arc::clone(self).remove_at_end(Arc::clone(&session)));
        Ok(session)
    }

    /// Returns the session of a request that has its next epoch, or closes it.
    pub fn resume(&self, request: &ShareRequest) -> Result<Arc<Session>, Kafka> {
        let session = self.open.lock().get(&key_of(request)).cloned();
        let session = session
            .filter(|session| !session.ended.is_cancelled())
            .ok_or(Kafka::ShareSessionNotFound)?;
        let next = request.epoch.checked_add(1).unwrap_or(1);
        if !request.closes()
            && session
                .next_epoch
                .compare_exchange(request.epoch, next, Relaxed, Relaxed)
                .is_err()
        {
            return Err(Kafka::InvalidShareSessionEpoch);
        }
        Ok(session)
    }

    async fn remove_at_end(self: Arc<Self>, session: Arc<Session>) {
        session.ended.cancelled().await;
        {
            let mut open = self.open.lock();
            match open.get(&session.key) {
                Some(known) if Arc::ptr_eq(known, &session) => drop(open.remove(&session.key)),
                Some(next) if next.holder == session.holder => return,
                _ => {}
            }
        }
        session.end();
        if !session.is_closed.load(Relaxed) {
            self.partitions.release_all(&session.key.0, session.holder);
        }
    }
}

/// Returns the client that has more than half of `max` sessions. The half is rounded up, so that two clients do not evict each other in turn.
fn above_half<'a>(mut clients: impl Iterator<Item = &'a str>, max: usize) -> Option<&'a str> {
    let mut counts = HashMap::<&str, usize>::new();
    clients.find(|client| {
        let count = counts.entry(*client).or_default();
        *count += 1;
        *count > max.div_ceil(2)
    })
}

fn key_of(request: &ShareRequest) -> MemberKey {
    (
        request.group.as_str().into(),
        request.member.as_str().into(),
    )
}

impl Session {
    /// Returns the current settings of the group.
    pub fn config(&self) -> ShareGroupConfig {
        self.config.get(&self.partitions.context, &self.key.0)
    }

    /// Adds and removes the partitions that a ShareFetch request names. Returns all of them.
    pub fn update(&self, request: &ShareRequest) -> Vec<PartitionKey> {
        let mut fetched = lock_in_place(&self.fetched);
        for (key, _) in &request.partitions {
            fetched.entry(*key).or_default();
        }
        for key in &request.forgotten {
            fetched.remove(key);
        }
        fetched.keys().copied().collect()
    }

    /// Orders the partitions of a fetch. Each is the first in turn, so that a busy one cannot starve the others.
    pub fn rotate(&self, keys: &mut [PartitionKey]) {
        let first = self.fetches.fetch_add(1, Relaxed) % keys.len().max(1);
        keys.rotate_left(first);
    }

    /// Applies the acknowledgements for a partition that this node leads: all or none.
    pub fn acknowledge(
        &self,
        key: PartitionKey,
        batches: &[AckBatch],
        request: &ShareRequest,
    ) -> Result<PendingCommit, Refused> {
        let mut acks =
            acknowledgement::parse(batches, request.renews).ok_or(Kafka::InvalidRequest)?;
        // A client that closes also releases the records that it has fetched ahead.
        acks.retain(|(_, ack)| !(request.closes() && *ack == Ack::Release));
        if acks.iter().any(|(_, ack)| *ack != Ack::Renew) {
            *self.answered_at.lock() = Some(Instant::now());
        }
        let share = self.partitions.get(&self.key.0, key);
        let applied = share.and_then(|share| share.acknowledge(self.holder, &acks, self.config()));
        applied.unwrap_or_else(|| Err(not_acquired(batches.first().map_or(0, |batch| batch.first))))
    }

    /// Returns whether the partitions of the session have so many bytes to fetch.
    pub fn has_bytes(&self, wanted: usize) -> bool {
        let (fetched, config) = (lock_in_place(&self.fetched), self.config());
        let bytes = fetched
            .values()
            .flatten()
            .filter_map(|used| used.share.available_bytes(wanted, config));
        bytes.sum::<usize>() >= wanted
    }

    /// Returns the budget of a fetch. Moves partitions with lone records to the front, so that a worker that starts gets those first.
    pub fn plan(
        &self,
        keys: &mut [PartitionKey],
        wanted: Budget,
        config: &ShareGroupConfig,
    ) -> Budget {
        let group = &self.key.0;
        let is_true_of = |key: &PartitionKey, test: fn(&Window) -> bool| {
            self.partitions
                .get(group, *key)
                .is_some_and(|share| share.has(test))
        };
        let has_lone = keys
            .iter()
            .any(|key| is_true_of(key, Window::has_lone_records));
        if has_lone {
            keys.sort_by_cached_key(|key| !is_true_of(key, Window::offers_lone_record));
        }
        Budget {
            records: wanted.records.min(config.fetch_max.unwrap_or(i64::MAX)),
            is_strict: wanted.is_strict || config.fetch_max.is_some(),
            // A record that becomes lone in this moment loses no try.
            fetches_ahead: !has_lone
                || self
                    .partitions
                    .of_group(group)
                    .any(|share| share.has(|window| window.has_locks_of(self.holder))),
            is_out_of_turn: has_lone && !self.has_turn(config),
            ..wanted
        }
    }

    /// A member that fails on one record and closes costs a record of each node a try. So the nodes take turns, each for the
    /// duration of a lock, with the records that this has happened to.
    fn has_turn(&self, config: &ShareGroupConfig) -> bool {
        let store = &self.partitions.context.store;
        let nodes = &store.metadata.image().brokers;
        let turn =
            usize::try_from(store.registry.now().0 / i64::from(config.lock_ms.max(1))).unwrap_or(0);
        // The order differs between rounds, or a worker that starts at a fixed interval could always meet the same node.
        let (count, round) = (nodes.len().max(1), turn / nodes.len().max(1));
        nodes
            .keys()
            .nth((turn + round.count_ones() as usize) % count)
            == Some(&store.registry.node_id())
    }

    /// Acquires records of a partition.
    pub fn fetch(
        &self,
        source: &Arc<Partition>,
        budget: &mut Budget,
        config: ShareGroupConfig,
    ) -> Result<Fetched, Kafka> {
        let mut fetched = lock_in_place(&self.fetched);
        let attached = fetched
            .get_mut(&source.key)
            .filter(|_| !self.ended.is_cancelled());
        let attached = attached.ok_or(Kafka::NotLeaderOrFollower)?;
        if let Some(outdated) = attached.take_if(|used| used.share.source().is_none())
            && let Some(code) = outdated.share.stored.borrow().ended
            && code != Kafka::FencedStateEpoch
        {
            return Err(code);
        }
        let Attached { share, version } = attached.get_or_insert_with(|| {
            let share = self.partitions.open(&self.key.0, source);
            let version = share.with_window(config, |window, _| window.raise_version());
            Attached {
                share,
                version: version.unwrap_or(0),
            }
        });
        share.fetch(self.holder, *version, budget, config)
    }

    /// Closes the session.
    pub fn close(self: &Arc<Self>) {
        self.is_closed.store(true, Relaxed);
        self.end();
        let (store, here) = (&self.partitions.context.store, *self.answered_at.lock());
        if let Some(at) = here {
            store.closed.add(self.key.clone(), at);
        }
        let may_lose_try =
            |window: &Window| window.has_lone_records() && window.has_locks_of(self.holder);
        if !store.metadata.image().has_members()
            || !self
                .partitions
                .of_group(&self.key.0)
                .any(|share| share.has(may_lose_try))
        {
            return self.release_closed(here);
        }
        let (session, store) = (Arc::clone(self), store.clone());
        tokio::spawn(async move {
            sleep(CLOSE_SPREAD).await;
            let elsewhere = store
                .answered_elsewhere(&session.key.0, &session.key.1)
                .await;
            session.release_closed(here.max(elsewhere));
        });
    }

    fn release_closed(&self, answered_at: Option<Instant>) {
        for share in self.partitions.of_group(&self.key.0) {
            let at = answered_at.and_then(|at| (at - share.created).as_millis().try_into().ok());
            let failed = share.with_window(share.config(), |window, rules| {
                window.close(self.holder, at, rules)
            });
            for offset in failed.into_iter().flatten() {
                info!(
                    group = &*share.group,
                    topic = &*share.topic,
                    partition = share.key.index,
                    offset,
                    "a record loses a try, because a member has closed again without answering it"
                );
            }
        }
    }

    /// Ends the fetches. No record is acquired afterwards.
    fn end(&self) {
        let mut fetched = lock_in_place(&self.fetched);
        fetched.clear();
        self.ended.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_with_more_than_half_of_the_sessions_loses_one() {
        assert_eq!(above_half(["b", "a", "a", "a"].into_iter(), 4), Some("a"));
        assert_eq!(above_half(["b", "a", "b", "a"].into_iter(), 4), None);
        assert_eq!(above_half(["b", "a", "a"].into_iter(), 3), None);
    }
}
