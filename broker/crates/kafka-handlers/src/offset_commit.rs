//! OffsetCommit (key 8): versions 2 to 10. The response is sent when the records of the offsets are committed.
//!
//! In v2 to v4 the client sets how long the offsets are kept; v10 has topic ids instead of names (KIP-848).

use std::sync::Arc;

use coordinators::group::Commit;
use data_plane::{Broker, api::lookup, auth::Caller};
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{
        OffsetCommitRequest, OffsetCommitResponse,
        offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic},
    },
};
use security::acl::{Operation, Resource};

use super::{
    group_id,
    offset_commits::{self, OffsetCommits},
};

/// The first version with topic ids instead of names.
const BY_ID: i16 = 10;
/// The last version with a retention time.
const RETENTION_MAX: i16 = 4;
/// The first version for members that use the consumer protocol (KIP-848).
const WITH_MEMBER_EPOCH: i16 = 9;
/// The first version whose clients know `GROUP_ID_NOT_FOUND`.
const KNOWS_NO_GROUP: i16 = 9;

/// Handles an OffsetCommit request.
pub async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let image = broker.metadata.image();
    let allowed = caller.check(Operation::Read, Resource::group(&request.group_id));
    let mut offsets = OffsetCommits::new();
    for topic in &request.topics {
        let existing = allowed.and_then(|()| {
            lookup::topic(
                &image,
                (&caller, Operation::Read),
                &topic.name,
                topic.topic_id,
                version >= BY_ID,
            )
        });
        let partitions = topic.partitions.iter().map(|partition| {
            offset_commits::commit(
                existing.ok(),
                partition.partition_index,
                (partition.committed_offset, partition.committed_leader_epoch),
                partition.committed_metadata.as_ref(),
            )
        });
        let id = (topic.name.clone(), topic.topic_id);
        offsets.add(&id, existing, partitions);
    }
    let commit = |commits| commit_all(&broker, version, &request, commits);
    let topics = offset_commits::commit_valid(&broker, offsets, commit).await;
    let topics = topics.into_iter().map(|((name, id), partitions)| {
        let partitions = partitions.into_iter().map(|(index, code)| {
            OffsetCommitResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(code)
        });
        OffsetCommitResponseTopic::default()
            .with_name(name)
            .with_topic_id(id)
            .with_partitions(partitions.collect())
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

async fn commit_all(
    broker: &Broker,
    version: i16,
    request: &OffsetCommitRequest,
    commits: Vec<Commit>,
) -> Result<(), Kafka> {
    let who = group_id::identity(&request.member_id, request.group_instance_id.as_ref());
    // Source: Apache Kafka, `ConsumerGroup.validateOffsetCommit`.
    if version < WITH_MEMBER_EPOCH && broker.groups.is_new_member(&request.group_id, &who.member) {
        return Err(Kafka::UnsupportedVersion);
    }
    let retention = (version <= RETENTION_MAX && request.retention_time_ms >= 0)
        .then_some(request.retention_time_ms);
    let generation = request.generation_id_or_member_epoch;
    let committed =
        broker
            .groups
            .commit(&request.group_id, &who, generation, (&commits, retention));
    match committed.await {
        // Source: Apache Kafka, `OffsetMetadataManager.validateOffsetCommit`.
        Err(Kafka::GroupIdNotFound) if version < KNOWS_NO_GROUP => Err(Kafka::IllegalGeneration),
        committed => {
            if committed.is_ok() {
                broker.metrics.groups().committed(commits.len());
            }
            committed
        }
    }
}

impl super::ErrorCodes for OffsetCommitResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let partitions = self.topics.iter().flat_map(|t| &t.partitions);
        partitions.map(|p| p.error_code)
    }
}
