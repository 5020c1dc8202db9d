//! Remembers which nodes were lost a moment ago, so that clients find the next leaders soon.
//!
//! Clients ask for the leaders as soon as their connection to one breaks, and again a second later. So the first request waits until the next leader is elected.
//!
//! Clients based on librdkafka end their connection to a node that metadata responses do not list any more. They then notice the next leader of its partitions only
//! a second later. So a lost node stays listed until clients know the next leaders.

use std::{collections::HashMap, sync::Arc, time::Duration};

use common::units::NodeId;
use metadata::{Broker, Image};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// How long a lost node stays listed.
const LISTED_FOR: Duration = Duration::from_secs(2);

/// The longest time for which a request for the leaders waits, counted from the moment at which a node was suspected.
const ELECTION_MAX: Duration = Duration::from_secs(1);

/// The nodes that were lost.
#[derive(Debug, Default)]
pub(crate) struct LostNodes {
    /// The nodes that this node has seen alive, and when they were lost.
    seen: Mutex<HashMap<NodeId, Option<Instant>>>,
    /// The nodes whose connection has broken, and when.
    suspects: watch::Sender<HashMap<NodeId, Instant>>,
}

impl LostNodes {
    /// Notes whether a node has closed its connection.
    pub(crate) fn suspect(&self, node: NodeId, is_lost: bool) {
        self.suspects.send_if_modified(|suspects| {
            let known = suspects.contains_key(&node);
            if is_lost && !known {
                suspects.insert(node, Instant::now());
            } else if !is_lost {
                suspects.remove(&node);
            }
            known != is_lost
        });
    }

    /// Waits while a node seems to be lost but leads partitions in the metadata. Another one is elected soon.
    pub(crate) async fn wait_for_elections(&self, mut images: watch::Receiver<Arc<Image>>) {
        let mut suspects = self.suspects.subscribe();
        loop {
            let until = {
                let (image, suspects) = (images.borrow_and_update(), suspects.borrow_and_update());
                let live = image.live_brokers().filter_map(|(id, _)| suspects.get(&id));
                live.max().map(|since| *since + ELECTION_MAX)
            };
            let Some(until) = until.filter(|until| *until > Instant::now()) else {
                return;
            };
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                _ = suspects.changed() => {}
                () = sleep_until(until) => return,
            }
        }
    }

    /// Applies newer metadata.
    pub(crate) fn update(&self, image: &Image) {
        let mut nodes = self.seen.lock();
        for (id, _) in image.live_brokers() {
            nodes.insert(id, None);
        }
        let is_fenced = |id: &NodeId| !image.is_live(*id);
        for (_, lost_at) in nodes.iter_mut().filter(|(id, _)| is_fenced(id)) {
            lost_at.get_or_insert_with(Instant::now);
        }
    }

    /// Returns the brokers that clients may know: those that are alive, and those that were lost a moment ago. After a start of all nodes there may be
    /// none. Then the `own` node is listed, because librdkafka forgets each broker that a response lacks.
    pub(crate) fn listed<'a>(&self, image: &'a Image, own: NodeId) -> Vec<(NodeId, &'a Broker)> {
        let lost = self.seen.lock();
        let is_listed = |id: NodeId, broker: &Broker| {
            let is_live = broker.member.as_ref().is_none_or(|member| !member.fenced);
            let lost_at = lost.get(&id).copied();
            is_live || lost_at.is_some_and(|at| at.is_none_or(|at| at.elapsed() < LISTED_FOR))
        };
        let brokers = image.brokers.iter().map(|(id, broker)| (*id, broker));
        let mut listed: Vec<_> = brokers
            .filter(|(id, broker)| is_listed(*id, broker))
            .collect();
        if listed.is_empty() {
            listed.extend(image.brokers.get(&own).map(|broker| (own, broker)));
        }
        listed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lost_node_stays_listed_for_a_moment() {
        let nodes = LostNodes::default();
        let listed = |image: &Image| -> Vec<NodeId> {
            nodes
                .listed(image, NodeId(3))
                .into_iter()
                .map(|(id, _)| id)
                .collect()
        };
        assert_eq!(
            listed(&Image::of_three_nodes(&[NodeId(1), NodeId(2), NodeId(3)])),
            [NodeId(3)],
            "it answers"
        );
        nodes.update(&Image::of_three_nodes(&[NodeId(3)]));
        assert_eq!(
            listed(&Image::of_three_nodes(&[NodeId(3)])),
            [NodeId(1), NodeId(2)],
            "3 was never alive"
        );
        nodes.update(&Image::of_three_nodes(&[NodeId(2), NodeId(3)]));
        assert_eq!(
            listed(&Image::of_three_nodes(&[NodeId(2), NodeId(3)])),
            [NodeId(1), NodeId(2)]
        );
        tokio::time::advance(LISTED_FOR).await;
        assert_eq!(
            listed(&Image::of_three_nodes(&[NodeId(2), NodeId(3)])),
            [NodeId(1)]
        );
        nodes.update(&Image::of_three_nodes(&[]));
        assert_eq!(
            listed(&Image::of_three_nodes(&[])),
            [NodeId(1), NodeId(2), NodeId(3)]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_until_the_next_leaders_are_elected() {
        let nodes = LostNodes::default();
        let (metadata, images) = watch::channel(Arc::new(Image::of_three_nodes(&[])));
        let waits = async |expected: Duration| {
            let begun = Instant::now();
            nodes.wait_for_elections(images.clone()).await;
            assert_eq!(begun.elapsed(), expected);
        };
        waits(Duration::ZERO).await;
        nodes.suspect(NodeId(2), true);
        let fence = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            metadata.send_replace(Arc::new(Image::of_three_nodes(&[NodeId(2)])));
        };
        tokio::join!(waits(Duration::from_millis(300)), fence);
        nodes.suspect(NodeId(3), true);
        waits(ELECTION_MAX).await;
        // Nobody elects leaders. Each request must not wait again.
        waits(Duration::ZERO).await;
        nodes.suspect(NodeId(3), false);
        nodes.suspect(NodeId(3), true);
        waits(ELECTION_MAX).await;
    }
}
