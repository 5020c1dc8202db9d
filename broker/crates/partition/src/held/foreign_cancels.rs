//! Compares the record key of a cancel by schedule id with that of its record. Each partition has its own ids, so a cancel in another partition than its
//! record can name the record of another key.

use std::collections::HashMap;

use bytes::Bytes;
use common::units::ScheduleId;
use kafka_compat::records::BatchReport;
use scheduler::TimerEntry;
use storage::{frame::CancelTarget, log::AppendError};

use super::{
    HeldRecords,
    read::{Loader, unless_damaged},
    redirects::Redirected,
    state::refused,
};

/// The cancels by schedule id of a batch that have record keys.
#[derive(Debug)]
pub(super) struct KeyedCancels<'a> {
    /// The offset delta, the id and the record key of each.
    cancels: Vec<(i32, ScheduleId, &'a Bytes)>,
    /// The offset delta of the first cancel whose record has another key.
    pub(super) first_foreign: Option<i32>,
}

impl<'a> KeyedCancels<'a> {
    pub(super) fn of(report: &'a BatchReport, redirected: &Redirected) -> Self {
        let keyed = report.cancels.iter().filter_map(|cancel| {
            let (CancelTarget::Id(id), Some(key)) = (&cancel.target, &cancel.record_key) else {
                return None;
            };
            Some((cancel.offset_delta, redirected.original(*id), key))
        });
        let mut cancels: Vec<_> = keyed.collect();
        cancels.sort_unstable_by_key(|(_, id, _)| *id);
        Self {
            cancels,
            first_foreign: None,
        }
    }

    fn names(&self, timer: &TimerEntry) -> bool {
        let found = (self.cancels).binary_search_by_key(&timer.key.id, |(_, id, _)| *id);
        found.is_ok()
    }

    /// Returns whether one of these records is not compared yet.
    pub(super) fn lacks_any(&self, timers: &[TimerEntry]) -> bool {
        timers.iter().any(|timer| self.names(timer))
    }

    /// Compares the keys of these records. A damaged record passes: its cancel must reach the intact copies. Blocks on the disk.
    pub(super) fn compare(
        &mut self,
        held: &HeldRecords,
        mut timers: Vec<TimerEntry>,
    ) -> Result<(), AppendError> {
        timers.retain(|timer| self.names(timer));
        let mut records = HashMap::with_capacity(timers.len());
        for (timer, loaded) in timers.iter().zip(Loader::new(held).load_all(&timers)) {
            let record = unless_damaged(loaded).map_err(refused)?;
            records.insert(timer.key.id, record.map(|held| held.record.key));
        }
        let compared = (self.cancels).extract_if(.., |(_, id, _)| records.contains_key(id));
        let foreign = compared.filter_map(|(offset_delta, id, key)| {
            let of_record = records.get(&id)?.as_ref()?;
            (of_record.as_ref() != Some(key)).then_some(offset_delta)
        });
        self.first_foreign = foreign.chain(self.first_foreign).min();
        Ok(())
    }
}
