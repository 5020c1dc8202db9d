//! Assignors: pure functions from members and topics to the partitions of each member.
//!
//! Source: Apache Kafka, `org.apache.kafka.coordinator.group.assignor`.

mod mixed;
mod range;
#[cfg(test)]
mod tests;
mod uniform;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use common::units::TopicId;
use settings::Assignor;

use super::member::Target;

/// The part of a member that assignors use.
#[derive(Clone, Debug, Default)]
pub(super) struct Spec {
    pub(super) instance: Option<String>,
    /// The existing topics that the member is subscribed to.
    pub(super) topics: BTreeSet<TopicId>,
    /// The previous target of the member.
    pub(super) before: Target,
}

/// The part of a group that assignors use.
#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    pub(super) members: BTreeMap<String, Spec>,
    /// Whether all members are subscribed to the same topics.
    pub(super) is_homogeneous: bool,
    /// The number of partitions of each topic that a member is subscribed to.
    pub(super) partitions: HashMap<TopicId, i32>,
}

impl Group {
    fn partitions(&self, topic: TopicId) -> i32 {
        self.partitions.get(&topic).copied().unwrap_or(0)
    }
}

/// Returns the partitions of each member. Members without partitions are left out.
pub(super) fn assign(assignor: Assignor, group: &Group) -> BTreeMap<String, Target> {
    match assignor {
        Assignor::Range => range::assign(group),
        Assignor::Uniform if group.is_homogeneous => uniform::assign(group),
        Assignor::Uniform => mixed::assign(group),
    }
}
