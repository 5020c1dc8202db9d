//! The parts of share groups in `GroupService`.

use delivery::Redriven;
use proto::admin::v1 as pb;
use security::acl::{Operation, Resource};
use settings::share_groups::dead_letter_topic;
use storage::units::PartitionKey;
use tonic::Status;

use super::{conversions, errors::invalid, kafka::error_status, lookup};
use crate::{Broker, api::error_code::Kafka, auth::Caller, groups::lag::RecordsLeft};

/// Kafka's name of the type of these groups.
pub(super) const KIND: &str = "share";

/// Returns the members and the progress of a group. Its start offsets stand for committed offsets.
pub(super) async fn describe(
    broker: &Broker,
    caller: &Caller,
    id: &str,
) -> Result<pb::Group, Status> {
    let group = broker
        .groups
        .share_describe(id)
        .map_err(|refused| error_status(refused.code, refused.why.as_deref()))?;
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.into_iter();
        let assignment = topics.map(|topic| pb::AssignedPartitions {
            topic: topic.topic_name.to_string(),
            partitions: topic.partitions,
        });
        pb::GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: None,
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            assignment: assignment.collect(),
        }
    });
    let lags = broker
        .share_state()
        .lag(id)
        .await
        .map_err(|code| error_status(code, None))?;
    let image = broker.metadata.image();
    let name_of = |key: &PartitionKey| Some(image.topic_by_id(key.topic)?.name.as_str());
    let behind = lags.iter().filter(|(_, at)| !at.unseen.is_empty());
    let positions =
        behind.filter_map(|(key, at)| Some((name_of(key)?, key.index, at.unseen.start)));
    let left = RecordsLeft::at(broker, positions.collect()).await;
    let offsets = lags.into_iter().filter_map(|(key, at)| {
        let topic = name_of(&key)?;
        let records = left.get(topic, key.index, at.unseen.start);
        let gaps = records.map_or(0, |records| {
            (at.unseen.end - at.unseen.start - records).max(0)
        });
        Some(pb::GroupOffset {
            topic: topic.to_owned(),
            partition: key.index,
            committed_offset: at.start?,
            end_offset: at.end,
            lag: at.lag,
            lag_records: at.lag.map(|lag| lag - gaps),
            metadata: String::new(),
            share: Some(pb::ShareProgress {
                oldest_failed_tries: at.failures.into(),
                waiting_records: at.parked.waiting,
                next_try_time: at.parked.next_try.map(conversions::timestamp),
                unsent_dead_letters: at.parked.given_up,
                problem: at.parked.problem.unwrap_or_default(),
            }),
        })
    });
    let dead_letter_topic = dead_letter_topic(image.group_configs.get(id))
        .filter(|_| caller.may(Operation::DescribeConfigs, Resource::group(id)));
    Ok(pb::Group {
        dead_letter_topic: dead_letter_topic.unwrap_or_default().to_owned(),
        assignor: group.assignor_name.to_string(),
        epoch: group.group_epoch,
        members: members.collect(),
        offsets: offsets.collect(),
        ..pb::Group::default()
    })
}

/// Delivers finished records of a partition that this node leads to a group again.
pub(super) async fn redrive(
    broker: &Broker,
    request: &pb::RedriveRecordsRequest,
) -> Result<pb::RedriveRecordsResponse, Status> {
    let topic_id = request
        .topic_id
        .parse::<uuid::Uuid>()
        .map_err(|_| invalid("topic_id", "must be a UUID"))?;
    let source = lookup::partition(broker, &request.topic, request.partition)?;
    let records: Vec<_> = request
        .records
        .iter()
        .map(|at| (at.offset, at.leader_epoch))
        .collect();
    let results = if source.key.topic == topic_id {
        broker
            .shares
            .redrive(&request.group_id, &source, &records)
            .await
            .map_err(|code| {
                let why = "the share group does not exist, or has not fetched from this partition";
                error_status(code, (code == Kafka::GroupIdNotFound).then_some(why))
            })?
    } else {
        vec![Redriven::Removed; records.len()]
    };
    let results = results.into_iter().map(|result| match result {
        Redriven::Done => pb::RedriveResult::Redriven,
        Redriven::Unfinished => pb::RedriveResult::Unfinished,
        Redriven::Removed => pb::RedriveResult::Removed,
        Redriven::TooMany => pb::RedriveResult::TooMany,
    });
    Ok(pb::RedriveRecordsResponse {
        results: results.map(Into::into).collect(),
    })
}
