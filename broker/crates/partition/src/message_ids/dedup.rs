//! The message ids of a partition. Duplicates are detected under the lock that orders its appends.

mod replicas;

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use bytes::Bytes;
use common::{
    blocking,
    units::{Offset, PartitionKey, TimestampMs},
};
use kafka_compat::{
    message_ids::{IdSet, MessageId, MessageIdHash},
    records::BatchReport,
};
use parking_lot::Mutex;
use replication::lacking_ids::Lack;
use storage::{
    control::MarkerKind,
    frame::ForgetFrame,
    kv::{KvError, runs::Owner},
    log::{AppendError, Frame, Unit},
};
use thiserror::Error;
use tokio::sync::{Notify, futures::Notified};

use super::flush::{Flushed, flush};
use crate::{
    OffsetAndEpoch, Partition,
    held::{HeldError, batch_changes::COMMANDS_MAX},
    leadership::AppendedUnit,
    message_ids::{Crowded, IdLookup, Leaving, MessageIdIndex, RecentIds, Seen, Stored, Taken},
    offset_and_epoch::has_replicas,
    request_ids::Requests,
};

/// The message ids that a partition starts with.
#[derive(Debug)]
pub struct DedupState {
    /// The ids in the partition's log that the index does not have.
    pub recent: RecentIds,
    /// The index of all partitions.
    pub index: Arc<MessageIdIndex>,
}

/// The message ids of a partition.
#[derive(Debug)]
pub(crate) struct Dedup {
    recent: Mutex<RecentIds>,
    pub index: Arc<MessageIdIndex>,
    hash: MessageIdHash,
    /// Why this replica cannot recognize all duplicates.
    lack: Mutex<Option<Lack>>,
    /// See [`Partition::decided`].
    decided: Notify,
    requests: Mutex<Requests<(Vec<Seen>, Offset)>>,
}

/// The number and size of a partition's message ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IdsSize {
    /// The number of ids in memory.
    pub in_memory: u64,
    /// The approximate number of ids in the index.
    pub stored: u64,
    /// The approximate size of the ids in the index, in bytes.
    pub stored_bytes: u64,
    /// When the first id was taken.
    pub since_ms: Option<i64>,
}

/// The message ids of a batch, and what a lookup before its append found.
#[derive(Clone, Copy, Debug)]
pub struct Once<'a> {
    /// The ids, each with the position of its record in the batch.
    pub ids: &'a [(i32, MessageId)],
    /// The result of their lookup in the index.
    pub stored: &'a Stored,
    /// The first ids, whose records are left out if they are duplicates. The other records are always appended, and the first record with
    /// an id keeps it.
    pub checked: &'a [(i32, MessageId)],
    /// The duplicates that were left out of the batch.
    pub duplicates: &'a [(i32, Offset)],
    /// The producer of the batch's transaction; `None` if it is in none.
    pub producer_id: Option<i64>,
}

/// The message ids that a partition writes to the index.
#[derive(Debug)]
pub(super) struct LeavingIds {
    pub(super) ids: Leaving,
    /// When the first id was taken.
    pub(super) since_ms: i64,
    /// The log end. The index may have the ids once the log is durable up to here.
    pub(super) log_end: OffsetAndEpoch,
}

/// Why a batch is not appended.
#[derive(Debug, Error)]
pub enum NotAppended {
    /// The log refused the batch.
    #[error(transparent)]
    Log(#[from] AppendError),
    /// The result of the lookup is outdated. The caller must look up the message ids again.
    #[error("what the log has changed meanwhile")]
    Changed,
    /// An open transaction has one of the message ids.
    #[error("an open transaction has one of the message ids")]
    Undecided,
    /// The transaction of the batch would have too many commands.
    #[error(
        "a transaction may have {COMMANDS_MAX} different schedule keys and cancelled ids in a partition; commit more often"
    )]
    TooManyCommands,
    /// No more message ids can be kept in memory.
    #[error("too many message ids are in memory")]
    Crowded(Crowded),
    /// The caller has not admitted the batch with this report.
    #[error("the batch is not admitted")]
    NotAdmitted(Box<BatchReport>),
}

impl Dedup {
    pub(crate) fn new(state: DedupState, partition: PartitionKey) -> Self {
        Self {
            recent: Mutex::new(state.recent),
            hash: state.index.hash(partition),
            lack: Mutex::default(),
            index: state.index,
            decided: Notify::new(),
            requests: Mutex::default(),
        }
    }

    /// Changes the ids in memory, and tells the index how many there are.
    fn change<T>(&self, recent: &mut RecentIds, change: impl FnOnce(&mut RecentIds) -> T) -> T {
        let before = (recent.size(), recent.open_len());
        let done = change(recent);
        self.index.count(before, (recent.size(), recent.open_len()));
        done
    }
}

/// Returns the state of an id in the first set that has it.
fn first_taken(in_sets: &[Seen]) -> Seen {
    let taken = in_sets.iter().find(|seen| **seen != Seen::Never);
    taken.copied().unwrap_or(Seen::Never)
}

/// Returns the error of an append whose message ids could not be looked up in the index.
fn unread(error: &KvError) -> AppendError {
    AppendError::Io(std::io::Error::other(error.to_string()))
}

impl Partition {
    /// Returns how long message ids are kept, in milliseconds; 0 if they are not kept.
    pub fn dedup_window_ms(&self) -> i64 {
        self.config().dedup_window_ms
    }

    /// Returns the hash function for message ids; `None` if the topic keeps none.
    pub fn id_hash(&self) -> Option<MessageIdHash> {
        (self.dedup_window_ms() > 0).then_some(self.dedup.hash)
    }

    /// Returns the hashes of the message ids of records.
    pub fn hashes(&self, ids: &[Bytes]) -> Vec<MessageId> {
        ids.iter().map(|id| self.dedup.hash.of(id)).collect()
    }

    /// Looks up these ids in the index. May read from the disk.
    pub fn stored_ids(&self, ids: &[(i32, MessageId)]) -> Result<Stored, AppendError> {
        if !ids.is_empty() && self.lack_of_ids().is_some() {
            return Err(AppendError::LacksMessageIds);
        }
        let (owner, generation) = {
            let recent = blocking::lock_in_place(&self.dedup.recent);
            (recent.owner, recent.generation())
        };
        let stored = self.dedup.index.stored(owner, ids, generation);
        stored.map_err(|error| unread(&error))
    }

    /// Finds the duplicates among the ids of a batch. Returns `None` if `stored` is outdated: the index must be read again.
    pub fn look_at(
        &self,
        ids: &[(i32, MessageId)],
        stored: &Stored,
        producer_id: Option<i64>,
        now: TimestampMs,
    ) -> Option<IdLookup> {
        let window_ms = self.dedup_window_ms();
        let recent = blocking::lock_in_place(&self.dedup.recent);
        recent.look(ids, stored, producer_id, now.0, window_ms)
    }

    /// Returns a future that is ready when the next transaction ends, or loses commands to later ones.
    pub fn decided(&self) -> Notified<'_> {
        self.dedup.decided.notified()
    }

    /// Wakes the futures of [`Self::decided`].
    pub(crate) fn notify_decided(&self) {
        self.dedup.decided.notify_waiters();
    }

    /// Returns whether open transactions have message ids.
    pub fn has_undecided_ids(&self) -> bool {
        blocking::lock_in_place(&self.dedup.recent).open_len() > 0
    }

    /// Returns the result for a batch that has only duplicates and is not appended. Its offset is that of the first original.
    pub fn only_duplicates(&self, found: &IdLookup) -> AppendedUnit {
        let offsets = self.offsets();
        let first = found.duplicates.first();
        AppendedUnit {
            base_offset: first.map_or(Offset(0), |(_, original)| *original),
            unit_base: offsets.log_end,
            committed_at: self.in_epoch(if found.of_recent {
                offsets.log_end
            } else {
                Offset(0)
            }),
            confirmation: None,
            log_start: offsets.log_start,
            duplicate_of: None,
        }
    }

    /// Appends a batch if its message ids are still as the lookup found them, and takes the ids. `append` is called while the ids are
    /// locked.
    pub fn once(
        &self,
        once: &Once<'_>,
        now: TimestampMs,
        append: impl FnOnce() -> Result<AppendedUnit, AppendError>,
    ) -> Result<AppendedUnit, NotAppended> {
        let window_ms = self.dedup_window_ms();
        let mut recent = blocking::lock_in_place(&self.dedup.recent);
        let found = recent.look(
            once.checked,
            once.stored,
            once.producer_id,
            now.0,
            window_ms,
        );
        let found = found.ok_or(NotAppended::Changed)?;
        if found.undecided {
            return Err(NotAppended::Undecided);
        }
        if found.duplicates != once.duplicates {
            return Err(NotAppended::Changed);
        }
        let room = self
            .dedup
            .index
            .has_space(once.ids.len(), once.producer_id.is_some());
        room.map_err(NotAppended::Crowded)?;
        // This must come before the append: a checkpoint that covers the batch must say that the log may have message ids.
        self.log().has_message_ids();
        let appended = append()?;
        if appended.duplicate_of.is_none() {
            let base = appended.unit_base.0;
            let taken = |(place, id): &(i32, MessageId)| {
                let taken = Taken {
                    offset: Offset(base + i64::from(*place)),
                    at_ms: now.0,
                };
                (*id, taken)
            };
            self.dedup.change(&mut recent, |recent| {
                let ids = once.ids.iter().map(taken);
                recent.take_all(ids, once.stored, once.producer_id, window_ms);
            });
        }
        let records = once.checked.chunk_by(|(a, _), (b, _)| a == b).count();
        self.metrics
            .deduplicated(records, found.duplicates.len(), found.expired);
        Ok(appended)
    }

    /// Keeps or frees the message ids of a transaction that ended. The caller must hold the lock under which the marker was appended.
    pub fn end_ids(&self, producer_id: i64, kind: MarkerKind) {
        let mut recent = blocking::lock_in_place(&self.dedup.recent);
        self.dedup.change(&mut recent, |recent| {
            recent.end_transaction(producer_id, kind);
        });
        drop(recent);
        self.notify_decided();
    }

    /// Returns the state of these message ids. May read from the disk.
    pub fn seen_ids(&self, ids: &[MessageId], now: TimestampMs) -> Result<Vec<Seen>, AppendError> {
        let asked: Vec<_> = ids.iter().map(|id| (0, *id)).collect();
        loop {
            let stored = self.stored_ids(&asked)?;
            let recent = blocking::lock_in_place(&self.dedup.recent);
            if recent.generation() == stored.generation {
                return Ok(self.all_seen(&recent, ids, &stored, now));
            }
        }
    }

    fn all_seen(
        &self,
        recent: &RecentIds,
        ids: &[MessageId],
        stored: &Stored,
        now: TimestampMs,
    ) -> Vec<Seen> {
        let window_ms = self.dedup_window_ms();
        let ids = ids.iter().enumerate();
        ids.map(|(at, id)| {
            let stored = stored.taken.get(at).copied().flatten();
            recent.seen(*id, stored, now.0, window_ms).0
        })
        .collect()
    }

    /// Frees those of these message ids that records or cancels have. Returns the previous state of each id, and the log end that must be committed
    /// before the client gets it. If this replica `lacks_ids`, it also frees those that it does not know: other replicas may have them.
    pub fn forget_ids(
        &self,
        ids: &[Bytes],
        request_id: &Bytes,
        lacks_ids: bool,
        now: TimestampMs,
    ) -> Result<(Vec<Seen>, Offset), HeldError> {
        let mut fingerprint = DefaultHasher::new();
        ids.hash(&mut fingerprint);
        let fingerprint = fingerprint.finish();
        let hash = self.dedup.hash;
        let hashes: Vec<MessageId> = ids.iter().flat_map(|id| hash.in_all_sets(id)).collect();
        let asked: Vec<_> = hashes.iter().map(|id| (0, *id)).collect();
        loop {
            let stored = self.stored_ids(&asked).map_err(HeldError::Append)?;
            let _order = self.held.lock();
            let mut requests = self.dedup.requests.lock();
            if let Some(known) = requests.find(request_id, fingerprint)? {
                return Ok(known);
            }
            let mut recent = blocking::lock_in_place(&self.dedup.recent);
            if recent.generation() != stored.generation {
                continue;
            }
            let in_sets = self.all_seen(&recent, &hashes, &stored, now);
            let seen: Vec<Seen> = in_sets.chunks(IdSet::ALL.len()).map(first_taken).collect();
            let is_repeated = recent.has_freed(request_id);
            let taken = |seen: &Seen| match seen {
                Seen::Taken(_) => !is_repeated,
                Seen::Never => !is_repeated && lacks_ids,
                Seen::Open { .. } => false,
            };
            let free: Vec<Bytes> = ids
                .iter()
                .zip(&seen)
                .filter(|(_, seen)| taken(seen))
                .map(|(id, _)| id.clone())
                .collect();
            if free.is_empty() {
                let answered = (seen, self.offsets().log_end);
                requests.remember(request_id, fingerprint, ids.len(), &answered);
                return Ok(answered);
            }
            let frame = ForgetFrame {
                request_id: request_id.clone(),
                message_ids: free,
            };
            let (header, body) = frame.into_frame(now);
            let frames = vec![Frame { header, body }];
            self.log().has_message_ids();
            let appended = self.append_own(Unit { frames }, now);
            let appended = appended.map_err(HeldError::Append)?;
            self.dedup.change(&mut recent, |recent| {
                let ids = hashes
                    .chunks(IdSet::ALL.len())
                    .zip(&seen)
                    .filter(|(_, seen)| taken(seen));
                recent.forget(
                    ids.flat_map(|(in_sets, _)| in_sets).copied(),
                    request_id,
                    now,
                );
            });
            let answered = (seen, appended.committed_at.offset);
            requests.remember(request_id, fingerprint, ids.len(), &answered);
            return Ok(answered);
        }
    }

    /// Returns the ids to write to the index; `None` if there is nothing to write.
    pub(super) fn ids_leave(&self) -> Option<LeavingIds> {
        // While the held records are locked, the partition does not stop to lead.
        let held = self.held.lock();
        if held.closed {
            return None;
        }
        let mut recent = blocking::lock_in_place(&self.dedup.recent);
        let log_end = OffsetAndEpoch::end_of(&self.log);
        drop(held);
        if !recent.has_recent() && !recent.is_behind(log_end.offset) {
            return None;
        }
        Some(LeavingIds {
            since_ms: recent.since_ms.unwrap_or(0),
            ids: recent.leave(log_end.offset),
            log_end,
        })
    }

    /// Writes the ids of records in closed segments to the index before retention or compaction removes such records: the log would lose
    /// them otherwise. Blocks on the disk. A crash after the removal loses the ids that stay in memory.
    pub fn save_ids_before_removal(&self) -> Flushed {
        // The replica that has the ids must be able to continue its log.
        if self.lack_of_ids() == Some(Lack::Awaited) {
            return Flushed::ReplicasLag;
        }
        let closed_to = self.log().closed_to();
        // With other replicas, ids in the index are dropped at a start if they end before the log begins.
        let is_needed = {
            let recent = blocking::lock_in_place(&self.dedup.recent);
            recent.has_ids_below(closed_to)
                || has_replicas(&self.log) && recent.is_behind(closed_to)
        };
        if is_needed {
            flush(&self.dedup.index, &[self])
        } else {
            Flushed::All
        }
    }

    /// Returns the first offset of a record with a message id in an open transaction.
    pub fn first_open_id(&self) -> Option<Offset> {
        blocking::lock_in_place(&self.dedup.recent).first_open()
    }

    /// Notes that the index has the ids that [`Self::ids_leave`] returned.
    pub fn ids_left(&self, owner: Owner, covers_to: Offset) {
        let mut recent = blocking::lock_in_place(&self.dedup.recent);
        self.dedup
            .change(&mut recent, |recent| recent.left(owner, covers_to));
        drop(recent);
        self.dedup
            .index
            .keep_for(Some(owner), self.dedup_window_ms());
    }

    /// Notes that the ids that [`Self::ids_leave`] returned could not be written to the index.
    pub fn ids_stayed(&self) {
        let mut recent = blocking::lock_in_place(&self.dedup.recent);
        self.dedup.change(&mut recent, RecentIds::stayed);
    }

    /// Changes how long message ids are kept.
    pub fn keep_ids_for(&self, window_ms: i64) {
        if window_ms == 0 {
            // New records are not searched for message ids, so checkpoints must say that the log may have some.
            self.log().has_message_ids();
        }
        let owner = {
            let mut recent = blocking::lock_in_place(&self.dedup.recent);
            recent.has_gap |= window_ms == 0;
            recent.owner
        };
        self.dedup.index.keep_for(owner, window_ms);
    }

    /// Drops the ids in memory.
    pub fn drop_ids(&self) {
        let mut recent = blocking::lock_in_place(&self.dedup.recent);
        self.dedup
            .change(&mut recent, |recent| *recent = RecentIds::default());
        drop(recent);
        self.notify_decided();
    }

    /// Waits until no ids are written to the index.
    pub fn wait_for_flush(&self) {
        drop(self.dedup.index.running.lock());
    }

    /// Returns whether a message id is within the window, or in an open transaction. Blocks on the disk.
    pub fn remembers_ids(&self, now: TimestampMs) -> Result<bool, KvError> {
        let window_ms = self.dedup_window_ms();
        let counts = |taken: &Taken| taken.counts(now.0, window_ms);
        let recent = self.dedup.recent.lock();
        if recent.open_len() > 0 || recent.has_any(counts) {
            return Ok(true);
        }
        let owner = recent.owner;
        drop(recent);
        self.dedup.index.has_any(owner, counts)
    }

    /// Returns the number and size of the partition's message ids.
    pub fn ids_size(&self) -> IdsSize {
        let (in_memory, owner, since_ms) = {
            let recent = blocking::lock_in_place(&self.dedup.recent);
            (recent.size() as u64, recent.owner, recent.since_ms)
        };
        let (stored, stored_bytes) = self.dedup.index.stored_size(owner);
        IdsSize {
            in_memory,
            stored,
            stored_bytes,
            since_ms,
        }
    }
}

#[cfg(test)]
mod tests;
