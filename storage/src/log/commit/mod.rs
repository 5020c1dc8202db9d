//! Committing: syncs of a log, and the offsets that it publishes after them.

pub(super) mod clock;
mod durability_notifier;
pub(crate) mod failed_sync;
mod journal_policy;
pub(super) mod journal_writer;
pub(super) mod journaling;
#[cfg(any(test, feature = "crash-disk"))]
pub(super) mod manual_syncer;
pub(super) mod progress;
pub(super) mod syncer;
pub(super) mod tail_copies;

use std::{
    io,
    sync::{
        Arc, Weak,
        atomic::{
            AtomicU32,
            Ordering::{Relaxed, Release},
        },
    },
};

use common::units::{LeaderEpoch, Offset};
use parking_lot::MutexGuard;
use tokio::runtime::Handle;
use tracing::error;

use self::{progress::SyncRequest, tail_copies::TailCopy};
use super::{
    append::times::UnsyncedMarks,
    config::FlushPolicy,
    log::{Log, Status, Writer},
    offsets::{Committed, Offsets},
    segment::open::Segment,
};
use crate::journal::Tail;

/// The end of a log when a sync begins. The sync makes everything before it durable.
#[derive(Debug)]
struct SyncEnd {
    segment: Arc<Segment>,
    offset: Offset,
    /// Position of the offset in the segment.
    position: u64,
    marks: Option<UnsyncedMarks>,
}

/// A sync of the log's own file.
pub(super) struct Round<'a> {
    log: &'a Log,
    upto: SyncEnd,
    _one_at_a_time: MutexGuard<'a, ()>,
}

impl Round<'_> {
    /// Syncs the file of this log alone.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.log.sync_files(&self.upto)
    }

    /// Ends the round with the result of its sync. Returns false if the log is poisoned. `request` is 0 if the sync was not requested.
    pub(super) fn end(self, synced: io::Result<()>, request: u64) -> bool {
        if let Some(marks) = self.upto.marks {
            self.log.writer().append_times.note_synced(marks);
        }
        self.log.end_round(&self.upto, synced, request)
    }
}

/// A round of the journal that has the log's tail. It does not wait for other syncs of the log, because the tail begins where the log is
/// already synced.
pub(super) struct JournalRound<'a> {
    log: &'a Log,
    _in_hand: InHand<'a>,
    upto: SyncEnd,
    from: u64,
    copies: Vec<TailCopy>,
    is_open: bool,
}

/// A sync without the lock `round`. [`Log::truncate`] waits for its end.
struct InHand<'a>(&'a AtomicU32);

impl<'a> InHand<'a> {
    /// The caller holds the writer's mutex.
    fn begin(log: &'a Log) -> Self {
        log.syncs_in_hand.fetch_add(1, Relaxed);
        Self(&log.syncs_in_hand)
    }
}

impl Drop for InHand<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Release);
    }
}

impl JournalRound<'_> {
    /// Whether a start would write the tail from the journal to its segment. That of a closed log may be removed already. The journal has no
    /// append times.
    pub(super) fn can_be_journaled(&self) -> bool {
        self.is_open && self.upto.segment.rewritten == 0 && self.upto.marks.is_none()
    }

    /// Returns the tail that the journal has to write.
    pub(super) fn tail(&self) -> Tail<'_> {
        Tail {
            folder: &self.log.dir,
            topic_id: self.log.topic_id,
            partition: self.log.partition,
            first_offset: self.upto.segment.first_offset,
            file: &*self.upto.segment.file,
            from: self.from,
            to: self.upto.position,
            copies: &self.copies,
        }
    }

    /// Ends the round after the journal was synced.
    pub(super) fn end(self, request: u64) {
        self.log.end_round(&self.upto, Ok(()), request);
    }
}

impl Log {
    /// Syncs the log's own file. Returns false if the log is poisoned. `request` is 0 if the sync was not requested.
    pub(super) fn sync_round(&self, request: u64) -> bool {
        let Some(round) = self.begin_round() else {
            return false;
        };
        let synced = round.sync();
        round.end(synced, request)
    }

    /// Syncs the log if at least so many bytes are not synced: a start after a crash has to sync them before it serves clients. Returns whether
    /// it did.
    pub fn sync_if_long(&self, bytes: u64) -> bool {
        let tail = {
            let writer = self.writer();
            writer.active.index.read().size - writer.synced_position()
        };
        tail >= bytes && self.sync_round(0)
    }

    /// Begins a sync of the log's own file, after the one that is under way. Returns `None` if the log is poisoned.
    pub(super) fn begin_round(&self) -> Option<Round<'_>> {
        let one_at_a_time = self.round.lock();
        // The other segments were synced when they were closed.
        let upto = SyncEnd::now(&self.writer())?;
        Some(Round {
            log: self,
            upto,
            _one_at_a_time: one_at_a_time,
        })
    }

    /// Begins a round of the journal. Returns `None` if the log is poisoned.
    pub(super) fn begin_journal_round(&self) -> Option<JournalRound<'_>> {
        let writer = self.writer();
        let upto = SyncEnd::now(&writer)?;
        let from = writer.synced_position();
        Some(JournalRound {
            log: self,
            _in_hand: InHand::begin(self),
            from,
            copies: writer.copies.of_tail(from, upto.position),
            is_open: writer.status == Status::Open,
            upto,
        })
    }

    /// Syncs the bytes in the log's own file that only the journal has made durable. Returns false if that failed, which poisons the log.
    pub(super) fn sync_journaled(&self) -> bool {
        let (upto, _in_hand) = {
            let writer = self.writer();
            let Some(upto) = SyncEnd::now(&writer) else {
                return false;
            };
            // The checkpoint was written after the log was synced up to its end.
            if writer.checkpointed == Some(writer.state.log_end) {
                return true;
            }
            (upto, InHand::begin(self))
        };
        let synced = self.sync_files(&upto);
        self.end_round(&upto, synced, 0)
    }

    fn sync_files(&self, upto: &SyncEnd) -> io::Result<()> {
        if let Some(marks) = upto.marks {
            marks.sync(self.files());
        }
        self.sync_segment(&upto.segment)
    }

    /// Syncs a segment. The kernel reports a failed write-back to only one of two syncs, so every later sync returns the error, too.
    pub(super) fn sync_segment(&self, segment: &Segment) -> io::Result<()> {
        let mut failed = self.failed_sync.lock();
        if let Some(why) = &*failed {
            return Err(io::Error::other(why.clone()));
        }
        self.sync_epoch_starts();
        let synced = segment.file.sync_data();
        if let Err(cause) = &synced {
            *failed = Some(cause.to_string());
        }
        synced
    }

    fn end_round(&self, round: &SyncEnd, synced: io::Result<()>, request: u64) -> bool {
        let mut writer = self.writer();
        if let Err(cause) = synced {
            self.poison(&mut writer, sync_error(&round.segment, &cause));
        }
        if matches!(writer.status, Status::Poisoned(_)) {
            return false;
        }
        let segment = round.segment.first_offset;
        writer.progress.sync(segment, round.position, round.offset);
        let synced_position = writer.synced_position();
        writer.copies.forget_before(synced_position);
        self.advance_high_watermark(&mut writer);
        // Other syncs, such as that of a checkpoint, must not request the next one: each would add a request that is renewed for ever.
        if writer.progress.end_request(request) && writer.state.log_end > round.offset {
            let policy = self.config.read().flush_policy;
            let policy = writer.progress.policy(policy);
            self.request_sync(&mut writer, policy);
        }
        true
    }

    /// Moves the high watermark to the end of the units that are synced here and on the other replicas.
    pub(super) fn advance_high_watermark(&self, writer: &mut Writer) {
        if matches!(writer.status, Status::Poisoned(_)) {
            return;
        }
        if let Some(end) = writer.progress.commit() {
            self.commit(writer, end);
        } else if writer.progress.is_limited() {
            // Replication needs the synced end, even if nothing is committed yet.
            self.publish(writer);
        }
    }

    /// Refuses appends and acks until the log is opened again, since nobody knows what is on the disk.
    pub(super) fn poison(&self, writer: &mut Writer, why: String) {
        error!(log = %self.dir.display(), why, "the log is poisoned: nothing more is acked from it");
        failed_sync::note(&*self.disk, &self.dir);
        writer.status = Status::Poisoned(why);
        self.publish(writer);
    }

    /// Poisons the log for a fault that only its caller can see.
    pub fn reject(&self, why: &str) {
        let mut writer = self.writer();
        if writer.check_open().is_ok() {
            self.poison(&mut writer, why.to_owned());
        }
    }

    /// Lets readers get all units up to `end`.
    pub(super) fn commit(&self, writer: &mut Writer, end: Committed) {
        let wake = {
            // The lock is held until the offsets are published: a consumer that reads these units and asks for the next offset must be in range.
            let mut committed = self.committed.write();
            *committed = end;
            self.update_offsets(writer, &committed)
        };
        tracing::debug!(log = %self.dir.display(), high_watermark = end.high_watermark.0, "committed");
        self.notify_watchers(wake);
    }

    /// Publishes the offsets.
    pub(super) fn publish(&self, writer: &mut Writer) {
        let committed = self.committed();
        let wake = self.update_offsets(writer, &committed);
        self.notify_watchers(wake);
    }

    /// Sets the offsets. The caller holds the writer's mutex, so that offsets never go back. Returns whether to wake the tasks that watch them.
    fn update_offsets(&self, writer: &mut Writer, committed: &Committed) -> bool {
        writer.uncommitted.drop_committed(committed.high_watermark);
        let transactions = &mut writer.state.producers.transactions;
        transactions.committed_to(committed.high_watermark);
        let unstable = transactions.first_unstable();
        *self.unstable.write() = unstable;
        let is_poisoned = matches!(writer.status, Status::Poisoned(_));
        let (start, end) = (writer.log_start, writer.state.log_end);
        if self.extent.receiver_count() > 0 {
            self.publish_extent(writer);
        }
        let offsets = Offsets {
            poisoned: is_poisoned,
            epoch: writer.epoch.map_or(LeaderEpoch(-1), |(epoch, _)| epoch),
            ..Offsets::new(committed, &writer.progress, unstable, start, end)
        };
        let mut wake = false;
        self.offsets.send_if_modified(|old| {
            offsets.assert_follows(old);
            wake = offsets.wakes(old);
            *old = Offsets {
                closed: old.closed,
                ..offsets
            };
            false
        });
        wake
    }

    fn notify_watchers(&self, wake: bool) {
        // A task that begins to watch the offsets reads them first.
        if !wake || self.offsets.receiver_count() == 0 {
            return;
        }
        match self.syncer.notifier() {
            Some(notifier) if Handle::try_current().is_err() => notifier.notify(&self.this),
            _ => self.wake_watchers(),
        }
    }

    /// Wakes the tasks that watch the offsets.
    pub(super) fn wake_watchers(&self) {
        self.offsets.send_if_modified(|_offsets| true);
    }

    /// Requests a sync as the policy demands, unless an earlier request is enough.
    pub(super) fn request_sync(&self, writer: &mut Writer, policy: FlushPolicy) {
        let request = writer.progress.request_sync(policy);
        self.send_sync_request(request, writer.tail_for_journal());
    }

    /// Unlocks the log, and then requests a sync as the policy demands. The sync thread needs the lock as soon as it wakes up.
    pub(super) fn unlock_and_request_sync(
        &self,
        mut writer: MutexGuard<'_, Writer>,
        policy: FlushPolicy,
    ) {
        let request = writer.progress.request_sync(policy);
        let tail = writer.tail_for_journal();
        drop(writer);
        self.send_sync_request(request, tail);
    }

    fn send_sync_request(&self, request: Option<SyncRequest>, tail: u64) {
        match request {
            None => {}
            Some(SyncRequest::Soon { request }) => {
                let request = (Weak::clone(&self.this), request);
                self.syncer.sync_soon(request, tail);
            }
            Some(SyncRequest::After { request, interval }) => {
                let request = (Weak::clone(&self.this), request);
                self.syncer.sync_after(request, interval);
            }
        }
    }
}

impl SyncEnd {
    /// Returns the end of everything that was appended; `None` if the log is poisoned.
    fn now(writer: &Writer) -> Option<Self> {
        if matches!(writer.status, Status::Poisoned(_)) {
            return None;
        }
        Some(Self {
            segment: Arc::clone(&writer.active),
            offset: writer.state.log_end,
            position: writer.active.index.read().size,
            marks: writer.append_times.unsynced(),
        })
    }
}

impl Writer {
    /// Returns up to which position the active segment is synced, by its own sync or by the journal.
    fn synced_position(&self) -> u64 {
        self.progress.synced_position(self.active.first_offset)
    }

    /// Returns how many bytes of the active segment are not synced, without those that repeat earlier bytes. For a compacted segment, returns a size
    /// that the journal never takes.
    fn tail_for_journal(&self) -> u64 {
        if self.active.rewritten != 0 {
            return u64::MAX;
        }
        let tail = self.active.index.read().size - self.synced_position();
        tail.saturating_sub(self.copies.bytes())
    }
}

pub(super) fn sync_error(segment: &Segment, cause: &io::Error) -> String {
    format!("syncing {}: {cause}", segment.path.display())
}
