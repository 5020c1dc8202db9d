//! The permissions that each gRPC method needs. A method without a row is refused.

use std::fmt::Debug;

use data_plane::auth::Caller;
use jobs::replay::job::JobError;
use metadata::Image;
use prost::Message;
use proto::admin::v1 as pb;
use security::acl::{
    Operation::{
        self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, Read,
        Write,
    },
    Resource, ResourceType,
};
use tonic::Status;

use super::audited::{
    hide, hide_cancels, hide_copies, hide_record, hide_replay_job, hide_schedule, is_dry_run,
};
use crate::grpc::{
    delivery_token::Token,
    errors::invalid,
    names::{API, parse_scheduled_message},
    replay::job_calls::job_status,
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
            ("ClusterService", method) => of_cluster(call, method),
            ("DedupService", method) => of_message_ids(call, method),
            ("DeliveryService", method) => of_delivery(call, method),
            ("ForwardService" | "PullService", method) => of_forward_jobs(call, method),
            ("GroupService", method) => of_groups(call, method),
            ("MaintenanceService", method) => of_maintenance(call, method),
            ("ReplayService", method) => of_replay(call, method, image, caller),
            ("ScheduleService", method) => of_held_records(call, method),
            ("TopicService", method) => of_topics(call, method),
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

fn alters_cluster<Q: Message + Default + Debug>(call: &Call) -> Row {
    changes(call, |_: &Q| Ok(cluster(Alter)))
}

fn of_cluster(call: &Call, method: &str) -> Row {
    match method {
        // Every user gets the id and the nodes of the cluster from Kafka's DescribeCluster, too.
        "GetCluster" => fixed(Vec::new()),
        "ListNodes" | "GetNode" | "GetHealth" | "GetRaftStatus" | "ListReassignments"
        | "PlanMoves" | "CheckStop" => fixed(cluster(Describe)),
        "ListPartitionLeaders" => reads(call, |r: &pb::ListPartitionLeadersRequest| {
            Ok(describe(&r.topic))
        }),
        "ReplicateTopics" => alters_cluster::<pb::ReplicateTopicsRequest>(call),
        "MovePartition" => alters_cluster::<pb::MovePartitionRequest>(call),
        "Rebalance" => alters_cluster::<pb::RebalanceRequest>(call),
        "CancelReassignments" => alters_cluster::<pb::CancelReassignmentsRequest>(call),
        "UpdateCluster" => changes(call, |_: &pb::UpdateClusterRequest| {
            Ok(cluster(AlterConfigs))
        }),
        "DrainNode" => alters_cluster::<pb::DrainNodeRequest>(call),
        "RemoveNode" => alters_cluster::<pb::RemoveNodeRequest>(call),
        "FinishUpgrade" => alters_cluster::<pb::FinishUpgradeRequest>(call),
        _ => None,
    }
}

fn of_message_ids(call: &Call, method: &str) -> Row {
    match method {
        "CheckMessageIds" => reads(call, |r: &pb::CheckMessageIdsRequest| {
            Ok(topic(Read, &r.topic))
        }),
        "LookupMessageId" => reads(call, |r: &pb::LookupMessageIdRequest| {
            Ok(topic(Read, &r.topic))
        }),
        "ForgetMessageIds" => changes_records(
            call,
            |r: &mut pb::ForgetMessageIdsRequest| r.message_ids.iter_mut().for_each(hide),
            |r| Ok(topic(Alter, &r.topic)),
        ),
        "GetDedupStats" => reads(call, |r: &pb::GetDedupStatsRequest| Ok(describe(&r.topic))),
        _ => None,
    }
}

fn of_forward_jobs(call: &Call, method: &str) -> Row {
    match method {
        "GetForwardJob" | "ListForwardJobs" => fixed(cluster(Describe)),
        // A job can send any topic anywhere. The service audits it after it has refused options with secrets.
        "CreateForwardJob" => fixed(cluster(Alter)),
        "PauseForwardJob" => alters_cluster::<pb::PauseForwardJobRequest>(call),
        "ResumeForwardJob" => alters_cluster::<pb::ResumeForwardJobRequest>(call),
        "SeekForwardJob" => alters_cluster::<pb::SeekForwardJobRequest>(call),
        "RedriveForwardJob" => alters_cluster::<pb::RedriveForwardJobRequest>(call),
        "DeleteForwardJob" => alters_cluster::<pb::DeleteForwardJobRequest>(call),
        "ReportForwardProgress" | "GetPullState" | "SavePullState" | "ReportInboxRead" => {
            fixed(cluster(ClusterAction))
        }
        _ => None,
    }
}

fn worker(group: &str, topic: &str) -> Vec<Need> {
    vec![
        need(Read, Resource::group(group)),
        need(Read, Resource::topic(topic)),
    ]
}

fn of_delivery(call: &Call, method: &str) -> Row {
    match method {
        "Subscribe" => streams(call, |r: &pb::SubscribeRequest| {
            Ok(worker(&r.group_id, &r.topic))
        }),
        // All have the token in the same field. Like Kafka's acknowledgements, they are not audited as changes.
        "Ack" | "Nack" | "Reject" | "Extend" => reads(call, |r: &pb::AckRequest| {
            Token::parse(&r.token).map(|token| worker(token.group, token.topic))
        }),
        _ => None,
    }
}

fn of_groups(call: &Call, method: &str) -> Row {
    match method {
        "ListGroups" | "ListGroupLags" => fixed(Vec::new()),
        "GetGroup" => reads(call, |r: &pb::GetGroupRequest| {
            Ok(group(Describe, &r.group_id))
        }),
        // The service checks the topics of a request that names none.
        "ResetGroupOffsets" => changes(call, |r: &pb::ResetGroupOffsetsRequest| {
            let topics = r.topics.iter().flat_map(|name| topic(Read, name));
            Ok(group(Read, &r.group_id).into_iter().chain(topics).collect())
        }),
        "RedriveRecords" => changes(call, |r: &pb::RedriveRecordsRequest| {
            let mut needs = worker(&r.group_id, &r.topic);
            if !r.dead_letter_topic.is_empty() {
                needs.extend(topic(Read, &r.dead_letter_topic));
            }
            Ok(needs)
        }),
        "RetryRecord" => changes(call, |r: &pb::RetryRecordRequest| {
            Ok(worker(&r.group_id, &r.topic))
        }),
        "ListUnfinishedRecords" => reads(call, |r: &pb::ListUnfinishedRecordsRequest| {
            Ok(group(Describe, &r.group_id)
                .into_iter()
                .chain(topic(Describe, &r.topic))
                .collect())
        }),
        "GetDeadLetterTopic" => reads(call, |r: &pb::GetDeadLetterTopicRequest| {
            Ok(topic(Describe, &r.topic))
        }),
        "PauseGroup" => changes(call, |r: &pb::PauseGroupRequest| {
            Ok(group(AlterConfigs, &r.group_id))
        }),
        "ResumeGroup" => changes(call, |r: &pb::ResumeGroupRequest| {
            Ok(group(AlterConfigs, &r.group_id))
        }),
        "DeleteGroup" => changes(call, |r: &pb::DeleteGroupRequest| {
            Ok(group(Delete, &r.group_id))
        }),
        _ => None,
    }
}

fn of_maintenance(call: &Call, method: &str) -> Row {
    match method {
        "GetVersion" | "GetClock" => fixed(Vec::new()),
        "AdvanceClock" => changes(call, |_: &pb::AdvanceClockRequest| Ok(cluster(Alter))),
        "GetConfig" | "ListLogLevels" => fixed(cluster(DescribeConfigs)),
        "ReloadConfig" => changes(call, |_: &pb::ReloadConfigRequest| {
            Ok(cluster(AlterConfigs))
        }),
        "SetLogLevel" => changes(call, |_: &pb::SetLogLevelRequest| Ok(cluster(AlterConfigs))),
        "GetBackup" => fixed(cluster(Describe)),
        "CreateBackupPoint" => alters_cluster::<pb::CreateBackupPointRequest>(call),
        // A bundle has the log, the settings and the ACLs.
        "CreateSupportBundle" => fixed(cluster(Alter)),
        _ => None,
    }
}

fn of_replay(call: &Call, method: &str, image: &Image, caller: &Caller) -> Row {
    let job = |operations, id: &str| {
        let job = image
            .replay_jobs
            .get(id)
            // A refusal would name the topics of the job.
            .filter(|job| caller.sees_topic(&job.spec.source) && caller.sees_topic(&job.spec.target))
            .ok_or_else(|| job_status(&JobError::NotFound))?;
        Ok(source_and_target(
            operations,
            &job.spec.source,
            &job.spec.target,
        ))
    };
    let (sees, runs) = ([Describe, Describe], [Read, Write]);
    match method {
        "StreamReplay" => streams(call, |r: &pb::StreamReplayRequest| {
            Ok(topic(Read, &r.topic))
        }),
        "EstimateReplay" => reads(call, |r: &pb::EstimateReplayRequest| {
            Ok(topic(Read, &r.topic))
        }),
        "CreateReplayJob" => changes_records(call, hide_replay_job, |r| {
            Ok(source_and_target(runs, &r.topic, &r.target_topic))
        }),
        "ListReplayJobs" => fixed(Vec::new()),
        "GetReplayJob" => reads(call, |r: &pb::GetReplayJobRequest| job(sees, &r.job_id)),
        "WatchReplayJob" => streams(call, |r: &pb::WatchReplayJobRequest| job(sees, &r.job_id)),
        "PauseReplayJob" => changes(call, |r: &pb::PauseReplayJobRequest| job(runs, &r.job_id)),
        "ResumeReplayJob" => changes(call, |r: &pb::ResumeReplayJobRequest| job(runs, &r.job_id)),
        "CancelReplayJob" => changes(call, |r: &pb::CancelReplayJobRequest| job(runs, &r.job_id)),
        "DeleteReplayJob" => changes(call, |r: &pb::DeleteReplayJobRequest| job(runs, &r.job_id)),
        _ => None,
    }
}

fn of_held_records(call: &Call, method: &str) -> Row {
    match method {
        "ListScheduledMessages" => reads(call, |r: &pb::ListScheduledMessagesRequest| {
            filtered(Read, r.filter.as_ref())
        }),
        "GetScheduledMessage" => reads(call, |r: &pb::GetScheduledMessageRequest| {
            held_record(Read, &r.name)
        }),
        "SearchScheduledMessages" => reads(call, |r: &pb::SearchScheduledMessagesRequest| {
            filtered(Read, r.filter.as_ref())
        }),
        "CancelScheduledMessages" => changes_often(
            call,
            |_| {},
            |r: &pb::CancelScheduledMessagesRequest| Ok(topic(Write, &r.topic)),
        ),
        "CopyScheduledMessages" => changes_records(call, hide_copies, |r| {
            let mut needs = filtered(Write, r.filter.as_ref())?;
            needs.extend(filtered(Read, r.filter.as_ref())?);
            Ok(needs)
        }),
        "BatchCancelScheduledMessages" => {
            changes_records(call, hide_cancels, |r| {
                let filter = r.filter.as_ref();
                let mut needs = filtered(Write, filter)?;
                // The response tells whether a record has the key or the header.
                if filter.is_some_and(|filter| filter.key.is_some() || filter.header.is_some()) {
                    needs.extend(filtered(Read, filter)?);
                }
                Ok(needs)
            })
        }
        "RescheduleScheduledMessage" => {
            changes(call, |r: &pb::RescheduleScheduledMessageRequest| {
                if r.schedule_key.is_empty() {
                    held_record(Alter, &r.name)
                } else {
                    Ok(topic(Alter, &r.topic))
                }
            })
        }
        "DeliverScheduledMessageNow" => {
            changes(call, |r: &pb::DeliverScheduledMessageNowRequest| {
                if r.schedule_key.is_empty() {
                    held_record(Alter, &r.name)
                } else {
                    Ok(topic(Alter, &r.topic))
                }
            })
        }
        "GetScheduleStats" => reads(call, |r: &pb::GetScheduleStatsRequest| {
            Ok(describe(&r.topic))
        }),
        "WatchSchedule" => streams(call, |r: &pb::WatchScheduleRequest| Ok(describe(&r.topic))),
        "UpsertSchedule" => changes_often(call, hide_schedule, |r: &pb::UpsertScheduleRequest| {
            Ok(topic(Write, &r.topic))
        }),
        "GetScheduleHistory" => reads(call, |r: &pb::GetScheduleHistoryRequest| {
            Ok(topic(Read, &r.topic))
        }),
        "GetSchedule" => reads(call, |r: &pb::GetScheduleRequest| Ok(topic(Read, &r.topic))),
        "ListSchedules" => reads(call, |r: &pb::ListSchedulesRequest| {
            filtered(Read, r.filter.as_ref())
        }),
        "PauseSchedule" => changes_records(
            call,
            |r: &mut pb::PauseScheduleRequest| hide(&mut r.schedule_key),
            |r| Ok(reads_and(Alter, &r.topic)),
        ),
        "ResumeSchedule" => changes_records(
            call,
            |r: &mut pb::ResumeScheduleRequest| hide(&mut r.schedule_key),
            |r| Ok(reads_and(Alter, &r.topic)),
        ),
        "TriggerSchedule" => changes_records(
            call,
            |r: &mut pb::TriggerScheduleRequest| hide(&mut r.schedule_key),
            |r| Ok(reads_and(Alter, &r.topic)),
        ),
        "CancelSchedule" => changes_often(
            call,
            |r: &mut pb::CancelScheduleRequest| hide(&mut r.schedule_key),
            |r| Ok(reads_and(Write, &r.topic)),
        ),
        "PreviewSchedule" => fixed(Vec::new()),
        _ => None,
    }
}

/// Returns the permissions of a change whose response has the held record.
fn reads_and(operation: Operation, name: &str) -> Vec<Need> {
    vec![
        need(operation, Resource::topic(name)),
        need(Read, Resource::topic(name)),
    ]
}

fn of_topics(call: &Call, method: &str) -> Row {
    match method {
        "ListTopics" => fixed(Vec::new()),
        "GetTopic" => reads(call, |r: &pb::GetTopicRequest| {
            Ok(topic(Describe, &r.topic))
        }),
        "ListPartitions" => reads(call, |r: &pb::ListPartitionsRequest| {
            Ok(topic(Describe, &r.topic))
        }),
        "GetPartition" => reads(call, |r: &pb::GetPartitionRequest| {
            Ok(topic(Describe, &r.topic))
        }),
        "ListOffsetsForTimes" => reads(call, |r: &pb::ListOffsetsForTimesRequest| {
            Ok(topic(Describe, &r.topic))
        }),
        "CreateTopic" => changes(call, |r: &pb::CreateTopicRequest| {
            Ok(topic_or_cluster(Create, &r.topic))
        }),
        "DeleteTopic" => changes(call, |r: &pb::DeleteTopicRequest| {
            Ok(topic_or_cluster(Delete, &r.topic))
        }),
        "UpdateTopicConfig" => changes(call, |r: &pb::UpdateTopicConfigRequest| {
            Ok(topic(AlterConfigs, &r.topic))
        }),
        "AddPartitions" => changes(call, |r: &pb::AddPartitionsRequest| {
            Ok(topic(Alter, &r.topic))
        }),
        "ProduceRecord" => changes_records(call, hide_record, |r| Ok(topic(Write, &r.topic))),
        "TruncatePartition" => changes(call, |r: &pb::TruncatePartitionRequest| {
            Ok(topic(Delete, &r.topic))
        }),
        _ => None,
    }
}
