//! `ResetGroupOffsets`: commits new offsets for a consumer group without members.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use coordinators::group::Committed;
use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::messages::{
    GroupId, OffsetCommitRequest, TopicName,
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};
use prost::Message;
use proto::admin::v1::{self as pb, reset_group_offsets_request::Target};
use security::acl::{Operation, Resource};
use tonic::{Code, Status};

use super::{
    partition_offsets::{TopicPartition, at_time, bounds},
    share, stored,
};
use crate::{
    access, conversions,
    errors::{invalid, status},
    kafka::{self, text},
    lookup,
    routing::Nodes,
};

/// The version of the request that is sent to the handler: the newest one that has topic names.
const OFFSET_COMMIT: i16 = 9;
/// The longest group id that fits a record of `__consumer_offsets`.
const GROUP_ID_MAX: usize = 32_767;
/// The generation of a commit without a group membership.
const NO_GENERATION: i32 = -1;

pub(super) async fn respond(
    broker: Arc<Broker>,
    nodes: Option<Arc<Nodes>>,
    caller: Caller,
    request: pb::ResetGroupOffsetsRequest,
) -> Result<pb::ResetGroupOffsetsResponse, Status> {
    if !(1..=GROUP_ID_MAX).contains(&request.group_id.len()) {
        let why = format!("must have 1 to {GROUP_ID_MAX} bytes");
        return Err(invalid("group_id", why));
    }
    if !request.dry_run {
        let ready = kafka_handlers::internal_topics::ensure_offsets(&broker).await;
        ready.map_err(|error| kafka::error_status(error, None))?;
    }
    let found = stored::find(&broker, &request.group_id)?;
    let target = request.target.as_ref();
    let target = target.ok_or_else(|| invalid("target", "this field is required"))?;
    if let Some(group) = found {
        if group.kind == share::KIND {
            let why = "this is a share group; reset it with chronosctl group seek";
            return Err(invalid("group_id", why));
        }
        stored::check_empty(&group)?;
    }
    let mut committed = stored::committed(&broker, &request.group_id)?;
    committed.retain(|(topic, _), _| caller.sees_topic(topic));
    let places = places(&broker, &request, &committed)?;
    for (topic, _) in &places {
        access::check(&caller, Operation::Read, Resource::topic(topic))?;
    }
    // The ends are read first: a record that arrives after the search for the time must not be skipped.
    let bounds = bounds(&broker, nodes.as_deref(), &places).await;
    let at_time = match target {
        Target::Time(at) => {
            at_time(
                &broker,
                nodes.as_deref(),
                &places,
                conversions::to_ms("time", at)?,
            )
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
        commit(broker, &request.group_id, &resets, mark).await?;
    }
    Ok(pb::ResetGroupOffsetsResponse { resets })
}

/// Returns the partitions that a reset changes.
fn places(
    broker: &Broker,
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
        let partitions = lookup::indexes(broker, topic, &request.partitions)?;
        found.extend(partitions.into_iter().map(|index| (topic.clone(), index)));
    }
    Ok(found)
}

async fn commit(
    broker: Arc<Broker>,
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
    let answer =
        kafka_handlers::offset_commit::handle(broker, Caller::node(), OFFSET_COMMIT, asked).await;
    let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    for partition in partitions {
        kafka::check(partition.error_code, None)?;
    }
    Ok(())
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
