//! Reads groups of all protocols from their coordinators.

use std::collections::BTreeSet;

use admin_client::wire::{
    self, Cluster, Code, CoordinatorKind, TopicPartition, assigned_partitions,
};
use kafka_protocol::{
    error::ResponseError as Kafka,
    messages::{
        ConsumerGroupDescribeRequest, DescribeGroupsRequest, ListGroupsRequest,
        ShareGroupDescribeRequest, consumer_group_describe_response as consumer,
        describe_groups_response as classic, share_group_describe_response as share,
    },
    protocol::StrBytes,
};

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
pub(super) async fn all(cluster: &mut Cluster) -> anyhow::Result<Vec<Group>> {
    let mut groups = Vec::new();
    for broker in cluster.live_brokers().await? {
        let connection = cluster.broker(broker).await?;
        let listed = connection.ask(&ListGroupsRequest::default()).await?;
        Code(listed.error_code).ok()?;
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
    Ok(groups)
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
    Ok(match kind {
        "classic" => {
            let request = DescribeGroupsRequest::default().with_groups(ids);
            let answer = connection.ask(&request).await?;
            let there = answer
                .groups
                .iter()
                .filter(|group| *group.group_state != *DEAD && !Code(group.error_code).is_denied());
            there
                .map(|reported| Group::classic(reported, broker))
                .collect()
        }
        "consumer" => {
            let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids);
            let answer = connection.ask(&request).await?;
            let there = answer.groups.iter().filter(|group| group.error_code == 0);
            there
                .map(|reported| Group::consumer(reported, broker))
                .collect()
        }
        "share" => {
            let request = ShareGroupDescribeRequest::default().with_group_ids(ids);
            let answer = connection.ask(&request).await?;
            let there = answer.groups.iter().filter(|group| group.error_code == 0);
            there
                .map(|reported| Group::share(reported, broker))
                .collect()
        }
        _ => listed.to_vec(),
    })
}

/// Returns a group, or `None` if it does not exist. Tries each kind of group that the broker supports.
pub(super) async fn one(cluster: &mut Cluster, id: &str) -> anyhow::Result<Option<Group>> {
    let key = (CoordinatorKind::Group, id);
    let coordinator = cluster.coordinator(key.0, id).await?;
    let ids = vec![wire::group(id)];
    let is_not_it = |code: Code| {
        let error = code.error();
        matches!(
            error,
            Some(Kafka::GroupIdNotFound | Kafka::UnsupportedVersion)
        )
    };
    if cluster
        .broker(coordinator)
        .await?
        .offers::<ConsumerGroupDescribeRequest>()
    {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids.clone());
        let code = |answer: &kafka_protocol::messages::ConsumerGroupDescribeResponse| {
            Code(answer.groups.first().map_or(0, |group| group.error_code))
        };
        let answer = cluster
            .ask_coordinator(key, (&request, i16::MAX), code)
            .await?;
        if let Some(reported) = answer.groups.first().filter(|_| !is_not_it(code(&answer))) {
            code(&answer).ok()?;
            return Ok(Some(Group::consumer(reported, coordinator)));
        }
    }
    let request = DescribeGroupsRequest::default().with_groups(ids.clone());
    let code = |answer: &kafka_protocol::messages::DescribeGroupsResponse| {
        Code(answer.groups.first().map_or(0, |group| group.error_code))
    };
    let answer = cluster
        .ask_coordinator(key, (&request, i16::MAX), code)
        .await?;
    let reported = answer.groups.first();
    if let Some(reported) =
        reported.filter(|reported| !is_not_it(code(&answer)) && *reported.group_state != *DEAD)
    {
        code(&answer).ok()?;
        return Ok(Some(Group::classic(reported, coordinator)));
    }
    let connection = cluster.broker(coordinator).await?;
    if connection.offers::<ShareGroupDescribeRequest>() {
        let request = ShareGroupDescribeRequest::default().with_group_ids(ids);
        let answer = connection.ask(&request).await?;
        let reported = answer
            .groups
            .first()
            .filter(|reported| reported.error_code == 0);
        return Ok(reported.map(|reported| Group::share(reported, coordinator)));
    }
    Ok(None)
}
