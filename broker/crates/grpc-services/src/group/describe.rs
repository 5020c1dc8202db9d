//! `GetGroup`: the members, the offsets and the lag of a group.

use coordinators::group::{Listed, read_assignment};
use data_plane::{Broker, auth::Caller};
use housekeeping::groups::lag::RecordsLeft;
use kafka_compat::protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, GroupId,
    consumer_group_describe_response as consumer, describe_groups_response as classic,
};
use proto::admin::v1 as pb;
use tonic::Status;

use super::{list::summary, partition_offsets::bounds, share, stored};
use crate::{
    kafka::{self, only, text},
    routing::Nodes,
};

/// The version of the request that is sent to the handler.
const DESCRIBE_GROUPS: i16 = 6;
/// Kafka's name of the consumer protocol's groups (KIP-848).
const CONSUMER: &str = "consumer";

/// Describes a group, without the topics that the caller may not see.
pub(super) async fn group(
    broker: &Broker,
    nodes: Option<&Nodes>,
    caller: &Caller,
    group: &Listed,
) -> Result<pb::Group, Status> {
    let id = GroupId(text(&group.group));
    let mut described = if group.kind == CONSUMER {
        let asked = ConsumerGroupDescribeRequest::default().with_group_ids(vec![id]);
        let answer =
            kafka_handlers::consumer_group_describe::handle(broker, &Caller::node(), &asked);
        let found = only(answer.groups)?;
        kafka::check(found.error_code, found.error_message.as_ref())?;
        consumer_group(found)
    } else if group.kind == share::KIND {
        share::describe(broker, caller, &group.group).await?
    } else {
        let asked = DescribeGroupsRequest::default().with_groups(vec![id]);
        let answer = kafka_handlers::describe_groups::handle(
            broker,
            &Caller::node(),
            DESCRIBE_GROUPS,
            &asked,
        );
        let found = only(answer.groups)?;
        kafka::check(found.error_code, found.error_message.as_ref())?;
        classic_group(found)
    };
    let mut offsets = offsets(broker, nodes, &group.group).await?;
    offsets.append(&mut described.offsets);
    offsets.retain(|offset| caller.sees_topic(&offset.topic));
    for member in &mut described.members {
        member
            .assignment
            .retain(|assigned| caller.sees_topic(&assigned.topic));
    }
    Ok(pb::Group {
        summary: Some(summary(group)),
        coordinator: broker.node_id.0,
        lag: offsets.iter().filter_map(|offset| offset.lag).sum(),
        offsets,
        ..described
    })
}

/// Returns the committed offsets of a group with their lags.
async fn offsets(
    broker: &Broker,
    nodes: Option<&Nodes>,
    id: &str,
) -> Result<Vec<pb::GroupOffset>, Status> {
    let committed = stored::committed(broker, id)?;
    let bounds = bounds(broker, nodes, committed.keys()).await;
    let positions = committed
        .iter()
        .filter(|(place, _)| bounds.contains_key(*place));
    let positions =
        positions.map(|((topic, partition), at)| (topic.as_str(), *partition, at.offset));
    let left = RecordsLeft::at(broker, positions.collect()).await;
    let offsets = committed.into_iter().map(|(place, committed)| {
        let end = bounds.get(&place).map(|bounds| bounds.end);
        let lag = end.map(|end| (end - committed.offset).max(0));
        let records = left.get(&place.0, place.1, committed.offset);
        pb::GroupOffset {
            topic: place.0,
            partition: place.1,
            committed_offset: committed.offset,
            end_offset: end,
            lag,
            // Records may have arrived since the end was read.
            lag_records: lag.map(|lag| records.map_or(lag, |records| records.min(lag))),
            metadata: committed.metadata,
            share: None,
        }
    });
    Ok(offsets.collect())
}

fn classic_group(group: classic::DescribedGroup) -> pb::Group {
    let members = group.members.into_iter().map(|member| {
        let assigned = read_assignment(member.member_assignment);
        let assigned = assigned
            .map_or_else(Vec::new, |(places, _)| places)
            .into_iter();
        pb::GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: member.group_instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            assignment: assigned
                .map(|(topic, partitions)| pb::AssignedPartitions { topic, partitions })
                .collect(),
        }
    });
    pb::Group {
        assignor: group.protocol_data.to_string(),
        members: members.collect(),
        ..pb::Group::default()
    }
}

fn consumer_group(group: consumer::DescribedGroup) -> pb::Group {
    let members = group.members.into_iter().map(|member| {
        let assigned = member.assignment.topic_partitions.into_iter();
        pb::GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: member.instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            assignment: assigned
                .map(|topic| pb::AssignedPartitions {
                    topic: topic.topic_name.0.to_string(),
                    partitions: topic.partitions,
                })
                .collect(),
        }
    });
    pb::Group {
        assignor: group.assignor_name.to_string(),
        epoch: group.group_epoch,
        members: members.collect(),
        ..pb::Group::default()
    }
}
