//! The common part of the group APIs.

use coordinators::group::{Identity, Refused};
use kafka_compat::protocol::{error::ResponseError as Kafka, protocol::StrBytes};

/// Refuses an empty group id, as Kafka does for groups with members. Source: Apache Kafka, `GroupCoordinatorService.isGroupIdNotEmpty`.
pub(super) fn refuse_empty(group: &str) -> Result<(), Kafka> {
    if group.is_empty() {
        Err(Kafka::InvalidGroupId)
    } else {
        Ok(())
    }
}

/// Returns the member that sends a request.
pub(super) fn identity(member: &str, instance: Option<&StrBytes>) -> Identity {
    Identity {
        member: member.to_owned(),
        instance: instance.map(ToString::to_string),
    }
}

/// Returns Kafka's error code, 0 for success.
pub(super) fn code<T>(result: &Result<T, Kafka>) -> i16 {
    result.as_ref().err().map_or(0, Kafka::code)
}

/// Returns the refusal to describe a group that has topics which the client may not see.
pub(super) fn hidden_topics() -> Refused {
    let why = "The group has described topic(s) that the client is not authorized to describe.";
    Refused::new(Kafka::TopicAuthorizationFailed, why.into())
}
