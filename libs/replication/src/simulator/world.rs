//! Runs a history, one event after the other.

use std::collections::BTreeMap;

use common::units::NodeId;

use super::checker::{Checker, Violation};
use super::clients::{Clients, TIMEOUT_MS, is_healthy};
use super::controller::Controller;
use super::env::{Env, Stats};
use super::log::Log;
use super::message::{Attempt, CLIENTS, CONTROLLER, Message};
use super::network::Network;
use super::node::Settings;
use super::node::{Disk, Node, Part};
use super::plan::{Action, Plan, Step};
use super::random::Random;
use super::simulated_log::SimulatedLog;
use crate::{
    Millis,
    partition::{ConfiguredPartition, NodeState},
};

pub(super) const TICK_MS: Millis = 60;
/// How long the cluster may need after the last fault.
const RECOVERY_MS: Millis = 30_000;
/// The numbers from here on are of requests that must succeed after the last fault.
const LAST_REQUESTS: u32 = 1_000_000;

#[derive(Debug)]
pub(super) enum Event<L: Log> {
    Arrive(NodeId, NodeId, u32, Message<L::Slice>),
    Synced(NodeId, u32, L::Sync),
    Tick(NodeId, u32),
    ControllerTick,
    Step(Step),
    Start(NodeId, u32),
    Timeout(Attempt),
    FreeDisk(NodeId),
}

/// A node with what surrounds it.
#[derive(Debug)]
pub(super) struct Machine<L> {
    pub(super) node: Node<L>,
    /// Counts the processes. Connections end with them.
    pub(super) process: u32,
    pub(super) paused_until: Millis,
    pub(super) slow_until: Millis,
    syncs: u64,
    pub(super) copy: Option<Disk<L>>,
    /// The crash that happens as soon as the log has stopped within an operation.
    pub(super) crash: Option<Step>,
}

/// A cluster while a history runs.
#[derive(Debug)]
pub(super) struct World<L: Log> {
    pub(super) plan: Plan,
    pub(super) env: Env<L::Slice>,
    pub(super) controller: Controller,
    pub(super) machines: BTreeMap<NodeId, Machine<L>>,
    pub(super) network: Network,
    pub(super) clients: Clients,
    events: BTreeMap<(Millis, u64), Event<L>>,
    scheduled: u64,
    healed: bool,
    /// The request after the last fault.
    last_request: Option<u32>,
    last_requests: u32,
}

/// How a history ended.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The first invariant that did not hold.
    pub violation: Option<Violation>,
    /// What happened how often.
    pub stats: Stats,
    /// What happened, if asked for.
    pub trace: Vec<String>,
}

impl<L: SimulatedLog> World<L> {
    /// Runs a history.
    pub(super) fn run(plan: &Plan, with_trace: bool) -> Outcome {
        let mut world = Self::new(plan, with_trace);
        let mut events = 0;
        while world.env.checker.violation.is_none()
            && let Some(((at, _), event)) = world.events.pop_first()
        {
            events += 1;
            world.env.now = at;
            if world.handle(event) {
                break;
            }
            world.after_event();
        }
        let Env {
            checker,
            mut stats,
            trace,
            ..
        } = world.env;
        stats.0.insert("steps", events);
        stats.0.insert("invariants checked", checker.checks);
        Outcome {
            violation: checker.violation,
            stats,
            trace: trace.unwrap_or_default(),
        }
    }

    fn new(plan: &Plan, with_trace: bool) -> Self {
        let state = |id: NodeId| NodeState {
            // The nodes have registered their first start.
            start: 1,
            broker_epoch: id.0.into(),
            fenced: false,
            delays_commits: false,
        };
        let nodes: BTreeMap<_, _> = plan.node_ids().map(|id| (id, state(id))).collect();
        let partition = ConfiguredPartition::new(&plan.replicas, plan.min_isr);
        let mut world = Self {
            env: Env {
                now: 0,
                outbox: vec![],
                checker: Checker::default(),
                stats: Stats::default(),
                trace: with_trace.then(Vec::new),
            },
            controller: Controller::new(nodes, partition, plan.unclean),
            machines: BTreeMap::new(),
            network: Network::new(plan),
            clients: Clients::new(plan.seed),
            events: BTreeMap::new(),
            scheduled: 0,
            healed: false,
            last_request: None,
            last_requests: LAST_REQUESTS,
            plan: plan.clone(),
        };
        for id in plan.node_ids() {
            world.add_machine(id);
            world.schedule(0, Event::Start(id, 0));
        }
        for step in plan.steps.clone() {
            world.schedule(step.at, Event::Step(step));
        }
        world.schedule(0, Event::ControllerTick);
        world
    }

    fn add_machine(&mut self, id: NodeId) {
        let plan = &self.plan;
        let wrong = plan.wrong_clock.filter(|(node, _)| *node == id);
        let mut disk = Disk::empty();
        disk.log = plan
            .replicas
            .contains(&id)
            .then(|| L::create(plan.acks_after_sync));
        let node = Node {
            id,
            settings: Settings {
                acks_after_sync: plan.acks_after_sync,
                lag_ms_max: plan.lag_ms_max,
                fetch_frames_max: 8,
                push_window: plan.push_window,
            },
            drawn_starts: 0,
            log_failed: false,
            clock_ahead: wrong.map_or(Millis::from(id.0) * 30 - 90, |(_, ahead)| ahead),
            disk,
            process: None,
        };
        let machine = Machine {
            node,
            process: 0,
            paused_until: 0,
            slow_until: 0,
            syncs: 0,
            copy: None,
            crash: None,
        };
        self.machines.insert(id, machine);
    }

    pub(super) fn schedule(&mut self, at: Millis, event: Event<L>) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    /// Handles an event. Returns whether the history is over.
    fn handle(&mut self, event: Event<L>) -> bool {
        let (now, env) = (self.env.now, &mut self.env);
        let node = match &event {
            Event::Arrive(_, to, ..) => *to,
            Event::Synced(node, ..) | Event::Tick(node, _) => *node,
            _ => CONTROLLER,
        };
        if let Some(machine) = self.machines.get(&node)
            && machine.paused_until > now
        {
            let until = machine.paused_until;
            self.schedule(until, event);
            return false;
        }
        match event {
            Event::Arrive(from, CONTROLLER, _, message) => {
                self.controller.receive(env, from, message);
            }
            Event::Arrive(_, CLIENTS, _, message) => {
                if let Message::Answer(ticket) = message {
                    self.clients.receive(env, &ticket);
                    if ticket.answer == super::message::Answer::Retry {
                        self.schedule(now + 80, Event::Timeout(ticket.attempt));
                    }
                }
            }
            Event::Arrive(from, to, process, message) => self.arrive(from, to, process, message),
            Event::Synced(id, process, sync) => {
                if let Some(machine) = self.machines.get_mut(&id).filter(|m| m.process == process)
                    && let Some(log) = &mut machine.node.disk.log
                {
                    log.finish_sync(sync);
                    machine.node.advance(env);
                }
            }
            Event::Tick(id, process) => {
                if let Some(machine) = self.machines.get_mut(&id).filter(|m| m.process == process) {
                    machine.node.tick(env);
                    self.schedule(now + TICK_MS, Event::Tick(id, process));
                }
            }
            Event::ControllerTick => {
                self.controller.tick(env);
                self.schedule(now + TICK_MS, Event::ControllerTick);
                return now > self.plan.end && self.is_recovered();
            }
            Event::Step(step) => self.step(&step),
            Event::Start(id, process) => self.start(id, process),
            Event::FreeDisk(id) => {
                if let Some(machine) = self.machines.get_mut(&id) {
                    machine.node.set_log_failed(env, false);
                }
            }
            Event::Timeout(attempt) => self.clients.retry(env, attempt, &self.controller.image),
        }
        false
    }

    fn arrive(&mut self, from: NodeId, to: NodeId, process: u32, message: Message<L::Slice>) {
        let Some(machine) = self.machines.get_mut(&to) else {
            return;
        };
        if machine.process == process && machine.node.process.is_some() {
            machine.node.receive(&mut self.env, from, message);
        } else if from > CONTROLLER
            && machine.node.process.is_none()
            && !machine.node.disk.after_power_loss
        {
            // The machine is up and refuses the connection.
            let broker_epoch = self
                .controller
                .image
                .nodes
                .get(&to)
                .map_or(0, |n| n.broker_epoch);
            self.env
                .send(from, CONTROLLER, Message::Refused(to, broker_epoch));
        }
    }

    fn after_event(&mut self) {
        let now = self.env.now;
        self.crash_stopped();
        for (from, to, message) in std::mem::take(&mut self.env.outbox) {
            let process = self.machines.get(&to).map_or(0, |m| m.process);
            for at in self.network.arrivals(from, to, now, &mut self.env.stats) {
                self.schedule(at, Event::Arrive(from, to, process, message.clone()));
            }
        }
        for attempt in std::mem::take(&mut self.clients.sent) {
            self.schedule(now + TIMEOUT_MS, Event::Timeout(attempt));
        }
        let logs = self
            .machines
            .values()
            .filter_map(|m| m.node.disk.log.as_ref());
        self.env
            .checker
            .check_copies(logs.map(L::promised_end), &self.controller.image);
        let mut syncs = vec![];
        for (id, machine) in &mut self.machines {
            let log = machine.node.disk.log.as_mut();
            self.env
                .checker
                .check_replica(&self.controller.image, *id, log.as_deref());
            if let Some(failure) = log.as_deref().and_then(L::failure) {
                self.env.checker.fail("logs work", || failure);
            }
            if machine.node.process.is_some()
                && !machine.node.log_failed
                && let Some(sync) = log.and_then(Log::start_sync)
            {
                machine.syncs += 1;
                let part = machine.syncs << 8 | 0xf0 | u64::from(id.0.unsigned_abs());
                let mut random = Random::new(self.plan.seed, part);
                let delay = match self.plan.acks_after_sync {
                    true if machine.slow_until > now => random.range(50, 800),
                    true => random.range(1, self.plan.sync_ms_max),
                    false => random.range(100, 3_000),
                };
                syncs.push((now + delay, Event::Synced(*id, machine.process, sync)));
            }
        }
        for (at, event) in syncs {
            self.schedule(at, event);
        }
    }

    /// Ends all faults, and returns whether the cluster has recovered from them.
    fn is_recovered(&mut self) -> bool {
        let (now, image) = (self.env.now, &self.controller.image);
        if !self.healed {
            self.healed = true;
            self.network.heal();
            for machine in self.machines.values_mut() {
                let log = machine.node.disk.log.as_mut();
                if let (Some(_), Some(log)) = (machine.crash.take(), log) {
                    log.cancel_stop();
                }
            }
            self.env.note(|| "all faults end".to_owned());
        }
        if now > self.plan.end + RECOVERY_MS {
            let last_request = self.last_request;
            let detail = || format!("last request: {last_request:?}, {image:?}");
            self.env
                .checker
                .fail("the cluster recovers after the last fault", detail);
            return true;
        }
        let Some(last_request) = self.last_request else {
            if is_healthy(image) {
                self.last_requests += 1;
                let number = self.last_requests;
                self.last_request = Some(number);
                let action = Action::Produce {
                    due_in: None,
                    and_data: false,
                    acks_all: true,
                };
                let step = Step {
                    number,
                    at: now,
                    action,
                };
                self.clients.begin(&mut self.env, &step, image);
            }
            return false;
        };
        let request = u64::from(last_request);
        let is_acked = self.env.checker.offset_of(request * 2).is_some();
        if !is_acked && !self.clients.is_open(request) {
            self.last_request = None;
        }
        let is_done =
            self.env.checker.overdue(Millis::MAX) == 0 && self.machines.values().all(is_idle);
        if is_acked && is_done && is_healthy(image) {
            self.finish();
            return true;
        }
        false
    }

    fn finish(&mut self) {
        for node in &self.controller.image.partition.replicas {
            if let Some(log) = self
                .machines
                .get(node)
                .and_then(|m| m.node.disk.log.as_ref())
            {
                self.env.checker.finish(*node, log);
            }
        }
    }
}

/// Returns whether a node has committed all it has, and owes no answer.
fn is_idle<L: SimulatedLog>(machine: &Machine<L>) -> bool {
    let Some(process) = &machine.node.process else {
        return false;
    };
    let is_committed = |log: &L| log.offsets().high_watermark == log.offsets().log_end;
    let log = machine.node.disk.log.as_ref();
    matches!(process.part, Part::None) || process.waits.is_empty() && log.is_none_or(is_committed)
}
