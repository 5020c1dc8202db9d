//! ShareGroupDescribe (key 77): version 1 (KIP-932).

use coordinators::group::Refused;
use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        ShareGroupDescribeRequest, ShareGroupDescribeResponse,
        share_group_describe_response::DescribedGroup,
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};

use super::{authorized, group_id, repeated::unique};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: &ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let describe = |id: &str| {
        caller.check(Operation::Describe, Resource::group(id))?;
        group_id::refuse_empty(id)?;
        let group = broker.groups.share_describe(id)?;
        let mut topics = group
            .members
            .iter()
            .flat_map(|member| &member.assignment.topic_partitions);
        if !topics.all(|topic| caller.sees_topic(&topic.topic_name)) {
            return Err(group_id::hidden_topics());
        }
        let operations = authorized::operations(
            caller,
            Resource::group(id),
            request.include_authorized_operations,
        );
        Ok(group.with_authorized_operations(operations))
    };
    let groups = unique(request.group_ids.iter()).map(|id| {
        describe(id).unwrap_or_else(|Refused { code, why }| {
            DescribedGroup::default()
                .with_group_id(id.clone())
                .with_error_code(code.code())
                .with_error_message(why.map(StrBytes::from_string))
        })
    });
    ShareGroupDescribeResponse::default().with_groups(groups.collect())
}

impl super::ErrorCodes for ShareGroupDescribeResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.groups.iter().map(|group| group.error_code)
    }
}
