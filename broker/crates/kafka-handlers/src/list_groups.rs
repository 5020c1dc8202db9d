//! ListGroups (key 16): versions 0 to 5. v4 filters by state (KIP-518), v5 by type (KIP-848).

use std::collections::HashSet;

use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::{
    messages::{ListGroupsRequest, ListGroupsResponse, list_groups_response::ListedGroup},
    protocol::StrBytes,
};
use metadata::CONSUMER_OFFSETS;
use security::acl::{Operation, Resource};

use super::internal_topics::check_list;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: &ListGroupsRequest,
) -> ListGroupsResponse {
    // Kafka trims the states, but not the types.
    let states = names(&request.states_filter, str::trim);
    let types = names(&request.types_filter, |wanted| wanted);
    let fits = |wanted: &HashSet<String>, value: &str| {
        wanted.is_empty() || wanted.contains(&value.to_ascii_lowercase())
    };
    let groups = match check_list(broker, CONSUMER_OFFSETS, broker.groups.list()) {
        Ok(groups) => groups,
        Err(code) => return ListGroupsResponse::default().with_error_code(code.code()),
    };
    let sees_all = caller.may(Operation::Describe, Resource::CLUSTER);
    let listed = groups
        .into_iter()
        .filter(|group| fits(&states, group.state) && fits(&types, group.kind))
        .filter(|group| sees_all || caller.may(Operation::Describe, Resource::group(&group.group)))
        .map(|group| {
            ListedGroup::default()
                .with_group_id(StrBytes::from_string(group.group).into())
                .with_protocol_type(StrBytes::from_string(group.protocol_type))
                .with_group_state(StrBytes::from_static_str(group.state))
                .with_group_type(StrBytes::from_static_str(group.kind))
        });
    ListGroupsResponse::default().with_groups(listed.collect())
}

/// Returns the names of a filter in lower case.
fn names(filter: &[StrBytes], trim: fn(&str) -> &str) -> HashSet<String> {
    let names = filter.iter().map(|name| trim(name).to_ascii_lowercase());
    names.collect()
}

impl super::ErrorCodes for ListGroupsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
