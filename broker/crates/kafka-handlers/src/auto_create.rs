//! Creates topics: the common part of CreateTopics and of auto-creation by Metadata.

use std::collections::BTreeMap;

use cluster::{
    layout::REPLICAS,
    placement::{self, Candidate, NewPartitions},
};
use common::units::{NodeId, TopicId};
use data_plane::{
    Broker,
    api::{
        error_code::{self, Kafka},
        partition_limit::ReservedPartitions,
    },
    auth::Caller,
};
use kafka_compat::protocol::messages::BrokerId;
use metadata::{Command, Image, Outcome, SHARE_GROUP_STATE};
use settings::{DEFAULT_REPLICAS, Layer};

use super::{
    topic_changes::{self, Deadline, TopicChange},
    topic_name::{self, Collisions},
};

/// A topic to create, with defaults filled in.
pub(super) struct Wish {
    pub(super) name: String,
    pub(super) partitions: i32,
    pub(super) replication_factor: i16,
    pub(super) configs: BTreeMap<String, String>,
    /// The brokers of each partition, if the client chooses them.
    pub(super) assignments: Option<Vec<Vec<NodeId>>>,
}

/// Why a request is refused: Kafka's error code, and a message.
pub(super) type Refused = (Kafka, String);

/// The name of Kafka's metadata log. No topic may have it.
pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";

/// The settings of `__share_group_state`. Without them, accepted records could be delivered again.
const SHARE_STATE_CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("delete.retention.ms", "600000"),
    ("flush.policy", "ack"),
    (settings::UNCLEAN_ELECTIONS, "false"),
];

/// The most partitions that a topic may have on this node: each partition needs open files and memory.
pub const PARTITIONS_MAX: i32 = 10_000;

/// The topics that one request creates. Each is checked against the metadata, and against the earlier ones.
pub(super) struct NewTopics<'a> {
    broker: &'a Broker,
    collisions: Collisions,
    accepted: Vec<(TopicId, Wish, ReservedPartitions)>,
}

impl<'a> NewTopics<'a> {
    /// Begins without topics.
    pub(super) fn new(broker: &'a Broker) -> Self {
        Self {
            broker,
            collisions: Collisions::new(broker.metadata.image()),
            accepted: Vec::new(),
        }
    }

    /// Adds a topic if it is valid, and if `charge_quota` accepts its number of partitions. Returns the id that the topic will have.
    pub(super) fn add(
        &mut self,
        wish: Wish,
        charge_quota: impl FnOnce(usize) -> Result<(), Refused>,
    ) -> Result<TopicId, Refused> {
        let reserved = check(self.broker, &wish, &mut self.collisions)?;
        charge_quota(usize::try_from(wish.partitions).unwrap_or(0))?;
        self.collisions.add(&wish.name);
        let id = TopicId::new_v4();
        self.accepted.push((id, wish, reserved));
        Ok(id)
    }

    /// Creates the topics. Returns a result for each successful [`Self::add`], in order.
    pub(super) async fn create(self, deadline: Deadline) -> Vec<Result<(), Refused>> {
        let broker = self.broker;
        let names = self.accepted.iter().map(|(_, wish, _)| wish.name.clone());
        let names: Vec<_> = names.collect();
        let changes = self.accepted.into_iter();
        let changes = changes.map(|(id, wish, reserved)| TopicChange {
            command: command(broker, id, wish),
            reserved: Some(reserved),
        });
        let outcomes = topic_changes::commit(broker, changes, deadline).await;
        let results = names.iter().zip(outcomes);
        results
            .map(|(name, outcome)| check_outcome(name, &outcome?))
            .collect()
    }
}

fn already_exists(name: &str) -> Refused {
    let why = format!("Topic '{name}' already exists.");
    (Kafka::TopicAlreadyExists, why)
}

/// Fails if another request has created the topic first.
fn check_outcome(name: &str, outcome: &Outcome) -> Result<(), Refused> {
    match outcome {
        Outcome::TopicExists => Err(already_exists(name)),
        _ => Ok(()),
    }
}

/// Checks name, partitions and replication factor of a new topic. The result must be kept until the topic is created.
fn check(
    broker: &Broker,
    wish: &Wish,
    collisions: &mut Collisions,
) -> Result<ReservedPartitions, Refused> {
    if let Some(why) = topic_name::refuse(&wish.name) {
        return Err((Kafka::InvalidTopicException, why));
    }
    if wish.name == METADATA_TOPIC {
        let why = format!("Creation of internal topic {METADATA_TOPIC} is prohibited.");
        return Err((Kafka::InvalidRequest, why));
    }
    let image = broker.metadata.image();
    if image.topics.contains_key(&wish.name) {
        return Err(already_exists(&wish.name));
    }
    if let Some(other) = collisions.find(&wish.name) {
        let why = format!(
            "Topic '{}' collides with existing topic: {other}",
            wish.name
        );
        return Err((Kafka::InvalidTopicException, why));
    }
    if wish.partitions < 1 {
        let why = "Number of partitions was set to an invalid non-positive value.";
        return Err((Kafka::InvalidPartitions, why.into()));
    }
    if wish.partitions > PARTITIONS_MAX {
        let why = format!("Number of partitions must be at most {PARTITIONS_MAX}.");
        return Err((Kafka::InvalidPartitions, why));
    }
    let reserved = check_files(broker, &wish.name, wish.partitions)?;
    if wish.replication_factor < 1 {
        let why = "Replication factor must be larger than 0, or -1 to use the default value.";
        return Err((Kafka::InvalidReplicationFactor, why.into()));
    }
    let brokers = image.brokers.len();
    if usize::try_from(wish.replication_factor).is_ok_and(|rf| rf > brokers) {
        let why = format!(
            "Unable to replicate the partition {} time(s): The target replication factor of {} cannot be reached because only {brokers} broker(s) are registered.",
            wish.replication_factor, wish.replication_factor
        );
        return Err((Kafka::InvalidReplicationFactor, why));
    }
    Ok(reserved)
}

/// Checks a manual assignment of partitions, and returns it.
pub(super) fn check_assignment<'a>(
    broker: &Broker,
    partitions: impl Iterator<Item = &'a Vec<BrokerId>>,
) -> Result<Vec<Vec<NodeId>>, Refused> {
    let image = broker.metadata.image();
    let partitions = partitions.map(|replicas| replicas.iter().map(|id| NodeId(id.0)).collect());
    let partitions: Vec<Vec<NodeId>> = partitions.collect();
    if !image.has_members() {
        if partitions
            .iter()
            .all(|replicas| *replicas == [broker.node_id])
        {
            return Ok(partitions);
        }
        let why = format!(
            "The manual partition assignment may name broker {} only.",
            broker.node_id
        );
        return Err((Kafka::InvalidReplicaAssignment, why));
    }
    match partitions.iter().find_map(|replicas| {
        let first = partitions.first().map_or(0, Vec::len);
        refuse_replicas(&image, replicas, first)
    }) {
        Some(why) => Err((Kafka::InvalidReplicaAssignment, why)),
        None => Ok(partitions),
    }
}

/// Returns why a partition cannot have these replicas. Source: Apache Kafka, `ReplicationControlManager.validateManualPartitionAssignment`.
pub(super) fn refuse_replicas(image: &Image, replicas: &[NodeId], first: usize) -> Option<String> {
    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    let twice = sorted.windows(2).find(|pair| pair.first() == pair.last());
    if replicas.is_empty() {
        return Some("The manual partition assignment includes an empty replica list.".into());
    }
    if let Some(id) = sorted.iter().find(|id| !image.brokers.contains_key(id)) {
        return Some(format!(
            "The manual partition assignment includes broker {id}, but no such broker is registered."
        ));
    }
    if let Some(id) = twice.and_then(|pair| pair.first()) {
        return Some(format!(
            "The manual partition assignment includes the broker {id} more than once."
        ));
    }
    (replicas.len() != first).then(|| {
        format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with previous partitions, which have {first} replica(s).",
            replicas.len()
        )
    })
}

/// Returns the replication factor of topics without one: that of the settings, or else three as soon as there are three nodes.
pub(super) fn default_factor(broker: &Broker) -> i16 {
    let config = broker.config.get();
    let image = broker.metadata.image();
    let (_, layer) = config.text(DEFAULT_REPLICAS);
    if layer != Layer::Default || !image.has_members() {
        return config.default_replication_factor;
    }
    factor_of_cluster(&image)
}

/// Returns the highest replication factor that the cluster gives a topic by itself.
pub(super) fn factor_of_cluster(image: &Image) -> i16 {
    i16::try_from(image.brokers.len().clamp(1, REPLICAS)).unwrap_or(1)
}

/// Chooses the brokers of new partitions.
pub(super) fn place(broker: &Broker, new: NewPartitions) -> Vec<Vec<NodeId>> {
    let image = broker.metadata.image();
    if !image.has_members() {
        return vec![vec![broker.node_id]; new.count];
    }
    let candidate = |(id, broker): (NodeId, &metadata::Broker)| Candidate {
        id,
        rack: broker.rack.clone(),
    };
    let mut candidates: Vec<Candidate> = image.open_brokers().map(candidate).collect();
    let bad = broker
        .member
        .iter()
        .flat_map(|member| member.nodes_with_bad_disks());
    for node in bad {
        if candidates.len() > new.replication_factor {
            candidates.retain(|candidate| candidate.id != node);
        }
    }
    if candidates.len() < new.replication_factor {
        // Brokers that return take over their replicas.
        let all = image.brokers.iter();
        candidates = all.map(|(id, broker)| candidate((*id, broker))).collect();
    }
    placement::place(&candidates, new)
}

/// Checks that the node may open enough files for a topic to have `count` partitions. Each partition needs at least one; connections and closed
/// segments need some, too.
pub(super) fn check_files(
    broker: &Broker,
    topic: &str,
    count: i32,
) -> Result<ReservedPartitions, Refused> {
    let count = usize::try_from(count).unwrap_or(0);
    let files = common::process_limits::open_files();
    let image = || broker.metadata.image();
    let reserved = broker
        .partition_limit
        .reserve(topic, count, files / 2, image);
    reserved.map_err(topic_changes::too_many_partitions)
}

/// Creates a topic without checks. Returns when its partitions are open.
pub(super) async fn create(broker: &Broker, wish: Wish) -> Result<(), Refused> {
    let name = wish.name.clone();
    let command = command(broker, TopicId::new_v4(), wish);
    match broker.change_metadata(command).await {
        Ok(outcome) => check_outcome(&name, &outcome),
        Err(error) => Err((error_code::of_metadata(&error), error.to_string())),
    }
}

/// Returns the command that creates a topic.
fn command(broker: &Broker, topic_id: TopicId, wish: Wish) -> Command {
    let replication_factor = usize::try_from(wish.replication_factor).unwrap_or(1);
    let new = NewPartitions {
        topic: topic_id,
        first: 0,
        count: usize::try_from(wish.partitions).unwrap_or(0),
        replication_factor,
    };
    let mut configs = wish.configs;
    let assignments = wish.assignments.unwrap_or_else(|| place(broker, new));
    if wish.name == SHARE_GROUP_STATE {
        // A client can create the topic, too, for example by reading it.
        let segment_bytes = broker.config.get().groups.share.topic_segment_bytes;
        configs.insert("segment.bytes".into(), segment_bytes.to_string());
        configs.extend(SHARE_STATE_CONFIGS.map(|(name, value)| (name.into(), value.into())));
        Command::CreateShareStateTopic {
            topic_id,
            assignments,
            configs,
        }
    } else {
        Command::CreateTopic {
            name: wish.name,
            topic_id,
            assignments,
            configs,
            header_version: broker.metadata.image().header_version_of_new_topics(),
        }
    }
}

/// Creates the topics that a client asked for, if the broker allows it. Returns a result for each name: success if the topic exists afterwards.
pub(super) async fn on_demand(
    broker: &Broker,
    caller: &Caller,
    names: &[&str],
) -> Vec<Result<(), Kafka>> {
    let mut topics = NewTopics::new(broker);
    let add = |name: &&str| {
        if *name == METADATA_TOPIC {
            return Err((Kafka::UnknownTopicOrPartition, String::new()));
        }
        let wish = Wish {
            name: (*name).to_owned(),
            partitions: broker.config.get().num_partitions,
            replication_factor: default_factor(broker),
            configs: BTreeMap::new(),
            assignments: None,
        };
        let added = topics.add(wish, |partitions| {
            let charged = caller.mutate_partitions(partitions, true);
            // Clients ask again after this error.
            charged.map_err(|_| (Kafka::LeaderNotAvailable, String::new()))
        });
        added.map(|_| ())
    };
    let mut results: Vec<_> = names.iter().map(add).collect();
    let created = topics.create(Deadline::NONE).await;
    for (result, created) in results.iter_mut().filter(|r| r.is_ok()).zip(created) {
        *result = created;
    }
    results.iter().map(to_metadata_result).collect()
}

/// Converts the result of a creation to that of a Metadata request.
fn to_metadata_result(created: &Result<(), Refused>) -> Result<(), Kafka> {
    match created {
        Ok(()) | Err((Kafka::TopicAlreadyExists, _)) => Ok(()),
        // The metadata cannot be written now. Every client retries after `LEADER_NOT_AVAILABLE`; sarama gives up after most other errors.
        // Kafka never reports this failure: it sends its response before it creates the topic.
        Err((Kafka::KafkaStorageError | Kafka::RequestTimedOut, _)) => {
            Err(Kafka::LeaderNotAvailable)
        }
        Err((code, _)) => Err(*code),
    }
}
