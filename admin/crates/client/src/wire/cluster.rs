//! Finds leaders and coordinators in a cluster.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    time::Duration,
};

use anyhow::{Context, bail};
use common::Retry;
use kafka_protocol::{
    error::ResponseError as Kafka,
    messages::{
        FindCoordinatorRequest, MetadataRequest, MetadataResponse,
        metadata_request::MetadataRequestTopic, metadata_response::MetadataResponsePartition,
    },
    protocol::Request,
};
use security::acl::{Operation, Resource};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::{CLIENT_ID, Code, Connection, denied, text, topic};
use crate::{
    address::{self, KAFKA_PORT},
    endpoint::Endpoint,
    kafka::TIMEOUT,
};

/// The pauses between requests while a broker is not ready.
pub(super) const RETRY: Retry = Retry::every(Duration::from_millis(100));

/// How long a broker may take to create a topic. Until then, Apache Kafka returns `UNKNOWN_TOPIC_OR_PARTITION`.
const CREATION_TIMEOUT: Duration = Duration::from_millis(800);

/// How long a lost broker may stay in the metadata.
pub(super) const LOSS_TIMEOUT: Duration = Duration::from_secs(5);

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic.
    pub topic: String,
    /// Its partition.
    pub partition: i32,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A topic of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    /// The id. A topic that is deleted and created again gets another one.
    pub id: Uuid,
    /// The number of partitions.
    pub partitions: usize,
    /// The sum of the leader epochs of all partitions. It changes with each election.
    pub elections: i64,
}

/// The kind of a coordinator's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorKind {
    /// The id of a group.
    Group,
    /// A transactional id.
    Transaction,
}

impl CoordinatorKind {
    /// Returns the topic whose leaders are the coordinators.
    pub(super) const fn topic(self) -> &'static str {
        match self {
            Self::Group => "__consumer_offsets",
            Self::Transaction => "__transaction_state",
        }
    }
}

/// Returns the address of each broker.
fn addresses(answer: &MetadataResponse) -> BTreeMap<i32, String> {
    let brokers = answer.brokers.iter();
    let brokers = brokers.map(|b| (b.node_id.0, address::join(&b.host, b.port)));
    brokers.collect()
}

/// Returns the partitions of all topics.
pub(super) fn partitions_of(
    answer: MetadataResponse,
) -> impl Iterator<Item = (TopicPartition, MetadataResponsePartition)> {
    answer.topics.into_iter().flat_map(|topic| {
        let name = topic.name.unwrap_or_default();
        topic.partitions.into_iter().map(move |partition| {
            let place = TopicPartition {
                topic: name.to_string(),
                partition: partition.partition_index,
            };
            (place, partition)
        })
    })
}

/// Returns the leader of each partition.
pub(super) fn leaders_of(answer: MetadataResponse) -> BTreeMap<TopicPartition, i32> {
    partitions_of(answer)
        .map(|(place, partition)| (place, partition.leader_id.0))
        .collect()
}

/// Fails if the user may not describe one of the topics.
fn check_allowed(answer: &MetadataResponse) -> anyhow::Result<()> {
    let mut topics = answer.topics.iter();
    let Some(topic) = topics.find(|topic| Code(topic.error_code).is_denied()) else {
        return Ok(());
    };
    let name = topic.name.clone().unwrap_or_default();
    Err(denied(Operation::Describe, Resource::topic(&name)))
}

/// The brokers of a cluster, and connections that are opened when they are needed.
#[derive(Debug)]
pub struct Cluster {
    id: String,
    brokers: BTreeMap<i32, String>,
    controller: i32,
    /// The address that answered first. Its connection is reused for the broker that advertises the same address.
    bootstrap: Endpoint,
    first: Option<Connection>,
    connections: HashMap<i32, Connection>,
}

impl Cluster {
    /// Connects to all addresses of a list, and asks the first broker that answers for the cluster's brokers.
    pub async fn connect(bootstrap: &Endpoint) -> anyhow::Result<Self> {
        let addresses = address::complete_list(bootstrap.address(), KAFKA_PORT)?;
        let mut opening = JoinSet::new();
        for address in addresses.split(',').map(|address| bootstrap.at(address)) {
            opening.spawn(async move {
                let opened = Connection::open(&address, CLIENT_ID).await;
                opened.map(|connection| (address, connection))
            });
        }
        let mut failures = Vec::new();
        while let Some(opened) = opening.join_next().await {
            match opened? {
                Ok((address, connection)) => return Self::ask(address, connection).await,
                Err(error) => failures.push(error.to_string()),
            }
        }
        bail!("{}", failures.join("; "))
    }

    async fn ask(bootstrap: Endpoint, mut connection: Connection) -> anyhow::Result<Self> {
        let request = metadata_of(Some(&BTreeSet::new()));
        let answer = connection.ask_up_to(&request, METADATA_MAX).await?;
        Ok(Self {
            id: answer.cluster_id.clone().unwrap_or_default().to_string(),
            brokers: addresses(&answer),
            controller: answer.controller_id.0,
            bootstrap,
            first: Some(connection),
            connections: HashMap::new(),
        })
    }

    /// Returns the id of the cluster.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Fails unless a broker answers at its advertised address, where clients connect.
    pub async fn reach(&mut self) -> anyhow::Result<()> {
        self.any().await.map(|_| ())
    }

    /// Returns the ids of all brokers, to which connections are open. A broker that was lost a moment ago is left out as soon as the others know it.
    pub(super) async fn live_brokers(&mut self) -> anyhow::Result<Vec<i32>> {
        let mut retry = RETRY.within(LOSS_TIMEOUT);
        loop {
            let mut failure = None;
            let ids = self.brokers();
            for id in &ids {
                failure = self.broker(*id).await.err().or(failure);
            }
            match failure {
                None => return Ok(ids),
                Some(failure) if ids.len() == 1 || !retry.pause().await => return Err(failure),
                Some(_) => self.find_brokers().await?,
            }
        }
    }

    /// Asks for the brokers again.
    pub(super) async fn find_brokers(&mut self) -> anyhow::Result<()> {
        self.brokers = addresses(&self.metadata(Some(&BTreeSet::new())).await?);
        Ok(())
    }

    /// Returns the ids of all brokers.
    pub fn brokers(&self) -> Vec<i32> {
        self.brokers.keys().copied().collect()
    }

    /// Returns the address and the id of a broker, for messages.
    pub fn address(&self, broker: i32) -> String {
        match self.brokers.get(&broker) {
            Some(address) => format!("{address} (id {broker})"),
            None => format!("id {broker}"),
        }
    }

    /// Returns the address of a broker.
    pub fn address_of(&self, broker: i32) -> Option<String> {
        self.brokers.get(&broker).cloned()
    }

    /// Returns the connection to a broker.
    pub async fn broker(&mut self, id: i32) -> anyhow::Result<&mut Connection> {
        if !self.connections.contains_key(&id) {
            let Some(address) = self.brokers.get(&id) else {
                bail!("the cluster has no broker {id}");
            };
            let connection = match self.first.take() {
                Some(first) if address == self.bootstrap.address() => first,
                first => {
                    self.first = first;
                    let opened = Connection::open(&self.bootstrap.at(address), CLIENT_ID).await;
                    let bootstrap = &self.bootstrap;
                    opened.with_context(|| {
                        format!("{bootstrap} tells clients to connect to {address} (advertised.listeners)")
                    })?
                }
            };
            self.connections.insert(id, connection);
        }
        self.connections
            .get_mut(&id)
            .context("the connection was not kept")
    }

    /// Returns the connection to the controller, which creates and deletes topics.
    pub async fn controller(&mut self) -> anyhow::Result<&mut Connection> {
        let controller = self.controller;
        // After a failure, another broker passes the request on.
        if self.brokers.contains_key(&controller) && self.broker(controller).await.is_ok() {
            self.broker(controller).await
        } else {
            self.any().await
        }
    }

    /// Returns the connection to a broker, at best to the one that the user has named: another one may be cut off from its cluster.
    pub async fn any(&mut self) -> anyhow::Result<&mut Connection> {
        let mut failure = anyhow::anyhow!("the cluster has no broker");
        let mut ids = self.brokers();
        ids.sort_by_key(|id| {
            self.brokers
                .get(id)
                .is_none_or(|address| address != self.bootstrap.address())
        });
        for id in ids {
            match self.broker(id).await {
                Ok(_) => return self.broker(id).await,
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    pub(super) async fn metadata(
        &mut self,
        topics: Option<&BTreeSet<String>>,
    ) -> anyhow::Result<MetadataResponse> {
        let request = metadata_of(topics);
        let answer = self.any().await?.ask_up_to(&request, METADATA_MAX).await?;
        // A leader may have started since the first response.
        self.brokers.extend(addresses(&answer));
        Ok(answer)
    }

    /// Returns the number of partitions of a topic. If the topic does not exist, the broker creates it, as for any producer, or an error
    /// says why not.
    pub async fn find_or_create(&mut self, name: &str) -> anyhow::Result<usize> {
        let request = metadata_of(Some(&BTreeSet::from([name.to_owned()])))
            .with_allow_auto_topic_creation(true);
        let mut retry = RETRY.within(CREATION_TIMEOUT);
        loop {
            let answer = self.any().await?.ask_up_to(&request, METADATA_MAX).await?;
            let topic = answer
                .topics
                .first()
                .context("the broker returned no topic")?;
            let code = Code(topic.error_code);
            match code.error() {
                None => return Ok(topic.partitions.len()),
                Some(Kafka::UnknownTopicOrPartition | Kafka::LeaderNotAvailable)
                    if retry.pause().await => {}
                Some(Kafka::UnknownTopicOrPartition) => bail!(
                    "there is no topic {name}, and the broker does not create it: run chronosctl topic create {name}"
                ),
                Some(Kafka::InvalidTopicException) => bail!(
                    "'{name}' is not a topic name: use up to 249 letters, digits, '.', '_' and '-'"
                ),
                Some(Kafka::TopicAuthorizationFailed) => bail!(
                    "{}, and Create if the topic does not exist",
                    denied(Operation::Write, Resource::topic(name))
                ),
                Some(_) => bail!("cannot find topic {name}: {code}"),
            }
        }
    }

    /// Returns the leaders of the partitions of some or all topics. Leaves out topics that do not exist, and does not create them. Fails if
    /// the user may not describe a named topic.
    pub async fn leaders(
        &mut self,
        topics: Option<&BTreeSet<String>>,
    ) -> anyhow::Result<BTreeMap<TopicPartition, i32>> {
        let answer = self.metadata(topics).await?;
        check_allowed(&answer)?;
        Ok(leaders_of(answer))
    }

    /// Returns topics by name. Leaves out topics that do not exist, and does not create them. Fails if the user may not describe one.
    pub async fn topics(
        &mut self,
        names: &BTreeSet<String>,
    ) -> anyhow::Result<BTreeMap<String, TopicInfo>> {
        let request = metadata_of(Some(names));
        let answer = self.any().await?.ask_up_to(&request, 12).await?;
        check_allowed(&answer)?;
        let there = answer
            .topics
            .into_iter()
            .filter(|reported| reported.error_code == 0);
        let topics = there.map(|reported| {
            let topic = TopicInfo {
                id: reported.topic_id,
                partitions: reported.partitions.len(),
                elections: reported
                    .partitions
                    .iter()
                    .map(|p| i64::from(p.leader_epoch))
                    .sum(),
            };
            (reported.name.unwrap_or_default().to_string(), topic)
        });
        Ok(topics.collect())
    }

    /// Returns the id of the broker that coordinates a group or a transactional id. Waits while the coordinator starts.
    pub async fn coordinator(&mut self, kind: CoordinatorKind, key: &str) -> anyhow::Result<i32> {
        let request = FindCoordinatorRequest::default()
            .with_key(text(key))
            .with_key_type(match kind {
                CoordinatorKind::Group => 0,
                CoordinatorKind::Transaction => 1,
            });
        let mut retry = RETRY.within(TIMEOUT);
        loop {
            let answer = self.any().await?.ask_up_to(&request, 3).await?;
            let code = Code(answer.error_code);
            if !code.is_coordinator_on_its_way() || !retry.pause().await {
                let resource = match kind {
                    CoordinatorKind::Group => Resource::group(key),
                    CoordinatorKind::Transaction => Resource::transactional_id(key),
                };
                code.check(None, Operation::Describe, resource)
                    .with_context(|| format!("cannot find the coordinator of {key}"))?;
                // The coordinator may have started since the first response.
                let address = address::join(&answer.host, answer.port);
                self.brokers.entry(answer.node_id.0).or_insert(address);
                return Ok(answer.node_id.0);
            }
        }
    }

    /// Sends a request to the coordinator of a key. Repeats it while the coordinator is not ready. `code` returns the error code of a response.
    pub async fn ask_coordinator<R: Request>(
        &mut self,
        (kind, key): (CoordinatorKind, &str),
        (request, at_most): (&R, i16),
        code: impl Fn(&R::Response) -> Code,
    ) -> anyhow::Result<R::Response> {
        let mut retry = RETRY.within(TIMEOUT);
        loop {
            let coordinator = self.coordinator(kind, key).await?;
            let connection = match self.broker(coordinator).await {
                Ok(connection) => connection,
                // A lost broker stays the coordinator until the others know of the loss.
                Err(_) if retry.pause().await => continue,
                Err(error) => return Err(error),
            };
            let answer = connection.ask_up_to(request, at_most).await?;
            if !code(&answer).is_coordinator_on_its_way() || !retry.pause().await {
                return Ok(answer);
            }
        }
    }
}

/// The last version of Metadata that needs no topic ids.
pub(super) const METADATA_MAX: i16 = 9;

pub(super) fn metadata_of(topics: Option<&BTreeSet<String>>) -> MetadataRequest {
    let asked = |name: &String| MetadataRequestTopic::default().with_name(Some(topic(name)));
    let topics = topics.map(|names| names.iter().map(asked).collect());
    MetadataRequest::default()
        .with_topics(topics)
        .with_allow_auto_topic_creation(false)
}
