//! Decides who has which record of a partition. It reads no clock and no log.
//!
//! ```text
//! not seen ──observe──> free ──acquire──> acquired ──accept, reject, end of the last try──> finished
//!                        ^────release, expiry────┘
//! ```
//! The window has only the unfinished records. Every other offset below its end is finished or has no record. Each change that must be stored
//! raises its version; nothing is ever rolled back.

mod runs;
#[cfg(test)]
mod tests;

use std::ops::Range;

use coordinators::group::Refused;
use kafka_compat::protocol::error::ResponseError as Kafka;
use settings::share_groups::ShareGroupConfig;

pub(crate) use self::runs::Holder;
use self::runs::{Lock, Record, Runs};
use crate::{acknowledgement::Ack, state::Progress};

const ALL: Range<i64> = 0..i64::MAX;

/// What a fetch may still acquire, in all its partitions.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// The records that are left.
    pub records: i64,
    /// Whether a batch is cut at that number.
    pub is_strict: bool,
    /// The bytes that are left. The first batch may have more.
    pub bytes: usize,
    /// The preferred length of a range of acquired records.
    pub range_len: i64,
    /// Whether a record was acquired.
    pub is_used: bool,
}

/// The settings of the group, and the time of the monotonic clock in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) config: ShareGroupConfig,
    pub(crate) now: i64,
}

impl Rules {
    fn lock_for(&self, holder: Holder) -> Lock {
        Lock::Acquired {
            holder,
            until: self.now + i64::from(self.config.lock_ms),
        }
    }

    fn is_last_try(&self, record: Record) -> bool {
        i32::from(record.failures) + 1 >= self.config.delivery_limit
    }

    /// Returns how many records of a batch are delivered together, if they have failed so often that one of them may be the cause. The number
    /// halves with each try, and the last try is alone.
    fn suspects_max(&self, record: Record, batch_len: i64) -> Option<i64> {
        let harmless = (self.config.delivery_limit + 1) / 2;
        let tries = u32::try_from(i32::from(record.failures) - harmless).ok()?;
        Some(if self.is_last_try(record) {
            1
        } else {
            (batch_len >> (tries + 1)).max(1)
        })
    }
}

/// The records of a partition that a share group has begun and not finished.
#[derive(Debug)]
pub(crate) struct Window {
    runs: Runs,
    /// The first offset that was not seen.
    end: i64,
    version: u64,
    committed: u64,
}

impl Window {
    /// Returns a window without locks.
    pub(crate) fn new(progress: Progress) -> Self {
        let mut runs = Runs::default();
        for (offsets, failures) in progress.unfinished {
            runs.set(
                offsets,
                Some(Record {
                    failures,
                    lock: Lock::Free { version: 0 },
                }),
            );
        }
        Self {
            runs,
            end: progress.end,
            version: 0,
            committed: 0,
        }
    }

    /// Returns the version and what must be stored of it; `None` if it is committed.
    pub(crate) fn uncommitted(&self) -> Option<(u64, Progress)> {
        let unfinished = self
            .runs
            .within(ALL)
            .map(|(offsets, record)| (offsets, record.failures));
        self.has_changes().then(|| {
            (
                self.version,
                Progress {
                    end: self.end,
                    unfinished: unfinished.collect(),
                },
            )
        })
    }

    /// Returns whether the version is not committed.
    pub(crate) fn has_changes(&self) -> bool {
        self.version > self.committed
    }

    /// Notes that a version is stored.
    pub(crate) fn on_commit(&mut self, version: u64) {
        self.committed = version;
    }

    /// Raises the version, and returns it.
    pub(crate) fn raise_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Returns when [`Self::expire`] must be called; `None` if no record is acquired.
    pub(crate) fn next_expiry(&self) -> Option<i64> {
        self.runs.next_expiry()
    }

    /// Returns the first offset at or behind `from` that could be acquired.
    pub(crate) fn next_wanted(&self, from: i64, rules: &Rules) -> Option<i64> {
        let has_space = self.runs.records() < rules.config.max_locks.into();
        let free = self
            .first_free(from..self.end)
            .map(|(offsets, _)| offsets.start);
        free.or(has_space.then_some(self.end))
    }

    fn first_free(&self, span: Range<i64>) -> Option<(Range<i64>, Record)> {
        let mut runs = self.runs.within(span);
        runs.find(|(_, record)| matches!(record.lock, Lock::Free { version } if version <= self.committed))
    }

    /// Learns that the offsets in `span` have only these records. The span begins at a result of [`Self::next_wanted`].
    pub(crate) fn observe(&mut self, span: Range<i64>, records: &[Range<i64>], rules: &Rules) {
        // Retention or compaction has removed the free records that lie between them.
        let starts = [span.start]
            .into_iter()
            .chain(records.iter().map(|found| found.end));
        let ends = records.iter().map(|found| found.start).chain([span.end]);
        for (start, end) in starts.zip(ends) {
            while let Some((removed, _)) = self.first_free(start..end) {
                self.finish(removed);
            }
        }
        for found in records {
            let space = (i64::from(rules.config.max_locks) - self.runs.records()).max(0);
            let start = found.start.max(self.end);
            self.end = found.end.clamp(start, start + space);
            if start < self.end {
                self.runs.set(
                    start..self.end,
                    Some(Record {
                        failures: 0,
                        lock: Lock::Free { version: 0 },
                    }),
                );
            }
            if self.end < found.end {
                return;
            }
        }
        if self.end < span.end {
            // No acknowledgement may follow, and the lag must not count these offsets.
            self.end = span.end;
            self.version += 1;
        }
    }

    /// Locks free records of a batch that was just observed. Returns them with their delivery counts.
    pub(crate) fn acquire(
        &mut self,
        batch: Range<i64>,
        holder: Holder,
        budget: &mut Budget,
        rules: &Rules,
    ) -> Vec<(Range<i64>, i16)> {
        let (mut acquired, mut from) = (Vec::new(), batch.start);
        while budget.records > 0
            && let Some((mut offsets, record)) = self.first_free(from..batch.end)
        {
            if budget.is_strict {
                offsets.end = offsets.end.min(offsets.start + budget.records);
            }
            if let Some(max) = rules.suspects_max(record, batch.end - batch.start) {
                budget.records = 0;
                if budget.is_used {
                    break;
                }
                offsets.end = offsets.end.min(offsets.start + max);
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
        let start = self
            .runs
            .within(ALL)
            .next()
            .map_or(self.end, |(first, _)| first.start);
        let mut changes = Vec::new();
        for (offsets, ack) in acks {
            if *ack == Ack::Renew && !rules.config.may_renew {
                return Err(Refused::new(
                    Kafka::InvalidRecordState,
                    "share.renew.acknowledge.enable is false for the group.".into(),
                ));
            }
            if offsets.end > self.end && start < self.end {
                return Err(Refused::new(
                    Kafka::InvalidRequest,
                    format!("Offset {} was not fetched.", offsets.end - 1),
                ));
            }
            // As in Kafka, offsets below the first unfinished one are ignored.
            let mut next = offsets.start.max(start);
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
                Ack::Accept | Ack::Reject => self.finish(offsets),
                Ack::Release => self.fail(offsets, record, rules),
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

    /// Ends the tries whose locks are over.
    pub(crate) fn expire(&mut self, rules: &Rules) {
        while let Some((offsets, record)) = self.runs.pop_expired(rules.now) {
            self.fail(offsets, record, rules);
        }
    }

    /// Takes all locks from a holder. Its tries count only if it `has_failed`.
    pub(crate) fn release_all(&mut self, holder: Holder, has_failed: bool, rules: &Rules) {
        let held = self
            .runs
            .within(ALL)
            .filter(|(_, record)| is_held_by(*record, holder));
        for (offsets, record) in held.collect::<Vec<_>>() {
            if has_failed {
                self.fail(offsets, record, rules);
            } else {
                self.free(offsets, record.failures);
            }
        }
    }

    fn fail(&mut self, offsets: Range<i64>, record: Record, rules: &Rules) {
        if rules.is_last_try(record) {
            self.finish(offsets);
        } else {
            self.free(offsets, record.failures + 1);
        }
    }

    fn free(&mut self, offsets: Range<i64>, failures: i16) {
        let lock = Lock::Free {
            version: self.raise_version(),
        };
        self.runs.set(offsets, Some(Record { failures, lock }));
    }

    fn finish(&mut self, offsets: Range<i64>) {
        self.version += 1;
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
