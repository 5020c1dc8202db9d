//! Gives a suspect only to a member that has no other record, on any node (ADR 29).
//!
//! The node of the suspect *claims* the member on all nodes, which then give it nothing else. It repeats that until the member has answered all
//! its records. A claim ends by itself.

use std::{
    collections::{HashMap, VecDeque},
    sync::atomic::Ordering::Relaxed,
    time::Duration,
};

use common::units::PartitionKey;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{MemberKey, Session, Sessions};
use crate::{queries::Query, share_partition::SharePartition, window::Budget};

/// Within this time, a program has the suspect, so that later records cannot pass it.
const CLAIM_DURATION: Duration = Duration::from_secs(1);
/// A member that has had records may be about to close, with a fetch still open. It must wait so long for a suspect.
const IDLE_TIME: Duration = Duration::from_secs(3);
/// So many closed sessions are remembered. Their members are about to close on the other nodes.
const CLOSED_MAX: usize = 1_000;
/// How often a waiting fetch repeats its claim, or looks whether that of another node has ended.
const CLAIM_INTERVAL: Duration = Duration::from_millis(100);

/// The claim of a node for a member. The greater one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// The closes of its suspect.
    closes: u8,
    node: i32,
}

/// Knows members that may have no session here.
#[derive(Debug, Default)]
pub(super) struct Claims {
    /// The claim for each member, with its end.
    current: Mutex<HashMap<MemberKey, (Claim, Instant)>>,
    /// The members whose sessions have ended. The latest are first.
    closed: Mutex<VecDeque<MemberKey>>,
}

impl Claims {
    pub(super) fn on_end(&self, member: &MemberKey) {
        let mut closed = self.closed.lock();
        closed.push_front(member.clone());
        closed.truncate(CLOSED_MAX);
    }

    /// Sets or renews a claim. Returns false if another node has a greater one.
    fn set(&self, member: &MemberKey, claim: Claim) -> bool {
        let (mut all, now) = (self.current.lock(), Instant::now());
        if !all.contains_key(member) {
            all.retain(|_, (_, end)| *end > now);
        }
        let wins = all
            .get(member)
            .is_none_or(|(other, end)| *end <= now || other.node == claim.node || *other < claim);
        if wins {
            all.insert(member.clone(), (claim, now + CLAIM_DURATION));
        }
        wins
    }

    /// Returns the node that has claimed a member.
    fn node_of(&self, member: &MemberKey) -> Option<i32> {
        let (claim, end) = *self.current.lock().get(member)?;
        (end > Instant::now()).then_some(claim.node)
    }
}

/// The state of a member on a node. In the cluster, it is the highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Activity {
    /// It has had no record.
    New,
    Idle,
    /// It has records, or another node has claimed it.
    Busy,
}

/// The wait of a suspect until a member has answered its other records.
#[derive(Debug)]
pub(super) struct Drain {
    since: Instant,
    /// The first claim that found the member without records. It can have answered just before.
    idle_since: Option<Instant>,
}

impl Drain {
    fn new(now: Instant) -> Self {
        Self {
            since: now,
            idle_since: None,
        }
    }

    /// Notes the result of a claim. Returns whether the member gets the suspect now.
    fn is_over(&mut self, activity: Activity, now: Instant, lock: Duration) -> bool {
        match activity {
            Activity::New => true,
            Activity::Idle => now >= *self.idle_since.get_or_insert(now) + IDLE_TIME,
            Activity::Busy => {
                self.idle_since = None;
                // Only renewed locks last longer, and they may never end.
                now >= self.since + lock + IDLE_TIME
            }
        }
    }
}

impl Sessions {
    /// Applies the claim of another node.
    pub(crate) fn claim(&self, group: &str, member: &str, claim: Claim) -> Activity {
        let key = (group.into(), member.into());
        let wins = self.claims.set(&key, claim);
        let session = self.open.lock().get(&key).cloned();
        match session {
            _ if !wins => Activity::Busy,
            Some(session) => session.activity(),
            None if self.claims.closed.lock().contains(&key) => Activity::Idle,
            None => Activity::New,
        }
    }

    /// Returns the claim that this node would make for a new member.
    pub(crate) fn next_claim(&self, group: &str) -> Option<Claim> {
        let (closes, _) = self
            .partitions
            .select(group, SharePartition::has_lone_records)
            .filter_map(|share| share.next_suspect())
            .max()?;
        Some(Claim {
            closes,
            node: self.partitions.context.store.registry.node_id(),
        })
    }
}

impl Session {
    /// Limits a budget to the next suspect in these partitions, and to nothing while the member has other records.
    pub(super) async fn isolate(&self, keys: &[PartitionKey], budget: &mut Budget) {
        let (store, (group, member)) = (&self.partitions.context.store, &self.key);
        // A worker that does only one job must begin with the suspect, also if that node is the slowest.
        if !self.has_asked.swap(true, Relaxed) {
            let (claims, _) = store
                .ask_others::<Option<Claim>>(&Query::NextClaim(group.to_string()))
                .await;
            if let Some(claim) = claims.into_iter().flatten().max() {
                self.claims.set(&self.key, claim);
            }
        }
        let suspects = self
            .partitions
            .select(group, |share| {
                share.has_lone_records() && keys.contains(&share.key)
            })
            .filter_map(|share| Some((share.next_suspect()?, share.key)));
        let Some(((closes, offset), key)) = suspects.max() else {
            *self.drain.lock() = None;
            return;
        };
        let claim = Claim {
            closes,
            node: store.registry.node_id(),
        };
        let (elsewhere, is_complete) = store
            .ask_others::<Activity>(&Query::Claim(group.to_string(), member.to_string(), claim))
            .await;
        let activity = elsewhere.into_iter().fold(self.activity(), Ord::max);
        let (wins, now, lock) = (
            self.claims.set(&self.key, claim),
            Instant::now(),
            self.config().lock_duration(),
        );
        let mut drain = self.drain.lock();
        drain.take_if(|_| !wins);
        if !drain
            .get_or_insert(Drain::new(now))
            .is_over(activity, now, lock)
        {
            budget.records = 0;
        }
        (budget.suspect, budget.is_isolated) = (Some((key, offset)), is_complete);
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

    /// Returns whether the claim for the member fits a budget: none for other records, and that of this node for a suspect.
    pub(super) fn may_acquire(&self, budget: &Budget) -> bool {
        self.claims.node_of(&self.key)
            == budget
                .suspect
                .map(|_| self.partitions.context.store.registry.node_id())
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
            let mut drain = Drain::new(now);
            for (index, activity) in seen.iter().enumerate() {
                assert_eq!(
                    drain.is_over(*activity, now, 2 * IDLE_TIME),
                    index + 1 == seen.len()
                );
                now += IDLE_TIME / 2;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_greatest_claim_wins_until_it_ends_or_its_node_lowers_it() {
        let (claims, member) = (Claims::default(), ("group".into(), "member".into()));
        let set = |(closes, node)| claims.set(&member, Claim { closes, node });
        assert_eq!(
            [(2, 2), (2, 1), (3, 1), (2, 2), (2, 1), (2, 2)].map(set),
            [true, false, true, false, true, true]
        );
        assert_eq!(claims.node_of(&member), Some(2));
        tokio::time::advance(CLAIM_DURATION).await;
        assert_eq!(claims.node_of(&member), None);
        assert!(set((2, 1)));
    }
}
