//! Counts the records of a partition that headers have kept from consumers: those that are set aside, and copies that were dropped.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use common::units::{DueTime, ScheduleId};
use scheduler::TimerKey;

use crate::Partition;

/// The most records of a partition that are counted as set aside.
const SET_ASIDE_MAX: u64 = 100_000;

/// The counts of a partition since this node began to lead it.
#[derive(Debug, Default)]
pub(super) struct HeaderFaults {
    dropped_copies: AtomicU64,
    has_set_aside: AtomicBool,
    /// Whether a search has found no record that an earlier leader has set aside.
    has_no_earlier: AtomicBool,
}

impl Partition {
    /// Counts records that were dropped because the topic obeys copied headers. Logs the first.
    pub(crate) fn count_dropped_copies(&self, count: u64) {
        if count > 0 && (self.header_faults.dropped_copies).fetch_add(count, Ordering::Relaxed) == 0
        {
            tracing::info!(topic = %self.topic, partition = self.key.index,
                "a record was dropped because of a message id or deadline that a consumer has copied; chronos.copied.headers=ignore keeps such records");
        }
    }

    /// Returns the number of records that were dropped because of copied headers.
    pub fn dropped_copies(&self) -> u64 {
        self.header_faults.dropped_copies.load(Ordering::Relaxed)
    }

    /// Notes that a record is set aside. Logs the first.
    pub(crate) fn note_set_aside(&self, why: &str) {
        if !(self.header_faults.has_set_aside).swap(true, Ordering::Relaxed) {
            tracing::warn!(topic = %self.topic, partition = self.key.index, why = %why.escape_debug(),
                "a record is set aside; chronosctl schedule list --set-aside shows all such records");
        }
    }

    /// Counts the committed records that are set aside. `sets_aside` is the setting of the topic. Blocks on the disk.
    pub fn set_aside(&self, sets_aside: bool) -> u64 {
        let faults = &self.header_faults;
        // An open transaction of the last leader can still add such records.
        let can_have = sets_aside
            || faults.has_set_aside.load(Ordering::Relaxed)
            || !faults.has_no_earlier.load(Ordering::Relaxed);
        if !can_have || self.held.size().records == 0 {
            return 0;
        }
        let from = TimerKey {
            due: DueTime::SET_ASIDE,
            id: ScheduleId(0),
        };
        let mut count = 0;
        let searched = self
            .held
            .for_each(from, DueTime(DueTime::SET_ASIDE.0 + 1), &mut |_| {
                count += 1;
                count < SET_ASIDE_MAX
            });
        // The timer store logs its errors, and is built again.
        let has_none = searched.is_ok() && count == 0 && self.knows_committed();
        faults.has_no_earlier.store(has_none, Ordering::Relaxed);
        count
    }
}
