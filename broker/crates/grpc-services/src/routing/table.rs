//! Decides for each method which nodes respond. A method without a row is refused.

use futures::future::BoxFuture;
use kafka_handlers::internal_topics;
use metadata::Image;
use peers::level::Level;
use prost::Message;
use proto::admin::v1 as pb;
use tonic::{Status, codegen::http};

use super::{Cluster, call::Call, groups::coordinator_of, leader_of};
use crate::{data::Body, delivery_token::Token, names::parse_scheduled_message};

/// Responds to a call.
type Route = for<'a> fn(&'a Cluster, &'a Call) -> BoxFuture<'a, http::Response<Body>>;

/// Makes the row of a method of [`Cluster`].
macro_rules! by {
    ($method:ident $(::<$request:ty>)? $(, $argument:expr)?) => {
        |cluster, call| Box::pin(cluster.$method$(::<$request>)?(call $(, $argument)?))
    };
}

/// Returns the row of a method, which is named without its service.
fn route(method: &str) -> Option<Route> {
    let route: Route = match method {
        "CheckMessageIds" => by!(relay_to_leader, |r: pb::CheckMessageIdsRequest| (
            r.topic,
            r.partition
        )),
        "ForgetMessageIds" => by!(relay_to_leader, |r: pb::ForgetMessageIdsRequest| (
            r.topic,
            r.partition
        )),
        "LookupMessageId" => by!(divide::<pb::LookupMessageIdRequest>),
        "GetDedupStats" => by!(divide::<pb::GetDedupStatsRequest>),

        "GetPartition" => by!(relay_to_leader, |r: pb::GetPartitionRequest| (
            r.topic,
            r.partition
        )),
        "TruncatePartition" => by!(relay_to_leader, |r: pb::TruncatePartitionRequest| (
            r.topic,
            r.partition
        )),
        "ListOffsetsForTimes" => by!(divide::<pb::ListOffsetsForTimesRequest>),
        "ProduceRecord" => by!(produce_record),
        "ListPartitions" => by!(list_partitions),
        "CreateTopic" => by!(create_topic),
        "GetTopic" => by!(get_topic),
        "ListTopics" => by!(list_topics),
        "UpdateTopicConfig" => by!(update_topic_config),
        "AddPartitions" => by!(add_partitions),
        "DeleteTopic" => by!(delete_topic),

        "EstimateReplay" => by!(divide::<pb::EstimateReplayRequest>),
        "StreamReplay" => by!(stream_replay),
        "CreateReplayJob" => by!(create_replay_job),

        "ListGroups" => by!(list_groups),
        "ListGroupLags" => by!(divide::<pb::ListGroupLagsRequest>),
        "GetGroup" => by!(relay_to_coordinator, |r: pb::GetGroupRequest| r.group_id),
        "RedriveRecords" => by!(relay_to_leader, |r: pb::RedriveRecordsRequest| (
            r.topic,
            r.partition
        )),
        "ListUnfinishedRecords" => by!(relay_to_leader, |r: pb::ListUnfinishedRecordsRequest| (
            r.topic,
            r.partition
        )),
        "RetryRecord" => by!(relay_to_leader, |r: pb::RetryRecordRequest| (
            r.topic,
            r.partition
        )),
        "GetDeadLetterTopic" => by!(relay, |_: &Image| None),
        "PauseGroup" => by!(relay_to_coordinator, |r: pb::PauseGroupRequest| r.group_id),
        "ResumeGroup" => by!(relay_to_coordinator, |r: pb::ResumeGroupRequest| r.group_id),
        "ResetGroupOffsets" => by!(reset_group_offsets),
        "DeleteGroup" => by!(relay_to_coordinator, |r: pb::DeleteGroupRequest| r.group_id),

        "Ack" | "Nack" | "Reject" | "Extend" => by!(relay_to_leader, partition_of_token),

        "CreateForwardJob" => by!(bridge_jobs::<pb::CreateForwardJobResponse>),
        "GetForwardJob" => by!(bridge_jobs::<pb::GetForwardJobResponse>),
        "ListForwardJobs" => by!(bridge_jobs::<pb::ListForwardJobsResponse>),
        "PauseForwardJob" => by!(bridge_jobs::<pb::PauseForwardJobResponse>),
        "ResumeForwardJob" => by!(bridge_jobs::<pb::ResumeForwardJobResponse>),
        "SeekForwardJob" => by!(bridge_jobs::<pb::SeekForwardJobResponse>),
        "RedriveForwardJob" => by!(bridge_jobs::<pb::RedriveForwardJobResponse>),
        "ReportForwardProgress" => by!(report_forward_progress),
        "ReportInboxRead" => by!(report_inbox_read),
        "DeleteForwardJob" | "GetPullState" | "SavePullState" | "GetBackup"
        | "CreateBackupPoint" => by!(relay_to_controller),

        "FinishUpgrade" => by!(finish_upgrade),
        // These need only the metadata, ask other nodes by themselves, or are about the node that is called.
        "GetReplayJob"
        | "ListReplayJobs"
        | "WatchReplayJob"
        | "PauseReplayJob"
        | "ResumeReplayJob"
        | "CancelReplayJob"
        | "DeleteReplayJob"
        | "Subscribe"
        | "PreviewSchedule"
        | "GetCluster"
        | "ListNodes"
        | "GetNode"
        | "ListPartitionLeaders"
        | "GetHealth"
        | "GetRaftStatus"
        | "ReplicateTopics"
        | "MovePartition"
        | "Rebalance"
        | "ListReassignments"
        | "PlanMoves"
        | "CancelReassignments"
        | "UpdateCluster"
        | "CheckStop"
        | "DrainNode"
        | "RemoveNode"
        | "GetConfig"
        | "ReloadConfig"
        | "ListLogLevels"
        | "SetLogLevel"
        | "CreateSupportBundle"
        | "GetClock"
        | "AdvanceClock"
        | "GetVersion" => by!(respond_here),
        _ => return of_held_records(method),
    };
    Some(route)
}

fn of_held_records(method: &str) -> Option<Route> {
    let route: Route = match method {
        "GetScheduledMessage" => by!(relay_named, |r: &pb::GetScheduledMessageRequest| r
            .name
            .clone()),
        "RescheduleScheduledMessage" => by!(move_record::<pb::RescheduleScheduledMessageRequest>),
        "DeliverScheduledMessageNow" => by!(move_record::<pb::DeliverScheduledMessageNowRequest>),
        "CancelScheduledMessages" => by!(
            relay_to_leader,
            |r: pb::CancelScheduledMessagesRequest| (r.topic, r.partition)
        ),
        "CopyScheduledMessages" => by!(relay_to_leader, |r: pb::CopyScheduledMessagesRequest| {
            partition_of_filter(r.filter)
        }),
        "SearchScheduledMessages" => {
            by!(relay_to_leader, |r: pb::SearchScheduledMessagesRequest| {
                partition_of_filter(r.filter)
            })
        }
        "ListScheduledMessages" => by!(divide::<pb::ListScheduledMessagesRequest>),
        "BatchCancelScheduledMessages" => by!(divide::<pb::BatchCancelScheduledMessagesRequest>),
        "GetScheduleStats" => by!(divide::<pb::GetScheduleStatsRequest>),
        "WatchSchedule" => by!(watch_schedule),
        "UpsertSchedule" => by!(upsert_schedule),
        "GetSchedule" => by!(divide::<pb::GetScheduleRequest>),
        "GetScheduleHistory" => by!(divide::<pb::GetScheduleHistoryRequest>),
        "ListSchedules" => by!(divide::<pb::ListSchedulesRequest>),
        "PauseSchedule" => by!(divide::<pb::PauseScheduleRequest>),
        "ResumeSchedule" => by!(divide::<pb::ResumeScheduleRequest>),
        "TriggerSchedule" => by!(divide::<pb::TriggerScheduleRequest>),
        "CancelSchedule" => by!(divide::<pb::CancelScheduleRequest>),
        _ => return None,
    };
    Some(route)
}

fn partition_of_filter(filter: Option<pb::ScheduleFilter>) -> (String, i32) {
    let filter = filter.unwrap_or_default();
    (
        filter.topic,
        filter.partitions.first().copied().unwrap_or(0),
    )
}

/// Returns the partition of an answer to a delivery. All answers have the token in the same field.
fn partition_of_token(pb::AckRequest { token }: pb::AckRequest) -> (String, i32) {
    Token::parse(&token).map_or_default(|token| (token.topic.to_owned(), token.partition))
}

impl Cluster {
    /// Responds to a call of a client.
    pub(super) async fn respond(&self, call: Call) -> http::Response<Body> {
        let (_, method) = call.path().rsplit_once('/').unwrap_or_default();
        match route(method) {
            Some(route) => route(self, &call).await,
            None => Status::unimplemented("there is no such method").into_http(),
        }
    }

    /// Lets the controller respond. If it runs an earlier release, which does not know the new level, this node names the nodes to upgrade.
    async fn finish_upgrade(&self, call: &Call) -> http::Response<Body> {
        let broker = &self.nodes.broker;
        self.relay(call, |image| {
            let member = broker.member.as_ref();
            let earlier =
                member.map_or_default(|member| member.levels().nodes_below(Level::LATEST));
            Some(broker.controller(image)).filter(|node| !earlier.contains(node))
        })
        .await
    }

    pub(super) async fn respond_here(&self, call: &Call) -> http::Response<Body> {
        self.send(self.own_id(), call.request()).await
    }

    async fn reset_group_offsets(&self, call: &Call) -> http::Response<Body> {
        // The first reset creates the topic that has the groups. If that fails, the service returns the error.
        let request = call.decode::<pb::ResetGroupOffsetsRequest>();
        if request.is_some_and(|request| !request.dry_run) {
            let _ = internal_topics::ensure_offsets(&self.nodes.broker).await;
        }
        self.relay_to_coordinator(call, |request: pb::ResetGroupOffsetsRequest| {
            request.group_id
        })
        .await
    }

    pub(super) async fn relay_to_controller(&self, call: &Call) -> http::Response<Body> {
        let broker = &self.nodes.broker;
        self.relay(call, |image| Some(broker.controller(image)))
            .await
    }

    /// Lets the leader of the partition that the request names respond.
    async fn relay_to_leader<Q: Message + Default>(
        &self,
        call: &Call,
        partition: fn(Q) -> (String, i32),
    ) -> http::Response<Body> {
        let partition = call.decode().map(partition);
        self.relay(call, |image| {
            let (topic, index) = partition.as_ref()?;
            leader_of(image, topic, *index)
        })
        .await
    }

    /// Lets the leader of the partition with a held record respond. The request has the name of the record.
    pub(super) async fn relay_named<Q: Message + Default>(
        &self,
        call: &Call,
        name: fn(&Q) -> String,
    ) -> http::Response<Body> {
        let name = call.decode().as_ref().map(name);
        self.relay(call, |image| {
            let (topic, index, _) = parse_scheduled_message(name.as_ref()?).ok()?;
            leader_of(image, topic, index)
        })
        .await
    }

    /// Lets the coordinator of the group that the request names respond.
    async fn relay_to_coordinator<Q: Message + Default>(
        &self,
        call: &Call,
        group: fn(Q) -> String,
    ) -> http::Response<Body> {
        let group = call.decode().map_or_default(group);
        self.relay(call, |image| coordinator_of(image, &group))
            .await
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    #[test]
    fn each_method_has_a_row_of_its_own() {
        let mut names = HashSet::new();
        for method in crate::methods().unwrap() {
            let (_, name) = method.split_once('/').unwrap();
            assert!(super::route(name).is_some(), "{method} has no row");
            assert!(names.insert(name.to_owned()), "two services have {name}");
        }
    }
}
