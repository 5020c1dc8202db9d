//! Finds the records that an operator has cancelled lately, so that a pass keeps them for an undo.

use std::{io, ops::ControlFlow};

use common::units::{Offset, ScheduleId};

use super::hash_filter::HashFilter;
use crate::{
    frame::CancelFrame,
    log::{Log, ReadError},
};

/// The schedule ids in the recent CANCELs of operators.
pub(super) struct UndoableRecords<'a> {
    log: &'a Log,
    now_ms: i64,
    ids: HashFilter,
    /// The CANCELs before it are read.
    next: Offset,
}

impl<'a> UndoableRecords<'a> {
    pub(super) fn of(log: &'a Log, now_ms: i64) -> Self {
        Self {
            log,
            now_ms,
            ids: HashFilter::default(),
            next: Offset(0),
        }
    }

    /// Returns whether an undo may need one of these records. Blocks on the disk.
    pub(super) fn may_have_any(
        &mut self,
        mut ids: impl Iterator<Item = ScheduleId>,
    ) -> Result<bool, ReadError> {
        let Some(kept) = self.log.kept_for_undo(self.now_ms) else {
            return Ok(false);
        };
        self.read_cancels(self.next.max(kept.first_cancel))?;
        Ok(ids.any(|id| self.ids.may_have(id.0.cast_unsigned())))
    }

    fn read_cancels(&mut self, from: Offset) -> Result<(), ReadError> {
        let end = self.log.offsets().log_end;
        if from >= end {
            return Ok(());
        }
        let mut damage = None;
        (self.log).scan_special_where(from, &CancelFrame::may_be, &mut |frame| {
            match CancelFrame::parse(&frame) {
                Ok(Some(cancel)) if cancel.undo_from.is_some() => {
                    for entry in cancel.entries {
                        self.ids.put(entry.id.0.cast_unsigned());
                    }
                }
                Ok(_) => {}
                Err(error) => damage = Some(io::Error::other(error)),
            }
            ControlFlow::Continue(())
        })?;
        self.next = end;
        damage.map_or(Ok(()), |error| Err(error.into()))
    }
}
