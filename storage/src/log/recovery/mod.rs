//! Reads a log at a start, after a clean stop or a crash.
//!
//! - Closed segments, and the active one up to the checkpoint, are not read if their files are as long as the checkpoint and the indexes
//!   say. Everything else is read unit by unit, and its checksums are verified.
//! - An invalid unit in the last segment with nothing valid behind it is a torn tail: it is cut off and logged, and its bytes are kept in
//!   `meta/`. If something valid is behind it, but a whole sector between them is zeros, it is a torn tail, too: sectors reach the disk in any
//!   order, so a power loss can leave this. Only the last segment can have a torn tail, since each one is synced before the next one is
//!   created.
//! - Zeros that an append wrote behind itself are removed without a log message (`preallocation.rs`).
//! - Any other invalid unit is damage: before something valid, below the checkpoint, or a valid batch in the wrong place; on a replica,
//!   also a leader epoch that falls, or contradicts its second copy. Then the log stays closed, and nothing is changed.
//! - Derived files are ignored if they describe offsets that the log does not have.

pub(super) mod checkpoint_file;
mod checkpointing;
pub(super) mod open;
pub(super) mod segments_left;
mod torn_tail;
pub(crate) mod unreplayed;

use std::{cell::LazyCell, sync::Arc};

use common::units::Offset;
use parking_lot::{Mutex, RwLock};
use tracing::{info, warn};

use self::{
    checkpoint_file::Checkpoint,
    torn_tail::{Invalid, classify, cut, mark_suspicious},
};
use super::{
    append::times::{LogFiles, produced_by},
    commit::failed_sync,
    compaction,
    error::{OpenError, corrupt, io_at},
    log::LogOptions,
    replication::{epoch_starts::EpochStarts, unit_ends::UnitEnds},
    retention::{
        self,
        log_start::{LogStart, check_front},
    },
    segment::{
        SegmentHeader,
        files::{SegmentFile, open_files, segment_file},
        index::SegmentIndex,
        open::Segment,
        preallocation::is_zero_padding,
        roll::create_segment,
        scan::{ScanStop, Scanner, is_written_whole},
    },
    state::{LogState, producers::Producers},
};
use crate::{batch::BatchView, checkpoint, record::RecordRef};

/// What recovery did when the log was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Bytes cut from a torn tail.
    pub cut_bytes: u64,
    /// The cut began at a frame that was written whole. It was damaged later, and may have been acked.
    pub cut_damage: bool,
    /// Bytes that were read and verified.
    pub scanned_bytes: u64,
    /// There was a checkpoint, but it did not fit the log.
    pub checkpoint_discarded: bool,
}

/// A log's state as read from the disk.
pub(super) struct Recovered {
    pub(super) segments: Vec<Arc<Segment>>,
    /// Closed segments whose index is not on the disk.
    pub(super) unindexed: Vec<Arc<Segment>>,
    pub(super) log_start: Offset,
    /// All frames below were deleted, hidden ones too.
    pub(super) deleted_to: Offset,
    pub(super) state: LogState,
    /// Records below have no message id; `None` if they can have one.
    pub(super) no_ids_below: Option<Offset>,
    /// Time of the latest append, or a later time; `None` if it is not known.
    pub(super) appended_ms: Option<i64>,
    /// If there are other replicas, the ends of units that they may lack.
    pub(super) unit_ends: Option<UnitEnds>,
}

impl Recovered {
    /// Sets the log start that was written last. Segments below it may still be there for their held records.
    fn begin_at(&mut self, begins: LogStart, files: &[SegmentFile]) -> Result<(), OpenError> {
        let deleted_to = begins.deleted_to();
        let log_end = self.state.log_end;
        if let Some(last) = files.last().filter(|_| deleted_to > log_end) {
            let why = format!("the log ends at offset {log_end}, before its start at {deleted_to}");
            return Err(corrupt(&last.path, last.len, why));
        }
        self.log_start = Offset(begins.offset);
        self.deleted_to = deleted_to;
        self.state.visible_end = self.state.visible_end.max(self.log_start);
        if let Some(first) = files.first() {
            let first_kept = first.header.first_offset.min(self.log_start);
            self.state.epochs.forget_before(first_kept);
        }
        Ok(())
    }
}

/// Reads a log. With `is_replica`, only what the checkpoint has is known to be committed.
pub(super) fn recover(
    options: &LogOptions,
    is_replica: bool,
) -> Result<(Recovered, RecoveryReport), OpenError> {
    let disk = &*options.disk;
    for folder in ["segments", "index", "meta"] {
        let path = options.dir.join(folder);
        disk.create_dir_all(&path).map_err(io_at(&path))?;
    }
    unreplayed::check(disk, &options.dir)?;
    let begins = LogStart::read(disk, &options.dir);
    compaction::finish(disk, &options.dir).map_err(io_at(&options.dir))?;
    retention::remove_leftovers(disk, &options.dir, begins).map_err(io_at(&options.dir))?;
    let (mut files, half_made) = open_files(options)?;
    check_front(disk, &options.dir, begins, &files)?;
    let mut report = RecoveryReport::default();
    if files.is_empty() {
        let first_offset = match (&half_made, begins) {
            (Some((_, first)), _) => *first,
            (None, Some(begins)) => Offset(begins.first_segment),
            (None, None) => Offset(0),
        };
        let (topic_id, partition) = (options.topic_id, options.partition);
        let header = SegmentHeader {
            first_offset,
            created_ms: options.now_ms,
            topic_id,
            partition,
            // The replica may have been on this node before.
            rewritten: options
                .syncer
                .rewrites_of_new(topic_id, partition, first_offset),
        };
        let segment = create_segment(disk, &options.dir, header).map_err(io_at(&options.dir))?;
        files.push(segment_file(&segment));
    }
    let meta = options.dir.join("meta");
    let checkpoint = checkpoint_file::read(disk, &meta);
    let had_checkpoint = checkpoint.is_some();
    let start =
        checkpoint.and_then(|(at, producers)| Start::of_checkpoint(options, &files, at, producers));
    report.checkpoint_discarded = had_checkpoint && start.is_none();
    if report.checkpoint_discarded {
        warn!(log = %options.dir.display(), "the checkpoint does not fit the log; the whole log is read");
    }
    let has_start = start.is_some();
    let known = start.as_ref().map(|start| &start.at);
    let known = known.map(|at| (Offset(at.log_end), at.appended_ms));
    let mut recovered = read_segments(options, &files, start, begins, is_replica, &mut report)?;
    recovered.appended_ms =
        known.and_then(|(end, ms)| ms.filter(|_| end == recovered.state.log_end));
    if let Some(begins) = begins {
        recovered.begin_at(begins, &files)?;
    }
    if !has_start {
        // Compaction or retention may have removed all records with ids, so reading the log does not show that it had some.
        if checkpoint_file::read_position(disk, &meta).is_some_and(|at| at.message_ids) {
            recovered.no_ids_below = None;
        }
        // If the log grows to the size that the checkpoint has, it would seem to fit.
        checkpoint_file::remove(disk, &meta).map_err(io_at(&meta))?;
    }
    if let Some((path, first)) = half_made
        && files.iter().all(|f| f.header.first_offset != first)
    {
        disk.remove_file(&path).map_err(io_at(&path))?;
    }
    if report.scanned_bytes > 0 {
        info!(log = %options.dir.display(), scanned_bytes = report.scanned_bytes,
              log_end = recovered.state.log_end.0, "log recovered");
    }
    Ok((recovered, report))
}

/// A checkpoint that fits the log, and the indexes of the segments below it.
pub(super) struct Start {
    at: Checkpoint,
    producers: Producers,
    /// Indexes of the segments up to the one that was active at the checkpoint, in order.
    indexes: Vec<SegmentIndex>,
}

impl Start {
    pub(super) fn of_checkpoint(
        options: &LogOptions,
        files: &[SegmentFile],
        at: Checkpoint,
        producers: Producers,
    ) -> Option<Self> {
        let active = files
            .iter()
            .position(|f| f.header.first_offset.0 == at.segment)?;
        let mut indexes = Vec::with_capacity(active + 1);
        for (i, file) in files.iter().enumerate().take(active + 1) {
            let sealed = i < active;
            let covered = if sealed { file.len } else { at.position };
            if file.len < covered {
                return None;
            }
            let index = read_index(options, file.header.first_offset, covered)?;
            let next_first = files.get(i + 1).map(|f| f.header.first_offset);
            let end = if sealed {
                next_first?
            } else {
                Offset(at.log_end)
            };
            if index.next_offset != end {
                return None;
            }
            indexes.push(index);
        }
        producers.is_below(Offset(at.log_end)).then_some(Self {
            at,
            producers,
            indexes,
        })
    }
}

fn read_index(options: &LogOptions, first: Offset, covered: u64) -> Option<SegmentIndex> {
    let dir = options.dir.join("index");
    let versions =
        |kind| checkpoint::versions(&*options.disk, &dir.join(format!("{:020}.{kind}", first.0)));
    let decoded = versions("index").find_map(|index| {
        let frames = versions("frames").map(Some).chain([None]);
        frames
            .into_iter()
            .find_map(|frames| SegmentIndex::decode(first, covered, &index, frames.as_deref()))
    })?;
    Some(decoded.with_counts(versions("counts")))
}

/// Reads what the checkpoint does not cover.
pub(super) fn read_segments(
    options: &LogOptions,
    files: &[SegmentFile],
    start: Option<Start>,
    begins: Option<LogStart>,
    is_replica: bool,
    report: &mut RecoveryReport,
) -> Result<Recovered, OpenError> {
    let first_kept = files.first().map_or(Offset(0), |f| f.header.first_offset);
    // The visible end may be before the first segment.
    let log_start = begins.map_or(first_kept, |begins| Offset(begins.offset));
    let mut recovered = Recovered {
        segments: Vec::with_capacity(files.len()),
        unindexed: Vec::new(),
        log_start,
        deleted_to: log_start,
        state: LogState {
            log_end: first_kept,
            visible_end: log_start,
            forgets_end: first_kept,
            ..LogState::default()
        },
        // Without a checkpoint, message ids are searched from the beginning of the log.
        no_ids_below: Some(Offset(0)),
        appended_ms: None,
        unit_ends: None,
    };
    if is_replica {
        let at = start.as_ref().map(|start| &start.at);
        recovered.unit_ends = Some(UnitEnds::behind(at, first_kept, log_start, &options.config));
    }
    let mut known = Vec::new();
    let mut trusted = 0;
    if let Some(start) = start {
        recovered.state = LogState {
            log_end: Offset(start.at.log_end),
            // It is lower if the file with the log start is damaged and the first segments had no visible records.
            visible_end: log_start.max(Offset(start.at.visible_end)),
            producers: start.producers,
            epochs: start.at.leader_epochs,
            forgets_end: Offset(start.at.forgets_end.unwrap_or(start.at.log_end)),
            undoable: start.at.undoable,
            has_held: start.at.has_held,
        };
        recovered.no_ids_below = (!start.at.message_ids).then_some(Offset(start.at.log_end));
        trusted = start.at.position;
        known = start.indexes;
    }
    let known_count = known.len();
    let mut known = known.into_iter();
    for (i, file) in files.iter().enumerate() {
        let first = file.header.first_offset;
        let mut index = known.next().unwrap_or_else(|| SegmentIndex::empty(first));
        if i >= known_count && first != recovered.state.log_end {
            let why = format!(
                "it starts at offset {first} where {} follows",
                recovered.state.log_end
            );
            return Err(corrupt(&file.path, 0, why));
        }
        let last = i + 1 == files.len();
        if i + 1 >= known_count {
            let below = if i + 1 == known_count { trusted } else { 0 };
            scan(
                options,
                file,
                &mut index,
                last,
                below,
                &mut recovered,
                report,
            )?;
        }
        let segment = Arc::new(Segment {
            first_offset: first,
            created_ms: file.header.created_ms,
            rewritten: file.header.rewritten,
            path: file.path.clone(),
            file: Arc::clone(&file.file),
            index: RwLock::new(index),
            damages: RwLock::default(),
            is_suspect: false.into(),
            fresh_tail: Mutex::default(),
        });
        if !last && i + 1 >= known_count {
            recovered.unindexed.push(Arc::clone(&segment));
        }
        recovered.segments.push(segment);
    }
    if is_replica {
        let producers = &mut recovered.state.producers;
        producers.expire(options.now_ms, options.config.producer_id_expiration_ms);
        EpochStarts::trim(&*options.disk, &options.dir, recovered.state.log_end)
            .map_err(io_at(&options.dir))?;
    }
    // After a crash the page cache can have units that were never synced. Readers will get them, so they are synced first.
    sync_recovered_segments(options, files, known_count, trusted, report)?;
    Ok(recovered)
}

/// Syncs the segments behind the checkpoint, which has `known_count` of them, and the last one up to the position `trusted`.
fn sync_recovered_segments(
    options: &LogOptions,
    files: &[SegmentFile],
    known_count: usize,
    trusted: u64,
    report: &RecoveryReport,
) -> Result<(), OpenError> {
    let unknown = files.len() > known_count;
    let sync_failed = failed_sync::is_noted(&*options.disk, &options.dir);
    if unknown || sync_failed || report.scanned_bytes > 0 || report.cut_bytes > 0 {
        let mut from = trusted;
        for file in files.iter().skip(known_count.saturating_sub(1)) {
            if sync_failed {
                failed_sync::rewrite(&*file.file, from).map_err(io_at(&file.path))?;
            }
            let synced = failed_sync::sync(&*file.file, &*options.disk, &options.dir);
            synced.map_err(io_at(&file.path))?;
            from = 0;
        }
        if sync_failed {
            failed_sync::forget(&*options.disk, &options.dir).map_err(io_at(&options.dir))?;
        }
    }
    if unknown {
        sync_names(options)?;
    }
    Ok(())
}

/// Syncs the names of the segments and of the log's folder.
fn sync_names(options: &LogOptions) -> Result<(), OpenError> {
    let segments = options.dir.join("segments");
    let above = options.dir.parent();
    let above = above.filter(|path| !path.as_os_str().is_empty());
    for folder in [segments.as_path(), options.dir.as_path()]
        .into_iter()
        .chain(above)
    {
        options.disk.sync_dir(folder).map_err(io_at(folder))?;
    }
    Ok(())
}

fn scan(
    options: &LogOptions,
    file: &SegmentFile,
    index: &mut SegmentIndex,
    last: bool,
    trusted: u64,
    recovered: &mut Recovered,
    report: &mut RecoveryReport,
) -> Result<(), OpenError> {
    let from = index.size;
    let state = &mut recovered.state;
    let expected = state.log_end.max(file.header.first_offset);
    let mut scanner = Scanner::new(Arc::clone(&file.file), from, file.len, expected);
    // A replica may have copied old units just before its crash. Their producers must not seem to be active.
    let is_replica = recovered.unit_ends.is_some();
    let marks = LazyCell::new(|| {
        let (disk, dir, topic) = (&*options.disk, &*options.dir, options.topic_id);
        let files = LogFiles { disk, dir, topic };
        files.marks(expected, Offset(i64::MAX))
    });
    let starts = LazyCell::new(|| EpochStarts::read(&*options.disk, &options.dir));
    while let Some(unit) = scanner.next_unit() {
        match unit {
            Ok(unit) => {
                if is_replica
                    && let Some(why) = state
                        .epochs
                        .refuse(&unit.frames)
                        .or_else(|| starts.contradict(&unit.frames, state.epochs.latest()))
                {
                    return Err(corrupt(&file.path, unit.position, why));
                }
                // Marks behind the last one may be lost.
                let base = state.log_end.max(expected);
                let appended_ms =
                    if is_replica && marks.last().is_some_and(|last| base < last.offset) {
                        produced_by(&marks, &unit.frames, options.now_ms)
                    } else {
                        options.now_ms
                    };
                let headers = unit.frames.iter().map(|f| (&f.header, oldest_of(f)));
                let first_body = unit.frames.first().map(BatchView::records);
                state.apply(
                    headers,
                    &first_body.unwrap_or_default(),
                    index,
                    options.config.index_interval_bytes,
                    appended_ms,
                );
                match &mut recovered.unit_ends {
                    Some(unit_ends) => unit_ends.add(state, index),
                    // Recovery syncs everything that it finds before readers get it, so all markers are committed.
                    None => state.producers.transactions.committed_to(state.log_end),
                }
            }
            Err(ScanStop::Io(source)) => return Err(io_at(&file.path)(source)),
            Err(ScanStop::Bad(why)) => {
                let at = scanner.position();
                let next = scanner.next_offset();
                if !last || at < trusted {
                    return Err(corrupt(&file.path, at, why));
                }
                if is_zero_padding(&*file.file, at, file.len).map_err(io_at(&file.path))? {
                    file.file.set_len(at).map_err(io_at(&file.path))?;
                    break;
                }
                let invalid = classify(file, &scanner, &why).map_err(io_at(&file.path))?;
                if let Invalid::Damage(why) = invalid {
                    return Err(corrupt(&file.path, at, why));
                }
                let frame_at = scanner.stopped().frame_at;
                report.cut_damage = is_written_whole(&*file.file, frame_at, file.len, next)
                    .map_err(io_at(&file.path))?;
                if report.cut_damage || matches!(invalid, Invalid::BeforeLostSector) {
                    mark_suspicious(options, next);
                }
                cut(options, file, at, next, &why, report).map_err(io_at(&file.path))?;
                break;
            }
        }
    }
    report.scanned_bytes += scanner.position() - from;
    Ok(())
}

/// Returns the earliest timestamp of the records of a visible batch; `None` if they are compressed.
pub(super) fn oldest_of(batch: &BatchView) -> Option<i64> {
    let header = &batch.header;
    if header.is_hidden() || header.compression() != 0 {
        return None;
    }
    let records = batch.records();
    let mut left = &records[..];
    let mut oldest = i64::MAX;
    for _ in 0..header.records_count {
        let record = RecordRef::read(left).ok()?;
        left = left.get(record.encoded.len()..)?;
        oldest = oldest.min(header.base_timestamp.saturating_add(record.timestamp_delta));
    }
    Some(oldest)
}
