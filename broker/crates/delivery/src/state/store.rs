//! Brings calls to the shard of a group, on this node or on another.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use common::units::{NodeId, PartitionKey, TopicId};
use coordinators::{
    Coordinator, CoordinatorOptions,
    group::{Groups, Refused},
    node_of, partition_of,
};
use futures::future::join_all;
use kafka_compat::protocol::error::ResponseError as Kafka;
use metadata::{Metadata, SHARE_GROUP_STATE};
use partition::{Partition, Registry, Slot};
use peers::{Kind, Payload};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::debug;
use uuid::Uuid;

use super::{
    redriven::LetterSet,
    shard::{Operation, Response, StateChange, StateShard, States},
    snapshot::Progress,
};

/// How long a call may take, with its commit.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a shard may take to commit the state that it reports.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The error for a shard that cannot answer now. Clients ask the coordinator of the group again.
const UNAVAILABLE: Kafka = Kafka::CoordinatorLoadInProgress;

/// The stored progress of all share groups of the cluster. Clones share it.
#[derive(Clone, Debug)]
pub struct StateStore {
    shards: Arc<Coordinator<StateShard>>,
    pub(crate) metadata: Metadata,
    pub(crate) registry: Arc<Registry>,
}

impl StateStore {
    /// Returns a store whose topic may not exist yet.
    pub fn new(options: CoordinatorOptions) -> Self {
        Self {
            metadata: options.metadata.clone(),
            registry: Arc::clone(&options.registry),
            shards: Coordinator::new(options, StateShard::default),
        }
    }

    /// Loads the shards of this node until it stops.
    pub async fn run(self, stopped: CancellationToken) {
        self.shards.run(stopped).await;
    }

    /// Waits for the first load of the shards; see [`Coordinator::first_load`].
    pub async fn first_load(&self) {
        self.shards.first_load().await;
    }

    /// Lets a group fetch from partitions. Must succeed before a member learns that it has them.
    pub async fn initialize(&self, group: &str, keys: Vec<PartitionKey>) -> Result<(), Kafka> {
        self.call(group, &Operation::Initialize(keys))
            .await
            .map(drop)
    }

    /// Changes the progress of a group, unless it has members. A reset creates a missing group. Returns the topics whose progress was deleted.
    ///
    /// A member that joins after the check cancels the change, so even a late call never changes a group that is at work.
    pub async fn change(
        &self,
        groups: &Groups,
        group: &str,
        change: StateChange,
    ) -> Result<BTreeSet<TopicId>, Refused> {
        let (id, create) = (Uuid::new_v4(), matches!(change, StateChange::Reset(_)));
        // The first check keeps the ids of groups that do not exist out of the shard's memory.
        groups.check_share_group_empty(group, create).await?;
        self.call(group, &Operation::Prepare(id)).await?;
        groups.check_share_group_empty(group, create).await?;
        let deleted = self.call(group, &Operation::Change(id, change)).await?;
        Ok(deleted.states.keys().map(|key| key.topic).collect())
    }

    /// Returns the states of a group.
    pub(crate) async fn states(&self, group: &str) -> Result<States, Kafka> {
        if self
            .metadata
            .image()
            .topics
            .get(SHARE_GROUP_STATE)
            .is_none_or(|topic| !topic.internal)
        {
            return Ok(States::new());
        }
        Ok(self.call(group, &Operation::Describe).await?.states)
    }

    /// Returns whether the shard of a group responds that it has progress in a topic.
    pub async fn is_known_to_read(&self, group: &str, topic: TopicId) -> bool {
        self.states(group)
            .await
            .is_ok_and(|states| states.keys().any(|key| key.topic == topic))
    }

    /// Returns whether a group has begun to read a partition.
    pub async fn has_progress(&self, group: &str) -> Result<bool, Kafka> {
        let states = self.states(group).await?;
        Ok(states.values().any(|state| state.progress.is_some()))
    }

    /// Returns the numbers of all shards.
    pub(crate) fn shards(&self) -> Range<i32> {
        0..self.shards.partitions().unwrap_or(0)
    }

    /// Returns the numbers of the shards that this node should serve.
    pub(crate) fn own_shards(&self) -> impl Iterator<Item = i32> + use<> {
        self.shards.led_here().into_iter().map(|key| key.index)
    }

    /// Calls `each` with each progress in a shard; `None` if this node does not serve it.
    pub(crate) fn read(
        &self,
        shard: i32,
        each: impl FnMut(&str, PartitionKey, &Progress),
    ) -> Option<()> {
        self.shards
            .read(shard, |shard| {
                shard.read(&|topic| self.partition_count(topic), each)
            })
            .ok()?
    }

    /// Reads a shard, and waits until the state that it has read is committed.
    pub(crate) async fn read_committed(
        &self,
        shard: i32,
        each: impl FnMut(&str, PartitionKey, &Progress),
    ) -> Option<()> {
        let read = self.shards.read_committed(shard, || self.read(shard, each));
        timeout(READ_TIMEOUT, read).await.ok()?.ok()?
    }

    /// Returns the committed redriven dead letters of a shard, in one topic or in all.
    pub(crate) async fn read_redriven(
        &self,
        shard: i32,
        topic: Option<TopicId>,
    ) -> Option<LetterSet> {
        let read = || {
            self.shards
                .read(shard, |shard| shard.redriven(topic))
                .ok()?
        };
        timeout(READ_TIMEOUT, self.shards.read_committed(shard, read))
            .await
            .ok()?
            .ok()?
    }

    /// Returns the results of `here` and of a call to the other leaders of shards, and whether all shards have responded.
    pub(crate) async fn of_all_shards<T: DeserializeOwned>(
        &self,
        kind: Kind,
        request: &impl Serialize,
        here: impl Future<Output = BTreeMap<i32, T>>,
    ) -> (Vec<T>, bool) {
        let image = self.metadata.image();
        let topic = image
            .topics
            .get(SHARE_GROUP_STATE)
            .filter(|topic| topic.internal);
        let shards = topic.map_or(&[][..], |topic| &topic.partitions);
        let leaders = shards.iter().map(metadata::PartitionState::leader_id);
        let others: BTreeSet<_> = leaders
            .filter(|node| *node != NodeId::NONE && *node != self.registry.node_id())
            .collect();
        let calls = others
            .iter()
            .map(|node| self.call_node::<BTreeMap<i32, T>>(*node, kind, request));
        let responses = join_all(calls).await;
        // A deposed leader of a shard can respond, too.
        let all = here
            .await
            .into_iter()
            .chain(responses.into_iter().flatten().flatten());
        let (responded, results): (BTreeSet<_>, _) = all.unzip();
        (results, responded.len() >= shards.len())
    }

    fn partition_count(&self, topic: TopicId) -> i32 {
        let image = self.metadata.image();
        image
            .topic_by_id(topic)
            .and_then(|topic| topic.partitions.len().try_into().ok())
            .unwrap_or(0)
    }

    /// Returns a partition that this node leads.
    pub(crate) fn led(&self, key: PartitionKey) -> Option<Arc<Partition>> {
        match self.registry.get(key)? {
            Slot::Online(partition) if partition.leads() => Some(partition),
            _ => None,
        }
    }

    /// Calls the shard of a group. After `COORDINATOR_LOAD_IN_PROGRESS`, the call may still take effect.
    pub(crate) async fn call(&self, group: &str, operation: &Operation) -> Result<Response, Kafka> {
        let node = node_of(&self.metadata.image(), SHARE_GROUP_STATE, group).ok_or(UNAVAILABLE)?;
        if node == self.registry.node_id() {
            return self.call_here(group, operation.clone()).await;
        }
        let response: Option<Result<Response, i16>> = self
            .call_node(node, Kind::ShareState, &(group, operation))
            .await;
        response
            .ok_or(UNAVAILABLE)?
            .map_err(|code| Kafka::try_from_code(code).unwrap_or(UNAVAILABLE))
    }

    /// Calls another node; `None` if that fails.
    pub(crate) async fn call_node<R: DeserializeOwned>(
        &self,
        node: NodeId,
        kind: Kind,
        request: &impl Serialize,
    ) -> Option<R> {
        let payload = encode(request).ok()?;
        let response = self
            .metadata
            .call_unless_fenced(node, kind, payload, TIMEOUT)
            .await;
        let response = response
            .inspect_err(|why| debug!(node = node.0, why, "a call for a share group has failed"));
        postcard::from_bytes(&response.ok()?).ok()
    }

    /// Answers the call of another node.
    pub async fn answer(&self, payload: &[u8]) -> Result<Payload, String> {
        let (group, operation) = postcard::from_bytes(payload).map_err(|e| e.to_string())?;
        let response = self
            .call_here(group, operation)
            .await
            .map_err(|error| error.code());
        encode(&response)
    }

    async fn call_here(&self, group: &str, operation: Operation) -> Result<Response, Kafka> {
        let index = partition_of(group, self.shards.partitions().ok_or(UNAVAILABLE)?);
        let written = self.shards.write(index, |shard, now| {
            // The shard removes the states of topics that its metadata lacks, and that can be older than the caller's.
            let exists =
                |key: &PartitionKey| self.metadata.image().topic_by_id(key.topic).is_some();
            match &operation {
                Operation::Initialize(keys) if !keys.iter().all(exists) => Err(UNAVAILABLE),
                Operation::Change(_, StateChange::Reset(offsets))
                    if !offsets.keys().all(exists) =>
                {
                    Err(UNAVAILABLE)
                }
                _ => shard.decide(group, operation, &|topic| self.partition_count(topic), now),
            }
            .into()
        });
        match timeout(TIMEOUT, written).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) | Err(_) => Err(UNAVAILABLE),
        }
    }
}

/// Encodes a call or its response.
pub(crate) fn encode(message: &impl Serialize) -> Result<Payload, String> {
    postcard::to_vec(message)
        .map(Into::into)
        .map_err(|e| e.to_string())
}
