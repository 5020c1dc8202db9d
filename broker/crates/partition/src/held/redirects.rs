//! Lets the schedule id in the ack of a duplicate name the original (ADR 36).
//!
//! A response has one offset for a whole batch, so a resent record among new ones gets an offset of its own. The broker holds a *redirect* there: a record
//! that never fires, and has the id of the original. It is replicated, recovered and copied forward like any held record.

use std::collections::{HashMap, hash_map::Entry};

use common::units::{DueTime, ScheduleId};
use scheduler::{REDIRECTS, TimerEntry};

use super::{
    HeldError, HeldRecords,
    read::{HeldRecord, Loader},
    redirect_record,
};

/// Schedule ids, each with the due time of its HOLD.
type DueTimes = Vec<(ScheduleId, Option<DueTime>)>;

/// The originals of those ids of a request that are redirects.
#[derive(Debug, Default)]
pub(crate) struct Redirected(HashMap<ScheduleId, ScheduleId>);

impl Redirected {
    /// Returns the id of the record that an id of the request names.
    pub(crate) fn original(&self, id: ScheduleId) -> ScheduleId {
        self.0.get(&id).copied().unwrap_or(id)
    }
}

fn original_of(redirect: &HeldRecord) -> Option<ScheduleId> {
    redirect_record::original(redirect.id, &redirect.record)
}

impl HeldRecords {
    /// Returns the [due times](Self::due_times) of the records that a client names. Follows redirects. Blocks on the disk.
    pub(crate) fn due_times_of_originals(
        &self,
        ids: &[ScheduleId],
    ) -> Result<(DueTimes, Redirected), HeldError> {
        let records = self.due_times(ids)?;
        let (mut loader, mut redirected) = (Loader::new(self), Redirected::default());
        for (id, due) in &records {
            if due.is_some_and(|due| REDIRECTS.contains(&due))
                && let Some(timer) = self.locate_any(*id, *due)?
                && let Some(original) = loader.load(&timer)?.as_ref().and_then(original_of)
            {
                redirected.0.insert(*id, original);
            }
        }
        if redirected.0.is_empty() {
            return Ok((records, redirected));
        }
        let originals: Vec<_> = ids.iter().map(|id| redirected.original(*id)).collect();
        Ok((self.due_times(&originals)?, redirected))
    }

    /// Returns the ids of the records that a client names. Blocks on the disk.
    pub(crate) fn originals(&self, ids: &[ScheduleId]) -> Result<Vec<ScheduleId>, HeldError> {
        let (_, redirected) = self.due_times_of_originals(ids)?;
        Ok(ids.iter().map(|id| redirected.original(*id)).collect())
    }

    /// Returns the due times of those records that are held. Blocks on the disk.
    pub(crate) fn still_held(
        &self,
        ids: &[ScheduleId],
    ) -> Result<HashMap<ScheduleId, DueTime>, HeldError> {
        let mut held = HashMap::new();
        for (id, hold_due) in self.due_times(ids)? {
            held.extend(self.locate(id, hold_due)?.map(|timer| (id, timer.key.due)));
        }
        Ok(held)
    }

    /// Returns those redirects whose originals are not held any more, and with `repeats` those between the first and the last of an original. Blocks on
    /// the disk.
    pub(crate) fn useless_redirects(
        &self,
        timers: &[TimerEntry],
        mut repeats: Option<&mut Repeats>,
    ) -> Result<Vec<TimerEntry>, HeldError> {
        let (mut loader, mut redirects) = (Loader::new(self), Vec::new());
        for timer in timers {
            redirects.push((
                *timer,
                loader.load_if_whole(timer)?.as_ref().and_then(original_of),
            ));
        }
        let originals: Vec<_> = redirects
            .iter()
            .filter_map(|(_, original)| *original)
            .collect();
        let held = self.still_held(&originals)?;
        let useless = redirects.into_iter().filter_map(|(timer, original)| {
            match original.filter(|id| held.contains_key(id)) {
                Some(original) => repeats.as_mut()?.replace_last(original, timer),
                None => Some(timer),
            }
        });
        Ok(useless.collect())
    }
}

/// The last redirect of each original so far in a scan, unless it is the first. Those of one original have one due time, until it is rescheduled.
#[derive(Debug, Default)]
pub(crate) struct Repeats {
    due: Option<DueTime>,
    last: HashMap<ScheduleId, Option<TimerEntry>>,
}

impl Repeats {
    /// Notes a redirect. Returns the previous one of its original, unless that is the first.
    fn replace_last(&mut self, original: ScheduleId, timer: TimerEntry) -> Option<TimerEntry> {
        if self.due.replace(timer.key.due) != Some(timer.key.due) {
            self.last.clear();
        }
        match self.last.entry(original) {
            Entry::Occupied(mut last) => last.insert(Some(timer)),
            Entry::Vacant(first) => *first.insert(None),
        }
    }
}
