//! The operations that a client may use on a resource (KIP-430), as bits of Kafka's codes, and the messages of refusals.

use data_plane::{api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::protocol::StrBytes;
use security::acl::{Operation, Resource, ResourceType};

use super::auto_create::Refused;

/// The value if the client did not ask for authorized operations.
pub(super) const NOT_ASKED: i32 = i32::MIN;

/// Returns the operations that the client may use, if it has asked for them.
pub(super) fn operations(caller: &Caller, resource: Resource<'_>, asked: bool) -> i32 {
    let all = match resource.kind {
        _ if !asked => return NOT_ASKED,
        ResourceType::Cluster if !caller.may(Operation::Describe, resource) => &[],
        kind => kind.operations(),
    };
    let allowed = all
        .iter()
        .filter(|operation| caller.may(**operation, resource));
    allowed.map(|operation| 1 << operation.code()).sum()
}

/// Returns Kafka's message for a refusal by the ACLs; `None` for other errors.
pub(super) fn message(code: Kafka) -> Option<StrBytes> {
    Some(StrBytes::from_static_str(match code {
        Kafka::TopicAuthorizationFailed => "Topic authorization failed.",
        Kafka::GroupAuthorizationFailed => "Group authorization failed.",
        Kafka::TransactionalIdAuthorizationFailed => "Transactional Id authorization failed.",
        Kafka::ClusterAuthorizationFailed => "Cluster authorization failed.",
        _ => return None,
    }))
}

/// Returns an error with its message.
pub(super) fn refused(code: Kafka) -> Refused {
    (
        code,
        message(code).map_or_else(|| code.to_string(), |message| message.to_string()),
    )
}
