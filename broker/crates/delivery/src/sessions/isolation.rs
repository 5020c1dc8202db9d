//! Gives a suspect only to a member that has no other record, on any node (ADR 29).
//!
//! The node of the suspect *claims* the member on all nodes, which then give it nothing else. It repeats that until the member has answered all
//! its records. A claim ends by itself.

use std::{collections::HashMap, sync::atomic::Ordering::Relaxed, time::Duration};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::units::PartitionKey;
use tokio::time::Instant;

use super::{MemberKey, Session, Sessions};
use crate::{queries::Query, window::Budget};

/// Within this time, a program has the suspect, so that later records cannot pass it.
const CLAIM_DURATION: Duration = Duration::from_secs(1);
/// A member whose records have just ended may be closing, with a fetch still open.
const IDLE_TIME: Duration = Duration::from_secs(1);
/// How often a waiting fetch repeats its claim, or looks whether that of another node has ended.
const CLAIM_INTERVAL: Duration = Duration::from_millis(100);

/// The claim of a node for a member. The greater one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// The closes of its suspect.
    closes: u8,
    node: i32,
}

/// The claim for each member, with its end. The member may have no session here yet.
#[derive(Debug, Default)]
pub(super) struct Claims(Mutex<HashMap<MemberKey, (Claim, Instant)>>);

impl Claims {
    /// Sets or renews a claim. Returns false if another node has a greater one.
    fn set(&self, member: &MemberKey, claim: Claim) -> bool {
        let (mut all, now) = (self.0.lock(), Instant::now());
        all.retain(|_, (_, end)| *end > now);
        let wins = all
            .get(member)
            .is_none_or(|(other, _)| other.node == claim.node || *other < claim);
        if wins {
            all.insert(member.clone(), (claim, now + CLAIM_DURATION));
        }
        wins
    }

    /// Returns the node that has claimed a member.
    fn node_of(&self, member: &MemberKey) -> Option<i32> {
        let (claim, end) = *self.0.lock().get(member)?;
        (end > Instant::now()).then_some(claim.node)
    }
}

/// The wait of a suspect until a member has answered its other records.
#[derive(Debug, Default)]
pub(super) struct Drain {
    pub(super) since: Option<Instant>,
    /// When the member was last seen with a record.
    busy_at: Option<Instant>,
}

impl Drain {
    /// Notes the result of a claim. Returns whether the member gets the suspect now.
    fn is_over(&mut self, wins: bool, is_busy: bool, lock: Duration) -> bool {
        let now = Instant::now();
        self.since = wins.then(|| self.since.unwrap_or(now));
        self.busy_at = is_busy.then_some(now).or(self.busy_at);
        // Only renewed locks last longer, and they may never end.
        self.since.is_some_and(|since| {
            self.busy_at.is_none_or(|at| now - at >= IDLE_TIME) || now - since > lock + IDLE_TIME
        })
    }
}

impl Sessions {
    /// Applies the claim of another node. Returns whether it wins, and the member has no record here.
    pub(crate) fn claim(&self, group: &str, member: &str, claim: Claim) -> bool {
        let key = (group.into(), member.into());
        let wins = self.claims.set(&key, claim);
        let session = self.open.lock().get(&key).cloned();
        wins && session.is_none_or(|session| !session.has_locks())
    }

    /// Returns the claim that this node would make for a new member.
    pub(crate) fn next_claim(&self, group: &str) -> Option<Claim> {
        let (closes, _) = self
            .partitions
            .of_group(group)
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
        let suspects = keys
            .iter()
            .filter_map(|key| Some((self.partitions.get(group, *key)?.next_suspect()?, *key)));
        let Some(((closes, offset), key)) = suspects.max() else {
            self.drain.lock().since = None;
            return;
        };
        let claim = Claim {
            closes,
            node: store.registry.node_id(),
        };
        let (are_idle, is_complete) = store
            .ask_others::<bool>(&Query::Claim(group.to_string(), member.to_string(), claim))
            .await;
        let is_busy = are_idle.contains(&false) || self.has_locks();
        let wins = self.claims.set(&self.key, claim);
        if !self
            .drain
            .lock()
            .is_over(wins, is_busy, self.config().lock_duration())
        {
            budget.records = 0;
        }
        (budget.suspect, budget.is_isolated) = (Some((key, offset)), is_complete);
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

    #[tokio::test(start_paused = true)]
    async fn a_suspect_waits_until_its_member_stays_idle_or_renews_locks() {
        let (idle, busy, lost) = ((true, false), (true, true), (false, true));
        for claims in [
            &[idle][..],
            &[busy, idle, idle],
            &[busy; 6],
            &[busy, busy, lost, busy, busy, busy, busy, busy, busy],
        ] {
            let mut drain = Drain::default();
            for (index, (wins, is_busy)) in claims.iter().enumerate() {
                assert_eq!(
                    drain.is_over(*wins, *is_busy, IDLE_TIME),
                    index + 1 == claims.len()
                );
                tokio::time::advance(IDLE_TIME / 2).await;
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
