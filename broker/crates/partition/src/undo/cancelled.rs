//! Joins the cancels of a [`CancelScan`] with their records from HOLD frames, or from a backup. A page has the lowest schedule ids.

use std::{
    collections::{BTreeMap, HashMap},
    ops::ControlFlow,
};

use bytes::Bytes;
use common::units::{Offset, ScheduleId, TimestampMs};
use storage::{
    batch::{BatchHeader, BatchView},
    control::{Marker, MarkerKind},
    frame::{FrameError, HoldFrame},
    log::Log,
    record::Record,
};

use super::{
    CopyCounts, Originals,
    cancel_scan::{Cancel, CancelScan, Cancels},
    record::Original,
};
use crate::{
    Partition,
    held::{HeldError, read::HeldRecord, scan::try_scan},
};

/// The most records and about the most memory of a page.
const PAGE_RECORDS_MAX: usize = 100_000;
const PAGE_BYTES_MAX: usize = 64 << 20;

/// The records of some cancels, with `None` for those that are not wanted.
type Records = BTreeMap<ScheduleId, Option<HeldRecord>>;

/// The schedule keys of cancelled records, also of those that are not wanted, but without aborted ones.
type Keys = BTreeMap<ScheduleId, KeyOfRecord>;

struct KeyOfRecord {
    key: Bytes,
    /// Whether the transaction of the record is still open.
    is_undecided: bool,
}

impl KeyOfRecord {
    fn of(held: &HeldRecord) -> Option<(ScheduleId, Self)> {
        let of_record = Self {
            key: held.schedule_key()?.clone(),
            is_undecided: false,
        };
        Some((held.id, of_record))
    }
}

/// A request for cancelled records.
pub struct Undo<'a> {
    /// The partition, which this node leads.
    pub partition: &'a Partition,
    /// The cancels to undo.
    pub cancels: Cancels,
    /// The lowest schedule id.
    pub from: ScheduleId,
    /// Whether a record is wanted.
    pub fits: &'a dyn Fn(&HeldRecord) -> bool,
    /// The current time.
    pub now: TimestampMs,
}

impl std::fmt::Debug for Undo<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Undo({:?})", self.cancels)
    }
}

/// The cancels of a page, and their records so far.
struct Page<'a> {
    cancels: BTreeMap<ScheduleId, Cancel>,
    /// The first schedule id of the next page.
    next: Option<ScheduleId>,
    fits: &'a dyn Fn(&HeldRecord) -> bool,
    found: Records,
    keys: Keys,
    bytes: usize,
}

impl Undo<'_> {
    /// Returns a page of cancelled records, and the start of the next one. `kept` is the scan of an earlier request. Blocks on the disk.
    pub fn read(
        mut self,
        kept: Option<CancelScan>,
    ) -> Result<(Originals, Option<ScheduleId>), HeldError> {
        self.follow_redirects()?;
        let from = self.from;
        let scan = CancelScan::of(self.partition, &self.cancels, kept, (from, &(from..=from)))?;
        let mut cancels = scan
            .cancels
            .range(from..)
            .map(|(id, cancel)| (*id, *cancel));
        let mut page = Page {
            cancels: cancels.by_ref().take(PAGE_RECORDS_MAX).collect(),
            next: cancels.next().map(|(id, _)| id).or(scan.end_id),
            fits: self.fits,
            found: Records::new(),
            keys: Keys::new(),
            bytes: 0,
        };
        page.load(self.partition.log(), &scan)?;
        let originals = self.originals(
            scan,
            page.cancels,
            page.found,
            &page.keys,
            CopyCounts::default(),
        )?;
        Ok((originals, page.next))
    }

    /// Returns those of some records from a backup that are cancelled. `kept` is the scan of an earlier request. Blocks on the disk.
    pub fn select(
        mut self,
        kept: Option<CancelScan>,
        restored: Originals,
    ) -> Result<Originals, HeldError> {
        self.follow_redirects()?;
        let ids = restored.records.iter().map(|original| original.held.id);
        let Some((lowest, highest)) = ids.clone().min().zip(ids.clone().max()) else {
            return Ok(Originals {
                scan: kept,
                ..restored
            });
        };
        let first_id = self.from.min(lowest);
        let needed = lowest..=highest;
        let mut scan = CancelScan::of(self.partition, &self.cancels, kept, (first_id, &needed))?;
        if !scan.has(&needed) {
            // More cancels lie between these records than a scan keeps.
            drop(scan);
            let named = &self.cancels.ids;
            self.cancels.ids = ids
                .filter(|id| named.is_empty() || named.contains(id))
                .collect();
            scan = CancelScan::of(self.partition, &self.cancels, None, (lowest, &needed))?;
        }
        let mut cancels = BTreeMap::new();
        let mut records = Records::new();
        let mut keys = Keys::new();
        for Original { held, .. } in restored.records {
            if let Some(&cancel) = scan.cancels.get(&held.id) {
                let held = HeldRecord {
                    due: cancel.due,
                    ..held
                };
                cancels.insert(held.id, cancel);
                keys.extend(KeyOfRecord::of(&held));
                records.insert(held.id, Some(held).filter(self.fits));
            }
        }
        self.originals(scan, cancels, records, &keys, restored.counts)
    }

    fn follow_redirects(&mut self) -> Result<(), HeldError> {
        let ids: Vec<_> = self.cancels.ids.iter().copied().collect();
        self.cancels.ids = self.partition.held().originals(&ids)?.into_iter().collect();
        Ok(())
    }

    /// Joins cancels with their records, and leaves out those that were replaced or have ended.
    fn originals(
        &self,
        mut scan: CancelScan,
        cancels: BTreeMap<ScheduleId, Cancel>,
        mut records: Records,
        keys: &Keys,
        counts: CopyCounts,
    ) -> Result<Originals, HeldError> {
        let config = self.partition.config();
        let mut all = Originals {
            topic: self.partition.key.topic,
            counts,
            ..Originals::default()
        };
        let wanted_keys = records
            .values()
            .flatten()
            .filter_map(HeldRecord::schedule_key);
        scan.history
            .watch(wanted_keys, scan.first_unit.unwrap_or_default());
        scan.history.catch_up(self.partition.log())?;
        let (undecided, committed): (Vec<_>, Vec<_>) =
            keys.iter().partition(|(_, it)| it.is_undecided);
        let newest_undecided = newest_of_keys(&cancels, &undecided);
        let newest_committed = newest_of_keys(&cancels, &committed);
        for (id, cancel) in cancels {
            let newer_among = |newest: &Newest<'_>| {
                let key = &keys.get(&id)?.key;
                (newest.get(&(key, cancel.unit)).copied()).filter(|newest| *newest > id)
            };
            let is_replaced = |key: &Bytes| {
                scan.history.is_replaced(key, cancel.unit)
                    || newer_among(&newest_committed).is_some()
            };
            let is_no_cancel = |held: &HeldRecord| {
                held.schedule_key().is_some_and(is_replaced)
                    || matches!(held.recurring(&config.zones), Ok(Some((schedule, last))) if schedule.has_ended(&last.state))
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
                Some(Some(_)) if self.now.0 - cancel.time >= config.dedup_window_ms => {
                    all.counts.too_old += 1;
                }
                Some(Some(_)) if cancel.is_undone => all.counts.duplicate += 1,
                Some(Some(_)) if cancel.is_named_again => all.counts.key_changed += 1,
                Some(Some(_)) if let Some(newer) = newer_among(&newest_undecided) => {
                    return Err(HeldError::Undecided(newer));
                }
                Some(Some(held)) => all.records.push(Original {
                    held,
                    cancelled_at: Some(cancel.unit),
                    keeps_id: false,
                }),
            }
        }
        all.scan = Some(scan);
        Ok(all)
    }
}

/// The newest record of each key that a unit has dropped. A cancel also drops the records of open transactions, and such a record replaces the one
/// before it if its transaction commits.
type Newest<'a> = HashMap<(&'a Bytes, Offset), ScheduleId>;

fn newest_of_keys<'a>(
    cancels: &BTreeMap<ScheduleId, Cancel>,
    sorted: &[(&ScheduleId, &'a KeyOfRecord)],
) -> Newest<'a> {
    let keyed =
        (sorted.iter()).filter_map(|&(id, it)| Some(((&it.key, cancels.get(id)?.unit), *id)));
    keyed.collect()
}

fn size(held: Option<&HeldRecord>) -> usize {
    held.map_or(0, |held| {
        held.record.encoded_len() + size_of_val(held.record.headers.as_slice())
    })
}

impl Page<'_> {
    fn has(&self, id: ScheduleId) -> bool {
        self.next.is_none_or(|next| id < next)
    }

    /// Finds the records that the log has. Shortens the page if they are too large.
    fn load(&mut self, log: &Log, scan: &CancelScan) -> Result<(), HeldError> {
        self.load_in_place(log)?;
        for (unit, ids) in &scan.copied_forward {
            let mut wanted = self.cancels.range(ids.clone()).map(|(id, _)| *id);
            if wanted.any(|id| self.has(id) && !self.found.contains_key(&id))
                && let Some(frame) = log.batch_at(*unit)?
            {
                self.take(&frame)
                    .map_err(|error| HeldError::Frame(*unit, error))?;
            }
        }
        if let Some(next) = self.next {
            self.cancels.split_off(&next);
        }
        Ok(())
    }

    /// Finds the records at the offsets of their schedule ids.
    fn load_in_place(&mut self, log: &Log) -> Result<(), HeldError> {
        let ids = self.cancels.keys().map(|id| id.0).collect::<Vec<_>>();
        let Some((&first, &last)) = ids.first().zip(ids.last()) else {
            return Ok(());
        };
        let wanted = |header: &BatchHeader| {
            let next_id = ids.get(ids.partition_point(|id| *id < header.base_offset));
            header.is_control()
                || next_id.is_none_or(|id| header.is_hidden() && *id <= header.last_offset())
        };
        // The records of each producer whose transaction has no marker so far, and those of aborted ones. An undo must not commit them.
        let mut undecided = HashMap::<i64, Vec<ScheduleId>>::new();
        let mut uncommitted = Vec::new();
        try_scan(log, Offset(first), &wanted, |frame| {
            let unit = Offset(frame.header.base_offset);
            let producer = frame.header.producer_id;
            if undecided.is_empty() && (unit.0 > last || !self.has(ScheduleId(unit.0))) {
                return Ok(ControlFlow::Break(()));
            }
            if let Some(marker) = Marker::read(frame) {
                let ended = undecided.remove(&producer).unwrap_or_default();
                if marker.kind == MarkerKind::Abort {
                    uncommitted.extend(ended);
                }
            }
            let taken = self
                .take(frame)
                .map_err(|error| HeldError::Frame(unit, error))?;
            if frame.header.is_transactional() && !taken.is_empty() {
                undecided.entry(producer).or_default().extend(taken);
            }
            Ok::<_, HeldError>(ControlFlow::Continue(()))
        })?;
        for id in &uncommitted {
            self.keys.remove(id);
        }
        for id in undecided.into_values().flatten() {
            self.keys.entry(id).and_modify(|it| it.is_undecided = true);
            // Only the command of a transaction drops such a record by its key, and a debounce always has some.
            if self.cancels.get(&id).is_some_and(|it| it.may_be_replaced) {
                uncommitted.push(id);
            } else if matches!(self.found.get(&id), Some(Some(_))) {
                return Err(HeldError::Undecided(id));
            }
        }
        for id in uncommitted {
            self.found.entry(id).and_modify(|held| *held = None);
        }
        Ok(())
    }

    /// Takes the records of the page from a frame, and returns their schedule ids.
    fn take(&mut self, frame: &BatchView) -> Result<Vec<ScheduleId>, FrameError> {
        let mut taken = Vec::new();
        let Some(hold) = HoldFrame::parse(frame)? else {
            return Ok(taken);
        };
        for (entry, record) in hold.entries.iter().zip(hold.records()) {
            if let Some(cancel) = self.cancels.get(&entry.id)
                && self.has(entry.id)
                && !self.found.contains_key(&entry.id)
            {
                let held = HeldRecord {
                    id: entry.id,
                    due: cancel.due,
                    created: entry.created,
                    record: detached(record?),
                };
                self.keys.extend(KeyOfRecord::of(&held));
                let held = Some(held).filter(self.fits);
                self.bytes += size(held.as_ref());
                self.found.insert(entry.id, held);
                taken.push(entry.id);
            }
            while self.bytes > PAGE_BYTES_MAX
                && self.found.len() > 1
                && let Some((id, last)) = self.found.pop_last()
            {
                self.next = Some(id);
                self.bytes -= size(last.as_ref());
            }
        }
        Ok(taken)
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
