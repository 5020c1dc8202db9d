//! Holds copies of records: of cancelled ones from this log, of held ones from another topic, or of those of a file (ADR 31).
//!
//! [`cancel_scan`] finds the cancels, [`cancelled`] their records, [`key_history`] says which of their schedule keys have changed since, and [`record`] makes the
//! copies. [`imported`] checks the records of a file. The message id of a copy names its original, so each is held once.

mod cancel_scan;
mod cancelled;
mod imported;
mod key_history;
mod record;

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use common::units::{Offset, ScheduleId, TimestampMs, TopicId};
use common::{
    headers::{COPIED_ID, MESSAGE_ID},
    key_use::{KeyUse, is_id_of_producer},
};
use kafka_compat::message_ids::MessageIdHash;
use storage::log::{AppendError, Unit};

pub use self::{
    cancel_scan::{CANCELS_MAX, CancelScan, Cancels},
    cancelled::Undo,
    imported::{ImportRules, Imported},
    key_history::ENTRIES_MAX as KEYS_MAX,
    record::Overdue,
};
use self::{
    key_history::KeyHistory,
    record::{Original, RecordCopy},
};
use crate::{
    NotAppended, Once, Partition, Registry,
    held::{HeldError, HeldState, accept::PendingSize, own_unit::OwnUnit, read::HeldRecord},
    message_ids::{Seen, Taken},
    produce::limits::exceeded_limit,
};

/// The source of a copy can be an old state of a log. That log may have used so many further offsets as schedule ids.
const LATER_OFFSETS: i64 = 1 << 30;

/// The most records and about the most bytes of a unit. Producers wait while it is appended.
const UNIT_RECORDS_MAX: usize = 256;
const UNIT_BYTES_MAX: usize = 512 << 10;

/// The number of records with each result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyCounts {
    /// A copy is held now.
    pub copied: i64,
    /// The partition has had a copy before.
    pub duplicate: i64,
    /// The schedule key has had another record since, or the producer has cancelled the record, too.
    pub key_changed: i64,
    /// The delivery time has passed.
    pub overdue: i64,
    /// The log lacks the record, or the history of its schedule key.
    pub gone: i64,
    /// The cancel is older than the message ids, so an earlier copy would not be recognized.
    pub too_old: i64,
    /// The topic does not accept the record.
    pub invalid: i64,
    /// The reason of the first invalid record.
    pub problem: Option<String>,
}

/// Records to copy into a partition.
#[derive(Debug, Default)]
pub struct Originals {
    topic: TopicId,
    records: Vec<Original>,
    /// The scan that has found their cancels.
    scan: Option<CancelScan>,
    counts: CopyCounts,
    /// The cancelled records that the log lacks, and whether each is counted as gone.
    pub removed: Vec<(ScheduleId, bool)>,
    /// The reason of each invalid record of a file, by its line.
    pub problems: HashMap<i64, String>,
    /// Whether a record whose key is held takes its message id. No log says later that it was left out, so a second import would hold it.
    takes_all_ids: bool,
}

impl Originals {
    /// Returns held records of another node, without those that the partition does not accept.
    pub fn of_other_node(
        topic: TopicId,
        records: Vec<HeldRecord>,
        target: &Partition,
        latest_due: i64,
    ) -> Self {
        let (mut all, config) = (
            Self {
                topic,
                ..Self::default()
            },
            target.config(),
        );
        for held in records {
            match record::check(&held, &config, latest_due) {
                Ok(()) => all.records.push(Original {
                    held,
                    cancelled_at: None,
                    keeps_id: false,
                }),
                Err(why) => {
                    all.counts.invalid += 1;
                    all.counts
                        .problem
                        .get_or_insert_with(|| format!("schedule id {}: {why}", held.id.0));
                }
            }
        }
        all
    }

    /// Returns the records of a file, without those that the partition does not accept.
    pub fn of_file(records: Vec<Imported>, rules: ImportRules<'_>) -> Self {
        let mut all = Self {
            takes_all_ids: true,
            ..Self::default()
        };
        for record in records {
            let line = record.line;
            match record.into_held(rules) {
                Ok(None) => all.counts.overdue += 1,
                Ok(Some(held)) => all.records.push(Original {
                    held,
                    cancelled_at: None,
                    keeps_id: true,
                }),
                Err(why) => {
                    all.counts.invalid += 1;
                    (all.counts.problem).get_or_insert_with(|| format!("line {line}: {why}"));
                    all.problems.insert(line, why);
                }
            }
        }
        all
    }

    /// Returns the values of the cancelled records whose keys were not used again.
    #[cfg(test)]
    pub(crate) fn unchanged_values(&self) -> Vec<String> {
        let history = &self.scan.as_ref().unwrap().history;
        let unchanged = self.records.iter().filter(|original| {
            let cancel = original.held.schedule_key().zip(original.cancelled_at);
            !cancel.is_some_and(|(key, at)| history.has_changed(key, at))
        });
        let values = unchanged.filter_map(|original| original.held.record.value.as_deref());
        values
            .map(|value| String::from_utf8_lossy(value).into())
            .collect()
    }

    /// Lets the copies of these records keep their message ids.
    pub fn keep_ids(&mut self, owners: &HashSet<ScheduleId>) {
        for original in &mut self.records {
            original.keeps_id = owners.contains(&original.held.id);
        }
    }

    /// Returns how the records use schedule keys and producers' message ids in partition `index` of `count`; `None` if none has one.
    pub fn key_use(&self, index: usize, count: usize) -> Option<KeyUse> {
        let held = || self.records.iter().map(|original| &original.held);
        let of_keys = held().filter_map(|held| {
            Some(KeyUse::of_held(
                held.record.key.as_deref(),
                held.schedule_key()?,
                index,
                count,
            ))
        });
        let ids = held()
            .flat_map(|held| [MESSAGE_ID, COPIED_ID].map(|name| held.record.last_header(name)));
        let of_ids = ids
            .flatten()
            .flatten()
            .any(|id| is_id_of_producer(id))
            .then_some(KeyUse {
                has_message_ids: true,
                ..KeyUse::NEUTRAL
            });
        of_keys.chain(of_ids).reduce(KeyUse::merge)
    }

    /// Returns the schedule keys of all records, or only those of recurring schedules.
    pub fn schedule_keys(&self, only_recurring: bool) -> Vec<Bytes> {
        let held = self.records.iter().map(|original| &original.held);
        let held = held.filter(|held| held.repeats() || !only_recurring);
        held.filter_map(|held| held.schedule_key().cloned())
            .collect()
    }
}

/// Where and how copies are held.
#[derive(Debug)]
pub struct CopyTarget<'a> {
    /// The partitions of this node.
    pub registry: &'a Registry,
    /// The partition, which this node leads.
    pub partition: &'a Partition,
    /// The hash of its message ids.
    pub hash: MessageIdHash,
    /// The keys of recurring schedules in other partitions of the topic.
    pub held_elsewhere: HashSet<Bytes>,
    /// Only a record below this offset can be an original that its producer has sent again.
    pub resent_below: Offset,
    /// The rule for records whose time has passed.
    pub overdue: Overdue,
    /// Whether the records are only counted.
    pub is_dry_run: bool,
    /// The time of the appends.
    pub now: TimestampMs,
}

impl CopyTarget<'_> {
    /// Holds the copies, and returns the scan for the next request. `on_unit` notifies the fire loop, and returns whether to continue. The caller waits for [`Partition::confirm_changes`]. Blocks on the disk.
    pub fn hold(
        &self,
        originals: Originals,
        on_unit: impl Fn() -> bool,
    ) -> Result<(CopyCounts, Option<CancelScan>), HeldError> {
        let Originals {
            topic,
            records,
            mut scan,
            mut counts,
            takes_all_ids,
            ..
        } = originals;
        let mut no_history = KeyHistory::default();
        let history = (scan.as_mut()).map_or(&mut no_history, |scan| &mut scan.history);
        let (config, source) = (self.partition.config(), (topic, self.partition.key.index));
        let (mut records, mut unit, mut bytes) = (records.into_iter().peekable(), Vec::new(), 0);
        while let Some(original) = records.next() {
            bytes += original.held.record.encoded_len();
            unit.push(original.into_copy(
                source,
                &self.hash,
                &config.zones,
                (self.overdue, self.now),
            ));
            if unit.len() == UNIT_RECORDS_MAX || bytes >= UNIT_BYTES_MAX || records.peek().is_none()
            {
                counts = loop {
                    if let Some(counts) =
                        self.try_unit(&unit, takes_all_ids, history, counts.clone())?
                    {
                        break counts;
                    }
                };
                if !on_unit() {
                    break;
                }
                (unit, bytes) = (Vec::new(), 0);
            }
        }
        Ok((counts, scan))
    }

    /// Leaves the offsets of another log unused, so that no later record gets one of them as its schedule id. Blocks on the disk.
    pub fn skip_offsets(&self, source_end: Offset) -> Result<(), HeldError> {
        let first = self.partition.offsets().log_end;
        if first >= source_end || self.is_dry_run {
            return Ok(());
        }
        let end = source_end.plus(LATER_OFFSETS);
        while let missing @ 1.. = end.0 - self.partition.offsets().log_end.0 {
            let unit = Unit::gap(missing, self.now.0);
            (self.partition.append_own(unit, self.now)).map_err(HeldError::Append)?;
        }
        tracing::info!(topic = %self.partition.topic, partition = self.partition.key.index, from = first.0, to = end.0,
            why = "the source of a copy has used them as schedule ids", "offsets are skipped");
        Ok(())
    }

    /// Decides about some copies, and appends them. Returns `None` if the message ids have changed meanwhile.
    fn try_unit(
        &self,
        copies: &[RecordCopy],
        takes_all_ids: bool,
        history: &mut KeyHistory,
        mut counts: CopyCounts,
    ) -> Result<Option<CopyCounts>, HeldError> {
        let partition = self.partition;
        let ids: Vec<_> = copies.iter().flat_map(RecordCopy::known_ids).collect();
        let seen = partition
            .seen_ids(&ids, self.now)
            .map_err(HeldError::Append)?;
        let mut taken: HashMap<_, _> = ids
            .into_iter()
            .zip(seen)
            .filter_map(|(id, seen)| match seen {
                Seen::Never => None,
                Seen::Taken(Taken { offset, .. }) | Seen::Open { offset, .. } => Some((id, offset)),
            })
            .collect();
        let has_limit = partition
            .config()
            .max_pending_records
            .or(partition.config().max_pending_bytes)
            .is_some();
        let before = has_limit.then(|| self.registry.pending_size(partition.key.topic));
        let lacks_space = self.registry.lacks_space(self.now);
        // The second call reads only what was appended during the first one.
        history.catch_up(partition.log())?;
        let mut state = partition.held.lock();
        history.catch_up(partition.log())?;
        let (mut new, mut only_ids, mut keys) = (Vec::new(), Vec::new(), HashSet::new());
        for copy in copies {
            let key = copy.held.schedule_key();
            let cancel = key.zip(copy.cancelled_at);
            let count = if copy.is_duplicate(&taken, self.resent_below) {
                &mut counts.duplicate
            } else if copy.cancelled_at.is_some() && state.is_id_undecided(copy.held.id) {
                return Err(HeldError::KeyUndecided);
            } else if let Some(key) = key
                && (cancel.is_some_and(|(key, at)| history.has_changed(key, at))
                    || self.held_elsewhere.contains(key)
                    || !keys.insert(key)
                    || partition.held.holds_key(&mut state, key)?)
            {
                if takes_all_ids {
                    taken.extend(copy.ids.iter().map(|id| (*id, Offset(0))));
                    only_ids.push(copy);
                }
                &mut counts.key_changed
            } else if cancel.is_some_and(|(_, at)| !history.is_known_from(at)) {
                &mut counts.gone
            } else if copy.is_left_out {
                &mut counts.overdue
            } else {
                taken.extend(copy.ids.iter().map(|id| (*id, Offset(0))));
                new.push(copy);
                &mut counts.copied
            };
            *count += 1;
        }
        if new.is_empty() && only_ids.is_empty() || self.is_dry_run {
            return Ok(Some(counts));
        }
        if lacks_space {
            return Err(HeldError::Append(AppendError::StorageFull));
        }
        let is_appended = self.append(&mut state, &new, &only_ids, before.unwrap_or_default())?;
        if is_appended {
            history.pass_over_copies(new.len(), partition.log());
        }
        Ok(is_appended.then_some(counts))
    }

    /// Appends copies, and the message ids of `only_ids`, to a topic whose held records have the size `before`. Returns false if the message ids
    /// have changed since their lookup.
    fn append(
        &self,
        state: &mut HeldState,
        copies: &[&RecordCopy],
        only_ids: &[&RecordCopy],
        before: PendingSize,
    ) -> Result<bool, HeldError> {
        let (partition, mut unit, mut ids) = (self.partition, OwnUnit::default(), Vec::new());
        if state.closed || partition.is_leaving() {
            return Err(HeldError::Closed);
        }
        for copy in copies {
            unit.hold_record(&copy.held);
        }
        for copy in only_ids {
            unit.take_id_of(&copy.held.record);
        }
        for (place, copy) in (0..).zip(copies.iter().chain(only_ids)) {
            ids.extend(copy.ids.iter().map(|id| (place, *id)));
        }
        let added = PendingSize {
            records: copies.len() as u64,
            bytes: unit.hold_bytes() as u64,
        };
        if let Some(why) = exceeded_limit(&partition.config(), before + added) {
            return Err(HeldError::Limit(why));
        }
        let stored = partition.stored_ids(&ids).map_err(HeldError::Append)?;
        let once = Once {
            ids: &ids,
            stored: &stored,
            checked: &ids,
            duplicates: &[],
            producer_id: None,
        };
        match partition.once(&once, self.now, || {
            partition.append_unit(state, unit, None, self.now)
        }) {
            Ok(_) => Ok(true),
            Err(NotAppended::Changed) => Ok(false),
            Err(NotAppended::Log(error)) => Err(HeldError::Append(error)),
            Err(error) => Err(HeldError::Busy(error.to_string())),
        }
    }
}
