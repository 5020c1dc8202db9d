//! The parts of share groups in `GroupService`.

use common::units::{PartitionKey, TopicId};
use coordinators::group::Listed;
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use delivery::{RecordState, Redrive, RedriveOutcome, RedriveRecord};
use housekeeping::groups::lag::RecordsLeft;
use proto::admin::v1 as pb;
use security::acl::{Operation, Resource};
use settings::share_groups::{PAUSED, dead_letter_topic, is_paused};
use tonic::{Code, Status};

use crate::{
    conversions,
    errors::{invalid, status, topic_not_found},
    kafka::{self, error_status},
    lookup,
};

/// Kafka's name of the type of these groups.
pub(super) const KIND: &str = "share";
/// The most unfinished records in a response.
const RECORDS_MAX: usize = 1_000;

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
    let sees_settings = caller.may(Operation::DescribeConfigs, Resource::group(id));
    let offsets = lags.into_iter().filter_map(|(key, at)| {
        let topic = name_of(&key)?;
        let records = left.get(topic, key.index, at.unseen.start);
        let gaps = records.map_or(0, |records| {
            (at.unseen.end - at.unseen.start - records).max(0)
        });
        let (may_see, instead) = if at.parked.names_key() {
            (
                caller.may(Operation::Read, Resource::topic(topic)),
                "too many records wait for their key; to see the key, you need Read on the topic",
            )
        } else {
            (
                sees_settings,
                "dead letters wait; to see why, you need DescribeConfigs on the group",
            )
        };
        let problem = at
            .parked
            .problem
            .map(|text| if may_see { text } else { instead.to_owned() });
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
                problem: problem.unwrap_or_default(),
            }),
        })
    });
    let dead_letter_topic =
        dead_letter_topic(image.group_configs.get(id)).filter(|_| sees_settings);
    Ok(pb::Group {
        dead_letter_topic: dead_letter_topic.unwrap_or_default().to_owned(),
        assignor: group.assignor_name.to_string(),
        epoch: group.group_epoch,
        paused: is_paused(image.group_configs.get(id)),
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
        .map(|at| RedriveRecord {
            offset: at.offset,
            leader_epoch: at.leader_epoch,
            letter: at.dead_letter_offset,
        })
        .collect();
    let mut letters = None;
    if !request.dead_letter_topic.is_empty() {
        let key = PartitionKey {
            topic: id_of(broker, &request.dead_letter_topic)?,
            index: request.dead_letter_partition,
        };
        if broker
            .metadata
            .image()
            .partition((key.topic, key.index))
            .is_none()
        {
            return Err(invalid("dead_letter_partition", "does not exist"));
        }
        letters = Some(key);
    }
    let results = if source.key.topic == topic_id {
        broker
            .shares
            .redrive(
                &request.group_id,
                &source,
                Redrive {
                    records,
                    letters,
                    repeats: request.again,
                },
            )
            .await
            .map_err(refusal)?
    } else {
        vec![RedriveOutcome::Removed; records.len()]
    };
    let results = results.into_iter().map(|result| match result {
        RedriveOutcome::Done => pb::RedriveResult::Redriven,
        RedriveOutcome::Unfinished => pb::RedriveResult::Unfinished,
        RedriveOutcome::Removed => pb::RedriveResult::Removed,
        RedriveOutcome::TooMany => pb::RedriveResult::TooMany,
        RedriveOutcome::Before => pb::RedriveResult::AlreadyRedriven,
    });
    Ok(pb::RedriveRecordsResponse {
        results: results.map(Into::into).collect(),
        marked: letters.is_some(),
    })
}

/// Returns the redriven dead letters of a topic, and the groups that write to it.
pub(super) async fn dead_letters(
    broker: &Broker,
    caller: &Caller,
    request: &pb::GetDeadLetterTopicRequest,
) -> Result<pb::GetDeadLetterTopicResponse, Status> {
    let topic = id_of(broker, &request.topic)?;
    let redriven = broker
        .share_state()
        .redriven(Some(topic))
        .await
        .map_err(refusal)?;
    let blocks = redriven
        .blocks
        .into_iter()
        .map(|((key, first_offset), bits)| pb::RedrivenBlock {
            partition: key.index,
            first_offset,
            bits: bits.into(),
        });
    let image = broker.metadata.image();
    let groups = image.group_configs.iter().filter(|(id, own)| {
        dead_letter_topic(Some(own)) == Some(&request.topic)
            && caller.may(Operation::DescribeConfigs, Resource::group(id))
    });
    Ok(pb::GetDeadLetterTopicResponse {
        redriven: blocks.collect(),
        group_ids: groups.map(|(id, _)| id.clone()).collect(),
    })
}

/// Lists unfinished records of a partition that this node leads.
pub(super) async fn unfinished(
    broker: &Broker,
    request: &pb::ListUnfinishedRecordsRequest,
) -> Result<pb::ListUnfinishedRecordsResponse, Status> {
    let source = lookup::partition(broker, &request.topic, request.partition)?;
    let records = broker
        .shares
        .unfinished(&request.group_id, &source, request.from_offset, RECORDS_MAX)
        .await;
    let records = records.map_err(refusal)?.into_iter().map(|record| {
        let (state, end) = match record.state {
            RecordState::Ready => (pb::RecordState::Ready, None),
            RecordState::Running(end) => (pb::RecordState::Running, Some(end)),
            RecordState::Waiting(end) => (pb::RecordState::Waiting, Some(end)),
            RecordState::Blocked => (pb::RecordState::Blocked, None),
            RecordState::GivenUp => (pb::RecordState::Unsent, None),
        };
        pb::UnfinishedRecord {
            offset: record.offset,
            failed_tries: record.failures.into(),
            state: state.into(),
            end_time: end.map(conversions::timestamp),
        }
    });
    Ok(pb::ListUnfinishedRecordsResponse {
        records: records.collect(),
    })
}

/// Ends the wait of a record in a partition that this node leads.
pub(super) async fn retry(
    broker: &Broker,
    request: &pb::RetryRecordRequest,
) -> Result<pb::RetryRecordResponse, Status> {
    let source = lookup::partition(broker, &request.topic, request.partition)?;
    if broker
        .shares
        .retry_now(&request.group_id, &source, request.offset)
        .await
        .map_err(refusal)?
    {
        return Ok(pb::RetryRecordResponse {});
    }
    let why = "the record does not wait for a try; chronosctl group records lists those that do";
    Err(status(Code::FailedPrecondition, "NOT_WAITING", why))
}

/// Pauses or resumes a group. Returns whether it was paused before.
pub(super) async fn set_paused(
    broker: &Broker,
    group: &Listed,
    pauses: bool,
) -> Result<bool, Status> {
    if group.kind != KIND {
        let why = "only a share group can be paused; stop the consumers of this group instead";
        return Err(status(Code::FailedPrecondition, "NOT_SHARE_GROUP", why));
    }
    let id: &str = &group.group;
    let was_paused = is_paused(broker.metadata.image().group_configs.get(id));
    let change = vec![(PAUSED, pauses.then_some("true"))];
    kafka::alter_settings(broker, (kafka::GROUP, id), change, false).await?;
    Ok(was_paused)
}

fn id_of(broker: &Broker, topic: &str) -> Result<TopicId, Status> {
    let id = broker
        .metadata
        .image()
        .topics
        .get(topic)
        .map(|topic| topic.id);
    id.ok_or_else(|| topic_not_found(format!("there is no topic {topic}")))
}

fn refusal(code: Kafka) -> Status {
    let why = "the share group does not exist, or has not fetched from this partition";
    error_status(code, (code == Kafka::GroupIdNotFound).then_some(why))
}
