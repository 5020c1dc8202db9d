//! DescribeGroups (key 15): versions 0 to 6. A group that does not exist has the state Dead; from v6 on it is an error (KIP-1043).

use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{
        DescribeGroupsRequest, DescribeGroupsResponse, describe_groups_response::DescribedGroup,
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};

use super::{authorized, repeated::unique};

const DEAD: StrBytes = StrBytes::from_static_str("Dead");
/// The first version with error messages.
const WITH_MESSAGE: i16 = 6;

/// Handles a DescribeGroups request.
pub fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: &DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let groups = unique(request.groups.iter()).map(|id| {
        let allowed = caller.check(Operation::Describe, Resource::group(id));
        let described = match allowed.and_then(|()| broker.groups.describe(id)) {
            Ok(Some(group)) => group,
            Ok(None) if version >= WITH_MESSAGE => DescribedGroup::default()
                .with_group_state(DEAD)
                .with_error_code(Kafka::GroupIdNotFound.code())
                .with_error_message(Some(StrBytes::from_string(format!(
                    "Group {} {}",
                    id.as_str(),
                    if broker.groups.is_of_consumers(id) {
                        "is not a classic group."
                    } else {
                        "not found."
                    }
                )))),
            Ok(None) => DescribedGroup::default().with_group_state(DEAD),
            Err(code) => DescribedGroup::default().with_error_code(code.code()),
        };
        let asked = request.include_authorized_operations && described.error_code == 0;
        described
            .with_group_id(id.clone())
            .with_authorized_operations(authorized::operations(caller, Resource::group(id), asked))
    });
    DescribeGroupsResponse::default().with_groups(groups.collect())
}

impl super::ErrorCodes for DescribeGroupsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.groups.iter().map(|r| r.error_code)
    }
}
