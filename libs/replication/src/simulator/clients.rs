//! The clients of a simulated cluster. They send again what was not answered.

use std::collections::BTreeMap;

use common::units::NodeId;

use super::env::Env;
use super::message::{Answer, Attempt, CLIENTS, Image, Message, Request, Ticket};
use super::plan::{Action, Step};
use super::random::Random;
use crate::{Millis, Offset, partition::is_live};

/// For how long a client sends a request again.
const RETRY_MS: Millis = 1_500;
/// How long it waits for an answer.
pub(super) const TIMEOUT_MS: Millis = 500;

#[derive(Debug)]
struct Open {
    request: Request,
    began_at: Millis,
    attempts: u32,
}

/// All clients.
#[derive(Debug, Default)]
pub(super) struct Clients {
    seed: u64,
    open: BTreeMap<u64, Open>,
    /// The schedule ids of held records that were acked.
    held: Vec<Offset>,
    /// Attempts to time out.
    pub(super) sent: Vec<Attempt>,
}

impl Clients {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    /// Sends the request of a step, if it is one.
    pub(super) fn begin<S>(&mut self, env: &mut Env<S>, step: &Step, image: &Image) {
        let id = u64::from(step.number);
        let request = match &step.action {
            Action::Produce {
                due_in,
                and_data,
                acks_all,
            } => Request::Produce {
                message: id * 2,
                due: due_in.map(|due_in| env.now + due_in),
                and_data: *and_data,
                acks_all: *acks_all,
            },
            Action::Cancel(index) => {
                let count = i64::try_from(self.held.len()).unwrap_or(1).max(1);
                let index = usize::try_from(index % count).unwrap_or_default();
                let Some(schedule) = self.held.get(index) else {
                    return;
                };
                let schedule = *schedule;
                Request::Cancel { schedule }
            }
            Action::Latest => Request::Latest,
            _ => return,
        };
        env.stats.count("requests");
        let open = Open {
            request,
            began_at: env.now,
            attempts: 0,
        };
        self.open.insert(id, open);
        self.send(env, id, image);
    }

    /// Sends a request once more. Mostly the client knows the leader.
    fn send<S>(&mut self, env: &mut Env<S>, id: u64, image: &Image) {
        let Some(open) = self.open.get_mut(&id) else {
            return;
        };
        open.attempts += 1;
        let mut random = Random::new(self.seed, (id << 16) | u64::from(open.attempts));
        let nodes: Vec<NodeId> = image.nodes.keys().copied().collect();
        let leader = image.partition.leader.filter(|_| random.chance(850));
        let Some(node) = leader.or_else(|| random.pick(&nodes)) else {
            return;
        };
        let attempt = Attempt {
            request: id,
            number: open.attempts,
        };
        self.sent.push(attempt);
        env.send(
            CLIENTS,
            node,
            Message::Request(attempt, open.request.clone()),
        );
    }

    /// A request got no answer in time, or is tried again after one.
    pub(super) fn retry<S>(&mut self, env: &mut Env<S>, attempt: Attempt, image: &Image) {
        let Some(open) = self.open.get(&attempt.request) else {
            return;
        };
        if open.attempts != attempt.number {
            return;
        }
        if env.now - open.began_at > RETRY_MS {
            self.open.remove(&attempt.request);
            env.stats.count("requests given up");
        } else {
            self.send(env, attempt.request, image);
        }
    }

    pub(super) fn receive<S>(&mut self, env: &mut Env<S>, ticket: &Ticket) {
        let Ticket {
            attempt,
            request,
            answer,
        } = ticket;
        if *answer == Answer::Retry || self.open.remove(&attempt.request).is_none() {
            return;
        }
        env.stats.count("requests answered");
        if let (Request::Produce { due: Some(_), .. }, Answer::Stored(schedule)) = (request, answer)
        {
            self.held.push(*schedule);
        }
    }

    pub(super) fn is_open(&self, request: u64) -> bool {
        self.open.contains_key(&request)
    }
}

/// Returns whether everything is as it should be without faults.
pub(super) fn is_healthy(image: &Image) -> bool {
    let partition = &image.partition;
    // No move deletes a replica while all are damaged.
    let is_all_damaged = partition.isr.iter().all(|n| partition.damaged.contains(n));
    partition.leader.is_some()
        && (partition.reassignment.is_none() || is_all_damaged)
        && partition.offline.is_empty()
        && partition.unproven.is_empty()
        && partition.isr.len() == partition.replicas.len()
        && image.nodes.keys().all(|node| is_live(&image.nodes, *node))
}
