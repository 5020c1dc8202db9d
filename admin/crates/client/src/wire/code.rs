//! Formats Kafka's error codes.

use std::fmt;

use anyhow::anyhow;
use kafka_protocol::{error::ResponseError as Kafka, protocol::StrBytes};
use security::acl::{Operation, Resource, ResourceType};

/// Returns the error for a request that the broker's ACLs do not allow.
pub fn denied(operation: Operation, resource: Resource<'_>) -> anyhow::Error {
    let resource = match resource.kind {
        ResourceType::Cluster => "the cluster".to_owned(),
        _ => resource.to_string(),
    };
    anyhow!("permission denied: the user needs an ACL that allows {operation} on {resource}")
}

/// An error code of a response; 0 is no error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub i16);

impl Code {
    /// No error.
    pub const NONE: Self = Self(0);

    /// Returns the error, or `None` for code 0.
    pub fn error(self) -> Option<Kafka> {
        Kafka::try_from_code(self.0)
    }

    /// Returns whether there was no error.
    pub fn is_ok(self) -> bool {
        self == Self::NONE
    }

    /// Converts the code to a `Result`.
    pub fn ok(self) -> anyhow::Result<()> {
        if self.is_ok() {
            Ok(())
        } else {
            anyhow::bail!("{self}")
        }
    }

    /// Converts the code to a `Result` with the broker's message, or with the name of the code if there is no message.
    pub fn ok_or_message(self, message: Option<&StrBytes>) -> Result<(), String> {
        // Some brokers send the name of the error code as their message.
        let message = message.filter(|message| message.contains(' '));
        self.ok()
            .map_err(|error| message.map_or_else(|| error.to_string(), ToString::to_string))
    }

    /// Converts the code to a `Result` with the broker's message. If the request was not allowed, the error names the ACL that it needs.
    pub fn check(
        self,
        message: Option<&StrBytes>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> anyhow::Result<()> {
        match self.error() {
            Some(Kafka::SecurityDisabled) => Err(anyhow!("{self}")),
            _ if self.is_denied() => Err(denied(operation, resource)),
            _ => self.ok_or_message(message).map_err(anyhow::Error::msg),
        }
    }

    /// Returns whether the broker's ACLs do not allow the request.
    pub fn is_denied(self) -> bool {
        let codes = [
            Kafka::TopicAuthorizationFailed,
            Kafka::GroupAuthorizationFailed,
            Kafka::ClusterAuthorizationFailed,
            Kafka::TransactionalIdAuthorizationFailed,
        ];
        self.error().is_some_and(|error| codes.contains(&error))
    }

    /// Returns whether the coordinator is moving or starting, so that the request should be repeated.
    pub fn is_coordinator_on_its_way(self) -> bool {
        let codes = [
            Kafka::CoordinatorLoadInProgress,
            Kafka::CoordinatorNotAvailable,
            Kafka::NotCoordinator,
        ];
        self.error().is_some_and(|error| codes.contains(&error))
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let said = match self.error() {
            None => "no error",
            Some(Kafka::GroupIdNotFound) => "there is no such group",
            Some(Kafka::NonEmptyGroup) => "the group has members",
            Some(Kafka::GroupSubscribedToTopic) => "the group reads this topic",
            Some(Kafka::TransactionalIdNotFound) => "there is no such transactional id",
            Some(Kafka::UnknownTopicOrPartition) => "there is no such topic or partition",
            Some(Kafka::MessageTooLarge) => {
                "the record is larger than the topic's max.message.bytes"
            }
            Some(Kafka::TopicAuthorizationFailed) => {
                "permission denied: the user lacks an ACL for the topic"
            }
            Some(Kafka::GroupAuthorizationFailed) => {
                "permission denied: the user lacks an ACL for the group"
            }
            Some(Kafka::ClusterAuthorizationFailed) => {
                "permission denied: the user lacks an ACL for the cluster"
            }
            Some(Kafka::TransactionalIdAuthorizationFailed) => {
                "permission denied: the user lacks an ACL for the transactional id"
            }
            Some(Kafka::SecurityDisabled) => {
                "the broker has no ACLs; start it with authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
            }
            Some(Kafka::Unknown(code)) => return write!(f, "error {code}"),
            Some(other) => return f.write_str(&constant(&format!("{other:?}"))),
        };
        f.write_str(said)
    }
}

/// Returns Kafka's spelling of an error: `NotLeaderOrFollower` is `NOT_LEADER_OR_FOLLOWER`.
fn constant(name: &str) -> String {
    let mut constant = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !constant.is_empty() {
            constant.push('_');
        }
        constant.push(c.to_ascii_uppercase());
    }
    constant
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_told_in_words_or_by_kafkas_name() {
        assert_eq!(Code(69).to_string(), "there is no such group");
        assert_eq!(Code(6).to_string(), "NOT_LEADER_OR_FOLLOWER");
        assert_eq!(Code(9_999).to_string(), "error 9999");
        assert!(Code(15).is_coordinator_on_its_way() && !Code(0).is_coordinator_on_its_way());
        assert!(Code(0).ok().is_ok() && Code(69).ok().is_err());
    }
}
