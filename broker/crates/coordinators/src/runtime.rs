//! The shards of an internal topic, and the writes that change them.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use common::{
    blocking,
    units::{LeaderEpoch, PartitionKey, Producer, TopicId},
};
use metadata::Metadata;
use parking_lot::Mutex;
use partition::{OffsetAndEpoch, Partition, Registry, Slot};
use scheduler::Clock;
use storage::{
    control::Marker,
    log::{FirstBatch, Guard, Origin, Unit},
};
use tokio::{sync::Notify, time::Instant};
use tracing::{error, warn};

use crate::{
    CoordinatorError, Decided, KeyValue, Now, Shard, batch, first_load::FirstLoad,
    removals::UnwrittenRemovals, run_for_each,
};

/// How long a request waits until a new coordinator is loaded.
const FIRST_LOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of the node that a coordinator uses.
#[derive(Clone, Debug)]
pub struct CoordinatorOptions {
    /// The name of the internal topic.
    pub topic: &'static str,
    /// The metadata, which has the topic's id and partitions.
    pub metadata: Metadata,
    /// The open partitions.
    pub registry: Arc<Registry>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
}

/// The shards of an internal topic on this node.
pub struct Coordinator<S: Shard> {
    pub(super) options: CoordinatorOptions,
    pub(super) make: Box<dyn Fn() -> S + Send + Sync>,
    started: Instant,
    pub(super) shards: Mutex<HashMap<PartitionKey, Arc<HostedShard<S>>>>,
    /// Wakes the task of [`Coordinator::run`], to load partitions or because a deadline moved forward.
    pub(super) wake: Notify,
    /// Whether there may be partitions that are not loaded yet.
    pub(super) look: AtomicBool,
    /// Notified whenever the task has looked for partitions.
    pub(super) followed: Notify,
    /// The deadline until which the task sleeps.
    pub(super) planned: AtomicI64,
    first_load: FirstLoad,
}

impl<S: Shard> std::fmt::Debug for Coordinator<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Coordinator")
            .field("topic", &self.options.topic)
            .finish_non_exhaustive()
    }
}

/// A shard and its partition.
pub(super) struct HostedShard<S> {
    pub(super) partition: Arc<Partition>,
    /// The leader epoch of the state. In a later one, the shard is loaded again.
    pub(super) epoch: LeaderEpoch,
    /// The state; `None` while it is loaded.
    pub(super) shard: Mutex<Option<S>>,
    /// Removals that the log lacks. They change only under the lock of `shard`.
    pub(super) unwritten: UnwrittenRemovals,
}

impl<S> HostedShard<S> {
    /// Returns whether this node still leads the partition in the epoch of the state.
    pub(super) fn is_current(&self) -> bool {
        self.partition.leads() && self.partition.leader_epoch() == self.epoch
    }

    /// Returns the log end that must be committed before a client gets a response that depends on the state.
    fn log_end(&self) -> OffsetAndEpoch {
        OffsetAndEpoch {
            offset: self.partition.offsets().log_end,
            epoch: self.epoch,
        }
    }

    /// Appends records, in a producer's transaction if there is one. Returns the offset up to which the log must be committed. The
    /// caller holds the shard's lock.
    pub(super) fn append(
        &self,
        records: &[KeyValue],
        transaction: Option<(Producer, Option<Guard>)>,
        now: Now,
    ) -> Result<OffsetAndEpoch, CoordinatorError> {
        // The state of an earlier epoch lacks what was appended since.
        if self.partition.is_leaving() || self.partition.leader_epoch() != self.epoch {
            return Err(CoordinatorError::NotHere);
        }
        if !self.partition.has_enough_replicas() {
            return Err(CoordinatorError::NotEnoughReplicas);
        }
        let producer = transaction.map(|(producer, _)| producer);
        let origin = transaction.map_or(Origin::CLIENT, |(_, guard)| Origin::Coordinator { guard });
        let unit = Unit {
            frames: vec![batch::encode(records, producer, now.wall.0)],
        };
        let appended = self.partition.append_as(unit, now.wall, origin)?;
        self.unwritten.drop_replaced(records);
        Ok(appended.committed_at)
    }
}

impl<S: Shard> Coordinator<S> {
    /// Returns a coordinator. The topic may not exist yet.
    pub fn new(
        options: CoordinatorOptions,
        make: impl Fn() -> S + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            options,
            make: Box::new(make),
            started: Instant::now(),
            shards: Mutex::new(HashMap::new()),
            wake: Notify::new(),
            look: AtomicBool::new(true),
            followed: Notify::new(),
            planned: AtomicI64::new(i64::MAX),
            first_load: FirstLoad::default(),
        })
    }

    pub(super) fn now(&self) -> Now {
        Now {
            wall: self.options.clock.wall(),
            steady: i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX),
        }
    }

    /// Returns the number of partitions of the topic, if it exists.
    pub fn partitions(&self) -> Option<i32> {
        self.topic().map(|(_, partitions)| partitions)
    }

    pub(super) fn topic(&self) -> Option<(TopicId, i32)> {
        let image = self.options.metadata.image();
        let topic = image
            .topics
            .get(self.options.topic)
            .filter(|topic| topic.internal)?;
        let partitions = i32::try_from(topic.partitions.len()).ok()?;
        Some((topic.id, partitions))
    }

    /// Returns a shard for which this node may answer.
    fn hosted(&self, index: i32) -> Result<Arc<HostedShard<S>>, CoordinatorError> {
        if !self.options.registry.lease().is_valid() {
            return Err(CoordinatorError::NotHere);
        }
        self.led(index)
    }

    /// Returns a shard whose partition this node leads.
    fn led(&self, index: i32) -> Result<Arc<HostedShard<S>>, CoordinatorError> {
        let (topic, _) = self.topic().ok_or(CoordinatorError::NotHere)?;
        let key = PartitionKey { topic, index };
        let hosted = self.shards.lock().get(&key).map(Arc::clone);
        if let Some(hosted) = hosted.filter(|hosted| hosted.is_current()) {
            return Ok(hosted);
        }
        // The partition is open but not loaded: wake the task that loads it.
        match self.options.registry.get(key) {
            Some(Slot::Online(partition)) if partition.leads() => {
                self.look.store(true, Relaxed);
                self.wake.notify_one();
                Err(CoordinatorError::Loading)
            }
            _ => Err(CoordinatorError::NotHere),
        }
    }

    /// Waits a short time until this node has loaded its shards for the first time.
    pub async fn first_load(&self) {
        let topic = self.topic().map(|(topic, _)| topic);
        let loading = self
            .first_load
            .wait(topic, FIRST_LOAD_TIMEOUT, self.loaded());
        if !loading.await {
            warn!(
                topic = self.options.topic,
                "a new coordinator takes long to load"
            );
        }
    }

    /// Waits until all partitions are loaded.
    async fn loaded(&self) {
        // Partitions may have been opened after the task has looked for them.
        self.look.store(true, Relaxed);
        self.wake.notify_one();
        loop {
            let changed = self.followed.notified();
            if self.is_loaded() {
                return;
            }
            changed.await;
        }
    }

    fn is_loaded(&self) -> bool {
        self.topic().is_some()
            && self.led_here().iter().all(|key| {
                let hosted = self.shards.lock().get(key).map(Arc::clone);
                hosted.is_some_and(|hosted| blocking::lock_in_place(&hosted.shard).is_some())
            })
    }

    /// Returns the partitions whose leader is this node in the metadata, whether they are loaded or not.
    pub fn led_here(&self) -> Vec<PartitionKey> {
        let Some((topic, count)) = self.topic() else {
            return Vec::new();
        };
        let image = self.options.metadata.image();
        let node = self.options.registry.node_id();
        let keys = (0..count).map(|index| PartitionKey { topic, index });
        keys.filter(|key| image.leader_of(*key) == Some(node))
            .collect()
    }

    /// Reads the state of a shard.
    pub fn read<R>(&self, index: i32, look: impl FnOnce(&S) -> R) -> Result<R, CoordinatorError> {
        let hosted = self.hosted(index)?;
        let shard = blocking::lock_in_place(&hosted.shard);
        shard.as_ref().map(look).ok_or(CoordinatorError::Loading)
    }

    fn is_offline(&self, key: PartitionKey) -> bool {
        matches!(self.options.registry.get(key), Some(Slot::Offline { .. }))
    }

    /// Reads all shards that this node coordinates. Fails if one of them is not loaded yet.
    pub fn read_all<R>(&self, look: impl Fn(&S) -> R) -> Result<Vec<R>, CoordinatorError> {
        let read = |key: PartitionKey| match self.read(key.index, &look) {
            // The partition is opened a little later than the metadata names a new leader.
            Err(CoordinatorError::NotHere) if !self.is_offline(key) => {
                Err(CoordinatorError::Loading)
            }
            read => read,
        };
        self.led_here().into_iter().map(read).collect()
    }

    /// Returns what `read` returns, once everything that it can have seen in the state of a shard is committed.
    pub async fn read_committed<R>(
        &self,
        index: i32,
        read: impl FnOnce() -> R,
    ) -> Result<R, CoordinatorError> {
        let hosted = self.hosted(index)?;
        let result = read();
        hosted.partition.committed(hosted.log_end()).await?;
        Ok(result)
    }

    /// Lets `decide` decide under the shard's lock, and appends the records. Returns the reply when these records and all earlier ones
    /// are committed.
    pub async fn write<R>(
        self: &Arc<Self>,
        index: i32,
        decide: impl FnOnce(&mut S, Now) -> Decided<R, S::AfterCommit>,
    ) -> Result<R, CoordinatorError> {
        let append = |hosted: &Arc<HostedShard<S>>, shard: &mut S, now| {
            let decided = decide(shard, now);
            self.perform(hosted, shard, decided, now)
        };
        self.append_and_commit(index, append).await
    }

    /// Writes as [`Self::write`] does, in a producer's transaction: the records have an effect when it is committed. `guard` is the
    /// result of [`Self::guard`].
    pub async fn write_in_transaction<R>(
        &self,
        index: i32,
        (producer, guard): (Producer, Option<Guard>),
        decide: impl FnOnce(&mut S, Now) -> Decided<R, S::AfterCommit>,
    ) -> Result<R, CoordinatorError> {
        let append = |hosted: &Arc<HostedShard<S>>, shard: &mut S, now| {
            let Decided { records, reply, .. } = decide(shard, now);
            if records.is_empty() {
                return Ok((reply, hosted.log_end()));
            }
            let write = || -> Result<OffsetAndEpoch, CoordinatorError> {
                let end = hosted.append(&records, Some((producer, guard)), now)?;
                for record in &records {
                    shard.replay_in_transaction(producer.id, record);
                }
                Ok(end)
            };
            Ok((reply, run_for_each(records.len(), write)?))
        };
        self.append_and_commit(index, append).await
    }

    /// Calls `append` under the shard's lock, and waits until the log is committed up to the offset that it returns with the reply.
    async fn append_and_commit<R>(
        &self,
        index: i32,
        append: impl FnOnce(
            &Arc<HostedShard<S>>,
            &mut S,
            Now,
        ) -> Result<(R, OffsetAndEpoch), CoordinatorError>,
    ) -> Result<R, CoordinatorError> {
        let hosted = self.hosted(index)?;
        let (reply, end) = {
            let mut shard = blocking::lock_in_place(&hosted.shard);
            let shard = shard.as_mut().ok_or(CoordinatorError::Loading)?;
            let appended = append(&hosted, shard, self.now());
            self.wake_for_deadline(shard);
            appended?
        };
        hosted.partition.committed(end).await?;
        Ok(reply)
    }

    /// Returns a guard if the producer must be part of a known transaction before it writes here; see [`storage::log::Log::guard`].
    pub fn guard(
        &self,
        index: i32,
        producer: Producer,
        epoch_per_transaction: bool,
    ) -> Result<Option<Guard>, CoordinatorError> {
        let hosted = self.hosted(index)?;
        let first = FirstBatch {
            producer_id: producer.id,
            epoch: producer.epoch,
            // Batches of coordinators have no sequence.
            sequence: -1,
            epoch_per_transaction,
        };
        let now = self.options.clock.wall();
        Ok(hosted.partition.log().guard(&first, now.0))
    }

    /// Ends a producer's transaction in a partition. Returns the partition, and the offset up to which its log must be committed.
    pub fn append_marker(
        &self,
        index: i32,
        producer: Producer,
        marker: Marker,
    ) -> Result<(Arc<Partition>, OffsetAndEpoch), CoordinatorError> {
        let hosted = self.hosted(index)?;
        let mut shard = blocking::lock_in_place(&hosted.shard);
        let shard = shard.as_mut().ok_or(CoordinatorError::Loading)?;
        let now = self.now().wall;
        let appended = hosted.partition.append_marker(producer, marker, now)?;
        shard.on_marker(producer.id, marker.kind);
        Ok((Arc::clone(&hosted.partition), appended.committed_at))
    }

    /// Returns the leader epoch of a partition, also while the node has no lease: it may get one again in the same epoch.
    pub fn leader_epoch(&self, index: i32) -> Result<i32, CoordinatorError> {
        Ok(self.led(index)?.partition.leader_epoch().0)
    }

    /// Wakes the task if the shard's next deadline is earlier than the end of its sleep.
    fn wake_for_deadline(&self, shard: &S) {
        let planned = self.planned.load(Relaxed);
        if shard.next_deadline().is_some_and(|next| next < planned) {
            self.wake.notify_one();
        }
    }

    /// Appends the records of a decision under the lock of the shard. Returns the reply, and the offset up to which the log must be
    /// committed.
    pub(super) fn perform<R>(
        self: &Arc<Self>,
        hosted: &Arc<HostedShard<S>>,
        shard: &mut S,
        decided: Decided<R, S::AfterCommit>,
        now: Now,
    ) -> Result<(R, OffsetAndEpoch), CoordinatorError> {
        let Decided {
            records,
            replay,
            reply,
            after_commit,
        } = decided;
        if records.is_empty() {
            let end = hosted.log_end();
            if let Some(task) = after_commit {
                let more = shard.after_commit(task, true, now);
                self.perform(hosted, shard, more, now)?;
            }
            return Ok((reply, end));
        }
        let write = || -> Result<OffsetAndEpoch, CoordinatorError> {
            let end = hosted.append(&records, None, now)?;
            if replay {
                for record in &records {
                    shard.replay(record);
                }
            }
            Ok(end)
        };
        let end = match run_for_each(records.len(), write) {
            Ok(end) => end,
            Err(error) => {
                if let Some(task) = after_commit {
                    let more = shard.after_commit(task, false, now);
                    self.perform(hosted, shard, more, now)?;
                }
                return Err(error);
            }
        };
        if let Some(task) = after_commit {
            self.spawn_after_commit(Arc::clone(hosted), task, end);
        }
        Ok((reply, end))
    }

    /// Waits for the commit in a task of its own, because other clients may wait for what follows, even if the one that sent the request is
    /// gone.
    fn spawn_after_commit(
        self: &Arc<Self>,
        hosted: Arc<HostedShard<S>>,
        task: S::AfterCommit,
        end: OffsetAndEpoch,
    ) {
        let this = Arc::clone(self);
        tokio::spawn(async move {
            let _watched = common::tasks::watch("continuing after a coordinator's commit");
            let committed = hosted.partition.committed(end).await.is_ok();
            let mut shard = blocking::lock_in_place(&hosted.shard);
            if let Some(shard) = shard.as_mut() {
                let now = this.now();
                let more = shard.after_commit(task, committed, now);
                if let Err(error) = this.perform(&hosted, shard, more, now) {
                    error!(topic = this.options.topic, %error, "what follows a commit failed");
                }
                this.wake_for_deadline(shard);
            }
        });
    }
}
