//! Selects ACLs that are listed or deleted. Source: Apache Kafka, `AclBindingFilter`.

use super::{Acl, Operation, Pattern, Permission, ResourceType, WILDCARD};

/// Selects ACLs by their pattern and name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// ACLs with exactly the name, and any pattern.
    #[default]
    Any,
    /// ACLs that apply to a resource with the name: literal ones, `*`, and prefixes.
    Match,
    /// ACLs with exactly the name and this pattern.
    Exact(Pattern),
}

/// A filter of ACLs. `None` selects all values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The kind of the resources.
    pub resource_type: Option<ResourceType>,
    /// How `name` is compared.
    pub pattern: PatternFilter,
    /// The name.
    pub name: Option<String>,
    /// The principal.
    pub principal: Option<String>,
    /// The host.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<Operation>,
    /// The permission.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Returns whether the filter selects an ACL.
    pub fn matches(&self, acl: &Acl) -> bool {
        fn fits<T: PartialEq>(wanted: Option<&T>, value: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == value)
        }
        fits(self.resource_type.as_ref(), &acl.resource_type)
            && fits(self.principal.as_ref(), &acl.principal)
            && fits(self.host.as_ref(), &acl.host)
            && fits(self.operation.as_ref(), &acl.operation)
            && fits(self.permission.as_ref(), &acl.permission)
            && match (self.pattern, &self.name) {
                (PatternFilter::Exact(pattern), _) if pattern != acl.pattern => false,
                (PatternFilter::Match, Some(name)) => match acl.pattern {
                    Pattern::Literal => *name == acl.name || acl.name == WILDCARD,
                    Pattern::Prefixed => name.starts_with(&acl.name),
                },
                (_, name) => fits(name.as_ref(), &acl.name),
            }
    }
}
