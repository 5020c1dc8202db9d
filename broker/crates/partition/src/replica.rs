//! A partition that another node leads.
//!
//! This node copies its log. It reads the held records and message ids from the log when it begins to lead; see [`prepare`](crate::registry::prepare).

use std::sync::{Arc, atomic::AtomicI64};

use common::units::{LeaderEpoch, NodeId, PartitionKey};
use metadata::is_internal;
use storage::log::Log;

use crate::{TopicConfig, registry::prepare::Preparation};

/// A partition that this node follows.
#[derive(Clone, Debug)]
pub struct Replica {
    /// The topic id and the partition's index.
    pub key: PartitionKey,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The copy of the leader's log.
    pub log: Arc<Log>,
    /// The leader epoch that this node follows.
    pub epoch: LeaderEpoch,
    /// A random number that stays while this node follows in this epoch, also if the log starts anew.
    pub id: u64,
    /// The wall time at which this node began to follow in this epoch.
    pub since_ms: i64,
    /// The node that leads; `None` while there is no leader.
    pub leader: Option<NodeId>,
    /// The topic's settings.
    pub config: Arc<TopicConfig>,
    /// How far this node is prepared to lead the partition.
    pub preparation: Arc<Preparation>,
    /// The wall time by which the records were appended whose message ids this replica lacks, for the next report to the controller; 0 if there is nothing to report.
    pub lacks_ids_to: Arc<AtomicI64>,
}

impl Replica {
    /// Returns whether the topic's settings make message ids count.
    pub fn keeps_message_ids(&self) -> bool {
        self.config.dedup_window_ms > 0 && !is_internal(&self.topic)
    }
}
