//! AlterReplicaLogDirs (key 34): versions 1 and 2 (KIP-113). The node has one log directory, so only that one is accepted, and nothing
//! changes.

use std::collections::BTreeMap;

use data_plane::{
    Broker,
    api::{error_code::Kafka, lookup},
    auth::Caller,
};
use kafka_compat::protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
    alter_replica_log_dirs_response::{
        AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
    },
};
use security::acl::{Operation, Resource};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: &AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let image = broker.metadata.image();
    let allowed = caller.check(Operation::Alter, Resource::CLUSTER);
    let mut topics: BTreeMap<String, Vec<AlterReplicaLogDirPartitionResult>> = BTreeMap::new();
    for dir in &request.dirs {
        for asked in &dir.topics {
            let name = asked.name.0.as_str();
            let results = topics.entry(name.to_owned()).or_default();
            for index in &asked.partitions {
                let code = if allowed.is_err() {
                    allowed.err()
                } else if dir.path.as_str() == broker.log_dir {
                    let topic = image.topics.get(name).ok_or(Kafka::UnknownTopicOrPartition);
                    match topic.and_then(|t| lookup::replica_log(broker, t, *index)) {
                        // Kafka's tool tries again until a move has created the replica.
                        Err(Kafka::NotLeaderOrFollower) => Some(Kafka::ReplicaNotAvailable),
                        found => found.err(),
                    }
                } else {
                    Some(Kafka::LogDirNotFound)
                };
                results.push(
                    AlterReplicaLogDirPartitionResult::default()
                        .with_partition_index(*index)
                        .with_error_code(code.map_or(0, |code| code.code())),
                );
            }
        }
    }
    let results = topics.into_iter().map(|(name, partitions)| {
        AlterReplicaLogDirTopicResult::default()
            .with_topic_name(lookup::name(&name))
            .with_partitions(partitions)
    });
    AlterReplicaLogDirsResponse::default().with_results(results.collect())
}

impl super::ErrorCodes for AlterReplicaLogDirsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let partitions = self.results.iter().flat_map(|t| &t.partitions);
        partitions.map(|p| p.error_code)
    }
}
