//! Finds cancelled records: first their entries in CANCEL frames, then their HOLD frames. A page has the lowest schedule ids.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::{ControlFlow, Range},
};

use bytes::Bytes;
use kafka_compat::record_headers::MESSAGE_ID;
use scheduler::BOOKKEEPING;
use storage::{
    batch::{BatchHeader, BatchView},
    control::{Marker, MarkerKind},
    frame::{CancelAction, CancelFrame, EXPIRED, FrameError, HoldFrame},
    log::Log,
    record::Record,
    units::{DueTime, Offset, ScheduleId, TimestampMs},
};

use super::{
    CopyCounts, Originals,
    record::{Original, id_prefix},
};
use crate::{
    Partition,
    held::{HeldError, read::HeldRecord, scan::try_scan},
    request_ids::label_of,
};

/// The most records and about the most memory of a page. Each page reads the log again.
const PAGE_RECORDS_MAX: usize = 100_000;
const PAGE_BYTES_MAX: usize = 64 << 20;

/// Selects cancels.
#[derive(Debug)]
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

/// The end of a record that was not delivered.
#[derive(Clone, Copy, Debug)]
struct Cancel {
    unit: Offset,
    time: i64,
    due: DueTime,
    /// A cancel by key has the same entry as a newer record of that key.
    may_be_replaced: bool,
}

/// The cancels of a page, and the first schedule id of the next one.
#[derive(Debug, Default)]
struct Page {
    cancels: BTreeMap<ScheduleId, Cancel>,
    next: Option<ScheduleId>,
}

impl Cancels {
    /// Returns the cancelled records from a schedule id on that pass `fits`, and the start of the next page. Blocks on the disk.
    pub fn read(
        mut self,
        partition: &Partition,
        from: ScheduleId,
        fits: &dyn Fn(&HeldRecord) -> bool,
        now: TimestampMs,
    ) -> Result<(Originals, Option<ScheduleId>), HeldError> {
        self.follow_redirects(partition)?;
        let log = partition.log();
        let mut page = self.page(
            log,
            self.ids
                .iter()
                .min()
                .map_or(from, |lowest| from.max(*lowest)),
        )?;
        let records = page.load(log, fits)?;
        let next = page.next;
        Ok((
            page.into_originals(records, partition, CopyCounts::default(), now)?,
            next,
        ))
    }

    /// Returns those of some records from a backup that are cancelled, and pass `fits`. Blocks on the disk.
    pub fn select(
        mut self,
        partition: &Partition,
        restored: Originals,
        fits: &dyn Fn(&HeldRecord) -> bool,
        now: TimestampMs,
    ) -> Result<Originals, HeldError> {
        self.follow_redirects(partition)?;
        let ids = restored.records.iter().map(|original| original.held.id);
        self.ids = ids
            .filter(|id| self.ids.is_empty() || self.ids.contains(id))
            .collect();
        let page = match self.ids.iter().min() {
            Some(first) => self.page(partition.log(), ScheduleId(first.0.max(0)))?,
            None => Page::default(),
        };
        let records = restored
            .records
            .into_iter()
            .filter_map(|Original { held, .. }| {
                let due = page.cancels.get(&held.id)?.due;
                Some((held.id, Some(HeldRecord { due, ..held }).filter(fits)))
            })
            .collect();
        page.into_originals(records, partition, restored.counts, now)
    }

    fn follow_redirects(&mut self, partition: &Partition) -> Result<(), HeldError> {
        let ids: Vec<_> = self.ids.iter().copied().collect();
        self.ids = partition.held().originals(&ids)?.into_iter().collect();
        Ok(())
    }

    fn has_request(&self, stored: &[u8]) -> bool {
        let part = label_of(stored)
            .unwrap_or(stored)
            .strip_prefix(&*self.request_id);
        self.request_id.is_empty() || matches!(part, Some([] | [b'/', ..]))
    }

    fn page(&self, log: &Log, from: ScheduleId) -> Result<Page, HeldError> {
        let mut page = Page::default();
        let wanted = |header: &BatchHeader| {
            CancelFrame::may_be(header) && self.times.contains(&header.max_timestamp)
        };
        scan(log, from, &wanted, |frame| {
            let cancel = CancelFrame::parse(frame)?.filter(|cancel| {
                cancel.request_id != EXPIRED && self.has_request(&cancel.request_id)
            });
            for entry in cancel.into_iter().flat_map(|cancel| cancel.entries) {
                if let Some(due) = entry
                    .due
                    .filter(|due| self.due.contains(due) && !BOOKKEEPING.contains(due))
                    && !matches!(entry.action, CancelAction::Rescheduled(_))
                    && entry.id >= from
                    && page.next.is_none_or(|next| entry.id < next)
                    && (self.ids.is_empty() || self.ids.contains(&entry.id))
                {
                    let (unit, time) =
                        (Offset(frame.header.base_offset), frame.header.max_timestamp);
                    page.cancels.insert(
                        entry.id,
                        Cancel {
                            unit,
                            time,
                            due,
                            may_be_replaced: entry.action == CancelAction::Replaced,
                        },
                    );
                    if page.cancels.len() > PAGE_RECORDS_MAX {
                        page.next = page.cancels.pop_last().map(|(id, _)| id);
                    }
                }
            }
            Ok(())
        })?;
        Ok(page)
    }
}

impl Page {
    /// Joins the cancels with their records, and leaves out those that were replaced or have ended.
    fn into_originals(
        self,
        mut records: BTreeMap<ScheduleId, Option<HeldRecord>>,
        partition: &Partition,
        counts: CopyCounts,
        now: TimestampMs,
    ) -> Result<Originals, HeldError> {
        let (log, config) = (partition.log(), partition.config());
        let mut all = Originals {
            topic: partition.key.topic,
            counts,
            ..Originals::default()
        };
        for (id, cancel) in &self.cancels {
            if let Some(key) = records
                .get(id)
                .and_then(|held| held.as_ref()?.schedule_key())
            {
                all.history.watch(key, cancel.unit);
            }
        }
        all.history.catch_up(log)?;
        let undone = self.undone(partition)?;
        for (id, cancel) in self.cancels {
            let is_no_cancel = |held: &HeldRecord| {
                held.schedule_key()
                    .is_some_and(|key| all.history.is_replaced(key, cancel.unit))
                    || matches!(held.recurring(&config.zones), Ok(Some((schedule, last))) if schedule.has_ended(last.state))
            };
            match records
                .remove(&id)
                .map(|held| held.filter(|held| !is_no_cancel(held)))
            {
                None => {
                    all.counts.gone += i64::from(!cancel.may_be_replaced);
                    all.removed.push((id, !cancel.may_be_replaced));
                }
                Some(None) => {}
                Some(Some(_)) if now.0 - cancel.time >= config.dedup_window_ms => {
                    all.counts.too_old += 1;
                }
                Some(Some(_)) if undone.contains(&id) => all.counts.duplicate += 1,
                Some(Some(held)) => all.records.push(Original {
                    held,
                    cancelled_at: Some(cancel.unit),
                }),
            }
        }
        Ok(all)
    }

    /// Returns the records whose copies are in the log. The index lacks their message ids if the window was shorter for a while.
    fn undone(&self, partition: &Partition) -> Result<HashSet<ScheduleId>, HeldError> {
        let (prefix, mut undone) = (
            id_prefix(partition.key.topic, partition.key.index),
            HashSet::new(),
        );
        let Some(first) = self.cancels.values().map(|cancel| cancel.unit).min() else {
            return Ok(undone);
        };
        let original_of = |record: Record| {
            let id = record
                .last_header(MESSAGE_ID)?
                .as_ref()?
                .strip_prefix(prefix.as_bytes())?;
            str::from_utf8(id).ok()?.parse().ok().map(ScheduleId)
        };
        let may_be_own = |header: &BatchHeader| header.is_hidden() && header.producer_id < 0;
        scan(partition.log(), ScheduleId(first.0), &may_be_own, |frame| {
            for record in HoldFrame::parse(frame)?.iter().flat_map(HoldFrame::records) {
                undone.extend(original_of(record?).filter(|id| self.cancels.contains_key(id)));
            }
            Ok(())
        })?;
        Ok(undone)
    }

    /// Returns the records that the log has, with `None` for those that do not pass `fits`. Shortens the page if they are too large.
    fn load(
        &mut self,
        log: &Log,
        fits: &dyn Fn(&HeldRecord) -> bool,
    ) -> Result<BTreeMap<ScheduleId, Option<HeldRecord>>, HeldError> {
        let (mut found, mut bytes) = (BTreeMap::new(), 0);
        let Some(first) = self.cancels.keys().next().copied() else {
            return Ok(found);
        };
        let size = |held: Option<&HeldRecord>| {
            held.map_or(0, |held| {
                held.record.encoded_len() + size_of_val(held.record.headers.as_slice())
            })
        };
        // A HOLD with records that were copied forward has a header like a CANCEL.
        let wanted = |header: &BatchHeader| {
            let offsets = ScheduleId(header.base_offset)
                ..=ScheduleId(header.last_offset().max(header.base_offset));
            CancelFrame::may_be(header)
                || header.is_control()
                || header.is_hidden() && self.cancels.range(offsets).next().is_some()
        };
        // The records of each producer whose transaction has no marker so far, and those of aborted ones. An undo must not commit them.
        let (mut undecided, mut aborted) = (HashMap::<i64, Vec<ScheduleId>>::new(), Vec::new());
        scan(log, first, &wanted, |frame| {
            let producer = frame.header.producer_id;
            if let Some(marker) = Marker::read(frame) {
                let ended = undecided.remove(&producer).unwrap_or_default();
                if marker.kind == MarkerKind::Abort {
                    aborted.extend(ended);
                }
            }
            let Some(hold) = HoldFrame::parse(frame)? else {
                return Ok(());
            };
            for (entry, record) in hold.entries.iter().zip(hold.records()) {
                if let Some(cancel) = self.cancels.get(&entry.id)
                    && self.next.is_none_or(|next| entry.id < next)
                    && !found.contains_key(&entry.id)
                {
                    let held = HeldRecord {
                        id: entry.id,
                        due: cancel.due,
                        created: entry.created,
                        record: detached(record?),
                    };
                    let held = Some(held).filter(fits);
                    bytes += size(held.as_ref());
                    found.insert(entry.id, held);
                    if frame.header.is_transactional() {
                        undecided.entry(producer).or_default().push(entry.id);
                    }
                }
                while bytes > PAGE_BYTES_MAX
                    && found.len() > 1
                    && let Some((id, last)) = found.pop_last()
                {
                    (self.next, bytes) = (Some(id), bytes - size(last.as_ref()));
                }
            }
            Ok(())
        })?;
        let mut undecided = undecided.into_values().flatten();
        if let Some(id) = undecided.find(|id| matches!(found.get(id), Some(Some(_)))) {
            return Err(HeldError::Undecided(id));
        }
        for id in aborted {
            found.entry(id).and_modify(|held| *held = None);
        }
        self.cancels
            .retain(|id, _| self.next.is_none_or(|next| *id < next));
        Ok(found)
    }
}

/// Returns a record that does not keep its frame in memory.
fn detached(mut record: Record) -> Record {
    let headers = record
        .headers
        .iter_mut()
        .flat_map(|(name, value)| [name].into_iter().chain(value));
    for bytes in headers.chain(&mut record.key).chain(&mut record.value) {
        *bytes = Bytes::copy_from_slice(bytes);
    }
    record
}

/// Calls `each` with the wanted frames from the HOLD of a record on.
fn scan(
    log: &Log,
    from: ScheduleId,
    wanted: &dyn Fn(&BatchHeader) -> bool,
    mut each: impl FnMut(&BatchView) -> Result<(), FrameError>,
) -> Result<(), HeldError> {
    try_scan(log, Offset(from.0), wanted, |frame| {
        each(frame).map_err(|error| HeldError::Frame(Offset(frame.header.base_offset), error))?;
        Ok(ControlFlow::<()>::Continue(()))
    })
    .map(drop)
}
