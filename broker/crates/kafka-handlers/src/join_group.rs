//! JoinGroup (key 11): versions 0 to 9. The response is sent when all members have joined, or when the rebalance timeout is over.
//!
//! v1 adds the rebalance timeout. From v4 on a new member first gets an id (KIP-394). v5 adds static members (KIP-345), v9 lets a static
//! leader skip the assignment (KIP-814).

use std::sync::Arc;

use bytes::Bytes;
use coordinators::{group::JoinRequest, run_for_each};
use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{JoinGroupRequest, JoinGroupResponse},
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};

use super::group_id;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,

    request: JoinGroupRequest,
) -> JoinGroupResponse {
    if let Err(code) = caller.check(Operation::Read, Resource::group(&request.group_id)) {
        let refused = JoinGroupResponse::default()
            .with_error_code(code.code())
            .with_protocol_name(None);
        return in_version(version, refused);
    }
    if group_id::refuse_empty(&request.group_id).is_err() {
        let refused = JoinGroupResponse::default()
            .with_error_code(Kafka::InvalidGroupId.code())
            .with_generation_id(-1)
            .with_protocol_name(None)
            .with_member_id(request.member_id);
        return in_version(version, refused);
    }
    let protocols = || {
        let protocols = request.protocols.iter();
        // Copied, so that the request's frame can be freed.
        let copied = protocols.map(|p| (p.name.to_string(), Bytes::copy_from_slice(&p.metadata)));
        copied.collect()
    };
    let asked = JoinRequest {
        group: request.group_id.to_string(),
        who: group_id::identity(&request.member_id, request.group_instance_id.as_ref()),
        client_host: caller.host(),
        client_id: caller.client_id().into_owned(),
        session_timeout_ms: request.session_timeout_ms,
        // Version 0 has one timeout for both.
        rebalance_timeout_ms: if version >= 1 {
            request.rebalance_timeout_ms
        } else {
            request.session_timeout_ms
        },
        protocol_type: request.protocol_type.to_string(),
        protocols: run_for_each(request.protocols.len(), protocols),
        needs_id: version >= 4,
        can_skip: version >= 9,
    };
    in_version(version, broker.groups.join(asked).await)
}

/// Replaces a null protocol name in responses before v7, which do not allow null.
fn in_version(version: i16, answer: JoinGroupResponse) -> JoinGroupResponse {
    if version >= 7 {
        return answer;
    }
    let name = answer.protocol_name.clone().unwrap_or_default();
    answer
        .with_protocol_name(Some(name))
        .with_protocol_type(None::<StrBytes>)
}

impl super::ErrorCodes for JoinGroupResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
