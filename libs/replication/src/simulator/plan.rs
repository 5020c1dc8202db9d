//! What happens in a history: the cluster, its network, and the steps of clients, operators and faults. All of it follows from the seed.

use common::units::NodeId;

use super::random::Random;
use crate::Millis;

/// A step from outside. Faults end by themselves, so that each step can be left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A client sends a record, or a held one that is due after some time.
    Produce {
        /// When a held record is due.
        due_in: Option<Millis>,
        /// Whether an ordinary record follows in the same unit.
        and_data: bool,
        /// Whether the answer waits for the ISR.
        acks_all: bool,
    },
    /// A client cancels one of the held records.
    Cancel(i64),
    /// A client asks for the latest offset.
    Latest,
    /// The process of a node is killed, and starts again.
    Kill(NodeId, Millis),
    /// A node loses power, and starts again.
    LosePower(NodeId, Millis),
    /// A node stands still.
    Pause(NodeId, Millis),
    /// Messages from one node to another are lost. 0 is the controller.
    Cut(NodeId, NodeId, Millis),
    /// The log of a node cannot continue for a time: the disk is full.
    FillDisk(NodeId, Millis),
    /// A node's disk is slow.
    SlowDisk(NodeId, Millis),
    /// A node's disk is lost.
    LoseDisk(NodeId, Millis),
    /// A node starts from an old copy of its disk.
    RestoreDisk(NodeId, Millis),
    /// All nodes are killed, and one of them loses the end of its log without a trace.
    LoseTail(NodeId, Millis),
    /// A node finds damage in its log.
    FindDamage(NodeId),
    /// The node with the wrong clock gets another time.
    SetClock(Millis),
    /// The controller makes a node the leader.
    HandOver(NodeId),
    /// The partition moves.
    Reassign(Vec<NodeId>),
    /// The move is cancelled.
    CancelReassignment,
    /// The setting `min.insync.replicas` changes.
    SetMinIsr(usize),
}

/// How unreliable the network is, in messages of 1,000.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Noise {
    /// Lost.
    pub drop: i64,
    /// Doubled.
    pub double: i64,
    /// Delayed by up to 600 ms, so that others overtake them.
    pub delay: i64,
}

/// A history before it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// How many nodes there are.
    pub nodes: i32,
    /// The first replicas.
    pub replicas: Vec<NodeId>,
    /// The setting `min.insync.replicas`.
    pub min_isr: usize,
    /// `flush.policy=ack`, not `os`.
    pub acks_after_sync: bool,
    /// Whether unclean elections are allowed.
    pub unclean: bool,
    /// The setting `replica.lag.time.max.ms`.
    pub lag_ms_max: Millis,
    /// The node whose clock is wrong, and by how much it is ahead.
    pub wrong_clock: Option<(NodeId, Millis)>,
    /// How long a sync takes.
    pub sync_ms_max: Millis,
    /// The number of pushed units that a replica may leave without an ack. With 0, replicas fetch each response, as throttled ones do.
    pub push_window: usize,
    /// The network.
    pub noise: Noise,
    /// What happens.
    pub steps: Vec<Step>,
    /// When all faults end.
    pub end: Millis,
}

/// An action at a certain time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Identifies the step, also after others were left out.
    pub number: u32,
    /// The time.
    pub at: Millis,
    /// The action.
    pub action: Action,
}

impl Plan {
    /// Returns the history of a seed.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 1);
        let nodes = random.pick(&[3, 3, 3, 4, 5]).unwrap_or(3);
        let count = random.pick(&[2, 3, 3, 3, nodes]).unwrap_or(3);
        let min_isr = random.pick(&[1, 2, 2, 2]).unwrap_or(2);
        let mut noise = Noise::default();
        if random.chance(700) {
            noise = Noise {
                drop: random.range(0, 40),
                double: random.range(0, 60),
                delay: random.range(0, 80),
            };
        }
        let ahead = random.range(2_000, 10_000) * random.pick(&[1, -1]).unwrap_or(1);
        // A third of the errors have seconds, a third hours, and a third weeks.
        let ahead = ahead * 500_i64.pow((ahead.unsigned_abs() % 3) as u32);
        let has_wrong_clock = min_isr > 1 && random.chance(300);
        let wrong_clock =
            has_wrong_clock.then(|| (NodeId(random.range(1, nodes.into()) as i32), ahead));
        let mut plan = Self {
            seed,
            nodes,
            replicas: (1..=count).map(NodeId).collect(),
            min_isr,
            acks_after_sync: random.chance(800),
            unclean: random.chance(100),
            lag_ms_max: random.pick(&[1_500, 3_000, 10_000]).unwrap_or(3_000),
            wrong_clock,
            sync_ms_max: random.pick(&[8, 8, 8, 60, 300]).unwrap_or(8),
            push_window: random.pick(&[0, 2, 64, 64]).unwrap_or(0),
            noise,
            steps: vec![],
            // First the cluster starts.
            end: 500,
        };
        let faults = random.range(50, 400);
        let pace = random.pick(&[20, 60, 200]).unwrap_or(60);
        for number in 0..random.range(20, 90) as u32 {
            let action = if random.chance(faults) {
                plan.fault(&mut random)
            } else {
                client(&mut random)
            };
            plan.end += random.range(0, pace * 2);
            let at = plan.end;
            plan.steps.push(Step { number, at, action });
        }
        plan.add_damage();
        plan
    }

    /// Replaces faults of some histories by damage. A loss without a trace is survived only while a second replica has the records.
    fn add_damage(&mut self) {
        let is_silent = self.seed.is_multiple_of(4) && self.acks_after_sync && !self.unclean;
        if is_silent {
            self.min_isr = 2;
        }
        for step in &mut self.steps {
            step.action = match step.action.clone() {
                Action::LoseDisk(node, time) | Action::RestoreDisk(node, time) if is_silent => {
                    Action::LoseTail(node, time)
                }
                Action::SetMinIsr(1) if is_silent => Action::SetMinIsr(2),
                Action::Reassign(to) if is_silent && to.len() == 1 => Action::CancelReassignment,
                Action::FillDisk(node, _) if self.seed % 4 == 1 => Action::FindDamage(node),
                other => other,
            };
        }
    }

    /// Returns the ids of all nodes.
    pub(super) fn node_ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.nodes).map(NodeId)
    }

    fn fault(&self, random: &mut Random) -> Action {
        let node = NodeId(random.range(1, i64::from(self.nodes) + 1) as i32);
        let other = NodeId(random.range(0, i64::from(self.nodes) + 1) as i32);
        let brief = random.range(10, 600);
        let long = random.range(100, 4_000);
        let time = if random.chance(600) { brief } else { long };
        match random.range(0, 28) {
            0..5 => Action::Kill(node, time),
            5..9 => Action::LosePower(node, time),
            9..12 => Action::Pause(node, time),
            12..14 => Action::Cut(node, other, time),
            14 => Action::Cut(other, node, time),
            15..17 => Action::SlowDisk(node, long),
            17 => Action::LoseDisk(node, time),
            18 => Action::RestoreDisk(node, time),
            19 => Action::SetClock(random.range(-9_000, 9_000)),
            20..23 => Action::HandOver(node),
            23 => self.reassign(random),
            24 => Action::CancelReassignment,
            25..27 => Action::FillDisk(node, time),
            _ if self.wrong_clock.is_some() => Action::SetMinIsr(2),
            _ => Action::SetMinIsr(random.range(1, 4) as usize),
        }
    }

    fn reassign(&self, random: &mut Random) -> Action {
        let count = random.range(1, i64::from(self.nodes) + 1) as usize;
        let mut nodes: Vec<NodeId> = self.node_ids().collect();
        let from = random.range(0, i64::from(self.nodes)) as usize;
        nodes.rotate_left(from);
        // A wrong clock is only recognized among several.
        nodes.truncate(if self.wrong_clock.is_some() {
            count.max(2)
        } else {
            count
        });
        Action::Reassign(nodes)
    }
}

fn client(random: &mut Random) -> Action {
    match random.range(0, 20) {
        0..3 => Action::Cancel(random.range(0, 1_000)),
        3 => Action::Latest,
        _ => Action::Produce {
            due_in: random.chance(400).then(|| random.range(0, 3_000)),
            and_data: random.chance(300),
            acks_all: random.chance(800),
        },
    }
}
