//! FIRE frames that are appended before their records are due (ADR 12). Consumers get a frame when its last record is due.

use std::{collections::BTreeMap, sync::Arc};

use common::units::{DueTime, TimestampMs};
use replication::takeover::FIRE_AHEAD_MS_MAX;

use crate::{OffsetAndEpoch, Partition};

/// A FIRE frame that is appended.
#[derive(Debug)]
pub(super) struct FiredFrame {
    pub(super) partition: Arc<Partition>,
    /// The end of the frame in the log.
    pub(super) end: OffsetAndEpoch,
    /// The due times of its records.
    pub(super) dues: Vec<DueTime>,
}

impl FiredFrame {
    /// Counts the records as delivered.
    pub(super) fn count_fired(&self, now: TimestampMs) {
        let late = self.dues.iter().map(|due| now.0 - due.0);
        self.partition.metrics.fired(late);
    }
}

/// The frames of all partitions that consumers do not get yet, by the time at which they get them.
#[derive(Debug, Default)]
pub(super) struct FiredAhead {
    frames: BTreeMap<(i64, u64), FiredFrame>,
    /// Distinguishes frames with the same time.
    pushed: u64,
}

impl FiredAhead {
    /// Adds a frame. Returns whether it is the next one.
    pub(super) fn push(&mut self, frame: FiredFrame) -> bool {
        let last = frame.dues.iter().max().map_or(0, |due| due.0);
        let is_next = self.next().is_none_or(|next| last < next);
        self.insert(last, frame);
        is_next
    }

    /// Adds a frame that consumers get at this time, whenever its records are due.
    pub(super) fn insert(&mut self, at: i64, frame: FiredFrame) {
        self.pushed += 1;
        self.frames.insert((at, self.pushed), frame);
    }

    /// Returns when consumers get the next frame.
    pub(super) fn next(&self) -> Option<i64> {
        self.frames.first_key_value().map(|((at, _), _)| *at)
    }

    /// Removes and returns the next frame if its time has come.
    pub(super) fn take_due(&mut self, now: TimestampMs) -> Option<FiredFrame> {
        self.keep_within(now);
        let first = self.frames.first_entry()?;
        (first.key().0 <= now.0).then(|| first.remove())
    }

    /// Limits how long frames wait. Nothing is appended longer than [`FIRE_AHEAD_MS_MAX`] before it is due. If a frame seems to be, the clock was set back
    /// since; by the old clock the frame is due within that time, and records behind it wait for it.
    fn keep_within(&mut self, now: TimestampMs) {
        let latest = now.0 + FIRE_AHEAD_MS_MAX;
        while let Some(last) = self.frames.last_entry()
            && last.key().0 > latest
        {
            let frame = last.remove();
            self.insert(latest, frame);
        }
    }
}
