//! DescribeAcls (key 29), CreateAcls (30), DeleteAcls (31): versions 1 to 3. Source: Apache Kafka, `AclApis`, `AclControlManager`.
//!
//! Without an authorizer, the responses are those of a Kafka without one: tools show the message, and `MirrorMaker` continues.

use std::{collections::BTreeSet, sync::Arc};

use common::blocking;
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
        DescribeAclsRequest, DescribeAclsResponse,
        create_acls_request::AclCreation,
        create_acls_response::AclCreationResult,
        delete_acls_request::DeleteAclsFilter,
        delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl},
        describe_acls_response::{AclDescription, DescribeAclsResource},
    },
    protocol::StrBytes,
};
use metadata::AccessCommand;
use security::acl::{
    Acl, AclFilter, Operation, Pattern, PatternFilter, Permission, Resource, ResourceType,
};

use super::{authorized, auto_create::Refused};
use crate::change_access::change_access;

/// The code with which a filter selects all values.
const ANY: i8 = 1;
/// The code of [`PatternFilter::Match`].
const MATCH: i8 = 2;
/// The most ACLs that one request creates or deletes, as in Kafka.
const CHANGES_MAX: usize = 10_000;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn authorize(broker: &Broker, caller: &Caller, operation: Operation) -> Result<(), Refused> {
    caller
        .check(operation, Resource::CLUSTER)
        .map_err(authorized::refused)?;
    match operation {
        _ if broker.auth.has_authorizer() => Ok(()),
        Operation::Describe => Err((
            Kafka::SecurityDisabled,
            "No Authorizer is configured on the broker".into(),
        )),
        _ => Err((
            Kafka::SecurityDisabled,
            "No Authorizer is configured.".into(),
        )),
    }
}

/// Creates or deletes ACLs.
async fn change(
    broker: &Arc<Broker>,
    caller: &Caller,
    acls: Vec<Acl>,
    command: fn(Vec<Acl>) -> AccessCommand,
) -> Result<(), Refused> {
    match acls.len() {
        0 => Ok(()),
        1..=CHANGES_MAX => change_access(broker, caller, command(acls)).await,
        _ => Err((
            Kafka::InvalidRequest,
            format!("Cannot change more than {CHANGES_MAX} acls in a single request."),
        )),
    }
}

pub(super) fn describe(
    broker: &Broker,
    caller: &Caller,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    if let Err((code, why)) = authorize(broker, caller, Operation::Describe) {
        return DescribeAclsResponse::default()
            .with_error_code(code.code())
            .with_error_message(Some(text(&why)));
    }
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_resource_name_filter(request.resource_name_filter)
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_principal_filter(request.principal_filter)
        .with_host_filter(request.host_filter)
        .with_operation(request.operation)
        .with_permission_type(request.permission_type);
    let image = broker.metadata.image();
    let filter = filter_of(&filter).ok();
    let found = image
        .access
        .acls
        .iter()
        .filter(|acl| filter.as_ref().is_some_and(|filter| filter.matches(acl)));
    let found: Vec<&Acl> = found.collect();
    let by_resource = found.chunk_by(|a, b| {
        (a.resource_type, a.pattern, &a.name) == (b.resource_type, b.pattern, &b.name)
    });
    let resources = by_resource.filter_map(|acls| {
        let entries = acls.iter().map(|acl| {
            AclDescription::default()
                .with_principal(text(&acl.principal))
                .with_host(text(&acl.host))
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        });
        let first = acls.first()?;
        let resource = DescribeAclsResource::default()
            .with_resource_type(first.resource_type.code())
            .with_resource_name(text(&first.name))
            .with_pattern_type(first.pattern.code());
        Some(resource.with_acls(entries.collect()))
    });
    DescribeAclsResponse::default().with_resources(resources.collect())
}

pub(super) async fn create(
    broker: &Arc<Broker>,
    caller: &Caller,
    request: &CreateAclsRequest,
) -> CreateAclsResponse {
    let allowed = authorize(broker, caller, Operation::Alter);
    let each: Vec<_> = request
        .creations
        .iter()
        .map(|creation| allowed.clone().and_then(|()| acl_of(creation)))
        .collect();
    let valid = each.iter().flatten().cloned().collect();
    let created = change(broker, caller, valid, |acls| AccessCommand::CreateAcls {
        acls,
        only_first: false,
    })
    .await;
    let results = each.into_iter().map(|acl| match acl.and(created.clone()) {
        Ok(()) => AclCreationResult::default(),
        Err((code, why)) => AclCreationResult::default()
            .with_error_code(code.code())
            .with_error_message(Some(text(&why))),
    });
    CreateAclsResponse::default().with_results(results.collect())
}

pub(super) async fn delete(
    broker: &Arc<Broker>,
    caller: &Caller,
    request: &DeleteAclsRequest,
) -> DeleteAclsResponse {
    let allowed = authorize(broker, caller, Operation::Alter);
    let image = broker.metadata.image();
    let mut left = CHANGES_MAX;
    let mut find = |filter| -> Result<Vec<&Acl>, Refused> {
        let filter = allowed.clone().and_then(|()| filter_of(filter))?;
        let found: Vec<&Acl> = image
            .access
            .acls
            .iter()
            .filter(|acl| filter.matches(acl))
            .take(left + 1)
            .collect();
        let too_many = || {
            (
                Kafka::InvalidRequest,
                format!("Cannot remove more than {CHANGES_MAX} acls in a single delete operation."),
            )
        };
        left = left.checked_sub(found.len()).ok_or_else(too_many)?;
        Ok(found)
    };
    let each: Vec<_> = blocking::run_in_place(|| request.filters.iter().map(&mut find).collect());
    let all: BTreeSet<&Acl> = each.iter().flatten().flatten().copied().collect();
    let deleted = change(
        broker,
        caller,
        all.into_iter().cloned().collect(),
        AccessCommand::DeleteAcls,
    )
    .await;
    let results = each.into_iter().map(|found| {
        match found.and_then(|found| deleted.clone().map(|()| found)) {
            Ok(found) => DeleteAclsFilterResult::default()
                .with_error_message(None)
                .with_matching_acls(found.into_iter().map(matching).collect()),
            Err((code, why)) => DeleteAclsFilterResult::default()
                .with_error_code(code.code())
                .with_error_message(Some(text(&why))),
        }
    });
    DeleteAclsResponse::default().with_filter_results(results.collect())
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type.code())
        .with_resource_name(text(&acl.name))
        .with_pattern_type(acl.pattern.code())
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}

fn acl_of(creation: &AclCreation) -> Result<Acl, Refused> {
    let invalid = |field: &str| {
        (
            Kafka::InvalidRequest,
            format!("Invalid {field}: an ACL needs one that is known, and not ANY or MATCH."),
        )
    };
    let acl = Acl {
        resource_type: ResourceType::from_code(creation.resource_type)
            .ok_or_else(|| invalid("resourceType"))?,
        pattern: Pattern::from_code(creation.resource_pattern_type)
            .ok_or_else(|| invalid("patternType"))?,
        name: creation.resource_name.to_string(),
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: Operation::from_code(creation.operation).ok_or_else(|| invalid("operation"))?,
        permission: Permission::from_code(creation.permission_type)
            .ok_or_else(|| invalid("permissionType"))?,
    };
    acl.refusal()
        .map_or(Ok(acl), |why| Err((Kafka::InvalidRequest, why)))
}

fn filter_of(filter: &DeleteAclsFilter) -> Result<AclFilter, Refused> {
    fn or_any<T>(code: i8, parse: fn(i8) -> Option<T>, part: &str) -> Result<Option<T>, Refused> {
        match parse(code) {
            None if code != ANY => Err((Kafka::InvalidRequest, format!("Unknown {part}."))),
            value => Ok(value),
        }
    }
    Ok(AclFilter {
        resource_type: or_any(
            filter.resource_type_filter,
            ResourceType::from_code,
            "patternFilter",
        )?,
        pattern: match filter.pattern_type_filter {
            MATCH => PatternFilter::Match,
            code => or_any(code, Pattern::from_code, "patternFilter")?
                .map_or(PatternFilter::Any, PatternFilter::Exact),
        },
        name: filter
            .resource_name_filter
            .as_ref()
            .map(ToString::to_string),
        principal: filter.principal_filter.as_ref().map(ToString::to_string),
        host: filter.host_filter.as_ref().map(ToString::to_string),
        operation: or_any(filter.operation, Operation::from_code, "entryFilter")?,
        permission: or_any(filter.permission_type, Permission::from_code, "entryFilter")?,
    })
}

impl super::ErrorCodes for DescribeAclsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}

impl super::ErrorCodes for CreateAclsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.results.iter().map(|r| r.error_code)
    }
}

impl super::ErrorCodes for DeleteAclsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.filter_results.iter().map(|r| r.error_code)
    }
}
