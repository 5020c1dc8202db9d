//! The fields of all supported requests in Kafka 4.3.1. Do not edit: `compat-tests/oracle/request_table.py` prints this file.

use super::{
    Kind::{Array, Bytes, Fixed, String, Struct},
    LAST, Schema, field, schema,
};

#[rustfmt::skip]
pub(super) const REQUESTS: &[Schema] = &[
    // Produce
    schema(0, 9..=LAST, &[field(String, 3..=LAST).nullable(3..=LAST), field(Fixed(2), 0..=LAST), field(Fixed(4), 0..=LAST), field(Array(&Struct(&[field(String, 0..=12), field(Fixed(16), 13..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Bytes, 0..=LAST).nullable(0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // Fetch
    schema(1, 12..=LAST, &[field(String, 12..=LAST).nullable(12..=LAST).tagged(0, 12..=LAST), field(Fixed(4), 0..=14), field(Struct(&[field(Fixed(4), 15..=LAST), field(Fixed(8), 15..=LAST)]), 15..=LAST).tagged(1, 15..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(4), 3..=LAST), field(Fixed(1), 4..=LAST), field(Fixed(4), 7..=LAST), field(Fixed(4), 7..=LAST), field(Array(&Struct(&[field(String, 0..=12), field(Fixed(16), 13..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(4), 9..=LAST), field(Fixed(8), 0..=LAST), field(Fixed(4), 12..=LAST), field(Fixed(8), 5..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(16), 17..=LAST).tagged(0, 17..=LAST), field(Fixed(8), 18..=LAST).tagged(1, 18..=LAST)])), 0..=LAST)])), 0..=LAST), field(Array(&Struct(&[field(String, 7..=12), field(Fixed(16), 13..=LAST), field(Array(&Fixed(4)), 7..=LAST)])), 7..=LAST), field(String, 11..=LAST)]),
    // ListOffsets
    schema(2, 6..=LAST, &[field(Fixed(4), 0..=LAST), field(Fixed(1), 2..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(4), 4..=LAST), field(Fixed(8), 0..=LAST)])), 0..=LAST)])), 0..=LAST), field(Fixed(4), 10..=LAST)]),
    // Metadata
    schema(3, 9..=LAST, &[field(Array(&Struct(&[field(Fixed(16), 10..=LAST), field(String, 0..=LAST).nullable(10..=LAST)])), 0..=LAST).nullable(1..=LAST), field(Fixed(1), 4..=LAST), field(Fixed(1), 8..=10), field(Fixed(1), 8..=LAST)]),
    // OffsetCommit
    schema(8, 8..=LAST, &[field(String, 0..=LAST), field(Fixed(4), 1..=LAST), field(String, 1..=LAST), field(String, 7..=LAST).nullable(7..=LAST), field(Fixed(8), 2..=4), field(Array(&Struct(&[field(String, 0..=9), field(Fixed(16), 10..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(8), 0..=LAST), field(Fixed(4), 6..=LAST), field(String, 0..=LAST).nullable(0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // OffsetFetch
    schema(9, 6..=LAST, &[field(String, 0..=7), field(Array(&Struct(&[field(String, 0..=7), field(Array(&Fixed(4)), 0..=7)])), 0..=7).nullable(2..=7), field(Array(&Struct(&[field(String, 8..=LAST), field(String, 9..=LAST).nullable(9..=LAST), field(Fixed(4), 9..=LAST), field(Array(&Struct(&[field(String, 8..=9), field(Fixed(16), 10..=LAST), field(Array(&Fixed(4)), 8..=LAST)])), 8..=LAST).nullable(8..=LAST)])), 8..=LAST), field(Fixed(1), 7..=LAST)]),
    // FindCoordinator
    schema(10, 3..=LAST, &[field(String, 0..=3), field(Fixed(1), 1..=LAST), field(Array(&String), 4..=LAST)]),
    // JoinGroup
    schema(11, 6..=LAST, &[field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(4), 1..=LAST), field(String, 0..=LAST), field(String, 5..=LAST).nullable(5..=LAST), field(String, 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Bytes, 0..=LAST)])), 0..=LAST), field(String, 8..=LAST).nullable(8..=LAST)]),
    // Heartbeat
    schema(12, 4..=LAST, &[field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(String, 0..=LAST), field(String, 3..=LAST).nullable(3..=LAST)]),
    // LeaveGroup
    schema(13, 4..=LAST, &[field(String, 0..=LAST), field(String, 0..=2), field(Array(&Struct(&[field(String, 3..=LAST), field(String, 3..=LAST).nullable(3..=LAST), field(String, 5..=LAST).nullable(5..=LAST)])), 3..=LAST)]),
    // SyncGroup
    schema(14, 4..=LAST, &[field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(String, 0..=LAST), field(String, 3..=LAST).nullable(3..=LAST), field(String, 5..=LAST).nullable(5..=LAST), field(String, 5..=LAST).nullable(5..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Bytes, 0..=LAST)])), 0..=LAST)]),
    // DescribeGroups
    schema(15, 5..=LAST, &[field(Array(&String), 0..=LAST), field(Fixed(1), 3..=LAST)]),
    // ListGroups
    schema(16, 3..=LAST, &[field(Array(&String), 4..=LAST), field(Array(&String), 5..=LAST)]),
    // SaslHandshake
    schema(17, LAST..=LAST, &[field(String, 0..=LAST)]),
    // ApiVersions
    schema(18, 3..=LAST, &[field(String, 3..=LAST), field(String, 3..=LAST)]),
    // CreateTopics
    schema(19, 5..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(2), 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(String, 0..=LAST).nullable(0..=LAST)])), 0..=LAST)])), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(1), 1..=LAST)]),
    // DeleteTopics
    schema(20, 4..=LAST, &[field(Array(&Struct(&[field(String, 6..=LAST).nullable(6..=LAST), field(Fixed(16), 6..=LAST)])), 6..=LAST), field(Array(&String), 0..=5), field(Fixed(4), 0..=LAST)]),
    // DeleteRecords
    schema(21, 2..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(8), 0..=LAST)])), 0..=LAST)])), 0..=LAST), field(Fixed(4), 0..=LAST)]),
    // InitProducerId
    schema(22, 2..=LAST, &[field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(8), 3..=LAST), field(Fixed(2), 3..=LAST), field(Fixed(1), 6..=LAST), field(Fixed(1), 6..=LAST)]),
    // OffsetForLeaderEpoch
    schema(23, 4..=LAST, &[field(Fixed(4), 3..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(4), 2..=LAST), field(Fixed(4), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // AddPartitionsToTxn
    schema(24, 3..=LAST, &[field(Array(&Struct(&[field(String, 4..=LAST), field(Fixed(8), 4..=LAST), field(Fixed(2), 4..=LAST), field(Fixed(1), 4..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 4..=LAST)])), 4..=LAST), field(String, 0..=3), field(Fixed(8), 0..=3), field(Fixed(2), 0..=3), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=3)]),
    // AddOffsetsToTxn
    schema(25, 3..=LAST, &[field(String, 0..=LAST), field(Fixed(8), 0..=LAST), field(Fixed(2), 0..=LAST), field(String, 0..=LAST)]),
    // EndTxn
    schema(26, 3..=LAST, &[field(String, 0..=LAST), field(Fixed(8), 0..=LAST), field(Fixed(2), 0..=LAST), field(Fixed(1), 0..=LAST)]),
    // WriteTxnMarkers
    schema(27, 1..=LAST, &[field(Array(&Struct(&[field(Fixed(8), 0..=LAST), field(Fixed(2), 0..=LAST), field(Fixed(1), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(1), 2..=LAST)])), 0..=LAST)]),
    // TxnOffsetCommit
    schema(28, 3..=LAST, &[field(String, 0..=LAST), field(String, 0..=LAST), field(Fixed(8), 0..=LAST), field(Fixed(2), 0..=LAST), field(Fixed(4), 3..=LAST), field(String, 3..=LAST), field(String, 3..=LAST).nullable(3..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(8), 0..=LAST), field(Fixed(4), 2..=LAST), field(String, 0..=LAST).nullable(0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // DescribeAcls
    schema(29, 2..=LAST, &[field(Fixed(1), 0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(1), 1..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(1), 0..=LAST), field(Fixed(1), 0..=LAST)]),
    // CreateAcls
    schema(30, 2..=LAST, &[field(Array(&Struct(&[field(Fixed(1), 0..=LAST), field(String, 0..=LAST), field(Fixed(1), 1..=LAST), field(String, 0..=LAST), field(String, 0..=LAST), field(Fixed(1), 0..=LAST), field(Fixed(1), 0..=LAST)])), 0..=LAST)]),
    // DeleteAcls
    schema(31, 2..=LAST, &[field(Array(&Struct(&[field(Fixed(1), 0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(1), 1..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(1), 0..=LAST), field(Fixed(1), 0..=LAST)])), 0..=LAST)]),
    // DescribeConfigs
    schema(32, 4..=LAST, &[field(Array(&Struct(&[field(Fixed(1), 0..=LAST), field(String, 0..=LAST), field(Array(&String), 0..=LAST).nullable(0..=LAST)])), 0..=LAST), field(Fixed(1), 1..=LAST), field(Fixed(1), 3..=LAST)]),
    // AlterConfigs
    schema(33, 2..=LAST, &[field(Array(&Struct(&[field(Fixed(1), 0..=LAST), field(String, 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(String, 0..=LAST).nullable(0..=LAST)])), 0..=LAST)])), 0..=LAST), field(Fixed(1), 0..=LAST)]),
    // AlterReplicaLogDirs
    schema(34, 2..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // DescribeLogDirs
    schema(35, 2..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST).nullable(0..=LAST)]),
    // SaslAuthenticate
    schema(36, 2..=LAST, &[field(Bytes, 0..=LAST)]),
    // CreatePartitions
    schema(37, 2..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(Array(&Struct(&[field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST).nullable(0..=LAST)])), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(1), 0..=LAST)]),
    // CreateDelegationToken
    schema(38, 2..=LAST, &[field(String, 3..=LAST).nullable(3..=LAST), field(String, 3..=LAST).nullable(3..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(String, 0..=LAST)])), 0..=LAST), field(Fixed(8), 0..=LAST)]),
    // RenewDelegationToken
    schema(39, 2..=LAST, &[field(Bytes, 0..=LAST), field(Fixed(8), 0..=LAST)]),
    // ExpireDelegationToken
    schema(40, 2..=LAST, &[field(Bytes, 0..=LAST), field(Fixed(8), 0..=LAST)]),
    // DescribeDelegationToken
    schema(41, 2..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(String, 0..=LAST)])), 0..=LAST).nullable(0..=LAST)]),
    // DeleteGroups
    schema(42, 2..=LAST, &[field(Array(&String), 0..=LAST)]),
    // ElectLeaders
    schema(43, 2..=LAST, &[field(Fixed(1), 1..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST).nullable(0..=LAST), field(Fixed(4), 0..=LAST)]),
    // IncrementalAlterConfigs
    schema(44, 1..=LAST, &[field(Array(&Struct(&[field(Fixed(1), 0..=LAST), field(String, 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(1), 0..=LAST), field(String, 0..=LAST).nullable(0..=LAST)])), 0..=LAST)])), 0..=LAST), field(Fixed(1), 0..=LAST)]),
    // AlterPartitionReassignments
    schema(45, 0..=LAST, &[field(Fixed(4), 0..=LAST), field(Fixed(1), 1..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Array(&Fixed(4)), 0..=LAST).nullable(0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // ListPartitionReassignments
    schema(46, 0..=LAST, &[field(Fixed(4), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST).nullable(0..=LAST)]),
    // OffsetDelete
    schema(47, LAST..=LAST, &[field(String, 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // DescribeClientQuotas
    schema(48, 1..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(1), 0..=LAST), field(String, 0..=LAST).nullable(0..=LAST)])), 0..=LAST), field(Fixed(1), 0..=LAST)]),
    // AlterClientQuotas
    schema(49, 1..=LAST, &[field(Array(&Struct(&[field(Array(&Struct(&[field(String, 0..=LAST), field(String, 0..=LAST).nullable(0..=LAST)])), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(8), 0..=LAST), field(Fixed(1), 0..=LAST)])), 0..=LAST)])), 0..=LAST), field(Fixed(1), 0..=LAST)]),
    // DescribeUserScramCredentials
    schema(50, 0..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST)])), 0..=LAST).nullable(0..=LAST)]),
    // AlterUserScramCredentials
    schema(51, 0..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(1), 0..=LAST)])), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(1), 0..=LAST), field(Fixed(4), 0..=LAST), field(Bytes, 0..=LAST), field(Bytes, 0..=LAST)])), 0..=LAST)]),
    // DescribeQuorum
    schema(55, 0..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // UpdateFeatures
    schema(57, 0..=LAST, &[field(Fixed(4), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(2), 0..=LAST), field(Fixed(1), 0..=0), field(Fixed(1), 1..=LAST)])), 0..=LAST), field(Fixed(1), 1..=LAST)]),
    // DescribeCluster
    schema(60, 0..=LAST, &[field(Fixed(1), 0..=LAST), field(Fixed(1), 1..=LAST), field(Fixed(1), 2..=LAST)]),
    // DescribeProducers
    schema(61, 0..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST)]),
    // UnregisterBroker
    schema(64, 0..=LAST, &[field(Fixed(4), 0..=LAST)]),
    // DescribeTransactions
    schema(65, 0..=LAST, &[field(Array(&String), 0..=LAST)]),
    // ListTransactions
    schema(66, 0..=LAST, &[field(Array(&String), 0..=LAST), field(Array(&Fixed(8)), 0..=LAST), field(Fixed(8), 1..=LAST), field(String, 2..=LAST).nullable(2..=LAST)]),
    // ConsumerGroupHeartbeat
    schema(68, 0..=LAST, &[field(String, 0..=LAST), field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(4), 0..=LAST), field(Array(&String), 0..=LAST).nullable(0..=LAST), field(String, 1..=LAST).nullable(1..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Array(&Struct(&[field(Fixed(16), 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST).nullable(0..=LAST)]),
    // ConsumerGroupDescribe
    schema(69, 0..=LAST, &[field(Array(&String), 0..=LAST), field(Fixed(1), 0..=LAST)]),
    // ListConfigResources
    schema(74, 0..=LAST, &[field(Array(&Fixed(1)), 1..=LAST)]),
    // DescribeTopicPartitions
    schema(75, 0..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST)])), 0..=LAST), field(Fixed(4), 0..=LAST), field(Struct(&[field(String, 0..=LAST), field(Fixed(4), 0..=LAST)]), 0..=LAST).nullable(0..=LAST)]),
    // ShareGroupHeartbeat
    schema(76, 0..=LAST, &[field(String, 0..=LAST), field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Array(&String), 0..=LAST).nullable(0..=LAST)]),
    // ShareGroupDescribe
    schema(77, 0..=LAST, &[field(Array(&String), 0..=LAST), field(Fixed(1), 0..=LAST)]),
    // ShareFetch
    schema(78, 0..=LAST, &[field(String, 0..=LAST).nullable(0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(4), 1..=LAST), field(Fixed(4), 1..=LAST), field(Fixed(1), 2..=LAST), field(Fixed(1), 2..=LAST), field(Array(&Struct(&[field(Fixed(16), 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=0), field(Array(&Struct(&[field(Fixed(8), 0..=LAST), field(Fixed(8), 0..=LAST), field(Array(&Fixed(1)), 0..=LAST)])), 0..=LAST)])), 0..=LAST)])), 0..=LAST), field(Array(&Struct(&[field(Fixed(16), 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST)]),
    // ShareAcknowledge
    schema(79, 0..=LAST, &[field(String, 0..=LAST).nullable(0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(1), 2..=LAST), field(Array(&Struct(&[field(Fixed(16), 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Array(&Struct(&[field(Fixed(8), 0..=LAST), field(Fixed(8), 0..=LAST), field(Array(&Fixed(1)), 0..=LAST)])), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // AddRaftVoter
    schema(80, 0..=LAST, &[field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(16), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(String, 0..=LAST), field(Fixed(2), 0..=LAST)])), 0..=LAST), field(Fixed(1), 1..=LAST)]),
    // RemoveRaftVoter
    schema(81, 0..=LAST, &[field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(16), 0..=LAST)]),
    // InitializeShareGroupState
    schema(83, 0..=LAST, &[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(16), 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(8), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // ReadShareGroupState
    schema(84, 0..=LAST, &[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(16), 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // WriteShareGroupState
    schema(85, 0..=LAST, &[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(16), 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(8), 0..=LAST), field(Fixed(4), 1..=LAST), field(Array(&Struct(&[field(Fixed(8), 0..=LAST), field(Fixed(8), 0..=LAST), field(Fixed(1), 0..=LAST), field(Fixed(2), 0..=LAST)])), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // DeleteShareGroupState
    schema(86, 0..=LAST, &[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(16), 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // ReadShareGroupStateSummary
    schema(87, 0..=LAST, &[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(16), 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // StreamsGroupHeartbeat
    schema(88, 0..=LAST, &[field(String, 0..=LAST), field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(4), 0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Fixed(4), 0..=LAST), field(Struct(&[field(Fixed(4), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&String), 0..=LAST), field(Array(&String), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(2), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(String, 0..=LAST)])), 0..=LAST)])), 0..=LAST), field(Array(&String), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(2), 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(String, 0..=LAST)])), 0..=LAST)])), 0..=LAST), field(Array(&Struct(&[field(Array(&Fixed(2)), 0..=LAST), field(Array(&Fixed(2)), 0..=LAST), field(Array(&Fixed(2)), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]), 0..=LAST).nullable(0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST).nullable(0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST).nullable(0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST).nullable(0..=LAST), field(String, 0..=LAST).nullable(0..=LAST), field(Struct(&[field(String, 0..=LAST), field(Fixed(2), 0..=LAST)]), 0..=LAST).nullable(0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(String, 0..=LAST)])), 0..=LAST).nullable(0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(8), 0..=LAST)])), 0..=LAST).nullable(0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Fixed(4), 0..=LAST), field(Fixed(8), 0..=LAST)])), 0..=LAST).nullable(0..=LAST), field(Fixed(1), 0..=LAST)]),
    // StreamsGroupDescribe
    schema(89, 0..=LAST, &[field(Array(&String), 0..=LAST), field(Fixed(1), 0..=LAST)]),
    // DescribeShareGroupOffsets
    schema(90, 0..=LAST, &[field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Fixed(4)), 0..=LAST)])), 0..=LAST).nullable(0..=LAST)])), 0..=LAST)]),
    // AlterShareGroupOffsets
    schema(91, 0..=LAST, &[field(String, 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST), field(Array(&Struct(&[field(Fixed(4), 0..=LAST), field(Fixed(8), 0..=LAST)])), 0..=LAST)])), 0..=LAST)]),
    // DeleteShareGroupOffsets
    schema(92, 0..=LAST, &[field(String, 0..=LAST), field(Array(&Struct(&[field(String, 0..=LAST)])), 0..=LAST)]),
];
