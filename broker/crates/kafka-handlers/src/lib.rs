//! Kafka's APIs: one match, one file per API. Those that carry records are in [`data_plane::api`].
//!
//! To add an API:
//! 1. Add a row to the table in `kafka-compat/src/api_table.rs`, and generate the table of its fields with `compat-tests/oracle/request_table.py`.
//! 2. Write the handler in a new file of this folder, with [`ErrorCodes`] for its response. It asks the [`Caller`] for each
//!    permission that Kafka asks for.
//! 3. Call the handler in [`dispatch_codec`], and add its `mod` line.
//!
//! Metrics, ApiVersions and the checks of requests follow from the row. Tests fail until the API is in `compat-tests/COMPAT.md` and in
//! `compat-tests/tests/kafka/every_version`, and has a seed for the fuzzer (`fuzz/record_seeds.py schema`).
//!
//! Each file opens with its versions, what it does and what is not done yet. Handlers get the shared state, [`Broker`], and read the metadata
//! image and the partitions; they propose changes of the metadata. A response
//! that has to wait, for example for a commit, is a [`Reply::Later`]. The connection calls a handler after it has handled all earlier
//! requests.

mod acls;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod authorized;
mod auto_create;
mod broker_id;
mod broker_logger;
pub mod change_access;
mod client_metrics_config;
mod config_change;
pub mod consumer_group_describe;
mod consumer_group_heartbeat;
pub mod create_partitions;
pub mod create_topics;
mod dead_letter_config;
mod delegation_tokens;
pub mod delete_groups;
pub mod delete_records;
mod delete_share_group_offsets;
pub mod delete_topics;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
pub mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod find_coordinator;
mod group_config;
mod group_id;
mod heartbeat;
pub mod incremental_alter_configs;
mod init_producer_id;
pub mod internal_topics;
mod join_group;
mod key_placement;
mod leave_group;
mod list_config_resources;
mod list_groups;
pub mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod membership;
mod metadata;
pub mod offset_commit;
mod offset_commits;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod partitions_by_topic;
mod repeated;
mod reply;
mod share_group_describe;
mod share_group_heartbeat;
mod share_group_state;
mod share_state;
mod sync_group;
mod topic_changes;
mod topic_name;
mod topic_settings;
mod txn_offset_commit;
mod update_features;
pub mod work_queue;
mod write_txn_markers;

pub use auto_create::PARTITIONS_MAX;
pub use change_access::change_access;
pub use config_change::{ALL_SETTINGS_BYTES_MAX, SETTINGS_BYTES_MAX};
pub use topic_changes::PROPOSALS_MAX;
pub use topic_settings::describe_topic;

use std::sync::Arc;

use data_plane::{Broker, auth::Caller};
use futures::{FutureExt, future::BoxFuture};
use kafka_compat::{
    protocol::messages::RequestKind,
    request::{Request, RequestBody},
    service::Reply,
};

use self::reply::{ErrorCodes, later, now};

/// Calls the handler of a request that [`data_plane::api`] does not serve.
pub fn dispatch(
    broker: Arc<Broker>,
    caller: Caller,
    request: Request,
) -> BoxFuture<'static, Reply> {
    let version = request.version;
    let reply = match request.body {
        RequestBody::Codec(body) => return dispatch_codec(broker, caller, version, body).boxed(),
        RequestBody::ShareState(body) => {
            share_group_state::handle(&caller, (request.api, version), &body)
        }
        RequestBody::WriteTxnMarkers(body) => {
            later(write_txn_markers::handle(broker, caller, body))
        }
        // The data plane serves these requests.
        RequestBody::Share(_) => Reply::Close,
    };
    std::future::ready(reply).boxed()
}

/// Calls the handler of a request that the library `kafka-protocol` has decoded.
#[expect(clippy::too_many_lines, reason = "an arm for each API")]
async fn dispatch_codec(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    body: RequestKind,
) -> Reply {
    if is_for_any_node(&body)
        && broker
            .member
            .as_ref()
            .is_some_and(|m| m.not_serving().is_some())
    {
        // No error code makes a client ask another node.
        return Reply::Close;
    }
    match body {
        RequestKind::ListOffsets(body) => {
            now(list_offsets::handle(&broker, &caller, version, &body))
        }
        RequestKind::Metadata(body) => now(metadata::handle(&broker, &caller, version, body).await),
        RequestKind::CreateTopics(body) => {
            now(create_topics::handle(&broker, &caller, version, body).await)
        }
        RequestKind::DeleteTopics(body) => now(delete_topics::handle(
            &broker,
            &caller,
            version,
            body,
            delete_topics::HeldRecords::Keep,
        )
        .await),
        RequestKind::CreatePartitions(body) => {
            now(create_partitions::handle(&broker, &caller, version, body).await)
        }
        RequestKind::DescribeConfigs(body) => {
            now(describe_configs::handle(&broker, &caller, version, &body))
        }
        RequestKind::AlterConfigs(body) => now(alter_configs::handle(&broker, &caller, body).await),
        RequestKind::IncrementalAlterConfigs(body) => {
            now(incremental_alter_configs::handle(&broker, &caller, body).await)
        }
        RequestKind::InitProducerId(body) => {
            later(init_producer_id::handle(broker, caller, version, body))
        }
        RequestKind::AddPartitionsToTxn(body) => {
            later(add_partitions_to_txn::handle(broker, caller, version, body))
        }
        RequestKind::AddOffsetsToTxn(body) => {
            later(add_offsets_to_txn::handle(broker, caller, version, body))
        }
        RequestKind::EndTxn(body) => later(end_txn::handle(broker, caller, version, body)),
        RequestKind::TxnOffsetCommit(body) => {
            later(txn_offset_commit::handle(broker, caller, version, body))
        }
        RequestKind::DescribeTransactions(body) => {
            now(describe_transactions::handle(&broker, &caller, &body))
        }
        RequestKind::ListTransactions(body) => {
            now(list_transactions::handle(&broker, &caller, &body))
        }
        RequestKind::DescribeCluster(body) => {
            now(describe_cluster::handle(&broker, &caller, version, &body))
        }
        RequestKind::DescribeTopicPartitions(body) => {
            now(describe_topic_partitions::handle(&broker, &caller, &body))
        }
        RequestKind::FindCoordinator(body) => {
            now(find_coordinator::handle(&broker, &caller, version, &body).await)
        }
        RequestKind::JoinGroup(body) => later(join_group::handle(broker, caller, version, body)),
        RequestKind::SyncGroup(body) => later(sync_group::handle(broker, caller, version, body)),
        RequestKind::Heartbeat(body) => later(heartbeat::handle(broker, caller, body)),
        RequestKind::LeaveGroup(body) => later(leave_group::handle(broker, caller, version, body)),
        RequestKind::ConsumerGroupHeartbeat(body) => later(consumer_group_heartbeat::handle(
            broker, caller, version, body,
        )),
        RequestKind::ConsumerGroupDescribe(body) => {
            now(consumer_group_describe::handle(&broker, &caller, &body))
        }
        RequestKind::ShareGroupHeartbeat(body) => {
            later(share_group_heartbeat::handle(broker, caller, body))
        }
        RequestKind::ShareGroupDescribe(body) => {
            now(share_group_describe::handle(&broker, &caller, &body))
        }
        RequestKind::DescribeShareGroupOffsets(body) => Reply::Later(Box::pin(
            describe_share_group_offsets::handle(broker, caller, version, body),
        )),
        RequestKind::AlterShareGroupOffsets(body) => {
            later(alter_share_group_offsets::handle(broker, caller, body))
        }
        RequestKind::DeleteShareGroupOffsets(body) => {
            later(delete_share_group_offsets::handle(broker, caller, body))
        }
        RequestKind::OffsetCommit(body) => {
            later(offset_commit::handle(broker, caller, version, body))
        }
        RequestKind::OffsetFetch(body) => {
            now(offset_fetch::handle(&broker, &caller, version, body).await)
        }
        RequestKind::OffsetDelete(body) => later(offset_delete::handle(broker, caller, body)),
        RequestKind::DescribeGroups(body) => {
            now(describe_groups::handle(&broker, &caller, version, &body))
        }
        RequestKind::ListGroups(body) => now(list_groups::handle(&broker, &caller, &body)),
        RequestKind::DeleteGroups(body) => later(delete_groups::handle(broker, caller, body)),
        RequestKind::DeleteRecords(body) => {
            now(delete_records::handle(&broker, &caller, body).await)
        }
        RequestKind::OffsetForLeaderEpoch(body) => {
            now(offset_for_leader_epoch::handle(&broker, &caller, body))
        }
        RequestKind::DescribeLogDirs(body) => {
            now(describe_log_dirs::handle(&broker, &caller, &body))
        }
        RequestKind::AlterReplicaLogDirs(body) => {
            now(alter_replica_log_dirs::handle(&broker, &caller, &body))
        }
        RequestKind::ElectLeaders(body) => {
            now(elect_leaders::handle(&broker, &caller, version, body).await)
        }
        RequestKind::AlterPartitionReassignments(body) => {
            now(alter_partition_reassignments::handle(&broker, &caller, version, body).await)
        }
        RequestKind::ListPartitionReassignments(body) => now(list_partition_reassignments::handle(
            &broker, &caller, &body,
        )),
        RequestKind::DescribeQuorum(body) => {
            now(describe_quorum::handle(&broker, &caller, version, body).await)
        }
        RequestKind::UpdateFeatures(body) => now(update_features::handle(&caller, version, &body)),
        RequestKind::DescribeProducers(body) => {
            now(describe_producers::handle(&broker, &caller, body))
        }
        RequestKind::ListConfigResources(body) => now(list_config_resources::handle(
            &broker, &caller, version, &body,
        )),
        RequestKind::DescribeClientQuotas(body) => {
            now(describe_client_quotas::handle(&broker, &caller, &body))
        }
        RequestKind::DescribeUserScramCredentials(body) => now(
            describe_user_scram_credentials::handle(&broker, &caller, body),
        ),
        RequestKind::DescribeAcls(body) => now(acls::describe(&broker, &caller, body)),
        RequestKind::CreateAcls(body) => now(acls::create(&broker, &caller, &body).await),
        RequestKind::DeleteAcls(body) => now(acls::delete(&broker, &caller, &body).await),
        RequestKind::AlterClientQuotas(body) => {
            now(alter_client_quotas::handle(&broker, &caller, &body).await)
        }
        RequestKind::AlterUserScramCredentials(body) => {
            now(alter_user_scram_credentials::handle(&broker, &caller, &body).await)
        }
        RequestKind::CreateDelegationToken(body) => {
            now(delegation_tokens::create(&caller, version, &body))
        }
        RequestKind::RenewDelegationToken(_) => now(delegation_tokens::renew(&caller)),
        RequestKind::ExpireDelegationToken(_) => now(delegation_tokens::expire(&caller)),
        RequestKind::DescribeDelegationToken(_) => now(delegation_tokens::describe(&caller)),
        RequestKind::UnregisterBroker(body) => now(membership::unregister(&broker, &caller, &body)),
        RequestKind::AddRaftVoter(body) => now(membership::add_voter(&broker, &caller, &body)),
        RequestKind::RemoveRaftVoter(body) => {
            now(membership::remove_voter(&broker, &caller, &body))
        }
        // The connection handles ApiVersions and the login, and closes if an API is not in its table.
        _ => Reply::Close,
    }
}

/// Returns whether clients send a request to any node, and cannot continue without a current answer.
fn is_for_any_node(request: &RequestKind) -> bool {
    matches!(
        request,
        RequestKind::Metadata(_)
            | RequestKind::FindCoordinator(_)
            | RequestKind::DescribeCluster(_)
            | RequestKind::DescribeTopicPartitions(_)
    ) || matches!(request, RequestKind::InitProducerId(init) if init.transactional_id.is_none())
}
