//! A member of a consumer group. Source: Apache Kafka, `ConsumerGroupMember`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use common::units::TopicId;

/// Partitions of topics, each with the epoch at which the member got it.
pub(in crate::group) type Owned = BTreeMap<TopicId, BTreeMap<i32, i32>>;
/// Partitions of topics.
pub(in crate::group) type Target = BTreeMap<TopicId, BTreeSet<i32>>;

/// The epoch of a static member that left temporarily.
pub(in crate::group) const LEAVES_FOR_A_WHILE: i32 = -2;
/// The epoch with which a member leaves.
pub(in crate::group) const LEAVES: i32 = -1;

/// How far a member is on the way to its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum MemberState {
    /// The member owns its target.
    Stable,
    /// The member has to revoke partitions first.
    Unrevoked,
    /// The member waits for partitions that others still own.
    Unreleased,
    /// The state was written by a newer release.
    Unknown,
}

impl MemberState {
    pub(super) fn code(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::Unrevoked => 1,
            Self::Unreleased => 2,
            Self::Unknown => 127,
        }
    }

    pub(super) fn from_code(code: i8) -> Self {
        match code {
            0 => Self::Stable,
            1 => Self::Unrevoked,
            2 => Self::Unreleased,
            _ => Self::Unknown,
        }
    }
}

/// The part of a JoinGroup request that is kept of a classic member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) struct ClassicPart {
    pub(in crate::group) session_timeout_ms: i32,
    /// The protocols that the member supports, the preferred one first, each with its subscription.
    pub(in crate::group) protocols: Vec<(String, Bytes)>,
}

/// A member, its subscription, and the partitions that it owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) struct Member {
    pub(in crate::group) id: String,
    /// The member epoch, which the member sends with every heartbeat.
    pub(in crate::group) epoch: i32,
    /// The previous epoch: the member sends it again if it did not get the response with the new one.
    pub(in crate::group) previous_epoch: i32,
    pub(in crate::group) state: MemberState,
    pub(in crate::group) instance: Option<String>,
    pub(in crate::group) rack: Option<String>,
    pub(in crate::group) client_id: String,
    pub(in crate::group) client_host: String,
    pub(in crate::group) names: BTreeSet<String>,
    /// The regular expression; empty if there is none.
    pub(in crate::group) regex: String,
    pub(in crate::group) rebalance_timeout_ms: i32,
    pub(in crate::group) assignor: Option<String>,
    pub(in crate::group) assigned: Owned,
    /// The partitions that the member has to revoke.
    pub(in crate::group) revoking: Owned,
    pub(in crate::group) classic: Option<ClassicPart>,
}

impl Member {
    /// Returns a member that has not joined yet.
    pub(in crate::group) fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            instance: None,
            rack: None,
            client_id: String::new(),
            client_host: String::new(),
            names: BTreeSet::new(),
            regex: String::new(),
            rebalance_timeout_ms: -1,
            assignor: None,
            assigned: Owned::new(),
            revoking: Owned::new(),
            classic: None,
        }
    }

    /// Moves the member to an epoch.
    pub(super) fn go_to(&mut self, epoch: i32) {
        self.previous_epoch = self.epoch;
        self.epoch = epoch;
    }

    /// Returns whether the member has reached its target of an epoch.
    pub(super) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// Returns whether the member uses the classic protocol.
    pub(in crate::group) fn is_classic(&self) -> bool {
        self.classic.is_some()
    }

    /// Returns the regular expression that the member subscribes with.
    pub(super) fn regex(&self) -> Option<&str> {
        Some(self.regex.as_str()).filter(|regex| !regex.is_empty())
    }

    /// Returns the preferred protocol with its subscription.
    pub(super) fn first_protocol(&self) -> Option<&(String, Bytes)> {
        self.classic.as_ref()?.protocols.first()
    }

    /// Returns the epoch from which on the member owns a partition, or owned it until it is revoked.
    pub(super) fn has_since(&self, topic: TopicId, partition: i32) -> Option<i32> {
        let find = |owned: &Owned| owned.get(&topic)?.get(&partition).copied();
        find(&self.assigned).or_else(|| find(&self.revoking))
    }
}

/// Returns owned partitions without their epochs.
pub(super) fn without_epochs(owned: &Owned) -> Target {
    let topics = owned.iter();
    topics
        .map(|(topic, partitions)| (*topic, partitions.keys().copied().collect()))
        .collect()
}

/// Returns partitions that are owned since one epoch.
pub(super) fn with_epoch(target: &Target, epoch: i32) -> Owned {
    let topics = target.iter();
    topics
        .map(|(topic, partitions)| (*topic, partitions.iter().map(|p| (*p, epoch)).collect()))
        .collect()
}
