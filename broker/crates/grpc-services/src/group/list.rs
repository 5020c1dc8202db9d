//! `ListGroups`: a page of the groups that this node coordinates.

use coordinators::group::Listed;
use data_plane::{Broker, auth::Caller};
use prost::Message;
use proto::admin::v1 as pb;
use security::acl::{Operation, Resource};
use tonic::Status;

use crate::{kafka, pages};

pub(super) fn respond(
    broker: &Broker,
    caller: &Caller,
    request: &pb::ListGroupsRequest,
) -> Result<pb::ListGroupsResponse, Status> {
    let fits = |wanted: &[String], is: &str| {
        wanted.is_empty() || wanted.iter().any(|w| w.eq_ignore_ascii_case(is))
    };
    let mut groups = broker
        .groups
        .list()
        .map_err(|e| kafka::error_status(e, None))?;
    groups.sort_by(|a, b| a.group.cmp(&b.group));
    let sees_all = caller.may(Operation::Describe, Resource::CLUSTER);
    let groups = groups
        .iter()
        .filter(|g| sees_all || caller.may(Operation::Describe, Resource::group(&g.group)))
        .filter(|g| fits(&request.states, g.state) && fits(&request.types, g.kind));
    let asked = pb::ListGroupsRequest {
        page_size: 0,
        page_token: String::new(),
        ..request.clone()
    };
    let (groups, next_page_token) = pages::page(
        groups,
        |group| group.group.clone(),
        summary,
        (request.page_size, &request.page_token),
        &asked.encode_to_vec(),
    )?;
    Ok(pb::ListGroupsResponse {
        groups,
        next_page_token,
    })
}

pub(super) fn summary(group: &Listed) -> pb::GroupSummary {
    pb::GroupSummary {
        group_id: group.group.clone(),
        state: group.state.to_owned(),
        r#type: group.kind.to_owned(),
        protocol_type: group.protocol_type.clone(),
    }
}
