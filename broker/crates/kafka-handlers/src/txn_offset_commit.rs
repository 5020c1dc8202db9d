//! TxnOffsetCommit (key 28): versions 0 to 5. The offsets are committed together with the producer's transaction (KIP-98, KIP-447).
//!
//! From v3 on the request names the group member, as OffsetCommit does. From v5 on the broker adds the group to the transaction
//! (KIP-890).

use std::sync::Arc;

use common::units::Producer;
use coordinators::group::Commit;
use data_plane::{
    Broker,
    api::{
        lookup,
        transactional::{self, Support},
    },
    auth::Caller,
};
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{
        TxnOffsetCommitRequest, TxnOffsetCommitResponse,
        txn_offset_commit_response::{
            TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
        },
    },
};
use metadata::CONSUMER_OFFSETS;
use security::acl::{Operation, Resource};

use super::{
    group_id,
    offset_commits::{self, OffsetCommits},
};

/// The first version whose clients know `TRANSACTION_ABORTABLE`.
const ABORTABLE: i16 = 4;
/// The first version in which the broker adds the group to the transaction.
const ADDED: i16 = 5;
/// The first version whose clients know `COORDINATOR_LOAD_IN_PROGRESS`.
const KNOWS_LOADING: i16 = 2;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let image = broker.metadata.image();
    let allowed = caller.check(
        Operation::Write,
        Resource::transactional_id(&request.transactional_id),
    );
    let allowed =
        allowed.and_then(|()| caller.check(Operation::Read, Resource::group(&request.group_id)));
    let mut offsets = OffsetCommits::new();
    for topic in &request.topics {
        let existing = allowed
            .and_then(|()| lookup::topic_by_name(&image, (&caller, Operation::Read), &topic.name));
        let partitions = topic.partitions.iter().map(|partition| {
            offset_commits::commit(
                existing.ok(),
                partition.partition_index,
                (partition.committed_offset, partition.committed_leader_epoch),
                partition.committed_metadata.as_ref(),
            )
        });
        offsets.add(&topic.name, existing, partitions);
    }
    let commit = |commits| commit_all(&broker, version, &request, commits);
    let topics = offset_commits::commit_valid(&broker, offsets, commit).await;
    let topics = topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, code)| {
            TxnOffsetCommitResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(code)
        });
        TxnOffsetCommitResponseTopic::default()
            .with_name(name)
            .with_partitions(partitions.collect())
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

async fn commit_all(
    broker: &Broker,
    version: i16,
    request: &TxnOffsetCommitRequest,
    commits: Vec<Commit>,
) -> Result<(), Kafka> {
    let committed = commit_in_transaction(broker, version, request, &commits).await;
    committed.map_err(|code| match code {
        Kafka::CoordinatorLoadInProgress if version < KNOWS_LOADING => {
            Kafka::CoordinatorNotAvailable
        }
        code => code,
    })
}

async fn commit_in_transaction(
    broker: &Broker,
    version: i16,
    request: &TxnOffsetCommitRequest,
    commits: &[Commit],
) -> Result<(), Kafka> {
    let group = request.group_id.as_str();
    group_id::refuse_empty(group)?;
    let producer = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    let support = Support::of(version, ABORTABLE, ADDED);
    let raises = support == Support::Added;
    let (shard, guard) = broker.groups.guard(group, producer, raises)?;
    if guard.is_some() {
        let place = vec![(CONSUMER_OFFSETS.to_owned(), shard)];
        let id = &request.transactional_id;
        let each = transactional::take_part(broker, id, producer, place, support).await;
        let refused = each
            .into_iter()
            .find_map(|(_, takes_part)| takes_part.err());
        if let Some(code) = refused {
            return Err(code);
        }
    }
    let who = group_id::identity(&request.member_id, request.group_instance_id.as_ref());
    let commit = broker.groups.commit_in_transaction(
        group,
        &who,
        request.generation_id,
        commits,
        (producer, guard),
    );
    commit.await
}

impl super::ErrorCodes for TxnOffsetCommitResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let partitions = self.topics.iter().flat_map(|t| &t.partitions);
        partitions.map(|p| p.error_code)
    }
}
