//! Defines the changes of the metadata that are written to its log. Names of variants and fields must not change,
//! because logs of earlier releases have them.

use std::{collections::BTreeMap, fmt};

use common::units::{NodeId, TopicId};
use peers::level::Level;
use serde::{Deserialize, Serialize};
use settings::SettingValues;

use crate::{
    access::AccessCommand,
    bridge_job::BridgeCommand,
    cluster_change::{ClusterChange, Endpoints},
    header_version::HeaderVersion,
    key_placement::{KEY_PLACEMENT_LEVEL, PlacementChange, Seal},
    replay_job::JobCommand,
};

/// A change of the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Creates the cluster. This is the first command of its log.
    InitCluster {
        /// The id of the cluster: 22 characters, as in Kafka.
        cluster_id: String,
    },
    /// Registers a broker that has started.
    RegisterBroker {
        /// The id of the broker.
        id: NodeId,
        /// The host that clients connect to.
        host: String,
        /// The port that clients connect to.
        port: u16,
        /// The rack of the broker.
        rack: Option<String>,
        /// The addresses of the listeners.
        #[serde(default, skip_serializing_if = "Endpoints::is_empty")]
        listeners: Endpoints,
    },
    /// Creates a topic.
    CreateTopic {
        /// The name of the topic.
        name: String,
        /// The id of the topic, which the proposing broker has generated.
        topic_id: TopicId,
        /// The replicas of each partition. The first one is the leader.
        assignments: Vec<Vec<NodeId>>,
        /// The settings that differ from the defaults.
        configs: BTreeMap<String, String>,
        /// The rules by which the topic treats headers.
        #[serde(
            default,
            rename = "level",
            skip_serializing_if = "HeaderVersion::is_first"
        )]
        header_version: HeaderVersion,
    },
    /// Creates the internal topic of share groups.
    CreateShareStateTopic {
        /// The id of the topic.
        topic_id: TopicId,
        /// The replicas of each partition.
        assignments: Vec<Vec<NodeId>>,
        /// The settings that differ from the defaults.
        configs: BTreeMap<String, String>,
    },
    /// Deletes a topic. Its folders are removed afterwards.
    DeleteTopic {
        /// The id of the topic.
        topic_id: TopicId,
    },
    /// Notes that the folders of a deleted topic are removed.
    TopicFilesRemoved {
        /// The id of the topic.
        topic_id: TopicId,
        /// The broker that has removed its folders. Logs of single nodes lack this field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        broker: Option<NodeId>,
    },
    /// Adds partitions to a topic.
    CreatePartitions {
        /// The id of the topic.
        topic_id: TopicId,
        /// The replicas of each new partition.
        added: Vec<Vec<NodeId>>,
        /// The number of partitions that the topic must have, otherwise nothing changes. Logs of release 0.1 lack this
        /// field.
        #[serde(default)]
        existing: Option<usize>,
        /// The time of the request, in epoch milliseconds. Logs of releases before 0.4.0 lack this field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        time_ms: Option<i64>,
        /// The seal that the topic must still have; `None` if it may hold schedule keys.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seal: Option<Seal>,
    },
    /// Changes what a topic has learned about its schedule keys.
    PlaceKeys {
        /// The id of the topic.
        topic_id: TopicId,
        /// The change.
        change: PlacementChange,
    },
    /// Changes settings of a topic.
    AlterTopicConfig {
        /// The id of the topic.
        topic_id: TopicId,
        /// The new values; `None` restores the default.
        changes: BTreeMap<String, Option<String>>,
    },
    /// Changes settings of one broker or of all brokers.
    AlterBrokerConfig {
        /// The id of the broker; empty for all brokers.
        broker: String,
        /// The new values; `None` restores the value with which the broker was started.
        changes: BTreeMap<String, Option<String>>,
    },
    /// Changes settings of a consumer group.
    AlterGroupConfig {
        /// The id of the group.
        group: String,
        /// The new values; `None` restores the value of the broker.
        changes: BTreeMap<String, Option<String>>,
    },
    /// Changes settings of a client metrics subscription.
    AlterClientMetricsConfig {
        /// The name of the subscription.
        subscription: String,
        /// The new values; `None` restores the default.
        changes: BTreeMap<String, Option<String>>,
    },
    /// Reserves a block of producer ids for a broker (KIP-730).
    AllocateProducerIds {
        /// The number of ids.
        count: i64,
        /// The lowest id of the block. Logs of clusters below level 3 lack this field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        not_below: Option<i64>,
    },
    /// Changes brokers and partitions of a cluster of several nodes.
    ChangeCluster(ClusterChange),
    /// Creates or changes a replay job.
    ReplayJob(JobCommand),
    /// Creates or changes a forward job or a pull job.
    #[serde(rename = "forward_job")]
    BridgeJob(BridgeCommand),
    /// Replaces the state of a pull job.
    SavePullState {
        /// See [`settings::PullOptions::state_key`].
        key: String,
        /// The new state.
        state: crate::pull_state::PullState,
    },
    /// Changes the facts about backups and restores.
    Backup(crate::backup_state::BackupCommand),
    /// Changes users, ACLs or quotas.
    Access(AccessCommand),
    /// Raises the level of the cluster. Only `Metadata::raise_level` proposes it.
    RaiseLevel {
        /// The new level.
        #[serde(deserialize_with = "Level::deserialize_supported")]
        level: Level,
        /// The shared settings, as the files of all nodes have them.
        settings: SettingValues,
    },
    /// Notes how a single node has treated ended schedules before its upgrade. In a cluster, the level shows that.
    KeepEndedRule {
        /// See [`Topic::forgot_ended`](crate::Topic::forgot_ended).
        forgot: bool,
    },
    /// Changes [`Image::awaits_replicas`](crate::Image::awaits_replicas).
    AwaitReplicas {
        /// The new value.
        awaits: bool,
    },
    /// Notes the shared settings that the settings file of a node has.
    DeclareSettings {
        /// The id of the node.
        node: NodeId,
        /// The values of its file.
        settings: SettingValues,
    },
}

impl Command {
    /// Returns the level from which on all nodes can apply the command.
    pub(super) fn level(&self) -> Level {
        match self {
            Self::RaiseLevel { level, .. } => *level,
            Self::AwaitReplicas { .. } => Level(5),
            Self::PlaceKeys { .. } | Self::CreatePartitions { seal: Some(_), .. } => {
                KEY_PLACEMENT_LEVEL
            }
            Self::InitCluster { .. }
            | Self::RegisterBroker { .. }
            | Self::DeleteTopic { .. }
            | Self::TopicFilesRemoved { .. }
            | Self::CreatePartitions { .. }
            | Self::AlterTopicConfig { .. }
            | Self::AlterBrokerConfig { .. }
            | Self::CreateTopic { .. }
            | Self::AlterGroupConfig { .. }
            | Self::AlterClientMetricsConfig { .. }
            | Self::AllocateProducerIds { .. }
            | Self::ChangeCluster(_)
            | Self::ReplayJob(
                JobCommand::Create { .. }
                | JobCommand::SetState { .. }
                | JobCommand::Advance { .. }
                | JobCommand::Remove { .. },
            )
            | Self::BridgeJob(
                BridgeCommand::Create { .. }
                | BridgeCommand::Define { .. }
                | BridgeCommand::SetPaused { .. }
                | BridgeCommand::Advance { .. }
                | BridgeCommand::Request { .. }
                | BridgeCommand::Remove { .. },
            )
            | Self::Access(
                AccessCommand::AddUser { .. }
                | AccessCommand::AlterCredentials { .. }
                | AccessCommand::CreateAcls { .. }
                | AccessCommand::DeleteAcls(_)
                | AccessCommand::AlterQuotas(_),
            )
            | Self::SavePullState { .. }
            | Self::Backup(_)
            | Self::CreateShareStateTopic { .. }
            | Self::KeepEndedRule { .. }
            | Self::DeclareSettings { .. } => Level::FLOOR,
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InitCluster { cluster_id } => write!(f, "init cluster {cluster_id}"),
            Self::RegisterBroker { id, .. } => write!(f, "register broker {id}"),
            Self::CreateTopic { name, topic_id, .. } => write!(f, "create topic {name} {topic_id}"),
            Self::CreateShareStateTopic { .. } => write!(f, "create the topic of share groups"),
            Self::DeleteTopic { topic_id } => write!(f, "delete topic {topic_id}"),
            Self::TopicFilesRemoved { topic_id, .. } => write!(f, "files removed of {topic_id}"),
            Self::CreatePartitions {
                topic_id, added, ..
            } => {
                write!(f, "add {} partitions to {topic_id}", added.len())
            }
            Self::PlaceKeys { topic_id, .. } => write!(f, "place the schedule keys of {topic_id}"),
            Self::AlterTopicConfig { topic_id, .. } => write!(f, "alter config of {topic_id}"),
            Self::AlterBrokerConfig { broker, .. } => {
                write!(f, "alter config of broker {broker:?}")
            }
            Self::AlterGroupConfig { group, .. } => write!(f, "alter config of group {group:?}"),
            Self::AlterClientMetricsConfig { subscription, .. } => {
                write!(f, "alter config of client metrics {subscription:?}")
            }
            Self::AllocateProducerIds { count, .. } => write!(f, "allocate {count} producer ids"),
            Self::ChangeCluster(change) => write!(
                f,
                "change {} brokers and {} partitions",
                change.brokers.len(),
                change.partitions.len()
            ),
            Self::ReplayJob(command) => write!(f, "replay job: {command}"),
            Self::BridgeJob(command) => write!(f, "forward job: {command}"),
            Self::KeepEndedRule { .. } => f.write_str("keep the rule for ended schedules"),
            Self::AwaitReplicas { awaits } => write!(f, "let topics await replicas: {awaits}"),
            Self::SavePullState { key, .. } => write!(f, "save the pull state {key}"),
            Self::Backup(_) => f.write_str("change the state of backups"),
            Self::Access(command) => command.fmt(f),
            Self::RaiseLevel { level, .. } => write!(f, "raise the level to {level}"),
            Self::DeclareSettings { node, .. } => write!(f, "declare the settings of node {node}"),
        }
    }
}
