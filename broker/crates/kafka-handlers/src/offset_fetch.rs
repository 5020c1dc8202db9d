//! OffsetFetch (key 9): versions 1 to 10. A partition without a committed offset has offset -1 and no error.
//!
//! From v2 on a client can ask for all topics, from v8 on for several groups; v10 has topic ids instead of names (KIP-848). From v7 on a
//! client can ask for stable offsets only, and gets an error for partitions for which an open transaction commits another offset (KIP-447).

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use common::units::TopicId;
use coordinators::group::Committed;
use data_plane::{Broker, api::lookup, auth::Caller};
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{
        GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName,
        offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics},
        offset_fetch_response::{
            OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
            OffsetFetchResponseTopic, OffsetFetchResponseTopics,
        },
    },
    protocol::StrBytes,
};
use metadata::Image;
use security::acl::{Operation, Resource};
use tokio::time::timeout;

/// The first version that can wait for transactions.
const WITH_STABLE: i16 = 7;
/// The first version with several groups.
const BATCHED: i16 = 8;
/// The first version with the member's epoch.
const WITH_EPOCH: i16 = 9;
/// The first version with topic ids instead of names.
const BY_ID: i16 = 10;

/// The longest time for which a response waits until the offsets in it are replicated.
const COMMIT_MAX: Duration = Duration::from_secs(5);

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    mut request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let is_stable = request.require_stable;
    if version >= BATCHED {
        let mut whole = HashSet::new();
        let mut is_new = |id: &GroupId| whole.insert(id.clone());
        let groups = &mut request.groups;
        groups.retain(|group| group.topics.is_some() || is_new(&group.group_id));
        remove_repeated(groups);
        let mut groups = Vec::with_capacity(request.groups.len());
        for group in &request.groups {
            groups.push(committed(broker, caller, version, group, is_stable).await);
        }
        return OffsetFetchResponse::default().with_groups(groups);
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic.name)
                .with_partition_indexes(topic.partition_indexes)
        });
        topics.collect()
    });
    let mut group = OffsetFetchRequestGroup::default()
        .with_group_id(request.group_id)
        .with_topics(topics);
    remove_repeated(std::slice::from_mut(&mut group));
    single(
        version,
        committed(broker, caller, version, &group, is_stable).await,
    )
}

/// Returns the offsets of a group once they are replicated, so that a client never sees them go back.
async fn committed(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    asked: &OffsetFetchRequestGroup,
    is_stable: bool,
) -> OffsetFetchResponseGroup {
    if let Err(code) = caller.check(Operation::Describe, Resource::group(&asked.group_id)) {
        return of_group(broker, caller, version, asked, (is_stable, Some(code)));
    }
    let read = || of_group(broker, caller, version, asked, (is_stable, None));
    let reading = broker.groups.read_committed(&asked.group_id, read);
    let refused = match timeout(COMMIT_MAX, reading).await {
        Ok(Ok(group)) => return group,
        Ok(Err(code)) => code,
        Err(_late) => Kafka::CoordinatorLoadInProgress,
    };
    of_group(broker, caller, version, asked, (is_stable, Some(refused)))
}

/// Removes repeated partitions from a request: each offset may have kilobytes of metadata.
fn remove_repeated(groups: &mut [OffsetFetchRequestGroup]) {
    let mut asked: HashMap<_, HashSet<i32>> = HashMap::new();
    for group in groups {
        for topic in group.topics.iter_mut().flatten() {
            let place = (group.group_id.clone(), topic.topic_id, topic.name.clone());
            let of_topic = asked.entry(place).or_default();
            topic.partition_indexes.retain(|p| of_topic.insert(*p));
        }
    }
}

/// Converts the response of a group to the form of versions with one group.
fn single(version: i16, group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let topics = group.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|p| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(p.partition_index)
                .with_committed_offset(p.committed_offset)
                .with_committed_leader_epoch(p.committed_leader_epoch)
                .with_metadata(p.metadata)
                .with_error_code(p.error_code)
        });
        OffsetFetchResponseTopic::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    let answer = OffsetFetchResponse::default().with_topics(topics.collect());
    // In v1 only partitions have errors.
    if version >= 2 {
        answer.with_error_code(group.error_code)
    } else {
        answer
    }
}

fn of_group(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    asked: &OffsetFetchRequestGroup,
    (is_stable, refused): (bool, Option<Kafka>),
) -> OffsetFetchResponseGroup {
    let answer = OffsetFetchResponseGroup::default().with_group_id(asked.group_id.clone());
    let image = broker.metadata.image();
    let member = asked.member_id.as_deref();
    let allowed = match refused {
        Some(code) => Err(code),
        None => broker
            .groups
            .may_fetch(&asked.group_id, member, asked.member_epoch),
    };
    let wanted = (asked.group_id.as_str(), is_stable);
    let topics = allowed.and_then(|()| match &asked.topics {
        Some(topics) => named(broker, caller, &image, version, wanted, topics),
        None => all(broker, caller, &image, version, wanted),
    });
    match topics {
        Ok(topics) => answer.with_topics(topics),
        Err(code) => {
            let listed = partition_error(code, version).map(|code| refuse_each(asked, code));
            answer
                .with_error_code(code.code())
                .with_topics(listed.unwrap_or_default())
        }
    }
}

/// Returns the error that each partition gets besides that of the group. Kafka sets one only in v1, but then some clients do not ask again: librdkafka
/// leaves its partitions unread, and aiokafka takes them for partitions without an offset.
const fn partition_error(of_group: Kafka, version: i16) -> Option<Kafka> {
    match (of_group, version) {
        (_, ..2) | (Kafka::CoordinatorLoadInProgress, ..=WITH_STABLE) => Some(of_group),
        (Kafka::NotCoordinator, WITH_STABLE) => Some(Kafka::UnstableOffsetCommit),
        (Kafka::NotCoordinator | Kafka::CoordinatorNotAvailable, ..=WITH_STABLE) => {
            Some(Kafka::NotCoordinator)
        }
        (Kafka::NotCoordinator, WITH_EPOCH..) => Some(Kafka::StaleMemberEpoch),
        _ => None,
    }
}

/// Returns the requested partitions, each with an error.
fn refuse_each(asked: &OffsetFetchRequestGroup, code: Kafka) -> Vec<OffsetFetchResponseTopics> {
    let refused = asked.topics.iter().flatten().map(|topic| {
        let partitions = topic.partition_indexes.iter();
        let partitions = partitions.map(|p| none(*p).with_error_code(code.code()));
        OffsetFetchResponseTopics::default()
            .with_partitions(partitions.collect())
            .with_topic_id(topic.topic_id)
            .with_name(topic.name.clone())
    });
    refused.collect()
}

fn named(
    broker: &Broker,
    caller: &Caller,
    image: &Image,
    version: i16,
    (group, is_stable): (&str, bool),
    topics: &[OffsetFetchRequestTopics],
) -> Result<Vec<OffsetFetchResponseTopics>, Kafka> {
    let mut responses = Vec::with_capacity(topics.len());
    for asked in topics {
        let answer = OffsetFetchResponseTopics::default()
            .with_topic_id(asked.topic_id)
            .with_name(asked.name.clone());
        let name = if version >= BY_ID {
            image.topic_by_id(asked.topic_id).map(|t| t.name.clone())
        } else {
            Some(asked.name.to_string())
        };
        let name = name.ok_or(Kafka::UnknownTopicId);
        let name = name.and_then(|name| {
            caller
                .check(Operation::Describe, Resource::topic(&name))
                .map(|()| name)
        });
        let partitions = match name {
            Err(code) => {
                let partitions = asked.partition_indexes.iter();
                partitions
                    .map(|p| none(*p).with_error_code(code.code()))
                    .collect()
            }
            Ok(name) => {
                let places: Vec<_> = asked
                    .partition_indexes
                    .iter()
                    .map(|p| (name.clone(), *p))
                    .collect();
                let committed = broker.groups.committed(group, &places, is_stable)?;
                let places = places.into_iter().zip(committed);
                places
                    .map(|((_, p), committed)| match committed {
                        Ok(committed) => committed.map_or(none(p), |c| some(p, c)),
                        Err(code) => none(p).with_error_code(code.code()),
                    })
                    .collect()
            }
        };
        responses.push(answer.with_partitions(partitions));
    }
    Ok(responses)
}

fn all(
    broker: &Broker,
    caller: &Caller,
    image: &Image,
    version: i16,
    (group, is_stable): (&str, bool),
) -> Result<Vec<OffsetFetchResponseTopics>, Kafka> {
    let mut all = broker.groups.all_committed(group)?;
    let mut unstable = HashSet::new();
    if is_stable {
        for (name, committed) in &mut all {
            for (p, _) in committed {
                if broker.groups.is_unstable(group, name, *p)? {
                    unstable.insert((name.clone(), *p));
                }
            }
        }
    }
    let visible = all.into_iter().filter(|(name, _)| caller.sees_topic(name));
    let responses = visible.filter_map(|(name, committed)| {
        let id = image.topics.get(name.as_str()).map(|topic| topic.id);
        // A topic without an id was deleted, so the response cannot name it.
        let id = if version >= BY_ID {
            id?
        } else {
            TopicId::nil()
        };
        let partitions = committed.into_iter().map(|(p, c)| {
            if unstable.contains(&(name.clone(), p)) {
                none(p).with_error_code(Kafka::UnstableOffsetCommit.code())
            } else {
                some(p, c)
            }
        });
        let partitions = partitions.collect();
        let name = if version >= BY_ID {
            TopicName::default()
        } else {
            lookup::name(&name)
        };
        let topic = OffsetFetchResponseTopics::default()
            .with_name(name)
            .with_topic_id(id)
            .with_partitions(partitions);
        Some(topic)
    });
    Ok(responses.collect())
}

fn none(partition: i32) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions::default()
        .with_partition_index(partition)
        .with_committed_offset(-1)
        .with_committed_leader_epoch(-1)
        .with_metadata(Some(StrBytes::default()))
}

fn some(partition: i32, committed: Committed) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions::default()
        .with_partition_index(partition)
        .with_committed_offset(committed.offset)
        .with_committed_leader_epoch(committed.leader_epoch)
        .with_metadata(Some(StrBytes::from_string(committed.metadata)))
}

impl super::ErrorCodes for OffsetFetchResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let groups = self.groups.iter().map(|g| g.error_code);
        groups.chain(std::iter::once(self.error_code))
    }
}
