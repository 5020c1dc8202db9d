//! Decides for each method which nodes respond.

use prost::Message;
use proto::admin::v1 as pb;
use tonic::codegen::http;

use super::{API, Cluster, call::Call, groups::coordinator_of, leader_of};
use crate::{
    api::internal_topics,
    grpc::{data::Body, names::parse_scheduled_message},
};

impl Cluster {
    /// Responds to a call of a client.
    pub(super) async fn respond(&self, call: Call) -> http::Response<Body> {
        let method = call.path().strip_prefix(API).unwrap_or_default().to_owned();
        let (service, method) = method.split_once('/').unwrap_or_default();
        match service {
            "ScheduleService" => self.respond_schedule(method, &call).await,
            "DedupService" => self.respond_dedup(method, &call).await,
            "TopicService" => self.respond_topic(method, &call).await,
            "ReplayService" => self.respond_replay(method, &call).await,
            "GroupService" => self.respond_group(method, &call).await,
            // The controller runs the workers of forward jobs.
            "ForwardService" => self.relay_to_controller(&call).await,
            "ClusterService" if method == "FinishUpgrade" => self.finish_upgrade(&call).await,
            _ => self.respond_here(&call).await,
        }
    }

    /// Lets the controller respond. If it runs an earlier release, which may lack the method, this node names the nodes to upgrade.
    async fn finish_upgrade(&self, call: &Call) -> http::Response<Body> {
        let broker = &self.nodes.broker;
        self.relay(call, |image| {
            let earlier = broker.member.as_ref()?.levels().earlier_releases();
            Some(broker.controller(image)).filter(|node| !earlier.contains(node))
        })
        .await
    }

    pub(super) async fn respond_here(&self, call: &Call) -> http::Response<Body> {
        self.send(self.own_id(), call.request()).await
    }

    async fn respond_schedule(&self, method: &str, call: &Call) -> http::Response<Body> {
        match method {
            "GetScheduledMessage" => {
                let name = |request: &pb::GetScheduledMessageRequest| request.name.clone();
                self.relay_named(call, name).await
            }
            "RescheduleScheduledMessage" => {
                let name = |request: &pb::RescheduleScheduledMessageRequest| request.name.clone();
                self.relay_named(call, name).await
            }
            "DeliverScheduledMessageNow" => {
                let name = |request: &pb::DeliverScheduledMessageNowRequest| request.name.clone();
                self.relay_named(call, name).await
            }
            "CancelScheduledMessages" => {
                self.relay_to_leader(call, |request: pb::CancelScheduledMessagesRequest| {
                    (request.topic, request.partition)
                })
                .await
            }
            "ListScheduledMessages" => self.divide::<pb::ListScheduledMessagesRequest>(call).await,
            "BatchCancelScheduledMessages" => {
                self.divide::<pb::BatchCancelScheduledMessagesRequest>(call)
                    .await
            }
            "GetScheduleStats" => self.divide::<pb::GetScheduleStatsRequest>(call).await,
            "WatchSchedule" => self.watch_schedule(call).await,
            _ => self.respond_here(call).await,
        }
    }

    async fn respond_dedup(&self, method: &str, call: &Call) -> http::Response<Body> {
        match method {
            "CheckMessageIds" => {
                self.relay_to_leader(call, |request: pb::CheckMessageIdsRequest| {
                    (request.topic, request.partition)
                })
                .await
            }
            "ForgetMessageIds" => {
                self.relay_to_leader(call, |request: pb::ForgetMessageIdsRequest| {
                    (request.topic, request.partition)
                })
                .await
            }
            "LookupMessageId" => self.divide::<pb::LookupMessageIdRequest>(call).await,
            "GetDedupStats" => self.divide::<pb::GetDedupStatsRequest>(call).await,
            _ => self.respond_here(call).await,
        }
    }

    async fn respond_topic(&self, method: &str, call: &Call) -> http::Response<Body> {
        match method {
            "GetPartition" => {
                self.relay_to_leader(call, |request: pb::GetPartitionRequest| {
                    (request.topic, request.partition)
                })
                .await
            }
            "TruncatePartition" => {
                self.relay_to_leader(call, |request: pb::TruncatePartitionRequest| {
                    (request.topic, request.partition)
                })
                .await
            }
            "ListOffsetsForTimes" => self.divide::<pb::ListOffsetsForTimesRequest>(call).await,
            "ListPartitions" => self.list_partitions(call).await,
            "CreateTopic" => self.create_topic(call).await,
            "GetTopic" => self.get_topic(call).await,
            "ListTopics" => self.list_topics(call).await,
            "UpdateTopicConfig" => self.update_topic_config(call).await,
            "AddPartitions" => self.add_partitions(call).await,
            "DeleteTopic" => self.delete_topic(call).await,
            _ => self.respond_here(call).await,
        }
    }

    async fn respond_replay(&self, method: &str, call: &Call) -> http::Response<Body> {
        match method {
            "EstimateReplay" => self.divide::<pb::EstimateReplayRequest>(call).await,
            "StreamReplay" => self.stream_replay(call).await,
            "CreateReplayJob" => self.create_replay_job(call).await,
            _ => self.respond_here(call).await,
        }
    }

    async fn respond_group(&self, method: &str, call: &Call) -> http::Response<Body> {
        match method {
            "ListGroups" => self.list_groups(call).await,
            "GetGroup" => {
                self.relay_to_coordinator(call, |request: pb::GetGroupRequest| request.group_id)
                    .await
            }
            "ResetGroupOffsets" => {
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
            "DeleteGroup" => {
                self.relay_to_coordinator(call, |request: pb::DeleteGroupRequest| request.group_id)
                    .await
            }
            _ => self.respond_here(call).await,
        }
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
    async fn relay_named<Q: Message + Default>(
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
        let group = call.decode().map(group).unwrap_or_default();
        self.relay(call, |image| coordinator_of(image, &group))
            .await
    }
}
