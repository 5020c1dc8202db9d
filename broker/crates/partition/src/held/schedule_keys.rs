//! Finds held records by their schedule keys. An entry of the key index counts only if the timers and the record's HOLD agree with it.

use std::collections::HashMap;

use bytes::Bytes;
use common::units::{DueTime, Offset, ScheduleId, TimestampMs};
use parking_lot::MutexGuard;
use scheduler::{RunPlaces, TimerEntry};
use storage::{frame::CancelTarget, kv::KvError, log::AppendError};

use super::{
    HeldError, HeldRecords, HeldState,
    key_index::{Keyed, NewKey},
    read::{Loader, unless_damaged},
    records::BULK_LOOKUP_MIN,
    state::refused,
};

/// The most keys of delivered records that a sample skips for each key that it wants.
const DELIVERED_KEYS_SKIPPED: usize = 32;

/// The held records of many schedule keys, looked up before the partition was locked.
#[derive(Debug, Default)]
pub(super) struct KeyedRecords {
    /// The lookup is valid while the partition has had this many appends with schedule keys; `None` if nothing was looked up.
    keyed_appends: Option<u64>,
    /// Sorted by id.
    pub(super) records: Vec<(ScheduleId, Option<DueTime>)>,
    /// The schedule key of each record.
    keys: Vec<Bytes>,
}

impl KeyedRecords {
    /// Returns the schedule key of a record, if the lookup has found the record, and that its HOLD has this key.
    fn key_of(&self, id: ScheduleId) -> Option<&Bytes> {
        let found = self.records.binary_search_by_key(&id, |(id, _)| *id);
        self.keys.get(found.ok()?)
    }
}

impl HeldRecords {
    /// Looks up the held records of many schedule keys before the partition is locked. Blocks on the disk.
    pub(super) fn find_keyed(&self, keys: &[Bytes]) -> Result<KeyedRecords, AppendError> {
        if keys.len() < BULK_LOOKUP_MIN {
            return Ok(KeyedRecords::default());
        }
        let keyed_appends = self.lock().keyed_appends;
        let mut found = self.keys.get_all(self.key, keys).map_err(refused)?;
        // Sorted by id, so that each HOLD is read once.
        found.sort_unstable_by_key(|(keyed, _)| keyed.id);
        let record = |keyed: &Keyed| (keyed.id, Some(keyed.due));
        let unchecked: Vec<_> = found
            .iter()
            .filter(|(keyed, _)| !keyed.is_of_this_run)
            .map(|(keyed, _)| record(keyed))
            .collect();
        let places = self.read_places(&unchecked);
        let mut loader = Loader::new(self);
        let mut valid = KeyedRecords {
            keyed_appends: Some(keyed_appends),
            records: Vec::with_capacity(found.len()),
            keys: Vec::with_capacity(found.len()),
        };
        for (keyed, key) in &found {
            let is_valid = keyed.is_of_this_run || {
                let entry = self
                    .lock()
                    .locate_anywhere(keyed.id, Some(keyed.due), &places);
                let entry = entry.map_err(refused)?;
                entry.map_or(Ok(false), |entry| has_key(&mut loader, &entry, key))?
            };
            if is_valid {
                valid.records.push(record(keyed));
                valid.keys.push(Bytes::clone(key));
            }
        }
        Ok(valid)
    }

    /// Returns the held records with these schedule keys: those that the index names, if the timers and the HOLD agree. Returns `None` if the
    /// fire loop is firing one of them.
    pub(super) fn waiting_under(
        &self,
        state: &mut HeldState,
        keys: &[Bytes],
        found: &KeyedRecords,
        places: &RunPlaces,
    ) -> Result<Option<Vec<(Bytes, TimerEntry)>>, AppendError> {
        if !keys.is_empty() {
            self.write_keys(state).map_err(refused)?;
        }
        if found.keyed_appends == Some(state.keyed_appends) {
            let with_key = |entry: TimerEntry| Some((found.key_of(entry.key.id)?.clone(), entry));
            let located = state.locate_all(&found.records, places)?;
            return Ok(located.map(|timers| timers.into_iter().filter_map(with_key).collect()));
        }
        let mut waiting = Vec::new();
        let mut loader = Loader::new(self);
        for key in keys {
            let keyed = self.keys.get(self.key, key).map_err(refused)?;
            let Some(Keyed {
                id,
                due,
                is_of_this_run,
                ..
            }) = keyed
            else {
                continue;
            };
            let Some(located) = state.locate_all(&[(id, Some(due))], places)? else {
                return Ok(None);
            };
            // The HOLDs of nearly all records were read before the partition was locked.
            let is_valid = is_of_this_run || found.key_of(id).is_some();
            for entry in located {
                if is_valid || has_key(&mut loader, &entry, key)? {
                    waiting.push((key.clone(), entry));
                }
            }
        }
        Ok(Some(waiting))
    }

    /// Returns whether a schedule key has a record that is held, is being fired, or remembers an ended schedule. Blocks on the disk.
    pub(crate) fn holds_key(&self, state: &mut HeldState, key: &Bytes) -> Result<bool, HeldError> {
        let found = self.waiting_under(
            state,
            std::slice::from_ref(key),
            &KeyedRecords::default(),
            &RunPlaces::default(),
        );
        let found = found.map_err(HeldError::Append)?;
        check_decided(
            state,
            key,
            found.iter().flatten().next().map(|(_, timer)| timer),
        )?;
        Ok(found.is_none_or(|timers| !timers.is_empty()))
    }

    /// Locks the held records, and finds the one with a schedule key. Waits while the fire loop is firing it. Blocks on the disk.
    pub(crate) fn lock_key(
        &self,
        key: &Bytes,
    ) -> Result<(MutexGuard<'_, HeldState>, Option<TimerEntry>), HeldError> {
        let mut state = self.lock();
        let timer = loop {
            if state.closed {
                return Err(HeldError::Closed);
            }
            let keys = std::slice::from_ref(key);
            let found = self.waiting_under(
                &mut state,
                keys,
                &KeyedRecords::default(),
                &RunPlaces::default(),
            );
            match found.map_err(HeldError::Append)? {
                Some(mut timers) => break timers.pop().map(|(_, timer)| timer),
                None => self.wait_ahead_of_fire_loop(&mut state),
            }
        };
        Ok((state, timer))
    }

    /// Returns the timer that the index names for a schedule key, if that record is held.
    pub(super) fn timer_of_key(&self, key: &[u8]) -> Result<Option<TimerEntry>, HeldError> {
        let mut state = self.lock();
        self.write_keys(&mut state)?;
        let Some(Keyed { id, due, .. }) = self.keys.get(self.key, key)? else {
            return Ok(None);
        };
        Ok(state.locate_anywhere(id, Some(due), &RunPlaces::default())?)
    }

    /// Returns whether the commit of a transaction would change a schedule key, or drop its record. Blocks on the disk.
    pub fn is_key_undecided(&self, key: &Bytes) -> Result<bool, HeldError> {
        if self.lock().commands.is_empty() {
            return Ok(false);
        }
        let timer = self.timer_of_key(key)?;
        Ok(check_decided(&self.lock(), key, timer.as_ref()).is_err())
    }

    /// Returns the held records of some schedule keys, each with its timestamp; `None` for one of an open transaction. Blocks on the disk.
    pub fn created_by_key<'a>(
        &self,
        keys: &'a [Bytes],
    ) -> Result<HashMap<&'a Bytes, Option<TimestampMs>>, HeldError> {
        let mut state = self.lock();
        self.write_keys(&mut state)?;
        let is_undecided =
            |key: &&Bytes| state.commands.holds(&CancelTarget::Key(Bytes::clone(key)));
        let undecided = keys
            .iter()
            .take_while(|_| !state.commands.is_empty())
            .filter(is_undecided);
        let mut found: HashMap<_, _> = undecided.map(|key| (key, None)).collect();
        drop(state);
        let mut loader = Loader::new(self);
        for (_, key) in self.keys.get_all(self.key, keys)? {
            found.extend(
                loader
                    .load_by_key(key)?
                    .map(|held| (key, Some(held.created))),
            );
        }
        Ok(found)
    }

    /// Returns up to `max` schedule keys from `from` on, sorted. Some may have no held record any more. Blocks on the disk.
    pub fn keys_from(&self, from: &[u8], max: usize) -> Result<Vec<(Bytes, Keyed)>, HeldError> {
        Ok(self.keys.entries(self.key, from, max)?)
    }

    /// Returns up to `max` of the first schedule keys that have a schedule, or a record that is due after `now`. The index keeps the keys of delivered records until a sweep,
    /// and a limited number of these are skipped. Blocks on the disk.
    pub fn first_undelivered_keys(
        &self,
        now: TimestampMs,
        max: usize,
    ) -> Result<Vec<Bytes>, HeldError> {
        let mut keys = Vec::new();
        let mut from = Vec::new();
        for _ in 0..=DELIVERED_KEYS_SKIPPED {
            let entries = self.keys_from(&from, max)?;
            let Some((last, _)) = entries.last() else {
                break;
            };
            from = [last, &[0][..]].concat();
            let undelivered = entries
                .into_iter()
                .filter(|(_, keyed)| keyed.repeats || keyed.due.0 > now.0);
            keys.extend(undelivered.map(|(key, _)| key));
            if keys.len() >= max {
                break;
            }
        }
        keys.truncate(max);
        Ok(keys)
    }

    /// Returns whether a record with a schedule key was ever held here.
    pub fn has_keys(&self) -> bool {
        !matches!(self.keys.is_ahead(self.key, Offset(0)), Ok(false))
    }

    /// Returns whether schedules may have been planned with another release of the zone data.
    pub(crate) fn may_have_other_zones(&self, version: &str) -> Result<bool, HeldError> {
        Ok(self.keys.may_have_other_zones(self.key, version)?)
    }

    /// Notes that all schedules are planned with this release of the zone data.
    pub(crate) fn note_zones(&self, version: &str) -> Result<(), HeldError> {
        Ok(self.keys.note_zones(self.key, version)?)
    }

    /// Notes in the index that appended records are the newest of their schedule keys.
    pub(crate) fn remember_keys(&self, state: &mut HeldState, keys: Vec<NewKey>) {
        if keys.is_empty() {
            return;
        }
        state.keyed_appends += 1;
        let written = self.write_keys(state);
        if let Err(error) = written.and_then(|()| self.keys.put(self.key, &keys)) {
            if state.unwritten_keys.is_empty() {
                tracing::error!(topic = %self.topic, partition = self.key.index, %error,
                    "cannot write schedule keys; records with keys are refused until that works again");
            }
            let keys = keys.into_iter().map(|new| (new.key.clone(), new));
            state.unwritten_keys.extend(keys);
        }
    }

    /// Writes the schedule keys that the index could not take before.
    pub(super) fn write_keys(&self, state: &mut HeldState) -> Result<(), KvError> {
        if !state.unwritten_keys.is_empty() && !state.closed {
            self.keys.put(self.key, state.unwritten_keys.values())?;
            state.unwritten_keys = HashMap::new();
            state.keyed_appends += 1;
        }
        Ok(())
    }

    /// Removes schedule keys from the index whose records are not held any more. A key with a newer record stays.
    pub(super) fn forget_keys(&self, settled: &[(Bytes, ScheduleId)]) {
        // Producers wait while the held records are locked, so each lock covers only a few keys.
        for some in settled.chunks(32) {
            // The lock keeps newer records with these keys out between the lookup and the removal.
            let state = self.lock();
            if state.closed {
                // The next role writes keys without this lock.
                return;
            }
            if let Err(error) = self.keys.remove(self.key, some) {
                // A lookup of such a key finds that its record is not held.
                tracing::warn!(topic = %self.topic, partition = self.key.index, %error,
                    "cannot remove the schedule keys of delivered records");
            }
        }
    }
}

/// Fails if the commit of a transaction would change a schedule key, or drop its record.
pub(crate) fn check_decided(
    state: &HeldState,
    key: &Bytes,
    timer: Option<&TimerEntry>,
) -> Result<(), HeldError> {
    if state.is_key_undecided(key) || timer.is_some_and(|timer| state.is_named(timer.key.id)) {
        return Err(HeldError::KeyUndecided);
    }
    Ok(())
}

/// Returns whether a held record has this schedule key. After a power loss, the index may name an id that was lost with the log's end, and
/// that another record has now. If the record cannot be read, the index is believed: a cancel must reach the intact copies of other replicas.
fn has_key(loader: &mut Loader<'_>, entry: &TimerEntry, key: &Bytes) -> Result<bool, AppendError> {
    let held = unless_damaged(loader.read(entry)).map_err(refused)?;
    Ok(held.is_none_or(|held| held.schedule_key() == Some(key)))
}

#[cfg(test)]
mod tests {
    use kafka_compat::record_headers::SCHEDULE_KEY;

    use super::*;
    use crate::testing::{HOUR, T0, World};

    fn hold(world: &World, key: &str) {
        let headers = vec![
            ("chronos-deliver-at", (T0 + HOUR).to_string()),
            (SCHEDULE_KEY, key.to_owned()),
        ];
        world.produce(&[(headers, "v")]).unwrap();
    }

    /// Another producer's append comes between the lookup and the lock. All producers of the partition wait while it is locked.
    #[tokio::test]
    async fn an_outdated_lookup_is_checked_without_reading_the_log() {
        let mut world = World::new();
        let keys: Vec<_> = (0..100).map(|key| format!("key-{key}")).collect();
        for key in &keys {
            hold(&world, key);
        }
        world.tick(T0);
        let now = TimestampMs(T0);
        assert!(world.partition.held().checkpoint_timers(1, now).unwrap());
        let world = world.restarted(T0);
        let held = world.partition.held();
        let keys: Vec<_> = keys.into_iter().map(Bytes::from).collect();
        let found = held.find_keyed(&keys).unwrap();
        let places = held.read_places(&found.records);
        hold(&world, "key-7");
        let reads = world.disk.counters().reads;
        let mut state = held.lock();
        let waiting = held
            .waiting_under(&mut state, &keys, &found, &places)
            .unwrap()
            .unwrap();
        drop(state);
        let ids: Vec<_> = waiting.iter().map(|(_, entry)| entry.key.id.0).collect();
        let expected: Vec<_> = (0..100).map(|id| if id == 7 { 100 } else { id }).collect();
        assert_eq!(ids, expected);
        assert_eq!(world.disk.counters().reads, reads);
        // A checkpoint changes the timer files.
        assert!(!held.lock().timers.has_outdated(&places));
        held.promote_committed(now).unwrap();
        assert!(held.checkpoint_timers(1, now).unwrap());
        assert!(held.lock().timers.has_outdated(&places));
    }

    #[tokio::test]
    async fn a_sample_skips_the_keys_of_delivered_records() {
        let mut world = World::new();
        for key in 0..50 {
            let headers = vec![
                ("chronos-deliver-at", (T0 + 5).to_string()),
                (SCHEDULE_KEY, format!("a{key}")),
            ];
            world.produce(&[(headers, "v")]).unwrap();
        }
        for key in ["x", "y", "z"] {
            hold(&world, key);
        }
        world.tick(T0 + 5);
        let keys = world
            .partition
            .held()
            .first_undelivered_keys(world.now(), 2);
        assert_eq!(keys.unwrap(), ["x", "y"]);
    }

    /// The log is read for the timers alone. Producers look keys up meanwhile, and it may fail halfway.
    #[tokio::test]
    async fn building_the_timers_again_changes_no_schedule_key() {
        let mut world = World::new();
        hold(&world, "key");
        hold(&world, "key");
        world.tick(T0);
        let held = world.partition.held();
        for read in 1.. {
            held.lock().is_damaged = true;
            world.disk.fail_read(read);
            let built = held.checkpoint_timers(u64::MAX, TimestampMs(T0));
            let keyed = held.keys.get(held.key, b"key").unwrap();
            assert_eq!(keyed.map(|keyed| keyed.id), Some(ScheduleId(1)), "{read}");
            if built.is_ok() {
                assert!(read > 2, "{read}");
                return;
            }
        }
    }
}
