//! Decides who has which record of a partition. It reads no clock and no log.
//!
//! ```text
//! not seen ──observe──> free ──acquire──> acquired ──accept──────────────────────────> finished
//!                        ^ ^──release, expiry──┤ └──reject, end of the last try──> given up ──dead letter──^
//!                        └──due── waiting <────┘ with a back-off
//! ```
//! Records that wait, are blocked by their key or are given up are parked.
//! The window has only the unfinished records. Every other offset below its end is finished or has no record. Each change that must be stored
//! raises its version; nothing is ever rolled back.

mod budget;
mod closing;
mod control;
mod failures;
#[cfg(test)]
mod invariants;
mod keys;
mod order;
mod parked;
mod rules;
mod runs;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use coordinators::group::Refused;
use kafka_compat::protocol::error::ResponseError as Kafka;

pub use self::{
    budget::{Budget, OnlyRecord},
    control::{RecordState, RedriveOutcome, Unfinished},
    runs::Holder,
};
pub(crate) use self::{
    closing::Suspect,
    control::Source,
    keys::Backlog,
    order::{BatchKeys, RecordKey},
    rules::Rules,
};
use self::{
    keys::Keys,
    parked::Parked,
    runs::{Lock, Record, Runs},
};
use crate::{
    acknowledgement::Ack,
    state::{LetterPosition, Pages, ParkedSummary, Plan, Progress, Reason},
};

pub(crate) const ALL: Range<i64> = 0..i64::MAX;

/// Numbers of records that the metrics do not have yet.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) accepted: u64,
    pub(crate) failed_tries: u64,
    pub(crate) given_up: u64,
    /// The part of `given_up` that gets no dead letters.
    pub(crate) without_letters: u64,
}

/// The records of a partition that a share group has begun and not finished.
#[derive(Debug)]
pub(crate) struct Window {
    /// The records that are free or acquired.
    runs: Runs,
    parked: Parked,
    keys: Keys,
    /// The new records that are blocked and not parked, ascending. They are stored like free ones.
    ahead: Vec<i64>,
    /// Names the key with the most blocked records, while no more can be parked.
    full_of_key: Option<String>,
    /// The records that come one at a time, because a member has closed without answering them.
    alone: BTreeMap<i64, closing::Lone>,
    /// The records whose try before the last one has ended without an answer. A subscription runs their last tries alone.
    unanswered: BTreeSet<i64>,
    /// The dead letters that are redriven with a version that is not committed.
    redriven: Vec<(u64, LetterPosition)>,
    /// The dead letters that may be on their way.
    plan: Option<Plan>,
    /// Why dead letters cannot be written.
    problem: Option<String>,
    pub(crate) counts: Counts,
    /// The expired locks of subscriptions, by member. The latest are last.
    expired: Vec<(u64, usize)>,
    /// The first offset that was not seen.
    end: i64,
    version: u64,
    committed: u64,
}

impl Window {
    /// Returns a window without locks, whose first version is not committed; `None` if a page has an unknown form.
    pub(crate) fn new(progress: Progress, pages: Pages) -> Option<Self> {
        let full_of_key = progress
            .parked
            .problem
            .clone()
            .filter(|_| progress.parked.names_key());
        let (mut parked, mut plan) = (Parked::new(pages)?, progress.parked.plan);
        // The log can have other records behind the end.
        while let Some(truncated) = parked.first(progress.end) {
            parked.remove(truncated, 1);
        }
        if let Some(plan) = &mut plan {
            plan.offsets.retain(|offset| *offset < progress.end);
        }
        let mut runs = Runs::default();
        for (offsets, failures) in progress.unfinished {
            runs.set(
                offsets,
                Some(Record {
                    failures,
                    ..Record::NEW
                }),
            );
        }
        Some(Self {
            runs,
            plan: plan.filter(|plan| !plan.offsets.is_empty()),
            problem: progress
                .parked
                .problem
                .filter(|_| full_of_key.is_none() && parked.given_up().next().is_some()),
            parked,
            keys: Keys::default(),
            ahead: Vec::new(),
            full_of_key,
            alone: BTreeMap::new(),
            unanswered: BTreeSet::new(),
            redriven: Vec::new(),
            counts: Counts::default(),
            expired: Vec::new(),
            end: progress.end,
            version: 1,
            committed: 0,
        })
    }

    /// Returns the version and what must be stored of it; `None` if it is committed.
    pub(crate) fn uncommitted(&self) -> Option<(u64, Progress, Pages)> {
        self.has_changes().then(|| {
            let progress = Progress {
                end: self.end,
                unfinished: self.unparked(),
                parked: ParkedSummary {
                    plan: self.plan.clone(),
                    problem: self.problem.as_ref().or(self.full_of_key.as_ref()).cloned(),
                    ..self.parked.summary()
                },
            };
            (self.version, progress, self.parked.changed_pages())
        })
    }

    /// Returns the unfinished records that are not parked, ascending, with their failed tries.
    fn unparked(&self) -> Vec<(Range<i64>, i16)> {
        let runs = self
            .runs
            .within(ALL)
            .filter(|(_, record)| !record.is_parked);
        let mut all: Vec<_> = runs
            .map(|(offsets, record)| (offsets, record.failures))
            .chain(order::ranges(&self.ahead).map(|offsets| (offsets, 0)))
            .collect();
        all.sort_by_key(|(offsets, _)| offsets.start);
        all.dedup_by(|(next, failures), (last, of_last)| {
            let joins = (last.end, *of_last) == (next.start, *failures);
            if joins {
                last.end = next.end;
            }
            joins
        });
        all
    }

    /// Returns whether the version is not committed.
    pub(crate) fn has_changes(&self) -> bool {
        self.version > self.committed
    }

    /// Notes that a version is stored.
    pub(crate) fn on_commit(&mut self, version: u64) {
        self.committed = version;
        self.parked.on_commit(version);
        self.redriven.retain(|(with, _)| *with > version);
        self.pass_places(version);
    }

    /// Raises the version, and returns it.
    pub(crate) fn raise_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Returns when [`Self::expire`] or [`Self::offer_due`] must be called, by the monotonic clock.
    pub(crate) fn next_deadline(&self, rules: &Rules) -> i64 {
        let due = self.parked.next_due().filter(|_| self.may_offer(rules));
        let due = due.map(|due| rules.now + (due - rules.due).max(0));
        due.into_iter()
            .chain(self.runs.next_expiry())
            .min()
            .unwrap_or(i64::MAX)
    }

    /// Returns whether a record is acquired.
    pub(crate) fn has_locks(&self) -> bool {
        self.runs.next_expiry().is_some()
    }

    /// Returns whether a fetch may get only a few records of a batch, whatever it asks for.
    pub(crate) fn picks_records(&self, rules: &Rules) -> bool {
        self.is_ordered() || self.has_lone_records() || rules.config.fetch_max.is_some()
    }

    /// Returns how many records can be begun.
    fn space(&self, rules: &Rules) -> i64 {
        if self.parked.len() + self.ahead.len() >= rules.config.parked_max {
            return 0;
        }
        (i64::from(rules.config.max_locks) - self.runs.records())
            .saturating_sub_unsigned(self.ahead.len() as u64)
            .max(0)
    }

    /// Returns the first offset at or behind `from` that could be acquired.
    pub(crate) fn next_wanted(&self, from: i64, rules: &Rules) -> Option<i64> {
        if rules.config.is_paused || !self.knows_keys() {
            return None;
        }
        let has_space = !self.is_ordered() && self.space(rules) > 0;
        let free = self
            .first_free(from..self.end)
            .map(|(offsets, _)| offsets.start);
        free.or(has_space.then_some(self.end))
    }

    fn first_free(&self, span: Range<i64>) -> Option<(Range<i64>, Record)> {
        let mut runs = (!span.is_empty()).then(|| self.runs.within(span))?;
        runs.find(|(_, record)| matches!(record.lock, Lock::Free { version } if version <= self.committed))
    }

    /// Learns that the offsets in `span` have only these records. The span begins at a result of [`Self::next_wanted`].
    pub(crate) fn observe(&mut self, span: Range<i64>, records: &[Range<i64>], rules: &Rules) {
        // Retention or compaction has removed the free records that lie between them.
        let starts = [span.start]
            .into_iter()
            .chain(records.iter().map(|found| found.end));
        let ends = records.iter().map(|found| found.start).chain([span.end]);
        for (mut start, end) in starts.zip(ends) {
            while let Some((removed, record)) = self.first_free(start..end) {
                start = removed.end;
                if record.is_copy {
                    continue;
                }
                if record.is_parked || (record.failures > 0 && rules.config.has_dead_letters) {
                    self.give_up(removed, record.failures, Reason::Removed, rules);
                } else {
                    self.finish(removed);
                }
            }
        }
        // A record begins only with its key then.
        if self.is_ordered() {
            return;
        }
        for found in records {
            let space = self.space(rules);
            let start = found.start.max(self.end);
            self.end = found.end.clamp(start, start + space);
            if start < self.end {
                self.runs.set(start..self.end, Some(Record::NEW));
            }
            if self.end < found.end {
                return;
            }
        }
        self.skip_to(span.end);
    }

    /// Passes offsets without records.
    fn skip_to(&mut self, end: i64) {
        if self.end < end {
            // No acknowledgement may follow, and the lag must not count these offsets.
            self.end = end;
            self.version += 1;
        }
    }

    /// Locks free records of a batch that was just observed, and that `is_copy` or is from the log. Returns them with their delivery counts.
    pub(crate) fn acquire(
        &mut self,
        (batch, is_copy): (Range<i64>, bool),
        holder: Holder,
        budget: &mut Budget,
        rules: &Rules,
    ) -> Vec<(Range<i64>, i16)> {
        let (mut acquired, mut from) = (Vec::new(), batch.start);
        while budget.records > 0
            && let Some((mut offsets, record)) = self.first_free(from..batch.end)
        {
            let must_wait = budget.is_busy && self.runs_alone(offsets.start, record, rules);
            let next_alone = self.alone.range(offsets.clone()).next().map(|(at, _)| *at);
            let lone = self.alone.get_mut(&offsets.start);
            offsets.end = next_alone.map_or(offsets.end, |at| at.max(offsets.start + 1));
            if record.is_copy != is_copy {
                from = offsets.end;
                continue;
            }
            if budget.is_strict {
                offsets.end = offsets.end.min(offsets.start + budget.records);
            }
            if let Some(max) = rules
                .suspects_max(record, batch.end - batch.start)
                .or(lone.is_some().then_some(1))
            {
                budget.records = 0;
                if budget.is_used || must_wait {
                    break;
                }
                offsets.end = offsets.end.min(offsets.start + max);
            }
            if let Some(lone) = lone {
                lone.is_isolated = budget.is_isolated;
            }
            budget.records -= offsets.end - offsets.start;
            budget.is_used = true;
            from = offsets.end;
            self.runs.set(
                offsets.clone(),
                Some(Record {
                    lock: rules.lock_for(holder),
                    ..record
                }),
            );
            acquired.push((offsets, record.failures + 1));
        }
        acquired
    }

    /// Applies all acknowledgements or none. Returns the version that must be committed before the member gets the response.
    pub(crate) fn acknowledge(
        &mut self,
        holder: Holder,
        acks: &[(Range<i64>, Ack)],
        rules: &Rules,
    ) -> Result<u64, Refused> {
        let has_unfinished = self.runs.records() > 0 || self.parked.len() > 0;
        let mut changes = Vec::with_capacity(acks.len());
        for (offsets, ack) in acks {
            if *ack == Ack::Renew && !rules.config.may_renew {
                return Err(Refused::new(
                    Kafka::InvalidRecordState,
                    "share.renew.acknowledge.enable is false for the group.".into(),
                ));
            }
            if offsets.end > self.end && has_unfinished {
                return Err(Refused::new(
                    Kafka::InvalidRequest,
                    format!("Offset {} was not fetched.", offsets.end - 1),
                ));
            }
            let mut next = offsets.start;
            for (part, record) in self.runs.within(offsets.clone()) {
                if part.start > next || !is_held_by(record, holder) {
                    break;
                }
                next = part.end;
                changes.push((part, record, *ack));
            }
            if next < offsets.end {
                return Err(not_acquired(next));
            }
        }
        for (offsets, record, ack) in changes {
            match ack {
                Ack::Accept => {
                    self.counts.accepted += offsets.end.abs_diff(offsets.start);
                    self.finish(offsets);
                }
                Ack::Reject => self.give_up(offsets, record.failures + 1, Reason::Rejected, rules),
                Ack::Release => self.fail(offsets, record, rules.config.backoff.on_release, rules),
                Ack::Renew => self.runs.set(
                    offsets,
                    Some(Record {
                        lock: rules.lock_for(holder),
                        ..record
                    }),
                ),
            }
        }
        Ok(self.version)
    }

    /// Takes all locks from a holder. Its tries count only if it `has_failed`.
    pub(crate) fn release_all(&mut self, holder: Holder, has_failed: bool, rules: &Rules) {
        self.release(ALL, holder, has_failed, rules);
    }

    /// Takes the locks in `span` from a holder. Its tries count only if it `has_failed`.
    pub(crate) fn release(
        &mut self,
        span: Range<i64>,
        holder: Holder,
        has_failed: bool,
        rules: &Rules,
    ) {
        for (offsets, record) in self.records_locked_by(span, holder) {
            if has_failed {
                self.fail_unanswered(offsets, record, rules);
            } else {
                self.free(offsets, record, rules);
            }
        }
    }

    fn records_locked_by(&self, span: Range<i64>, holder: Holder) -> Vec<(Range<i64>, Record)> {
        self.runs
            .within(span)
            .filter(|(_, record)| is_held_by(*record, holder))
            .collect()
    }

    fn free(&mut self, offsets: Range<i64>, record: Record, rules: &Rules) {
        let lock = Lock::Free {
            version: self.raise_version(),
        };
        self.runs
            .set(offsets.clone(), Some(Record { lock, ..record }));
        if self.is_ordered() {
            // A record that was locked before the limit was set can be without a permit.
            for offset in offsets {
                if self.keys.blocks(offset) {
                    self.block(offset, record.failures, rules);
                } else {
                    self.give_way(offset, rules);
                }
            }
        }
    }

    /// Forgets what only matters for further tries of records.
    fn end_tries(&mut self, offsets: Range<i64>) {
        self.version += 1;
        if self.is_ordered() || self.has_lone_records() || self.has_unanswered() {
            for offset in offsets {
                self.unanswered.remove(&offset);
                self.alone.remove(&offset);
                self.keys.remove(offset, self.version);
            }
        }
    }

    fn finish(&mut self, offsets: Range<i64>) {
        self.end_tries(offsets.clone());
        while let Some(parked) = self
            .parked
            .first(offsets.start)
            .filter(|at| *at < offsets.end)
        {
            self.parked.remove(parked, self.version);
        }
        self.runs.set(offsets, None);
    }
}

fn is_held_by(record: Record, wanted: Holder) -> bool {
    matches!(record.lock, Lock::Acquired { holder, .. } if holder == wanted)
}

/// Returns the refusal of an acknowledgement for a record that the member does not have.
pub(crate) fn not_acquired(offset: i64) -> Refused {
    let why = format!(
        "The member has no lock for offset {offset}: it has expired or was acknowledged, or the partition has a new leader."
    );
    Refused::new(Kafka::InvalidRecordState, why)
}
