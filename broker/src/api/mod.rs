//! Kafka's APIs: one match, one file per API.
//!
//! To add an API:
//! 1. Add a row to the table in `kafka-compat/src/api_table.rs`, and generate the table of its fields with `compat-tests/oracle/request_table.py`.
//! 2. Write the handler in a new file of this folder, with [`ErrorCodes`] for its response. It asks the [`Caller`] for each
//!    permission that Kafka asks for.
//! 3. Call the handler in [`dispatch_other`], and add its `mod` line.
//!
//! Metrics, ApiVersions and the checks of requests follow from the row. Tests fail until the API is in `compat-tests/COMPAT.md` and in
//! `compat-tests/tests/kafka/every_version`, and has a seed for the fuzzer (`fuzz/record_seeds.py schema`).
//!
//! Each file opens with its versions, what it does and what is not done yet. Handlers get the shared state, [`Broker`], and read the metadata
//! image and the partitions; they propose changes of the metadata. Produce appends its batches before it returns. A response
//! that has to wait, for a commit or for records, is a [`Reply::Later`]. The connection calls a handler after it has handled all earlier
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
mod broker_logger;
mod client_metrics_config;
mod config_change;
pub(crate) mod consumer_group_describe;
mod consumer_group_heartbeat;
pub(crate) mod create_partitions;
pub(crate) mod create_topics;
mod dead_letter_config;
mod delegation_tokens;
pub(crate) mod delete_groups;
pub(crate) mod delete_records;
mod delete_share_group_offsets;
pub(crate) mod delete_topics;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
pub(crate) mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
pub(crate) mod error_code;
mod fetch;
mod fetch_session;
mod fetch_verification;
mod find_coordinator;
mod group_config;
mod group_id;
mod heartbeat;
pub mod in_flight;
pub(crate) mod incremental_alter_configs;
mod init_producer_id;
pub(crate) mod internal_topics;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
pub(crate) mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod lookup;
mod membership;
mod metadata;
mod nearest_replica;
pub(crate) mod offset_commit;
mod offset_commits;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod partitions_by_topic;
pub(crate) mod produce;
mod repeated;
mod reply;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_group_state;
mod share_state;
mod sync_group;
mod topic_name;
mod topic_settings;
pub(crate) mod transactional;
mod txn_offset_commit;
mod update_features;
mod write_txn_markers;

pub(crate) use auto_create::min_insync;
pub use fetch_session::FetchSessions;
pub(crate) use fetch_verification::VerifiedBytes;
pub(crate) use topic_settings::describe_topic;

use reply::{ErrorCodes, later, now};

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures::FutureExt;
use kafka_compat::{
    limits::Limits,
    protocol::messages::{ApiKey, RequestKind},
    request::{Request, RequestBody},
    service::{LoginEvent, Reply, Service},
};
use security::{Session, users::Users};

use crate::{Broker, auth::Caller};

/// The connection's view of the broker.
#[derive(Clone, Debug)]
pub struct KafkaService(pub Arc<Broker>);

/// Calls the handler of a request.
async fn dispatch(broker: Arc<Broker>, caller: Caller, request: Request) -> Reply {
    let version = request.version;
    let body = match request.body {
        RequestBody::Codec(body) => body,
        RequestBody::Share(body) => {
            return share_fetch::handle(broker, &caller, (request.api, version), &body);
        }
        RequestBody::ShareState(body) => {
            return share_group_state::handle(&caller, (request.api, version), &body);
        }
        RequestBody::WriteTxnMarkers(body) => {
            return later(write_txn_markers::handle(broker, caller, body));
        }
    };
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
        RequestKind::Produce(body) => produce::handle(&broker, &caller, version, body).await,
        RequestKind::Fetch(body) => later(fetch::handle(broker, caller, version, body)),
        body => dispatch_other(broker, caller, version, body).boxed().await,
    }
}

/// Calls the handler of a request that has no records. Its future has a box of its own, so that the future of each Produce stays small.
#[expect(clippy::too_many_lines, reason = "an arm for each API")]
async fn dispatch_other(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    body: RequestKind,
) -> Reply {
    match body {
        RequestKind::ListOffsets(body) => {
            now(list_offsets::handle(&broker, &caller, version, &body))
        }
        RequestKind::Metadata(body) => now(metadata::handle(&broker, &caller, version, body).await),
        RequestKind::CreateTopics(body) => {
            now(create_topics::handle(&broker, &caller, version, body).await)
        }
        RequestKind::DeleteTopics(body) => {
            now(delete_topics::handle(&broker, &caller, version, body).await)
        }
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

impl Service for KafkaService {
    async fn call(&self, request: Request) -> Reply {
        let broker = Arc::clone(&self.0);
        let caller = Caller::of_request(&broker.auth, &broker.metadata.image().access, &request);
        match caller.throttle().cloned() {
            None => dispatch(broker, caller, request).await,
            Some(throttle) => {
                throttle
                    .apply(Box::pin(dispatch(broker, caller, request)))
                    .await
            }
        }
    }

    async fn interrupted(&self) {
        match &self.0.member {
            // An error is impossible: the member has the sender.
            Some(member) => drop(member.interruptions().changed().await),
            None => std::future::pending().await,
        }
    }

    fn has_share_groups(&self) -> bool {
        self.0.metadata.image().allow_share_groups().is_ok()
    }

    fn limits(&self) -> Limits {
        let config = self.0.config.get();
        Limits {
            request_bytes_max: config.socket_request_max_bytes,
            connections_max: config.max_connections,
            idle: config.connections_max_idle,
        }
    }

    fn connections_max_of(&self, ip: IpAddr) -> usize {
        let config = self.0.config.get();
        let of_ip = config.max_connections_overrides.get(ip);
        of_ip.unwrap_or(config.max_connections_per_ip)
    }

    fn throttle_connection(&self, ip: IpAddr) -> Option<Duration> {
        self.0
            .auth
            .meters
            .connection(&self.0.metadata.image().access.quotas, ip)
    }

    fn users(&self) -> Arc<Users> {
        Arc::clone(&self.0.metadata.image().access.users)
    }

    fn on_login(&self, session: &Session, event: LoginEvent<'_>) {
        self.0.auth.audit.login(session, event);
    }

    fn on_request_done(&self, api: ApiKey, took: Duration, error: Option<i16>) {
        self.0.metrics.request_done(api, took, error);
    }

    fn on_bytes(&self, received: usize, sent: usize) {
        self.0.metrics.request_bytes(received, sent);
    }

    fn on_connections(&self, open: usize) {
        self.0.metrics.connections(open);
    }
}
