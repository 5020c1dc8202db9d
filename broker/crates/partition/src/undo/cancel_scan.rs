//! Reads the CANCEL frames of a log once for all requests of an undo. Each request only reads what was appended since the one before.

use std::{
    cell::Cell,
    collections::{BTreeMap, HashSet},
    ops::{ControlFlow, Range, RangeInclusive},
};

use bytes::Bytes;
use common::units::{DueTime, LeaderEpoch, Offset, PartitionKey, ScheduleId};
use kafka_compat::record_headers::MESSAGE_ID;
use scheduler::BOOKKEEPING;
use storage::{
    batch::{BatchHeader, BatchView},
    frame::{CancelAction, CancelFrame, CommandsFrame, EXPIRED, FrameError, HoldFrame},
    record::Record,
};

use super::{key_history::KeyHistory, record::id_prefix};
use crate::{
    Partition,
    held::{HeldError, scan::try_scan},
    request_ids::label_of,
};

/// The most cancels of a scan, which take about 80 MB. Those with higher schedule ids need another one.
pub const CANCELS_MAX: usize = 1 << 20;

/// Selects cancels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cancels {
    /// When they were made.
    pub times: Range<i64>,
    /// The id of their request; empty for all.
    pub request_id: Bytes,
    /// The schedule ids of their records; empty for all.
    pub ids: HashSet<ScheduleId>,
    /// When their records were due.
    pub due: Range<DueTime>,
}

impl Cancels {
    fn has_request(&self, stored: &[u8]) -> bool {
        let part = label_of(stored)
            .unwrap_or(stored)
            .strip_prefix(&*self.request_id);
        self.request_id.is_empty() || matches!(part, Some([] | [b'/', ..]))
    }
}

/// The end of a record that was not delivered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cancel {
    pub(super) unit: Offset,
    pub(super) time: i64,
    pub(super) due: DueTime,
    /// A cancel by key has the same entry as a newer record of that key.
    pub(super) may_be_replaced: bool,
    /// Whether the log has a copy of the record. The index lacks its message id if the window was shorter for a while.
    pub(super) is_undone: bool,
    /// Whether a later command has named the record: its producer has cancelled or replaced it, too.
    pub(super) is_named_again: bool,
}

/// The selected cancels of a range of schedule ids.
#[derive(Debug)]
pub struct CancelScan {
    /// A log is not truncated within a leader epoch.
    log: (PartitionKey, LeaderEpoch),
    selection: Cancels,
    first_id: ScheduleId,
    /// The first schedule id that did not fit.
    pub(super) end_id: Option<ScheduleId>,
    pub(super) cancels: BTreeMap<ScheduleId, Cancel>,
    /// The unit of the first cancel.
    pub(super) first_unit: Option<Offset>,
    /// The HOLD frames with records that were copied forward, each with the range of their schedule ids.
    pub(super) copied_forward: Vec<(Offset, RangeInclusive<ScheduleId>)>,
    /// The frames before it are read.
    next: Offset,
    pub(super) history: KeyHistory,
}

impl CancelScan {
    /// Returns a scan of the whole log. It continues `kept` if that has the `needed` schedule ids, and else begins with `first_id`. Blocks on the disk.
    pub(super) fn of(
        partition: &Partition,
        selection: &Cancels,
        kept: Option<Self>,
        (first_id, needed): (ScheduleId, &RangeInclusive<ScheduleId>),
    ) -> Result<Self, HeldError> {
        let log = (partition.key, partition.leader_epoch());
        let kept =
            kept.filter(|kept| kept.log == log && kept.selection == *selection && kept.has(needed));
        let lowest = selection.ids.iter().min().copied();
        let mut scan = kept.unwrap_or_else(|| Self {
            log,
            selection: selection.clone(),
            first_id,
            end_id: None,
            cancels: BTreeMap::new(),
            first_unit: None,
            copied_forward: Vec::new(),
            next: Offset(lowest.unwrap_or(first_id).max(first_id).0.max(0)),
            history: KeyHistory::default(),
        });
        scan.catch_up(partition)?;
        Ok(scan)
    }

    /// Returns whether the scan has the cancels of all these schedule ids.
    pub(super) fn has(&self, ids: &RangeInclusive<ScheduleId>) -> bool {
        self.first_id <= *ids.start() && self.end_id.is_none_or(|end| *ids.end() < end)
    }

    fn catch_up(&mut self, partition: &Partition) -> Result<(), HeldError> {
        let prefix = id_prefix(partition.key.topic, partition.key.index);
        let end = partition.offsets().log_end;
        let has_cancels = Cell::new(!self.cancels.is_empty());
        // A HOLD with records that were copied forward has a header like a CANCEL. The copies of an undo follow their cancels.
        let wanted = |header: &BatchHeader| {
            CancelFrame::may_be(header)
                || has_cancels.get() && header.is_hidden() && header.producer_id < 0
        };
        try_scan(partition.log(), self.next, &wanted, |frame| {
            let unit = Offset(frame.header.base_offset);
            if unit >= end {
                return Ok(ControlFlow::Break(()));
            }
            let noted = self
                .note_cancels(frame)
                .and_then(|()| self.note_commands(frame))
                .and_then(|()| self.note_holds(frame, &prefix));
            noted.map_err(|error| HeldError::Frame(unit, error))?;
            has_cancels.set(!self.cancels.is_empty());
            Ok::<_, HeldError>(ControlFlow::Continue(()))
        })?;
        self.next = self.next.max(end);
        Ok(())
    }

    fn note_cancels(&mut self, frame: &BatchView) -> Result<(), FrameError> {
        let unit = Offset(frame.header.base_offset);
        let time = frame.header.max_timestamp;
        let selection = &self.selection;
        if !selection.times.contains(&time) {
            return Ok(());
        }
        let cancel = CancelFrame::parse(frame)?.filter(|cancel| {
            cancel.request_id != EXPIRED && selection.has_request(&cancel.request_id)
        });
        for entry in cancel.into_iter().flat_map(|cancel| cancel.entries) {
            if let Some(due) =
                (entry.due).filter(|due| selection.due.contains(due) && !BOOKKEEPING.contains(due))
                && !matches!(entry.action, CancelAction::Rescheduled(_))
                && self.has(&(entry.id..=entry.id))
                && (selection.ids.is_empty() || selection.ids.contains(&entry.id))
            {
                let cancel = Cancel {
                    unit,
                    time,
                    due,
                    may_be_replaced: entry.action == CancelAction::Replaced,
                    is_undone: false,
                    is_named_again: false,
                };
                self.first_unit.get_or_insert(unit);
                self.cancels.insert(entry.id, cancel);
                if self.cancels.len() > CANCELS_MAX {
                    self.end_id = self.cancels.pop_last().map(|(id, _)| id);
                }
            }
        }
        Ok(())
    }

    /// Notes the settled commands that name records which an earlier unit has cancelled.
    fn note_commands(&mut self, frame: &BatchView) -> Result<(), FrameError> {
        if self.cancels.is_empty() {
            return Ok(());
        }
        let unit = Offset(frame.header.base_offset);
        let commands = CommandsFrame::parse(frame)?.unwrap_or_default();
        for (id, _) in commands
            .entries
            .iter()
            .filter_map(|(_, command)| command.named)
        {
            if let Some(cancel) = self.cancels.get_mut(&id) {
                cancel.is_named_again |= cancel.unit < unit;
            }
        }
        Ok(())
    }

    /// Notes records that were copied forward, and copies whose message ids begin with `prefix`.
    fn note_holds(&mut self, frame: &BatchView, prefix: &str) -> Result<(), FrameError> {
        let Some(hold) = HoldFrame::parse(frame)? else {
            return Ok(());
        };
        let unit = Offset(frame.header.base_offset);
        let moved = hold
            .entries
            .iter()
            .map(|entry| entry.id)
            .filter(|id| id.0 < unit.0);
        if let Some((lowest, highest)) = moved.clone().min().zip(moved.max()) {
            self.copied_forward.push((unit, lowest..=highest));
        }
        let original_of = |record: Record| {
            let id = record.last_header(MESSAGE_ID)?.as_ref()?;
            let id = str::from_utf8(id.strip_prefix(prefix.as_bytes())?).ok()?;
            id.parse().ok().map(ScheduleId)
        };
        if !self.cancels.is_empty() {
            for record in hold.records() {
                if let Some(cancel) = original_of(record?).and_then(|id| self.cancels.get_mut(&id))
                {
                    cancel.is_undone = true;
                }
            }
        }
        Ok(())
    }
}
