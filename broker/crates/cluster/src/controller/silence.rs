//! Fences nodes that are silent in either direction, unless it is the controller that is cut off.

use std::{collections::BTreeSet, time::Duration};

use common::units::NodeId;
use metadata::Image;
use tokio::time::Instant;

use super::Controller;

/// The decision of the controller about silent nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It fences these nodes.
    Fence(BTreeSet<NodeId>),
    /// It fences nobody, because most voters have been quiet for a while.
    Wait,
    /// It lets another node be the controller.
    Resign,
}

/// Decides from the nodes that are silent for the whole timeout, and those that are for half of it. The last heartbeats of two nodes do not arrive at
/// the same time, so that one of them seems lost before the controller sees that both are.
fn decide(
    voters: &BTreeSet<NodeId>,
    silent: BTreeSet<NodeId>,
    quiet: &BTreeSet<NodeId>,
) -> Verdict {
    let leaves_majority = |gone| voters.difference(gone).count() * 2 > voters.len();
    if !leaves_majority(&silent) {
        Verdict::Resign
    } else if leaves_majority(quiet) {
        Verdict::Fence(silent)
    } else {
        Verdict::Wait
    }
}

impl Controller {
    pub(super) fn verdict(&self, image: &Image) -> Verdict {
        let timeout = self.timeouts.session;
        let (silent, quiet) = (self.silent(image, timeout), self.silent(image, timeout / 2));
        decide(&self.metadata.voting_nodes(), silent, &quiet)
    }

    /// Returns the other nodes whose link to this one has not worked for `time`, in one of the directions.
    pub(super) fn silent(&self, image: &Image, time: Duration) -> BTreeSet<NodeId> {
        let mut silent = self.liveness.lock().disconnected(time, Instant::now());
        let unheard = self.unheard(time);
        // A node that starts is fenced, and sends its first heartbeat when its partitions are open.
        let live = image.live_brokers().map(|(id, _)| id);
        silent.extend(live.filter(|id| unheard.contains(id)));
        if self.metadata.is_leader() {
            silent.remove(&self.metadata.quorum().leader);
        }
        silent
    }

    /// Returns the nodes of which no heartbeat has arrived for `time`.
    pub(crate) fn unheard(&self, time: Duration) -> Vec<NodeId> {
        let time = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        self.fencing.lock().silent(self.now_ms(), time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_that_hears_nobody_fences_nobody() {
        let decide = |silent: &[NodeId], quiet: &[NodeId]| {
            let set = |nodes: &[NodeId]| nodes.iter().copied().collect();
            decide(
                &[NodeId(1), NodeId(2), NodeId(3)].into(),
                set(silent),
                &set(quiet),
            )
        };
        assert_eq!(
            decide(&[NodeId(2)], &[NodeId(2)]),
            Verdict::Fence([NodeId(2)].into())
        );
        assert_eq!(decide(&[NodeId(2)], &[NodeId(2), NodeId(3)]), Verdict::Wait);
        assert_eq!(
            decide(&[NodeId(2), NodeId(3)], &[NodeId(2), NodeId(3)]),
            Verdict::Resign
        );
        let with_learners = decide(
            &[NodeId(2), NodeId(4), NodeId(5)],
            &[NodeId(2), NodeId(4), NodeId(5)],
        );
        assert_eq!(
            with_learners,
            Verdict::Fence([NodeId(2), NodeId(4), NodeId(5)].into())
        );
    }
}
