//! Compaction keeps only the last record of each key. Records keep their offsets and order.
//!
//! ```text
//! segments/<first offset>.log.cleaned   replaces some neighboring segments; a start removes it unless compaction.json names it
//! meta/compaction.json                  how far the log is clean, and the segments that are being replaced by one
//! ```
//! A pass compacts only closed segments. It reads the keys of records that were appended after the last pass into a map of bounded size. Then
//! it rewrites all segments from the log's beginning to where the map ends, and merges small ones. Removed offsets in a row become one hidden
//! frame without entries: units still follow one another without a gap, so a start reads a compacted segment like any other.
//! - *Kept*: the last record of each key, records behind the map's end, and the log's last visible record. Tombstones are kept until
//!   `delete.retention.ms` after the first pass that read them; their batch has that time (attribute bit 6, base timestamp).
//! - *Transactions*: a pass stops at the first open transaction. Records of aborted transactions are removed. A marker is removed
//!   `delete.retention.ms` after the first pass that found nothing else left of its transaction.
//! - *Kept whole*: CANCELs, HOLDs with a record that is still held, and FIREs of other records of such a HOLD. All other HOLDs keep only
//!   their offsets. Hidden frames never enter the map. If a FIRE is kept whole, the tombstones of its keys are kept, too.
//! - *Undo*: for a day after an operator's cancel, a pass ends before that CANCEL, and keeps the HOLDs of its records whole.
//! - *Replicas*: a tombstone, marker or FIRE stays until all replicas have it, since they may have the records that it settles.
//! - *A producer's last batch*: if its records are removed, a HOLD without entries keeps its header, so that the producer's sequences continue
//!   (KIP-98).
//! - *Crash*: a new segment is synced before `compaction.json` names it. If the file names it, a start finishes the replacement; if not, the old
//!   segments are still complete.
//!
//! Source: Apache Kafka, `Cleaner`, `LogCleanerManager`, `SkimpyOffsetMap`.

mod aborted;
mod clean;
mod hash_filter;
mod key_map;
mod output;
mod state;
mod swap;
mod undoable;

use std::{collections::HashMap, io, sync::Arc};

use bytes::Bytes;
use common::units::{DueTime, Offset, ScheduleId};

pub use self::key_map::BYTES_PER_KEY;
use self::{
    aborted::AbortedTransactions, clean::Cleaner, hash_filter::HashFilter, key_map::KeyMap,
    state::CleanState, undoable::UndoableRecords,
};
pub(super) use self::{output::removed_offsets, state::compacted_to, swap::finish};
use super::{
    error::ReadError,
    log::{Log, Status},
    read::header_at,
    replication::description::LogDescription,
    segment::{
        SEGMENT_HEADER_LEN,
        open::Segment,
        scan::{ScanStop, Scanner},
    },
};
use crate::{batch::BatchView, record::RecordRef};

/// The settings of a compaction.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactionRules {
    /// `min.cleanable.dirty.ratio`
    pub min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: younger records are not compacted.
    pub min_lag_ms: i64,
    /// Segments are not compacted until they have been closed for this time. Replicas read the message ids of that time from the log.
    pub min_closed_ms: i64,
    /// `max.compaction.lag.ms`: a pass begins at any ratio if a record that no pass has read is older.
    pub max_lag_ms: i64,
    /// `delete.retention.ms`: how long tombstones are kept.
    pub delete_retention_ms: i64,
    /// `segment.bytes`: the size up to which segments are merged.
    pub segment_bytes: u32,
    /// `index.interval.bytes`
    pub index_interval_bytes: u32,
    /// `file.delete.delay.ms`
    pub file_delete_delay_ms: i64,
    /// The largest number of keys in memory. Each takes up to [`BYTES_PER_KEY`].
    pub keys_max: usize,
}

/// The broker's callbacks for a compaction, since the log knows neither codecs nor which records are still held.
pub trait CompactionHooks {
    /// Returns the records of a batch, uncompressed.
    fn decompress(&self, batch: &BatchView) -> io::Result<Bytes>;
    /// Compresses records with the codec of a batch.
    fn compress(&self, codec: u8, plain: Vec<u8>) -> io::Result<Vec<u8>>;
    /// Whether at least one of these records is still held. Each comes with the due time in its HOLD.
    fn is_any_held(&self, held: &[(ScheduleId, DueTime)]) -> io::Result<bool>;
    /// Makes durable what the broker derives from the log. Called before HOLDs of records that are no longer held are removed.
    fn before_swap(&self) -> io::Result<()>;
    /// Reports bytes that were read or written, and waits if they exceed the rate limit. Returns false if the pass has to stop.
    fn pace(&self, bytes: usize) -> bool;
}

/// How much of a log is not compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Dirt {
    /// Bytes of closed segments that a pass has compacted.
    pub clean_bytes: u64,
    /// Bytes of closed segments that no pass has compacted.
    pub dirty_bytes: u64,
    /// The uncompacted segments have a record older than `max.compaction.lag.ms`.
    pub is_late: bool,
}

impl Dirt {
    /// Returns the share of bytes that no pass has compacted.
    pub fn ratio(&self) -> f64 {
        let all = self.clean_bytes + self.dirty_bytes;
        #[expect(clippy::cast_precision_loss, reason = "a share of bytes")]
        let ratio = self.dirty_bytes as f64 / all.max(1) as f64;
        ratio
    }

    /// Whether the rules ask for a pass.
    pub fn is_enough(&self, rules: &CompactionRules) -> bool {
        self.dirty_bytes > 0 && (self.is_late || self.ratio() >= rules.min_dirty_ratio)
    }
}

/// The result of a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compacted {
    /// Bytes of the segments before the pass.
    pub bytes_before: u64,
    /// Bytes of the segments after it.
    pub bytes_after: u64,
    /// Visible records before the pass.
    pub records_before: u64,
    /// Visible records after it.
    pub records_after: u64,
    /// Keys in the map.
    pub keys: usize,
}

/// A closed segment that may be compacted, and its end.
type Closed = (Arc<Segment>, Offset);

impl Log {
    /// Returns how much of the log is not compacted.
    pub fn dirt(&self, rules: &CompactionRules, now_ms: i64) -> Dirt {
        let clean_to = CleanState::read(&*self.disk, &self.dir).clean_to;
        let mut dirt = Dirt::default();
        for (segment, end) in self.closed(rules, now_ms) {
            let index = segment.index.read();
            let bytes = index.size - SEGMENT_HEADER_LEN as u64;
            if end <= clean_to {
                dirt.clean_bytes += bytes;
            } else {
                dirt.dirty_bytes += bytes;
                let oldest = index.min_timestamp;
                dirt.is_late |= now_ms.saturating_sub(oldest) > rules.max_lag_ms;
            }
        }
        dirt
    }

    /// Returns the segments, beginning with the oldest, that are closed, committed and old enough to be compacted.
    fn closed(&self, rules: &CompactionRules, now_ms: i64) -> Vec<Closed> {
        // Records of an open transaction can still be aborted. The last stable offset passes its hidden frames, and those below the log start.
        let committed = self.committed().high_watermark;
        let undecided = self.writer().state.producers.transactions.first_undecided();
        let committed = undecided.map_or(committed, |first| first.offset.min(committed));
        let end =
            (self.kept_for_undo(now_ms)).map_or(committed, |kept| kept.first_cancel.min(committed));
        let segments = Arc::clone(&self.segments.read());
        let mut closed = Vec::new();
        for pair in segments.windows(2) {
            let [segment, next] = pair else { continue };
            let youngest = segment.index.read().max_timestamp;
            let age = now_ms.saturating_sub(youngest);
            let is_young = rules.min_lag_ms > 0 && age < rules.min_lag_ms;
            let is_new = now_ms.saturating_sub(next.created_ms) < rules.min_closed_ms;
            if next.first_offset > end || is_young || is_new || self.lacks_fire(segment) {
                break;
            }
            closed.push((Arc::clone(segment), next.first_offset));
        }
        closed
    }

    /// Returns whether a replica may lack a FIRE frame of this segment.
    pub(super) fn lacks_fire(&self, segment: &Segment) -> bool {
        let replicated_to = self.replicated_to();
        if segment.index.read().next_offset <= replicated_to {
            return false;
        }
        let specials = segment.index.read().specials_from(replicated_to);
        specials.into_iter().any(|position| {
            let header = header_at(segment, u64::from(position));
            // The pass itself reports a segment that cannot be read.
            header.is_ok_and(|header| header.is_fire() && header.last_offset() >= replicated_to.0)
        })
    }

    /// Runs a pass. Returns `None` if there is nothing to do, or if the pass was given up, for example because retention removed one of its
    /// segments. Only one pass of a log may run at a time. Blocks on the disk.
    pub fn compact(
        &self,
        rules: &CompactionRules,
        now_ms: i64,
        hooks: &dyn CompactionHooks,
    ) -> Result<Option<Compacted>, ReadError> {
        let clean_to = self.end_failed_swap()?.clean_to;
        let closed = self.closed(rules, now_ms);
        let replicated_to = self.replicated_to();
        let mut keys = KeyMap::new(clean_to, rules.keys_max, self.disk.simulated_random());
        let aborted =
            AbortedTransactions::of(self, closed.last().map_or(Offset(0), |(_, end)| *end));
        let Some(map_end) = map_keys(&closed, clean_to, &mut keys, &aborted, hooks)? else {
            return Ok(None);
        };
        if map_end <= clean_to {
            return Ok(None);
        }
        let in_map: Vec<Closed> = closed
            .into_iter()
            .filter(|(segment, _)| segment.first_offset < map_end)
            .collect();
        let mut compacted = Compacted {
            keys: keys.len(),
            ..Compacted::default()
        };
        let producers = self.writer().state.producers.clone();
        let last_visible = self.offsets().visible_end;
        let last_records = keys.last_records(map_end);
        let mut cleaner = Cleaner {
            keys: &keys,
            last_records: &last_records,
            clean_to,
            aborted: &aborted,
            open: HashMap::new(),
            held_ids: HashFilter::default(),
            undoable: UndoableRecords::of(self, now_ms),
            older_values: HashFilter::default(),
            map_end,
            replicated_to,
            last_visible,
            producers: &producers,
            rules,
            now_ms,
            hooks,
        };
        for group in groups(in_map, rules) {
            let done = self.compact_group(&group, &mut cleaner, &mut compacted);
            if !matches!(done, Ok(true)) {
                // The disk may be full, and the next pass may be an hour away.
                self.remove_cleaned(&group);
            }
            if !done? {
                return Ok(None);
            }
        }
        let _one = self.checkpointing.lock();
        if self.writer().status != Status::Open {
            // A log that started anew may use the folder.
            return Ok(None);
        }
        let state = CleanState {
            clean_to: map_end,
            compacted_to: self.compacted_to(),
            swap: None,
        };
        state.write(&*self.disk, &self.dir)?;
        Ok(Some(compacted))
    }

    /// Returns the offset below which compaction may have removed tombstones, markers and FIREs. All replicas had them then. A replica that ends
    /// below it has begun later, and may have the records that they settled from a log that was not compacted yet.
    pub fn compacted_to(&self) -> Offset {
        self.writer().compacted_to
    }

    /// Returns whether the next units of the leader are compacted further than this log says.
    pub fn lacks_compaction(&self, leader: &LogDescription) -> bool {
        let writer = self.writer();
        leader.compacted_to > writer.compacted_to.max(writer.state.log_end)
    }

    /// Notes how far the leader's log is compacted, before its units are appended. Blocks on the disk if [`Self::lacks_compaction`] is true.
    pub fn follow_compaction(&self, leader: &LogDescription) -> io::Result<()> {
        let _one = self.checkpointing.lock();
        self.check_not_closed()?;
        if self.lacks_compaction(leader) {
            let state = CleanState {
                compacted_to: leader.compacted_to,
                ..CleanState::read(&*self.disk, &self.dir)
            };
            state.write(&*self.disk, &self.dir)?;
            self.writer().compacted_to = leader.compacted_to;
        }
        Ok(())
    }

    /// Notes that nothing is compacted, before other units replace those of the log.
    pub(super) fn forget_compaction(&self) -> io::Result<()> {
        if self.end_failed_swap()? != CleanState::default() {
            CleanState::default().write(&*self.disk, &self.dir)?;
        }
        Ok(())
    }

    /// Replaces a group of segments by one. Returns false if that was given up.
    fn compact_group(
        &self,
        group: &[Closed],
        cleaner: &mut Cleaner<'_>,
        compacted: &mut Compacted,
    ) -> Result<bool, ReadError> {
        let Some(written) = self.write_cleaned(group, cleaner, compacted)? else {
            return Ok(false);
        };
        // HOLDs may go only when the frames that settled their records are durable.
        if !self.sync_round(0) {
            return Err(io::Error::other("the log is poisoned").into());
        }
        cleaner.hooks.before_swap()?;
        let (delay_ms, now_ms) = (cleaner.rules.file_delete_delay_ms, cleaner.now_ms);
        let end = group.last().map_or(Offset(0), |(_, end)| *end);
        let compacted_to = end.min(cleaner.replicated_to);
        Ok(self.swap(group, &written, compacted_to, delay_ms, now_ms)?)
    }
}

/// Reads the keys of records that were appended after the last pass. Returns the offset below which all of them are in the map; `None` if the
/// pass was given up.
fn map_keys(
    closed: &[Closed],
    clean_to: Offset,
    keys: &mut KeyMap,
    aborted: &AbortedTransactions,
    hooks: &dyn CompactionHooks,
) -> Result<Option<Offset>, ReadError> {
    let mut map_end = clean_to;
    let mut found = Vec::new();
    for (segment, end) in closed.iter().filter(|(_, end)| *end > clean_to) {
        let mut scanner = scanner(segment);
        while let Some(unit) = scanner.next_unit() {
            let unit = unit.map_err(|stop| unreadable(segment, &scanner, stop))?;
            let bytes = unit.frames.iter().map(|frame| frame.bytes.len()).sum();
            if !hooks.pace(bytes) {
                return Ok(None);
            }
            for batch in &unit.frames {
                let header = &batch.header;
                let has_none = header.is_hidden() || header.is_control() || aborted.has(header);
                if has_none || scanner.next_offset() <= clean_to {
                    continue;
                }
                if !keys.fits(header.records_count, Offset(header.last_offset())) {
                    return Ok(Some(map_end));
                }
                let plain = hooks.decompress(batch)?;
                found.clear();
                for_each_record(batch, &plain, |record, offset| {
                    found.extend(record.key().map(|key| (keys.hash(key), offset)));
                })?;
                keys.prefetch(found.iter().map(|(key, _)| key));
                for (key, offset) in &found {
                    keys.put(key, *offset);
                }
            }
            map_end = map_end.max(scanner.next_offset());
        }
        map_end = map_end.max(*end);
    }
    Ok(Some(map_end))
}

/// Groups neighboring segments that become one.
fn groups(closed: Vec<Closed>, rules: &CompactionRules) -> Vec<Vec<Closed>> {
    let mut groups: Vec<Vec<Closed>> = Vec::new();
    let mut bytes = 0;
    for (segment, end) in closed {
        let size = segment.index.read().size;
        let first = groups.last().and_then(|group| group.first());
        let fits = first.is_some_and(|(first, _)| {
            i32::try_from(end.0 - first.first_offset.0).is_ok()
                && bytes + size <= u64::from(rules.segment_bytes)
        });
        match groups.last_mut() {
            Some(group) if fits => {
                group.push((segment, end));
                bytes += size;
            }
            _ => {
                groups.push(vec![(segment, end)]);
                bytes = size;
            }
        }
    }
    groups
}

fn scanner(segment: &Segment) -> Scanner {
    let size = segment.index.read().size;
    let from = SEGMENT_HEADER_LEN as u64;
    Scanner::new(Arc::clone(&segment.file), from, size, segment.first_offset)
}

fn unreadable(segment: &Segment, scanner: &Scanner, stop: ScanStop) -> ReadError {
    segment.suspect();
    match stop {
        ScanStop::Io(error) => error.into(),
        ScanStop::Bad(why) => ReadError::Corrupt {
            segment: segment.path.clone(),
            position: scanner.position(),
            why,
        },
    }
}

/// Calls `each` with each record of a batch and its offset.
fn for_each_record(
    batch: &BatchView,
    plain: &[u8],
    mut each: impl FnMut(&RecordRef<'_>, Offset),
) -> io::Result<()> {
    let mut left = plain;
    for _ in 0..batch.header.records_count {
        let record = RecordRef::read(left).map_err(io::Error::other)?;
        left = left.get(record.encoded.len()..).unwrap_or_default();
        let offset = batch.header.base_offset + i64::from(record.offset_delta);
        each(&record, Offset(offset));
    }
    Ok(())
}
