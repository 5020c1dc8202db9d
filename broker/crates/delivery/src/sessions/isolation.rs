//! Gives a suspect only to a member that has no other record, on any node (ADR 29).
//!
//! A *suspect* is a record with which several members have closed without answering it. It may have made them fail, or they may only have
//! fetched it ahead. If a member that has nothing else closes, too, the record is the cause, and loses a try.
//!
//! So with each fetch of a member, the node of the suspect *claims* that member on all nodes (`claims.rs`). They give it no more records, and
//! report its [`Activity`]. [`Isolation`] follows these reports until the member can get the suspect.

use std::{collections::VecDeque, sync::atomic::Ordering::Relaxed, time::Duration};

use common::units::PartitionKey;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    MemberKey, Session, Sessions,
    claims::{Claim, ClaimResult},
};
use crate::{
    queries::Query,
    share_partition::SharePartition,
    window::{Budget, OnlyRecord},
};

/// A member that has had records may be about to close, with a fetch still open. It must wait so long for a suspect.
const IDLE_TIME: Duration = Duration::from_secs(3);
/// So many ended sessions are remembered.
const ENDED_MAX: usize = 1_000;
/// How often a waiting fetch repeats its claim, or looks whether that of another node has ended.
const CLAIM_INTERVAL: Duration = Duration::from_millis(100);

/// The state of a member on a node. In the cluster, it is the last of these that any node reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Activity {
    /// The member has had no record.
    New,
    /// The member has answered all its records, or its session has ended.
    Idle,
    /// The member has records, or another node has claimed it.
    Busy,
}

/// How far this node is with isolating a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Isolation {
    /// No suspect waits for the member.
    #[default]
    NotBegun,
    /// The member gets no more records, and still has to answer some.
    Answering { claimed_at: Instant },
    /// The member has no records. It may have answered its last one just before it closes, so the suspect waits for [`IDLE_TIME`].
    Resting {
        claimed_at: Instant,
        idle_since: Instant,
    },
}

impl Isolation {
    /// Returns the state after the nodes have reported this activity.
    fn after(self, activity: Activity, now: Instant) -> Self {
        let claimed_at = match self {
            Self::NotBegun => now,
            Self::Answering { claimed_at } | Self::Resting { claimed_at, .. } => claimed_at,
        };
        match (self, activity) {
            (Self::Resting { .. }, Activity::Idle | Activity::New) => self,
            (_, Activity::Idle) => Self::Resting {
                claimed_at,
                idle_since: now,
            },
            (_, Activity::Busy | Activity::New) => Self::Answering { claimed_at },
        }
    }

    /// Returns whether a member with this activity gets the suspect now.
    fn is_complete(self, activity: Activity, now: Instant, lock: Duration) -> bool {
        match self {
            // A member without any record so far has no reason to close.
            _ if activity == Activity::New => true,
            Self::NotBegun => false,
            // Only renewed locks last longer, and they may never end.
            Self::Answering { claimed_at } => now >= claimed_at + lock + IDLE_TIME,
            Self::Resting { idle_since, .. } => now >= idle_since + IDLE_TIME,
        }
    }
}

/// The members whose sessions have ended here. They are about to close on the other nodes. The latest are first.
#[derive(Debug, Default)]
pub(super) struct EndedMembers(Mutex<VecDeque<MemberKey>>);

impl EndedMembers {
    pub(super) fn add(&self, member: &MemberKey) {
        let mut ended = self.0.lock();
        ended.push_front(member.clone());
        ended.truncate(ENDED_MAX);
    }

    fn contains(&self, member: &MemberKey) -> bool {
        self.0.lock().contains(member)
    }
}

impl Sessions {
    /// Applies the claim of another node, and returns the activity of the member on this node.
    pub(crate) fn claim(&self, group: &str, member: &str, claim: Claim) -> Activity {
        let key = MemberKey::new(group, member);
        let result = self.claims.request(&key, claim);
        if result == ClaimResult::Refused {
            return Activity::Busy;
        }
        let session = self.open.lock().get(&key).cloned();
        match session {
            Some(session) => session.activity(),
            None if self.ended_members.contains(&key) => Activity::Idle,
            None => Activity::New,
        }
    }

    /// Returns the claim that this node would make for a new member.
    pub(crate) fn next_claim(&self, group: &str) -> Option<Claim> {
        let suspect = self
            .partitions
            .select(group, SharePartition::has_lone_records)
            .filter_map(|share| share.next_suspect())
            .max()?;
        Some(Claim {
            closes: suspect.closes,
            node: self.partitions.context.store.registry.node_id(),
        })
    }
}

impl Session {
    /// Limits a budget to the next suspect in these partitions, and to nothing while the member has other records.
    pub(super) async fn isolate(&self, keys: &[PartitionKey], budget: &mut Budget) {
        let is_first_fetch = !self.has_fetched.swap(true, Relaxed);
        if is_first_fetch {
            self.learn_claims().await;
        }

        let has_suspects =
            |share: &SharePartition| share.has_lone_records() && keys.contains(&share.key);
        let suspects = self
            .partitions
            .select(&self.key.group, has_suspects)
            .filter_map(|share| Some((share.next_suspect()?, share.key)));
        let Some((suspect, partition)) = suspects.max() else {
            *self.isolation.lock() = Isolation::NotBegun;
            return;
        };

        let store = &self.partitions.context.store;
        let claim = Claim {
            closes: suspect.closes,
            node: store.registry.node_id(),
        };
        let query = Query::Claim(
            self.key.group.to_string(),
            self.key.member.to_string(),
            claim,
        );
        let (elsewhere, have_all_answered) = store.ask_others::<Activity>(&query).await;
        let activity = elsewhere.into_iter().fold(self.activity(), Ord::max);
        let result = self.claims.request(&self.key, claim);

        let now = Instant::now();
        let lock = self.config().lock_duration();
        let mut isolation = self.isolation.lock();
        *isolation = match result {
            ClaimResult::Granted => isolation.after(activity, now),
            // The suspect of another node comes first, so the wait for this one begins again.
            ClaimResult::Refused => Isolation::NotBegun.after(activity, now),
        };
        if !isolation.is_complete(activity, now, lock) {
            budget.records = 0;
        }
        budget.suspect = Some(OnlyRecord {
            partition,
            offset: suspect.offset,
        });
        budget.is_isolated = have_all_answered;
    }

    /// Grants the claims that other nodes are about to make. A worker that does only one job must begin with the suspect, also if the node of
    /// the suspect is the slowest.
    async fn learn_claims(&self) {
        let store = &self.partitions.context.store;
        let query = Query::NextClaim(self.key.group.to_string());
        let (claims, _) = store.ask_others::<Option<Claim>>(&query).await;
        if let Some(greatest) = claims.into_iter().flatten().max() {
            self.claims.request(&self.key, greatest);
        }
    }

    fn activity(&self) -> Activity {
        if self.has_locks() {
            Activity::Busy
        } else if self.acquired_at.lock().is_some() || self.ended.is_cancelled() {
            Activity::Idle
        } else {
            Activity::New
        }
    }

    /// Returns whether the claims for the member let it acquire the records of a budget.
    pub(super) fn may_acquire(&self, budget: &Budget) -> bool {
        let claimed_by = self.claims.node_of(&self.key);
        match budget.suspect {
            Some(_) => claimed_by == Some(self.partitions.context.store.registry.node_id()),
            None => claimed_by.is_none(),
        }
    }

    pub(super) fn is_claimed(&self) -> bool {
        self.claims.node_of(&self.key).is_some()
    }

    /// Returns when a waiting fetch must be planned again, although its partitions have no news.
    pub fn next_plan(&self) -> Option<Instant> {
        self.is_claimed().then(|| Instant::now() + CLAIM_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_member_gets_a_suspect_at_once() {
        use Activity::{Busy, Idle, New};
        for seen in [
            &[New][..],
            &[Idle; 3],
            &[Idle, Busy, Idle, Idle, Idle],
            &[Busy, Busy, Busy, Busy, Busy, Busy, Idle, Idle, Idle],
            &[Busy; 7],
        ] {
            let mut now = Instant::now();
            let mut isolation = Isolation::NotBegun;
            for (index, activity) in seen.iter().enumerate() {
                isolation = isolation.after(*activity, now);
                assert_eq!(
                    isolation.is_complete(*activity, now, 2 * IDLE_TIME),
                    index + 1 == seen.len()
                );
                now += IDLE_TIME / 2;
            }
        }
    }
}
