//! Decides whether this node would delay clients although it answers heartbeats. Other nodes then lead its partitions, and coordinate its groups.
//!
//! Each cause compares this node with the others, so that nothing moves if all are equally slow.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use common::units::NodeId;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::Instant;

use super::{Link, Liveness};

/// A node leads last for this time after the cause has ended, so that a cause which comes and goes moves nothing back and forth.
const LASTS: Duration = Duration::from_secs(30);
/// A disk is slower than the others if a sync takes this many times as long.
const SLOWER_BY: u32 = 4;

/// Why a node would delay clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum Impairment {
    /// Nothing can be sent to its leaders and coordinators from there.
    #[error("node {0} cannot call it")]
    NotCallableBy(NodeId),
    /// Heartbeats pass one of its links, but records do not.
    #[error("small packets pass its links to the other nodes, but large ones do not")]
    LargePacketsLost,
    /// Each commit would wait for its disk.
    #[error("its syncs take {} ms, far longer than those of the other nodes", .0.as_millis())]
    SlowDisk(Duration),
}

impl Liveness {
    /// Returns the impairments that other nodes have named in their last answers.
    pub(super) fn impaired_nodes(&self) -> BTreeMap<NodeId, Impairment> {
        let answering = self.links.iter().filter(|(_, link)| !link.has_failed);
        answering
            .filter_map(|(node, link)| Some((*node, link.answer.impairment?)))
            .collect()
    }

    /// Returns whether the last large call to a node was lost.
    pub(super) fn loses_large_packets(&self, node: NodeId) -> bool {
        self.links
            .get(&node)
            .is_some_and(|link| link.loses_large_packets)
    }

    /// Returns whether the large calls of all other `live` nodes to this one get lost.
    pub(super) fn gets_no_large_packets(&self, live: &BTreeSet<NodeId>) -> bool {
        self.is_true_of_all(live, |link| link.answer.loses_large_packets)
    }

    /// Returns whether all `live` nodes answer, and something holds for each link. With one other node, nobody can tell which of the two is at fault.
    fn is_true_of_all(&self, live: &BTreeSet<NodeId>, holds: impl Fn(&Link) -> bool) -> bool {
        let mut links = self.links.iter().filter(|(node, _)| live.contains(node));
        links.clone().count() > 1 && links.all(|(_, link)| !link.has_failed && holds(link))
    }

    /// Returns what impairs this node. `live` are the nodes that are not fenced, and `slow_sync` is the time of a sync if all of them are slow.
    pub(super) fn impairment(
        &self,
        live: &BTreeSet<NodeId>,
        slow_sync: Option<Duration>,
        now: Instant,
    ) -> Option<Impairment> {
        let is_faster = |own: Duration, link: &Link| {
            link.answer
                .sync_time
                .is_some_and(|time| time * SLOWER_BY <= own)
        };
        if let Some(own) =
            slow_sync.filter(|own| self.is_true_of_all(live, |link| is_faster(*own, link)))
        {
            return Some(Impairment::SlowDisk(own));
        }
        // The sender is at fault, unless its target gets large packets from nobody.
        let is_blameless = |link: &Link| {
            !link.loses_large_packets || link.answer.gets_no_large_packets == Some(true)
        };
        let all_answer = self.is_true_of_all(live, |_| true);
        let is_sender = all_answer && !self.is_true_of_all(live, is_blameless);
        if is_sender || self.gets_no_large_packets(live) {
            return Some(Impairment::LargePacketsLost);
        }
        // If no packet passes between two nodes, neither learns it from the other.
        let cut = self.disconnected(self.timeout, now);
        let caller = cut.intersection(live).find(|node| {
            let link = self.links.get(node);
            link.is_some_and(|link| link.answer.cannot_call || link.heard_at + self.timeout <= now)
        });
        caller.copied().map(Impairment::NotCallableBy)
    }
}

/// The impairment of this node over time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Impaired {
    /// Since when there has been a cause without a pause.
    since: Option<Instant>,
    /// The last cause that has counted, and when it was seen.
    last: Option<(Impairment, Instant)>,
}

impl Impaired {
    /// Notes the current cause. It counts after `patience`, in which the controller fences a node that is lost.
    pub(super) fn observe(&mut self, cause: Option<Impairment>, patience: Duration, now: Instant) {
        self.since = cause.map(|_| self.since.unwrap_or(now));
        match cause.zip(self.since) {
            Some((cause, since)) if now - since >= patience || self.last.is_some() => {
                self.last = Some((cause, now));
            }
            _ => self.last = self.last.filter(|(_, at)| now - *at < LASTS),
        }
    }

    /// Returns why this node leads last.
    pub(crate) fn lasting(&self) -> Option<Impairment> {
        self.last.map(|(cause, _)| cause)
    }

    /// Returns the cause that has not ended.
    pub(crate) fn current(&self) -> Option<Impairment> {
        self.since.and(self.lasting())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::liveness::HeartbeatAnswer;

    const TIMEOUT: Duration = Duration::from_secs(2);

    /// Returns the impairment of node 1, whose syncs take 2 s if `is_slow`. `change` gets its working link to each other node.
    fn found(
        live: &[NodeId],
        is_slow: bool,
        change: impl Fn(NodeId, &mut Link),
    ) -> Option<Impairment> {
        let (mut node, now) = (Liveness::new(TIMEOUT), Instant::now() + TIMEOUT);
        node.watch(&[NodeId(2), NodeId(3)].into(), now);
        for (other, link) in &mut node.links {
            link.answer = HeartbeatAnswer {
                sync_time: Some(Duration::from_millis(5)),
                ..HeartbeatAnswer::default()
            };
            change(*other, link);
        }
        node.impairment(
            &live.iter().copied().collect(),
            is_slow.then_some(TIMEOUT),
            now,
        )
    }

    #[test]
    fn a_disk_is_slow_only_in_comparison_with_two_others() {
        assert_eq!(
            found(&[NodeId(2), NodeId(3)], true, |_, _| {}),
            Some(Impairment::SlowDisk(TIMEOUT))
        );
        assert_eq!(found(&[NodeId(2)], true, |_, _| {}), None);
        let as_slow = |node, link: &mut Link| {
            link.answer.sync_time = Some(TIMEOUT * u32::from(node == NodeId(3)));
        };
        assert_eq!(found(&[NodeId(2), NodeId(3)], true, as_slow), None);
        assert_eq!(
            found(&[NodeId(2), NodeId(3)], true, |_, link| link
                .answer
                .sync_time =
                None),
            None
        );
    }

    #[test]
    fn lost_large_packets_are_the_fault_of_the_sender_unless_the_target_gets_none() {
        let lost = Some(Impairment::LargePacketsLost);
        let to_one = |node, link: &mut Link| {
            (link.loses_large_packets, link.answer.gets_no_large_packets) =
                (node == NodeId(3), Some(false));
        };
        assert_eq!(found(&[NodeId(2), NodeId(3)], false, to_one), lost);
        assert_eq!(found(&[NodeId(3)], false, to_one), None);
        let of_target = |node, link: &mut Link| {
            (link.loses_large_packets, link.answer.gets_no_large_packets) =
                (node == NodeId(3), Some(node == NodeId(3)));
        };
        assert_eq!(found(&[NodeId(2), NodeId(3)], false, of_target), None);
        let from_all = |_, link: &mut Link| link.answer.loses_large_packets = true;
        assert_eq!(found(&[NodeId(2), NodeId(3)], false, from_all), lost);
        let from_one = |node, link: &mut Link| link.answer.loses_large_packets = node == NodeId(3);
        assert_eq!(found(&[NodeId(2), NodeId(3)], false, from_one), None);
    }

    #[test]
    fn the_target_of_a_blocked_link_is_impaired_unless_the_caller_is_fenced() {
        let inward = |node, link: &mut Link| link.answer.cannot_call = node == NodeId(3);
        assert_eq!(
            found(&[NodeId(2), NodeId(3)], false, inward),
            Some(Impairment::NotCallableBy(NodeId(3)))
        );
        assert_eq!(found(&[NodeId(2)], false, inward), None);
        assert_eq!(
            found(&[NodeId(2), NodeId(3)], false, |_, link| link
                .answered_at -=
                TIMEOUT),
            None
        );
        let both = |_, link: &mut Link| {
            link.answered_at -= TIMEOUT;
            link.heard_at -= TIMEOUT;
        };
        assert_eq!(
            found(&[NodeId(2), NodeId(3)], false, both),
            Some(Impairment::NotCallableBy(NodeId(2)))
        );
    }

    #[test]
    fn a_cause_that_comes_and_goes_moves_the_leaders_once() {
        let (mut impaired, start) = (Impaired::default(), Instant::now());
        let mut leads_last = |(second, has_cause): (u64, bool)| {
            let cause = has_cause.then_some(Impairment::LargePacketsLost);
            impaired.observe(cause, TIMEOUT, start + Duration::from_secs(second));
            impaired.lasting().is_some()
        };
        let short = [(0, true), (1, false), (2, true), (3, true)];
        assert_eq!(short.map(&mut leads_last), [false; 4]);
        let again = [(4, true), (20, false), (30, true), (59, false)];
        assert_eq!(again.map(&mut leads_last), [true; 4]);
        assert!(!leads_last((60, false)));
    }
}
