//! The simulated network: it delays, drops and doubles messages, and so reorders them.

use std::collections::BTreeMap;

use common::units::NodeId;

use super::env::Stats;
use super::message::CLIENTS;
use super::plan::{Noise, Plan};
use super::random::Random;
use crate::Millis;

#[derive(Debug, Default)]
struct Link {
    messages: u64,
    cut_until: Millis,
    last_arrival: Millis,
}

/// The links between all nodes.
#[derive(Debug)]
pub(super) struct Network {
    seed: u64,
    pub(super) noise: Noise,
    links: BTreeMap<(NodeId, NodeId), Link>,
}

impl Network {
    pub(super) const fn new(plan: &Plan) -> Self {
        Self {
            seed: plan.seed,
            noise: plan.noise,
            links: BTreeMap::new(),
        }
    }

    pub(super) fn cut(&mut self, from: NodeId, to: NodeId, until: Millis) {
        self.links.entry((from, to)).or_default().cut_until = until;
    }

    pub(super) fn heal(&mut self) {
        self.noise = Noise::default();
        for link in self.links.values_mut() {
            link.cut_until = 0;
        }
    }

    /// Returns when a message arrives: never, once or twice.
    pub(super) fn arrivals(
        &mut self,
        from: NodeId,
        to: NodeId,
        now: Millis,
        stats: &mut Stats,
    ) -> Vec<Millis> {
        let link = self.links.entry((from, to)).or_default();
        link.messages += 1;
        // What happens to a message does not depend on other links, so that a shortened history stays similar.
        let part = (link.messages << 8)
            | u64::from((from.0 + 1).unsigned_abs() << 4 | to.0.unsigned_abs());
        let mut random = Random::new(self.seed, part);
        if now < link.cut_until || random.chance(self.noise.drop) {
            stats.count("messages dropped");
            return vec![];
        }
        // A client's connection doubles nothing; the client itself sends again.
        let is_doubled = from != CLIENTS && to != CLIENTS && random.chance(self.noise.double);
        let mut arrivals = vec![];
        for _ in 0..=usize::from(is_doubled) {
            let is_delayed = random.chance(self.noise.delay);
            let delay = if is_delayed {
                random.range(5, 600)
            } else {
                random.range(1, 4)
            };
            arrivals.push(now + delay);
            stats.count("messages");
            if is_delayed {
                stats.count("messages delayed");
            }
            if now + delay < link.last_arrival {
                stats.count("messages reordered");
            }
            link.last_arrival = link.last_arrival.max(now + delay);
        }
        if is_doubled {
            stats.count("messages doubled");
        }
        arrivals
    }
}
