//! Finds the message ids of a log that the index does not have, when the log is opened.
//!
//! For a log that another node leads, they [are written to the index](prepare) from time to time, so that this node can begin to lead soon.

use std::{ops::ControlFlow, sync::Arc};

use common::units::{Offset, PartitionKey, TimestampMs};
use kafka_compat::{
    message_ids::{MessageId, MessageIdHash},
    record_headers::SCHEDULE_KEY,
};
use storage::{
    batch::BatchView,
    control::Marker,
    frame::{ForgetFrame, FrameError, HoldFrame},
    kv::KvError,
    log::{AppendTime, Log, ReadError, ScanItem},
};
use thiserror::Error;

use super::{
    index::{IDS_IN_MEMORY, Mark, MessageIdIndex},
    state::RecentIds,
    taken::Taken,
};
use crate::offset_and_epoch::has_replicas;

/// If a start looks up more ids than this, reading the saved filter costs less than looking up each id in all files of the index.
const MANY_IDS: usize = 1024;

/// The time between two records is estimated this well: that of each is known to a second.
const ESTIMATED_WITHIN_MS: i64 = 2_000;

/// Why the message ids of a log cannot be recovered. The partition stays offline: a guess would let duplicates in.
#[derive(Debug, Error)]
pub enum RecoveryError {
    /// The log could not be read.
    #[error("reading message ids: {0}")]
    Read(#[from] ReadError),
    /// A frame could not be understood.
    #[error("frame at offset {0}: {1}")]
    Frame(Offset, FrameError),
    /// The records of a batch could not be read.
    #[error("the batch at offset {0} cannot be read")]
    Batch(Offset),
    /// The index could not be read or written.
    #[error("the index of message ids: {0}")]
    Index(#[from] KvError),
    /// The log could not be synced.
    #[error("the log at its opening could not be synced")]
    Unsynced,
}

impl RecoveryError {
    /// Returns whether a later attempt may succeed: the disk or the index failed.
    pub fn is_passing(&self) -> bool {
        matches!(
            self,
            Self::Read(ReadError::Io(_)) | Self::Index(_) | Self::Unsynced
        )
    }
}

/// The partition whose message ids are recovered, and how long they are kept.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The partition.
    pub partition: PartitionKey,
    /// `chronos.dedup.window.ms`; 0 if the topic keeps no message ids.
    pub window_ms: i64,
    /// It is not later than this. No id gets a later time.
    pub now: TimestampMs,
    /// A time that has passed. Ids expire by it.
    pub earliest: TimestampMs,
}

/// Returns the message ids of an open log that are not in the index. Blocks on the disk.
pub fn open(
    log: &Log,
    index: &Arc<MessageIdIndex>,
    rules: Rules,
) -> Result<RecentIds, RecoveryError> {
    let Some(mut replay) = Replay::begin(log, index, rules)? else {
        let mut recent = RecentIds::after(index.mark(rules.partition).as_ref());
        recent.has_gap = true;
        return Ok(recent);
    };
    replay.walk(&Walk::ToEnd)?;
    if replay.found_any {
        log.has_message_ids();
    } else if log.no_ids_below().is_some() {
        log.has_no_message_ids();
    }
    let recent = replay.recent;
    index.count((0, 0), (recent.size(), recent.open_len()));
    Ok(recent)
}

/// Writes the message ids of a log that another node leads to the index, as far as it is committed. Ends early when `is_stopped` returns true. Blocks on
/// the disk.
pub fn prepare(
    log: &Log,
    index: &Arc<MessageIdIndex>,
    rules: Rules,
    is_stopped: &dyn Fn() -> bool,
) -> Result<(), RecoveryError> {
    let mark = index.mark(rules.partition);
    if mark.is_some_and(|mark| mark.covered_to > log.offsets().log_end) {
        // The log has started anew, and is copying records whose ids the index has.
        return Ok(());
    }
    let Some(mut replay) = Replay::begin(log, index, rules)? else {
        return Ok(());
    };
    // The walk leaves out segments whose ids do not count any more.
    let end = log.offsets().high_watermark;
    replay.walk(&Walk::Committed(is_stopped))?;
    let end = end.max(replay.walked_to);
    // A mark says for good that the log has ids. A replica that was just opened does not know that before its leader responds.
    let has_ids = replay.found_any || log.expects_message_ids();
    if has_ids && end > replay.recent.covered_to && !is_stopped() {
        replay.flush(end)?;
    }
    Ok(())
}

/// The end of a walk through a log.
enum Walk<'a> {
    /// The log end.
    ToEnd,
    /// The high watermark. The walk ends before if the function returns true.
    Committed(&'a dyn Fn() -> bool),
}

struct Replay<'a> {
    log: &'a Log,
    index: &'a Arc<MessageIdIndex>,
    rules: Rules,
    mark: Option<Mark>,
    hash: MessageIdHash,
    recent: RecentIds,
    /// The offset behind the last unit that was read.
    walked_to: Offset,
    /// See [`Log::removed_forgets_end`].
    removed_forgets_end: Offset,
    found_any: bool,
    looked_up: usize,
}

impl<'a> Replay<'a> {
    /// Returns `None` if the topic keeps no message ids.
    fn begin(
        log: &'a Log,
        index: &'a Arc<MessageIdIndex>,
        rules: Rules,
    ) -> Result<Option<Self>, RecoveryError> {
        let mut mark = index.mark(rules.partition);
        if let Some(known) = mark
            && known.covered_to > log.offsets().log_end
        {
            tracing::warn!(topic_id = %rules.partition.topic, partition = rules.partition.index, covered_to = known.covered_to.0,
            first_kept = log.first_kept().0, log_end = log.offsets().log_end.0,
            "the index has message ids of another log: they are read again from this one");
            index.disown(rules.partition)?;
            mark = None;
        }
        let recent = RecentIds::after(mark.as_ref());
        index.keep_for(recent.owner, rules.window_ms);
        if rules.window_ms == 0 {
            // The log is not searched for ids, so its checkpoints must say that it may have some.
            log.has_message_ids();
            return Ok(None);
        }
        Ok(Some(Self {
            log,
            index,
            rules,
            mark,
            hash: index.hash(rules.partition),
            recent,
            walked_to: Offset(0),
            removed_forgets_end: Offset(0),
            // The log below the mark is not read, but since there is a mark, it has ids. If the index gets lost, they must be read from there.
            found_any: mark.is_some(),
            looked_up: 0,
        }))
    }

    /// Reads the units that the index does not cover.
    fn walk(&mut self, walk: &Walk<'_>) -> Result<(), RecoveryError> {
        let log = self.log;
        let looked_to = log.no_ids_below().unwrap_or(Offset(0));
        let from = self.recent.covered_to.max(looked_to).max(log.first_kept());
        self.removed_forgets_end = log.removed_forgets_end();
        let since_ms = self.rules.earliest.0.saturating_sub(self.rules.window_ms);
        let mut failed = None;
        let mut each = |unit: &ScanItem, appended| {
            if let Walk::Committed(is_stopped) = walk
                && is_stopped()
            {
                return ControlFlow::Break(());
            }
            match self.unit(unit, appended) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => {
                    failed = Some(error);
                    ControlFlow::Break(())
                }
            }
        };
        match walk {
            Walk::ToEnd => log.walk_to_end(from, since_ms, &mut each)?,
            Walk::Committed(_) => log.walk(from, since_ms, &mut each)?,
        }
        failed.map_or(Ok(()), Err)
    }

    fn unit(&mut self, unit: &ScanItem, appended: AppendTime) -> Result<(), RecoveryError> {
        let next = unit
            .frames
            .first()
            .map_or(0, |first| first.header.last_offset() + 1);
        self.walked_to = Offset(next);
        for frame in &unit.frames {
            let header = &frame.header;
            let at = Offset(header.base_offset);
            let damaged = |error| RecoveryError::Frame(at, error);
            if let Some(marker) = Marker::read(frame) {
                self.recent.end_transaction(header.producer_id, marker.kind);
            } else if header.is_fire() || header.is_control() {
                // The ids of fired records were taken when the records were held.
            } else if !header.is_hidden() {
                self.batch(frame, appended)?;
            } else if let Some(hold) = HoldFrame::parse(frame).map_err(damaged)? {
                self.hold(frame, &hold, appended)?;
            } else if let Some(forget) = ForgetFrame::parse(frame).map_err(damaged)? {
                self.found_any = true;
                let hash = self.hash;
                let ids = forget
                    .message_ids
                    .iter()
                    .flat_map(|id| hash.in_all_sets(id));
                let forgotten = TimestampMs(header.max_timestamp);
                self.recent.forget(ids, &forget.request_id, forgotten);
            }
        }
        let is_full = self.recent.size() as u64 >= IDS_IN_MEMORY && self.recent.has_recent();
        // Another leader can truncate the log behind.
        if is_full && next <= self.log.offsets().high_watermark.0 {
            self.flush(Offset(next))?;
        }
        Ok(())
    }

    fn batch(&mut self, batch: &BatchView, appended: AppendTime) -> Result<(), RecoveryError> {
        let header = &batch.header;
        let found = self.hash.of_batch(batch);
        let found = found.map_err(|_| RecoveryError::Batch(Offset(header.base_offset)))?;
        let at_ms = self.accepted_at(header.max_timestamp, appended.from_ms, appended);
        let taken = |(delta, id)| {
            let offset = Offset(header.base_offset + i64::from(delta));
            (id, Taken { offset, at_ms })
        };
        let found = found.into_iter().map(taken).collect();
        self.take(batch, found)
    }

    fn hold(
        &mut self,
        frame: &BatchView,
        hold: &HoldFrame,
        appended: AppendTime,
    ) -> Result<(), RecoveryError> {
        let at_ms = self.accepted_at(frame.header.max_timestamp, appended.from_ms, appended);
        let mut found = Vec::new();
        let held = hold.entries.iter().zip(hold.records());
        let replaced = hold.replaced.iter().zip(hold.replaced_records());
        for (entry, record) in held.chain(replaced) {
            let record = record.map_err(|e| RecoveryError::Frame(hold.base_offset, e))?;
            // The id of a cancel before this record is not copied forward. If both are resent, the cancel acts again, so the record must, too.
            // It replaces itself by its key.
            if hold.is_carry && matches!(record.last_header(SCHEDULE_KEY), Some(Some(_))) {
                continue;
            }
            let offset = Offset(entry.id.0);
            for id in self.hash.of_held(&record.headers) {
                let at_ms = if hold.is_carry {
                    // A copied-forward record was accepted long before this frame was written. The index or the memory may already know its
                    // id, or that the id is free again. If a removed frame may have freed the id, a duplicate is better than a dropped record.
                    let may_be_free = offset < self.removed_forgets_end;
                    if may_be_free || offset < self.recent.covered_to || self.recent.has(id) {
                        continue;
                    }
                    self.accepted_at(entry.created.0, i64::MIN, appended)
                } else {
                    at_ms
                };
                found.push((id, Taken { offset, at_ms }));
            }
        }
        self.take(frame, found)
    }

    /// Estimates when a record was accepted: its own timestamp, limited to the time span in which its frame can have been appended.
    fn accepted_at(&self, produced_ms: i64, from_ms: i64, appended: AppendTime) -> i64 {
        let now_ms = self.rules.now.0;
        // A replica that catches up writes its mark long after the leader has appended the next records.
        let mark = self.mark.filter(|_| !has_replicas(self.log));
        let from_ms = mark.map_or(from_ms, |mark| mark.at_ms.max(from_ms));
        let to_ms = appended.to_ms.min(now_ms).max(from_ms.min(now_ms));
        if produced_ms > to_ms.saturating_add(ESTIMATED_WITHIN_MS) {
            // The timestamp is wrong. The span of an idle partition ends now, but its last append came within a second of the span's start.
            return to_ms.min(
                appended
                    .from_ms
                    .max(from_ms)
                    .saturating_add(ESTIMATED_WITHIN_MS / 2),
            );
        }
        produced_ms.clamp(from_ms.min(to_ms), to_ms)
    }

    /// Takes the message ids of a frame's records, unless they are older than the window.
    fn take(
        &mut self,
        frame: &BatchView,
        mut found: Vec<(MessageId, Taken)>,
    ) -> Result<(), RecoveryError> {
        if found.is_empty() {
            return Ok(());
        }
        self.found_any = true;
        self.looked_up += found.len();
        if self.looked_up > MANY_IDS {
            self.index.read_filter();
        }
        let Rules {
            earliest,
            window_ms,
            ..
        } = self.rules;
        found.retain(|(_, taken)| !taken.is_past(earliest.0, window_ms));
        let asked: Vec<(i32, MessageId)> = found.iter().map(|(id, _)| (0, *id)).collect();
        let stored = self.index.stored(self.recent.owner, &asked, 0)?;
        let header = &frame.header;
        let producer_id = header.is_transactional().then_some(header.producer_id);
        // A record that took an id right after its window must not seem to be a second one within it.
        let surely_ms = window_ms - ESTIMATED_WITHIN_MS;
        self.recent.take_all(found, &stored, producer_id, surely_ms);
        Ok(())
    }

    /// Writes the ids in memory to the index, since a log may have more than fit in memory. `next` is the offset behind the last frame.
    fn flush(&mut self, next: Offset) -> Result<(), RecoveryError> {
        if !self.log.sync() {
            return Err(RecoveryError::Unsynced);
        }
        let leaving = self.recent.leave(next);
        let covers_to = leaving.covers_to;
        let since_ms = self.recent.since_ms.unwrap_or(self.rules.now.0);
        let owner = {
            let _one = self.index.running.lock();
            self.index
                .take_in(&[(self.rules.partition, leaving, since_ms)])?
        };
        if let Some(owner) = owner.first() {
            self.recent.left(*owner, covers_to);
            self.index.keep_for(Some(*owner), self.rules.window_ms);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
