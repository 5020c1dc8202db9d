//! Metadata (key 3): versions 0 to 13.
//!
//! A request without a list of topics asks for all topics (in v0 one with an empty list), an empty list for none. Topics that do not exist
//! are created if the request (from v4 on) and `auto.create.topics.enable` allow it; they are open when the response is sent. v10 adds
//! topic ids to the response, v12 to the request.

use std::collections::HashSet;

use common::units::{NodeId, TopicId};
use data_plane::{
    Broker,
    api::{error_code::Kafka, lookup},
    auth::Caller,
};
use kafka_compat::protocol::{
    messages::{
        BrokerId, MetadataRequest, MetadataResponse, TopicName,
        metadata_request::MetadataRequestTopic,
        metadata_response::{
            MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
        },
    },
    protocol::StrBytes,
};
use metadata::{Image, Topic};
use security::acl::{Operation, Resource};

use super::{
    authorized::{self, NOT_ASKED},
    auto_create, topic_name,
};
use crate::broker_id::broker_id;

/// The first version in which topics can be named by id.
const BY_ID: i16 = 12;
/// The first version whose clients know `LISTENER_NOT_FOUND`.
const KNOWS_LISTENERS: i16 = 6;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: MetadataRequest,
) -> MetadataResponse {
    let names_by_id = |t: &MetadataRequestTopic| t.name.is_none() || !t.topic_id.is_nil();
    if version < BY_ID && request.topics.iter().flatten().any(names_by_id) {
        return refused(version, &request);
    }
    let ask = Ask {
        caller,
        version,
        may_create: (version < 4 || request.allow_auto_topic_creation)
            && broker.config.get().auto_create_topics_enable,
        operations: request.include_topic_authorized_operations,
    };
    let all = match &request.topics {
        None => true,
        Some(topics) => version == 0 && topics.is_empty(),
    };
    if let Some(member) = &broker.member {
        member.wait_for_elections(&broker.metadata).await;
    }
    let mut topics = Vec::new();
    if all {
        let image = broker.metadata.image();
        let visible = image.topics.values().filter(|t| caller.sees_topic(&t.name));
        topics.extend(visible.map(|t| describe(&image, t, &ask)));
    } else {
        let mut seen = HashSet::new();
        let mut missing = Vec::new();
        for asked in request.topics.unwrap_or_default() {
            if !seen.insert((asked.name.clone(), asked.topic_id)) {
                continue;
            }
            let topic = match asked.name {
                Some(name) if asked.topic_id.is_nil() => by_name(broker, &name, &ask)
                    .unwrap_or_else(|| {
                        missing.push((topics.len(), name));
                        MetadataResponseTopic::default()
                    }),
                _ => by_id(&broker.metadata.image(), asked.topic_id, &ask),
            };
            topics.push(topic);
        }
        if !missing.is_empty() {
            create(broker, &missing, &ask, &mut topics).await;
        }
    }

    let image = broker.metadata.image();
    let listed = match &broker.member {
        Some(member) => member.listed_brokers(&image),
        None => image.live_brokers().collect(),
    };
    let brokers = listed.into_iter().filter_map(|(id, b)| {
        let (host, port) = b.address(caller.listener())?;
        Some(
            MetadataResponseBroker::default()
                .with_node_id(broker_id(id))
                .with_host(StrBytes::from_string(host.into()))
                .with_port(i32::from(port))
                .with_rack(b.rack.clone().map(StrBytes::from_string)),
        )
    });
    MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(StrBytes::from_string(image.cluster_id.clone())))
        .with_controller_id(broker_id(broker.controller(&image)))
        .with_topics(topics)
        .with_cluster_authorized_operations(authorized::operations(
            caller,
            Resource::CLUSTER,
            request.include_cluster_authorized_operations,
        ))
}

/// The part of a request that holds for all topics.
struct Ask<'a> {
    caller: &'a Caller,
    version: i16,
    may_create: bool,
    operations: bool,
}

/// Refuses a request that has topic ids or no names before v12. As in Kafka, the response has no brokers.
fn refused(version: i16, request: &MetadataRequest) -> MetadataResponse {
    let topics = request.topics.iter().flatten().map(|t| {
        MetadataResponseTopic::default()
            .with_error_code(Kafka::InvalidRequest.code())
            .with_name(Some(t.name.clone().unwrap_or_default()))
            .with_topic_id(if version >= 10 {
                t.topic_id
            } else {
                TopicId::nil()
            })
            .with_topic_authorized_operations(NOT_ASKED)
    });
    MetadataResponse::default()
        .with_controller_id(broker_id(NodeId::NONE))
        .with_topics(topics.collect())
        .with_cluster_id(None)
        .with_cluster_authorized_operations(NOT_ASKED)
}

/// Describes a topic, or returns its error. Returns `None` if the topic must be created first.
fn by_name(broker: &Broker, name: &TopicName, ask: &Ask<'_>) -> Option<MetadataResponseTopic> {
    let resource = Resource::topic(name);
    let refused = |code| unknown(Some(name.clone()), TopicId::nil(), code, ask.version);
    if let Err(code) = ask.caller.check(Operation::Describe, resource) {
        return Some(refused(code));
    }
    let image = broker.metadata.image();
    if let Some(topic) = image.topics.get(name.0.as_str()) {
        return Some(describe(&image, topic, ask));
    }
    if ask.may_create
        && let Err(code) = ask.caller.check_or_cluster(Operation::Create, resource)
    {
        return Some(refused(code));
    }
    if topic_name::refuse(&name.0).is_some() {
        return Some(not_created(name, Kafka::InvalidTopicException, ask));
    }
    (!ask.may_create).then(|| not_created(name, Kafka::UnknownTopicOrPartition, ask))
}

/// Creates the missing topics, and describes each at its index in `topics`.
async fn create(
    broker: &Broker,
    missing: &[(usize, TopicName)],
    ask: &Ask<'_>,
    topics: &mut [MetadataResponseTopic],
) {
    let names: Vec<_> = missing.iter().map(|(_, name)| name.0.as_str()).collect();
    let results = auto_create::on_demand(broker, ask.caller, &names).await;
    let image = broker.metadata.image();
    for ((at, name), created) in missing.iter().zip(results) {
        let Some(slot) = topics.get_mut(*at) else {
            continue;
        };
        *slot = match (created, image.topics.get(name.0.as_str())) {
            (Ok(()), Some(topic)) => describe(&image, topic, ask),
            // The topic was created and deleted again meanwhile, so the client has to ask again.
            (Ok(()), None) => unknown(
                Some(name.clone()),
                TopicId::nil(),
                Kafka::LeaderNotAvailable,
                ask.version,
            ),
            (Err(code), _) => not_created(name, code, ask),
        };
    }
}

/// Returns the error for a topic that does not exist, with the operations that the client would be allowed.
fn not_created(name: &TopicName, code: Kafka, ask: &Ask<'_>) -> MetadataResponseTopic {
    let operations = authorized::operations(ask.caller, Resource::topic(name), ask.operations);
    unknown(Some(name.clone()), TopicId::nil(), code, ask.version)
        .with_topic_authorized_operations(operations)
}

fn by_id(image: &Image, id: TopicId, ask: &Ask<'_>) -> MetadataResponseTopic {
    match lookup::topic(
        image,
        (ask.caller, Operation::Describe),
        &TopicName::default(),
        id,
        true,
    ) {
        Ok(topic) => describe(image, topic, ask),
        Err(code) => unknown(None, id, code, ask.version),
    }
}

fn unknown(
    name: Option<TopicName>,
    id: TopicId,
    code: Kafka,
    version: i16,
) -> MetadataResponseTopic {
    // The name is nullable from v12 on.
    let name = if version < 12 {
        Some(name.unwrap_or_default())
    } else {
        name
    };
    MetadataResponseTopic::default()
        .with_error_code(code.code())
        .with_name(name)
        .with_topic_id(id)
        .with_topic_authorized_operations(NOT_ASKED)
}

fn describe(image: &Image, topic: &Topic, ask: &Ask<'_>) -> MetadataResponseTopic {
    let partitions = (0i32..).zip(&topic.partitions).map(|(index, p)| {
        let lacks_listener = image
            .brokers
            .get(&p.leader_id())
            .is_some_and(|leader| leader.address(ask.caller.listener()).is_none());
        let (error, leader) = if lacks_listener && ask.version >= KNOWS_LISTENERS {
            (Kafka::ListenerNotFound.code(), NodeId::NONE)
        } else if lacks_listener || p.leader.is_none() {
            (Kafka::LeaderNotAvailable.code(), NodeId::NONE)
        } else {
            (0, p.leader_id())
        };
        let is_available = |id: &NodeId| image.is_available(p, *id);
        let offline = p.replicas.iter().copied().filter(|id| !is_available(id));
        let offline: Vec<BrokerId> = if ask.version >= 5 {
            offline.map(broker_id).collect()
        } else {
            Vec::new()
        };
        let in_sync = p.isr.iter().copied().filter(is_available);
        let in_sync = in_sync.filter(|node| !p.is_catching_up(*node));
        MetadataResponsePartition::default()
            .with_error_code(error)
            .with_offline_replicas(offline)
            .with_partition_index(index)
            .with_leader_id(broker_id(leader))
            .with_leader_epoch(p.leader_epoch)
            .with_replica_nodes(p.replicas.iter().copied().map(broker_id).collect())
            .with_isr_nodes(in_sync.map(broker_id).collect())
    });
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(StrBytes::from_string(topic.name.clone()))))
        .with_topic_id(topic.id)
        .with_is_internal(topic.internal)
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(authorized::operations(
            ask.caller,
            Resource::topic(&topic.name),
            ask.operations,
        ))
}

impl super::ErrorCodes for MetadataResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.topics.iter().map(|r| r.error_code)
    }
}
