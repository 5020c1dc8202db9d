//! The upkeep of all open partitions: checkpoints, syncs, retention, and closing them.

use std::{io, sync::Arc};

use common::{
    parallel::for_each_parallel,
    units::{Offset, PartitionKey, TimestampMs},
};
use storage::{
    disk::DiskSpace,
    log::{Log, Retained},
};
use tokio_util::sync::CancellationToken;
use tracing::debug;
use tracing::{error, info, warn};

use super::Registry;
use crate::{
    Protection, TopicConfig, message_ids::flush::flush_all, partition::Partition,
    reserve::RESERVES_LOW,
};

/// The pause between two passes that erase the keys of settled records.
const ERASE_KEYS_EVERY_MS: i64 = 86_400_000;
/// The pause before the first pass of a node, which may be restarted each day.
const FIRST_ERASE_AFTER_MS: i64 = 3_600_000;

/// The number of threads that close partitions. Closing one waits for about a dozen syncs, and the node handles no requests meanwhile.
const CLOSE_THREADS: usize = 16;

impl Registry {
    /// Syncs, checkpoints and closes every log, so that the next start does not have to read them.
    pub fn close(&self) {
        // This waits for a reconcile that is under way.
        self.followed.lock().is_closed = true;
        let now = self.options.clock.wall();
        let online = self.online();
        for_each_parallel(CLOSE_THREADS, &online, |partition| {
            log_failed_checkpoint(partition, partition.held().checkpoint_at_stop(now));
            if let Err(error) = partition.log().close(now.0) {
                error!(topic = %partition.topic, partition = partition.key.index, %error,
                       "closing the log failed; the next start recovers it");
            }
        });
        for_each_parallel(CLOSE_THREADS, &self.following(), |replica| {
            self.save_ids_at_stop(replica);
            if let Err(error) = replica.log.close(now.0) {
                error!(topic = %replica.topic, partition = replica.key.index, %error,
                       "closing the log failed; the next start recovers it");
            }
        });
        // The logs are closed and durable, so the index need not wait for their syncs.
        flush_all(&self.options.dedup, &online);
    }

    /// Writes a checkpoint of each log that has this many bytes since its last one. This limits what a start reads after a crash.
    pub fn checkpoint_where(&self, bytes: u64, stopped: &CancellationToken) {
        let now = self.options.clock.wall();
        for (log, topic, partition) in until(stopped, self.logs()) {
            if let Err(error) = log.checkpoint_if_long(bytes, now.0) {
                warn!(%topic, partition, %error, "checkpoint failed");
            }
        }
    }

    /// Syncs each log of which this many bytes are not durable. This limits what a start syncs after a crash. Returns whether there was
    /// such a log.
    pub fn sync_where(&self, bytes: u64) -> bool {
        let logs = self.logs().into_iter();
        logs.filter(|(log, ..)| log.sync_if_long(bytes)).count() > 0
    }

    /// Writes a checkpoint of the timers of each partition in which this many changed since the last one.
    pub fn checkpoint_timers(&self, changes: u64, stopped: &CancellationToken) {
        let now = self.options.clock.wall();
        for partition in until(stopped, self.online()) {
            log_failed_checkpoint(&partition, partition.held().checkpoint_timers(changes, now));
        }
    }

    /// Applies the retention rules to every log. `protections_of` returns the records of a partition that somebody still needs.
    pub fn retain(
        &self,
        stopped: &CancellationToken,
        protections_of: &dyn Fn(&Partition) -> Vec<Protection>,
    ) {
        let mut keys_erased_at = self.retaining.lock();
        for (log, topic, partition) in until(stopped, self.logs()) {
            if let Some(now) = self.expiry_time()
                && let Err(error) = log.remove_old_truncated(now.0)
            {
                debug!(%topic, partition, %error, "the bytes of old truncations are still on the disk");
            }
        }
        for partition in until(stopped, self.online()) {
            let protections = protections_of(&partition);
            let start = partition.offsets().log_start;
            partition.set_protections(protections.clone());
            let retained = match self.expiry_time() {
                Some(now) => self.expire(&partition, now),
                None => partition.retain_by_size(self.options.clock.earliest().0),
            };
            // It is interrupted if another node leads the partition by now.
            if let Err(error) = retained
                && error.kind() != io::ErrorKind::Interrupted
            {
                warn!(topic = %partition.topic, partition = partition.key.index, %error, "retention failed");
            }
            let end = partition.offsets().log_start;
            for protection in protections {
                if protection.by.has_work() && protection.covers_any(start, end) {
                    warn!(topic = %partition.topic, partition = partition.key.index, first_offset = protection.records.from.max(start).0, end_offset = end.0,
                        why = "a limit in the settings share.retention.* or forward.retention.* is reached", "retention has removed {}", protection.by);
                }
            }
        }
        if !stopped.is_cancelled() {
            self.sweep_keys_if_due(&mut keys_erased_at);
        }
    }

    /// Removes all that has expired in a partition.
    fn expire(&self, partition: &Partition, now: TimestampMs) -> io::Result<Retained> {
        if let Err(error) =
            (partition.forget_ended(now)).and_then(|()| partition.forget_redirects(now))
        {
            warn!(topic = %partition.topic, partition = partition.key.index, %error, "cannot forget ended schedules; the next retention check tries again");
        }
        partition.retain_or_copy_forward(now, Some(&|| self.disk_space()))
    }

    /// Removes schedule keys without a held record from the index if there may be many. Once a day, it erases them from the disk, however few
    /// they are.
    fn sweep_keys_if_due(&self, erased_at: &mut Option<TimestampMs>) {
        let now = self.now();
        let keys = &self.options.keys;
        let erased = erased_at.get_or_insert(TimestampMs(
            now.0 - ERASE_KEYS_EVERY_MS + FIRST_ERASE_AFTER_MS,
        ));
        let must_erase = (now.0 - erased.0).abs() >= ERASE_KEYS_EVERY_MS;
        let online = self.online();
        let pending = online.iter().map(|p| p.held().stored_size().records).sum();
        // The next retention check repeats a sweep that has met a change of leaders.
        if !(must_erase || keys.needs_sweep(pending)) || !self.sweep_keys(&online) {
            return;
        }
        keys.finish_sweep();
        if must_erase {
            *erased_at = Some(now);
            let disk = self.disk_space();
            keys.erase_removed(|bytes| disk.is_none_or(|disk| disk.keeps(RESERVES_LOW, bytes)));
        }
    }

    /// Sweeps the keys of these partitions, and of those that the node follows. Returns false if that was interrupted.
    fn sweep_keys(&self, online: &[Arc<Partition>]) -> bool {
        let has_keys = |key| !matches!(self.options.keys.is_ahead(key, Offset(0)), Ok(false));
        let mut is_complete = true;
        let mut report = |topic: &str, partition: i32, swept: io::Result<usize>| match swept {
            Ok(0) => {}
            Ok(keys) => info!(
                topic,
                partition, keys, "removed schedule keys without held records"
            ),
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::Interrupted | io::ErrorKind::TimedOut
                ) =>
            {
                is_complete = false;
            }
            Err(error) => {
                warn!(topic, partition, %error, "cannot remove schedule keys without held records");
            }
        };
        for partition in online.iter().filter(|partition| has_keys(partition.key)) {
            report(
                &partition.topic,
                partition.key.index,
                partition.held().sweep_keys(),
            );
        }
        for replica in self
            .following()
            .iter()
            .filter(|replica| has_keys(replica.key))
        {
            report(
                &replica.topic,
                replica.key.index,
                self.sweep_keys_of(replica),
            );
        }
        is_complete
    }

    /// Unlinks removed files whose delay is over.
    pub fn reap(&self) {
        let now = self.options.clock.wall();
        for (log, ..) in self.logs() {
            log.reap(now.0);
        }
    }

    /// Gives up the space that logs keep for later, as far as the disk needs it. Blocks on the disk.
    pub fn free_spare_space(&self) {
        let Some(disk) = self.disk_space() else {
            return;
        };
        self.limit_undos(&disk);
        if disk.keeps(RESERVES_LOW, 0) {
            return;
        }
        for (log, topic, partition) in self.logs() {
            if let Err(error) = log.free_preallocated() {
                warn!(%topic, partition, %error, "the log's preallocated blocks could not be freed");
            }
        }
    }

    /// Lets all logs together keep no more bytes for undos than the disk has left. The largest ones give up first.
    fn limit_undos(&self, disk: &DiskSpace) {
        let now = self.now();
        let led = (self.online().into_iter())
            .filter_map(|it| UndoSpace::of(it.log(), &it.topic, it.key, &it.config(), now));
        let followed = (self.following().into_iter())
            .filter_map(|it| UndoSpace::of(&it.log, &it.topic, it.key, &it.config, now));
        let mut spaces: Vec<_> = led.chain(followed).collect();
        spaces.sort_unstable_by_key(|space| space.bytes);
        let fitting = count_that_fit(spaces.iter().map(|space| space.bytes), disk);
        for space in spaces.split_off(fitting) {
            space.log.give_up_undo();
            warn!(topic = %space.topic, partition = space.partition, bytes = space.bytes, why = "the disk has too little free space",
                "cancelled records are not kept for an undo");
        }
    }
}

/// The bytes that the log of a partition keeps for an undo.
struct UndoSpace {
    log: Arc<Log>,
    topic: Arc<str>,
    partition: i32,
    bytes: u64,
}

impl UndoSpace {
    fn of(
        log: &Arc<Log>,
        topic: &Arc<str>,
        key: PartitionKey,
        config: &TopicConfig,
        now: TimestampMs,
    ) -> Option<Self> {
        Some(Self {
            bytes: log.undo_bytes(config.compaction.is_some(), now.0)?,
            log: Arc::clone(log),
            topic: Arc::clone(topic),
            partition: key.index,
        })
    }
}

/// Returns how many of the first sizes the disk could take once more, without getting low.
fn count_that_fit(sizes: impl Iterator<Item = u64>, disk: &DiskSpace) -> usize {
    let sums = sizes.scan(0, |sum, bytes| {
        *sum += bytes;
        Some(*sum)
    });
    sums.take_while(|sum| disk.keeps(RESERVES_LOW, *sum))
        .count()
}

/// Returns the items of a pass until the node is `stopped`. On a slow disk, a pass over all partitions takes minutes.
pub(super) fn until<T>(stopped: &CancellationToken, items: Vec<T>) -> impl Iterator<Item = T> {
    items.into_iter().take_while(|_| !stopped.is_cancelled())
}

fn log_failed_checkpoint(partition: &Partition, written: io::Result<bool>) {
    if let Err(error) = written
        && error.kind() != io::ErrorKind::TimedOut
    {
        warn!(topic = %partition.topic, partition = partition.key.index, %error,
              "the timers' checkpoint failed; the next start replays more of the log");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undos_keep_no_more_than_the_disk_has_left() {
        const GIB: u64 = 1 << 30;
        for (free, fitting) in [(20 * GIB, 3), (10 * GIB, 2), (GIB, 1), (GIB / 4, 0)] {
            let disk = DiskSpace {
                total: 100 * GIB,
                free,
            };
            assert_eq!(
                count_that_fit([0, 4 * GIB, 6 * GIB].into_iter(), &disk),
                fitting
            );
        }
    }
}
