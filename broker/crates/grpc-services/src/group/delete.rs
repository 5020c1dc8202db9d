//! `DeleteGroup`: deletes a group without members.

use std::sync::Arc;

use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::messages::{DeleteGroupsRequest, GroupId};
use proto::admin::v1 as pb;
use tonic::Status;

use super::stored;
use crate::kafka::{self, only, text};

pub(super) async fn respond(
    broker: Arc<Broker>,
    request: pb::DeleteGroupRequest,
) -> Result<pb::DeleteGroupResponse, Status> {
    let group = stored::require(&broker, &request.group_id)?;
    if request.validate_only {
        stored::check_empty(&group)?;
    } else {
        let asked = DeleteGroupsRequest::default()
            .with_groups_names(vec![GroupId(text(&request.group_id))]);
        let answer = kafka_handlers::delete_groups::handle(broker, Caller::node(), asked).await;
        kafka::check(only(answer.results)?.error_code, None)?;
    }
    Ok(pb::DeleteGroupResponse {})
}
