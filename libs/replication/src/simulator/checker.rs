//! The invariants. A history ends at the first one that does not hold.

use std::collections::{BTreeMap, BTreeSet};

use common::units::NodeId;

use super::derived::Checkpoint;
use super::log::{Frame, Log, ReadUpTo, Unit};
use super::message::{Answer, Attempt, Image, Request, Ticket};
use super::simulated_log::SimulatedLog;
use crate::{
    LeaderEpoch, Millis, Offset,
    clocks::{Estimate, Verdict},
};

/// How much too early a record may be visible: the right clocks differ by less than this.
const EARLY_MS_MAX: Millis = 200;
/// How far delayed messages and paused nodes can make a measurement lag.
const LAG_MS_MAX: Millis = 60_000;

/// An invariant that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant.
    pub invariant: &'static str,
    /// The value that was found instead.
    pub detail: String,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    due: Millis,
    settled_at: Option<Offset>,
}

/// Knows what every log must have.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// Every committed frame with its epoch, by offset.
    committed: Vec<(LeaderEpoch, Frame)>,
    /// The epoch in which each offset was committed.
    committed_in: Vec<LeaderEpoch>,
    appended: BTreeMap<(LeaderEpoch, Offset), Frame>,
    leaders: BTreeMap<LeaderEpoch, NodeId>,
    messages: BTreeMap<u64, Offset>,
    held: BTreeMap<Offset, Held>,
    acked: BTreeMap<u64, Offset>,
    answered: BTreeSet<Attempt>,
    latest: (LeaderEpoch, Offset),
    high_watermarks: BTreeMap<NodeId, (LeaderEpoch, Offset)>,
    /// Replicas that started anew know what is pending once they have copied up to here: the leader keeps no held record that is settled.
    complete_from: BTreeMap<NodeId, Offset>,
    /// Replicas that lost records and have not told the controller yet, each with its last start before.
    damaged: BTreeMap<NodeId, u64>,
    /// Epochs before an unclean election commit nothing that counts.
    first_epoch: LeaderEpoch,
    /// The replicas that have compared their logs with a leader after the last unclean election.
    compared: BTreeSet<NodeId>,
    /// Until the elected replica leads, it is not known what was lost.
    awaits_unclean_leader: bool,
    /// Whether a replica has lost records. What it acked before may still be committed.
    has_lost: bool,
    /// A commit of a leader: its end, how many replicas must have it, and the version of the leader's metadata.
    pub(super) newly_committed: Option<(Offset, usize, u64)>,
    pub(super) violation: Option<Violation>,
    /// How many comparisons were made.
    pub(super) checks: u64,
}

impl Checker {
    /// Checks what a node believes at the time `now`: the error of one clock must not move the bounds, unless the node knows that they are disputed.
    pub(super) fn estimated(&mut self, node: NodeId, estimate: Estimate, now: Millis) {
        let detail = || format!("node {node} estimates {estimate:?} at {now}");
        let is_near = |time: Millis| (time - now).abs() <= LAG_MS_MAX;
        let holds = if estimate.verdict == Verdict::Disputed {
            estimate.latest >= now - LAG_MS_MAX
        } else {
            is_near(estimate.earliest) && is_near(estimate.latest)
        };
        self.check("one wrong clock moves no time", holds, detail);
    }

    pub(super) fn fail(&mut self, invariant: &'static str, detail: impl FnOnce() -> String) {
        if self.violation.is_none() {
            let detail = detail();
            self.violation = Some(Violation { invariant, detail });
        }
    }

    fn check(&mut self, invariant: &'static str, holds: bool, detail: impl FnOnce() -> String) {
        self.checks += 1;
        if !holds {
            self.fail(invariant, detail);
        }
    }

    /// A leader has appended a unit.
    pub(super) fn appended(&mut self, unit: &Unit) {
        for (offset, frame) in unit.frames() {
            let known = self
                .appended
                .entry((unit.epoch, offset))
                .or_insert_with(|| frame.clone());
            let is_same = known == frame;
            let detail = || format!("epoch {}, offset {offset}: {frame:?}", unit.epoch);
            self.check(
                "epoch and offset identify one record for ever",
                is_same,
                detail,
            );
        }
    }

    /// A node begins to lead.
    pub(super) fn leads<L: SimulatedLog>(&mut self, node: NodeId, epoch: LeaderEpoch, log: &L) {
        let known = *self.leaders.entry(epoch).or_insert(node);
        let detail = || format!("nodes {known} and {node} lead in epoch {epoch}");
        self.check("an epoch has one leader", known == node, detail);
        if epoch < self.first_epoch {
            return;
        }
        let agreed = self.agreed_end(log);
        if self.awaits_unclean_leader {
            self.awaits_unclean_leader = false;
            // It was not in sync, so it may not have synced all that it has. It commits that part again.
            let kept = agreed.min(log.promised_end());
            self.forget_from(kept, log.offsets().first_kept);
        }
        // A node may learn late that it was elected, when others have led since.
        let earlier = self.committed_in.partition_point(|e| *e < epoch);
        let (end, own) = (
            Offset::try_from(earlier).unwrap_or(Offset::MAX),
            log.offsets(),
        );
        self.compared(node, epoch);
        if self.first_epoch > 0 {
            // Its own high watermark may be above what the election before this one left.
            let high_watermark = own.high_watermark.min(self.end());
            self.high_watermarks.insert(node, (epoch, high_watermark));
        }
        let detail = || format!("node {node} agrees up to {agreed} of {end}, {own:?}");
        self.check(
            "a new leader has every committed record",
            agreed >= end,
            detail,
        );
    }

    fn end(&self) -> Offset {
        Offset::try_from(self.committed.len()).unwrap_or(Offset::MAX)
    }

    /// Returns how far a log has the committed records.
    fn agreed_end<L: Log>(&self, log: &L) -> Offset {
        let mut end = log.offsets().first_kept;
        let units = log.read(end, ReadUpTo::Replica, usize::MAX);
        for unit in units.iter().flat_map(L::decode) {
            for (offset, frame) in unit.frames() {
                match self.at(offset) {
                    Some((epoch, known)) if *epoch == unit.epoch && known == frame => {
                        end = offset + 1;
                    }
                    _ => return end,
                }
            }
        }
        end
    }

    fn at(&self, offset: Offset) -> Option<&(LeaderEpoch, Frame)> {
        self.committed.get(usize::try_from(offset).ok()?)
    }

    /// An unclean election may lose committed records. The metadata says so.
    pub(super) fn elected_unclean(&mut self, epoch: LeaderEpoch) {
        self.first_epoch = epoch;
        self.awaits_unclean_leader = true;
        self.compared.clear();
    }

    fn forget_from(&mut self, end: Offset, first_kept: Offset) {
        let kept = usize::try_from(end).unwrap_or_default();
        self.committed.truncate(kept);
        self.committed_in.truncate(kept);
        self.messages.retain(|_, at| *at < end);
        self.acked.retain(|_, at| *at < end);
        // Of a record that was settled in the lost part, the new leader may have nothing.
        let is_gone = |at: Offset, held: &Held| at < first_kept && held.settled_at >= Some(end);
        self.held
            .retain(|at, held| *at < end && !is_gone(*at, held));
        for held in self.held.values_mut() {
            held.settled_at.take_if(|at| *at >= end);
        }
        self.high_watermarks.clear();
        self.latest.1 = 0;
    }

    /// Compares what a log has committed since the last call.
    pub(super) fn committed<L: Log>(&mut self, node: NodeId, now: Millis, log: &L) {
        let offsets = log.offsets();
        let counts = offsets.epoch >= self.first_epoch && !self.awaits_unclean_leader;
        // After an unclean election, a replica may still have records that are no longer committed.
        let trusts_old = self.first_epoch == 0;
        let first = if trusts_old {
            offsets.first_kept
        } else {
            offsets.high_watermark
        };
        let entry = self.high_watermarks.entry(node).or_insert((-1, first));
        let (known_epoch, before) = *entry;
        if !counts || known_epoch == offsets.epoch && before == offsets.high_watermark {
            return;
        }
        *entry = (offsets.epoch, offsets.high_watermark);
        let rises = known_epoch != offsets.epoch || before <= offsets.high_watermark;
        let detail = || format!("node {node} from {before}, {offsets:?}");
        self.check(
            "the high watermark never falls within an epoch",
            rises,
            detail,
        );
        let from = before.max(offsets.first_kept).min(offsets.high_watermark);
        let units = log.read(from, ReadUpTo::HighWatermark, usize::MAX);
        for unit in units.iter().flat_map(L::decode) {
            for (offset, frame) in unit.frames() {
                self.commit((node, offsets.epoch), now, unit.epoch, offset, frame);
            }
        }
    }

    fn commit(
        &mut self,
        (node, committed_in): (NodeId, LeaderEpoch),
        now: Millis,
        epoch: LeaderEpoch,
        offset: Offset,
        frame: &Frame,
    ) {
        if let Some((known_epoch, known)) = self.at(offset) {
            let agrees = *known_epoch == epoch && known == frame;
            let detail = format!(
                "node {node}, offset {offset}: {frame:?} of epoch {epoch}, not {known:?} of {known_epoch}"
            );
            self.check(
                "committed records are equal on all replicas",
                agrees,
                || detail,
            );
            return;
        }
        let is_next = offset == self.end();
        self.check("commits have no gaps", is_next, || {
            format!("node {node} at {offset}")
        });
        self.committed.push((epoch, frame.clone()));
        self.committed_in.push(committed_in);
        match frame {
            Frame::Data { message } => self.store(*message, offset),
            Frame::Hold { message, due } => {
                self.store(*message, offset);
                let settled_at = None;
                self.held.insert(
                    offset,
                    Held {
                        due: *due,
                        settled_at,
                    },
                );
            }
            Frame::Fire { schedule } => {
                let due = self.settle(*schedule, offset);
                let early = due.map_or(0, |due| due - now);
                let detail = || format!("{schedule} is visible {early} ms early");
                self.check(
                    "a held record is not delivered early",
                    early <= EARLY_MS_MAX,
                    detail,
                );
            }
            Frame::Cancel { schedule } => {
                self.settle(*schedule, offset);
            }
        }
    }

    fn store(&mut self, message: u64, offset: Offset) {
        let known = *self.messages.entry(message).or_insert(offset);
        let detail = || format!("{message} at {known} and {offset}");
        self.check("a record is stored once", known == offset, detail);
    }

    fn settle(&mut self, schedule: Offset, offset: Offset) -> Option<Millis> {
        let held = self.held.get_mut(&schedule);
        let pending = held.filter(|h| h.settled_at.is_none());
        let due = pending.map(|held| {
            held.settled_at = Some(offset);
            held.due
        });
        let detail = || format!("{schedule} again, or never held, at {offset}");
        self.check(
            "a held record is delivered or cancelled once",
            due.is_some(),
            detail,
        );
        due
    }

    /// A replica's log agrees with that of the leader.
    pub(super) fn compared(&mut self, node: NodeId, epoch: LeaderEpoch) {
        if epoch >= self.first_epoch {
            self.compared.insert(node);
        }
    }

    /// A node has written what it derived from committed records.
    pub(super) fn checkpointed(&mut self, node: NodeId, checkpoint: &Checkpoint) {
        let end = checkpoint.end;
        let is_complete = self
            .complete_from
            .get(&node)
            .is_none_or(|from| end >= *from);
        let is_compared = self.first_epoch == 0 || self.compared.contains(&node);
        if !is_compared || self.awaits_unclean_leader || !is_complete {
            return;
        }
        let is_pending = |h: &Held| h.settled_at.is_none_or(|at| at >= end);
        let pending = self.held.range(..end).filter(|(_, h)| is_pending(h));
        let pending: Vec<_> = pending.map(|(at, held)| (*at, held.due)).collect();
        let is_same = pending == checkpoint.pending;
        let detail = || format!("node {node}: {checkpoint:?}, not {pending:?}");
        self.check("pending is what was held and not settled", is_same, detail);
    }

    /// A replica has removed its log.
    pub(super) fn started_anew(&mut self, node: NodeId) {
        self.high_watermarks.remove(&node);
        self.complete_from.insert(node, self.end());
    }

    /// A node has lost records, or its process.
    pub(super) fn crashed(&mut self, node: NodeId, start: u64, is_damaged: bool) {
        self.high_watermarks.remove(&node);
        if is_damaged {
            self.damaged.insert(node, start);
            self.has_lost = true;
        }
    }

    /// The controller knows the node's last start.
    pub(super) fn registered(&mut self, node: NodeId, start: u64) {
        self.damaged.retain(|n, lost| *n != node || start <= *lost);
    }

    /// Returns whether a member of the ISR may still lack records that it has lost.
    pub(super) fn has_open_loss(&self, image: &Image) -> bool {
        !self.damaged.is_empty() || self.has_lost && !image.partition.unproven.is_empty()
    }

    /// Compares the metadata with a replica's log.
    pub(super) fn check_replica<L: SimulatedLog>(
        &mut self,
        image: &Image,
        node: NodeId,
        log: Option<&L>,
    ) {
        let partition = &image.partition;
        if partition.leader == Some(node) {
            let is_available = partition.is_available(&image.nodes, node);
            self.check("a leader is alive", is_available, || format!("node {node}"));
        }
        let may_lack =
            self.damaged.contains_key(&node) || self.has_lost && partition.unproven.contains(&node);
        let is_member = partition.isr.contains(&node) && !may_lack;
        if is_member && !self.awaits_unclean_leader {
            let (end, own) = (self.end(), log.map_or(0, L::promised_end));
            let detail = || format!("node {node} has {own} of {end}, ISR {:?}", partition.isr);
            self.check(
                "each member of the ISR has synced what is committed",
                own >= end,
                detail,
            );
        }
    }

    /// Counts the replicas that have synced what was just committed.
    pub(super) fn check_copies(&mut self, promised: impl Iterator<Item = Offset>, image: &Image) {
        // A leader with old metadata may count replicas that have left.
        let newly = self.newly_committed.take();
        let Some((end, needed, _)) = newly.filter(|(.., version)| *version == image.version) else {
            return;
        };
        let copies = promised.filter(|own| *own >= end).count();
        let holds = copies >= needed || self.has_lost;
        let detail = || format!("{copies} have {end}, not {needed}");
        self.check("min.insync.replicas have what is committed", holds, detail);
    }

    /// A node in `epoch` answers a client.
    pub(super) fn answered(&mut self, ticket: &Ticket, epoch: LeaderEpoch) {
        let Ticket {
            attempt,
            request,
            answer,
        } = ticket;
        let is_first = self.answered.insert(*attempt);
        self.check("a request is answered once", is_first, || {
            format!("{ticket:?}")
        });
        if epoch < self.first_epoch || self.awaits_unclean_leader {
            return;
        }
        match (request, answer) {
            (Request::Produce { message, .. }, Answer::Stored(offset)) => {
                let is_there = self.messages.get(message) == Some(offset);
                let known = self.at(*offset).cloned();
                let detail = || format!("{ticket:?} in epoch {epoch}, not {known:?}");
                self.check("an acked record is committed", is_there, detail);
                self.acked.insert(*message, *offset);
            }
            (Request::Cancel { schedule }, Answer::Cancelled | Answer::Settled) => {
                let held = self.held.get(schedule);
                // After a loss, the schedule id may be unknown, or that of another record.
                let is_lost = *answer == Answer::Settled && self.first_epoch > 0;
                let is_settled = is_lost || held.is_some_and(|h| h.settled_at.is_some());
                let detail = || format!("{ticket:?} in epoch {epoch}");
                self.check("a cancelled record is settled", is_settled, detail);
            }
            (_, Answer::Latest(offset)) if epoch >= self.latest.0 => {
                let before = std::mem::replace(&mut self.latest, (epoch, *offset));
                let detail = || format!("from {before:?} to {offset} in epoch {epoch}");
                self.check(
                    "the visible end never goes back",
                    *offset >= before.1,
                    detail,
                );
            }
            _ => {}
        }
    }

    /// Returns the committed offset of a message.
    pub(super) fn offset_of(&self, message: u64) -> Option<Offset> {
        self.messages.get(&message).copied()
    }

    /// Returns how many held records should have been delivered before `time`.
    pub(super) fn overdue(&self, time: Millis) -> usize {
        let is_overdue = |h: &&Held| h.settled_at.is_none() && h.due < time;
        self.held.values().filter(is_overdue).count()
    }

    /// Checks at the end that acked records are still there, and that a replica has everything.
    pub(super) fn finish<L: Log>(&mut self, node: NodeId, log: &L) {
        let (agreed, end) = (self.agreed_end(log), self.end());
        let detail = || format!("node {node} agrees up to {agreed} of {end}");
        self.check("in the end all logs are equal", agreed == end, detail);
        let is_there = |(message, at): (&u64, &Offset)| self.messages.get(message) == Some(at);
        let are_there = self.acked.iter().all(is_there);
        self.check("acked records stay", are_there, String::new);
    }
}
