//! A node of a simulated cluster. It passes events to the state machines and does what they decide.

use std::rc::Rc;

use common::units::NodeId;

use super::derived::{Checkpoint, Derived};
use super::env::Env;
use super::following::Following;
use super::leading::Leading;
use super::log::Role;
use super::message::{CLIENTS, CONTROLLER, Heartbeat, Image, KnownLoss, Message, Ticket};
use super::simulated_log::SimulatedLog;
use super::waits::{Committed, Waits};
use crate::{
    BrokerEpoch, LeaderEpoch, Millis,
    clocks::{Clocks, Now, Verdict},
    election::CandidateLog,
    in_sync::InSyncReplicas,
    registration::Registration,
    repair::{self, Condition},
};

const HEARTBEAT_MS: Millis = 400;
const CHECKPOINT_MS: Millis = 300;
/// Records younger than this are kept. Clients send a record again only for a shorter time.
const RETENTION_MS: Millis = 4_000;

/// What survives the process.
#[derive(Debug)]
pub(super) struct Disk<L> {
    /// The starts from this disk, from the last one on that is known to be registered.
    pub(super) starts: Vec<u64>,
    pub(super) log: Option<L>,
    pub(super) checkpoint: Checkpoint,
    pub(super) after_power_loss: bool,
    /// The loss of records that the node may not have reported yet.
    loss: KnownLoss,
    /// Whether the node has found damage in its log. It finds it again after each start.
    pub(super) is_log_damaged: bool,
}

/// The node's part in the partition.
#[derive(Debug)]
pub(super) enum Part {
    /// It has not applied the metadata yet, or has no replica.
    None,
    /// It copies the leader's log.
    Follower(Following),
    /// It leads.
    Leader(Box<Leading>),
}

/// A running process.
#[derive(Debug)]
pub(super) struct Process {
    /// The random number of this start.
    start: u64,
    /// What the disk had before.
    earlier: Vec<u64>,
    /// The node's start in the metadata.
    known: Option<u64>,
    /// Whether the log is new since the replica was marked as damaged.
    is_replaced: bool,
    pub(super) broker_epoch: Option<BrokerEpoch>,
    pub(super) image: Option<Rc<Image>>,
    pub(super) clocks: Clocks,
    pub(super) waits: Waits,
    pub(super) derived: Derived,
    pub(super) part: Part,
    next_heartbeat: Millis,
    next_checkpoint: Millis,
    /// Log ends, each with its time, for retention.
    log_ends: std::collections::VecDeque<(Millis, i64)>,
}

/// The settings of a node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    /// `flush.policy=ack`, not `os`.
    pub(super) acks_after_sync: bool,
    /// `replica.lag.time.max.ms`.
    pub(super) lag_ms_max: Millis,
    /// How much one fetch returns.
    pub(super) fetch_frames_max: usize,
    /// See [`super::Plan::push_window`].
    pub(super) push_window: usize,
}

/// A node.
#[derive(Debug)]
pub(super) struct Node<L> {
    pub(super) id: NodeId,
    pub(super) settings: Settings,
    /// How many random numbers were drawn for starts.
    pub(super) drawn_starts: u64,
    /// How far its wall clock is ahead.
    pub(super) clock_ahead: Millis,
    /// Whether its log cannot continue.
    pub(super) log_failed: bool,
    pub(super) disk: Disk<L>,
    pub(super) process: Option<Process>,
}

impl<L: SimulatedLog> Node<L> {
    pub(super) const fn now(&self, now: Millis) -> Now {
        Now {
            wall: now + self.clock_ahead,
            monotonic: now,
        }
    }

    /// Starts the process: opens the log, and registers.
    pub(super) fn start(&mut self, env: &mut Env<L::Slice>) {
        let disk = &mut self.disk;
        self.drawn_starts += 1;
        let start = self.drawn_starts;
        let earlier = disk.starts.clone();
        disk.starts.push(start);
        let lost_power = std::mem::take(&mut disk.after_power_loss);
        disk.loss.log |= disk.log.is_none();
        disk.loss.unsynced |= lost_power && !self.settings.acks_after_sync;
        let mut derived = Derived::default();
        if let Some(log) = &mut disk.log {
            log.open(disk.checkpoint.end);
            let log_end = log.offsets().log_end;
            disk.loss.log |= log_end < disk.checkpoint.end;
            // A crash can come between a new start of the log and of what is derived from it.
            let kept = log.offsets().first_kept..=log_end;
            if !kept.contains(&disk.checkpoint.end) {
                env.checker.started_anew(self.id);
                disk.checkpoint = Checkpoint {
                    end: log.offsets().first_kept,
                    ..Checkpoint::default()
                };
            }
            derived = Derived::open(&disk.checkpoint, log);
        }
        self.process = Some(Process {
            start,
            earlier,
            known: None,
            is_replaced: false,
            broker_epoch: None,
            image: None,
            clocks: Clocks::new(1_000),
            waits: Waits::default(),
            derived,
            part: Part::None,
            next_heartbeat: env.now,
            next_checkpoint: env.now + CHECKPOINT_MS,
            log_ends: std::collections::VecDeque::new(),
        });
        env.note(|| format!("node {} starts, {:?}", self.id, self.disk.loss));
        self.tick(env);
    }

    pub(super) fn receive(
        &mut self,
        env: &mut Env<L::Slice>,
        from: NodeId,
        message: Message<L::Slice>,
    ) {
        let now = self.now(env.now);
        let Some(process) = &mut self.process else {
            return;
        };
        match message {
            Message::Metadata(image) => self.apply_image(env, &image),
            Message::Clock(wall) => process.clocks.measure(from, wall, now),
            Message::RestoredCopy(start) if start == process.start => self.start_empty(env),
            Message::IsrRefused(proposal, refusal) => {
                if let (Part::Leader(leading), Some(image)) = (&mut process.part, &process.image) {
                    leading.replicas.refused(&proposal, refusal, &image.nodes);
                }
            }
            Message::Fetch(request) => self.serve_fetch(env, request),
            Message::Ack(ack) => self.take_ack(env, &ack),
            Message::Response(response, position, units) => {
                self.take_response(env, &response, position, units.as_ref());
            }
            Message::FetchRefused(number) => {
                if let Part::Follower(following) = &mut process.part {
                    following.end_fetch(number);
                }
                return;
            }
            Message::Request(attempt, request) => self.serve_client(env, attempt, request),
            _ => {}
        }
        self.advance(env);
    }

    /// Goes on with what an event has made possible.
    pub(super) fn advance(&mut self, env: &mut Env<L::Slice>) {
        match self.process.as_ref().map(|p| &p.part) {
            Some(Part::Leader(_)) => self.advance_leader(env),
            Some(Part::Follower(_)) => self.advance_follower(env),
            _ => {}
        }
    }

    /// Replaces a disk that the cluster does not accept by an empty one.
    fn start_empty(&mut self, env: &mut Env<L::Slice>) {
        self.disk = Disk::empty();
        self.start(env);
    }

    fn apply_image(&mut self, env: &mut Env<L::Slice>, image: &Rc<Image>) {
        let Some(process) = &mut self.process else {
            return;
        };
        if process
            .image
            .as_ref()
            .is_some_and(|known| known.version >= image.version)
        {
            return;
        }
        let own = image.nodes.get(&self.id);
        // A node never acts on metadata that does not know this start of it.
        let Some(own) = own.filter(|n| n.start == process.start) else {
            process.known = own.map(|n| n.start);
            process.next_heartbeat = env.now;
            return;
        };
        self.disk.starts = vec![process.start];
        self.disk.loss.log = false;
        self.disk.loss.unsynced &= image.partition.unproven.contains(&self.id);
        process.broker_epoch = Some(own.broker_epoch);
        process.image = Some(Rc::clone(image));
        let partition = &image.partition;
        let must_replace = repair::must_replace(partition, self.id);
        process.is_replaced =
            must_replace || process.is_replaced && partition.damaged.contains(&self.id);
        if must_replace || !partition.replicas.contains(&self.id) {
            self.leave_epoch(env, partition.leader_epoch);
            (self.disk.log, self.disk.is_log_damaged) = (None, false);
            return;
        }
        let log = self.disk.log.get_or_insert_with(|| {
            self.disk.checkpoint = Checkpoint::default();
            process.derived = Derived::default();
            env.checker.started_anew(self.id);
            L::create(self.settings.acks_after_sync)
        });
        let is_new = matches!(process.part, Part::None);
        if is_new || log.offsets().epoch != partition.leader_epoch {
            self.begin_epoch(env, image);
        } else if let Part::Leader(leading) = &mut process.part {
            leading.replicas.update(partition);
        }
    }

    /// Ends what belongs to the last epoch.
    fn leave_epoch(&mut self, env: &mut Env<L::Slice>, epoch: LeaderEpoch) {
        let (Some(process), Some(log)) = (&mut self.process, &self.disk.log) else {
            return;
        };
        let nothing = Committed {
            epoch,
            end: -1,
            confirmed: 0,
        };
        for ticket in process.waits.ended(nothing) {
            answer(env, self.id, epoch, ticket);
        }
        if let Part::Leader(_) = std::mem::replace(&mut process.part, Part::None) {
            // Its state has the effects of records that may be truncated.
            process.derived = Derived::open(&self.disk.checkpoint, log);
        }
    }

    fn begin_epoch(&mut self, env: &mut Env<L::Slice>, image: &Image) {
        let epoch = image.partition.leader_epoch;
        self.leave_epoch(env, epoch);
        let (Some(process), Some(log)) = (&mut self.process, &mut self.disk.log) else {
            return;
        };
        process.log_ends.clear();
        if image.partition.leader == Some(self.id) {
            log.begin_epoch(epoch, Role::Leader);
            env.note(|| format!("node {} leads epoch {epoch}, {:?}", self.id, log.offsets()));
            env.checker.leads(self.id, epoch, log);
            let first_fire = process.derived.apply_tail(log);
            let replicas =
                InSyncReplicas::new(self.id, &image.partition, self.settings.lag_ms_max, env.now);
            let leading = Leading::new(replicas, first_fire, log.offsets().log_end, env.now);
            process.part = Part::Leader(Box::new(leading));
        } else {
            log.begin_epoch(epoch, Role::Follower);
            let broker_epoch = process.broker_epoch.unwrap_or_default();
            process.part = Part::Follower(Following::new(self.id, broker_epoch));
        }
    }

    /// The log cannot continue, or can again.
    pub(super) fn set_log_failed(&mut self, env: &mut Env<L::Slice>, failed: bool) {
        self.log_failed = failed;
        if self.process.is_some() {
            self.send_heartbeat(env, self.now(env.now));
        }
    }

    /// Does what is due at certain times.
    pub(super) fn tick(&mut self, env: &mut Env<L::Slice>) {
        let now = self.now(env.now);
        let Some(process) = &mut self.process else {
            return;
        };
        if env.now >= process.next_heartbeat {
            process.next_heartbeat = env.now + HEARTBEAT_MS;
            self.send_heartbeat(env, now);
        }
        self.advance(env);
        self.write_checkpoint(env);
    }

    fn send_heartbeat(&self, env: &mut Env<L::Slice>, now: Now) {
        let Some(process) = &self.process else {
            return;
        };
        let (Some(image), Some(broker_epoch)) = (&process.image, process.broker_epoch) else {
            let registration = Registration {
                node: self.id,
                start: process.start,
                earlier: process.earlier.clone(),
                replaces: process.known,
            };
            env.send(
                self.id,
                CONTROLLER,
                Message::Register(registration, self.disk.loss),
            );
            return;
        };
        let log = self.disk.log.as_ref().map(|log| {
            let log_end = log.offsets().log_end;
            let last_epoch = log.epochs().last_epoch(log_end).unwrap_or(-1);
            CandidateLog {
                node: self.id,
                last_epoch,
                log_end,
                high_watermark: log.offsets().high_watermark,
                is_cut: false,
                damage_end: if self.disk.is_log_damaged { log_end } else { 0 },
                lost_unsynced: self.disk.loss.unsynced,
            }
        });
        let condition = match (self.disk.is_log_damaged, process.is_replaced) {
            (true, _) => Condition::Damaged,
            (false, true) => Condition::Replaced,
            (false, false) => Condition::Unknown,
        };
        let estimate = process.clocks.estimate(now);
        if let Some(estimate) = estimate {
            env.checker.estimated(self.id, estimate, env.now);
        }
        let heartbeat = Heartbeat {
            node: self.id,
            broker_epoch,
            version: image.version,
            log,
            leader_epoch: image.partition.leader_epoch,
            repair: repair::next_report(&image.partition, self.id, condition),
            log_failed: self.log_failed,
            clock_is_off: estimate.is_some_and(|estimate| estimate.verdict == Verdict::Wrong),
        };
        env.send(self.id, CONTROLLER, Message::Heartbeat(heartbeat));
        for node in image.nodes.keys().filter(|n| **n != self.id) {
            env.send(self.id, *node, Message::Clock(now.wall));
        }
    }

    /// Writes what is derived from committed records, then removes old ones.
    fn write_checkpoint(&mut self, env: &mut Env<L::Slice>) {
        let (Some(process), Some(log)) = (&mut self.process, &mut self.disk.log) else {
            return;
        };
        if env.now < process.next_checkpoint {
            return;
        }
        process.next_checkpoint = env.now + CHECKPOINT_MS;
        let offsets = log.offsets();
        self.disk.checkpoint = process.derived.checkpoint(offsets.durable_end());
        env.checker.checkpointed(self.id, &self.disk.checkpoint);
        if !matches!(process.part, Part::Leader(_)) {
            return;
        }
        process.log_ends.push_back((env.now, offsets.durable_end()));
        let is_old = |(at, _): &(Millis, i64)| env.now - at > RETENTION_MS;
        while let Some((_, end)) = process.log_ends.pop_front_if(|e| is_old(e)) {
            let first_pending = process.derived.held.first_pending();
            log.remove_before(end.min(first_pending.unwrap_or(end)));
        }
    }
}

/// Answers a client.
pub(super) fn answer<S>(env: &mut Env<S>, node: NodeId, epoch: LeaderEpoch, ticket: Ticket) {
    env.checker.answered(&ticket, epoch);
    env.send(node, CLIENTS, Message::Answer(ticket));
}

impl<L: SimulatedLog> Disk<L> {
    /// Copies the disk.
    pub(super) fn copy(&self) -> Self {
        Self {
            log: self.log.as_ref().map(L::copy),
            checkpoint: self.checkpoint.clone(),
            starts: self.starts.clone(),
            after_power_loss: self.after_power_loss,
            loss: self.loss,
            is_log_damaged: self.is_log_damaged,
        }
    }
}

impl<L> Disk<L> {
    /// Returns an empty disk.
    pub(super) fn empty() -> Self {
        Self {
            starts: vec![],
            log: None,
            checkpoint: Checkpoint::default(),
            after_power_loss: false,
            loss: KnownLoss::default(),
            is_log_damaged: false,
        }
    }
}
