//! Decides what is left of each unit: all of it, some records, or only its offsets.

use std::{collections::HashMap, io};

use common::units::{Offset, ScheduleId};

use super::{
    Compacted, CompactionHooks, CompactionRules, KeyMap,
    aborted::AbortedTransactions,
    for_each_record,
    hash_filter::HashFilter,
    key_map::{KeyHash, LastRecords},
    output::Output,
    undoable::UndoableRecords,
};
use crate::{
    batch::{ATTR_DELETE_HORIZON, ATTR_TRANSACTIONAL, BatchHeader, BatchView, build_batch},
    frame::{CancelTarget, Command, CommandsFrame, HoldFrame, Holds, UnitHead},
    log::{ReadError, ScanItem, state::producers::Producers},
    record::RecordRef,
};

/// Decides which records stay, and rewrites batches that lose some of theirs.
pub(super) struct Cleaner<'a> {
    pub(super) keys: &'a KeyMap,
    /// Ranges of offsets that have the last record of a key.
    pub(super) last_records: &'a LastRecords,
    /// The map has the keys of records from here on.
    pub(super) clean_to: Offset,
    pub(super) aborted: &'a AbortedTransactions,
    /// Producers with transactional batches since their last marker, and whether these had held records.
    pub(super) open: HashMap<i64, bool>,
    /// Schedule ids in HOLDs that stay. A FIRE of one of these records stays whole: without it a start would deliver the record again.
    pub(super) held_ids: HashFilter,
    pub(super) undoable: UndoableRecords<'a>,
    /// Keys with an older value that stays, although a newer record may follow it. Their tombstones stay, too: without them the old value
    /// would be the key's last.
    pub(super) older_values: HashFilter,
    /// The map ends here. Records from here on stay.
    pub(super) map_end: Offset,
    /// All replicas have the log up to here. Tombstones and markers from here on stay.
    pub(super) replicated_to: Offset,
    /// One past the log's last visible record.
    pub(super) last_visible: Offset,
    pub(super) producers: &'a Producers,
    pub(super) rules: &'a CompactionRules,
    pub(super) now_ms: i64,
    pub(super) hooks: &'a dyn CompactionHooks,
}

/// A batch after compaction.
enum Cleaned {
    /// All records stay.
    Unchanged,
    /// Some records stay, or the batch got a delete horizon.
    Rewritten(BatchView),
    /// No record stays.
    Removed,
}

impl Cleaner<'_> {
    /// Whether a unit can be removed without reading more than its header: it is a plain batch, all its offsets are in the map, and none of them
    /// is the last of a key. The unit was read, and its checksum verified, when the map was made.
    pub(super) fn removes_unread(&self, head: &BatchHeader) -> bool {
        let (first, last) = (Offset(head.base_offset), Offset(head.last_offset()));
        let is_plain = !head.is_hidden() && !head.is_control() && !head.is_fire();
        is_plain
            && !head.is_transactional()
            && first >= self.clean_to
            && last < self.map_end
            && last.0 + 1 < self.last_visible.0
            && !self.is_producers_last(head)
            && self.last_records.has_none(first, last)
    }

    /// Writes what is left of a unit. Offsets without a frame become a hole: those behind the last frame that is left, or all of the unit.
    pub(super) fn clean_unit(
        &mut self,
        unit: &ScanItem,
        out: &mut Output<'_>,
    ) -> Result<(), ReadError> {
        let Some(first) = unit.frames.first() else {
            return Ok(());
        };
        if first.header.is_control() {
            return self.clean_marker(first, out);
        }
        for frame in &unit.frames {
            let header = &frame.header;
            if header.is_transactional() && header.records_count > 0 {
                let holds = self.open.entry(header.producer_id).or_default();
                *holds |= header.is_hidden();
            }
        }
        let (base, last) = (first.header.base_offset, first.header.last_offset());
        let is_producers_last = self.is_producers_last(&first.header);
        if let Some(hold) = HoldFrame::parse(first).map_err(io::Error::other)? {
            return self.clean_held_unit(unit, &hold, is_producers_last, out);
        }
        if first.header.is_hidden() {
            return out.put_all(unit);
        }
        let is_fire = first.header.is_fire();
        if is_fire && self.delivers_from_kept_hold(first)? {
            return out.put_all(unit);
        }
        match self.clean_batch(first, is_fire, &mut out.compacted)? {
            Cleaned::Unchanged => out.put_all(unit),
            Cleaned::Rewritten(batch) if is_producers_last && batch.header.last_offset() < last => {
                let head = empty_hold(&first.header, &[&batch])?;
                out.put(&[head, batch])
            }
            Cleaned::Rewritten(batch) => {
                let behind = batch.header.last_offset() + 1;
                out.put(&[batch])?;
                out.hole(behind, &first.header)
            }
            Cleaned::Removed if is_producers_last => out.put(&[empty_hold(&first.header, &[])?]),
            Cleaned::Removed => out.hole(base, &first.header),
        }
    }

    /// Returns whether a HOLD that stays has a record of this FIRE. If so, the FIRE stays whole, and its keys are added to `older_values`.
    fn delivers_from_kept_hold(&mut self, fire: &BatchView) -> Result<bool, ReadError> {
        let plain = self.hooks.decompress(fire)?;
        let mut stays = false;
        let mut keys = Vec::new();
        for_each_record(fire, &plain, |record, _| {
            let id = schedule_id(record);
            stays |= id.is_none_or(|id| self.held_ids.may_have(id.0.cast_unsigned()));
            let key = record.key().filter(|_| !record.is_tombstone());
            keys.extend(key.map(|key| self.keys.hash(key).bits()));
        })?;
        if stays {
            for key in keys {
                self.older_values.put(key);
            }
        }
        Ok(stays)
    }

    /// Writes or removes a transaction marker. The first pass that finds nothing else left of the transaction sets the marker's delete horizon; a
    /// pass after that time removes the marker.
    fn clean_marker(&mut self, marker: &BatchView, out: &mut Output<'_>) -> Result<(), ReadError> {
        let header = &marker.header;
        let left = self.open.remove(&header.producer_id);
        let stays = left.is_some()
            || self.producers.has_only_marker(header)
            || header.last_offset() + 1 >= self.last_visible.0
            || header.base_offset >= self.map_end.min(self.replicated_to).0;
        match header.delete_horizon_ms() {
            Some(until) if !stays && until <= self.now_ms => {
                return out.hole(header.base_offset, header);
            }
            None if !stays => {
                let plain = self.hooks.decompress(marker)?;
                let with_horizon = self.rewrite(marker, &plain, &[true], true)?;
                out.put(&[with_horizon])?;
            }
            _ => {
                out.put_as(std::slice::from_ref(marker), left == Some(true))?;
            }
        }
        out.index.aborted.extend(self.aborted.ended_by(header));
        Ok(())
    }

    /// Writes what is left of a unit that begins with a HOLD. The HOLD's header has the offsets and sequences of the whole unit, so the HOLD
    /// stays, without entries, while a frame behind it does.
    fn clean_held_unit(
        &mut self,
        unit: &ScanItem,
        hold: &HoldFrame,
        is_producers_last: bool,
        out: &mut Output<'_>,
    ) -> Result<(), ReadError> {
        let entries = hold.entries.iter();
        let ids: Vec<_> = entries.map(|entry| (entry.id, entry.due)).collect();
        // In this order, a record that is cancelled meanwhile is found either way.
        let mut changed = !ids.is_empty()
            && !self.hooks.is_any_held(&ids)?
            && !self.undoable.may_have_any(ids.iter().map(|(id, _)| *id))?;
        let is_settled = changed || ids.is_empty();
        if !is_settled {
            for (id, _) in &ids {
                self.held_ids.put(id.0.cast_unsigned());
            }
        }
        let mut left = Vec::new();
        for frame in unit.frames.iter().skip(1) {
            let header = &frame.header;
            if self.has_useless_commands(frame)? {
                changed = true;
                continue;
            }
            if header.is_hidden() || header.is_fire() && self.delivers_from_kept_hold(frame)? {
                left.push(frame.clone());
                continue;
            }
            match self.clean_batch(frame, true, &mut out.compacted)? {
                Cleaned::Unchanged => left.push(frame.clone()),
                Cleaned::Rewritten(batch) => {
                    changed = true;
                    left.push(batch);
                }
                Cleaned::Removed => changed = true,
            }
        }
        let Some(first) = unit.frames.first() else {
            return Ok(());
        };
        if is_settled && left.is_empty() && !is_producers_last {
            return out.hole(first.header.base_offset, &first.header);
        }
        if !changed {
            return out.put_all(unit);
        }
        let frames: Vec<&BatchView> = left.iter().collect();
        let head = if is_settled {
            empty_hold(&first.header, &frames)?
        } else {
            hold_followed_by(first, &frames)?
        };
        let mut frames = vec![head];
        frames.extend(left);
        out.put(&frames)
    }

    /// Returns whether a frame is a COMMANDS frame that nothing needs: it gives no held record its key. Its transaction has ended, as all in a pass have.
    fn has_useless_commands(&self, frame: &BatchView) -> Result<bool, ReadError> {
        let Some(commands) = CommandsFrame::parse(frame).map_err(io::Error::other)? else {
            return Ok(false);
        };
        // A cancel by id stays like a CANCEL, since an undo must find it as long as it finds the record.
        let is_by_id = |(target, _): &(_, _)| matches!(target, CancelTarget::Id(_));
        if !frame.header.is_transactional() && commands.entries.iter().any(is_by_id) {
            return Ok(false);
        }
        let commands = commands.entries.iter().map(|(_, command)| command);
        let held: Vec<_> = commands.filter_map(Command::held_successor).collect();
        Ok(frame.header.is_transactional() || !self.hooks.is_any_held(&held)?)
    }

    /// Whether a batch is the last one of its producer. Its sequences must stay, since the producer's next batch has to follow them.
    fn is_producers_last(&self, header: &BatchHeader) -> bool {
        header.has_producer_id()
            && self.producers.last_offset(header.producer_id) == Some(header.last_offset())
    }

    /// Returns what is left of a batch. `may_be_older` says that its values may be older than a tombstone that an earlier pass read: earlier
    /// releases kept FIREs and units with held records whole.
    fn clean_batch(
        &mut self,
        batch: &BatchView,
        may_be_older: bool,
        counts: &mut Compacted,
    ) -> Result<Cleaned, ReadError> {
        let header = &batch.header;
        if self.aborted.has(header) {
            counts.records_before += u64::try_from(header.records_count).unwrap_or(0);
            return Ok(Cleaned::Removed);
        }
        let plain = self.hooks.decompress(batch)?;
        let is_last_visible = header.last_offset() + 1 >= self.last_visible.0;
        let horizon = header.delete_horizon_ms();
        let mut found = Vec::new();
        for_each_record(batch, &plain, |record, offset| {
            let key = record.key().map(|key| self.keys.hash(key));
            found.push((key, offset, record.is_tombstone()));
        })?;
        self.keys
            .prefetch(found.iter().filter_map(|(key, ..)| key.as_ref()));
        // If an earlier pass kept the batch whole, it can have several records of a key that is no longer in the map.
        let mut last_in_batch = HashMap::new();
        if may_be_older {
            last_in_batch.extend(
                found
                    .iter()
                    .filter_map(|(key, offset, _)| Some(((*key)?, *offset))),
            );
        }
        let mut tombstones = false;
        let stays = found.iter().map(|(key, offset, is_tombstone)| {
            let is_last = match key {
                // A topic that was not always compacted can have records without a key. No key can find them, so they are removed.
                None => false,
                Some(key) => {
                    let last_in_batch = last_in_batch.get(key);
                    last_in_batch.is_none_or(|last| offset >= last)
                        && self.keys.last(key).is_none_or(|last| *offset >= last)
                }
            };
            let is_over = *is_tombstone && horizon.is_some_and(|until| until <= self.now_ms);
            let has_older = |key: &KeyHash| self.older_values.may_have(key.bits());
            let is_replicated = *offset < self.replicated_to;
            let is_gone = is_over && is_replicated && !key.as_ref().is_some_and(has_older);
            let stays = *offset >= self.map_end || (is_last && !is_gone);
            tombstones |= stays && *is_tombstone;
            stays
        });
        let mut keeps: Vec<bool> = stays.collect();
        if may_be_older {
            for ((key, offset, is_tombstone), stays) in found.iter().zip(&keeps) {
                if let Some(key) = key
                    && *stays
                    && !is_tombstone
                    && *offset < self.clean_to
                {
                    self.older_values.put(key.bits());
                }
            }
        }
        counts.records_before += keeps.len() as u64;
        if is_last_visible && let Some(last) = keeps.last_mut() {
            *last = true;
        }
        let count = keeps.iter().filter(|stays| **stays).count();
        counts.records_after += count as u64;
        let sets_horizon = tombstones && horizon.is_none();
        if count == 0 {
            return Ok(Cleaned::Removed);
        }
        if count == keeps.len() && !sets_horizon {
            return Ok(Cleaned::Unchanged);
        }
        self.rewrite(batch, &plain, &keeps, sets_horizon)
            .map(Cleaned::Rewritten)
    }

    /// Returns a batch with only the records that stay, at their offsets. `sets_horizon` adds the time from which tombstones can be removed:
    /// the first pass that reads them sets it.
    fn rewrite(
        &self,
        batch: &BatchView,
        plain: &[u8],
        keeps: &[bool],
        sets_horizon: bool,
    ) -> Result<BatchView, ReadError> {
        let header = batch.header;
        let base_timestamp = if sets_horizon {
            self.now_ms.saturating_add(self.rules.delete_retention_ms)
        } else {
            header.base_timestamp
        };
        let shift = base_timestamp.saturating_sub(header.base_timestamp);
        let mut body = Vec::with_capacity(plain.len());
        let (mut count, mut last_delta) = (0, 0);
        let mut keeps = keeps.iter();
        let mut latest = -1;
        for_each_record(batch, plain, |record: &RecordRef<'_>, _| {
            if keeps.next() != Some(&true) {
                return;
            }
            count += 1;
            last_delta = record.offset_delta;
            latest = latest.max(header.base_timestamp.saturating_add(record.timestamp_delta));
            if shift == 0 {
                body.extend_from_slice(record.encoded);
            } else {
                record.encode_with(
                    record.timestamp_delta.saturating_sub(shift),
                    record.offset_delta,
                    record.encoded_headers(),
                    &mut body,
                );
            }
        })?;
        let packed = self.hooks.compress(header.compression(), body)?;
        let horizon = if sets_horizon { ATTR_DELETE_HORIZON } else { 0 };
        let rewritten = BatchHeader {
            attributes: header.attributes | horizon,
            base_timestamp,
            max_timestamp: if header.log_append_time() {
                header.max_timestamp
            } else {
                latest
            },
            last_offset_delta: last_delta,
            records_count: count,
            ..header
        };
        let bytes = build_batch(rewritten, &packed);
        Ok(BatchView::parse(bytes).map_err(io::Error::other)?)
    }
}

/// Returns a HOLD without entries, which keeps the offsets and sequences of a batch before the `following` frames that are left of it. It
/// opens no transaction, so that the marker can be removed.
pub(super) fn empty_hold(header: &BatchHeader, following: &[&BatchView]) -> io::Result<BatchView> {
    let lens: Vec<usize> = following.iter().map(|frame| frame.bytes.len()).collect();
    let outside = BatchHeader {
        attributes: header.attributes & !ATTR_TRANSACTIONAL,
        ..*header
    };
    let (head, body) = Holds::default().encode(&outside, &lens, None);
    let head = BatchHeader {
        base_offset: header.base_offset,
        leader_epoch: header.leader_epoch,
        ..head
    };
    BatchView::parse(build_batch(head, &body)).map_err(io::Error::other)
}

/// Returns `hold` with all of its records, but with other frames behind it in its unit.
fn hold_followed_by(hold: &BatchView, following: &[&BatchView]) -> io::Result<BatchView> {
    let mut body = hold.records().to_vec();
    let bytes: usize = following.iter().map(|frame| frame.bytes.len()).sum();
    let head = UnitHead {
        following_bytes: u32::try_from(bytes).map_err(io::Error::other)?,
        following_frames: u16::try_from(following.len()).map_err(io::Error::other)?,
    };
    head.replace_in(&mut body);
    BatchView::parse(build_batch(hold.header, &body)).map_err(io::Error::other)
}

/// Returns the schedule id in the headers of a delivered record; `None` if there is none.
fn schedule_id(record: &RecordRef<'_>) -> Option<ScheduleId> {
    let headers = record.headers().filter_map(Result::ok);
    let named = headers.filter(|header| header.name == common::headers::SCHEDULE_ID.as_bytes());
    let value = named.last()?.value?;
    std::str::from_utf8(value)
        .ok()?
        .parse()
        .ok()
        .map(ScheduleId)
}
