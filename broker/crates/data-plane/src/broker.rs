//! The state that all handlers of Kafka and gRPC requests share.

use std::{sync::Arc, time::Duration};

use backup::Backups;
use cluster::ClusterMember;
use common::units::{NodeId, TimestampMs};
use coordinators::{group::Groups, transaction::Transactions};
use delivery::{Sessions, SharePartitions, StateStore};
use jobs::{bridge::BridgeJobs, replay::job::ReplayJobs};
use metadata::{Command, Image, Metadata, MetadataError, Outcome, ProducerIds};
use partition::{Registry, firing::fire_loop::FireHandle, message_ids::MessageIdIndex};
use scheduler::Clock;
use settings::LiveConfig;
use telemetry::{Loggers, Metrics};
use tokio::time::timeout;

use crate::{
    api::{FetchSessions, in_flight::InFlight, partition_limit::PartitionLimit},
    auth::{Auth, Caller},
    for_tests::ForTests,
    key_placements::{Findings, Notes},
};

/// How long a request waits for the latest metadata. A controller on a slow link needs a few round trips.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Gets the latest metadata from the controller, if the node is a `member` of a cluster, and a controller responds.
pub async fn catch_up(member: Option<&ClusterMember>) {
    if let Some(member) = member {
        // The box keeps the futures of all requests small.
        let _ = Box::pin(timeout(CATCH_UP_TIMEOUT, member.catch_up())).await;
    }
}

/// The shared state of all request handlers. Each field locks what it has to by itself.
#[derive(Debug)]
pub struct Broker {
    /// The id of this node.
    pub node_id: NodeId,
    /// The logins, ACLs and quotas of this node.
    pub auth: Arc<Auth>,
    /// The path of the data folder, as DescribeLogDirs returns it.
    pub log_dir: String,
    /// The settings of this node.
    pub config: LiveConfig,
    /// The log levels, which clients can change.
    pub loggers: Loggers,
    /// The cluster metadata.
    pub metadata: Metadata,
    /// The node as a member of a cluster; `None` if it runs alone.
    pub member: Option<Arc<ClusterMember>>,
    /// The fetch sessions (KIP-227).
    pub fetch_sessions: FetchSessions,
    /// The bytes of fetches that may be verified.
    pub verified_bytes: crate::api::VerifiedBytes,
    /// Counts the partitions, with those of topics that this node creates or grows.
    pub partition_limit: PartitionLimit,
    /// The replay jobs that this node creates, each with its user.
    pub new_replay_jobs: InFlight<String>,
    /// The partitions that are open on this node.
    pub registry: Arc<Registry>,
    /// Tells the fire loops which partitions have new held records.
    pub fire: FireHandle,
    /// The records that are about to be due in each topic with a limit of deliveries. Other nodes ask for them.
    pub demand: parking_lot::Mutex<std::collections::HashMap<common::units::TopicId, u64>>,
    /// The misplaced records that this node has accepted.
    pub key_findings: Findings,
    /// The notes about schedule keys that this node proposes.
    pub key_notes: Notes,
    /// The consumer groups.
    pub groups: Groups,
    /// The share partitions that this node leads.
    pub shares: Arc<SharePartitions>,
    /// The members of share groups that fetch from this node.
    pub share_sessions: Arc<Sessions>,
    /// The transactions.
    pub transactions: Transactions,
    /// Allocates producer ids.
    pub producer_ids: Arc<ProducerIds>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The parts of a node that runs with `--for-tests`.
    pub for_tests: Option<Arc<ForTests>>,
    /// The forward jobs.
    pub bridge_jobs: BridgeJobs,
    /// The backups.
    pub backups: Arc<Backups>,
    /// The replay jobs.
    pub replay_jobs: ReplayJobs,
    /// The index of message ids.
    pub dedup: Arc<MessageIdIndex>,
    /// The metrics of this node.
    pub metrics: Arc<Metrics>,
    /// The schemas with which records are shown and searched.
    pub schemas: Arc<content::Registry>,
}

impl Broker {
    /// Returns the stored progress of share groups.
    pub fn share_state(&self) -> &StateStore {
        &self.shares.context.store
    }

    /// Returns the id of the node that decides about the cluster, as clients see it.
    pub fn controller(&self, image: &Image) -> NodeId {
        if !image.has_members() {
            return image.controller;
        }
        // Every node takes requests for the controller, so any live one is right while there is no leader.
        let leader = self.metadata.quorum().leader;
        if leader == NodeId::NONE {
            self.node_id
        } else {
            leader
        }
    }

    /// Returns the client of a gRPC method or an HTTP path.
    pub fn caller(&self, session: security::Session, api: &str) -> Caller {
        Caller::of_session(&self.auth, &self.metadata.image().access, session, api)
    }

    /// Returns the time by which held records are due.
    pub fn now(&self) -> TimestampMs {
        self.clock.earliest()
    }

    /// Gets the latest metadata from the controller. If none responds, this node continues with the image that it has.
    pub async fn catch_up(&self) {
        catch_up(self.member.as_deref()).await;
    }

    /// Gets the latest metadata, unless the image has all that an admin request names. Another node may have created a topic a moment ago.
    pub async fn catch_up_unless(&self, is_known: impl FnOnce(&Image) -> bool) {
        if !is_known(&self.metadata.image()) {
            self.catch_up().await;
        }
    }

    /// Changes the metadata. Returns once the open partitions of this node match it.
    pub async fn change_metadata(&self, command: Command) -> Result<Outcome, MetadataError> {
        let outcome = self.metadata.propose(command).await?;
        let version = self.metadata.image().version;
        self.registry.reconciled_to(version).await;
        Ok(outcome)
    }
}
