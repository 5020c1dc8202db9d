//! DeleteGroups (key 42): versions 0 to 2. Deletes groups without members, and their committed offsets.

use std::{collections::HashSet, sync::Arc};

use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, delete_groups_response::DeletableGroupResult,
};
use security::acl::{Operation, Resource};

use super::{group_id, share_state};

/// Handles a DeleteGroups request.
pub async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    let mut seen = HashSet::new();
    for id in request.groups_names {
        // A group that is named several times is deleted once.
        if !seen.insert(id.clone()) {
            continue;
        }
        let deleted = if broker.groups.is_share_group(&id) {
            Box::pin(share_state::delete_group(&broker, &caller, &id))
                .await
                .map_err(|refused| refused.code)
        } else {
            match caller.check(Operation::Delete, Resource::group(&id)) {
                Ok(()) => broker.groups.delete(&id).await,
                denied => denied,
            }
        };
        results.push(
            DeletableGroupResult::default()
                .with_error_code(group_id::code(&deleted))
                .with_group_id(id),
        );
    }
    DeleteGroupsResponse::default().with_results(results)
}

impl super::ErrorCodes for DeleteGroupsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.results.iter().map(|r| r.error_code)
    }
}
