//! The common part of OffsetCommit and TxnOffsetCommit.

use std::hash::Hash;

use coordinators::group::Commit;
use data_plane::{Broker, api::error_code::Kafka};
use kafka_compat::protocol::protocol::StrBytes;
use metadata::Topic;

use super::partitions_by_topic::{PartitionCode, PartitionsByTopic};

/// The offsets of a request.
pub(super) type OffsetCommits<T> = PartitionsByTopic<T, Commit>;

/// Returns an offset of a request, for [`OffsetCommits::add`]. That drops the offsets of a topic that does not exist.
pub(super) fn commit(
    topic: Option<&Topic>,
    partition: i32,
    (offset, leader_epoch): (i64, i32),
    metadata: Option<&StrBytes>,
) -> (i32, Commit) {
    let commit = Commit {
        topic: topic.map_or_default(|topic| topic.name.clone()),
        topic_id: topic.map_or_default(|topic| topic.id),
        partition,
        offset,
        leader_epoch,
        metadata: metadata.map_or_default(ToString::to_string),
    };
    (partition, commit)
}

/// Commits the offsets of partitions that exist by `commit_all`, and returns the response.
///
/// An offset whose metadata is too long is left out. It gets an error of its own if the others are committed, else it gets theirs.
pub(super) async fn commit_valid<T: Hash + Eq + Clone, F: Future<Output = Result<(), Kafka>>>(
    broker: &Broker,
    offsets: OffsetCommits<T>,
    commit_all: impl FnOnce(Vec<Commit>) -> F,
) -> Vec<(T, Vec<PartitionCode>)> {
    let length_max = broker.config.get().groups.metadata_max_length;
    let is_too_long = |commit: &Commit| commit.metadata.encode_utf16().count() > length_max;
    let committed = if offsets.existing().next().is_none() {
        Ok(())
    } else {
        let commits = offsets.existing().map(|(_, _, commit)| commit);
        let valid = commits.filter(|commit| !is_too_long(commit));
        commit_all(valid.cloned().collect()).await
    };
    offsets.respond(|commit| match committed {
        Ok(()) if is_too_long(commit) => Err(Kafka::OffsetMetadataTooLarge),
        committed => committed,
    })
}
