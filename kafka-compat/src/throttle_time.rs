//! Finds the field `throttle_time_ms` of a response.

use kafka_protocol::messages::ResponseKind;

use crate::response::ResponseBody;

/// Returns the field; `None` for the few APIs without it. Versions without the field leave it out when they are encoded.
pub(crate) fn field(body: &mut ResponseBody) -> Option<&mut i32> {
    macro_rules! of {
        ($($api:ident)*) => {
            match body {
                ResponseBody::Fetch(body) => Some(&mut body.throttle_time_ms),
                ResponseBody::Encoded { throttle_time_ms, .. } => Some(throttle_time_ms),
                $(ResponseBody::Codec(ResponseKind::$api(body)) => Some(&mut body.throttle_time_ms),)*
                ResponseBody::Codec(_) | ResponseBody::Whole(_) => None,
            }
        };
    }
    of! {
        Produce ListOffsets Metadata OffsetCommit OffsetFetch FindCoordinator JoinGroup Heartbeat LeaveGroup SyncGroup
        DescribeGroups ListGroups CreateTopics DeleteTopics DeleteRecords InitProducerId OffsetForLeaderEpoch AddPartitionsToTxn
        AddOffsetsToTxn EndTxn TxnOffsetCommit DescribeAcls CreateAcls DeleteAcls DescribeConfigs AlterConfigs AlterReplicaLogDirs
        DescribeLogDirs CreatePartitions DeleteGroups ElectLeaders IncrementalAlterConfigs AlterPartitionReassignments
        ListPartitionReassignments OffsetDelete DescribeClientQuotas AlterClientQuotas DescribeUserScramCredentials
        AlterUserScramCredentials UpdateFeatures DescribeCluster DescribeProducers DescribeTransactions ListTransactions
        ConsumerGroupHeartbeat ConsumerGroupDescribe ListConfigResources DescribeTopicPartitions
        ShareGroupHeartbeat ShareGroupDescribe AlterShareGroupOffsets DeleteShareGroupOffsets
        CreateDelegationToken RenewDelegationToken ExpireDelegationToken DescribeDelegationToken UnregisterBroker AddRaftVoter RemoveRaftVoter
    }
}
