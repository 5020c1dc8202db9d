//! Remembers which node has claimed a member. A claimed member gets no record but the suspect of that node. A claim ends by itself.

use std::{collections::HashMap, time::Duration};

use common::units::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::MemberKey;

/// Within this time, a program has the suspect, so that later records cannot pass it.
const CLAIM_DURATION: Duration = Duration::from_secs(1);

/// The claim of a node for a member. The greater one wins, so that all nodes agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// The number of members that have closed without answering its suspect.
    pub(super) closes: u8,
    pub(super) node: NodeId,
}

/// The result of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClaimResult {
    /// The claim is in force for [`CLAIM_DURATION`].
    Granted,
    /// Another node has a greater claim, which stays in force.
    Refused,
}

#[derive(Clone, Copy, Debug)]
struct GrantedClaim {
    claim: Claim,
    until: Instant,
}

/// The claims that this node has granted. Their members need not have a session here.
#[derive(Debug, Default)]
pub(super) struct Claims(Mutex<HashMap<MemberKey, GrantedClaim>>);

impl Claims {
    /// Grants or renews a claim, unless another node has a greater one.
    pub(super) fn request(&self, member: &MemberKey, claim: Claim) -> ClaimResult {
        let mut all = self.0.lock();
        let now = Instant::now();
        match all.get(member) {
            Some(other)
                if other.until > now && other.claim.node != claim.node && other.claim > claim =>
            {
                return ClaimResult::Refused;
            }
            Some(_) => {}
            None => all.retain(|_, other| other.until > now),
        }
        let until = now + CLAIM_DURATION;
        all.insert(member.clone(), GrantedClaim { claim, until });
        ClaimResult::Granted
    }

    /// Returns the node that has claimed a member.
    pub(super) fn node_of(&self, member: &MemberKey) -> Option<NodeId> {
        let granted = *self.0.lock().get(member)?;
        (granted.until > Instant::now()).then_some(granted.claim.node)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClaimResult::*, *};

    #[tokio::test(start_paused = true)]
    async fn the_greatest_claim_wins_until_it_ends_or_its_node_lowers_it() {
        let claims = Claims::default();
        let member = MemberKey::new("group", "member");
        let request = |(closes, node)| {
            claims.request(
                &member,
                Claim {
                    closes,
                    node: NodeId(node),
                },
            )
        };
        assert_eq!(
            [(2, 2), (2, 1), (3, 1), (2, 2), (2, 1), (2, 2)].map(request),
            [Granted, Refused, Granted, Refused, Granted, Granted]
        );
        assert_eq!(claims.node_of(&member), Some(NodeId(2)));
        tokio::time::advance(CLAIM_DURATION).await;
        assert_eq!(claims.node_of(&member), None);
        assert_eq!(request((2, 1)), Granted);
    }
}
