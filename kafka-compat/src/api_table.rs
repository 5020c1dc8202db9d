//! The table of all Kafka APIs and versions that this broker supports. ApiVersions responses are built from it.
//!
//! Some APIs only get the errors of a Kafka that has their feature turned off. They are listed because franz-go's `kversion` (1.22), and so
//! kcl and kminion, take a broker that lacks any API of Kafka 4.3 for Kafka 3 or earlier. [`crate::streams_groups`] has two more of them.

use kafka_protocol::messages::ApiKey;

/// An API and its versions.
#[derive(Clone, Copy, Debug)]
pub struct Api {
    /// The API key.
    pub key: ApiKey,
    /// The lowest version that is supported.
    pub min: i16,
    /// The highest version that is supported.
    pub max: i16,
    /// The lowest version that ApiVersions lists. It differs from `min` only for Produce: versions 0 to 2 are listed
    /// but refused, because librdkafka turns compression off for a broker that does not list them (KAFKA-18659).
    pub listed_min: i16,
}

/// A row of the table: the API, and the lowest and the highest version. After adding one, print `schema/table.rs` again.
macro_rules! api {
    ($name:ident, $min:literal, $max:literal) => {
        Api {
            key: ApiKey::$name,
            min: $min,
            max: $max,
            listed_min: $min,
        }
    };
}

/// All APIs, ordered by key. The version ranges are those of Apache Kafka 4.3.
pub const APIS: &[Api] = &[
    Api {
        listed_min: 0,
        ..api!(Produce, 3, 13)
    },
    api!(Fetch, 4, 18),
    api!(ListOffsets, 1, 11),
    api!(Metadata, 0, 13),
    api!(OffsetCommit, 2, 10),
    api!(OffsetFetch, 1, 10),
    api!(FindCoordinator, 0, 6),
    api!(JoinGroup, 0, 9),
    api!(Heartbeat, 0, 4),
    api!(LeaveGroup, 0, 5),
    api!(SyncGroup, 0, 5),
    api!(DescribeGroups, 0, 6),
    api!(ListGroups, 0, 5),
    api!(SaslHandshake, 0, 1),
    api!(ApiVersions, 0, 4),
    api!(CreateTopics, 2, 7),
    api!(DeleteTopics, 1, 6),
    api!(DeleteRecords, 0, 2),
    api!(InitProducerId, 0, 5),
    api!(OffsetForLeaderEpoch, 2, 4),
    api!(AddPartitionsToTxn, 0, 5),
    api!(AddOffsetsToTxn, 0, 4),
    api!(EndTxn, 0, 5),
    api!(WriteTxnMarkers, 1, 2),
    api!(TxnOffsetCommit, 0, 5),
    api!(DescribeAcls, 1, 3),
    api!(CreateAcls, 1, 3),
    api!(DeleteAcls, 1, 3),
    api!(DescribeConfigs, 1, 4),
    api!(AlterConfigs, 0, 2),
    api!(AlterReplicaLogDirs, 1, 2),
    api!(DescribeLogDirs, 1, 5),
    api!(SaslAuthenticate, 0, 2),
    api!(CreatePartitions, 0, 3),
    api!(CreateDelegationToken, 1, 3),
    api!(RenewDelegationToken, 1, 2),
    api!(ExpireDelegationToken, 1, 2),
    api!(DescribeDelegationToken, 1, 3),
    api!(DeleteGroups, 0, 2),
    api!(ElectLeaders, 0, 2),
    api!(IncrementalAlterConfigs, 0, 1),
    api!(AlterPartitionReassignments, 0, 1),
    api!(ListPartitionReassignments, 0, 0),
    api!(OffsetDelete, 0, 0),
    api!(DescribeClientQuotas, 0, 1),
    api!(AlterClientQuotas, 0, 1),
    api!(DescribeUserScramCredentials, 0, 0),
    api!(AlterUserScramCredentials, 0, 0),
    api!(DescribeQuorum, 0, 2),
    api!(UpdateFeatures, 0, 2),
    api!(DescribeCluster, 0, 2),
    api!(DescribeProducers, 0, 0),
    api!(UnregisterBroker, 0, 0),
    api!(DescribeTransactions, 0, 0),
    api!(ListTransactions, 0, 2),
    api!(ConsumerGroupHeartbeat, 0, 1),
    api!(ConsumerGroupDescribe, 0, 1),
    api!(ListConfigResources, 0, 1),
    api!(DescribeTopicPartitions, 0, 0),
    api!(ShareGroupHeartbeat, 1, 1),
    api!(ShareGroupDescribe, 1, 1),
    api!(ShareFetch, 1, 2),
    api!(ShareAcknowledge, 1, 2),
    api!(AddRaftVoter, 0, 1),
    api!(RemoveRaftVoter, 0, 0),
    api!(InitializeShareGroupState, 0, 0),
    api!(ReadShareGroupState, 0, 0),
    api!(WriteShareGroupState, 0, 1),
    api!(DeleteShareGroupState, 0, 0),
    api!(ReadShareGroupStateSummary, 0, 1),
    api!(DescribeShareGroupOffsets, 0, 1),
    api!(AlterShareGroupOffsets, 0, 0),
    api!(DeleteShareGroupOffsets, 0, 0),
];

/// Returns the row of an API key, or `None` if the API is not supported.
pub fn find(key: i16) -> Option<&'static Api> {
    APIS.iter().find(|api| api.key as i16 == key)
}

/// Returns the version with which the codec reads and writes messages. It is lower than Kafka's version if the codec
/// does not know that one but the bytes are the same.
pub(crate) fn codec_version(key: ApiKey, version: i16) -> i16 {
    match key {
        // v11 allows one more special timestamp.
        ApiKey::ListOffsets => version.min(10),
        // v5 adds a field to the response: see `log_dirs_response`.
        ApiKey::DescribeLogDirs => version.min(4),
        // v2 adds a field to the request: see `marker_request`.
        ApiKey::WriteTxnMarkers => version.min(1),
        // v1 adds a field to the response, which its handler encodes.
        ApiKey::DescribeShareGroupOffsets => 0,
        // v1 adds a field to the request: see `RequestBody::decode_checked`.
        ApiKey::AddRaftVoter => version.min(0),
        _ => version,
    }
}
