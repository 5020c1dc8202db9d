//! Heartbeat (key 12): versions 0 to 4. Keeps a member in its group; the response says whether the member has to join again.

use std::sync::Arc;

use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use security::acl::{Operation, Resource};

use super::group_id;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    if let Err(code) = caller.check(Operation::Read, Resource::group(&request.group_id)) {
        return HeartbeatResponse::default().with_error_code(code.code());
    }
    let who = group_id::identity(&request.member_id, request.group_instance_id.as_ref());
    let outcome = match group_id::refuse_empty(&request.group_id) {
        Ok(()) => {
            let outcome = broker
                .groups
                .heartbeat(&request.group_id, &who, request.generation_id);
            outcome.await
        }
        Err(code) => Err(code),
    };
    HeartbeatResponse::default().with_error_code(group_id::code(&outcome))
}

impl super::ErrorCodes for HeartbeatResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
