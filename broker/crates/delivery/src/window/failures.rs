//! Decides what follows a failed try: another one at once, a wait, or a dead letter.

use std::ops::Range;

use super::{
    Rules, Window,
    runs::{Lock, Record},
};
use crate::state::{ParkedRecord, Plan, Reason};

impl Window {
    /// Ends a try that has failed. The back-off applies only if it `may_wait`.
    pub(super) fn fail(
        &mut self,
        offsets: Range<i64>,
        record: Record,
        may_wait: bool,
        rules: &Rules,
    ) {
        let failures = record.failures + 1;
        self.counts.failed_tries += offsets.end.abs_diff(offsets.start);
        if rules.is_last_try(record) {
            self.give_up(offsets, failures, Reason::Exhausted, rules);
        } else if may_wait && rules.config.backoff.waits.first_ms > 0.0 {
            self.wait(offsets, failures, |at| rules.next_try(at, failures), rules);
        } else if record.is_parked {
            self.wait(offsets, failures, |_| rules.due, rules);
        } else {
            self.free(offsets, Record { failures, ..record }, rules);
        }
    }

    /// Ends the tries whose locks are over.
    pub(crate) fn expire(&mut self, rules: &Rules) {
        for (offsets, record) in self.runs.expired(rules.now) {
            self.count_expired(offsets.clone(), record);
            self.fail_unanswered(offsets, record, rules);
        }
    }

    /// Ends a try without an answer. The record may have crashed its worker.
    pub(super) fn fail_unanswered(&mut self, offsets: Range<i64>, record: Record, rules: &Rules) {
        let next = Record {
            failures: record.failures + 1,
            ..record
        };
        if rules.is_last_try(next) {
            self.unanswered.extend(offsets.clone());
        }
        self.fail(offsets, record, rules.config.backoff.on_timeout, rules);
    }

    /// Parks records until their next tries.
    fn wait(
        &mut self,
        offsets: Range<i64>,
        failures: i16,
        due: impl Fn(i64) -> i64,
        rules: &Rules,
    ) {
        self.park(offsets.clone(), |at| {
            ParkedRecord::waiting(at, failures, due(at))
        });
        if self.is_ordered() {
            for offset in offsets {
                self.give_way(offset, rules);
            }
        }
    }

    /// Parks records for their dead letters. Without a topic for them, only removed ones are parked, to be logged.
    pub(super) fn give_up(
        &mut self,
        offsets: Range<i64>,
        failures: i16,
        reason: Reason,
        rules: &Rules,
    ) {
        self.counts.given_up += offsets.end.abs_diff(offsets.start);
        if rules.config.has_dead_letters || reason == Reason::Removed {
            self.end_tries(offsets.clone());
            self.park(offsets, |at| ParkedRecord {
                given_up: Some(reason),
                ..ParkedRecord::waiting(at, failures, 0)
            });
        } else {
            self.counts.without_letters += offsets.end.abs_diff(offsets.start);
            self.finish(offsets);
        }
    }

    pub(super) fn park(&mut self, offsets: Range<i64>, parked: impl Fn(i64) -> ParkedRecord) {
        let version = self.raise_version();
        self.runs.set(offsets.clone(), None);
        for offset in offsets {
            let copy = self.copy_of(offset);
            self.parked.set(
                ParkedRecord {
                    copy,
                    ..parked(offset)
                },
                version,
            );
        }
    }

    /// Returns whether more parked records can be offered. They have their own locks, so that new records do not delay them.
    pub(super) fn may_offer(&self, rules: &Rules) -> bool {
        self.runs.parked_records() < rules.config.max_locks.into()
    }

    /// Lets members acquire the parked records that are due. Returns whether there were any.
    pub(crate) fn offer_due(&mut self, rules: &Rules) -> bool {
        let before = self.runs.parked_records();
        while self.may_offer(rules)
            && self.parked.offer_due(rules.due, |due, version| {
                if self.keys.blocks(due.offset) {
                    return;
                }
                let record = Record {
                    failures: due.failures,
                    is_parked: true,
                    is_copy: due.copy.is_some(),
                    lock: Lock::Free { version },
                };
                self.runs.set(due.offset..due.offset + 1, Some(record));
            })
        {}
        self.runs.parked_records() > before
    }

    /// Returns whether a record waits for its dead letter.
    pub(crate) fn has_dead_letters(&self) -> bool {
        self.parked.given_up().next().is_some()
    }

    /// Returns the plan with its records, or else up to `max` records for a new one.
    pub(crate) fn next_dead_letters(&self, max: usize) -> (Option<Plan>, Vec<ParkedRecord>) {
        let records = match &self.plan {
            Some(plan) => plan
                .offsets
                .iter()
                .filter_map(|offset| self.parked.get(*offset))
                .collect(),
            None => self.parked.given_up().take(max).collect(),
        };
        (self.plan.clone(), records)
    }

    /// Sets or drops the plan. Returns the version that must be committed before it is sent.
    pub(crate) fn set_plan(&mut self, plan: Option<Plan>) -> u64 {
        self.plan = plan;
        self.raise_version()
    }

    /// Notes why dead letters cannot be written. Returns whether that is new.
    pub(crate) fn set_problem(&mut self, problem: &str) -> bool {
        let is_new = self
            .problem
            .replace(problem.to_owned())
            .is_none_or(|known| known != problem);
        self.version += u64::from(is_new);
        is_new
    }

    /// Finishes the records of [`Self::next_dead_letters`].
    pub(crate) fn finish_dead_letters(&mut self, records: &[ParkedRecord]) {
        let version = self.set_plan(None);
        self.problem = None;
        for record in records {
            self.parked.remove(record.offset, version);
        }
    }
}
