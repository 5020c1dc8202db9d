//! The log of a partition in memory: what its writer has, and what readers share.

use std::{
    io,
    ops::{Deref, Range},
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{
            AtomicBool, AtomicI64, AtomicU32, AtomicU64,
            Ordering::{Acquire, Relaxed},
        },
    },
    thread,
    time::Duration,
};

use common::{
    blocking,
    units::{LeaderEpoch, Offset, Producer, TopicId},
};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::watch;

use super::{
    append::{
        sequence_gaps::SequenceGaps,
        times::{AppendTimes, LogFiles},
    },
    commit::{progress::Progress, syncer::Syncer, tail_copies::TailCopies},
    config::LogConfig,
    error::AppendError,
    offsets::{Committed, Offsets},
    recovery::checkpoint_file::Captured,
    replication::{role::Role, uncommitted_units::UncommittedUnits},
    segment::{SEGMENT_HEADER_LEN, open::Segment, preallocation::Preallocation},
    state::{
        LogState,
        message_ids::{MessageIdNote, NONE},
        producers::{ProducerInfo, Verdict},
        transactions::{FirstBatch, Guard, TransactionStart},
    },
    unit::{Origin, Unit},
};
use crate::{
    batch::{ATTR_ENDS_HIDDEN, BatchHeader},
    control::Marker,
    disk::Disk,
};

/// How long a thread sleeps while the journal writes a tail of the log.
const PAUSE: Duration = Duration::from_micros(200);

/// Options of [`Log::open`].
#[derive(Debug)]
pub struct LogOptions {
    /// The partition's folder.
    pub dir: PathBuf,
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: i32,
    /// Settings.
    pub config: LogConfig,
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// The group commit.
    pub syncer: Syncer,
    /// Wall time.
    pub now_ms: i64,
}

/// The log of one partition.
#[derive(Debug)]
pub struct Log {
    pub(super) this: Weak<Self>,
    pub(super) dir: PathBuf,
    pub(super) topic_id: TopicId,
    pub(super) partition: i32,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) syncer: Syncer,
    pub(super) config: RwLock<LogConfig>,
    pub(super) writer: Mutex<Writer>,
    /// Held during a sync and its commit. The kernel reports a failed write-back to only one of two syncs, and the other one would commit.
    pub(super) round: Mutex<()>,
    /// Number of syncs that are under way without `round`.
    pub(super) syncs_in_hand: AtomicU32,
    /// The error of the first sync of a segment that failed. Held during a sync.
    pub(super) failed_sync: Mutex<Option<String>>,
    /// Held by a checkpoint, by retention and while segments are swapped, since they replace the same files.
    pub(super) checkpointing: Mutex<()>,
    /// Bytes appended since the last checkpoint: a start after a crash reads them.
    pub(super) uncheckpointed: AtomicU64,
    /// Whether a scrub has read all segments since the log was opened.
    pub(super) is_scrubbed: AtomicBool,
    /// Whether the folder must be searched for the marks of [`Self::suspicious_cuts`].
    pub(super) may_have_suspicious_cuts: AtomicBool,
    /// Whether the start of a leader epoch was noted, and not synced yet.
    pub(super) has_unsynced_epoch: AtomicBool,
    pub(super) segments: RwLock<Arc<Vec<Arc<Segment>>>>,
    pub(super) committed: RwLock<Committed>,
    /// The first visible unit of a transaction whose end is not committed. It is set before that unit is committed, and removed after
    /// its marker is, so it has to be read after `committed`.
    pub(super) unstable: RwLock<Option<TransactionStart>>,
    pub(super) offsets: watch::Sender<Offsets>,
    /// The log start and the log end, while somebody waits for them.
    pub(super) extent: watch::Sender<Range<Offset>>,
    /// All replicas have the log up to this offset on their disks.
    pub(super) replicated_to: AtomicI64,
    pub(super) replica_timeout: Mutex<Duration>,
    pub(super) message_ids: MessageIdNote,
}

/// The state that only the holder of the writer's mutex uses.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(super) active: Arc<Segment>,
    pub(super) log_start: Offset,
    /// All frames below were deleted, hidden ones too. The log start can be lower.
    pub(super) deleted_to: Offset,
    /// See [`Log::compacted_to`].
    pub(super) compacted_to: Offset,
    pub(super) state: LogState,
    pub(super) preallocation: Preallocation,
    /// Time of the first append to the active segment.
    pub(super) active_since_ms: Option<i64>,
    pub(super) progress: Progress,
    /// Byte ranges of the unsynced tail that repeat earlier bytes of the active segment.
    pub(super) copies: TailCopies,
    /// The disk was full at the last append. The change is logged, not each refused append.
    pub(super) disk_full: bool,
    /// Closed segments whose index is not on the disk yet.
    pub(super) unindexed: Vec<Arc<Segment>>,
    pub(super) append_times: AppendTimes,
    /// The log end at the last checkpoint.
    pub(super) checkpointed: Option<Offset>,
    /// The state for the next checkpoint, while other replicas lack a part of it.
    pub(super) captured: Option<Box<Captured>>,
    /// Files of removed segments that stay until `file.delete.delay.ms` is over.
    pub(super) deleted_files: Vec<DeletedFile>,
    pub(super) status: Status,
    /// The leader epoch and the role in it; `None` on a single node, which takes appends of any epoch.
    pub(super) epoch: Option<(LeaderEpoch, Role)>,
    pub(super) sequence_gaps: SequenceGaps,
    /// Copies of the last units, while replicas wait for appends.
    pub(super) uncommitted: UncommittedUnits,
}

/// The file of a removed segment.
#[derive(Debug)]
pub(super) struct DeletedFile {
    pub(super) path: PathBuf,
    /// When the file is removed.
    pub(super) due_ms: i64,
}

/// Whether a log takes appends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Open,
    /// A sync failed: nobody knows what is on the disk. Has the error.
    Poisoned(String),
    Closed,
}

impl Log {
    /// Returns the current offsets.
    pub fn offsets(&self) -> Offsets {
        *self.offsets.borrow()
    }

    /// Watches the offsets.
    pub fn watch(&self) -> watch::Receiver<Offsets> {
        self.offsets.subscribe()
    }

    /// Returns the largest leader epoch up to `epoch` that the log has, and its end offset (KIP-320).
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let writer = self.writer();
        let (log_start, log_end) = (writer.log_start, writer.state.log_end);
        writer.state.epochs.end_offset(epoch, log_start, log_end)
    }

    /// Returns the idempotent producers that the log remembers.
    pub fn producers(&self) -> Vec<ProducerInfo> {
        self.writer().state.producers.list()
    }

    /// Returns the size of all batches.
    pub fn size_bytes(&self) -> u64 {
        self.segments
            .read()
            .iter()
            .map(|s| s.index.read().size - SEGMENT_HEADER_LEN as u64)
            .sum()
    }

    /// Returns the largest timestamp in the last two segments, since the last one can be new; -1 if they have no visible records.
    pub fn latest_timestamp(&self) -> i64 {
        let segments = self.segments.read();
        let last = segments.iter().rev().take(2);
        let latest = last.map(|s| s.index.read().max_timestamp).max();
        latest.unwrap_or(-1)
    }

    /// Applies new settings to later appends.
    pub fn set_config(&self, config: LogConfig) {
        let mut writer = self.writer();
        let before = std::mem::replace(&mut *self.config.write(), config);
        let has_more = writer.state.log_end > writer.progress.synced_end();
        if before.flush_policy != config.flush_policy && writer.status == Status::Open && has_more {
            // The requested sync may be far off.
            writer.progress.forget_interval();
            let policy = writer.progress.policy(config.flush_policy);
            self.request_sync(&mut writer, policy);
        }
    }

    /// Whether a batch with this header is a duplicate of an earlier one.
    pub fn has(&self, header: &BatchHeader) -> bool {
        let verdict = self
            .writer()
            .state
            .producers
            .validate(header, Origin::CLIENT, false);
        matches!(verdict, Ok(Verdict::Duplicate { .. }))
    }

    /// Notes that a batch was refused with an error after which its producer sends it again. Later batches of the producer must not be appended before it.
    pub fn expect_retry(&self, header: &BatchHeader) {
        self.writer().sequence_gaps.expect_retry(header);
    }

    /// Returns a guard for a producer's first batch of a transaction; `None` if a transaction of this epoch is already open here. The caller then
    /// verifies the transaction with the coordinator, and appends the batch with the guard: if the transaction ended meanwhile, the append fails.
    pub fn guard(&self, batch: &FirstBatch, now_ms: i64) -> Option<Guard> {
        let producers = &mut self.writer().state.producers;
        if producers.is_open(batch.producer_id, batch.epoch) {
            return None;
        }
        Some(producers.transactions.guard(batch, now_ms))
    }

    /// Returns the unit that ends a producer's transaction. If the transaction has only hidden frames, its marker does not move the visible end.
    pub fn marker_unit(&self, marker: Marker, producer: Producer, now_ms: i64) -> Unit {
        let is_hidden = (self.writer().state.producers.transactions).is_hidden(producer.id);
        let attributes = if is_hidden { ATTR_ENDS_HIDDEN } else { 0 };
        let frames = vec![marker.frame_with(attributes, producer.id, producer.epoch, now_ms)];
        Unit { frames }
    }

    /// Fails if the log would refuse a marker. Returns the first offset of the transaction that the marker would end.
    pub fn check_marker(
        &self,
        producer: Producer,
        marker: Marker,
    ) -> Result<Option<Offset>, AppendError> {
        let header = marker.frame_with(0, producer.id, producer.epoch, 0).header;
        let producers = &self.writer().state.producers;
        producers.validate(&header, Origin::Marker(marker), false)?;
        Ok(producers.transactions.start_of(producer.id))
    }

    /// Returns the error after which the log takes no appends; `None` if it is not poisoned.
    pub fn is_poisoned(&self) -> Option<String> {
        match &self.writer().status {
            Status::Poisoned(why) => Some(why.clone()),
            Status::Open | Status::Closed => None,
        }
    }

    /// Syncs the log, writes a checkpoint, and refuses later appends. A poisoned log gets no checkpoint, so that the next start reads it.
    pub fn close(&self, now_ms: i64) -> io::Result<()> {
        if self.is_poisoned().is_none() {
            self.checkpoint(now_ms)?;
        }
        self.writer().release_preallocated()?;
        self.abandon();
        Ok(())
    }

    /// Frees preallocated blocks. Blocks on the disk.
    pub fn free_preallocated(&self) -> io::Result<()> {
        let mut writer = self.writer();
        if writer.status == Status::Open {
            writer.release_preallocated()?;
        }
        Ok(())
    }

    /// Closes the log without a sync, because its topic was deleted. Tasks that watch the offsets wake up.
    pub fn abandon(&self) {
        {
            let mut writer = self.writer();
            if writer.status == Status::Open {
                writer.status = Status::Closed;
            }
            self.offsets.send_modify(|offsets| offsets.closed = true);
        }
        // A checkpoint that is under way writes to paths that a new topic of the same name will use.
        drop(self.checkpointing.lock());
        // A round of the journal that is under way can have a tail of a segment, and the replica may return to this node with a segment of that name.
        drop(self.writer_between_syncs());
    }

    /// Syncs everything that was appended, whatever the flush policy is. Returns false if the log is poisoned. Blocks on the disk.
    pub fn sync(&self) -> bool {
        let is_durable = {
            let writer = self.writer();
            let is_poisoned = matches!(writer.status, Status::Poisoned(_));
            !is_poisoned && writer.progress.synced_end() >= writer.state.log_end
        };
        is_durable || self.sync_round(0)
    }

    /// Returns whether the flush policy lets units count as acked that are not synced yet.
    pub fn acks_unsynced(&self) -> bool {
        let progress = &self.writer().progress;
        progress.accepted_end() > progress.synced_end()
    }

    /// Returns the first offset that the disk still has, of any frame. It is below the log start if held records keep segments, and above it if
    /// hidden frames behind the last deleted visible record were deleted, too.
    pub fn first_kept(&self) -> Offset {
        let segments = self.segments.read();
        segments.first().map_or(Offset(0), |s| s.first_offset)
    }

    /// Returns the end of the closed segments. Compaction and retention remove nothing behind it.
    pub fn closed_to(&self) -> Offset {
        let segments = self.segments.read();
        segments.last().map_or(Offset(0), |s| s.first_offset)
    }

    /// Locks the writer. Waits for an append that is under way.
    pub(super) fn writer(&self) -> MutexGuard<'_, Writer> {
        blocking::lock_in_place(&self.writer)
    }

    /// Locks the writer when no sync is under way without the lock `round`. The end of such a sync needs the writer.
    pub(super) fn writer_between_syncs(&self) -> MutexGuard<'_, Writer> {
        loop {
            let writer = self.writer();
            if self.syncs_in_hand.load(Acquire) == 0 {
                return writer;
            }
            drop(writer);
            thread::park_timeout(PAUSE);
        }
    }

    pub(super) fn files(&self) -> LogFiles<'_> {
        LogFiles {
            disk: &*self.disk,
            dir: &self.dir,
            topic: self.topic_id,
        }
    }

    pub(super) fn committed(&self) -> Committed {
        *self.committed.read()
    }

    /// Returns where readers with `read_committed` stop: at the first visible frame of a transaction whose end is not committed.
    pub(super) fn stable(&self) -> Committed {
        let committed = self.committed();
        let unstable = *self.unstable.read();
        match unstable {
            Some(began) if began.offset < committed.high_watermark => Committed {
                high_watermark: began.offset,
                visible_end: began.visible_before.max(self.offsets().log_start),
                segment: began.segment,
                position: began.position,
            },
            _ => committed,
        }
    }

    /// Returns the segments that can have offsets of `from` or more.
    pub(super) fn segments_from(&self, from: Offset) -> SegmentsFrom {
        let all = Arc::clone(&self.segments.read());
        let after = all.partition_point(|s| s.first_offset <= from);
        SegmentsFrom {
            all,
            first: after.saturating_sub(1),
        }
    }
}

impl Writer {
    /// Ends the file of the active segment where its last unit ends.
    pub(super) fn release_preallocated(&mut self) -> io::Result<()> {
        self.preallocation.release(&self.active)
    }
}

/// The segments at one moment, from one of them on. A read does not copy the list, which can have thousands.
pub(super) struct SegmentsFrom {
    all: Arc<Vec<Arc<Segment>>>,
    first: usize,
}

impl Deref for SegmentsFrom {
    type Target = [Arc<Segment>];

    fn deref(&self) -> &[Arc<Segment>] {
        self.all.get(self.first..).unwrap_or_default()
    }
}

impl Log {
    /// Returns the offset below which no record has a message id; `None` if they could have one.
    pub fn no_ids_below(&self) -> Option<Offset> {
        let below = self.message_ids.none_below.load(Relaxed);
        (below != NONE).then_some(Offset(below))
    }

    /// Returns whether records can have message ids.
    pub fn may_have_message_ids(&self) -> bool {
        self.message_ids.possible.load(Relaxed)
    }

    /// Returns whether [`Self::has_message_ids`] was called since the log was opened.
    pub fn expects_message_ids(&self) -> bool {
        self.may_have_message_ids() && !self.message_ids.is_unread.load(Relaxed)
    }

    /// Notes that records can have message ids: those that are appended from here on, and those that no [`Self::walk`] has read. All later
    /// checkpoints of the log say so.
    pub fn has_message_ids(&self) {
        self.message_ids.is_unread.store(false, Relaxed);
        self.message_ids.possible.store(true, Relaxed);
    }

    /// Notes that no record of the log has a message id. Nothing may be appended meanwhile.
    pub fn has_no_message_ids(&self) {
        let end = self.offsets().log_end;
        self.message_ids.none_below.store(end.0, Relaxed);
        self.message_ids.possible.store(false, Relaxed);
    }
}
