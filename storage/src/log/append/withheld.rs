//! Units that are written before readers may get them (ADR 12). The high watermark stops in front of the first of them.
//!
//! A delivered record is written shortly before it is due, so that it is synced in time. Records behind a withheld unit wait with it: a unit
//! must not be withheld for much longer than a sync takes. A log that is opened withholds nothing.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use common::units::Offset;

/// The sync of a withheld unit waits for those of other logs during a quarter of the time until the unit is shown. With held records due in
/// many logs this makes 40 rounds of the journal a second instead of 500.
const PART_TO_GATHER: u32 = 4;

/// Returns when the sync has to begin of a unit that is shown in so long.
pub(super) fn sync_by(shown_in: Duration, now: Instant) -> Instant {
    now + shown_in / PART_TO_GATHER
}

/// The ends of withheld units in order, each with the time when its sync has to begin.
#[derive(Debug, Default)]
pub(crate) struct Withheld(VecDeque<(Offset, Instant)>);

impl Withheld {
    pub(crate) fn push(&mut self, end: Offset, sync_by: Instant) {
        self.0.push_back((end, sync_by));
    }

    pub(crate) fn remove(&mut self, end: Offset) {
        if let Ok(at) = self.0.binary_search_by_key(&end, |(end, _)| *end) {
            self.0.remove(at);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns when the next sync has to begin, if a withheld unit ends behind `synced_end`.
    pub(crate) fn sync_by(&self, synced_end: Offset) -> Option<Instant> {
        let synced = self.0.partition_point(|(end, _)| *end <= synced_end);
        self.0.get(synced).map(|(_, sync_by)| *sync_by)
    }

    /// Whether readers may get all units up to `end`, which is the end of a unit.
    pub(crate) fn allows(&self, end: Offset) -> bool {
        self.0.front().is_none_or(|(first, _)| end < *first)
    }
}

/// The result of [`Log::show`](crate::log::Log::show).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// Readers get the unit.
    Now,
    /// Readers get the unit as soon as it is synced and no unit before it is withheld.
    Later,
    /// Nothing was done, because an append has the log. It can last as long as the disk stalls.
    Busy,
}
