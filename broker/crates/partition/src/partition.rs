//! A partition: its log, its held records and its message ids.

mod append;
mod markers;

use std::{
    cell::Cell,
    io,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
};

use common::units::{LeaderEpoch, Offset, PartitionKey, TimestampMs};
use parking_lot::RwLock;
use storage::log::{AppendError, Log, NeededRecords, Offsets, Retained, RetentionRules, Role};
use telemetry::TopicMetrics;

use crate::{
    HeldBack, OffsetAndEpoch, Protection, TopicConfig,
    confirmations::{Confirmation, Confirmations},
    earlier_keys::EarlierKeys,
    header_faults::HeaderFaults,
    held::{HeldError, HeldRecords},
    inbox_wait::InboxWait,
    leadership::{AppendedUnit, Leadership},
    message_ids::{
        dedup::{Dedup, DedupState},
        flush::Flushed,
    },
    offset_and_epoch::{has_replicas, reached, replicas_lag},
};

/// The result of appending the marker of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The marker is committed when the high watermark has reached this offset, in this epoch.
    pub committed_at: OffsetAndEpoch,
    /// Whether the marker lets held records fire. Then the fire loop must be told of the partition.
    pub arms: bool,
}

/// A partition that is open on this node.
#[derive(Debug)]
pub struct Partition {
    /// The topic id and the partition's index.
    pub key: PartitionKey,
    /// The topic's name.
    pub topic: Arc<str>,
    pub(super) log: Arc<Log>,
    pub(super) held: HeldRecords,
    leadership: Leadership,
    /// The topic's counters.
    pub metrics: TopicMetrics,
    config: RwLock<Arc<TopicConfig>>,
    pinned_bytes: AtomicU64,
    protections: RwLock<Vec<Protection>>,
    held_back: RwLock<HeldBack>,
    /// Held records are not copied forward before this time, in milliseconds.
    pub(super) copy_again_at: AtomicI64,
    /// The offset up to which an operator has trimmed the log while this node leads it.
    pub(super) trimmed_to: AtomicI64,
    pub(super) dedup: Dedup,
    pub(super) header_faults: HeaderFaults,
    earlier_keys: EarlierKeys,
    inbox_wait: InboxWait,
    /// Each `WorkPermit` of a share group is a read guard. `wait_for_workers` takes the write lock to wait until all are returned.
    pub(super) work: Arc<tokio::sync::RwLock<()>>,
}

impl Partition {
    /// Creates a partition over an open log, whose held records and message ids are known.
    pub fn new(
        held: HeldRecords,
        ids: DedupState,
        leader_epoch: LeaderEpoch,
        config: Arc<TopicConfig>,
        metrics: TopicMetrics,
    ) -> Self {
        Self {
            key: held.key,
            dedup: Dedup::new(ids, held.key),
            topic: Arc::clone(&held.topic),
            log: Arc::clone(held.log()),
            leadership: Leadership::new(Arc::clone(held.log()), leader_epoch),
            held,
            metrics,
            config: RwLock::new(config),
            pinned_bytes: AtomicU64::new(0),
            protections: RwLock::default(),
            held_back: RwLock::default(),
            copy_again_at: AtomicI64::new(0),
            trimmed_to: AtomicI64::new(0),
            header_faults: HeaderFaults::default(),
            earlier_keys: EarlierKeys::default(),
            inbox_wait: InboxWait::default(),
            work: Arc::default(),
        }
    }

    /// Returns the log.
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// Returns the held records.
    pub fn held(&self) -> &HeldRecords {
        &self.held
    }

    /// Returns the inboxes for which deliveries wait.
    pub fn inbox_wait(&self) -> &InboxWait {
        &self.inbox_wait
    }

    /// See [`InboxWait::set_inboxes`].
    pub(crate) fn set_awaited_inboxes(&self, all: &[metadata::AwaitedInbox]) -> bool {
        self.inbox_wait
            .set_inboxes((&self.topic, self.key.index), all)
    }

    /// Returns whether a record with a schedule key is held that was produced before this time. With many keys, it takes several calls to find one.
    /// Blocks on the disk.
    pub fn holds_key_from_before(&self, grown: TimestampMs) -> Result<bool, HeldError> {
        self.earlier_keys
            .has_key_from_before(&self.held, &self.log, grown)
    }

    /// Returns the leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leadership.epoch()
    }

    /// Returns whether this node leads the partition.
    pub fn leads(&self) -> bool {
        self.leadership.leads()
    }

    /// Returns the log end at which this node began to lead.
    pub fn began_at(&self) -> Offset {
        self.leadership.began_at()
    }

    /// Returns whether everything that earlier leaders have committed is known to be committed. Until then the last offset is not known.
    pub fn knows_committed(&self) -> bool {
        self.offsets().high_watermark >= self.began_at()
    }

    /// Returns whether another node is about to lead the partition, so that it takes no records of clients.
    pub fn is_leaving(&self) -> bool {
        self.leadership.is_leaving()
    }

    /// Refuses records of clients in this epoch, because it is about to end. Waits for an append that is under way.
    pub fn leave(&self, epoch: LeaderEpoch) {
        self.leadership.leave(epoch);
        drop(self.held.lock());
    }

    /// Takes records of clients again, if this epoch continues.
    pub fn stay(&self, epoch: LeaderEpoch) {
        self.leadership.stay(epoch);
    }

    /// Returns whether so many replicas are alive that records can be committed.
    pub fn has_enough_replicas(&self) -> bool {
        self.leadership.has_enough_replicas()
    }

    /// Sets whether enough replicas are alive.
    pub fn set_enough_replicas(&self, enough: bool) {
        self.leadership.set_enough_replicas(enough);
    }

    /// Returns the highest log start of the followers in sync.
    pub fn followers_start(&self) -> Offset {
        Offset(self.leadership.followers_start.load(Ordering::Relaxed))
    }

    /// Notes the highest log start of the followers in sync.
    pub fn set_followers_start(&self, start: Offset) {
        self.leadership
            .followers_start
            .store(start.0, Ordering::Relaxed);
    }

    /// Returns the offset in the leader epoch. State that this partition has in memory is always of that epoch, since a new leader drops it.
    pub fn in_epoch(&self, offset: Offset) -> OffsetAndEpoch {
        let epoch = self.leader_epoch();
        OffsetAndEpoch { offset, epoch }
    }

    /// Continues to lead the partition in a later epoch. All tasks that wait for offsets of the earlier one fail.
    pub fn begin_epoch(&self, epoch: LeaderEpoch) -> Result<Offsets, AppendError> {
        self.leadership.begin_epoch(epoch)
    }

    /// Stops leading the partition: another node leads it in `epoch`. Returns its log, which takes the units of that leader from here on.
    ///
    /// The held records and message ids in memory are dropped, because the new leader may lack the frames that changed them. When this node
    /// leads again, it opens a new partition over the log. Blocks on the disk.
    pub fn step_down(&self, epoch: LeaderEpoch) -> Result<Arc<Log>, AppendError> {
        {
            let mut held = self.held.lock();
            self.leadership.end_epoch(epoch, Role::Follower)?;
            // Held records that are still open belong to the epoch before.
            held.close();
        }
        self.drop_derived();
        self.wait_for_flush();
        Ok(Arc::clone(&self.log))
    }

    /// Returns the topic's settings.
    pub fn config(&self) -> Arc<TopicConfig> {
        Arc::clone(&self.config.read())
    }

    /// Takes over new settings.
    pub fn set_config(&self, config: Arc<TopicConfig>) {
        self.log.set_config(config.log_config());
        self.keep_ids_for(config.dedup_window_ms);
        *self.config.write() = config;
    }

    /// Returns how many held records the topic may deliver per second; `None` if it has no limit.
    pub fn max_deliveries(&self) -> Option<u32> {
        self.config.read().max_deliveries
    }

    /// Returns whether the partition delivers no held records.
    pub fn is_paused(&self) -> bool {
        self.config.read().is_paused()
    }

    /// Returns the current offsets of the log.
    pub fn offsets(&self) -> Offsets {
        self.log.offsets()
    }

    /// Sets which records somebody still needs, so that retention keeps them.
    pub fn set_protections(&self, protections: Vec<Protection>) {
        *self.protections.write() = protections;
    }

    /// Removes the records that the topic's retention does not keep, up to those that are needed. Blocks on the disk.
    pub fn retain(&self, now_ms: i64) -> io::Result<Retained> {
        let retained = self.retain_by(&self.config().retention, now_ms)?;
        *self.held_back.write() = HeldBack::of(retained.needed, &self.protections.read());
        Ok(retained)
    }

    /// Applies only the limit of bytes, as needed while nothing may expire. Blocks on the disk.
    pub(crate) fn retain_by_size(&self, now_ms: i64) -> io::Result<Retained> {
        let rules = RetentionRules {
            retention_ms: None,
            ..self.config().retention
        };
        self.retain_by(&rules, now_ms)
    }

    /// Removes the segments whose records a client has deleted, and no others: only a retention pass knows which are needed. Blocks on the disk.
    pub fn remove_deleted(&self, now_ms: i64) -> io::Result<Retained> {
        let rules = RetentionRules {
            retention_ms: None,
            retention_bytes: None,
            ..self.config().retention
        };
        self.retain_by(&rules, now_ms)
    }

    fn retain_by(&self, rules: &RetentionRules, now_ms: i64) -> io::Result<Retained> {
        let pin = Cell::new(None);
        // The removed segments may have frames that settled records. Without a new checkpoint, the next start would take these records for held.
        let oldest_needed = || {
            // The index does not take these ids, even if their transaction ends during the flush.
            let open_id = self.first_open_id();
            // Without another replica, retention continues if the index fails, since a full disk needs the space.
            match self.save_ids_before_removal() {
                Flushed::ReplicasLag => return Err(replicas_lag()),
                // As a follower, this replica would lack the ids without being marked.
                Flushed::Failed if self.held.has_other_copy() => {
                    return Err(io::Error::other("message ids cannot be saved"));
                }
                Flushed::Failed | Flushed::All => {}
            }
            let hold = self.held.checkpoint_for_removal(TimestampMs(now_ms))?;
            pin.set(hold.into_iter().chain(open_id).min());
            let undoable = self.log.kept_for_undo(now_ms).map(|kept| kept.first_hold);
            Ok(pin.get().into_iter().chain(undoable).min())
        };
        let needed: Vec<NeededRecords> = (self.protections.read().iter())
            .map(|protection| protection.records)
            .collect();
        let mut retained = (self.log).retain_except(rules, &needed, now_ms, &oldest_needed)?;
        // The segments that only an undo needs go by themselves.
        (retained.pinned).retain(|segment| pin.get().is_some_and(|pin| segment.end > pin));
        self.pinned_bytes
            .store(retained.pinned_bytes(), Ordering::Relaxed);
        Ok(retained)
    }

    /// Returns the number of bytes below the log start offset that the last retention kept for held records.
    pub fn pinned_bytes(&self) -> u64 {
        self.pinned_bytes.load(Ordering::Relaxed)
    }

    /// Returns the expired segments that the last retention kept because somebody still needs their records.
    pub fn held_back(&self) -> HeldBack {
        self.held_back.read().clone()
    }

    /// Returns whether the response to an append may be sent.
    pub fn may_answer(&self, appended: &AppendedUnit) -> bool {
        let is_confirmed = |wanted| self.confirmations().has(wanted);
        matches!(
            self.leadership.may_answer(appended, &self.log.offsets()),
            Ok(true)
        ) && appended.confirmation.is_none_or(is_confirmed)
    }

    /// Waits until the response to an append may be sent. If the unit may never be committed, returns the error that an append would get.
    pub async fn answerable(&self, appended: &AppendedUnit) -> Result<(), AppendError> {
        reached(&self.log, |offsets| {
            self.leadership.may_answer(appended, offsets)
        })
        .await?;
        self.confirmed(appended.confirmation).await
    }

    /// Returns the numbers with which the replicas confirm that this node leads.
    pub fn confirmations(&self) -> &Confirmations {
        &self.leadership.confirmations
    }

    /// Asks the replicas to confirm that this node still leads. Returns `None` on a single node.
    pub fn request_confirmation(&self) -> Option<Confirmation> {
        has_replicas(&self.log).then(|| self.confirmations().request())
    }

    /// Waits until the replicas have confirmed that this node leads. If they never will, returns the error that an append would get.
    pub async fn confirmed(&self, wanted: Option<Confirmation>) -> Result<(), AppendError> {
        let Some(wanted) = wanted else { return Ok(()) };
        let never = OffsetAndEpoch {
            offset: Offset(i64::MAX),
            epoch: wanted.epoch,
        };
        tokio::select! {
            () = self.confirmations().wait_for(wanted) => Ok(()),
            ended = self.committed(never) => ended,
        }
    }

    /// Waits until the high watermark is `at` or more. If it may never be, returns the error that an append would get.
    pub async fn committed(&self, at: OffsetAndEpoch) -> Result<(), AppendError> {
        reached(&self.log, |offsets| at.is_committed(offsets)).await
    }

    /// Closes the partition: its topic was deleted. Nothing is appended or fired any more.
    pub fn close(&self) {
        self.log.abandon();
        self.held.close();
        self.drop_derived();
    }

    fn drop_derived(&self) {
        self.drop_ids();
        self.held.wait_for_checkpoint();
    }
}
