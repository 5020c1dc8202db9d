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
    Resource,
};

use super::{
    Need, Row, changes, changes_often, changes_records, cluster, describe, filtered, fixed, group,
    held_record, need, reads, source_and_target, streams, topic, topic_or_cluster,
};
use crate::{
    access::audited::{
        hide, hide_cancels, hide_copies, hide_record, hide_replay_job, hide_schedule,
    },
    delivery_token::Token,
    replay::job_calls::job_status,
    routing::Call,
};

fn alters_cluster<Q: Message + Default + Debug>(call: &Call) -> Row {
    changes(call, |_: &Q| Ok(cluster(Alter)))
}

pub(super) fn of_cluster(call: &Call, method: &str) -> Row {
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

pub(super) fn of_message_ids(call: &Call, method: &str) -> Row {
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

pub(super) fn of_forward_jobs(call: &Call, method: &str) -> Row {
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

pub(super) fn of_delivery(call: &Call, method: &str) -> Row {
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

pub(super) fn of_groups(call: &Call, method: &str) -> Row {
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

pub(super) fn of_maintenance(call: &Call, method: &str) -> Row {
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

pub(super) fn of_replay(call: &Call, method: &str, image: &Image, caller: &Caller) -> Row {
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

pub(super) fn of_held_records(call: &Call, method: &str) -> Row {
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

pub(super) fn of_topics(call: &Call, method: &str) -> Row {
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
