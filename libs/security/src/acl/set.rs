//! All ACLs, and the decisions that follow from them. Source: Apache Kafka, `StandardAuthorizerData`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    ops::Bound,
};

use serde::{Deserialize, Serialize};

use super::{Acl, Operation, Pattern, Permission, Resource, ResourceType, WILDCARD};
use crate::Session;

const ALL_USERS: &str = "User:*";

/// ACLs of one resource type and pattern, by name. No set is empty.
type ByName = BTreeMap<String, BTreeSet<Acl>>;

/// A set of ACLs. It is stored as a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Acl>", into = "Vec<Acl>")]
pub struct Acls(BTreeMap<(ResourceType, Pattern), ByName>);

/// The reason for a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule<'a> {
    /// The user is a super user.
    SuperUser,
    /// This ACL decided.
    Acl(&'a Acl),
    /// The resource has ACLs, but none allows the operation to this client.
    NoneAllows,
    /// The resource has no ACLs, so `allow.everyone.if.no.acl.found` decided.
    NoAcl,
}

impl fmt::Display for Rule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("super user"),
            Self::Acl(acl) => acl.fmt(f),
            Self::NoneAllows => f.write_str("no ACL allows it"),
            Self::NoAcl => f.write_str("the resource has no ACL"),
        }
    }
}

/// Whether an operation is allowed, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    /// Whether the operation is allowed.
    pub allowed: bool,
    /// The reason.
    pub rule: Rule<'a>,
}

impl Acls {
    /// Returns whether there is no ACL.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns all ACLs. Those with the same resource pattern are next to each other.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.0.values().flat_map(ByName::values).flatten()
    }

    /// Adds an ACL, unless it is there.
    pub fn insert(&mut self, acl: Acl) {
        let by_name = self.0.entry((acl.resource_type, acl.pattern)).or_default();
        by_name.entry(acl.name.clone()).or_default().insert(acl);
    }

    /// Removes an ACL, if it is there.
    pub fn remove(&mut self, acl: &Acl) {
        let key = (acl.resource_type, acl.pattern);
        let Some(by_name) = self.0.get_mut(&key) else {
            return;
        };
        if by_name
            .get_mut(&acl.name)
            .is_some_and(|acls| acls.remove(acl) && acls.is_empty())
        {
            by_name.remove(&acl.name);
        }
        if by_name.is_empty() {
            self.0.remove(&key);
        }
    }

    /// Decides about an operation. `if_no_acl` is the result for a resource without ACLs.
    pub fn decide(
        &self,
        session: &Session,
        operation: Operation,
        resource: Resource<'_>,
        if_no_acl: bool,
    ) -> Decision<'_> {
        let mut decision = Decision {
            allowed: if_no_acl,
            rule: Rule::NoAcl,
        };
        for acl in self.of_resource(resource) {
            let is_allow = acl.permission == Permission::Allow;
            let has_operation =
                names_operation(acl, operation) || (is_allow && acl.operation.implies(operation));
            if has_operation && names_client(acl, session) {
                decision = Decision {
                    allowed: is_allow,
                    rule: Rule::Acl(acl),
                };
                if !is_allow {
                    break;
                }
            } else if decision.rule == Rule::NoAcl {
                decision = Decision {
                    allowed: false,
                    rule: Rule::NoneAllows,
                };
            }
        }
        decision
    }

    /// Returns whether an operation is allowed on at least one resource of a kind. Source: Apache Kafka,
    /// `Authorizer.authorizeByResourceType`.
    pub fn allows_any(
        &self,
        session: &Session,
        operation: Operation,
        kind: ResourceType,
        if_no_acl: bool,
    ) -> bool {
        // Kafka asks for a resource with this name first, so that `allow.everyone.if.no.acl.found` counts.
        let any = Resource {
            kind,
            name: "hardcode",
        };
        if self.decide(session, operation, any, if_no_acl).allowed {
            return true;
        }
        let of_kind = [Pattern::Literal, Pattern::Prefixed]
            .into_iter()
            .filter_map(|pattern| self.0.get(&(kind, pattern)));
        let (allows, denies): (Vec<&Acl>, Vec<&Acl>) = of_kind
            .flat_map(ByName::values)
            .flatten()
            .filter(|acl| names_operation(acl, operation) && names_client(acl, session))
            .partition(|acl| acl.permission == Permission::Allow);
        let is_wildcard = |acl: &&Acl| acl.pattern == Pattern::Literal && acl.name == WILDCARD;
        let covers = |deny: &Acl, allow: &Acl| match deny.pattern {
            Pattern::Literal => allow.pattern == Pattern::Literal && allow.name == deny.name,
            Pattern::Prefixed => allow.name.starts_with(&deny.name),
        };
        let remains =
            |allow: &&Acl| is_wildcard(allow) || !denies.iter().any(|deny| covers(deny, allow));
        !denies.iter().any(is_wildcard) && allows.iter().any(remains)
    }

    /// Returns the ACLs that apply to a resource, whatever client they name.
    fn of_resource<'a>(&'a self, resource: Resource<'_>) -> impl Iterator<Item = &'a Acl> {
        let literal = self.0.get(&(resource.kind, Pattern::Literal));
        let literal = [resource.name, WILDCARD].map(|name| literal.and_then(|acls| acls.get(name)));
        let prefixed = self.0.get(&(resource.kind, Pattern::Prefixed));
        let prefixed = prefixed
            .into_iter()
            .flat_map(move |acls| prefixes_of(acls, resource.name));
        literal.into_iter().flatten().chain(prefixed).flatten()
    }
}

/// Returns the entries whose names are prefixes of `name`, the longest first. Other entries are skipped, not visited.
fn prefixes_of<'a>(acls: &'a ByName, name: &str) -> impl Iterator<Item = &'a BTreeSet<Acl>> {
    let mut rest = name;
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (nearest, found) = acls
                .range::<str, _>((Bound::Unbounded, Bound::Included(rest)))
                .next_back()?;
            let common = rest
                .bytes()
                .zip(nearest.bytes())
                .take_while(|(a, b)| a == b)
                .count();
            let is_prefix = common == nearest.len();
            let shorter = if is_prefix {
                common.saturating_sub(1)
            } else {
                common
            };
            rest = rest.split_at(rest.floor_char_boundary(shorter)).0;
            if is_prefix {
                return Some(found);
            }
        }
        None
    })
}

fn names_operation(acl: &Acl, operation: Operation) -> bool {
    acl.operation == Operation::All || acl.operation == operation
}

/// Returns whether an ACL is for this client. Kafka compares the host with Java's text of the address; here, every spelling of an IPv6
/// address counts.
fn names_client(acl: &Acl, session: &Session) -> bool {
    let is_address = || {
        acl.host
            .parse()
            .is_ok_and(|host: IpAddr| host.to_canonical() == session.address)
    };
    (acl.principal == session.principal || acl.principal == ALL_USERS)
        && (acl.host == WILDCARD || is_address())
}

impl From<Vec<Acl>> for Acls {
    fn from(list: Vec<Acl>) -> Self {
        let mut acls = Self::default();
        for acl in list {
            acls.insert(acl);
        }
        acls
    }
}

impl From<Acls> for Vec<Acl> {
    fn from(acls: Acls) -> Self {
        acls.0
            .into_values()
            .flat_map(ByName::into_values)
            .flatten()
            .collect()
    }
}
