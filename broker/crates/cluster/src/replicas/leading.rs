//! A partition that this node leads, and how far its other replicas are.

use std::{cmp::Reverse, collections::BTreeMap, ops::ControlFlow, sync::Arc, time::Duration};

use common::{
    blocking,
    units::{LeaderEpoch, NodeId, Offset},
};
use parking_lot::{Mutex, MutexGuard};
use partition::{OffsetAndEpoch, Partition};
use replication::{
    epochs::EpochHistory,
    fetch::{self, Ack, FetchOutcome, FetchRefusal, FetchRequest},
    in_sync::{InSyncReplicas, LeaderLog},
    isr_change::{IsrProposal, IsrRefusal},
    partition::{ConfiguredPartition, Nodes},
    takeover::Takeover,
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use super::{
    messages::{KnownOffsets, epochs_of, offsets_of},
    response_size::{ResponseSize, Round},
};

/// The replicas in sync can change while a deletion waits for them, so that they are looked up again after this time.
const DELETION_WAIT: Duration = Duration::from_millis(100);
/// How long to wait for newer metadata before an ISR is proposed again.
const PROPOSE_AGAIN: Duration = Duration::from_millis(200);

/// A partition that this node leads, in one leader epoch.
#[derive(Debug)]
pub(super) struct LedPartition {
    pub(super) partition: Arc<Partition>,
    pub(super) epoch: LeaderEpoch,
    /// The log end when this node began to lead.
    began_at: Offset,
    /// The time from which the clock of `replicas` counts.
    started: Instant,
    state: Mutex<State>,
    /// Acks take turns while the log is locked, so that a window of them blocks only one thread.
    ack_turn: tokio::sync::Mutex<()>,
    /// Notified when another replica has a new log start offset.
    log_start_moved: Notify,
}

#[derive(Debug)]
struct State {
    replicas: InSyncReplicas,
    takeover: Takeover,
    proposed_at: Option<Instant>,
    /// Records of clients are refused up to this time, because another epoch is about to begin.
    leaving_until: Option<Instant>,
    /// The offset from which each replica last got units.
    sent_from: BTreeMap<NodeId, Offset>,
    /// The size of the responses to each replica that has had to catch up.
    response_sizes: BTreeMap<NodeId, ResponseSize>,
}

impl LedPartition {
    /// Begins to lead. `started` is the time from which all partitions count.
    pub(super) fn new(
        node: NodeId,
        partition: Arc<Partition>,
        rules: &ConfiguredPartition,
        lag_max: Duration,
        started: Instant,
    ) -> Self {
        let lag_ms_max = i64::try_from(lag_max.as_millis()).unwrap_or(i64::MAX);
        let replicas = InSyncReplicas::new(node, rules, lag_ms_max, millis(started));
        let first_fire = first_uncommitted_fire(&partition).map(|first| first.0);
        let led = Self {
            epoch: partition.leader_epoch(),
            began_at: partition.began_at(),
            partition,
            started,
            state: Mutex::new(State {
                replicas,
                takeover: Takeover::begin(first_fire, millis(started)),
                proposed_at: None,
                leaving_until: None,
                sent_from: BTreeMap::new(),
                response_sizes: BTreeMap::new(),
            }),
            ack_turn: tokio::sync::Mutex::new(()),
            log_start_moved: Notify::new(),
        };
        led.limit(&led.state());
        led
    }

    /// Locks the state. Its holder can wait for the log, and so for the disk.
    fn state(&self) -> MutexGuard<'_, State> {
        blocking::lock_in_place(&self.state)
    }

    /// Returns the time until which records of the last leader are withheld.
    pub(super) fn withholds_until(&self) -> Option<Instant> {
        let until_ms = self.state().takeover.withholds_until()?;
        Some(self.started + Duration::from_millis(until_ms.unsigned_abs()))
    }

    /// Lets the log commit what is not withheld any more.
    pub(super) fn release_withheld(&self) {
        self.limit(&self.state());
    }

    /// Tells the log how far it may commit, and the requests that wait what the replicas have confirmed.
    fn limit(&self, state: &State) {
        let end = self.publish_progress(state);
        self.partition.log().limit_commit(self.epoch, end);
    }

    /// Does the part of [`Self::limit`] that needs no lock of the log. Returns how far the log may commit.
    fn publish_progress(&self, state: &State) -> Offset {
        let withheld_from = state.takeover.commit_limit(millis(self.started));
        let end = state.replicas.commit_limit().min(withheld_from);
        let confirmations = self.partition.confirmations();
        confirmations.set_confirmed(self.epoch, state.replicas.confirmed());
        self.partition
            .set_followers_start(Offset(state.replicas.kept_from()));
        let log = self.partition.log();
        log.set_replicated_to(Offset(state.replicas.replicated_to()));
        Offset(end)
    }

    /// Applies the new replicas and in-sync replicas of the partition.
    pub(super) fn update(&self, rules: &ConfiguredPartition) {
        let mut state = self.state();
        state.replicas.update(rules);
        self.limit(&state);
    }

    fn epochs(&self) -> EpochHistory {
        let mut epochs = epochs_of(self.partition.log());
        // Without an entry for the takeover, another leader could not tell where this one began.
        if epochs.start_of(self.epoch.0).is_none() {
            epochs.begin(self.epoch.0, self.began_at.0);
        }
        epochs
    }

    /// Compares the replica's log with this one, and notes how far the replica is.
    pub(super) fn validate(
        &self,
        request: &FetchRequest,
        known: KnownOffsets,
        rules: &ConfiguredPartition,
        nodes: &Nodes,
    ) -> Result<FetchOutcome, FetchRefusal> {
        let log = self.partition.log();
        let outcome = fetch::validate(request, rules, nodes, &self.epochs(), &offsets_of(log))?;
        if outcome == FetchOutcome::Append {
            let mut state = self.state();
            let (log_end, now) = (log.offsets().log_end.0, millis(self.started));
            state.replicas.fetched(request, log_end, now);
            let start = known.log_start.unwrap_or(i64::MAX);
            if state.replicas.report_start(request.node, start) {
                self.log_start_moved.notify_waiters();
            }
            self.limit(&state);
        }
        Ok(outcome)
    }

    /// See [`InSyncReplicas::takes_pushes`].
    pub(super) fn takes_pushes(&self, request: &FetchRequest) -> Option<i64> {
        self.state().replicas.takes_pushes(request)
    }

    /// See [`InSyncReplicas::waited_at_end`].
    pub(super) fn waited_at_end(&self, node: NodeId, end: Offset) {
        let now = millis(self.started);
        self.state().replicas.waited_at_end(node, end.0, now);
    }

    /// Returns the most bytes of the response to a replica that is neither in sync nor throttled.
    pub(super) fn catch_up_bytes(&self, request: &FetchRequest) -> usize {
        let round = Round {
            at: Instant::now(),
            replica_end: request.offset,
            leader_end: self.partition.offsets().log_end.0,
        };
        let sizes = &mut self.state().response_sizes;
        sizes.entry(request.node).or_default().next(round)
    }

    /// Notes that a replica gets units from this offset on. Returns whether it has got them before.
    pub(super) fn note_sent(&self, node: NodeId, from: Offset) -> bool {
        self.state().sent_from.insert(node, from) >= Some(from)
    }

    /// Returns whether this node still leads in the same epoch.
    pub(super) fn is_current(&self) -> bool {
        self.partition.leads() && self.partition.leader_epoch() == self.epoch
    }

    /// Refuses records of clients up to this time. Returns the log end behind all that were taken.
    pub(super) fn leave(&self, until: Instant) -> OffsetAndEpoch {
        self.state().leaving_until = Some(until);
        self.partition.leave(self.epoch);
        OffsetAndEpoch {
            offset: self.partition.offsets().log_end,
            epoch: self.epoch,
        }
    }

    /// Takes records of clients again if the time of [`Self::leave`] is over, and no other epoch has begun.
    pub(super) fn stay(&self) {
        let mut state = self.state();
        let is_over = state.leaving_until.take_if(|at| *at <= Instant::now());
        if is_over.is_some() {
            self.partition.stay(self.epoch);
        }
    }

    /// Waits until the replicas that can lead next have deleted the records below `start`, or for a short time. Returns whether they have.
    pub(super) async fn wait_until_deleted(&self, start: Offset) -> bool {
        let moved = self.log_start_moved.notified();
        let has_deleted = self.state().replicas.deleted_to() >= start.0;
        if !has_deleted {
            let _ = timeout(DELETION_WAIT, moved).await;
        }
        has_deleted
    }

    /// Takes in what a replica has synced.
    pub(super) async fn acked(&self, ack: &Ack) {
        let _turn = self.ack_turn.lock().await;
        let mut state = self.state();
        self.note_ack(&mut state, ack);
        self.limit(&state);
    }

    /// Works like [`Self::acked`], unless the state or the log is locked. If this returns false, the ack must be taken in again.
    pub(super) fn try_acked(&self, ack: &Ack) -> bool {
        let Some(mut state) = self.state.try_lock() else {
            return false;
        };
        self.note_ack(&mut state, ack);
        let end = self.publish_progress(&state);
        self.partition.log().try_limit_commit(self.epoch, end)
    }

    fn note_ack(&self, state: &mut State, ack: &Ack) {
        let log_end = self.partition.offsets().log_end.0;
        state.replicas.acked(ack, log_end, millis(self.started));
    }

    /// Returns whether another ISR should be proposed, or one is proposed.
    pub(super) fn wants_isr_change(&self, nodes: &Nodes) -> bool {
        let replicas = &mut self.state().replicas;
        let (log, now) = (self.leader_log(), millis(self.started));
        replicas.await_confirmation(self.partition.confirmations().requested(), now);
        replicas.proposed().is_some() || replicas.wants_change(nodes, log, now)
    }

    /// Returns whether producers wait for a replica that is not in sync: it is about to join, or too few others are in sync.
    pub(super) fn waits_for(&self, node: NodeId, nodes: &Nodes) -> bool {
        let is_joining = self.state().replicas.is_joining(node);
        is_joining || self.is_stalled(nodes)
    }

    /// Returns whether nothing is committed, because too few members of the ISR keep up.
    pub(super) fn is_stalled(&self, nodes: &Nodes) -> bool {
        let replicas = &self.state().replicas;
        replicas.needs_member(nodes, self.leader_log(), millis(self.started))
    }

    /// Sorts replicas so that those with the most records come first.
    pub(super) fn sort_by_progress(&self, replicas: &mut [NodeId]) {
        let state = self.state();
        replicas.sort_by_key(|node| Reverse(state.replicas.synced_by(*node)));
    }

    /// Returns the replicas that lack records, each with their number.
    pub(super) fn behind(&self, rules: &ConfiguredPartition) -> Vec<(NodeId, i64)> {
        let state = self.state();
        let log_end = self.partition.offsets().log_end.0;
        let others = rules.replicas.iter().copied();
        let behind = others.filter_map(|node| {
            let records = log_end - state.replicas.synced_by(node)?;
            (records > 0).then_some((node, records))
        });
        behind.collect()
    }

    /// Returns about how many bytes the last `records` of the log have.
    pub(super) fn bytes_of(&self, records: i64) -> i64 {
        let log = self.partition.log();
        let bytes = log.bytes_from(log.offsets().log_end.plus(-records));
        bytes.try_into().unwrap_or(i64::MAX)
    }

    fn leader_log(&self) -> LeaderLog {
        let offsets = self.partition.offsets();
        LeaderLog {
            epoch_start: Some(self.began_at.0),
            log_start: offsets.log_start.0,
            high_watermark: offsets.high_watermark.0,
            log_end: offsets.log_end.0,
        }
    }

    /// Returns the ISR to propose to the controller, if it should change.
    pub(super) fn propose(&self, nodes: &Nodes) -> Option<IsrProposal> {
        let mut state = self.state();
        // A new member counts from here on. Until it does, the log must not commit what that member lacks.
        let durable = self.partition.log().freeze_commit(self.epoch)?;
        let log = LeaderLog {
            high_watermark: durable.0,
            ..self.leader_log()
        };
        let now = millis(self.started);
        let is_new = state.replicas.propose(nodes, log, now).is_some();
        self.limit(&state);
        let waits = state
            .proposed_at
            .is_some_and(|at| at.elapsed() < PROPOSE_AGAIN);
        let proposal = state.replicas.proposed().cloned();
        let proposal = proposal.filter(|_| is_new || !waits)?;
        state.proposed_at = Some(Instant::now());
        Some(proposal)
    }

    /// Takes in a refusal of the controller.
    pub(super) fn refused(&self, proposal: &IsrProposal, refusal: IsrRefusal, nodes: &Nodes) {
        self.state().replicas.refused(proposal, refusal, nodes);
    }
}

/// Returns the first frame above the high watermark that delivers held records. A leader of release 0.4.0 may have written it before they were due.
fn first_uncommitted_fire(partition: &Partition) -> Option<Offset> {
    let from = partition.offsets().high_watermark;
    let mut first = None;
    let scanned =
        partition
            .log()
            .scan_special_where(from, &|header| header.is_fire(), &mut |frame| {
                first = Some(Offset(frame.header.base_offset));
                ControlFlow::Break(())
            });
    match scanned {
        Ok(()) => first,
        // Everything is withheld, which is always right.
        Err(_) => Some(from),
    }
}

fn millis(since: Instant) -> i64 {
    i64::try_from(since.elapsed().as_millis()).unwrap_or(i64::MAX)
}
