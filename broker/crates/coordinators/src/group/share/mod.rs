//! The members of a share group (KIP-932). The crate `delivery` has the records that they work on.
//!
//! Several members can have a partition, so an assignment holds at once, and each heartbeat computes that of its member (ADR 18). Only
//! [`ShareGroup::replay`] changes a group.

mod assign;
mod record;
mod shard;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use common::units::TopicId;

pub(super) use self::record::read;
pub use self::{
    assign::STREAM_MEMBER_PREFIX,
    shard::{GROUP_ID_MAX, SUBSCRIPTION_BYTES_MAX, ShareHeartbeat, is_share_member_id},
};
use super::Listed;
use crate::KeyValue;

/// The partitions of a member, by topic.
type Assignment = BTreeMap<TopicId, BTreeSet<i32>>;

/// A share group.
#[derive(Debug)]
pub(super) struct ShareGroup {
    epoch: i32,
    members: BTreeMap<String, Member>,
}

#[derive(Debug, Default)]
struct Member {
    subscription: Subscription,
    current: Current,
}

/// A member's client and topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Subscription {
    rack: Option<String>,
    client_id: String,
    client_host: String,
    topics: BTreeSet<String>,
}

/// The assignment that a member was sent last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Current {
    epoch: i32,
    /// The epoch that the member still has if it missed the response.
    previous_epoch: i32,
    assigned: Assignment,
}

/// The content of a record. Without a value, the record removes the group or the member.
#[derive(Debug)]
pub(super) enum Change {
    Epoch(Option<i32>),
    Subscription(String, Option<Subscription>),
    Current(String, Option<Current>),
}

impl Default for ShareGroup {
    fn default() -> Self {
        Self {
            epoch: 1,
            members: BTreeMap::new(),
        }
    }
}

impl ShareGroup {
    /// Returns the group as ListGroups shows it.
    pub(super) fn listed(&self, id: &str) -> Listed {
        Listed {
            group: id.to_owned(),
            protocol_type: "share".to_owned(),
            state: self.state(),
            kind: "share",
        }
    }

    /// Returns Kafka's name of the group's state.
    pub(super) fn state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else {
            "Stable"
        }
    }

    /// Returns the number of members.
    pub(super) fn size(&self) -> usize {
        self.members.len()
    }

    /// Returns the records that remove a member.
    fn without(&self, id: &str, member: &str) -> Vec<KeyValue> {
        vec![
            record::current(id, member, None),
            record::subscription(id, member, None),
            record::epoch(id, Some(self.epoch + 1)),
        ]
    }

    /// Applies a record. After compaction, the records of a group can have any order.
    fn replay(&mut self, change: Change) {
        match change {
            Change::Epoch(epoch) => self.epoch = epoch.unwrap_or_default(),
            Change::Subscription(id, Some(new)) => {
                self.members.entry(id).or_default().subscription = new;
            }
            Change::Current(id, Some(new)) => self.members.entry(id).or_default().current = new,
            Change::Subscription(id, None) | Change::Current(id, None) => {
                drop(self.members.remove(&id));
            }
        }
    }
}
