//! A node that copies the leader's log.

use common::units::NodeId;

use super::derived::{Checkpoint, Derived};
use super::env::Env;
use super::message::Message;
use super::node::{self, Node, Part};
use super::simulated_log::SimulatedLog;
use super::waits::Committed;
use crate::{
    BrokerEpoch, Millis,
    fetch::FetchResponse,
    follower::{Follower, Step},
    log::Offsets,
    push::Position,
};

/// After this time without a response, the follower fetches again.
const FETCH_TIMEOUT_MS: Millis = 1_000;

/// The state of a follower.
#[derive(Debug)]
pub(super) struct Following {
    follower: Follower,
    /// The number of the fetch under way, and when it was sent or last answered.
    under_way: Option<(u64, Millis)>,
}

impl Following {
    pub(super) fn new(node: NodeId, broker_epoch: BrokerEpoch) -> Self {
        Self {
            follower: Follower::new(node, broker_epoch),
            under_way: None,
        }
    }

    /// Allows the next fetch, if this one is under way.
    pub(super) fn end_fetch(&mut self, number: u64) {
        self.under_way.take_if(|(sent, _)| *sent == number);
    }
}

impl<L: SimulatedLog> Node<L> {
    /// Applies what is committed, and fetches again.
    pub(super) fn advance_follower(&mut self, env: &mut Env<L::Slice>) {
        let (Some(process), Some(log)) = (&mut self.process, &self.disk.log) else {
            return;
        };
        env.checker.committed(self.id, env.now, log);
        process.derived.follow(log);
        let Offsets {
            epoch,
            high_watermark,
            ..
        } = log.offsets();
        let committed = Committed {
            epoch,
            end: high_watermark,
            confirmed: 0,
        };
        for ticket in process.waits.ended(committed) {
            node::answer(env, self.id, epoch, ticket);
        }
        self.fetch(env);
    }

    fn fetch(&mut self, env: &mut Env<L::Slice>) {
        let (Some(process), Some(log)) = (&mut self.process, &self.disk.log) else {
            return;
        };
        let (Part::Follower(following), Some(image)) = (&mut process.part, &process.image) else {
            return;
        };
        let Some(leader) = image.partition.leader else {
            return;
        };
        let offsets = log.offsets();
        let waits = |(_, sent_at)| env.now - sent_at < FETCH_TIMEOUT_MS;
        if !following.follower.is_fetching() || !following.under_way.is_some_and(waits) {
            let request = following.follower.fetch(&offsets, log.epochs());
            following.under_way = Some((request.number, env.now));
            env.send(self.id, leader, Message::Fetch(request));
        }
        if let Some(ack) = following.follower.ack(&offsets) {
            env.send(self.id, leader, Message::Ack(ack));
        }
    }

    pub(super) fn take_response(
        &mut self,
        env: &mut Env<L::Slice>,
        response: &FetchResponse,
        position: Position,
        units: Option<&L::Slice>,
    ) {
        let (Some(process), Some(log)) = (&mut self.process, &mut self.disk.log) else {
            return;
        };
        if self.log_failed {
            return;
        }
        let (Part::Follower(following), Some(image)) = (&mut process.part, &process.image) else {
            return;
        };
        let before = log.offsets();
        let unclean_epoch = image.partition.unclean_epoch;
        let epochs = || log.epochs().clone();
        let follower = &mut following.follower;
        let decision = follower.respond(response, position, &before, epochs, unclean_epoch);
        if decision.step != Step::Ignore {
            following.under_way = Some((response.number, env.now));
        }
        if decision.step == Step::Append {
            env.checker.compared(self.id, before.epoch);
        }
        if decision.step == Step::Append
            && let Some(Err(error)) = units.map(|units| log.append_copied(units, before.epoch))
        {
            let detail = || format!("node {}: {error:?}, {before:?}, {units:?}", self.id);
            env.checker
                .fail("followers append whole units in order", detail);
        }
        if let Some(limit) = decision.commit_limit {
            log.limit_commit(before.epoch, limit);
        }
        env.checker.committed(self.id, env.now, log);
        match decision.step {
            Step::Ignore | Step::Append => {}
            Step::Truncate(to) => {
                env.stats.count("truncations");
                env.note(|| format!("node {} truncates to {to}, {before:?}", self.id));
                if log.truncate(to).is_err() {
                    let detail = || format!("node {} to {to}, {:?}", self.id, log.offsets());
                    env.checker
                        .fail("committed records are not truncated", detail);
                }
            }
            Step::StartAnew(first) => {
                env.stats.count("replicas started anew");
                env.note(|| format!("node {} starts anew at {first}, {before:?}", self.id));
                log.start_anew(first);
                following.follower.start_anew();
                if log.has_stopped() {
                    return;
                }
                self.disk.checkpoint = Checkpoint {
                    end: first,
                    ..Checkpoint::default()
                };
                process.derived = Derived::open(&self.disk.checkpoint, log);
                env.checker.started_anew(self.id);
            }
            Step::Diverged => {
                let detail = || format!("node {}: {response:?}, {before:?}", self.id);
                env.checker
                    .fail("logs agree below the high watermark", detail);
            }
        }
        // What the checkpoint lacks is still read at the next start.
        let first_kept = response.first_kept.min(self.disk.checkpoint.end);
        if decision.step == Step::Append {
            log.remove_before(first_kept);
        }
    }
}
