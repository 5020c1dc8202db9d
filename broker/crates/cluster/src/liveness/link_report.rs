//! Reports how well this node works with the others, for `health` and `can-stop`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use common::units::NodeId;
use metadata::{Image, QuorumReplica};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::impairment::Impairment;
use crate::member::{ClusterMember, RETRY_AFTER};

/// `chronosctl` gives up a call after ten seconds, whatever the session timeout is.
const HEALTH_TIMEOUT_MAX: Duration = Duration::from_secs(6);

/// The links of a node to the others, and its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkReport {
    /// The nodes that do not answer its heartbeats.
    pub unanswered: BTreeSet<NodeId>,
    /// The other nodes whose heartbeats arrive.
    pub heard: BTreeSet<NodeId>,
    /// The round trips that are too long for its election timeout, by node.
    pub slow_links: BTreeMap<NodeId, Duration>,
    /// The time of a vote, which is a round trip and a save, if that is too long for its election timeout.
    pub slow_vote: Option<Duration>,
    /// The time for which its disk has not finished a write, if that is longer than a request may take.
    pub hanging_write: Option<Duration>,
    /// The other nodes that would delay clients, and why.
    pub impaired: BTreeMap<NodeId, Impairment>,
    /// Whether its disk is too full for records of clients.
    pub lacks_space: bool,
}

impl ClusterMember {
    /// Returns how long a health check waits for another node.
    pub(crate) fn health_timeout(&self) -> Duration {
        self.config.timeouts.session.min(HEALTH_TIMEOUT_MAX)
    }

    /// Returns the state of the links to the other nodes.
    pub fn link_report(&self) -> LinkReport {
        let Ok(state) = self.state() else {
            return LinkReport::default();
        };
        let timeouts = self.config.timeouts;
        // Half of the timeout, so that a node which has just stopped is not taken for one that runs and does not answer.
        let unheard = state.controller.unheard(timeouts.session / 2);
        let image = state.metadata.image();
        let others = image.brokers.keys().filter(|id| **id != self.node_id);
        let votes = state.metadata.voting_nodes();
        let must_vote = votes.len() > 1 && votes.contains(&self.node_id);
        let liveness = self.liveness.lock();
        let round_trip = liveness.round_trips().map(|(_, time)| time).max();
        let time_to_vote = state.metadata.time_to_vote() + round_trip.unwrap_or_default();
        let slow = liveness.round_trips();
        let slow = slow.filter(|(_, time)| *time > timeouts.round_trip_max());
        LinkReport {
            unanswered: liveness.unanswered(Instant::now()),
            heard: others.filter(|id| !unheard.contains(id)).copied().collect(),
            slow_links: slow.collect(),
            slow_vote: (must_vote && time_to_vote > timeouts.election).then_some(time_to_vote),
            hanging_write: self.hanging_write(),
            impaired: liveness.impaired_nodes(),
            lacks_space: self.lacks_space(),
        }
    }

    /// Returns the voters that are alive, but do not confirm the controller's entries or heartbeats. They do not count for a majority.
    /// Waits for them up to the timeout of a health check. Returns none if the controller does not respond.
    pub async fn lagging_voters(&self, image: &Image) -> BTreeSet<NodeId> {
        let session = self.config.timeouts.session;
        let mut lagging = BTreeSet::new();
        let poll = async {
            let mut log_end = None;
            while let Some((quorum, replicas)) = self.quorum().await {
                let log_end = *log_end.get_or_insert(quorum.log_end);
                let lags = |replica: &&QuorumReplica| lags(image, replica, log_end, session);
                lagging = replicas.iter().filter(lags).map(|r| r.node).collect();
                if lagging.is_empty() {
                    return;
                }
                sleep(RETRY_AFTER).await;
            }
            lagging.clear();
        };
        let _ = timeout(self.health_timeout(), poll).await;
        lagging
    }
}

fn lags(image: &Image, replica: &QuorumReplica, log_end: i64, session: Duration) -> bool {
    let is_recent = |ms: i64| Duration::from_millis(ms.unsigned_abs()) < session;
    let is_current = replica.log_end >= log_end && replica.responded_ms_ago.is_some_and(is_recent);
    replica.is_voter && !is_current && image.is_live(replica.node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_live_voter_lags_without_the_last_entries_or_without_answers() {
        let image = Image::of_three_nodes(&[NodeId(3)]);
        let lags = |node, log_end, responded_ms_ago| {
            let replica = QuorumReplica {
                node,
                is_voter: true,
                log_end,
                responded_ms_ago,
            };
            lags(&image, &replica, 50, Duration::from_secs(2))
        };
        assert!(!lags(NodeId(2), 50, Some(100)));
        assert!(lags(NodeId(2), 49, Some(100)));
        assert!(lags(NodeId(2), 50, Some(2_000)));
        assert!(lags(NodeId(2), 50, None));
        assert!(!lags(NodeId(3), 0, None), "it is reported as lost");
    }
}
