//! Reads groups of all protocols from their coordinators.

use std::collections::{BTreeMap, BTreeSet};

use admin_client::wire::{
    self, Cluster, Code, CoordinatorKind, CoordinatorResponse, Listing, TopicPartition,
    assigned_partitions,
};
use anyhow::bail;
use kafka_protocol::{
    error::ResponseError as Kafka,
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribeGroupsRequest,
        DescribeGroupsResponse, GroupId, ListGroupsRequest, ListGroupsResponse,
        ShareGroupDescribeRequest, ShareGroupDescribeResponse,
        consumer_group_describe_response as consumer, describe_groups_response as classic,
        share_group_describe_response as share,
    },
    protocol::{Request, StrBytes},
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
    /// `None` if the group is only listed: this command does not know its kind, or the user may not describe it.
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
}

/// A request that describes the groups of one kind.
trait DescribeRequest: Request {
    /// The part of the response for one group.
    type Description;

    fn for_groups(ids: Vec<GroupId>) -> Self;
    fn descriptions(response: &Self::Response) -> &[Self::Description];
    fn code(reported: &Self::Description) -> Code;
    fn group(reported: &Self::Description, coordinator: i32) -> Group;
}

impl DescribeRequest for DescribeGroupsRequest {
    type Description = classic::DescribedGroup;

    fn for_groups(ids: Vec<GroupId>) -> Self {
        Self::default().with_groups(ids)
    }

    fn descriptions(response: &DescribeGroupsResponse) -> &[Self::Description] {
        &response.groups
    }

    fn code(reported: &Self::Description) -> Code {
        Code(reported.error_code)
    }

    fn group(reported: &Self::Description, coordinator: i32) -> Group {
        let members = reported.members.iter().map(|member| Member {
            id: member.member_id.to_string(),
            instance: member.group_instance_id.as_ref().map(ToString::to_string),
            client: member.client_id.to_string(),
            host: host(&member.client_host),
            epoch: None,
            assigned: assigned_partitions(&member.member_assignment),
        });
        Group {
            protocol: reported.protocol_type.to_string(),
            state: reported.group_state.to_string(),
            assignor: reported.protocol_data.to_string(),
            members: Some(members.collect()),
            ..Group::empty(&reported.group_id, "classic", coordinator)
        }
    }
}

impl DescribeRequest for ConsumerGroupDescribeRequest {
    type Description = consumer::DescribedGroup;

    fn for_groups(ids: Vec<GroupId>) -> Self {
        Self::default().with_group_ids(ids)
    }

    fn descriptions(response: &ConsumerGroupDescribeResponse) -> &[Self::Description] {
        &response.groups
    }

    fn code(reported: &Self::Description) -> Code {
        Code(reported.error_code)
    }

    fn group(reported: &Self::Description, coordinator: i32) -> Group {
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
        Group {
            protocol: "consumer".into(),
            state: reported.group_state.to_string(),
            assignor: reported.assignor_name.to_string(),
            members: Some(members.collect()),
            ..Group::empty(&reported.group_id, "consumer", coordinator)
        }
    }
}

impl DescribeRequest for ShareGroupDescribeRequest {
    type Description = share::DescribedGroup;

    fn for_groups(ids: Vec<GroupId>) -> Self {
        Self::default().with_group_ids(ids)
    }

    fn descriptions(response: &ShareGroupDescribeResponse) -> &[Self::Description] {
        &response.groups
    }

    fn code(reported: &Self::Description) -> Code {
        Code(reported.error_code)
    }

    fn group(reported: &Self::Description, coordinator: i32) -> Group {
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
        Group {
            protocol: "share".into(),
            state: reported.group_state.to_string(),
            assignor: reported.assignor_name.to_string(),
            members: Some(members.collect()),
            ..Group::empty(&reported.group_id, "share", coordinator)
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

/// Returns all groups of a cluster, sorted by id. Groups of an unknown kind are returned as listed.
pub(super) async fn all(cluster: &mut Cluster) -> anyhow::Result<Listing<Group>> {
    let mut groups = Vec::new();
    let code = |answer: &ListGroupsResponse| Code(answer.error_code);
    let request = ListGroupsRequest::default();
    let answers = cluster
        .ask_all_coordinators(CoordinatorKind::Group, &request, code)
        .await?;
    for CoordinatorResponse { broker, body } in answers.entries {
        let mut of_kind = BTreeMap::<String, Vec<Group>>::new();
        for reported in body.groups {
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
                groups.extend(match kind.as_str() {
                    "classic" => described::<DescribeGroupsRequest>(cluster, broker, some).await?,
                    "consumer" => {
                        described::<ConsumerGroupDescribeRequest>(cluster, broker, some).await?
                    }
                    "share" => {
                        described::<ShareGroupDescribeRequest>(cluster, broker, some).await?
                    }
                    _ => some.to_vec(),
                });
            }
        }
    }
    groups.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(Listing {
        entries: groups,
        incomplete: answers.incomplete,
    })
}

/// Returns the descriptions of listed groups of one kind. Leaves out groups that were deleted since they were listed. A group that the user may
/// not describe is returned as listed.
async fn described<R: DescribeRequest>(
    cluster: &mut Cluster,
    broker: i32,
    listed: &[Group],
) -> anyhow::Result<Vec<Group>> {
    let request = R::for_groups(listed.iter().map(|group| wire::group(&group.id)).collect());
    let response = cluster.broker(broker).await?.ask(&request).await?;
    let mut groups = Vec::new();
    for reported in R::descriptions(&response) {
        let code = R::code(reported);
        let group = R::group(reported, broker);
        if code.is_ok() && group.state != DEAD {
            groups.push(group);
        } else if code.is_denied() {
            groups.extend(listed.iter().find(|listed| listed.id == group.id).cloned());
        } else {
            // The group may have another coordinator or another kind by now.
            groups.extend(one(cluster, &group.id).await?);
        }
    }
    Ok(groups)
}

/// Returns a group, or `None` if its coordinator says that it does not exist. Tries each kind of group.
pub(super) async fn one(cluster: &mut Cluster, id: &str) -> anyhow::Result<Option<Group>> {
    if let Some(group) = one_of_kind::<ConsumerGroupDescribeRequest>(cluster, id).await? {
        return Ok(Some(group));
    }
    if let Some(group) = one_of_kind::<DescribeGroupsRequest>(cluster, id).await? {
        return Ok(Some(group));
    }
    one_of_kind::<ShareGroupDescribeRequest>(cluster, id).await
}

/// Returns a group, or `None` if the cluster has no group of this kind with the id.
async fn one_of_kind<R: DescribeRequest>(
    cluster: &mut Cluster,
    id: &str,
) -> anyhow::Result<Option<Group>> {
    if !cluster.any().await?.offers::<R>() {
        return Ok(None);
    }
    let request = R::for_groups(vec![wire::group(id)]);
    let code = |response: &R::Response| {
        R::descriptions(response)
            .first()
            .map_or(Code::NONE, R::code)
    };
    let response = cluster
        .ask_coordinator((CoordinatorKind::Group, id), (&request, i16::MAX), code)
        .await?;
    if is_missing(id, code(&response))? {
        return Ok(None);
    }
    // The coordinator can change while a request is repeated.
    let coordinator = cluster.coordinator(CoordinatorKind::Group, id).await?;
    let reported = R::descriptions(&response).first();
    let group = reported.map(|reported| R::group(reported, coordinator));
    Ok(group.filter(|group| group.state != DEAD))
}

/// Returns whether a code says that there is no such group of this kind. Fails for each other error, which leaves that open.
fn is_missing(id: &str, code: Code) -> anyhow::Result<bool> {
    match code.error() {
        None => Ok(false),
        Some(Kafka::GroupIdNotFound | Kafka::UnsupportedVersion) => Ok(true),
        Some(_) => bail!("cannot describe the group {}: {code}", escape::line(id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_coordinator_that_is_not_ready_does_not_say_that_there_is_no_group() {
        let of = |error: Kafka| is_missing("g", Code(error.code()));
        assert!(!is_missing("g", Code::NONE).unwrap());
        assert!(of(Kafka::GroupIdNotFound).unwrap());
        for error in [
            Kafka::NotCoordinator,
            Kafka::CoordinatorLoadInProgress,
            Kafka::CoordinatorNotAvailable,
        ] {
            assert!(of(error).is_err(), "{error:?}");
        }
    }
}
