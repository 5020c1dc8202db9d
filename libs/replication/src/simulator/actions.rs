//! The steps of a history: faults, and what operators do.

use common::units::NodeId;

use super::node::Disk;
use super::plan::{Action, Step};
use super::random::Random;
use super::simulated_log::SimulatedLog;
use super::world::{Event, Machine, TICK_MS, World};
use crate::{Millis, isr_change, partition::ConfiguredPartition};

impl<L: SimulatedLog> World<L> {
    pub(super) fn start(&mut self, id: NodeId, process: u32) {
        let Some(machine) = self.machines.get_mut(&id).filter(|m| m.process == process) else {
            return;
        };
        machine.copy = Some(machine.node.disk.copy());
        machine.process += 1;
        let process = machine.process;
        machine.node.start(&mut self.env);
        self.schedule(self.env.now + TICK_MS, Event::Tick(id, process));
    }

    fn crashed(&mut self, node: NodeId, is_damaged: bool) {
        if let Some(machine) = self.machines.get(&node) {
            let start = machine.node.drawn_starts;
            self.env.checker.crashed(node, start, is_damaged);
        }
    }

    /// Ends a process, and starts it again after a time.
    fn stop(&mut self, id: NodeId, down: Millis, change: impl FnOnce(&mut Machine<L>)) {
        let Some(machine) = self.machines.get_mut(&id) else {
            return;
        };
        machine.node.process = None;
        machine.paused_until = 0;
        machine.process += 1;
        machine.crash = None;
        change(machine);
        let process = machine.process;
        self.schedule(self.env.now + down, Event::Start(id, process));
    }

    /// Lets half of the crashes happen within an operation of the log, if the log can do that.
    fn crash_later(&mut self, node: NodeId, step: &Step) -> bool {
        let mut random = Random::new(self.plan.seed, u64::from(step.number) << 32 | 1);
        let is_within = random.chance(500);
        let machine = self.machines.get_mut(&node);
        let Some(machine) = machine.filter(|m| is_within && m.node.process.is_some()) else {
            return false;
        };
        let log = machine.node.disk.log.as_mut();
        let is_later = log.is_some_and(|log| log.stop_later(&mut random));
        machine.crash = is_later.then(|| step.clone());
        is_later
    }

    /// Ends the processes that have stopped within an operation of their log. What they sent then is lost.
    pub(super) fn crash_stopped(&mut self) {
        let stopped = |(id, machine): (&NodeId, &mut Machine<L>)| {
            let log = machine.node.disk.log.as_ref();
            let crash = machine.crash.take_if(|_| log.is_some_and(L::has_stopped));
            Some((*id, crash?))
        };
        let stopped: Vec<_> = self.machines.iter_mut().filter_map(stopped).collect();
        for (node, step) in stopped {
            self.env.stats.count("crashes within an operation");
            self.env
                .note(|| format!("node {node} stops: {:?}", step.action));
            self.env.outbox.retain(|(from, ..)| *from != node);
            self.crash(&step);
        }
    }

    fn crash(&mut self, step: &Step) {
        match step.action {
            Action::Kill(node, time) => {
                self.env.stats.count("processes killed");
                self.crashed(node, false);
                self.stop(node, time, |_| {});
            }
            Action::LosePower(node, time) => {
                self.env.stats.count("power losses");
                self.crashed(node, !self.plan.acks_after_sync);
                let mut random = Random::new(self.plan.seed, u64::from(step.number) << 32);
                self.stop(node, time, |machine| {
                    machine.node.disk.after_power_loss = true;
                    if let Some(log) = &mut machine.node.disk.log {
                        log.lose_power(&mut random);
                    }
                });
            }
            _ => {}
        }
    }

    /// Kills all nodes. The `victim` loses records above its checkpoint, unless the cluster has not recovered from such a loss yet.
    fn lose_tail(&mut self, victim: NodeId, down: Millis, step: &Step) {
        let mut random = Random::new(self.plan.seed, u64::from(step.number) << 32);
        let is_only_loss = !self.env.checker.has_open_loss(&self.controller.image);
        for node in self.plan.node_ids() {
            let loses = node == victim && is_only_loss;
            self.env.stats.count(if loses {
                "tails lost"
            } else {
                "processes killed"
            });
            self.crashed(node, loses);
            let down = down + random.range(0, 300);
            self.stop(node, down, |machine| {
                let disk = &mut machine.node.disk;
                if let Some(log) = disk.log.as_mut().filter(|_| loses) {
                    log.lose_tail(disk.checkpoint.end);
                }
            });
        }
    }

    pub(super) fn step(&mut self, step: &Step) {
        let now = self.env.now;
        self.env
            .note(|| format!("step {}: {:?}", step.number, step.action));
        match step.action.clone() {
            Action::Kill(node, _) | Action::LosePower(node, _) => {
                if !self.crash_later(node, step) {
                    self.crash(step);
                }
            }
            Action::LoseDisk(node, time) => {
                self.env.stats.count("disks lost");
                self.crashed(node, true);
                self.stop(node, time, |m| m.node.disk = Disk::empty());
            }
            Action::RestoreDisk(node, time) => {
                self.env.stats.count("disks restored");
                self.crashed(node, true);
                self.stop(node, time, |machine| {
                    machine.node.disk = machine.copy.take().unwrap_or_else(Disk::empty);
                });
            }
            Action::LoseTail(node, time) => self.lose_tail(node, time, step),
            Action::FindDamage(node) => {
                self.env.stats.count("damaged logs");
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.node.disk.is_log_damaged = machine.node.disk.log.is_some();
                }
            }
            Action::Pause(node, time) => {
                self.env.stats.count("pauses");
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.paused_until = now + time;
                }
            }
            Action::FillDisk(node, time) => {
                self.env.stats.count("disks full");
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.node.set_log_failed(&mut self.env, true);
                    self.schedule(now + time, Event::FreeDisk(node));
                }
            }
            Action::SlowDisk(node, time) => {
                self.env.stats.count("slow disks");
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.slow_until = now + time;
                }
            }
            Action::Cut(from, to, time) => {
                self.env.stats.count("links cut");
                self.network.cut(from, to, now + time);
            }
            Action::SetClock(ahead) => {
                let wrong = self
                    .plan
                    .wrong_clock
                    .and_then(|(node, _)| self.machines.get_mut(&node));
                if let Some(machine) = wrong {
                    self.env.stats.count("clocks set");
                    machine.node.clock_ahead = ahead;
                }
            }
            Action::Produce { .. } | Action::Cancel(_) | Action::Latest => {
                self.clients
                    .begin(&mut self.env, step, &self.controller.image);
            }
            action => self.administer(&action),
        }
    }

    fn administer(&mut self, action: &Action) {
        match action {
            Action::HandOver(target) => {
                self.controller.hand_over(&mut self.env, *target);
            }
            Action::Reassign(to) => {
                let change = |p: &mut ConfiguredPartition| isr_change::reassign(p, to);
                self.controller
                    .change(&mut self.env, |image, _| change(&mut image.partition));
            }
            Action::CancelReassignment => self.controller.change(&mut self.env, |image, _| {
                isr_change::cancel_reassignment(&mut image.partition, &image.nodes);
            }),
            Action::SetMinIsr(min_isr) => self.controller.change(&mut self.env, |image, _| {
                image.partition.min_insync_replicas = *min_isr;
                image.partition.partition_epoch += 1;
            }),
            _ => {}
        }
    }
}
