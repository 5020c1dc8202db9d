//! The leader knows how far each replica has come. This decides who is in sync, and what is committed.

use std::collections::BTreeMap;

use common::units::NodeId;

use crate::{
    BrokerEpoch, Millis, Offset,
    fetch::{Ack, FetchRequest},
    isr_change::{IsrProposal, IsrRefusal},
    mutant::Mutant,
    partition::{ConfiguredPartition, Nodes},
    repair::must_replace,
};

/// A replica is about to join the ISR if it lags by at most this part of `replica.lag.time.max.ms`.
const JOINING_LAG_PART: Millis = 4;

/// The progress of another replica, from its fetches in the leader's epoch.
#[derive(Clone, Debug, Default)]
struct Progress {
    broker_epoch: BrokerEpoch,
    acked_end: Offset,
    /// The last time at which the replica had everything that the leader had.
    caught_up_at: Option<Millis>,
    /// The time of a fetch or an ack, and the leader's log end then. A later one replaces it when the replica has synced that far.
    last_report: Option<(Millis, Offset)>,
    /// The number of the last fetch that has arrived.
    fetch_number: u64,
    /// The log start offset that the replica has made durable.
    log_start: Offset,
    confirmed: u64,
    /// A number that the replica has not confirmed yet, and since when the leader waits for it.
    unconfirmed: Option<(u64, Millis)>,
}

impl Progress {
    fn ack(&mut self, acked_end: Offset, log_end: Offset, now: Millis) {
        self.acked_end = self.acked_end.max(acked_end);
        let caught_up_at = match self.last_report {
            _ if acked_end >= log_end => Some(now),
            Some((at, end)) if acked_end >= end => Some(at),
            _ => None,
        };
        self.caught_up_at = self.caught_up_at.max(caught_up_at);
        // Under steady load, the leader has appended more by the time that a report arrives. The replica would never reach the latest log end.
        if (self.last_report).is_none_or(|(_, end)| self.acked_end >= end) {
            self.last_report = Some((now, log_end));
        }
    }
}

/// The replicas of a partition, as its leader sees them in one epoch.
#[derive(Clone, Debug)]
pub struct InSyncReplicas {
    leader: NodeId,
    lag_ms_max: Millis,
    partition: ConfiguredPartition,
    /// The ISR and all members that were proposed in this partition epoch. A late copy of a proposal may still be accepted.
    counted: Vec<NodeId>,
    /// The replicas that are about to join. Commits wait for them, as in Kafka: under steady load, one that is slower than the members would
    /// never reach the high watermark.
    joining: Vec<NodeId>,
    proposed: Option<IsrProposal>,
    progress: BTreeMap<NodeId, Progress>,
}

/// The state of the leader's log when an ISR is proposed.
#[derive(Clone, Copy, Debug)]
pub struct LeaderLog {
    /// The log end at which the leader took over, as its log has recorded it.
    pub epoch_start: Option<Offset>,
    /// The log start offset.
    pub log_start: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The log end offset.
    pub log_end: Offset,
}

impl InSyncReplicas {
    /// Begins to lead. `lag_ms_max` is the setting `replica.lag.time.max.ms`; members of the ISR have this time for their first fetches.
    pub fn new(
        leader: NodeId,
        partition: &ConfiguredPartition,
        lag_ms_max: Millis,
        now: Millis,
    ) -> Self {
        let followers = partition.isr.iter().filter(|n| **n != leader);
        let caught_up = Progress {
            caught_up_at: Some(now),
            ..Progress::default()
        };
        Self {
            leader,
            lag_ms_max,
            partition: partition.clone(),
            counted: partition.isr.clone(),
            joining: Vec::new(),
            proposed: None,
            progress: followers.map(|n| (*n, caught_up.clone())).collect(),
        }
    }

    /// Applies newer metadata of the same leader epoch. This also answers a proposal.
    pub fn update(&mut self, partition: &ConfiguredPartition) {
        if partition.partition_epoch > self.partition.partition_epoch {
            self.partition = partition.clone();
            self.counted.clone_from(&partition.isr);
            self.joining.clear();
            self.proposed = None;
        } else if partition.partition_epoch == self.partition.partition_epoch {
            // The setting can change without the partition.
            self.partition.min_insync_replicas = partition.min_insync_replicas;
        }
    }

    /// Notes a fetch from a log that agrees with the leader's.
    pub fn fetched(&mut self, fetch: &FetchRequest, log_end: Offset, now: Millis) {
        let is_counted = self.counted.contains(&fetch.node);
        let progress = self.progress.entry(fetch.node).or_default();
        if fetch.broker_epoch > progress.broker_epoch {
            let caught_up_at = progress.caught_up_at.filter(|_| is_counted);
            *progress = Progress {
                broker_epoch: fetch.broker_epoch,
                caught_up_at,
                ..Progress::default()
            };
        }
        if !is_counted {
            // The replica may have started anew.
            progress.acked_end = progress.acked_end.min(fetch.offset);
        }
        progress.confirmed = progress.confirmed.max(fetch.confirmed);
        let confirmed = progress.confirmed;
        progress
            .unconfirmed
            .take_if(|(number, _)| *number <= confirmed);
        progress.ack(fetch.acked_end.min(fetch.offset), log_end, now);
        progress.fetch_number = fetch.number;
    }

    /// Notes that a fetch has waited until now at `end`, which was the log end. A replica that has acked this end has lacked
    /// nothing so far, so the idle time does not count as lag.
    pub fn waited_at_end(&mut self, node: NodeId, end: Offset, now: Millis) {
        if let Some(progress) = self.progress.get_mut(&node)
            && progress.acked_end >= end
        {
            progress.caught_up_at = Some(now);
        }
    }

    /// Returns the end that a replica has acked, if the leader may push in response to this fetch: the replica is in sync, and has not fetched since.
    pub fn takes_pushes(&self, fetch: &FetchRequest) -> Option<Offset> {
        let is_in_sync = self.partition.isr.contains(&fetch.node)
            && !self.partition.unproven.contains(&fetch.node);
        let progress = self.progress.get(&fetch.node)?;
        let is_latest =
            (progress.broker_epoch, progress.fetch_number) == (fetch.broker_epoch, fetch.number);
        (is_in_sync && is_latest).then_some(progress.acked_end)
    }

    /// Notes the log start of a replica, after [`Self::fetched`]. Returns whether it has changed.
    pub fn report_start(&mut self, node: NodeId, start: Offset) -> bool {
        let progress = self.progress.get_mut(&node);
        progress.is_some_and(|p| std::mem::replace(&mut p.log_start, start) != start)
    }

    /// Returns the offset below which each replica that can lead next has deleted all records.
    pub fn deleted_to(&self) -> Offset {
        let starts = self.followers().map(|p| p.map_or(0, |p| p.log_start));
        starts.min().unwrap_or(Offset::MAX)
    }

    /// Returns the offset from which on no follower in sync has deleted records. It is above the leader's log start if a deletion of an
    /// earlier leader has not reached this one.
    pub fn kept_from(&self) -> Offset {
        let starts = self.followers().flatten().map(|p| p.log_start);
        starts.max().unwrap_or(0)
    }

    /// Notes an ack between fetches.
    pub fn acked(&mut self, ack: &Ack, log_end: Offset, now: Millis) {
        let is_current = ack.leader_epoch == self.partition.leader_epoch;
        let progress = self.progress.get_mut(&ack.node);
        if let Some(progress) =
            progress.filter(|p| is_current && p.broker_epoch == ack.broker_epoch)
        {
            progress.ack(ack.acked_end, log_end, now);
        }
    }

    /// Returns how far the other replicas let the log commit. While the ISR is smaller than the minimum this is 0, and the high watermark stands still.
    pub fn commit_limit(&self) -> Offset {
        let is_large_enough = self.partition.isr.len() >= self.partition.min_isr();
        let acked_ends = self.followers().map(|p| p.map_or(0, |p| p.acked_end));
        let of_joining = self.joining.iter().map(|node| self.acked_end(*node));
        if is_large_enough {
            acked_ends.chain(of_joining).min().unwrap_or(Offset::MAX)
        } else {
            0
        }
    }

    /// Returns whether commits wait for a replica that is about to join.
    pub fn is_joining(&self, node: NodeId) -> bool {
        self.joining.contains(&node)
    }

    /// Returns up to where all replicas have synced the log, also those that are not in sync.
    pub fn replicated_to(&self) -> Offset {
        let others = self
            .partition
            .replicas
            .iter()
            .filter(|n| **n != self.leader);
        let ends = others.map(|n| self.acked_end(*n));
        ends.min().unwrap_or(Offset::MAX)
    }

    /// Returns up to which offset a replica has synced the leader's log. `None` if it has not fetched in this epoch.
    pub fn synced_by(&self, node: NodeId) -> Option<Offset> {
        let progress = self.progress.get(&node)?;
        progress.last_report?;
        Some(progress.acked_end)
    }

    /// Returns the highest number that each member of the ISR has confirmed. No other leader had taken over when the number was first sent.
    pub fn confirmed(&self) -> u64 {
        let confirmed = self.followers().map(|p| p.map_or(0, |p| p.confirmed));
        confirmed.min().unwrap_or(u64::MAX)
    }

    /// Notes that requests wait for a number. A replica that does not confirm it falls behind, even if it has all records.
    pub fn await_confirmation(&mut self, number: u64, now: Millis) {
        for progress in self.progress.values_mut() {
            if progress.confirmed < number {
                progress.unconfirmed.get_or_insert((number, now));
            }
        }
    }

    fn followers(&self) -> impl Iterator<Item = Option<&Progress>> {
        let without_proposal = Mutant::CommitWithoutProposedIsr.is_on();
        let members = if without_proposal {
            &self.partition.isr
        } else {
            &self.counted
        };
        let followers = members.iter().filter(|n| **n != self.leader);
        followers.map(|n| self.progress.get(n))
    }

    /// Returns whether nothing is committed until another replica joins, because too few members keep up.
    pub fn needs_member(&self, nodes: &Nodes, log: LeaderLog, now: Millis) -> bool {
        let members = self.partition.isr.iter();
        let keeping_up = members.filter(|n| !self.is_behind(**n, nodes, log, now));
        keeping_up.count() < self.partition.min_isr()
    }

    /// Returns the proposal that is not answered yet. It is sent again until newer metadata arrives.
    pub fn proposed(&self) -> Option<&IsrProposal> {
        self.proposed.as_ref()
    }

    /// Returns whether [`Self::propose`] would propose another ISR, or change [`Self::commit_limit`].
    pub fn wants_change(&self, nodes: &Nodes, log: LeaderLog, now: Millis) -> bool {
        let differs = || {
            self.next_isr(nodes, log, now) != self.partition.isr
                || !self.proven(nodes, log).is_empty()
        };
        self.proposed.is_none() && differs() || self.next_joining(nodes, log, now) != self.joining
    }

    /// Proposes another ISR if replicas have caught up or fallen behind, and no proposal is under way.
    ///
    /// A new member counts from here on: the log must get the new [`Self::commit_limit`] before it commits anything more, and before the proposal is sent.
    pub fn propose(&mut self, nodes: &Nodes, log: LeaderLog, now: Millis) -> Option<&IsrProposal> {
        self.joining = self.next_joining(nodes, log, now);
        if self.proposed.is_some() {
            return None;
        }
        let (isr, proven) = (self.next_isr(nodes, log, now), self.proven(nodes, log));
        if isr == self.partition.isr && proven.is_empty() {
            return None;
        }
        for node in &isr {
            if !self.partition.isr.contains(node) {
                self.progress.entry(*node).or_default().caught_up_at = Some(now);
            }
        }
        self.propose_isr(&isr, proven, nodes);
        self.proposed.as_ref()
    }

    fn propose_isr(&mut self, isr: &[NodeId], proven: Vec<NodeId>, nodes: &Nodes) {
        let broker_epoch = |node: &NodeId| nodes.get(node).map_or(0, |n| n.broker_epoch);
        for node in isr {
            if !self.counted.contains(node) {
                self.counted.push(*node);
            }
        }
        self.proposed = Some(IsrProposal {
            leader: self.leader,
            leader_epoch: self.partition.leader_epoch,
            partition_epoch: self.partition.partition_epoch,
            isr: isr.iter().map(|n| (*n, broker_epoch(n))).collect(),
            proven,
        });
    }

    /// Takes in a refusal.
    ///
    /// It does not prove that the proposal stays without effect, because a copy of the request may arrive later. The unchanged ISR is proposed instead: once the
    /// partition epoch has risen, no copy is accepted.
    pub fn refused(&mut self, proposal: &IsrProposal, refusal: IsrRefusal, nodes: &Nodes) {
        let is_ineligible = matches!(
            refusal,
            IsrRefusal::IneligibleReplica | IsrRefusal::InvalidIsr
        );
        if is_ineligible && self.proposed.as_ref() == Some(proposal) {
            let isr = self.partition.isr.clone();
            self.propose_isr(&isr, Vec::new(), nodes);
        }
    }

    fn next_isr(&self, nodes: &Nodes, log: LeaderLog, now: Millis) -> Vec<NodeId> {
        let mut isr = self.partition.isr.clone();
        for node in &self.partition.replicas {
            if !isr.contains(node)
                && self.has_caught_up(*node, nodes, log)
                && !self.is_spared(*node, nodes, log, now)
            {
                isr.push(*node);
            }
        }
        while isr.len() > self.partition.min_isr() {
            let behind = isr.iter().filter(|n| {
                self.is_behind(**n, nodes, log, now) || self.is_spared(**n, nodes, log, now)
            });
            let Some(last) = behind.min_by_key(|n| self.acked_end(**n)).copied() else {
                break;
            };
            isr.retain(|n| *n != last);
        }
        isr
    }

    /// Returns the unproven members that have caught up.
    fn proven(&self, nodes: &Nodes, log: LeaderLog) -> Vec<NodeId> {
        let unproven = self.partition.unproven.iter().copied();
        let proven = unproven.filter(|node| self.has_caught_up(*node, nodes, log));
        proven.collect()
    }

    fn has_caught_up(&self, node: NodeId, nodes: &Nodes, log: LeaderLog) -> bool {
        self.acked_end(node) >= log.high_watermark && self.is_eligible(node, nodes, log)
    }

    fn next_joining(&self, nodes: &Nodes, log: LeaderLog, now: Millis) -> Vec<NodeId> {
        let is_joining = |node: &NodeId| {
            let caught_up_at = self.progress.get(node).and_then(|p| p.caught_up_at);
            !self.partition.isr.contains(node)
                && caught_up_at.is_some_and(|at| now - at <= self.lag_ms_max / JOINING_LAG_PART)
                && self.is_eligible(*node, nodes, log)
                && !self.is_spared(*node, nodes, log, now)
        };
        let replicas = self.partition.replicas.iter().copied();
        replicas.filter(is_joining).collect()
    }

    fn acked_end(&self, node: NodeId) -> Offset {
        self.progress.get(&node).map_or(0, |p| p.acked_end)
    }

    /// Returns whether a replica can join once it has reached the high watermark. It must have the records of earlier leaders, which this leader
    /// may not know to be committed, and none of the deleted records, since it may lead next.
    fn is_eligible(&self, node: NodeId, nodes: &Nodes, log: LeaderLog) -> bool {
        let Some(progress) = self.progress.get(&node) else {
            return false;
        };
        let is_this_start = nodes.get(&node).map(|n| n.broker_epoch) == Some(progress.broker_epoch);
        let has_epoch_start = Mutant::JoinBeforeEpochStart.is_on()
            || log
                .epoch_start
                .is_some_and(|start| progress.acked_end >= start);
        let has_deleted = progress.log_start >= log.log_start;
        self.partition.is_available(nodes, node)
            && !must_replace(&self.partition, node)
            && is_this_start
            && has_epoch_start
            && has_deleted
    }

    /// Returns whether a follower stays out of the ISR because it would delay each commit, and enough intact members keep up.
    fn is_spared(&self, node: NodeId, nodes: &Nodes, log: LeaderLog, now: Millis) -> bool {
        let members = self.partition.isr.iter();
        let others = members.filter(|n| **n != node && self.partition.is_intact(**n));
        let keeping_up = others.filter(|n| !self.is_behind(**n, nodes, log, now));
        node != self.leader
            && nodes.get(&node).is_some_and(|n| n.delays_commits)
            && keeping_up.count() >= self.partition.min_isr()
    }

    fn is_behind(&self, node: NodeId, nodes: &Nodes, log: LeaderLog, now: Millis) -> bool {
        let caught_up_at = self.progress.get(&node).and_then(|p| p.caught_up_at);
        // A replica that has everything does not fetch again until there is something new.
        let has_all = self.acked_end(node) >= log.log_end;
        let is_slow = !has_all && caught_up_at.is_none_or(|at| now - at > self.lag_ms_max);
        let unconfirmed = self.progress.get(&node).and_then(|p| p.unconfirmed);
        let is_silent = unconfirmed.is_some_and(|(_, since)| now - since > self.lag_ms_max);
        node != self.leader && (is_slow || is_silent || !self.partition.is_available(nodes, node))
    }
}

#[cfg(test)]
mod tests;
