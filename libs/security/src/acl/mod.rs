//! Access control lists, decided as by Kafka's `StandardAuthorizer`.

mod filter;
mod set;
#[cfg(test)]
mod tests;

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

pub use self::{
    filter::{AclFilter, PatternFilter},
    set::{Acls, Decision, Rule},
};

/// The name that stands for all resources or all hosts.
pub const WILDCARD: &str = "*";
/// The only name of the resource type `Cluster`.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// Defines an enum whose values have Kafka's codes and names. The names are stored.
macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $(#[doc = concat!("`", $text, "`")] #[serde(rename = $text)] $variant = $code,)*
        }

        impl $name {
            /// All values.
            pub const VALUES: &[Self] = &[$(Self::$variant),*];

            /// Returns the value with a code of Kafka's protocol.
            pub fn from_code(code: i8) -> Option<Self> {
                Self::VALUES.iter().copied().find(|value| value.code() == code)
            }

            /// Returns the code in Kafka's protocol.
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// Returns the name, as `kafka-acls` takes it.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }

        /// Parses a name in any case, with or without `_` and `-` between its words.
        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let word = text.trim().replace(['_', '-'], "");
                let mut all = Self::VALUES.iter().copied();
                all.find(|value| value.name().eq_ignore_ascii_case(&word))
                    .ok_or_else(|| format!("{text:?} is not one of {}", [$($text),*].join(", ")))
            }
        }
    };
}

coded! {
    /// The kind of a resource.
    ResourceType {
        Topic = 2 "Topic",
        Group = 3 "Group",
        Cluster = 4 "Cluster",
        TransactionalId = 5 "TransactionalId",
        DelegationToken = 6 "DelegationToken",
        User = 7 "User",
    }
}

coded! {
    /// How the name of an ACL is compared with that of a resource.
    Pattern {
        Literal = 3 "Literal",
        Prefixed = 4 "Prefixed",
    }
}

coded! {
    /// An operation on a resource.
    Operation {
        All = 2 "All",
        Read = 3 "Read",
        Write = 4 "Write",
        Create = 5 "Create",
        Delete = 6 "Delete",
        Alter = 7 "Alter",
        Describe = 8 "Describe",
        ClusterAction = 9 "ClusterAction",
        DescribeConfigs = 10 "DescribeConfigs",
        AlterConfigs = 11 "AlterConfigs",
        IdempotentWrite = 12 "IdempotentWrite",
        CreateTokens = 13 "CreateTokens",
        DescribeTokens = 14 "DescribeTokens",
        TwoPhaseCommit = 15 "TwoPhaseCommit",
    }
}

coded! {
    /// Whether an ACL allows or denies.
    Permission {
        Deny = 2 "Deny",
        Allow = 3 "Allow",
    }
}

impl ResourceType {
    /// Returns the operations on this kind of resource, without `All`. Source: Apache Kafka, `AclEntry.supportedOperations`.
    pub const fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe,
            DescribeConfigs, DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
        };
        match self {
            Self::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
                ClusterAction,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

impl Operation {
    /// Returns whether the permission for this operation includes the one for `other`.
    const fn implies(self, other: Self) -> bool {
        matches!(
            (self, other),
            (
                Self::Read | Self::Write | Self::Delete | Self::Alter,
                Self::Describe
            ) | (Self::AlterConfigs, Self::DescribeConfigs)
        )
    }
}

/// A resource that a client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    /// The kind.
    pub kind: ResourceType,
    /// The name.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster.
    pub const CLUSTER: Self = Self {
        kind: ResourceType::Cluster,
        name: CLUSTER_NAME,
    };

    /// Returns a topic.
    pub const fn topic(name: &'a str) -> Self {
        Self {
            kind: ResourceType::Topic,
            name,
        }
    }

    /// Returns a consumer group.
    pub const fn group(name: &'a str) -> Self {
        Self {
            kind: ResourceType::Group,
            name,
        }
    }

    /// Returns a transactional id.
    pub const fn transactional_id(name: &'a str) -> Self {
        Self {
            kind: ResourceType::TransactionalId,
            name,
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

/// A rule that allows or denies an operation on resources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// The kind of the resources.
    pub resource_type: ResourceType,
    /// How `name` is compared.
    pub pattern: Pattern,
    /// The name of a resource, a prefix, or `*`.
    pub name: String,
    /// `User:NAME`, or `User:*`.
    pub principal: String,
    /// The address of the client, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether the operation is allowed or denied.
    pub permission: Permission,
}

impl Acl {
    /// Returns why the ACL cannot be created, in Kafka's words. Source: Apache Kafka, `AclApis`, `AclControlManager.validateNewAcl`.
    pub fn refusal(&self) -> Option<String> {
        if self.resource_type == ResourceType::Cluster && self.name != CLUSTER_NAME {
            Some(format!(
                "The only valid name for the CLUSTER resource is {CLUSTER_NAME}"
            ))
        } else if self.name.is_empty() {
            Some("Invalid empty resource name".into())
        } else if self.principal.contains(':') {
            None
        } else {
            Some(format!(
                "Could not parse principal from `{}` (no colon is present separating the principal type from the principal name)",
                self.principal
            ))
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            resource_type,
            pattern,
            name,
            principal,
            host,
            operation,
            permission,
        } = self;
        write!(
            f,
            "{permission} {principal} from {host} {operation} on {resource_type}:{pattern}:{name}"
        )
    }
}
