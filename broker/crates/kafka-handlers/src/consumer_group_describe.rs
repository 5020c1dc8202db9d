//! ConsumerGroupDescribe (key 69): versions 0 and 1 (KIP-848). v1 adds the protocol that each member uses (KIP-1099).

use coordinators::group::Refused;
use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId,
        consumer_group_describe_response::DescribedGroup,
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};

use super::{authorized, group_id, repeated::unique};

/// Handles a ConsumerGroupDescribe request.
pub fn handle(
    broker: &Broker,
    caller: &Caller,
    request: &ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let groups = unique(request.group_ids.iter()).map(|id| {
        let described = caller
            .check(Operation::Describe, Resource::group(id))
            .and_then(|()| group_id::refuse_empty(id))
            .map_err(Refused::from)
            .and_then(|()| broker.groups.consumer_describe(id));
        match described {
            Ok(group) if !sees_topics(caller, &group) => {
                refused_group(id, group_id::hidden_topics())
            }
            Ok(group) => group.with_authorized_operations(authorized::operations(
                caller,
                Resource::group(id),
                request.include_authorized_operations,
            )),
            Err(refused) => refused_group(id, refused),
        }
    });
    ConsumerGroupDescribeResponse::default().with_groups(groups.collect())
}

/// Returns whether the client may describe all topics that are assigned to the members of a group.
fn sees_topics(caller: &Caller, group: &DescribedGroup) -> bool {
    let assignments = group
        .members
        .iter()
        .flat_map(|member| [&member.assignment, &member.target_assignment]);
    let mut topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    topics.all(|topic| caller.sees_topic(&topic.topic_name))
}

fn refused_group(id: &GroupId, refused: Refused) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(id.clone())
        .with_error_code(refused.code.code())
        .with_error_message(refused.why.map(StrBytes::from_string))
}

impl super::ErrorCodes for ConsumerGroupDescribeResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.groups.iter().map(|r| r.error_code)
    }
}
