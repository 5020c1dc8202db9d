//! The names of settings that several parts of the node use.

use std::collections::BTreeMap;

/// Values of settings by name. An empty value means that the setting is not set, or is an empty list.
pub type SettingValues = BTreeMap<String, String>;

/// The setting that decides how many replicas must have a record.
pub const MIN_INSYNC: &str = "min.insync.replicas";
/// The setting that allows leaders which may lack committed records.
pub const UNCLEAN_ELECTIONS: &str = "unclean.leader.election.enable";
/// The setting for the number of replicas of a new topic.
pub const DEFAULT_REPLICAS: &str = "default.replication.factor";
/// The setting with the nodes for which the migration of an old cluster does not wait.
pub const UPGRADE_WITHOUT: &str = "cluster.upgrade.without.nodes";
/// The settings that the controller uses. A value for one node has no meaning for them.
pub const OF_CONTROLLER: [&str; 2] = [MIN_INSYNC, UNCLEAN_ELECTIONS];

pub(super) const NUM_PARTITIONS: &str = "num.partitions";
pub(super) const RETENTION_MS: &str = "log.retention.ms";
pub(super) const ROLL_MS: &str = "log.roll.ms";

/// The setting of the node that limits all copies.
pub const COPY_RATE: &str = "cluster.copy.max.bytes.per.second";
/// The setting of the node that limits what it sends to the replicas that topics list.
pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
/// The setting of the node that limits what it receives for the replicas that topics list.
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
/// The setting that pauses all deliveries of held records.
pub const DELIVERIES_PAUSED: &str = "schedule.deliveries.paused";
/// The setting that keeps restored data as it is.
pub const RESTORE_PENDING: &str = "restore.pending";
/// The setting that lets `KAFKA_*` variables apply.
pub(super) const VARIABLES_ENABLE: &str = "kafka.variables.enable";
/// The setting that allows listeners without logins beyond loopback.
pub(crate) const LISTEN_ANYWHERE: &str = "insecure.listen.anywhere";
