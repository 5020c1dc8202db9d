//! Reads held records from their HOLD frames.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed};

use common::units::{DueTime, Offset, ScheduleId, TimestampMs};
use scheduler::{TimerEntry, TimerKey};
use storage::{
    log::StoredRecord,
    record::{Record, RecordIter},
};

use super::{
    HeldError, HeldRecords,
    change_request::{Change, Outcome},
    hold_cache::{self, HoldCache, HoldError},
    settled,
};

/// The bytes of HOLD frames that a [`Loader`] keeps, besides the last frame: records that are due at similar times often came in one batch.
const LOADED_BYTES_MAX: usize = 256 << 10;

/// A held record.
#[derive(Clone, Debug)]
pub struct HeldRecord {
    /// The schedule id: the offset that was reserved for the record.
    pub id: ScheduleId,
    /// When the record is due.
    pub due: DueTime,
    /// The timestamp that the record was produced with.
    pub created: TimestampMs,
    /// Key, value and headers as produced.
    pub record: Record,
}

/// The state of a schedule id.
#[derive(Clone, Debug)]
pub enum Held {
    /// The record is held.
    Pending(HeldRecord),
    /// The record was delivered at this offset.
    Fired(Offset),
    /// The record was dropped, because it had missed its deadline.
    Expired,
    /// The record was cancelled, was never held, or is gone from the log.
    NotFound,
}

impl HeldRecords {
    /// Returns whether another replica would take over if this one turned out to be damaged.
    pub fn has_other_copy(&self) -> bool {
        self.has_other_copy.load(Relaxed)
    }

    pub(crate) fn set_other_copy(&self, has_other_copy: bool) {
        self.has_other_copy.store(has_other_copy, Relaxed);
    }

    /// Keeps a damaged record from counting as absent while another replica would still deliver it.
    pub fn read_failed(&self, error: HeldError) -> HeldError {
        let is_unreadable = matches!(&error, HeldError::Read(cause) if cause.is_damage());
        if (error.is_damage() || is_unreadable) && self.has_other_copy() {
            HeldError::DamagedReplica(Box::new(error))
        } else {
            error
        }
    }

    /// Returns a held record; `None` if the record is not held, or damaged. Blocks on the disk.
    pub fn find(&self, id: ScheduleId) -> Result<Option<HeldRecord>, HeldError> {
        let (id, hold_due) = self.original(id)?;
        match self.locate(id, hold_due)? {
            Some(entry) => Loader::new(self).load_if_whole(&entry),
            None => Ok(None),
        }
    }

    /// Returns the held records with these ids, and follows no redirect. Blocks on the disk.
    pub fn find_all(&self, ids: &[ScheduleId]) -> Result<Vec<HeldRecord>, HeldError> {
        let mut loader = Loader::new(self);
        let mut found = Vec::new();
        for (id, hold_due) in self.due_times(ids)? {
            if let Some(entry) = self.locate(id, hold_due)? {
                found.extend(loader.load_if_whole(&entry)?);
            }
        }
        Ok(found)
    }

    /// Returns a held record, or the offset at which it was delivered. Blocks on the disk.
    pub fn get(&self, id: ScheduleId) -> Result<Held, HeldError> {
        let (id, hold_due) = self.original(id)?;
        let Some(entry) = self.locate(id, hold_due)? else {
            if hold_due.is_none() {
                return Ok(Held::NotFound);
            }
            let ids = BTreeSet::from([id]);
            let settled = settled::find(&self.log, ids, true, Change::Cancel, b"")?;
            return Ok(match settled.outcomes.get(&id) {
                Some(Outcome::AlreadyFired(at)) => Held::Fired(*at),
                _ if settled.expired.contains(&id) => Held::Expired,
                _ => Held::NotFound,
            });
        };
        let held = Loader::new(self).load(&entry)?;
        Ok(held.map_or(Held::NotFound, Held::Pending))
    }

    /// Returns the record that a client's id names, and the due time of its HOLD.
    fn original(&self, id: ScheduleId) -> Result<(ScheduleId, Option<DueTime>), HeldError> {
        let (records, _) = self.due_times_of_originals(&[id])?;
        Ok(records.first().copied().unwrap_or((id, None)))
    }

    /// Returns the timers of at most `max` held records from `from` on that are due before `to`, in firing order. Blocks on the disk.
    pub fn list(
        &self,
        from: TimerKey,
        to: DueTime,
        max: usize,
    ) -> Result<Vec<TimerEntry>, HeldError> {
        let mut found = Vec::new();
        if max == 0 {
            return Ok(found);
        }
        self.for_each(from, to, &mut |entry| {
            found.push(entry);
            found.len() < max
        })?;
        Ok(found)
    }
}

/// Reads the held records of a partition, one after another.
#[derive(Debug)]
pub struct Loader<'a> {
    held: &'a HeldRecords,
    holds: HoldCache,
}

impl<'a> Loader<'a> {
    /// Creates a loader for the held records of a partition.
    pub fn new(held: &'a HeldRecords) -> Self {
        Self {
            held,
            holds: HoldCache::new(LOADED_BYTES_MAX),
        }
    }

    /// Returns the record of a timer; `None` if the record was fired or cancelled meanwhile and is gone from the log. The record shares the
    /// memory of the block that it was read from. Blocks on the disk.
    pub fn load(&mut self, entry: &TimerEntry) -> Result<Option<HeldRecord>, HeldError> {
        if let Some(held) = self.read(entry)? {
            return Ok(Some(held));
        }
        // Since the timer was looked up, the record may have been copied forward, and its old segment deleted.
        let TimerKey { due, id } = entry.key;
        match self.held.locate_any(id, Some(due))? {
            Some(now) if now != *entry => self.read(&now),
            _ => Ok(None),
        }
    }

    /// Returns the results of [`Self::load`] for timers, in their order. Many records take much less time this way. Blocks on the disk.
    pub fn load_all(
        mut self,
        timers: &[TimerEntry],
    ) -> impl Iterator<Item = Result<Option<HeldRecord>, HeldError>> {
        hold_cache::chunks(timers).flat_map(move |chunk| {
            let records = self.holds.read_chunk(self.held, chunk);
            let loaded = chunk.iter().zip(records).map(|(timer, stored)| {
                match stored.and_then(|stored| decode(timer, stored)) {
                    Ok(held) => Ok(Some(held)),
                    // The record may have moved, or is damaged.
                    Err(_) => self.load(timer),
                }
            });
            loaded.collect::<Vec<_>>()
        })
    }

    /// Returns the record of a timer; `None` if its only copy is damaged, or if it is settled and gone from the log. Blocks on the disk.
    pub fn load_if_whole(&mut self, entry: &TimerEntry) -> Result<Option<HeldRecord>, HeldError> {
        match self.load(entry) {
            Err(error) if error.is_damage() => Ok(None),
            loaded => loaded,
        }
    }

    /// Returns the held record with a schedule key, committed or not; `None` if there is none, or if its only copy is damaged. Blocks on the disk.
    pub fn load_by_key(&mut self, key: &[u8]) -> Result<Option<HeldRecord>, HeldError> {
        self.load_keyed(key, false)
    }

    /// Does the work of [`Self::load_by_key`]. With `or_ended`, also finds the record that remembers an ended schedule.
    pub fn load_keyed(
        &mut self,
        key: &[u8],
        or_ended: bool,
    ) -> Result<Option<HeldRecord>, HeldError> {
        let entry = self.held.timer_of_key(key)?;
        let Some(entry) = entry.filter(|entry| or_ended || !entry.key.is_bookkeeping()) else {
            return Ok(None);
        };
        let record = self.load_if_whole(&entry)?;
        Ok(record.filter(|record| record.schedule_key().is_some_and(|own| own == key)))
    }

    /// Returns the record at a timer's place in the log; `None` if the log has another record there. Does not look for a newer place of the
    /// record, so the state of the held records is not locked. Blocks on the disk.
    pub(crate) fn read(&mut self, entry: &TimerEntry) -> Result<Option<HeldRecord>, HeldError> {
        let failed = |error| self.held.read_failed(error);
        let stored = self.holds.read(self.held, entry);
        match stored.and_then(|stored| decode(entry, stored)) {
            Ok(held) => Ok(Some(held)),
            Err(HoldError::NoHold(_) | HoldError::Disagrees(_)) => {
                // Damage looks the same. Only the checksum of the whole frame tells them apart.
                let frame = self.held.log().batch_at(entry.place.hold);
                frame.map_err(|error| failed(error.into()))?;
                Ok(None)
            }
            Err(HoldError::Rule(why)) => Err(HeldError::Rule(why)),
            Err(HoldError::Read(_, error)) => Err(failed(error.into())),
            Err(HoldError::Damaged(at, error)) => Err(failed(HeldError::Frame(at, error))),
        }
    }
}

/// Returns a loaded record, or `None` if this replica's copy is damaged.
pub(super) fn unless_damaged(
    loaded: Result<Option<HeldRecord>, HeldError>,
) -> Result<Option<HeldRecord>, HeldError> {
    match loaded {
        Err(error) if error.is_damage() || matches!(error, HeldError::DamagedReplica(_)) => {
            Ok(None)
        }
        loaded => loaded,
    }
}

fn decode(timer: &TimerEntry, stored: StoredRecord) -> Result<HeldRecord, HoldError> {
    let record = RecordIter::new(stored.bytes, 1).next().and_then(Result::ok);
    Ok(HeldRecord {
        id: stored.entry.id,
        due: timer.key.due,
        created: stored.entry.created,
        record: record
            .ok_or_else(|| HoldError::damaged(timer.place.hold, timer.place.index as usize))?,
    })
}
