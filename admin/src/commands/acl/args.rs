//! The options of `chronosctl acl`, and the ACLs that they name.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use security::acl::{
    Acl, AclFilter, CLUSTER_NAME, Operation, Pattern, PatternFilter, Permission, ResourceType,
    WILDCARD,
};

const RESOURCE_OPTIONS: &str = "--topic, --group, --transactional-id or --cluster";

/// A command about ACLs.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Allow or deny a user operations on topics, groups, transactional ids or the cluster
    Add(AclArgs),
    /// List ACLs: all, those that name a user, or those that apply to a resource
    List(Selection),
    /// Delete the ACLs that `add` creates with the same options; without an operation, all ACLs of the user or the resource
    Delete {
        /// The ACLs.
        #[command(flatten)]
        acls: AclArgs,
        /// Show what would be deleted, and delete nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// The options that name a user and resources.
#[derive(Debug, Args)]
pub struct Selection {
    /// The user; '*' is every user
    #[arg(short, long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// A topic; '*' is every topic; may be given several times
    #[arg(short, long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Vec<String>,
    /// A consumer group; '*' is every group; may be given several times
    #[arg(short, long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    group: Vec<String>,
    /// A transactional id; '*' is every id; may be given several times
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    transactional_id: Vec<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
    /// Take the names of topics, groups and transactional ids as prefixes
    #[arg(long)]
    prefixed: bool,
}

/// The options that name ACLs.
#[derive(Debug, Args)]
pub struct AclArgs {
    #[command(flatten)]
    selection: Selection,
    /// An operation: read, write, create, delete, alter, describe, describe-configs, alter-configs, cluster-action, idempotent-write or all; may be given several times
    #[arg(long, value_delimiter = ',')]
    operation: Vec<Operation>,
    /// The operations of a producer: write, describe and create on --topic; write and describe on --transactional-id
    #[arg(long, requires = "topic", conflicts_with_all = ["operation", "deny", "cluster"])]
    producer: bool,
    /// The operations of a consumer: read and describe on --topic; read on --group
    #[arg(long, requires_all = ["topic", "group"], conflicts_with_all = ["operation", "deny", "cluster"])]
    consumer: bool,
    /// Deny the operations; this wins over all ACLs that allow them
    #[arg(long)]
    deny: bool,
    /// The IP address of the clients [default: all]
    #[arg(long, value_name = "ADDRESS", value_parser = host)]
    host: Option<String>,
}

/// Refuses host names and ranges: brokers compare a client's address as text, so that they would never match.
fn host(text: &str) -> Result<String, String> {
    if text == WILDCARD || text.parse::<std::net::IpAddr>().is_ok() {
        Ok(text.to_owned())
    } else {
        Err("give one IP address; host names and ranges are not supported".into())
    }
}

/// Returns the operations that an ACL can name for a kind of resource.
fn operations_of(kind: ResourceType) -> Vec<Operation> {
    // Kafka's broker also accepts Delete on the cluster, for deleting any topic.
    let delete = (kind == ResourceType::Cluster).then_some(Operation::Delete);
    let known = kind.operations().iter().copied();
    known.chain(delete).chain([Operation::All]).collect()
}

impl Selection {
    fn principal(&self) -> Option<String> {
        let user = self.user.as_deref()?;
        Some(format!(
            "User:{}",
            user.strip_prefix("User:").unwrap_or(user)
        ))
    }

    fn resources(&self) -> Vec<(ResourceType, Pattern, &str)> {
        let pattern = if self.prefixed {
            Pattern::Prefixed
        } else {
            Pattern::Literal
        };
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        let named = named
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, pattern, name.as_str())));
        let cluster = (ResourceType::Cluster, Pattern::Literal, CLUSTER_NAME);
        named.chain(self.cluster.then_some(cluster)).collect()
    }

    /// Returns a filter for each resource, or one for all resources. `literal` is the way to compare names that are not prefixes.
    fn filters(&self, literal: PatternFilter) -> Vec<AclFilter> {
        let prefixed = PatternFilter::Exact(Pattern::Prefixed);
        let all = AclFilter {
            principal: self.principal(),
            pattern: if self.prefixed {
                prefixed
            } else {
                PatternFilter::Any
            },
            ..AclFilter::default()
        };
        let resources = self.resources();
        if resources.is_empty() {
            return vec![all];
        }
        let filters = resources
            .into_iter()
            .map(|(kind, pattern, name)| AclFilter {
                resource_type: Some(kind),
                pattern: if pattern == Pattern::Prefixed {
                    prefixed
                } else {
                    literal
                },
                name: Some(name.to_owned()),
                ..all.clone()
            });
        filters.collect()
    }

    /// Removes the ACLs that `acl list` does not show.
    pub(super) fn retain_listed(&self, acls: &mut BTreeSet<Acl>) {
        let filters = self.filters(PatternFilter::Match);
        acls.retain(|acl| filters.iter().any(|filter| filter.matches(acl)));
    }
}

impl AclArgs {
    /// Returns whether the options name each ACL, instead of selecting some of the existing ones.
    pub(super) fn is_exact(&self) -> bool {
        self.has_operations()
            && self.selection.user.is_some()
            && !self.selection.resources().is_empty()
    }

    fn has_operations(&self) -> bool {
        self.producer || self.consumer || !self.operation.is_empty()
    }

    fn operations(&self, kind: ResourceType) -> Vec<Operation> {
        use Operation::{Create, Describe, Read, Write};
        let mut operations = self.operation.clone();
        match kind {
            ResourceType::Topic if self.producer => operations.extend([Write, Describe, Create]),
            ResourceType::TransactionalId if self.producer => operations.extend([Write, Describe]),
            _ => {}
        }
        match kind {
            ResourceType::Topic if self.consumer => operations.extend([Read, Describe]),
            ResourceType::Group if self.consumer => operations.push(Read),
            _ => {}
        }
        operations
    }

    /// Returns the ACLs that `acl add` creates. Refuses those that could never apply.
    pub(super) fn to_create(&self) -> anyhow::Result<BTreeSet<Acl>> {
        let principal = self
            .selection
            .principal()
            .context("give the user with --user")?;
        let resources = self.selection.resources();
        ensure!(
            !resources.is_empty(),
            "give the resource with {RESOURCE_OPTIONS}"
        );
        ensure!(
            self.has_operations(),
            "give --operation, --producer or --consumer"
        );
        let mut acls = BTreeSet::new();
        for (kind, pattern, name) in resources {
            ensure!(
                !name.ends_with(WILDCARD)
                    || kind != ResourceType::Topic
                    || (name == WILDCARD && pattern == Pattern::Literal),
                "'{name}' matches no topic: give '*' for all topics, or a prefix without '*' and with --prefixed"
            );
            ensure!(
                kind != ResourceType::Topic
                    || name == WILDCARD
                    || name.chars().all(common::is_name_char),
                "{name:?} matches no topic: names have letters, digits, '.', '_' and '-'; give --topic for each topic"
            );
            let operations = self.operations(kind);
            ensure!(
                !operations.is_empty(),
                "--group needs --consumer, and --transactional-id needs --producer"
            );
            for operation in operations {
                let supported = operations_of(kind);
                ensure!(
                    supported.contains(&operation),
                    "a {kind} has no operation {operation}: use one of {}",
                    supported
                        .iter()
                        .map(ToString::to_string)
                        .collect::<Vec<_>>()
                        .join(", ")
                );
                acls.insert(Acl {
                    resource_type: kind,
                    pattern,
                    name: name.to_owned(),
                    principal: principal.clone(),
                    host: self.host.as_deref().unwrap_or(WILDCARD).to_owned(),
                    operation,
                    permission: self.permission(),
                });
            }
        }
        Ok(acls)
    }

    fn permission(&self) -> Permission {
        if self.deny {
            Permission::Deny
        } else {
            Permission::Allow
        }
    }

    /// Fails unless the options of `acl delete` name a user or a resource.
    pub(super) fn check_deletion(&self) -> anyhow::Result<()> {
        ensure!(
            self.selection.user.is_some() || !self.selection.resources().is_empty(),
            "give --user, {RESOURCE_OPTIONS}"
        );
        Ok(())
    }

    /// Removes the ACLs that `acl delete` leaves in place.
    pub(super) fn retain_deleted(&self, acls: &mut BTreeSet<Acl>) {
        let filters = self
            .selection
            .filters(PatternFilter::Exact(Pattern::Literal));
        let host = self.host.as_deref().or(self.is_exact().then_some(WILDCARD));
        let permission = (self.deny || self.has_operations()).then(|| self.permission());
        acls.retain(|acl| {
            filters.iter().any(|filter| filter.matches(acl))
                && (!self.has_operations()
                    || self.operations(acl.resource_type).contains(&acl.operation))
                && host.is_none_or(|host| host == acl.host)
                && permission.is_none_or(|permission| permission == acl.permission)
        });
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: AclArgs,
    }

    fn args(line: &str) -> AclArgs {
        Line::parse_from(["acl"].into_iter().chain(line.split_whitespace())).args
    }

    #[test]
    fn acls_that_could_never_apply_are_refused() {
        for (line, expected) in [
            ("-t t --operation read", "--user"),
            ("-u a --operation read", "--topic"),
            ("-u a -t t", "--operation"),
            (
                "-u a -g g --operation write",
                "a Group has no operation Write",
            ),
            ("-u a -t t -g g --producer", "--group needs --consumer"),
            ("-u a -t orders* --producer", "--prefixed"),
            ("-u a -t * --prefixed --producer", "matches no topic"),
        ] {
            let why = args(line).to_create().unwrap_err().to_string();
            assert!(why.contains(expected), "{line}: {why}");
        }
        assert!(host("10.0.0.0/8").is_err() && host("db1").is_err());
    }

    #[test]
    fn a_deletion_selects_what_the_same_options_create() {
        let lines = [
            "-u a -t t --producer --transactional-id x",
            "-u a -t t --operation write --deny",
            "-u a -t t --operation write --host 10.0.0.1",
            "-u a -t t --operation write --prefixed",
            "-u User:b -t t -g g --consumer",
            "-u b -t * --operation read",
        ];
        let created = |line| args(line).to_create().unwrap();
        let all: BTreeSet<Acl> = lines.into_iter().flat_map(created).collect();
        let deleted = |line| {
            let mut acls = all.clone();
            args(line).retain_deleted(&mut acls);
            acls
        };
        for line in lines {
            assert_eq!(deleted(line), created(line), "{line}");
        }
        assert_eq!(deleted("-u a").len(), 8);
        assert_eq!(deleted("-u b -t t").len(), 2);
        assert_eq!(deleted("-t t --deny").len(), 1);
        let mut listed = all.clone();
        args("-t t2").selection.retain_listed(&mut listed);
        let names: Vec<&str> = listed.iter().map(|acl| acl.name.as_str()).collect();
        assert_eq!(names, ["*", "t"]);
    }
}
