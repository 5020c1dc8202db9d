//! Decides from the answers to this node's heartbeats which nodes it is connected to, and whether it may serve clients.
//!
//! Raft does not say so. With pre-vote, a node that cannot win an election keeps the name of the last leader, and a node that the controller does not
//! reach never gets the entry that fences it.

pub(crate) mod heartbeats;
pub(crate) mod impairment;
pub(crate) mod link_report;
pub(crate) mod lost_nodes;
mod serving;
pub(crate) mod stall;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use common::units::NodeId;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::Instant;

/// A link is slow if each of so many round trips in a row was slow.
const ROUND_TRIPS_COMPARED: usize = 4;

/// The answer to a heartbeat. A node that has not joined answers with the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the facts are independent of each other"
)]
pub(super) struct HeartbeatAnswer {
    /// The version of the answering node's metadata.
    pub(super) version: u64,
    /// Why this metadata does not let the sender serve clients.
    pub(super) excluded: Option<Excluded>,
    /// Whether the sender does not answer the heartbeats of the answering node.
    pub(super) cannot_call: bool,
    /// The state of the answering node, if it is the controller.
    pub(super) controller: Option<ControllerState>,
    /// The time of its last sync.
    pub(super) sync_time: Option<Duration>,
    /// Why it would delay clients now. Its own report may be too large to arrive.
    pub(super) impairment: Option<impairment::Impairment>,
    /// Whether its disk would delay commits, or has done so a moment ago.
    pub(super) has_slow_disk: bool,
    /// Whether its disk is full, or keeps failing.
    pub(super) has_bad_disk: bool,
    /// Whether its large calls to the sender get lost.
    pub(super) loses_large_packets: bool,
    /// Whether the large calls of all other nodes to it get lost; `None` until it has joined.
    pub(super) gets_no_large_packets: Option<bool>,
    /// The time of its clock.
    pub(super) wall_ms: Option<i64>,
}

/// Whether a controller can change the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ControllerState {
    /// Most voters have just answered it, so that no other node is the controller.
    Confirmed,
    /// Their answers are late.
    Waiting,
    /// They have not answered for the whole session timeout.
    Stalled,
}

/// Why the metadata does not let a node serve clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum Excluded {
    /// The controller has fenced the node.
    #[error("the controller counts this node as lost, and other nodes lead its partitions")]
    Fenced,
    /// The node was removed, or another process has its id.
    #[error("the node was removed from the cluster; start it with an empty data folder")]
    Removed,
}

/// Why a node does not serve clients.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NotServing {
    /// Another node has newer metadata, which excludes this one.
    #[error(transparent)]
    Excluded(Excluded),
    /// Most voters do not answer this node.
    #[error("{}", metadata::NO_MAJORITY)]
    NoAnswers,
    /// Voters answer, but their own calls do not arrive.
    #[error(
        "other nodes cannot call this one, or it was paused; if this lasts, open the port of cluster.listen in the firewall, and check cluster.advertised"
    )]
    NotCallable,
    /// The node can neither commit records nor store the metadata that names other leaders.
    #[error("the disk of this node does not finish its writes; check the disk")]
    HangingDisk,
    /// Other nodes have had newer metadata for the whole session timeout.
    #[error(
        "the controller's changes of the metadata do not arrive; check the link to the controller"
    )]
    StaleMetadata,
}

/// The link to another node.
#[derive(Debug)]
struct Link {
    /// When the last heartbeat was sent that the node has answered. Before the first answer, when the node was first called.
    answered_at: Instant,
    /// Whether the last heartbeat has failed.
    has_failed: bool,
    /// When a heartbeat has last failed.
    failed_at: Option<Instant>,
    /// When the last heartbeat of the node has arrived.
    heard_at: Instant,
    /// Whether the last large call has failed.
    loses_large_packets: bool,
    answer: HeartbeatAnswer,
    round_trips: VecDeque<Duration>,
}

/// The links to all other nodes.
#[derive(Debug)]
pub(super) struct Liveness {
    /// `cluster.session.timeout.ms`
    timeout: Duration,
    links: BTreeMap<NodeId, Link>,
    /// The newest version of the metadata that is known to exclude this node.
    excluded: Option<(u64, Excluded)>,
}

impl Liveness {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            links: BTreeMap::new(),
            excluded: None,
        }
    }

    /// Sets which other nodes there are. A new one has the whole timeout for its first answer.
    pub(super) fn watch(&mut self, nodes: &BTreeSet<NodeId>, now: Instant) {
        self.links.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.links.entry(*node).or_insert_with(|| Link {
                answered_at: now,
                has_failed: false,
                failed_at: None,
                heard_at: now,
                loses_large_packets: false,
                answer: HeartbeatAnswer::default(),
                round_trips: VecDeque::new(),
            });
        }
    }

    /// Notes the result of a heartbeat. It counts from `sent_at`, because the answer may have waited while this process was paused.
    pub(super) fn on_answer(
        &mut self,
        node: NodeId,
        answer: Option<HeartbeatAnswer>,
        sent_at: Instant,
        now: Instant,
    ) {
        let Some(link) = self.links.get_mut(&node) else {
            return;
        };
        link.has_failed = answer.is_none();
        if link.has_failed {
            link.failed_at = Some(now);
        }
        let Some(answer) = answer else { return };
        link.answered_at = link.answered_at.max(sent_at);
        link.answer = answer;
        link.round_trips.push_front(now - sent_at);
        link.round_trips.truncate(ROUND_TRIPS_COMPARED);
        if let Some(why) = answer.excluded {
            self.exclude(answer.version, why);
        }
    }

    /// Notes a heartbeat of another node.
    pub(super) fn on_heartbeat(&mut self, node: NodeId, now: Instant) {
        self.links
            .entry(node)
            .and_modify(|link| link.heard_at = now);
    }

    /// Notes the result of a large call. Its loss says nothing if heartbeats have failed at about that time, too.
    pub(super) fn on_large_call(&mut self, node: NodeId, is_lost: bool, sent_at: Instant) {
        let timeout = self.timeout;
        self.links.entry(node).and_modify(|link| {
            link.loses_large_packets =
                is_lost && link.failed_at.is_none_or(|at| at + timeout < sent_at);
        });
    }

    /// Notes that a version of the metadata excludes this node.
    pub(super) fn exclude(&mut self, version: u64, why: Excluded) {
        if self.excluded.is_none_or(|(known, _)| known < version) {
            self.excluded = Some((version, why));
        }
    }

    /// Returns why this node must not act on a version of the metadata: a newer one has taken its partitions.
    pub(super) fn outdates(&self, version: u64) -> Option<Excluded> {
        let (newer, why) = self.excluded?;
        (version < newer).then_some(why)
    }

    /// Returns the newest version of the metadata that another node has reported.
    pub(super) fn newest_version(&self) -> u64 {
        let versions = self.links.values().map(|link| link.answer.version);
        versions.max().unwrap_or(0)
    }

    /// Returns the nodes that have not answered for the whole timeout.
    pub(super) fn unanswered(&self, now: Instant) -> BTreeSet<NodeId> {
        self.nodes_where(|link| now - link.answered_at >= self.timeout)
    }

    /// Returns the nodes that have answered within `time`. A node answers as soon as it runs, also while it opens its logs.
    pub(super) fn answered_within(&self, time: Duration, now: Instant) -> BTreeSet<NodeId> {
        self.nodes_where(|link| now - link.answered_at < time)
    }

    /// Returns the nodes that have not answered for `time`, and those that cannot call this one.
    pub(super) fn disconnected(&self, time: Duration, now: Instant) -> BTreeSet<NodeId> {
        self.nodes_where(|link| now - link.answered_at >= time || link.answer.cannot_call)
    }

    /// Returns the nodes whose disks are full, or keep failing.
    pub(super) fn bad_disks(&self) -> BTreeSet<NodeId> {
        self.nodes_where(|link| link.answer.has_bad_disk)
    }

    fn nodes_where(&self, matches: impl Fn(&Link) -> bool) -> BTreeSet<NodeId> {
        let links = self.links.iter().filter(|(_, link)| matches(link));
        links.map(|(node, _)| *node).collect()
    }

    /// Returns whether a node has answered the last heartbeat, and is not `disconnected`. After a pause, a node first answers an old heartbeat.
    pub(super) fn reaches(&self, node: NodeId, time: Duration, now: Instant) -> bool {
        let has_failed = self.links.get(&node).is_some_and(|link| link.has_failed);
        !has_failed && !self.disconnected(time, now).contains(&node)
    }

    /// Returns whether a node says that it is a controller which cannot change the metadata.
    pub(super) fn is_stalled(&self, node: NodeId) -> bool {
        let link = self.links.get(&node);
        link.is_some_and(|link| link.answer.controller == Some(ControllerState::Stalled))
    }

    /// Returns the shortest of the last round trips to each node that answers.
    pub(super) fn round_trips(&self) -> impl Iterator<Item = (NodeId, Duration)> {
        let is_measured =
            |link: &Link| !link.has_failed && link.round_trips.len() == ROUND_TRIPS_COMPARED;
        let links = self.links.iter().filter(move |(_, link)| is_measured(link));
        links.filter_map(|(node, link)| Some((*node, *link.round_trips.iter().min()?)))
    }

    /// Returns until when this node is connected to a majority of the voters, unless further answers arrive; `None` if it is the majority. A controller
    /// that the majority has confirmed stands for it: that controller does not fence this node, so no other node would lead its partitions.
    pub(super) fn majority_until(
        &self,
        own: NodeId,
        voters: &BTreeSet<NodeId>,
        now: Instant,
    ) -> Result<Option<Instant>, NotServing> {
        let needed = (voters.len() / 2 + 1) - usize::from(voters.contains(&own));
        let Some(last_needed) = needed.checked_sub(1) else {
            return Ok(None);
        };
        // Each voter's end of the session, and whether it can call this node.
        let session = |voter: &NodeId| match self.links.get(voter) {
            Some(link) => (link.answered_at + self.timeout, !link.answer.cannot_call),
            None => (now + self.timeout, true),
        };
        let others = voters.iter().filter(|voter| **voter != own);
        let answering: Vec<_> = others.map(session).filter(|(end, _)| *end > now).collect();
        let both_ways = answering.iter().filter(|(_, can_call)| *can_call);
        let mut ends: Vec<Instant> = both_ways.map(|(end, _)| *end).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        let is_confirmed = |link: &&Link| {
            link.answer.controller == Some(ControllerState::Confirmed) && !link.answer.cannot_call
        };
        let by_controller = self.links.values().filter(is_confirmed);
        let by_controller = by_controller.map(|link| link.answered_at + self.timeout);
        let by_controller = by_controller.max().filter(|end| *end > now);
        match ends.get(last_needed).copied().max(by_controller) {
            Some(end) => Ok(Some(end)),
            None if answering.len() >= needed => Err(NotServing::NotCallable),
            None => Err(NotServing::NoAnswers),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);
    const WELL: HeartbeatAnswer = HeartbeatAnswer {
        wall_ms: None,
        version: 0,
        excluded: None,
        cannot_call: false,
        controller: None,
        sync_time: None,
        impairment: None,
        has_slow_disk: false,
        has_bad_disk: false,
        loses_large_packets: false,
        gets_no_large_packets: Some(false),
    };

    /// Returns node 1, which has called the nodes 2 to 4 since `start`.
    fn node(start: Instant) -> Liveness {
        let mut liveness = Liveness::new(TIMEOUT);
        liveness.watch(&[NodeId(2), NodeId(3), NodeId(4)].into(), start);
        liveness
    }

    #[test]
    fn the_majority_lasts_while_most_voters_answer() {
        let start = Instant::now();
        let (mut node, later) = (node(start), start + TIMEOUT);
        let until = |node: &Liveness, now| {
            node.majority_until(NodeId(1), &[NodeId(1), NodeId(2), NodeId(3)].into(), now)
        };
        assert_eq!(until(&node, start), Ok(Some(later)));
        node.on_answer(NodeId(4), Some(WELL), later, later);
        assert_eq!(
            until(&node, later),
            Err(NotServing::NoAnswers),
            "node 4 does not vote"
        );
        node.on_answer(NodeId(2), Some(WELL), later, later);
        assert_eq!(until(&node, later), Ok(Some(later + TIMEOUT)));
        assert_eq!(
            node.majority_until(NodeId(1), &[NodeId(1)].into(), later),
            Ok(None)
        );
        let as_learner = node.majority_until(
            NodeId(1),
            &[NodeId(2), NodeId(3), NodeId(5)].into(),
            later + TIMEOUT,
        );
        assert_eq!(as_learner, Err(NotServing::NoAnswers));
    }

    #[test]
    fn a_confirmed_controller_stands_for_the_majority() {
        let start = Instant::now();
        let (mut node, later) = (node(start), start + TIMEOUT);
        for (state, expected) in [
            (ControllerState::Confirmed, Ok(Some(later + TIMEOUT))),
            (ControllerState::Waiting, Err(NotServing::NoAnswers)),
        ] {
            let answer = HeartbeatAnswer {
                controller: Some(state),
                ..WELL
            };
            node.on_answer(NodeId(2), Some(answer), later, later);
            assert_eq!(
                node.majority_until(NodeId(1), &[NodeId(2), NodeId(3), NodeId(4)].into(), later),
                expected
            );
        }
    }

    #[test]
    fn an_answer_that_has_waited_during_a_pause_renews_nothing() {
        let start = Instant::now();
        let (mut node, resumed) = (node(start), start + 5 * TIMEOUT);
        node.on_answer(NodeId(2), Some(WELL), start, resumed);
        let until = node.majority_until(
            NodeId(1),
            &[NodeId(1), NodeId(2), NodeId(3)].into(),
            resumed,
        );
        assert_eq!(until, Err(NotServing::NoAnswers));
    }

    #[test]
    fn a_node_that_most_voters_cannot_call_has_no_majority() {
        let now = Instant::now();
        let mut node = node(now);
        let one_way = HeartbeatAnswer {
            cannot_call: true,
            ..WELL
        };
        let until = |node: &Liveness| {
            node.majority_until(NodeId(1), &[NodeId(1), NodeId(2), NodeId(3)].into(), now)
        };
        node.on_answer(NodeId(2), Some(one_way), now, now);
        assert!(until(&node).is_ok());
        node.on_answer(NodeId(3), Some(one_way), now, now);
        assert_eq!(until(&node), Err(NotServing::NotCallable));
        assert_eq!(
            node.disconnected(TIMEOUT, now),
            [NodeId(2), NodeId(3)].into()
        );
        assert_eq!(node.unanswered(now), [].into());
    }

    #[test]
    fn a_node_is_outdated_until_it_has_the_metadata_that_fenced_it() {
        let now = Instant::now();
        let mut node = node(now);
        let fenced = |version| HeartbeatAnswer {
            version,
            excluded: Some(Excluded::Fenced),
            ..WELL
        };
        node.on_answer(NodeId(2), Some(fenced(10)), now, now);
        node.on_answer(NodeId(3), Some(fenced(7)), now, now);
        node.on_answer(NodeId(2), Some(WELL), now, now);
        assert_eq!(node.outdates(9), Some(Excluded::Fenced));
        assert_eq!(node.outdates(10), None);
    }

    #[test]
    fn one_slow_round_trip_makes_no_slow_link() {
        let now = Instant::now();
        let mut node = node(now);
        let mut shortest_after = |millis| {
            node.on_answer(
                NodeId(2),
                Some(WELL),
                now,
                now + Duration::from_millis(millis),
            );
            let shortest = node.round_trips().next();
            shortest.map(|(_, time)| time.as_millis())
        };
        let shortest = [900, 1, 400, 400, 400, 400].map(&mut shortest_after);
        assert_eq!(shortest, [None, None, None, Some(1), Some(1), Some(400)]);
    }
}
