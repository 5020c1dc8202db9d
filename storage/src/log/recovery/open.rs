//! Opens logs.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicI64, AtomicU32, AtomicU64},
};

use common::units::Offset;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::{Recovered, RecoveryReport};
use crate::log::{
    append::{
        sequence_gaps::SequenceGaps,
        times::{AppendTimes, LogFiles},
    },
    commit::{progress::Progress, tail_copies::TailCopies},
    compaction::compacted_to,
    error::OpenError,
    log::{Log, LogOptions, Status, Writer},
    offsets::{Committed, Offsets},
    recovery,
    replication::{leadership::REPLICA_TIMEOUT_MIN, uncommitted_units::UncommittedUnits},
    segment::{
        SEGMENT_HEADER_LEN,
        open::Segment,
        preallocation::{self, Preallocation},
    },
    state::{message_ids::MessageIdNote, transactions::TransactionStart},
};

/// The state of a log that was read from the disk.
pub(crate) struct Opened {
    pub(crate) writer: Writer,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(super) committed: Committed,
    pub(super) unstable: Option<TransactionStart>,
    pub(super) offsets: Offsets,
}

impl Opened {
    /// Makes the state of a log. Of a replica, everything below `high_watermark` is known to be committed.
    pub(crate) fn of(recovered: Recovered, options: &LogOptions, high_watermark: Offset) -> Self {
        let Recovered {
            segments,
            unindexed,
            log_start,
            deleted_to,
            mut state,
            appended_ms,
            unit_ends,
            ..
        } = recovered;
        let log_end = state.log_end;
        let active = match segments.last() {
            Some(last) => Arc::clone(last),
            None => unreachable!("recovery leaves at least one segment"),
        };
        let size = active.index.read().size;
        // Recovery synced what it read, and the rest was synced before the checkpoint.
        let mut progress = Progress::new(active.first_offset, size, log_end);
        let committed = if let Some(unit_ends) = unit_ends {
            let (committed, ends) = unit_ends.split_at(high_watermark.max(deleted_to).min(log_end));
            progress.await_replicas(committed.high_watermark, ends);
            let transactions = &mut state.producers.transactions;
            transactions.committed_to(committed.high_watermark);
            committed
        } else {
            Committed {
                high_watermark: log_end,
                visible_end: state.visible_end,
                segment: active.first_offset,
                position: size,
            }
        };
        let unstable = state.producers.transactions.first_unstable();
        let offsets = Offsets::new(&committed, &progress, unstable, log_start, log_end);
        let writer = Writer {
            log_start,
            deleted_to,
            compacted_to: compacted_to(&*options.disk, &options.dir),
            state,
            preallocation: Preallocation::default(),
            active_since_ms: (size > SEGMENT_HEADER_LEN as u64).then_some(active.created_ms),
            progress,
            copies: TailCopies::default(),
            active,
            disk_full: false,
            sequence_gaps: SequenceGaps::default(),
            uncommitted: UncommittedUnits::default(),
            unindexed,
            append_times: AppendTimes::open(
                LogFiles {
                    disk: &*options.disk,
                    dir: &options.dir,
                    topic: options.topic_id,
                },
                log_end,
                appended_ms.unwrap_or(options.now_ms),
            ),
            checkpointed: None,
            captured: None,
            deleted_files: Vec::new(),
            status: Status::Open,
            epoch: None,
        };
        Self {
            writer,
            segments,
            committed,
            unstable,
            offsets,
        }
    }
}

impl Log {
    /// Opens the log, or creates it. All of it is synced when this returns, and the high watermark is the log end.
    pub fn open(options: LogOptions) -> Result<(Arc<Self>, RecoveryReport), OpenError> {
        Self::open_as(options, None)
    }

    /// Opens a log of which other nodes have replicas, or creates it. All of it is synced when this returns, but the other replicas may lack its end.
    /// The high watermark is `high_watermark`, or the end of the last checkpoint if that is higher, until [`Log::limit_commit`] moves it.
    pub fn open_replica(
        options: LogOptions,
        high_watermark: Offset,
    ) -> Result<(Arc<Self>, RecoveryReport), OpenError> {
        Self::open_as(options, Some(high_watermark))
    }

    fn open_as(
        options: LogOptions,
        replicated_to: Option<Offset>,
    ) -> Result<(Arc<Self>, RecoveryReport), OpenError> {
        let (recovered, report) = recovery::recover(&options, replicated_to.is_some())?;
        // The records behind the last checkpoint can have message ids. A single node reads them before it appends anything.
        let message_ids = MessageIdNote::new(recovered.no_ids_below, replicated_to.is_some());
        let opened = Opened::of(recovered, &options, replicated_to.unwrap_or_default());
        preallocation::free_after_crash(&opened.writer.active);
        let log = Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            dir: options.dir,
            topic_id: options.topic_id,
            partition: options.partition,
            disk: options.disk,
            syncer: options.syncer,
            config: RwLock::new(options.config),
            writer: Mutex::new(opened.writer),
            round: Mutex::new(()),
            syncs_in_hand: AtomicU32::new(0),
            failed_sync: Mutex::default(),
            checkpointing: Mutex::new(()),
            uncheckpointed: AtomicU64::new(report.scanned_bytes),
            has_unsynced_epoch: false.into(),
            is_scrubbed: false.into(),
            may_have_suspicious_cuts: true.into(),
            segments: RwLock::new(Arc::new(opened.segments)),
            committed: RwLock::new(opened.committed),
            unstable: RwLock::new(opened.unstable),
            offsets: watch::Sender::new(opened.offsets),
            extent: watch::Sender::default(),
            // The leader knows how far the other replicas are.
            replicated_to: AtomicI64::new(if replicated_to.is_some() { 0 } else { i64::MAX }),
            replica_timeout: Mutex::new(REPLICA_TIMEOUT_MIN),
            message_ids,
        });
        Ok((log, report))
    }
}
