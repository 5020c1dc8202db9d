//! Finds out whether this node reaches most of the voters.
//!
//! Raft does not say so: with pre-vote, a node that cannot win an election keeps the name of the last leader.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// A node is silent when its heartbeats have failed for so long.
const SILENT_AFTER: Duration = Duration::from_secs(2);

/// The nodes whose last heartbeat has failed, each with the time of the first failure.
#[derive(Debug, Default)]
pub(super) struct SilentNodes(Mutex<HashMap<i32, Instant>>);

impl SilentNodes {
    /// Notes whether a node has responded to a heartbeat.
    pub(super) fn note(&self, node: i32, has_responded: bool) {
        let mut failing = self.0.lock();
        if has_responded {
            failing.remove(&node);
        } else {
            failing.entry(node).or_insert_with(Instant::now);
        }
    }

    /// Returns whether more than half of these nodes are not silent.
    pub(super) fn leave_majority_of(&self, voters: &[i32]) -> bool {
        let failing = self.0.lock();
        let since = voters.iter().filter_map(|voter| failing.get(voter));
        let silent = since.filter(|since| since.elapsed() >= SILENT_AFTER);
        silent.count() * 2 < voters.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_majority_is_lost_when_most_voters_stay_silent() {
        let nodes = SilentNodes::default();
        for node in [2, 3, 4] {
            nodes.note(node, false);
        }
        assert!(nodes.leave_majority_of(&[1, 2, 3]));
        tokio::time::advance(SILENT_AFTER).await;
        nodes.note(2, false);
        assert!(!nodes.leave_majority_of(&[1, 2, 3]));
        nodes.note(2, true);
        assert!(nodes.leave_majority_of(&[1, 2, 3]), "node 4 does not vote");
    }
}
