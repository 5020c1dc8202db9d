//! A partition that another node leads.
//!
//! This node copies its log. It reads the held records and message ids from the log when it begins to lead; see [`prepare`](super::prepare).

use std::sync::Arc;

use storage::{
    log::Log,
    units::{LeaderEpoch, PartitionKey},
};

use super::prepare::Preparation;
use crate::settings::TopicConfig;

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
    /// The node that leads; `None` while there is no leader.
    pub leader: Option<i32>,
    /// The topic's settings.
    pub config: Arc<TopicConfig>,
    /// How far this node is prepared to lead the partition.
    pub preparation: Arc<Preparation>,
}
