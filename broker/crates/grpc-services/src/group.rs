//! `GroupService`: manages consumer groups. It calls the handlers of Kafka's requests in [`kafka_handlers`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use coordinators::{
    group::{Committed, Listed, read_assignment},
    node_of,
};
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use housekeeping::groups::lag::RecordsLeft;
use kafka_compat::protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, GroupId,
    ListOffsetsRequest, OffsetCommitRequest, TopicName, consumer_group_describe_response as new,
    describe_groups_response as classic,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};
use metadata::CONSUMER_OFFSETS;
use prost::Message;
use proto::admin::v1::{
    self as pb, group_service_server::GroupService, reset_group_offsets_request::Target,
};
use security::acl::{Operation, Resource};
use tonic::{Code, Request, Response, Status};

use super::{
    access::{self, caller_of},
    conversions,
    errors::{invalid, not_leader, status},
    group_lags,
    idempotency::RequestCache,
    kafka::{self, only, text},
    lookup, pages,
    partition_offsets::{TopicPartition, at_time_elsewhere, bounds},
    routing::Nodes,
    share_group,
};

/// The versions of the requests that are sent to the handlers: the newest ones that have topic names.
const DESCRIBE_GROUPS: i16 = 6;
const OFFSET_COMMIT: i16 = 9;
const LIST_OFFSETS: i16 = 10;
/// Kafka's names of the consumer protocol's groups (KIP-848), and of the state without members.
const CONSUMER: &str = "consumer";
const EMPTY: &str = "Empty";
/// The longest group id that fits a record of `__consumer_offsets`.
const GROUP_ID_MAX: usize = 32_767;
/// The generation of a commit without a group membership.
const NO_GENERATION: i32 = -1;

/// The service.
#[derive(Clone, Debug)]
pub(super) struct Service {
    broker: Arc<Broker>,
    /// The other nodes of the cluster, which lead some of the partitions.
    nodes: Option<Arc<Nodes>>,
    reset: Arc<RequestCache<pb::ResetGroupOffsetsResponse>>,
    deleted: Arc<RequestCache<pb::DeleteGroupResponse>>,
}

impl Service {
    pub(super) fn new(broker: Arc<Broker>, nodes: Option<Arc<Nodes>>) -> Self {
        Self {
            broker,
            nodes,
            reset: Arc::default(),
            deleted: Arc::default(),
        }
    }

    fn all(&self) -> Result<Vec<Listed>, Status> {
        let mut groups = self
            .broker
            .groups
            .list()
            .map_err(|e| kafka::error_status(e, None))?;
        groups.sort_by(|a, b| a.group.cmp(&b.group));
        Ok(groups)
    }

    /// Fails if another node of the cluster manages the group.
    fn check_coordinator(&self, id: &str) -> Result<(), Status> {
        let image = self.broker.metadata.image();
        let is_alone = self.nodes.is_none() || !image.topics.contains_key(CONSUMER_OFFSETS);
        if is_alone || node_of(&image, CONSUMER_OFFSETS, id) == Some(self.broker.node_id) {
            return Ok(());
        }
        Err(not_leader(format!(
            "another node coordinates the group '{id}'"
        )))
    }

    /// Returns a group; `None` only if its coordinator knows that it does not exist.
    fn listed(&self, id: &str) -> Result<Option<Listed>, Status> {
        self.check_coordinator(id)?;
        self.broker.groups.find(id).map_err(|error| match error {
            Kafka::NotCoordinator if self.nodes.is_some() => not_leader(format!(
                "the group '{id}' has no coordinator now; try again"
            )),
            error => kafka::error_status(error, None),
        })
    }

    fn find(&self, id: &str) -> Result<Listed, Status> {
        if id.is_empty() {
            return Err(invalid("group_id", "this field is required"));
        }
        let found = self.listed(id)?;
        found.ok_or_else(|| kafka::error_status(Kafka::GroupIdNotFound, None))
    }

    /// Returns the committed offsets of a group; none if no group has ever committed any.
    fn committed(&self, id: &str) -> Result<BTreeMap<TopicPartition, Committed>, Status> {
        if !self
            .broker
            .metadata
            .image()
            .topics
            .contains_key(CONSUMER_OFFSETS)
        {
            return Ok(BTreeMap::new());
        }
        let all = self.broker.groups.all_committed(id);
        let all = all.map_err(|e| kafka::error_status(e, None))?.into_iter();
        let places = all.flat_map(|(topic, partitions)| {
            let partitions = partitions.into_iter();
            partitions.map(move |(partition, committed)| ((topic.clone(), partition), committed))
        });
        Ok(places.collect())
    }

    async fn offsets(&self, id: &str) -> Result<Vec<pb::GroupOffset>, Status> {
        let committed = self.committed(id)?;
        let bounds = bounds(&self.broker, self.nodes.as_deref(), committed.keys()).await;
        let positions = committed
            .iter()
            .filter(|(place, _)| bounds.contains_key(*place));
        let positions =
            positions.map(|((topic, partition), at)| (topic.as_str(), *partition, at.offset));
        let left = RecordsLeft::at(&self.broker, positions.collect()).await;
        let offsets = committed.into_iter().map(|(place, committed)| {
            let end = bounds.get(&place).map(|bounds| bounds.end);
            let lag = end.map(|end| (end - committed.offset).max(0));
            let records = left.get(&place.0, place.1, committed.offset);
            pb::GroupOffset {
                topic: place.0,
                partition: place.1,
                committed_offset: committed.offset,
                end_offset: end,
                lag,
                // Records may have arrived since the end was read.
                lag_records: lag.map(|lag| records.map_or(lag, |records| records.min(lag))),
                metadata: committed.metadata,
                share: None,
            }
        });
        Ok(offsets.collect())
    }

    async fn described(&self, caller: &Caller, group: &Listed) -> Result<pb::Group, Status> {
        let id = GroupId(text(&group.group));
        let mut described = if group.kind == CONSUMER {
            let asked = ConsumerGroupDescribeRequest::default().with_group_ids(vec![id]);
            let answer = kafka_handlers::consumer_group_describe::handle(
                &self.broker,
                &Caller::node(),
                &asked,
            );
            let found = only(answer.groups)?;
            kafka::check(found.error_code, found.error_message.as_ref())?;
            consumer_group(found)
        } else if group.kind == share_group::KIND {
            share_group::describe(&self.broker, caller, &group.group).await?
        } else {
            let asked = DescribeGroupsRequest::default().with_groups(vec![id]);
            let answer = kafka_handlers::describe_groups::handle(
                &self.broker,
                &Caller::node(),
                DESCRIBE_GROUPS,
                &asked,
            );
            let found = only(answer.groups)?;
            kafka::check(found.error_code, found.error_message.as_ref())?;
            classic_group(found)
        };
        let mut offsets = self.offsets(&group.group).await?;
        offsets.append(&mut described.offsets);
        offsets.retain(|offset| caller.sees_topic(&offset.topic));
        for member in &mut described.members {
            member
                .assignment
                .retain(|assigned| caller.sees_topic(&assigned.topic));
        }
        Ok(pb::Group {
            summary: Some(summary(group)),
            coordinator: self.broker.node_id.0,
            lag: offsets.iter().filter_map(|offset| offset.lag).sum(),
            offsets,
            ..described
        })
    }

    /// Returns the partitions that a reset changes.
    fn places(
        &self,
        request: &pb::ResetGroupOffsetsRequest,
        committed: &BTreeMap<TopicPartition, Committed>,
    ) -> Result<BTreeSet<TopicPartition>, Status> {
        if !request.partitions.is_empty() && request.topics.len() != 1 {
            return Err(invalid(
                "partitions",
                "name exactly one topic for these partitions",
            ));
        }
        if request.topics.is_empty() {
            if committed.is_empty() {
                let why = format!(
                    "group '{}' has no committed offsets; name the topics to reset",
                    request.group_id
                );
                return Err(status(Code::FailedPrecondition, "NOTHING_COMMITTED", why));
            }
            return Ok(committed.keys().cloned().collect());
        }
        let mut found = BTreeSet::new();
        for topic in &request.topics {
            let partitions = lookup::indexes(&self.broker, topic, &request.partitions)?;
            found.extend(partitions.into_iter().map(|index| (topic.clone(), index)));
        }
        Ok(found)
    }

    /// Returns the first offset at or after a time in each partition. Partitions without one are left out.
    async fn at_time(
        &self,
        places: &BTreeSet<TopicPartition>,
        ms: i64,
    ) -> Result<BTreeMap<TopicPartition, i64>, Status> {
        let mut own = places.clone();
        let mut found = at_time_elsewhere(self.nodes.as_deref(), &mut own, ms).await?;
        let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for (topic, partition) in &own {
            let asked = ListOffsetsPartition::default()
                .with_partition_index(*partition)
                .with_current_leader_epoch(-1)
                .with_timestamp(ms);
            topics.entry(topic).or_default().push(asked);
        }
        let topics = topics.into_iter().map(|(topic, partitions)| {
            ListOffsetsTopic::default()
                .with_name(TopicName(text(topic)))
                .with_partitions(partitions)
        });
        let asked = ListOffsetsRequest::default().with_topics(topics.collect());
        let broker = Arc::clone(&self.broker);
        let find = move || {
            kafka_handlers::list_offsets::handle(&broker, &Caller::node(), LIST_OFFSETS, &asked)
        };
        for topic in super::run_blocking(find).await?.topics {
            for partition in topic.partitions {
                kafka::check(partition.error_code, None)?;
                if partition.offset >= 0 {
                    let place = (topic.name.0.to_string(), partition.partition_index);
                    found.insert(place, partition.offset);
                }
            }
        }
        Ok(found)
    }

    async fn reset(
        self,
        caller: Caller,
        request: pb::ResetGroupOffsetsRequest,
    ) -> Result<pb::ResetGroupOffsetsResponse, Status> {
        if !(1..=GROUP_ID_MAX).contains(&request.group_id.len()) {
            let why = format!("must have 1 to {GROUP_ID_MAX} bytes");
            return Err(invalid("group_id", why));
        }
        if !request.dry_run {
            let ready = kafka_handlers::internal_topics::ensure_offsets(&self.broker).await;
            ready.map_err(|error| kafka::error_status(error, None))?;
        }
        let found = self.listed(&request.group_id)?;
        let target = request.target.as_ref();
        let target = target.ok_or_else(|| invalid("target", "this field is required"))?;
        match found {
            Some(group) if group.kind == share_group::KIND => {
                let why = "this is a share group; reset it with chronosctl group seek";
                return Err(invalid("group_id", why));
            }
            Some(group) if group.state != EMPTY => {
                return Err(kafka::error_status(Kafka::NonEmptyGroup, None));
            }
            _ => {}
        }
        let mut committed = self.committed(&request.group_id)?;
        committed.retain(|(topic, _), _| caller.sees_topic(topic));
        let places = self.places(&request, &committed)?;
        for (topic, _) in &places {
            access::check(&caller, Operation::Read, Resource::topic(topic))?;
        }
        // The ends are read first: a record that arrives after the search for the time must not be skipped.
        let bounds = bounds(&self.broker, self.nodes.as_deref(), &places).await;
        let at_time = match target {
            Target::Time(at) => {
                self.at_time(&places, conversions::to_ms("time", at)?)
                    .await?
            }
            _ => BTreeMap::new(),
        };
        let mark = mark(&request);
        let mut resets = Vec::with_capacity(places.len());
        for place in places {
            let bounds = bounds.get(&place).ok_or_else(|| {
                let why = format!(
                    "cannot read the offsets of {}-{}: the partition is offline",
                    place.0, place.1
                );
                status(Code::Unavailable, "PARTITION_OFFLINE", why)
            })?;
            let known = committed.get(&place);
            let previous = known.map(|committed| committed.offset);
            let own = known.filter(|known| mark.as_deref() == Some(known.metadata.as_str()));
            let own = own.map(|own| Target::Offset(own.offset));
            let wanted = match own.as_ref().unwrap_or(target) {
                Target::Place(place) => match pb::GroupPlace::try_from(*place) {
                    Ok(pb::GroupPlace::Start) => bounds.first,
                    Ok(pb::GroupPlace::End) => bounds.end,
                    _ => {
                        return Err(invalid(
                            "place",
                            "must be GROUP_PLACE_START or GROUP_PLACE_END",
                        ));
                    }
                },
                Target::Offset(offset) => *offset,
                Target::Time(_) => at_time.get(&place).copied().unwrap_or(bounds.end),
                Target::Shift(by) => match previous {
                    Some(offset) => offset.saturating_add(*by),
                    None => continue,
                },
            };
            resets.push(pb::OffsetReset {
                topic: place.0,
                partition: place.1,
                previous_offset: previous,
                offset: wanted.clamp(bounds.first, bounds.end),
            });
        }
        if !request.dry_run {
            let mark = mark.as_deref();
            self.commit(&request.group_id, &resets, mark).await?;
        }
        Ok(pb::ResetGroupOffsetsResponse { resets })
    }

    async fn commit(
        &self,
        group: &str,
        resets: &[pb::OffsetReset],
        mark: Option<&str>,
    ) -> Result<(), Status> {
        let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
        for reset in resets {
            let commit = OffsetCommitRequestPartition::default()
                .with_partition_index(reset.partition)
                .with_committed_offset(reset.offset)
                .with_committed_leader_epoch(-1)
                .with_committed_metadata(mark.map(text));
            topics.entry(&reset.topic).or_default().push(commit);
        }
        let topics = topics.into_iter().map(|(topic, partitions)| {
            OffsetCommitRequestTopic::default()
                .with_name(TopicName(text(topic)))
                .with_partitions(partitions)
        });
        let asked = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_generation_id_or_member_epoch(NO_GENERATION)
            .with_topics(topics.collect());
        let broker = Arc::clone(&self.broker);
        let answer =
            kafka_handlers::offset_commit::handle(broker, Caller::node(), OFFSET_COMMIT, asked)
                .await;
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        for partition in partitions {
            kafka::check(partition.error_code, None)?;
        }
        Ok(())
    }

    async fn delete(
        self,
        request: pb::DeleteGroupRequest,
    ) -> Result<pb::DeleteGroupResponse, Status> {
        let group = self.find(&request.group_id)?;
        if request.validate_only {
            return if group.state == EMPTY {
                Ok(pb::DeleteGroupResponse {})
            } else {
                Err(kafka::error_status(Kafka::NonEmptyGroup, None))
            };
        }
        let asked = DeleteGroupsRequest::default()
            .with_groups_names(vec![GroupId(text(&request.group_id))]);
        let answer =
            kafka_handlers::delete_groups::handle(Arc::clone(&self.broker), Caller::node(), asked)
                .await;
        kafka::check(only(answer.results)?.error_code, None)?;
        Ok(pb::DeleteGroupResponse {})
    }
}

/// Returns metadata that identifies the request which set an offset. After a restart, the node does not remember requests, and a repeated
/// relative reset would move the offset twice; so offsets with this metadata are left alone. It is the Base64 form of version 0, because
/// Kafka Streams before 3.2 fails on other text.
fn mark(request: &pb::ResetGroupOffsetsRequest) -> Option<String> {
    let sum = crc32c::crc32c(&request.encode_to_vec());
    let id = &request.request_id;
    let of_id = crc32c::crc32c(id.as_bytes());
    (!id.is_empty()).then(|| format!("AAAA{of_id:08x}{sum:08x}"))
}

fn summary(group: &Listed) -> pb::GroupSummary {
    pb::GroupSummary {
        group_id: group.group.clone(),
        state: group.state.to_owned(),
        r#type: group.kind.to_owned(),
        protocol_type: group.protocol_type.clone(),
    }
}

fn classic_group(group: classic::DescribedGroup) -> pb::Group {
    let members = group.members.into_iter().map(|member| {
        let assigned = read_assignment(member.member_assignment);
        let assigned = assigned
            .map_or_else(Vec::new, |(places, _)| places)
            .into_iter();
        pb::GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: member.group_instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            assignment: assigned
                .map(|(topic, partitions)| pb::AssignedPartitions { topic, partitions })
                .collect(),
        }
    });
    pb::Group {
        assignor: group.protocol_data.to_string(),
        members: members.collect(),
        ..pb::Group::default()
    }
}

fn consumer_group(group: new::DescribedGroup) -> pb::Group {
    let members = group.members.into_iter().map(|member| {
        let assigned = member.assignment.topic_partitions.into_iter();
        pb::GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: member.instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            assignment: assigned
                .map(|topic| pb::AssignedPartitions {
                    topic: topic.topic_name.0.to_string(),
                    partitions: topic.partitions,
                })
                .collect(),
        }
    });
    pb::Group {
        assignor: group.assignor_name.to_string(),
        epoch: group.group_epoch,
        members: members.collect(),
        ..pb::Group::default()
    }
}

impl GroupService for Service {
    async fn list_groups(
        &self,
        request: Request<pb::ListGroupsRequest>,
    ) -> Result<Response<pb::ListGroupsResponse>, Status> {
        let caller = caller_of(&request);
        let request = request.into_inner();
        let fits = |wanted: &[String], is: &str| {
            wanted.is_empty() || wanted.iter().any(|w| w.eq_ignore_ascii_case(is))
        };
        // With older metadata than the node that asks, this one would leave out the shards that it has just got.
        self.broker.catch_up().await;
        let groups = self.all()?;
        let sees_all = caller.may(Operation::Describe, Resource::CLUSTER);
        let groups = groups
            .iter()
            .filter(|g| sees_all || caller.may(Operation::Describe, Resource::group(&g.group)))
            .filter(|g| fits(&request.states, g.state) && fits(&request.types, g.kind));
        let asked = pb::ListGroupsRequest {
            page_size: 0,
            page_token: String::new(),
            ..request.clone()
        };
        let (groups, next_page_token) = pages::page(
            groups,
            |group| group.group.clone(),
            summary,
            (request.page_size, &request.page_token),
            &asked.encode_to_vec(),
        )?;
        Ok(Response::new(pb::ListGroupsResponse {
            groups,
            next_page_token,
        }))
    }

    async fn list_group_lags(
        &self,
        request: Request<pb::ListGroupLagsRequest>,
    ) -> Result<Response<pb::ListGroupLagsResponse>, Status> {
        let caller = caller_of(&request);
        let lags = group_lags::list(&self.broker, &caller, request.into_inner()).await?;
        Ok(Response::new(lags))
    }

    async fn get_group(
        &self,
        request: Request<pb::GetGroupRequest>,
    ) -> Result<Response<pb::GetGroupResponse>, Status> {
        let caller = caller_of(&request);
        let group = self.find(&request.into_inner().group_id)?;
        let group = Some(self.described(&caller, &group).await?);
        Ok(Response::new(pb::GetGroupResponse { group }))
    }

    async fn reset_group_offsets(
        &self,
        request: Request<pb::ResetGroupOffsetsRequest>,
    ) -> Result<Response<pb::ResetGroupOffsetsResponse>, Status> {
        let caller = caller_of(&request);
        let reset = |request| self.clone().reset(caller, request);
        self.reset.respond(request, |r| &r.request_id, reset).await
    }

    async fn redrive_records(
        &self,
        request: Request<pb::RedriveRecordsRequest>,
    ) -> Result<Response<pb::RedriveRecordsResponse>, Status> {
        share_group::redrive(&self.broker, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn get_dead_letter_topic(
        &self,
        request: Request<pb::GetDeadLetterTopicRequest>,
    ) -> Result<Response<pb::GetDeadLetterTopicResponse>, Status> {
        share_group::dead_letters(&self.broker, &caller_of(&request), request.get_ref())
            .await
            .map(Response::new)
    }

    async fn list_unfinished_records(
        &self,
        request: Request<pb::ListUnfinishedRecordsRequest>,
    ) -> Result<Response<pb::ListUnfinishedRecordsResponse>, Status> {
        share_group::unfinished(&self.broker, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn retry_record(
        &self,
        request: Request<pb::RetryRecordRequest>,
    ) -> Result<Response<pb::RetryRecordResponse>, Status> {
        share_group::retry(&self.broker, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn pause_group(
        &self,
        request: Request<pb::PauseGroupRequest>,
    ) -> Result<Response<pb::PauseGroupResponse>, Status> {
        let group = self.find(&request.get_ref().group_id)?;
        let was_paused = share_group::set_paused(&self.broker, &group, true).await?;
        Ok(Response::new(pb::PauseGroupResponse { was_paused }))
    }

    async fn resume_group(
        &self,
        request: Request<pb::ResumeGroupRequest>,
    ) -> Result<Response<pb::ResumeGroupResponse>, Status> {
        let group = self.find(&request.get_ref().group_id)?;
        let was_paused = share_group::set_paused(&self.broker, &group, false).await?;
        Ok(Response::new(pb::ResumeGroupResponse { was_paused }))
    }

    async fn delete_group(
        &self,
        request: Request<pb::DeleteGroupRequest>,
    ) -> Result<Response<pb::DeleteGroupResponse>, Status> {
        let delete = |request| self.clone().delete(request);
        self.deleted
            .respond(request, |r| &r.request_id, delete)
            .await
    }
}
