//! The controller of a simulated cluster: it applies changes of the metadata in order. It never fails, which is Raft's part.

use std::collections::BTreeMap;
use std::rc::Rc;

use common::units::NodeId;

use super::env::Env;
use super::message::{CONTROLLER, Heartbeat, Image, KnownLoss, Message};
use crate::{
    BrokerEpoch, LeaderEpoch, Millis,
    comparison::{self, Outcome, Reports},
    election::{self, CandidateLog},
    fencing::Fencing,
    isr_change::{self, IsrProposal},
    partition::{ConfiguredPartition, Nodes, is_live},
    registration::{self, Registration, RegistrationRefusal},
    repair,
};

/// The default of `cluster.session.timeout.ms`.
const SESSION_TIMEOUT_MS: Millis = 2_000;

/// How long a partition waits for a member of its ISR before an unclean election, where those are allowed.
const UNCLEAN_AFTER_MS: Millis = 3_000;

/// The controller.
#[derive(Debug)]
pub(super) struct Controller {
    pub(super) image: Rc<Image>,
    /// Whether unclean elections are allowed.
    pub(super) unclean: bool,
    fencing: Fencing,
    /// The log of each node, with the leader epoch in which it was reported.
    logs: BTreeMap<NodeId, (LeaderEpoch, CandidateLog)>,
    last_choice: Vec<NodeId>,
    broker_epochs: BrokerEpoch,
    without_leader_since: Millis,
}

impl Controller {
    pub(super) fn new(nodes: Nodes, partition: ConfiguredPartition, unclean: bool) -> Self {
        let fencing = Fencing::new(nodes.keys().copied(), 0);
        Self {
            image: Rc::new(Image {
                version: 1,
                nodes,
                partition,
            }),
            unclean,
            fencing,
            logs: BTreeMap::new(),
            last_choice: vec![],
            broker_epochs: 100,
            without_leader_since: 0,
        }
    }

    /// Applies a change, and sends the new metadata to all nodes.
    pub(super) fn change<S>(
        &mut self,
        env: &mut Env<S>,
        change: impl FnOnce(&mut Image, &[NodeId]),
    ) {
        let mut image = Image::clone(&self.image);
        change(&mut image, &self.last_choice);
        let Image {
            nodes, partition, ..
        } = &mut image;
        if isr_change::complete_reassignment(partition, nodes) {
            env.stats.count("reassignments");
        }
        election::elect(partition, nodes, &self.last_choice);
        let before = &self.image;
        if image.partition == before.partition && image.nodes == before.nodes {
            return;
        }
        if image.partition.leader != before.partition.leader {
            env.stats.count("leader changes");
            self.without_leader_since = env.now;
        }
        image.version += 1;
        env.note(|| {
            let fenced = image.nodes.iter().filter(|(_, n)| n.fenced);
            let fenced: Vec<_> = fenced.map(|(id, _)| id).collect();
            let p = &image.partition;
            format!(
                "metadata {}: leader {:?} epoch {}, ISR {:?} of {:?} epoch {}, unproven {:?}, damaged {:?}, fenced {fenced:?}",
                image.version, p.leader, p.leader_epoch, p.isr, p.replicas, p.partition_epoch, p.unproven, p.damaged
            )
        });
        self.image = Rc::new(image);
        for node in self.image.nodes.keys() {
            env.send(CONTROLLER, *node, Message::Metadata(Rc::clone(&self.image)));
        }
    }

    pub(super) fn receive<S>(&mut self, env: &mut Env<S>, from: NodeId, message: Message<S>) {
        match message {
            Message::Register(registration, loss) => self.register(env, &registration, loss),
            Message::Heartbeat(heartbeat) => self.heartbeat(env, &heartbeat),
            Message::Refused(node, broker_epoch)
                if self.fencing.refused(node, broker_epoch, from) =>
            {
                self.fence(env, node);
            }
            Message::ProposeIsr(proposal) => self.validate_isr(env, proposal),
            _ => {}
        }
    }

    fn register<S>(&mut self, env: &mut Env<S>, registration: &Registration, loss: KnownLoss) {
        let node = registration.node;
        let mut nodes = self.image.nodes.clone();
        let damaged = loss.log || loss.unsynced && self.image.partition.isr == [node];
        self.broker_epochs += 1;
        let refusal = match registration::register(&mut nodes, registration, self.broker_epochs) {
            Ok(is_empty) => Ok(damaged || is_empty),
            Err(RegistrationRefusal::Stale) => Err(Some(Message::Metadata(Rc::clone(&self.image)))),
            Err(RegistrationRefusal::RestoredCopy) => {
                env.stats.count("restored copies refused");
                Err(Some(Message::RestoredCopy(registration.start)))
            }
            Err(RegistrationRefusal::NodeIsAlive) => Err(None),
        };
        let damaged = match refusal {
            Ok(damaged) => damaged,
            Err(answer) => {
                if let Some(answer) = answer {
                    env.send(CONTROLLER, node, answer);
                }
                return;
            }
        };
        self.fencing.on_heartbeat(node, self.broker_epochs, env.now);
        self.logs.remove(&node);
        self.change(env, |image, last_choice| {
            image.nodes = nodes;
            if damaged {
                election::remove_lost(&mut image.partition, &image.nodes, node, last_choice);
            }
            comparison::mark_unproven(&mut image.partition, node);
        });
        env.checker.registered(node, registration.start);
    }

    fn heartbeat<S>(&mut self, env: &mut Env<S>, heartbeat: &Heartbeat) {
        let Heartbeat {
            node, broker_epoch, ..
        } = *heartbeat;
        if self.image.nodes.get(&node).map(|n| n.broker_epoch) != Some(broker_epoch) {
            return;
        }
        self.fencing.on_heartbeat(node, broker_epoch, env.now);
        let log = heartbeat.log.map(|log| (heartbeat.leader_epoch, log));
        self.logs.extend(log.map(|log| (node, log)));
        if let Some(report) = heartbeat.repair {
            self.change(env, |image, _| {
                repair::apply_report(&mut image.partition, node, report);
            });
        }
        self.last_choice.retain(|n| *n != node);
        if heartbeat.clock_is_off {
            self.last_choice.push(node);
        }
        if !is_live(&self.image.nodes, node) {
            self.change(env, |image, _| {
                if let Some(state) = image.nodes.get_mut(&node) {
                    state.fenced = false;
                }
            });
        }
        if self.image.partition.offline.contains(&node) != heartbeat.log_failed {
            self.change(env, |image, last_choice| {
                let Image {
                    nodes, partition, ..
                } = image;
                election::set_offline(partition, nodes, node, heartbeat.log_failed, last_choice);
            });
        }
        if heartbeat.clock_is_off && self.image.partition.leader == Some(node) {
            self.change(env, |image, last_choice| {
                election::improve_leader(&mut image.partition, &image.nodes, last_choice);
            });
        }
        if heartbeat.version < self.image.version {
            env.send(CONTROLLER, node, Message::Metadata(Rc::clone(&self.image)));
        }
    }

    /// Changes the leader without draining it, as the node's controller does when the leader does not respond in time.
    pub(super) fn hand_over<S>(&mut self, env: &mut Env<S>, target: NodeId) {
        env.stats.count("hand-overs");
        self.change(env, |image, _| {
            election::hand_over(&mut image.partition, &image.nodes, target);
        });
    }

    fn validate_isr<S>(&mut self, env: &mut Env<S>, proposal: IsrProposal) {
        let mut partition = self.image.partition.clone();
        match isr_change::change_isr(&mut partition, &self.image.nodes, &proposal) {
            Ok(()) => {
                env.stats.count("ISR changes");
                self.change(env, |image, _| image.partition = partition);
            }
            Err(refusal) => {
                env.stats.count("ISR changes refused");
                let leader = proposal.leader;
                env.send(CONTROLLER, leader, Message::IsrRefused(proposal, refusal));
            }
        }
    }

    fn fence<S>(&mut self, env: &mut Env<S>, node: NodeId) {
        if is_live(&self.image.nodes, node) {
            env.stats.count("nodes fenced");
            self.change(env, |image, last_choice| {
                if let Some(state) = image.nodes.get_mut(&node) {
                    state.fenced = true;
                }
                election::fence(&mut image.partition, &image.nodes, node, last_choice);
            });
        }
    }

    pub(super) fn tick<S>(&mut self, env: &mut Env<S>) {
        for node in self.fencing.silent(env.now, SESSION_TIMEOUT_MS) {
            self.fence(env, node);
        }
        if self.image.partition.leader.is_some() {
            return;
        }
        let (mut partition, nodes) = (self.image.partition.clone(), &self.image.nodes);
        let current = self.logs.values();
        let current = current.filter(|(epoch, _)| *epoch == partition.leader_epoch);
        let logs: Vec<_> = current.map(|(_, log)| *log).collect();
        let waited_ms = env.now - self.without_leader_since;
        let reports = Reports {
            logs: &logs,
            has_waited: waited_ms >= comparison::WAIT_MS,
            allows_unclean: self.unclean && waited_ms >= UNCLEAN_AFTER_MS,
        };
        match comparison::elect_by_logs(&mut partition, nodes, reports, &self.last_choice) {
            None => return,
            Some((_, Outcome::Unclean)) => {
                env.stats.count("unclean elections");
                env.checker.elected_unclean(partition.leader_epoch);
            }
            Some(_) => env.stats.count("comparisons"),
        }
        self.change(env, |image, _| image.partition = partition);
    }
}
