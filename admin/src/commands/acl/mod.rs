//! `chronosctl acl add|list|delete`: the permissions of users, over Kafka's protocol.

mod args;

use std::{collections::BTreeSet, process::ExitCode};

use admin_client::{
    endpoint::Endpoint,
    wire::{self, Cluster, Code, Connection},
};
use anyhow::ensure;
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, create_acls_request::AclCreation,
    delete_acls_request::DeleteAclsFilter,
};
use output::Format;
use security::acl::{Acl, Operation, Pattern, Permission, Resource, ResourceType};
use serde::Serialize;

pub use self::args::{AclArgs, AclCommand, Selection};
use super::confirm;

/// The code that matches each resource type, pattern, operation and permission in a filter.
const ANY: i8 = 1;

#[derive(Serialize)]
struct Row<'a> {
    principal: &'a str,
    permission: Permission,
    operation: Operation,
    resource_type: ResourceType,
    name: &'a str,
    pattern: Pattern,
    host: &'a str,
}

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    command: AclCommand,
) -> anyhow::Result<ExitCode> {
    match command {
        AclCommand::Add(args) => {
            let acls = args.to_create()?;
            let user = acls
                .first()
                .and_then(|acl| acl.principal.strip_prefix("User:"));
            super::user::warn_of_mistyped(user.unwrap_or_default());
            let mut cluster = Cluster::connect(bootstrap).await?;
            let results = create(cluster.controller().await?, &acls).await?;
            report(format, "created", &acls, results)?;
        }
        AclCommand::List(selection) => {
            let mut cluster = Cluster::connect(bootstrap).await?;
            let mut acls = all(cluster.controller().await?, Operation::Describe).await?;
            selection.retain_listed(&mut acls);
            print(format, &acls)?;
        }
        AclCommand::Delete {
            acls: args,
            dry_run,
        } => {
            args.check_deletion()?;
            let mut cluster = Cluster::connect(bootstrap).await?;
            let controller = cluster.controller().await?;
            let mut acls = all(controller, Operation::Alter).await?;
            args.retain_deleted(&mut acls);
            ensure!(
                !acls.is_empty(),
                "no ACL matches; chronosctl acl list shows all"
            );
            if dry_run {
                output::note(format, "would delete:");
                return print(format, &acls).map(|()| ExitCode::SUCCESS);
            }
            if !args.is_exact() && confirm::is_possible() {
                let lines: Vec<String> = acls.iter().map(ToString::to_string).collect();
                confirm::or_stop(&format!("{}\nDelete these ACLs?", lines.join("\n")))?;
            }
            report(format, "deleted", &acls, delete(controller, &acls).await?)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print<'a>(format: Format, acls: impl IntoIterator<Item = &'a Acl>) -> anyhow::Result<()> {
    let rows = acls.into_iter().map(|acl| Row {
        principal: &acl.principal,
        permission: acl.permission,
        operation: acl.operation,
        resource_type: acl.resource_type,
        name: &acl.name,
        pattern: acl.pattern,
        host: &acl.host,
    });
    let mut rows: Vec<Row<'_>> = rows.collect();
    rows.sort_by_key(|row| row.principal);
    output::rows(format, &rows)
}

/// Prints the ACLs that were changed, and fails with the first error of the others.
fn report(
    format: Format,
    verb: &str,
    acls: &BTreeSet<Acl>,
    results: Vec<anyhow::Result<()>>,
) -> anyhow::Result<()> {
    ensure!(
        results.len() == acls.len(),
        "the broker did not return a result for each ACL"
    );
    let changed = acls
        .iter()
        .zip(&results)
        .filter(|(_, result)| result.is_ok());
    let changed: Vec<&Acl> = changed.map(|(acl, _)| acl).collect();
    if !changed.is_empty() {
        output::note(format, &format!("{verb}:"));
        print(format, changed)?;
    }
    results.into_iter().collect()
}

/// Returns all ACLs. `needed` is the operation on the cluster that the whole command needs.
async fn all(controller: &mut Connection, needed: Operation) -> anyhow::Result<BTreeSet<Acl>> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = controller.ask(&request).await?;
    Code(response.error_code).check(response.error_message.as_ref(), needed, Resource::CLUSTER)?;
    let mut acls = BTreeSet::new();
    for resource in &response.resources {
        for entry in &resource.acls {
            let acl = || {
                Some(Acl {
                    resource_type: ResourceType::from_code(resource.resource_type)?,
                    pattern: Pattern::from_code(resource.pattern_type)?,
                    name: resource.resource_name.to_string(),
                    principal: entry.principal.to_string(),
                    host: entry.host.to_string(),
                    operation: Operation::from_code(entry.operation)?,
                    permission: Permission::from_code(entry.permission_type)?,
                })
            };
            match acl() {
                Some(acl) => drop(acls.insert(acl)),
                None => output::warn(&format!(
                    "an ACL of {} is of an unknown kind, and is left out",
                    entry.principal
                )),
            }
        }
    }
    Ok(acls)
}

async fn create(
    controller: &mut Connection,
    acls: &BTreeSet<Acl>,
) -> anyhow::Result<Vec<anyhow::Result<()>>> {
    let creations = acls.iter().map(|acl| {
        AclCreation::default()
            .with_resource_type(acl.resource_type.code())
            .with_resource_name(wire::text(&acl.name))
            .with_resource_pattern_type(acl.pattern.code())
            .with_principal(wire::text(&acl.principal))
            .with_host(wire::text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    let request = CreateAclsRequest::default().with_creations(creations.collect());
    let results = controller.ask(&request).await?.results.into_iter();
    let results = results.map(|result| {
        Code(result.error_code).check(
            result.error_message.as_ref(),
            Operation::Alter,
            Resource::CLUSTER,
        )
    });
    Ok(results.collect())
}

/// Deletes exactly these ACLs, and none that was created since they were listed.
async fn delete(
    controller: &mut Connection,
    acls: &BTreeSet<Acl>,
) -> anyhow::Result<Vec<anyhow::Result<()>>> {
    let filters = acls.iter().map(|acl| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(acl.resource_type.code())
            .with_resource_name_filter(Some(wire::text(&acl.name)))
            .with_pattern_type_filter(acl.pattern.code())
            .with_principal_filter(Some(wire::text(&acl.principal)))
            .with_host_filter(Some(wire::text(&acl.host)))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    let request = DeleteAclsRequest::default().with_filters(filters.collect());
    let results = controller.ask(&request).await?.filter_results.into_iter();
    let results = results.map(|result| {
        let of_acls = result
            .matching_acls
            .iter()
            .map(|acl| (acl.error_code, &acl.error_message));
        let mut codes = of_acls.chain([(result.error_code, &result.error_message)]);
        codes.try_for_each(|(code, message)| {
            Code(code).check(message.as_ref(), Operation::Alter, Resource::CLUSTER)
        })
    });
    Ok(results.collect())
}
