//! Reads groups of all protocols from their coordinators.

use std::collections::BTreeSet;

use admin_client::wire::{
    self, Cluster, Code, CoordinatorKind, Listing, TopicPartition, assigned_partitions,
};
use anyhow::bail;
use kafka_protocol::{
    error::ResponseError as Kafka,
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribeGroupsRequest,
        DescribeGroupsResponse, ListGroupsRequest, ListGroupsResponse, ShareGroupDescribeRequest,
        ShareGroupDescribeResponse, consumer_group_describe_response as consumer,
        describe_groups_response as classic, share_group_describe_response as share,
    },
    protocol::StrBytes,
};
use output::escape;

/// The number of groups in one request.
const AT_ONCE: usize = 500;
/// Kafka's state of a group that does not exist.
const DEAD: &str = "Dead";

/// A group.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) id: String,
    /// `classic`, `consumer`, `share`, or another name that the broker returns.
    pub(super) kind: String,
    /// The protocol type of a classic group, such as `consumer` or `connect`; empty if the group has only committed offsets.
    pub(super) protocol: String,
    pub(super) state: String,
    pub(super) assignor: String,
    /// The id of the broker that coordinates the group.
    pub(super) coordinator: i32,
    /// `None` if this command does not know the kind of group.
    pub(super) members: Option<Vec<Member>>,
}

/// A member.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) instance: Option<String>,
    pub(super) client: String,
    pub(super) host: String,
    /// The member epoch; only newer protocols have it.
    pub(super) epoch: Option<i32>,
    /// `None` if the assignment is not a list of partitions.
    pub(super) assigned: Option<BTreeSet<TopicPartition>>,
}

impl Group {
    /// Returns whether the group has committed offsets. Share groups have none.
    pub(super) fn commits(&self) -> bool {
        self.kind == "classic" || self.kind == "consumer"
    }

    pub(super) fn is_share_group(&self) -> bool {
        self.kind == "share"
    }

    pub(super) fn size(&self) -> usize {
        self.members.as_ref().map_or(0, Vec::len)
    }

    fn empty(id: &str, kind: &str, coordinator: i32) -> Self {
        Self {
            id: id.to_owned(),
            kind: kind.to_owned(),
            protocol: String::new(),
            state: String::new(),
            assignor: String::new(),
            coordinator,
            members: None,
        }
    }

    fn classic(reported: &classic::DescribedGroup, coordinator: i32) -> Self {
        let members = reported.members.iter().map(|member| Member {
            id: member.member_id.to_string(),
            instance: member.group_instance_id.as_ref().map(ToString::to_string),
            client: member.client_id.to_string(),
            host: host(&member.client_host),
            epoch: None,
            assigned: assigned_partitions(&member.member_assignment),
        });
        Self {
            protocol: reported.protocol_type.to_string(),
            state: reported.group_state.to_string(),
            assignor: reported.protocol_data.to_string(),
            members: Some(members.collect()),
            ..Self::empty(&reported.group_id, "classic", coordinator)
        }
    }

    fn consumer(reported: &consumer::DescribedGroup, coordinator: i32) -> Self {
        let members = reported.members.iter().map(|member| Member {
            id: member.member_id.to_string(),
            instance: member.instance_id.as_ref().map(ToString::to_string),
            client: member.client_id.to_string(),
            host: host(&member.client_host),
            epoch: Some(member.member_epoch),
            assigned: Some(places(
                member.assignment.topic_partitions.iter(),
                |topic| topic.topic_name.to_string(),
                |topic| &topic.partitions,
            )),
        });
        Self {
            protocol: "consumer".into(),
            state: reported.group_state.to_string(),
            assignor: reported.assignor_name.to_string(),
            members: Some(members.collect()),
            ..Self::empty(&reported.group_id, "consumer", coordinator)
        }
    }

    fn share(reported: &share::DescribedGroup, coordinator: i32) -> Self {
        let members = reported.members.iter().map(|member| Member {
            id: member.member_id.to_string(),
            instance: None,
            client: member.client_id.to_string(),
            host: host(&member.client_host),
            epoch: Some(member.member_epoch),
            assigned: Some(places(
                member.assignment.topic_partitions.iter(),
                |topic| topic.topic_name.to_string(),
                |topic| &topic.partitions,
            )),
        });
        Self {
            protocol: "share".into(),
            state: reported.group_state.to_string(),
            assignor: reported.assignor_name.to_string(),
            members: Some(members.collect()),
            ..Self::empty(&reported.group_id, "share", coordinator)
        }
    }
}

/// Returns a client's address without the slash that Java brokers put before it.
fn host(reported: &StrBytes) -> String {
    reported.trim_start_matches('/').to_owned()
}

fn places<'a, T: 'a>(
    topics: impl Iterator<Item = &'a T>,
    name: impl Fn(&T) -> String,
    partitions: impl Fn(&T) -> &Vec<i32>,
) -> BTreeSet<TopicPartition> {
    let mut places = BTreeSet::new();
    for reported in topics {
        for partition in partitions(reported) {
            places.insert(TopicPartition {
                topic: name(reported),
                partition: *partition,
            });
        }
    }
    places
}

/// Returns all groups of a cluster, sorted by id.
pub(super) async fn all(cluster: &mut Cluster) -> anyhow::Result<Listing<Group>> {
    let mut groups = Vec::new();
    let code = |answer: &ListGroupsResponse| Code(answer.error_code);
    let request = ListGroupsRequest::default();
    let answers = cluster
        .ask_all_coordinators(CoordinatorKind::Group, &request, code)
        .await?;
    for (broker, listed) in answers.entries {
        let mut of_kind = std::collections::BTreeMap::<String, Vec<Group>>::new();
        for reported in listed.groups {
            // Before version 5 of the response, all groups are classic.
            let kind = match reported.group_type.to_lowercase() {
                kind if kind.is_empty() => "classic".to_owned(),
                kind => kind,
            };
            let mut group = Group::empty(&reported.group_id, &kind, broker);
            group.protocol = reported.protocol_type.to_string();
            group.state = reported.group_state.to_string();
            of_kind.entry(kind).or_default().push(group);
        }
        for (kind, listed) in of_kind {
            for some in listed.chunks(AT_ONCE) {
                groups.extend(described(cluster, broker, &kind, some).await?);
            }
        }
    }
    groups.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(Listing {
        entries: groups,
        incomplete: answers.incomplete,
    })
}

/// Returns the descriptions of listed groups of one kind. Leaves out groups that were deleted since they were listed, or that the user may not
/// describe. Groups of an unknown kind are returned as listed.
async fn described(
    cluster: &mut Cluster,
    broker: i32,
    kind: &str,
    listed: &[Group],
) -> anyhow::Result<Vec<Group>> {
    let ids: Vec<_> = listed.iter().map(|group| wire::group(&group.id)).collect();
    let connection = cluster.broker(broker).await?;
    let answers: Vec<_> = match kind {
        "classic" => {
            let request = DescribeGroupsRequest::default().with_groups(ids);
            let groups = connection.ask(&request).await?.groups.into_iter();
            groups
                .map(|group| (Code(group.error_code), Group::classic(&group, broker)))
                .collect()
        }
        "consumer" => {
            let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids);
            let groups = connection.ask(&request).await?.groups.into_iter();
            groups
                .map(|group| (Code(group.error_code), Group::consumer(&group, broker)))
                .collect()
        }
        "share" => {
            let request = ShareGroupDescribeRequest::default().with_group_ids(ids);
            let groups = connection.ask(&request).await?.groups.into_iter();
            groups
                .map(|group| (Code(group.error_code), Group::share(&group, broker)))
                .collect()
        }
        _ => return Ok(listed.to_vec()),
    };
    let mut groups = Vec::new();
    for (code, group) in answers {
        if code.is_ok() && group.state != DEAD {
            groups.push(group);
        } else if !code.is_denied() {
            // The group may have another coordinator or another kind by now.
            groups.extend(one(cluster, &group.id).await?);
        }
    }
    Ok(groups)
}

/// Returns a group, or `None` if its coordinator says that it does not exist. Tries each kind of group that the broker supports.
pub(super) async fn one(cluster: &mut Cluster, id: &str) -> anyhow::Result<Option<Group>> {
    let (key, ids) = ((CoordinatorKind::Group, id), vec![wire::group(id)]);
    // The coordinator can change while a request is repeated.
    let coordinator = async |cluster: &mut Cluster| cluster.coordinator(key.0, id).await;
    if cluster
        .any()
        .await?
        .offers::<ConsumerGroupDescribeRequest>()
    {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids.clone());
        let code = |answer: &ConsumerGroupDescribeResponse| {
            Code(answer.groups.first().map_or(0, |group| group.error_code))
        };
        let answer = cluster
            .ask_coordinator(key, (&request, i16::MAX), code)
            .await?;
        if let Some(reported) = found(id, code(&answer), &answer.groups)? {
            return Ok(Some(Group::consumer(reported, coordinator(cluster).await?)));
        }
    }
    let request = DescribeGroupsRequest::default().with_groups(ids.clone());
    let code = |answer: &DescribeGroupsResponse| {
        Code(answer.groups.first().map_or(0, |group| group.error_code))
    };
    let answer = cluster
        .ask_coordinator(key, (&request, i16::MAX), code)
        .await?;
    let reported = found(id, code(&answer), &answer.groups)?;
    if let Some(reported) = reported.filter(|reported| *reported.group_state != *DEAD) {
        return Ok(Some(Group::classic(reported, coordinator(cluster).await?)));
    }
    if cluster.any().await?.offers::<ShareGroupDescribeRequest>() {
        let request = ShareGroupDescribeRequest::default().with_group_ids(ids);
        let code = |answer: &ShareGroupDescribeResponse| {
            Code(answer.groups.first().map_or(0, |group| group.error_code))
        };
        let answer = cluster
            .ask_coordinator(key, (&request, i16::MAX), code)
            .await?;
        if let Some(reported) = found(id, code(&answer), &answer.groups)? {
            return Ok(Some(Group::share(reported, coordinator(cluster).await?)));
        }
    }
    Ok(None)
}

/// Returns the description in a response, or `None` if there is no such group of this kind. Each other error says nothing about that.
fn found<'a, T>(id: &str, code: Code, groups: &'a [T]) -> anyhow::Result<Option<&'a T>> {
    match code.error() {
        None => Ok(groups.first()),
        Some(Kafka::GroupIdNotFound | Kafka::UnsupportedVersion) => Ok(None),
        Some(_) => bail!("cannot describe the group {}: {code}", escape::line(id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_coordinator_that_is_not_ready_does_not_say_that_there_is_no_group() {
        let of = |error: Kafka| found("g", Code(error.code()), &[()]).map(|found| found.is_some());
        assert!(found("g", Code::NONE, &[()]).unwrap().is_some());
        assert!(!of(Kafka::GroupIdNotFound).unwrap());
        for error in [
            Kafka::NotCoordinator,
            Kafka::CoordinatorLoadInProgress,
            Kafka::CoordinatorNotAvailable,
        ] {
            assert!(of(error).is_err(), "{error:?}");
        }
    }
}
