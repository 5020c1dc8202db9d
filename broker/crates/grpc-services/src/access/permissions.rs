//! Finds and checks the permissions that a gRPC call needs. [`methods`] has them for each method.

mod methods;

use std::fmt::Debug;

use data_plane::auth::Caller;
use metadata::Image;
use prost::Message;
use proto::admin::v1 as pb;
use security::acl::{
    Operation::{self, Describe},
    Resource, ResourceType,
};
use tonic::Status;

use super::audited::is_dry_run;
use crate::{
    errors::invalid,
    names::{API, parse_scheduled_message},
    routing::Call,
};

/// The most bytes of a request in the audit log.
const AUDITED_BYTES_MAX: usize = 1024;

/// An operation on a resource.
#[derive(Debug)]
struct Need {
    operation: Operation,
    kind: ResourceType,
    name: String,
    /// Whether the same operation on the cluster is enough, too.
    or_cluster: bool,
}

fn need(operation: Operation, Resource { kind, name }: Resource<'_>) -> Need {
    Need {
        operation,
        kind,
        name: name.into(),
        or_cluster: false,
    }
}

fn cluster(operation: Operation) -> Vec<Need> {
    vec![need(operation, Resource::CLUSTER)]
}

fn topic(operation: Operation, name: &str) -> Vec<Need> {
    vec![need(operation, Resource::topic(name))]
}

fn topic_or_cluster(operation: Operation, name: &str) -> Vec<Need> {
    vec![Need {
        or_cluster: true,
        ..need(operation, Resource::topic(name))
    }]
}

fn group(operation: Operation, name: &str) -> Vec<Need> {
    vec![need(operation, Resource::group(name))]
}

/// Returns the permission to describe a topic; without a name, all topics.
fn describe(name: &str) -> Vec<Need> {
    if name.is_empty() {
        cluster(Describe)
    } else {
        topic(Describe, name)
    }
}

fn held_record(operation: Operation, name: &str) -> Result<Vec<Need>, Status> {
    Ok(topic(operation, parse_scheduled_message(name)?.0))
}

fn filtered(
    operation: Operation,
    filter: Option<&pb::ScheduleFilter>,
) -> Result<Vec<Need>, Status> {
    let filter = filter.ok_or_else(|| invalid("filter", "this field is required"))?;
    Ok(topic(operation, &filter.topic))
}

fn source_and_target(
    [on_source, on_target]: [Operation; 2],
    source: &str,
    target: &str,
) -> Vec<Need> {
    // Without a target, a job appends to its source.
    let target = if target.is_empty() { source } else { target };
    vec![
        need(on_source, Resource::topic(source)),
        need(on_target, Resource::topic(target)),
    ]
}

/// The permissions that a call needs.
#[derive(Debug, Default)]
pub(super) struct Needs {
    all: Vec<Need>,
    /// The request, if it changes something.
    pub(super) change: Option<String>,
    /// Whether the response is a stream that can last.
    pub(super) is_stream: bool,
    /// Whether the request only checks a change. Only its refusal is audited.
    is_dry_run: bool,
}

impl Needs {
    /// Returns the permissions that a call needs.
    pub(super) fn of(call: &Call, image: &Image, caller: &Caller) -> Result<Self, Status> {
        let method = call.path().strip_prefix(API).unwrap_or_default();
        let needs = match method.split_once('/').unwrap_or_default() {
            ("ClusterService", method) => methods::of_cluster(call, method),
            ("DedupService", method) => methods::of_message_ids(call, method),
            ("DeliveryService", method) => methods::of_delivery(call, method),
            ("ForwardService" | "PullService", method) => methods::of_forward_jobs(call, method),
            ("GroupService", method) => methods::of_groups(call, method),
            ("MaintenanceService", method) => methods::of_maintenance(call, method),
            ("ReplayService", method) => methods::of_replay(call, method, image, caller),
            ("ScheduleService", method) => methods::of_held_records(call, method),
            ("TopicService", method) => methods::of_topics(call, method),
            _ => None,
        };
        let mut needs =
            needs.unwrap_or_else(|| Err(Status::unimplemented("there is no such method")))?;
        needs.is_dry_run = needs
            .change
            .take_if(|_| is_dry_run(call, method.rsplit('/').next().unwrap_or_default()))
            .is_some();
        Ok(needs)
    }

    /// Returns whether a client has all permissions, without a line in the audit log. An empty name stands for any resource of its kind.
    pub(super) fn are_granted(&self, caller: &Caller, image: &Image) -> bool {
        self.all.iter().all(|need| {
            let (operation, kind, name) = (need.operation, need.kind, need.name.as_str());
            let acls = &image.access.acls;
            caller.may(operation, Resource { kind, name })
                || need.or_cluster && caller.may(operation, Resource::CLUSTER)
                || name.is_empty() && acls.allows_any(caller.session(), operation, kind, false)
        })
    }

    /// Checks all permissions.
    pub(super) fn check(&self, caller: &Caller) -> Result<(), Status> {
        self.all.iter().try_for_each(
            |Need {
                 operation,
                 kind,
                 name,
                 or_cluster,
             }| {
                let on_cluster = *or_cluster && caller.may(*operation, Resource::CLUSTER);
                let resource = if on_cluster {
                    Resource::CLUSTER
                } else {
                    Resource { kind: *kind, name }
                };
                if self.is_dry_run && caller.may(*operation, resource) {
                    return Ok(());
                }
                super::check(caller, *operation, resource)
            },
        )
    }
}

/// The permissions of a method; `None` if there is no such method.
type Row = Option<Result<Needs, Status>>;

/// Returns the row of a method that needs the same for every request.
#[expect(clippy::unnecessary_wraps, reason = "it returns a row")]
fn fixed(all: Vec<Need>) -> Row {
    Some(Ok(Needs {
        all,
        ..Needs::default()
    }))
}

/// Returns the row of a method that only reads.
#[expect(clippy::unnecessary_wraps, reason = "it returns a row")]
fn reads<Q: Message + Default>(
    call: &Call,
    needs: impl FnOnce(&Q) -> Result<Vec<Need>, Status>,
) -> Row {
    let request = call
        .decode()
        .ok_or_else(|| Status::internal("the request cannot be decoded"));
    Some(
        request
            .and_then(|request| needs(&request))
            .map(|all| Needs {
                all,
                ..Needs::default()
            }),
    )
}

/// Returns the row of a method whose response is a stream.
fn streams<Q: Message + Default>(
    call: &Call,
    needs: impl FnOnce(&Q) -> Result<Vec<Need>, Status>,
) -> Row {
    Some(reads(call, needs)?.map(|needs| Needs {
        is_stream: true,
        ..needs
    }))
}

/// Returns the row of a method that changes something.
fn changes<Q: Message + Default + Debug>(
    call: &Call,
    needs: impl FnOnce(&Q) -> Result<Vec<Need>, Status>,
) -> Row {
    changes_records(call, |_| {}, needs)
}

/// Returns the row of a change whose request has keys, header values or message ids. `hide` removes them for the audit log.
fn changes_records<Q: Message + Default + Debug>(
    call: &Call,
    hide: impl FnOnce(&mut Q),
    needs: impl FnOnce(&Q) -> Result<Vec<Need>, Status>,
) -> Row {
    let mut change = None;
    let needs = reads(call, |request: &Q| {
        let mut hidden = call.decode().unwrap_or_default();
        hide(&mut hidden);
        let mut text = format!("{hidden:?}");
        if text.len() > AUDITED_BYTES_MAX {
            text.replace_range(text.floor_char_boundary(AUDITED_BYTES_MAX).., "…");
        }
        change = Some(text);
        needs(request)
    });
    Some(needs?.map(|needs| Needs { change, ..needs }))
}

/// Returns the row of a change that applications make as often as they produce. It is audited only if it names its tool.
fn changes_often<Q: Message + Default + Debug>(
    call: &Call,
    hide: impl FnOnce(&mut Q),
    needs: impl FnOnce(&Q) -> Result<Vec<Need>, Status>,
) -> Row {
    if call.tool().is_some() {
        changes_records(call, hide, needs)
    } else {
        reads(call, needs)
    }
}
