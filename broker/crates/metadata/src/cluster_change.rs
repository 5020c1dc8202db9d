//! A change of nodes and partitions that the controller has decided.
//!
//! The controller decides from the current image, and the change has the new states. So all nodes apply it in the same way, whatever release they
//! run. A partition that has changed meanwhile keeps its state.

use std::{collections::BTreeMap, sync::Arc};

use common::units::{NodeId, TopicId};
use replication::{
    lacking_ids::free_lost_ids,
    partition::{ConfiguredPartition, NodeState, Nodes, PartitionState},
};
use security::Protocol;
use serde::{Deserialize, Serialize};

use crate::{
    image::{Image, Topic},
    outcome::Outcome,
};

/// The host and the port that clients of each listener connect to, by the name of the listener. It is empty for a broker whose only
/// listener is `PLAINTEXT`.
pub type Endpoints = BTreeMap<String, (String, u16)>;

/// The number of replicas that a topic gets.
pub const REPLICAS: usize = 3;

/// A broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broker {
    /// The host that clients of the first listener connect to.
    pub host: String,
    /// The port that clients of the first listener connect to.
    pub port: u16,
    /// The rack of the broker.
    pub rack: Option<String>,
    /// The addresses of the listeners.
    #[serde(default, skip_serializing_if = "Endpoints::is_empty")]
    pub listeners: Endpoints,
    /// The broker as a member of a cluster of several nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<Member>,
}

impl Broker {
    /// Returns the host and the port for the clients of a listener; `None` if the broker does not have the listener.
    pub fn address(&self, listener: &str) -> Option<(&str, u16)> {
        if self.listeners.is_empty() {
            return (listener == Protocol::Plaintext.name()).then_some((&self.host, self.port));
        }
        let (host, port) = self.listeners.get(listener)?;
        Some((host, *port))
    }
}

/// A broker that belongs to a cluster of several nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The address for other nodes: HOST:PORT.
    pub address: String,
    /// The id of the broker's metadata log. An empty data folder gets a new one.
    pub raft_id: u64,
    /// The number of the broker's last start.
    pub start: u64,
    /// Identifies the broker's last start in the order of all starts.
    pub broker_epoch: i64,
    /// Whether the broker leads nothing and joins no ISR.
    pub fenced: bool,
    /// Whether other brokers lead its partitions and get new replicas, until it starts again.
    #[serde(default, skip_serializing_if = "is_false")]
    pub drained: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_false(value: &bool) -> bool {
    !value
}

/// The new state of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionChange {
    /// The id of the topic.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// The partition epoch from which the change was decided.
    pub from_epoch: i32,
    /// The new state.
    pub state: PartitionState,
}

/// New states of brokers and partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterChange {
    /// The brokers by id.
    #[serde(default)]
    pub brokers: BTreeMap<NodeId, Broker>,
    /// The partitions.
    #[serde(default)]
    pub partitions: Vec<PartitionChange>,
    /// Brokers that do not belong to the cluster any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<NodeId>,
}

impl ClusterChange {
    /// Returns whether nothing changes.
    pub fn is_empty(&self) -> bool {
        self.brokers.is_empty() && self.partitions.is_empty() && self.removed.is_empty()
    }

    pub(super) fn apply(self, image: &mut Image) -> Outcome {
        image.brokers.extend(self.brokers);
        image.brokers.retain(|id, _| !self.removed.contains(id));
        if !self.removed.is_empty() {
            image.agree_on_settings();
        }
        for change in self.partitions {
            let name = image.topic_by_id(change.topic_id).map(|t| t.name.clone());
            let topic = name.and_then(|name| image.topics.get_mut(&name));
            let index = usize::try_from(change.partition).unwrap_or(usize::MAX);
            if let Some(topic) = topic
                && topic
                    .partitions
                    .get(index)
                    .is_some_and(|state| state.partition_epoch == change.from_epoch)
                && let Some(state) = Arc::make_mut(topic).partitions.get_mut(index)
            {
                *state = change.state;
            }
        }
        Outcome::Done
    }
}

impl Image {
    /// Returns a partition by its topic's id and its index.
    pub fn partition(&self, (topic, index): (TopicId, i32)) -> Option<&PartitionState> {
        let partitions = &self.topic_by_id(topic)?.partitions;
        partitions.get(usize::try_from(index).ok()?)
    }

    /// Returns the brokers for the rules of replication.
    pub fn nodes(&self) -> Nodes {
        let state = |broker: &Broker| {
            let member = broker.member.as_ref();
            NodeState {
                start: member.map_or(0, |member| member.start),
                broker_epoch: member.map_or(0, |member| member.broker_epoch),
                fenced: member.is_some_and(|member| member.fenced),
                delays_commits: false,
            }
        };
        let brokers = self.brokers.iter();
        brokers.map(|(id, broker)| (*id, state(broker))).collect()
    }

    /// Returns whether a broker is registered and not fenced.
    pub fn is_live(&self, id: NodeId) -> bool {
        let broker = self.brokers.get(&id);
        broker.is_some_and(|broker| broker.member.as_ref().is_none_or(|m| !m.fenced))
    }

    /// Returns the brokers that are alive.
    pub fn live_brokers(&self) -> impl Iterator<Item = (NodeId, &Broker)> {
        let brokers = self.brokers.iter().map(|(id, broker)| (*id, broker));
        brokers.filter(|(id, _)| self.is_live(*id))
    }

    /// Returns the brokers that can get replicas: those that are alive and not drained.
    pub fn open_brokers(&self) -> impl Iterator<Item = (NodeId, &Broker)> {
        self.live_brokers()
            .filter(|(_, broker)| !is_drained(broker))
    }

    /// Returns the nodes that an operator has drained.
    pub fn drained_nodes(&self) -> impl Iterator<Item = NodeId> {
        let drained = self.brokers.iter().filter(|(_, broker)| is_drained(broker));
        drained.map(|(id, _)| *id)
    }

    /// Returns new partitions with these replicas. Those of fenced brokers are not in sync.
    pub(super) fn new_partitions(&self, assignments: Vec<Vec<NodeId>>) -> Vec<PartitionState> {
        let is_live = |id: &NodeId| {
            let member = self
                .brokers
                .get(id)
                .and_then(|broker| broker.member.as_ref());
            member.is_none_or(|member| !member.fenced)
        };
        let new = |replicas: Vec<NodeId>| {
            let mut state = PartitionState::new(replicas);
            if state.replicas.iter().any(is_live) {
                state.isr.retain(is_live);
                state.leader = state.isr.first().copied();
            }
            state
        };
        assignments.into_iter().map(new).collect()
    }

    /// Returns the replicas that clients see as in sync.
    pub fn live_isr(&self, partition: &PartitionState) -> Vec<NodeId> {
        partition.in_sync(&self.nodes())
    }

    /// Returns whether a broker can take records of a partition of which it has a replica.
    pub fn is_available(&self, partition: &PartitionState, broker: NodeId) -> bool {
        let member = self.brokers.get(&broker).and_then(|b| b.member.as_ref());
        !member.is_some_and(|member| member.fenced) && !partition.offline.contains(&broker)
    }

    /// Returns whether the cluster has or can have several nodes.
    pub fn has_members(&self) -> bool {
        self.brokers.values().any(|broker| broker.member.is_some())
    }

    /// Frees the message ids that no replica has. Below level 3 they were free, and an upgrade must not stop producers.
    pub(super) fn free_lost_ids(&mut self) {
        for topic in self.topics.values_mut() {
            Arc::make_mut(topic)
                .partitions
                .iter_mut()
                .for_each(free_lost_ids);
        }
    }

    /// Returns a partition of a topic for the rules of replication.
    pub fn rules(&self, topic: &Topic, partition: &PartitionState) -> ConfiguredPartition {
        ConfiguredPartition {
            state: partition.clone(),
            min_insync_replicas: self
                .min_insync_replicas(&topic.configs, partition.replica_count()),
        }
    }
}

fn is_drained(broker: &Broker) -> bool {
    broker.member.as_ref().is_some_and(|member| member.drained)
}

#[cfg(any(test, feature = "testing"))]
impl Image {
    /// Returns the metadata of three nodes, of which some are lost. The broker epoch of each is its id.
    pub fn of_three_nodes(lost: &[NodeId]) -> Self {
        let mut image = Self::of_three_nodes_at_first_level(lost);
        image.level = peers::level::Level::FLOOR;
        image
    }

    /// Returns such metadata as release 0.1.0 has stored it.
    pub fn of_three_nodes_at_first_level(lost: &[NodeId]) -> Self {
        let broker = |id: NodeId| Broker {
            host: format!("h{id}"),
            port: 9092,
            rack: None,
            listeners: Endpoints::new(),
            member: Some(Member {
                address: format!("h{id}:9093"),
                raft_id: 1,
                start: 1,
                broker_epoch: id.0.into(),
                fenced: lost.contains(&id),
                drained: false,
            }),
        };
        let mut image = Self::default();
        image.apply(crate::Command::ChangeCluster(ClusterChange {
            brokers: (1..=3).map(NodeId).map(|id| (id, broker(id))).collect(),
            ..ClusterChange::default()
        }));
        image
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;

    #[test]
    fn partitions_are_stored_as_earlier_releases_store_them() {
        let alone = r#"{"leader":1,"leader_epoch":0,"replicas":[1],"isr":[1]}"#;
        let moving = r#"{"leader":-1,"leader_epoch":0,"replicas":[1,2],"isr":[1,2],"reassignment":[[1],[2]]}"#;
        let without_leader = PartitionState {
            leader: None,
            reassignment: Some([vec![NodeId(1)], vec![NodeId(2)]].into()),
            ..PartitionState::new(vec![NodeId(1), NodeId(2)])
        };
        for (json, state) in [
            (alone, PartitionState::new(vec![NodeId(1)])),
            (moving, without_leader),
        ] {
            assert_eq!(serde_json::to_string(&state).unwrap(), json);
            assert_eq!(serde_json::from_str::<PartitionState>(json).unwrap(), state);
        }
    }

    #[test]
    fn a_change_of_a_partition_that_has_changed_meanwhile_is_ignored() {
        let mut image = Image::default();
        let topic_id = TopicId::from_u128(1);
        image.apply(Command::CreateTopic {
            header_version: crate::HeaderVersion::FIRST,
            name: "t".into(),
            topic_id,
            assignments: vec![vec![NodeId(1), NodeId(2)]],
            configs: BTreeMap::new(),
        });
        let change = |from_epoch, leader| {
            let mut state = PartitionState::new(vec![NodeId(1), NodeId(2)]);
            state.leader = Some(leader);
            state.partition_epoch = from_epoch + 1;
            let change = PartitionChange {
                topic_id,
                partition: 0,
                from_epoch,
                state,
            };
            Command::ChangeCluster(ClusterChange {
                partitions: vec![change],
                ..ClusterChange::default()
            })
        };
        image.apply(change(0, NodeId(2)));
        image.apply(change(0, NodeId(1)));
        assert_eq!(image.topics["t"].partitions[0].leader, Some(NodeId(2)));
        image.apply(change(1, NodeId(1)));
        assert_eq!(image.topics["t"].partitions[0].leader, Some(NodeId(1)));
    }
}
