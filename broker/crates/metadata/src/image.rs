//! Defines the metadata of one moment, and how a command changes it.

use std::{collections::BTreeMap, sync::Arc};

use common::{
    partitioner::{LEARNED_SETTING, Partitioners},
    record_defaults::TOMBSTONES_SETTING,
    units::{NodeId, PartitionKey, TopicId},
};
use kafka_compat::record_headers::HeaderRules;
use peers::{
    ClusterName, Restore,
    level::{Level, LevelTooLow},
};
use replication::partition::PartitionState;
use serde::{Deserialize, Serialize};
use settings::topic_config::{COPIED_HEADERS, ENDED_SCHEDULES, INVALID_HEADERS};

use crate::{
    access::Access,
    backup_state::BackupState,
    bridge_job::{BridgeCommand, BridgeJob},
    cluster_change::Broker,
    command::Command,
    header_version::HeaderVersion,
    internal_topics::{SHARE_GROUP_STATE, is_internal},
    key_placement::{KeyPlacement, PlacementChange, Seal},
    outcome::Outcome,
    pull_state::PullState,
    replay_job::ReplayJob,
    shared_settings::SharedSettings,
};

/// The cluster metadata of one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The number of applied commands.
    pub version: u64,
    /// The id of the cluster: 22 characters, as in Kafka.
    pub cluster_id: String,
    /// The id of the broker that is the controller.
    pub controller: NodeId,
    /// The brokers by id.
    pub brokers: BTreeMap<NodeId, Broker>,
    /// The topics by name.
    pub topics: BTreeMap<String, Arc<Topic>>,
    /// Deleted topics whose folders may still exist.
    pub deleting: BTreeMap<TopicId, Arc<Topic>>,
    /// The first producer id that is not reserved yet.
    pub next_producer_id: i64,
    /// See [`Self::first_producer_id_since_recovery`]. Earlier releases derive it from the next id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered_at_producer_id: Option<i64>,
    /// The last restore from a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// The facts about backups and restores.
    #[serde(default, skip_serializing_if = "BackupState::is_empty")]
    pub backup: BackupState,
    /// Settings that clients have changed, by the id of the broker; "" for all brokers.
    #[serde(default)]
    pub broker_configs: BTreeMap<String, BTreeMap<String, String>>,
    /// The settings of consumer groups, by group id.
    #[serde(default)]
    pub group_configs: BTreeMap<String, BTreeMap<String, String>>,
    /// The settings of client metrics subscriptions, by name.
    #[serde(default)]
    pub client_metrics_configs: BTreeMap<String, BTreeMap<String, String>>,
    /// The replay jobs by id.
    #[serde(default)]
    pub replay_jobs: BTreeMap<String, Arc<ReplayJob>>,
    /// The forward jobs and pull jobs by id.
    #[serde(default, rename = "forward_jobs")]
    pub bridge_jobs: BTreeMap<String, Arc<BridgeJob>>,
    /// The states of pull jobs, by [`settings::PullOptions::state_key`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pull_states: BTreeMap<String, Arc<PullState>>,
    /// The users, ACLs and quotas.
    #[serde(default, skip_serializing_if = "Access::is_unused")]
    pub access: Arc<Access>,
    /// The level of the cluster. A node that runs alone keeps the first level, and uses all features.
    #[serde(
        default,
        skip_serializing_if = "Level::is_first",
        deserialize_with = "Level::deserialize_supported"
    )]
    pub level: Level,
    /// The settings that all nodes use. Empty on a node that runs alone.
    #[serde(default, skip_serializing_if = "SharedSettings::is_empty")]
    pub shared_settings: Arc<SharedSettings>,
    /// Whether the cluster has grown from a single node, and its topics get their replicas when it first has three nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_replicas: bool,
    /// The names of `topics` by id. Derived, not stored.
    #[serde(skip)]
    names: BTreeMap<TopicId, String>,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// The name of the topic.
    pub name: String,
    /// The id of the topic.
    pub id: TopicId,
    /// The partitions, by number.
    pub partitions: Vec<PartitionState>,
    /// The settings that differ from the defaults.
    pub configs: BTreeMap<String, String>,
    /// Whether the broker keeps its own state in this topic.
    pub internal: bool,
    /// The rules by which the topic treats headers.
    #[serde(
        default,
        rename = "level",
        skip_serializing_if = "HeaderVersion::is_first"
    )]
    pub header_version: HeaderVersion,
    /// Whether the topic forgot ended schedules before its upgrade to level 4. Only topics with [`HeaderVersion::FIRST`] have this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forgot_ended: Option<bool>,
    /// When partitions were last added, in epoch milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grown_ms: Option<i64>,
    /// The facts about the schedule keys and message ids.
    #[serde(default, skip_serializing_if = "KeyPlacement::is_default")]
    pub key_placement: KeyPlacement,
}

impl Topic {
    /// Returns a topic without records. Its first partitioners can be among its settings.
    pub fn new(
        (name, id): (String, TopicId),
        partitions: Vec<PartitionState>,
        mut configs: BTreeMap<String, String>,
        header_version: HeaderVersion,
    ) -> Self {
        let key_placement = if header_version > HeaderVersion::OF_LEVEL_3 {
            let listed = configs.remove(LEARNED_SETTING).unwrap_or_default();
            KeyPlacement::new(Partitioners::listed(&listed))
        } else {
            KeyPlacement::default()
        };
        Self {
            internal: is_internal(&name) && name != SHARE_GROUP_STATE,
            name,
            id,
            partitions,
            configs,
            header_version,
            forgot_ended: None,
            grown_ms: None,
            key_placement,
        }
    }

    /// Returns whether the topic remembers ended schedules.
    pub fn remembers_ended(&self) -> bool {
        let own = self.configs.get(ENDED_SCHEDULES);
        own.map_or(self.forgot_ended != Some(true), |value| {
            value.trim() == "remember"
        })
    }

    /// Returns whether release 0.2.0 may have been the last to serve the topic, and no upgrade has noted that.
    pub fn lacks_ended_rule(&self) -> bool {
        self.header_version.is_first() && !self.internal && self.forgot_ended.is_none()
    }

    /// Returns how the topic treats the headers of produced records.
    pub fn header_rules(&self) -> HeaderRules {
        let is_earlier = self.header_version.is_first();
        let own = self.configs.get(COPIED_HEADERS);
        HeaderRules {
            obeys_copies: own.map_or(is_earlier, |value| value.trim() == "obey"),
            sets_aside: (self.configs.get(INVALID_HEADERS))
                .is_some_and(|value| value.trim() == "set-aside"),
            has_quoted_keys: is_earlier,
            stores_tombstones: (self.configs.get(TOMBSTONES_SETTING))
                .map_or(self.header_version > HeaderVersion::OF_LEVEL_3, |value| {
                    value.trim() == "store"
                }),
        }
    }
}

impl Image {
    /// Returns the name of a cluster that begins with this metadata.
    pub fn cluster_name(&self, generation: u32) -> ClusterName {
        ClusterName {
            restore: self.restore,
            ..ClusterName::new(&self.cluster_id, generation)
        }
    }

    /// Returns the id of the node that leads a partition.
    pub fn leader_of(&self, key: PartitionKey) -> Option<NodeId> {
        self.partition((key.topic, key.index))?.leader
    }

    /// Sets a setting for all nodes, in the metadata of a node that does not run.
    pub fn set_for_all_nodes(&mut self, name: &str, value: &str) {
        // A value for one node would win over that for all.
        for own in self.broker_configs.values_mut() {
            own.remove(name);
        }
        self.apply(Command::AlterBrokerConfig {
            broker: String::new(),
            changes: BTreeMap::from([(name.into(), Some(value.into()))]),
        });
    }

    /// Returns the topic with this id.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(&id)?)
    }

    /// Returns a stored image with its derived fields filled in.
    #[must_use]
    pub fn restored(mut self) -> Self {
        let names = self.topics.values().map(|t| (t.id, t.name.clone()));
        self.names = names.collect();
        self
    }

    /// Changes a forward or pull job, and removes the states that have neither a job nor a topic.
    fn change_job(&mut self, command: BridgeCommand) -> Outcome {
        let jobs = self
            .bridge_jobs
            .values()
            .filter_map(|job| job.options.pull.as_ref());
        let used: Vec<_> = jobs.map(settings::PullOptions::state_key).collect();
        self.pull_states.retain(|key, _| {
            used.contains(key)
                || key
                    .split_once('/')
                    .is_some_and(|(topic, _)| self.topics.contains_key(topic))
        });
        command.apply(&mut self.bridge_jobs)
    }

    /// Fails if the level of the cluster does not allow a command. A node that runs alone has all features.
    pub(super) fn check_level(&self, command: &Command) -> Result<(), LevelTooLow> {
        if !self.has_members() {
            return Ok(());
        }
        self.level
            .require(command.level(), format_args!("the change '{command}'"))
    }

    /// Returns whether no node of the last release can take part. A node that runs alone has all features.
    pub fn is_upgraded(&self) -> bool {
        !self.has_members() || self.level >= Level::LATEST
    }

    /// Returns why share groups cannot be used, if a user's topic has the name that they need.
    pub fn share_topic_conflict(&self) -> Option<String> {
        let is_taken = !self.topics.get(SHARE_GROUP_STATE)?.internal;
        is_taken.then(|| {
            format!(
                "share groups need the name of the topic {SHARE_GROUP_STATE}; delete it with kafka-topics"
            )
        })
    }

    fn add_topic(&mut self, topic: Topic) -> Outcome {
        if self.topics.contains_key(&topic.name) {
            return Outcome::TopicExists;
        }
        self.names.insert(topic.id, topic.name.clone());
        self.topics.insert(topic.name.clone(), Arc::new(topic));
        Outcome::Done
    }

    /// Applies one command. This is deterministic: the same commands result in the same image on every node.
    pub fn apply(&mut self, command: Command) -> Outcome {
        self.version += 1;
        match command {
            Command::InitCluster { cluster_id } => {
                self.cluster_id = cluster_id;
                Outcome::Done
            }
            Command::RegisterBroker {
                id,
                host,
                port,
                rack,
                listeners,
            } => {
                self.controller = id;
                let broker = Broker {
                    host,
                    port,
                    rack,
                    listeners,
                    member: None,
                };
                self.brokers.insert(id, broker);
                Outcome::Done
            }
            Command::CreateTopic {
                name,
                topic_id,
                assignments,
                configs,
                header_version,
            } => {
                let partitions = self.new_partitions(assignments);
                self.add_topic(Topic::new(
                    (name, topic_id),
                    partitions,
                    configs,
                    header_version,
                ))
            }
            Command::CreateShareStateTopic {
                topic_id,
                assignments,
                configs,
            } => {
                let named = (SHARE_GROUP_STATE.to_owned(), topic_id);
                let partitions = self.new_partitions(assignments);
                self.add_topic(Topic {
                    internal: true,
                    ..Topic::new(named, partitions, configs, HeaderVersion::FIRST)
                })
            }
            Command::DeleteTopic { topic_id } => {
                let Some(topic) = self.topic_by_id(topic_id).cloned() else {
                    return Outcome::NoSuchTopic;
                };
                self.topics.remove(&topic.name);
                self.names.remove(&topic_id);
                self.deleting.insert(topic_id, topic);
                Outcome::Done
            }
            Command::TopicFilesRemoved { topic_id, broker } => self.remove_files(topic_id, broker),
            Command::CreatePartitions {
                topic_id,
                added,
                existing,
                time_ms,
                seal,
            } => self.add_partitions(topic_id, added, (existing, seal), time_ms),
            Command::PlaceKeys { topic_id, change } => self.place_keys(topic_id, change),
            Command::AlterTopicConfig { topic_id, changes } => self.edit(topic_id, |topic| {
                alter(&mut topic.configs, changes);
                Outcome::Done
            }),
            Command::AlterBrokerConfig { broker, changes } => {
                alter_of(&mut self.broker_configs, broker, changes)
            }
            Command::AlterGroupConfig { group, changes } => {
                alter_of(&mut self.group_configs, group, changes)
            }
            Command::AlterClientMetricsConfig {
                subscription,
                changes,
            } => alter_of(&mut self.client_metrics_configs, subscription, changes),
            Command::AllocateProducerIds { count, not_below } => {
                self.allocate_producer_ids(count, not_below)
            }
            Command::ChangeCluster(change) => change.apply(self),
            Command::ReplayJob(command) => command.apply(&mut self.replay_jobs),
            Command::BridgeJob(command) => self.change_job(command),
            Command::SavePullState { key, state } => state.apply(key, &mut self.pull_states),
            Command::Backup(command) => self.backup.apply(command),
            Command::Access(command) => command.apply(Arc::make_mut(&mut self.access)),
            Command::RaiseLevel { level, settings } => self.raise_level(level, settings),
            Command::AwaitReplicas { awaits } => {
                self.awaits_replicas = awaits;
                Outcome::Done
            }
            Command::KeepEndedRule { forgot } => self.keep_ended_rule(forgot),
            Command::DeclareSettings { node, settings } => self.declare_settings(node, settings),
        }
    }

    fn add_partitions(
        &mut self,
        topic_id: TopicId,
        added: Vec<Vec<NodeId>>,
        (existing, seal): (Option<usize>, Option<Seal>),
        time_ms: Option<i64>,
    ) -> Outcome {
        let added = self.new_partitions(added);
        self.edit(topic_id, |topic| {
            if existing.is_some_and(|existing| existing != topic.partitions.len()) {
                return Outcome::OtherPartitions;
            }
            if seal.is_some() && seal != topic.key_placement.seal {
                return Outcome::Unsealed;
            }
            topic.key_placement.grow(topic.partitions.len(), seal);
            topic.partitions.extend(added);
            topic.grown_ms = time_ms;
            Outcome::Done
        })
    }

    fn place_keys(&mut self, topic_id: TopicId, change: PlacementChange) -> Outcome {
        let version = self.version;
        self.edit(topic_id, |topic| {
            change.apply(&mut topic.key_placement, topic.partitions.len(), version)
        })
    }

    /// Lets the topics of earlier releases treat ended schedules as they have done so far.
    pub(super) fn keep_ended_rule(&mut self, forgot: bool) -> Outcome {
        for topic in self.topics.values_mut() {
            if topic.lacks_ended_rule() {
                Arc::make_mut(topic).forgot_ended = Some(forgot);
            }
        }
        Outcome::Done
    }

    /// Notes that a broker has removed its folders of a deleted topic. The topic is forgotten when no broker has any.
    fn remove_files(&mut self, id: TopicId, broker: Option<NodeId>) -> Outcome {
        let Some(topic) = self.deleting.get_mut(&id) else {
            return Outcome::NoSuchTopic;
        };
        let partitions = &mut Arc::make_mut(topic).partitions;
        for partition in &mut *partitions {
            let is_other = |replica: &NodeId| broker.is_some_and(|broker| *replica != broker);
            partition.replicas.retain(is_other);
        }
        if partitions
            .iter()
            .all(|partition| partition.replicas.is_empty())
        {
            self.deleting.remove(&id);
        }
        Outcome::Done
    }

    fn edit(&mut self, id: TopicId, change: impl FnOnce(&mut Topic) -> Outcome) -> Outcome {
        let name = self.names.get(&id);
        match name.and_then(|name| self.topics.get_mut(name)) {
            Some(topic) => change(Arc::make_mut(topic)),
            None => Outcome::NoSuchTopic,
        }
    }
}

/// Changes settings; `None` removes a setting.
pub fn alter(configs: &mut BTreeMap<String, String>, changes: BTreeMap<String, Option<String>>) {
    for (key, value) in changes {
        match value {
            Some(value) => configs.insert(key, value),
            None => configs.remove(&key),
        };
    }
}

/// Changes the settings of a broker, group or subscription. Its entry is removed when it has no settings left.
fn alter_of(
    all: &mut BTreeMap<String, BTreeMap<String, String>>,
    name: String,
    changes: BTreeMap<String, Option<String>>,
) -> Outcome {
    alter(all.entry(name).or_default(), changes);
    all.retain(|_, configs| !configs.is_empty());
    Outcome::Done
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(name: &str, id: u128) -> Command {
        Command::CreateTopic {
            name: name.into(),
            topic_id: TopicId::from_u128(id),
            assignments: vec![vec![NodeId(1)], vec![NodeId(1)]],
            configs: BTreeMap::from([("retention.ms".into(), "5".into())]),
            header_version: HeaderVersion::FIRST,
        }
    }

    #[test]
    fn a_name_is_taken_once_and_free_again_after_deletion() {
        let mut image = Image::default();
        let first = TopicId::from_u128(1);
        assert_eq!(image.apply(create("t", 1)), Outcome::Done);
        assert_eq!(image.apply(create("t", 2)), Outcome::TopicExists);
        assert_eq!(image.topics["t"].id, first);
        assert_eq!(
            image.apply(Command::DeleteTopic { topic_id: first }),
            Outcome::Done
        );
        assert_eq!(image.apply(create("t", 2)), Outcome::Done);
        assert!(
            image.deleting.contains_key(&first),
            "its folders are not gone yet"
        );
        assert_eq!(
            image.apply(Command::TopicFilesRemoved {
                topic_id: first,
                broker: None
            }),
            Outcome::Done
        );
        assert_eq!(
            image.apply(Command::DeleteTopic { topic_id: first }),
            Outcome::NoSuchTopic
        );
        assert!(image.deleting.is_empty());
        assert_eq!(image.version, 6);
    }

    #[test]
    fn a_topic_grows_and_its_settings_change() {
        let mut image = Image::default();
        let topic_id = TopicId::from_u128(1);
        image.apply(create("t", 1));
        // The command as release 0.1 has written it.
        let grow = r#"{"create_partitions":{"topic_id":"00000000-0000-0000-0000-000000000001","added":[[1]]}}"#;
        image.apply(serde_json::from_str(grow).unwrap());
        let changes = BTreeMap::from([
            ("retention.ms".into(), None),
            ("a".into(), Some("b".into())),
        ]);
        image.apply(Command::AlterTopicConfig { topic_id, changes });
        assert_eq!(image.topics["t"].partitions.len(), 3);
        assert_eq!(
            image.topics["t"].configs,
            BTreeMap::from([("a".into(), "b".into())])
        );
    }

    /// Two clients have seen 2 partitions, and both ask for 12.
    #[test]
    fn a_topic_grows_only_from_the_number_of_partitions_that_the_client_saw() {
        let mut image = Image::default();
        image.apply(create("t", 1));
        let grow = Command::CreatePartitions {
            topic_id: TopicId::from_u128(1),
            added: vec![vec![NodeId(1)]; 10],
            existing: Some(2),
            time_ms: None,
            seal: None,
        };
        assert_eq!(image.apply(grow.clone()), Outcome::Done);
        assert_eq!(image.apply(grow), Outcome::OtherPartitions);
        assert_eq!(image.topics["t"].partitions.len(), 12);
    }

    #[test]
    fn a_subscription_exists_while_it_has_settings() {
        let mut image = Image::default();
        let mut alter = |value: Option<&str>| {
            image.apply(Command::AlterClientMetricsConfig {
                subscription: "s".into(),
                changes: BTreeMap::from([("interval.ms".into(), value.map(Into::into))]),
            });
            image.client_metrics_configs.len()
        };
        assert_eq!(alter(Some("500")), 1);
        assert_eq!(alter(None), 0);
    }
}
