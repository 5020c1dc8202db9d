//! LeaveGroup (key 13): versions 0 to 5. From v3 on several members can leave at once, also by their instance ids (KIP-345).

use std::sync::Arc;

use coordinators::group::Leaving;
use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{LeaveGroupRequest, LeaveGroupResponse, leave_group_response::MemberResponse},
};
use security::acl::{Operation, Resource};

use super::group_id;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    if let Err(code) = caller.check(Operation::Read, Resource::group(&request.group_id)) {
        return LeaveGroupResponse::default().with_error_code(code.code());
    }
    let leaving: Vec<Leaving> = if version < 3 {
        vec![Leaving {
            who: group_id::identity(&request.member_id, None),
        }]
    } else {
        let members = request.members.iter();
        members
            .map(|m| Leaving {
                who: group_id::identity(&m.member_id, m.group_instance_id.as_ref()),
            })
            .collect()
    };
    let left = match group_id::refuse_empty(&request.group_id) {
        Ok(()) => broker.groups.leave(&request.group_id, &leaving).await,
        Err(code) => Err(code),
    };
    let left = match left {
        // From v3 on each member has its own error.
        Err(Kafka::UnknownMemberId) if version >= 3 => {
            Ok(vec![Err(Kafka::UnknownMemberId); leaving.len()])
        }
        left => left,
    };
    let answer = LeaveGroupResponse::default();
    match left {
        Err(code) => answer.with_error_code(code.code()),
        Ok(each) if version < 3 => answer.with_error_code(each.first().map_or(0, group_id::code)),
        Ok(each) => {
            let members = request.members.into_iter().zip(&each);
            let responses = members.map(|(member, left)| {
                MemberResponse::default()
                    .with_member_id(member.member_id)
                    .with_group_instance_id(member.group_instance_id)
                    .with_error_code(group_id::code(left))
            });
            answer.with_members(responses.collect())
        }
    }
}

impl super::ErrorCodes for LeaveGroupResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
