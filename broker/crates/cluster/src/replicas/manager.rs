//! Begins and ends the roles of this node when the metadata changes.

mod fetches;
mod isr_changes;

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use common::units::{NodeId, Offset, PartitionKey, TopicId};
use futures::future::BoxFuture;
use metadata::{Image, Metadata, PartitionState};
use parking_lot::{Mutex, RwLock};
use partition::{Registry, Replica, Slot};
use peers::{Peers, Purpose};
use replication::{
    election,
    follower::Follower,
    isr_change::IsrProposal,
    partition::{ConfiguredPartition, Nodes},
    repair::must_replace,
};
use settings::{ClusterConfig, ClusterTimeouts, LiveConfig};
use tokio::{
    sync::{Notify, watch},
    task::JoinHandle,
    time::Instant,
};

use super::{
    following::ReplicaFetcher,
    leading::LedPartition,
    messages::{LeaderEpochOf, ReplicaBehind},
    throttle::{Side, Throttle},
};

/// A replica that copies its leader's log.
#[derive(Debug)]
struct Copying {
    replica: Arc<Replica>,
    broker_epoch: i64,
    task: JoinHandle<()>,
}

/// Copies partitions to and from other nodes.
#[derive(Debug)]
pub struct ReplicaManager {
    node: NodeId,
    pub(super) metadata: Metadata,
    pub(super) registry: Arc<Registry>,
    pub(super) peers: Arc<Peers>,
    lag_max: Duration,
    has_rack_selector: bool,
    /// The limits of what this node sends as a leader.
    sent: Throttle,
    /// The limits of what this node receives as a follower.
    pub(super) received: Arc<Throttle>,
    pub(super) timeouts: ClusterTimeouts,
    started: Instant,
    led: RwLock<foldhash::HashMap<PartitionKey, Arc<LedPartition>>>,
    /// The version of the metadata whose partitions `led` has.
    pub(super) led_version: watch::Sender<u64>,
    copying: Mutex<HashMap<PartitionKey, Copying>>,
    delaying_nodes: Mutex<BTreeSet<NodeId>>,
    /// Notified when an ISR may have to change.
    isr_may_change: Notify,
    /// Whether this node is stopping, and has waited for its records as long as it can.
    pub(super) is_drained: AtomicBool,
}

/// An ISR that a leader proposes, with its partition.
pub(crate) type Proposal = (PartitionKey, IsrProposal);

impl ReplicaManager {
    /// Returns a manager that does nothing until [`Self::follow`] is called.
    pub fn new(
        metadata: Metadata,
        registry: Arc<Registry>,
        peers: Arc<Peers>,
        config: &ClusterConfig,
        live: &LiveConfig,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: registry.node_id(),
            metadata,
            registry,
            peers,
            lag_max: config.replica_lag_time_max,
            has_rack_selector: config.has_rack_selector,
            sent: Throttle::new(Side::Leader, live.clone()),
            received: Arc::new(Throttle::new(Side::Follower, live.clone())),
            timeouts: config.timeouts,
            started: Instant::now(),
            led: RwLock::default(),
            led_version: watch::Sender::new(0),
            copying: Mutex::default(),
            delaying_nodes: Mutex::default(),
            isr_may_change: Notify::new(),
            is_drained: AtomicBool::new(false),
        })
    }

    /// Returns whether the disk is too full for records of clients.
    pub fn lacks_space(&self) -> bool {
        self.registry.lacks_space(self.registry.now())
    }

    /// Returns whether the disk has damaged logs again and again.
    pub fn keeps_failing(&self) -> bool {
        self.registry.keeps_failing()
    }

    /// Ends copying partitions whose leader has changed, or whose log is about to be replaced. Their logs change only by the next role from here on.
    pub async fn stop_outdated(&self, image: &Image) {
        let outdated: Vec<Copying> = {
            let mut copying = self.copying.lock();
            let is_outdated = |key: &PartitionKey, copying: &mut Copying| {
                let state = partition_of(image, *key);
                state.is_none_or(|state| {
                    state.leader_epoch != copying.replica.epoch.0 || must_replace(state, self.node)
                })
            };
            copying
                .extract_if(is_outdated)
                .map(|(_, copying)| copying)
                .collect()
        };
        stop(outdated).await;
    }

    /// Ends copying all partitions.
    pub async fn stop(&self) {
        let all = std::mem::take(&mut *self.copying.lock());
        stop(all.into_values().collect()).await;
    }

    /// Takes over the roles that the partitions of this node have after a change of the metadata.
    pub fn follow<'a>(self: &'a Arc<Self>, image: &'a Image) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let nodes = image.nodes();
            self.lead(image, &nodes);
            let Some(own) = nodes.get(&self.node) else {
                return;
            };
            let following = self.registry.following();
            let mut outdated = Vec::new();
            for replica in &following {
                let is_marked =
                    partition_of(image, replica.key).is_some_and(|p| must_replace(p, self.node));
                let leader = leader_address(image, replica).filter(|_| !is_marked);
                let mut copying = self.copying.lock();
                let is_current = copying.get(&replica.key).is_some_and(|copying| {
                    copying.replica.id == replica.id
                        && copying.broker_epoch == own.broker_epoch
                        && !copying.task.is_finished()
                });
                if is_current {
                    continue;
                }
                let before = copying.remove(&replica.key);
                let Some(leader) = leader else {
                    outdated.extend(before);
                    continue;
                };
                let fetcher = ReplicaFetcher {
                    registry: Arc::clone(&self.registry),
                    metadata: self.metadata.clone(),
                    peer: self.peers.get(leader, Purpose::Replication),
                    catch_up_peer: self.peers.get(leader, Purpose::CatchUp),
                    urgent_peer: self.peers.get(leader, Purpose::UrgentCatchUp),
                    replica: Arc::clone(replica),
                    follower: Follower::new(self.node, own.broker_epoch),
                    high_watermark: -1,
                    compacted_to: None,
                    removed_at: None,
                    throttle: Arc::clone(&self.received),
                    is_behind: true,
                    can_be_throttled: true,
                    paused_until: None,
                    prepaid: None,
                    has_checked_ids: false,
                };
                // The new task can be aborted before it runs.
                if let Some(before) = &before {
                    before.task.abort();
                }
                let task = tokio::spawn(async move {
                    let _watched = common::tasks::watch("copying a partition from its leader");
                    // Two tasks must not change the same log.
                    stop(before.into_iter().collect()).await;
                    fetcher.run().await;
                });
                copying.insert(
                    replica.key,
                    Copying {
                        replica: Arc::clone(replica),
                        broker_epoch: own.broker_epoch,
                        task,
                    },
                );
            }
            stop(outdated).await;
        })
    }

    /// Begins to lead partitions, and takes in the changes of others.
    fn lead(self: &Arc<Self>, image: &Image, nodes: &Nodes) {
        let online = self.registry.online();
        let mut led = self.led.write();
        led.retain(|key, led| {
            let slot = self.registry.get(*key);
            let is_open = |slot: &Slot| matches!(slot, Slot::Online(partition) if Arc::ptr_eq(partition, &led.partition));
            led.is_current() && slot.as_ref().is_some_and(is_open)
        });
        let mut changed = Vec::new();
        for partition in online {
            let Some(rules) = rules_of(image, partition.key) else {
                continue;
            };
            partition.set_enough_replicas(rules.can_commit(nodes));
            let key = partition.key;
            let known = led.get(&key).filter(|led| {
                Arc::ptr_eq(&led.partition, &partition) && led.epoch == partition.leader_epoch()
            });
            if let Some(known) = known {
                changed.push((Arc::clone(known), rules));
                continue;
            }
            if !partition.leads() || rules.leader_epoch != partition.leader_epoch().0 {
                continue;
            }
            // The election timeout is longer than a round trip and two syncs. A follower that closes a segment needs more syncs.
            partition
                .log()
                .set_replica_timeout(self.timeouts.election * 2);
            let new = LedPartition::new(self.node, partition, &rules, self.lag_max, self.started);
            let new = Arc::new(new);
            if let Some(until) = new.withholds_until() {
                let new = Arc::clone(&new);
                tokio::spawn(async move {
                    let _watched = common::tasks::watch("releasing withheld records");
                    tokio::time::sleep_until(until).await;
                    new.release_withheld();
                });
            }
            led.insert(key, new);
        }
        drop(led);
        self.led_version.send_replace(image.version);
        // An update can wait for the disk. Fetches of other partitions must not wait with it.
        for (led, rules) in changed {
            led.update(&rules);
        }
        self.isr_may_change.notify_one();
    }

    /// Returns the id of this node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the leader epochs of this node's partitions that another node can lead, each with that node. They are those of the metadata: a
    /// partition takes records before `led` has it. In the `uncommitted` epochs, of equally good nodes the one with the most records is chosen.
    pub fn next_leaders(&self, uncommitted: &[LeaderEpochOf]) -> Vec<(LeaderEpochOf, NodeId)> {
        let image = self.metadata.image();
        let nodes = image.nodes();
        let drained: Vec<NodeId> = image.drained_nodes().collect();
        let mut moving = Vec::new();
        for topic in image.topics.values() {
            let partitions = (0i32..).zip(&topic.partitions);
            for (partition, state) in
                partitions.filter(|(_, state)| state.leader == Some(self.node))
            {
                let mut rules = image.rules(topic, state);
                rules.isr.retain(|node| *node != self.node);
                let epoch = LeaderEpochOf {
                    topic: topic.id,
                    partition,
                    epoch: state.leader_epoch,
                };
                let key = PartitionKey {
                    topic: topic.id,
                    index: partition,
                };
                if let Some(led) = self.led(key).filter(|_| uncommitted.contains(&epoch)) {
                    led.sort_by_progress(&mut rules.replicas);
                }
                moving.extend(election::best(&rules, &nodes, &drained).map(|next| (epoch, next)));
            }
        }
        moving
    }

    pub(super) fn led(&self, key: PartitionKey) -> Option<Arc<LedPartition>> {
        self.led.read().get(&key).map(Arc::clone)
    }

    /// Waits until all replicas in sync have deleted the records below `start`. Returns false if another node leads the partition.
    pub async fn wait_until_deleted(&self, key: PartitionKey, start: Offset) -> bool {
        if let Some(led) = self.led(key) {
            // An idle replica that does not fetch any more leaves the ISR because of this.
            led.partition.request_confirmation();
        }
        loop {
            let Some(led) = self.led(key).filter(|led| led.is_current()) else {
                return false;
            };
            if led.wait_until_deleted(start).await {
                return true;
            }
        }
    }

    /// Returns the partitions that this node leads, and of which too few replicas keep up. Their ISR does not show that: it keeps its minimum.
    pub fn stalled(&self) -> BTreeSet<(TopicId, i32)> {
        let nodes = self.metadata.image().nodes();
        let led: Vec<Arc<LedPartition>> = self.led.read().values().map(Arc::clone).collect();
        let keys = led
            .iter()
            .filter(|led| led.is_stalled(&nodes))
            .map(|led| led.partition.key);
        keys.map(|key| (key.topic, key.index)).collect()
    }

    /// Returns the replicas of other nodes that are not in sync and lack records of partitions that this node leads.
    pub fn behind(&self) -> Vec<ReplicaBehind> {
        let image = self.metadata.image();
        let led: Vec<Arc<LedPartition>> = self.led.read().values().map(Arc::clone).collect();
        let mut found = Vec::new();
        for led in led {
            let key = led.partition.key;
            let Some(rules) = rules_of(&image, key).filter(|r| r.isr.len() < r.replicas.len())
            else {
                continue;
            };
            let behind = led.behind(&rules).into_iter();
            let lacking = behind.filter(|(node, _)| !rules.isr.contains(node));
            found.extend(lacking.map(|(node, records)| ReplicaBehind {
                topic: key.topic,
                partition: key.index,
                node,
                records,
                bytes: led.bytes_of(records),
                throttle: self.sent.rates(&image, key).lowest(),
            }));
        }
        found
    }
}

/// Ends tasks, and waits until they have ended.
async fn stop(outdated: Vec<Copying>) {
    for copying in &outdated {
        copying.task.abort();
    }
    for copying in outdated {
        // The task was aborted.
        let _ = copying.task.await;
    }
}

/// Returns the node that a replica follows, and its address for other nodes.
pub(super) fn leader_address<'a>(image: &'a Image, replica: &Replica) -> Option<(NodeId, &'a str)> {
    let leader = replica.leader?;
    let member = image.brokers.get(&leader)?.member.as_ref()?;
    Some((leader, &member.address))
}

fn partition_of(image: &Image, key: PartitionKey) -> Option<&PartitionState> {
    image.partition((key.topic, key.index))
}

fn rules_of(image: &Image, key: PartitionKey) -> Option<ConfiguredPartition> {
    let topic = image.topic_by_id(key.topic)?;
    let state = partition_of(image, key)?;
    Some(image.rules(topic, state))
}
