//! Reads the schedules of held records, and lets upserts take over from them.

use std::collections::HashMap;

use bytes::Bytes;
use common::units::TimestampMs;
use kafka_compat::record_headers::{ChronosHeaders, HeaderRefused, REPEAT_STATE, SCHEDULE_KEY};
use recurrence::{Changed, Held, Schedule, State, Zones};
use scheduler::{ENDED, TimerEntry};
use storage::log::AppendError;

use super::{
    HeldError, HeldRecords, HeldState,
    accept::Accepted,
    key_index::Keyed,
    read::{HeldRecord, Loader},
    state::refused,
};
use crate::TopicConfig;

/// The clock may have been set back. Records that were fired further ahead than this do not delay new schedules.
pub(super) const FIRED_AHEAD_MS_MAX: i64 = 60_000;
/// The number of schedule keys that are read from the index at once. Some callers need only the first schedule.
const KEYS_OF_FIRST_READ: usize = 1_000;
const KEYS_PER_READ: usize = 50_000;

impl HeldRecord {
    /// Returns the schedule key of the record.
    pub fn schedule_key(&self) -> Option<&Bytes> {
        self.record.last_header(SCHEDULE_KEY)?.as_ref()
    }

    /// Returns whether the record is an occurrence of a schedule.
    pub fn repeats(&self) -> bool {
        self.record.last_header(REPEAT_STATE).is_some()
    }

    /// Returns the schedule of which the record is the held occurrence; `None` for a one-time record.
    pub fn recurring(&self, zones: &Zones) -> Result<Option<(Schedule, Held)>, HeaderRefused> {
        ChronosHeaders::of(&self.record.headers).recurring(zones, self.due.0)
    }
}

/// The schedule that an upsert replaces.
#[derive(Debug)]
pub(super) struct Previous {
    /// Its rule and its occurrence; `None` if the node cannot use the rule.
    readable: Option<(Schedule, Held)>,
    is_paused: bool,
}

impl Previous {
    /// Returns the schedule of a record; `None` for a one-time record.
    pub(super) fn of(record: &HeldRecord, config: &TopicConfig) -> Option<Self> {
        let state = State::parse(record.record.last_header(REPEAT_STATE)?.as_ref()?)?;
        Some(Self {
            readable: record.recurring(&config.zones).ok().flatten(),
            is_paused: state.is_paused,
        })
    }

    /// Returns whether an upsert leaves the next deliveries as they are: the schedule is paused, or runs with the same times.
    fn keeps_its_times(&self, new: &Schedule, now: TimestampMs) -> bool {
        let is_same = |(old, held): &(Schedule, Held)| {
            !old.has_ended(&held.state) && old.start == new.start && new.has_times_of(old, now.0)
        };
        self.is_paused || self.readable.as_ref().is_some_and(is_same)
    }
}

impl HeldState {
    /// Returns the due time up to which a new schedule must assume that its occurrences were delivered.
    pub(super) fn fired_up_to(&self, now: TimestampMs) -> i64 {
        let fired_to = Some(self.fired_to.0).filter(|to| *to <= now.0 + FIRED_AHEAD_MS_MAX);
        fired_to.unwrap_or(0)
    }
}

impl Loader<'_> {
    /// Reads a record for an append, while the held records are locked; `None` if its only copy is damaged. Blocks on the disk.
    pub(super) fn read_if_whole(
        &mut self,
        entry: &TimerEntry,
    ) -> Result<Option<HeldRecord>, AppendError> {
        match self.read(entry) {
            Err(error) if error.is_damage() => Ok(None),
            record => record.map_err(refused),
        }
    }
}

impl HeldRecords {
    /// Gives the schedules of a batch the occurrences, counts and pauses of the records that they replace. Returns the number of waiting
    /// occurrences that they drop. Blocks on the disk.
    pub(crate) fn take_over(
        &self,
        state: &HeldState,
        accepted: &mut Accepted,
        replaced: &[TimerEntry],
        (config, now): (&TopicConfig, TimestampMs),
    ) -> Result<u64, AppendError> {
        let mut replaced = replaced.to_vec();
        // Each HOLD is read once.
        replaced.sort_unstable_by_key(|entry| (entry.place.hold, entry.place.index));
        let mut loader = Loader::new(self);
        let mut previous = HashMap::new();
        for entry in &replaced {
            previous.extend(loader.read_if_whole(entry)?.and_then(|record| {
                let key = Bytes::copy_from_slice(record.schedule_key()?);
                Some((key, Previous::of(&record, config)?))
            }));
        }
        let fired_to = state.fired_up_to(now);
        let mut missed = 0;
        let planned = accepted.plan_upserts(|upsert| {
            let previous = previous.get(&upsert.key).filter(|_| !upsert.begins_anew);
            let (now, fired_to) = match upsert.sent_ms {
                None => (now, fired_to),
                // An operator may have paused or resumed the schedule since a pulled upsert was sent.
                Some(_) if previous.is_some_and(|it| it.keeps_its_times(&upsert.schedule, now)) => {
                    (now, fired_to.max(now.0))
                }
                Some(sent_ms) => (TimestampMs(sent_ms), fired_to),
            };
            if previous.is_none()
                && let Some(first) =
                    (upsert.schedule).first_since_start(&upsert.first, now.0.max(fired_to))
                && self.is_new_key(state, &upsert.key, first.state.planned)
            {
                return first;
            }
            let new = (&upsert.schedule, upsert.first.clone());
            let changed = plan_upsert(new, previous, config, (now, fired_to));
            missed += changed.missed;
            changed.held
        });
        planned.map(|()| missed).map_err(refused)
    }

    /// Returns whether a key has had no schedule that can have delivered an occurrence with this planned time. The index keeps the last record of a
    /// key for a while after its end.
    fn is_new_key(&self, state: &HeldState, key: &Bytes, planned: i64) -> bool {
        let may_have_delivered = |keyed: Keyed| keyed.repeats && keyed.due.0 >= planned;
        !state.unwritten_keys.contains_key(key)
            && (self.keys.get(self.key, key))
                .is_ok_and(|keyed| !keyed.is_some_and(may_have_delivered))
    }

    /// Calls `each` with the held occurrence of each schedule, until it returns false. Blocks on the disk.
    pub fn for_each_schedule(
        &self,
        each: &mut dyn FnMut(HeldRecord) -> Result<bool, HeldError>,
    ) -> Result<(), HeldError> {
        self.for_each_schedule_with(false, each)
    }

    /// Does the work of [`Self::for_each_schedule`]. `with_ended` adds the records that remember ended schedules.
    pub fn for_each_schedule_with(
        &self,
        with_ended: bool,
        each: &mut dyn FnMut(HeldRecord) -> Result<bool, HeldError>,
    ) -> Result<(), HeldError> {
        let (mut loader, mut from, mut at_once) =
            (Loader::new(self), Vec::new(), KEYS_OF_FIRST_READ);
        loop {
            let mut keys = self.keys_from(&from, at_once)?;
            let Some((last, _)) = keys.last() else {
                return Ok(());
            };
            (from, at_once) = ([last, &[0][..]].concat(), KEYS_PER_READ);
            // Neighbors in the log are read together.
            keys.sort_unstable_by_key(|(_, keyed)| keyed.id);
            let is_wanted =
                |keyed: &Keyed| keyed.repeats && (with_ended || !ENDED.contains(&keyed.due));
            for (key, _) in keys.iter().filter(|(_, keyed)| is_wanted(keyed)) {
                if let Some(record) = loader.load_keyed(key, with_ended)?
                    && !each(record)?
                {
                    return Ok(());
                }
            }
        }
    }

    /// Returns whether the partition has a recurring schedule. Blocks on the disk.
    pub fn has_schedules(&self) -> Result<bool, HeldError> {
        let mut found = false;
        self.for_each_schedule(&mut |_| {
            found = true;
            Ok(false)
        })?;
        Ok(found)
    }
}

/// Returns the occurrence that an upsert holds. `first` is that of a new schedule, and records are fired up to `fired_to`.
pub(super) fn plan_upsert(
    (schedule, first): (&Schedule, Held),
    previous: Option<&Previous>,
    config: &TopicConfig,
    (now, fired_to): (TimestampMs, i64),
) -> Changed {
    let readable = previous.and_then(|previous| previous.readable.as_ref());
    let mut readable = readable.map(|(schedule, held)| (schedule, held.clone()));
    if !config.remembers_ended {
        readable = readable.and_then(|previous| without_history(previous, schedule, now));
    }
    let mut changed = schedule.upsert(first, readable, (now.0, fired_to));
    // An upsert repairs a schedule whose rule cannot be read any more, and keeps only its pause.
    if previous.is_some_and(|previous| previous.readable.is_none() && previous.is_paused) {
        changed.held = schedule.pause(changed.held, now.0);
    }
    changed
}

/// Returns the schedule that an upsert replaces, as a topic that forgets ended schedules knows it: an ended one is gone, and the count belongs to
/// its times.
fn without_history<'a>(
    (previous, mut held): (&'a Schedule, Held),
    new: &Schedule,
    now: TimestampMs,
) -> Option<(&'a Schedule, Held)> {
    if previous.has_ended(&held.state) {
        return None;
    }
    if !new.has_times_of(previous, now.0.min(held.state.planned)) {
        held.state.delivered = 0;
    }
    Some((previous, held))
}
