//! Share sessions: the partitions from which a member fetches on this node. Its locks end with its session.

mod claims;
mod isolation;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use common::{blocking::lock_in_place, units::PartitionKey};
use coordinators::group::Refused;
use kafka_compat::{
    protocol::error::ResponseError as Kafka,
    share_request::{AckBatch, ShareRequest},
};
use parking_lot::Mutex;
use partition::Partition;
use settings::share_groups::ShareGroupConfig;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

pub(crate) use self::claims::Claim;
use self::{
    claims::Claims,
    isolation::{EndedMembers, Isolation},
};
use crate::{
    acknowledgement::{self, Ack},
    context::CachedConfig,
    partitions::SharePartitions,
    share_partition::{Fetched, PendingCommit, SharePartition},
    window::{Budget, Holder, not_acquired},
};

/// Java and franz-go fetch from each node again while the program works on the last response.
const FETCHES_PER_NODE: usize = 2;
/// A fetch that can wait for its own member ends after this part of the time for which that has had its records.
const WAIT_DIVISOR: u32 = 4;

/// The ids of a group and of its member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct MemberKey {
    group: Arc<str>,
    member: Arc<str>,
}

impl MemberKey {
    fn new(group: &str, member: &str) -> Self {
        Self {
            group: group.into(),
            member: member.into(),
        }
    }
}

/// The share sessions of this node.
#[derive(Debug)]
pub struct Sessions {
    pub(crate) partitions: Arc<SharePartitions>,
    claims: Arc<Claims>,
    ended_members: EndedMembers,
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
    /// When the member has last got a record.
    acquired_at: Mutex<Option<Instant>>,
    isolation: Mutex<Isolation>,
    /// Whether the first fetch has asked the other nodes for their suspects.
    has_fetched: AtomicBool,
    claims: Arc<Claims>,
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
            claims: Arc::default(),
            ended_members: EndedMembers::default(),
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
            acquired_at: Mutex::default(),
            isolation: Mutex::default(),
            has_fetched: AtomicBool::new(false),
            claims: Arc::clone(&self.claims),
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
        self.ended_members.add(&session.key);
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
            self.partitions
                .release_all(&session.key.group, session.holder);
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
    MemberKey::new(&request.group, &request.member)
}

impl Session {
    /// Returns the current settings of the group. With a limit for each fetch, a lock also covers the fetches that can be before it in the client.
    pub fn config(&self) -> ShareGroupConfig {
        let context = &self.partitions.context;
        let mut config = self.config.get(context, &self.key.group);
        if config.fetch_max.is_some() {
            let fetches = FETCHES_PER_NODE * context.store.metadata.image().brokers.len().max(1);
            config.lock_ms = config
                .lock_ms
                .saturating_mul(fetches.try_into().unwrap_or(i32::MAX));
        }
        config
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
        let share = self.partitions.get(&self.key.group, key);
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

    /// Returns the budget of a fetch from these partitions, and the settings for it.
    pub async fn plan(
        &self,
        keys: &[PartitionKey],
        mut budget: Budget,
    ) -> (Budget, ShareGroupConfig) {
        self.isolate(keys, &mut budget).await;
        let config = self.config();
        if let Some(max) = config.fetch_max {
            (budget.records, budget.is_strict) = (budget.records.min(max), true);
        }
        (budget, config)
    }

    /// Returns when a fetch without records must end, if the answers of its member could free some. Clients send them only after the response.
    pub fn early_deadline(&self, config: &ShareGroupConfig) -> Option<Instant> {
        let acquired_at = (*self.acquired_at.lock())?;
        ((config.key_limit > 0 || self.is_claimed()) && self.has_locks())
            .then(|| Instant::now() + acquired_at.elapsed() / WAIT_DIVISOR)
    }

    /// Returns whether the member has a record on this node, also of a partition that it does not fetch any more.
    fn has_locks(&self) -> bool {
        let _no_fetch = lock_in_place(&self.fetched);
        self.partitions
            .of_group(&self.key.group)
            .any(|share| share.has(|window| window.has_locks_of(self.holder)))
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
            let share = self.partitions.open(&self.key.group, source);
            let version = share.with_window(config, |window, _| window.raise_version());
            Attached {
                share,
                version: version.unwrap_or(0),
            }
        });
        if !self.may_acquire(budget) {
            budget.records = 0;
        }
        let result = share.fetch(self.holder, *version, budget, config)?;
        if result.records.is_some() {
            *self.acquired_at.lock() = Some(Instant::now());
            *self.isolation.lock() = Isolation::NotBegun;
        }
        Ok(result)
    }

    /// Closes the session.
    pub fn close(&self) {
        self.is_closed.store(true, Relaxed);
        self.end();
        for share in self.partitions.of_group(&self.key.group) {
            let failed = share.with_window(share.config(), |window, rules| {
                window.close(self.holder, rules)
            });
            for offset in failed.into_iter().flatten() {
                info!(
                    group = &*share.group,
                    topic = &*share.topic,
                    partition = share.key.index,
                    offset,
                    "a record loses a try, because a member that had only this one has closed without answering it"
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
