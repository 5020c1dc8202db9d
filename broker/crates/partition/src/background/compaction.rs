//! Compacts logs whose `cleanup.policy` includes compact, one after another. The log with the largest share of
//! uncompacted data comes first. Source: Apache Kafka, `LogCleaner`.

use std::{
    cell::{RefCell, RefMut},
    cmp::Ordering,
    collections::HashMap,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Retry,
    units::{DueTime, PartitionKey, ScheduleId},
};
use kafka_compat::{
    compress::{self, Codec},
    records,
};
use metadata::is_internal;
use scheduler::RunPlaces;
use settings::{CleanerConfig, LiveConfig};
use storage::{
    batch::BatchView,
    log::{Compacted, CompactionHooks, CompactionRules, Dirt, Log, ReadError},
};
use telemetry::Metrics;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::pace::{self, Pace};
use crate::{
    Flushed, Partition, Registry, Replica, TopicConfig, held::HeldState,
    offset_and_epoch::has_replicas,
};

/// The longest pause after repeated failures of a log.
const PAUSE_MAX: Duration = Duration::from_hours(1);

/// The logs whose compaction failed. After each failure in a row, a log is skipped for twice as long, so that it
/// neither blocks other logs nor keeps the disk busy. Kafka does not try such a log again before a restart.
#[derive(Debug, Default)]
struct Failed(HashMap<PartitionKey, Failure>);

#[derive(Clone, Copy, Debug)]
struct Failure {
    retry: Retry,
    paused_until: Instant,
}

impl Failed {
    fn failed(&mut self, log: PartitionKey, backoff: Duration, now: Instant) {
        let failure = self.0.entry(log).or_insert(Failure {
            retry: Retry::doubling(backoff.saturating_mul(2), PAUSE_MAX),
            paused_until: now,
        });
        failure.paused_until = now + failure.retry.next_pause();
    }

    fn is_paused(&self, log: &PartitionKey, now: Instant) -> bool {
        let failure = self.0.get(log);
        failure.is_some_and(|failure| now < failure.paused_until)
    }
}

/// Compacts logs until the node stops.
pub async fn run(
    registry: Arc<Registry>,
    config: LiveConfig,
    metrics: Arc<Metrics>,
    stopped: CancellationToken,
) {
    let mut failed = Failed::default();
    loop {
        let settings = config.get().cleaner;
        let mut compacted = false;
        if settings.enabled {
            let (registry, metrics, stop) =
                (Arc::clone(&registry), Arc::clone(&metrics), stopped.clone());
            let mut known = std::mem::take(&mut failed);
            let pass = move || {
                let compacted = compact_dirtiest(&registry, settings, &metrics, &mut known, &stop);
                (compacted, known)
            };
            match tokio::task::spawn_blocking(pass).await {
                Ok(done) => (compacted, failed) = done,
                Err(error) => error!(%error, "a compaction ended early"),
            }
        }
        let rest = if compacted {
            Duration::ZERO
        } else {
            settings.backoff
        };
        tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            () = tokio::time::sleep(rest) => {}
        }
    }
}

/// Compacts the log that needs it most. Returns whether there was one.
fn compact_dirtiest(
    registry: &Registry,
    settings: CleanerConfig,
    metrics: &Metrics,
    failed: &mut Failed,
    stopped: &CancellationToken,
) -> bool {
    let Some(now) = registry.expiry_time() else {
        return false;
    };
    let started = pace::now();
    let logs = Compactable::all(registry);
    failed
        .0
        .retain(|key, _| logs.iter().any(|log| log.key == *key));
    let mut dirty: Vec<(Compactable, Dirt)> = Vec::new();
    let mut dirtiest: f64 = 0.0;
    for log in logs {
        let dirt = log.log.dirt(&log.rules, now.0);
        dirtiest = dirtiest.max(dirt.ratio());
        if dirt.is_enough(&log.rules) && !failed.is_paused(&log.key, started) {
            dirty.push((log, dirt));
        }
    }
    metrics.dirtiest(dirtiest);
    let worst = dirty.into_iter().max_by(|(_, a), (_, b)| {
        (a.is_late, a.ratio())
            .partial_cmp(&(b.is_late, b.ratio()))
            .unwrap_or(Ordering::Equal)
    });
    let Some((worst, _)) = worst else {
        return false;
    };
    let hooks = CompactionContext {
        role: &worst.role,
        prepared: RefCell::default(),
        pace: RefCell::new(Pace::new(settings.bytes_per_second)),
        stopped,
        registry,
    };
    let compacted = match worst.log.compact(&worst.rules, now.0, &hooks) {
        // This node has another role now. The next pass begins in that one.
        Err(ReadError::Io(error)) if error.kind() == io::ErrorKind::Interrupted => Ok(None),
        compacted => compacted,
    };
    if compacted.is_err() {
        failed.failed(worst.key, settings.backoff, pace::now());
    } else {
        failed.0.remove(&worst.key);
    }
    metrics.compactions_fail(failed.0.len());
    match compacted {
        Ok(Some(compacted)) => {
            let Compacted {
                bytes_before,
                bytes_after,
                records_before,
                records_after,
                keys,
            } = compacted;
            info!(topic = %worst.topic, partition = worst.key.index, bytes_before, bytes_after,
                  records_before, records_after, keys, took_ms = started.elapsed().as_millis(), "compacted");
            metrics.compacted(bytes_before, bytes_after, started.elapsed());
            true
        }
        Ok(None) => false,
        Err(error) => {
            error!(topic = %worst.topic, partition = worst.key.index, %error,
                   "compaction failed; the log is as it was");
            false
        }
    }
}

/// A log whose topic is compacted.
struct Compactable {
    key: PartitionKey,
    topic: Arc<str>,
    log: Arc<Log>,
    rules: CompactionRules,
    role: Role,
}

/// The source of the held records of a log.
enum Role {
    Leader(Arc<Partition>),
    Follower(Arc<Replica>),
}

impl Compactable {
    /// Returns the logs of this node, those of other leaders included.
    fn all(registry: &Registry) -> Vec<Self> {
        let led = registry.online().into_iter().filter_map(|partition| {
            let config = partition.config();
            let rules = rules(partition.log(), &partition.topic, &config, registry)?;
            Some(Self {
                key: partition.key,
                topic: Arc::clone(&partition.topic),
                log: Arc::clone(partition.log()),
                rules,
                role: Role::Leader(partition),
            })
        });
        let copied = registry.following().into_iter().filter_map(|replica| {
            Some(Self {
                key: replica.key,
                topic: Arc::clone(&replica.topic),
                log: Arc::clone(&replica.log),
                rules: rules(&replica.log, &replica.topic, &replica.config, registry)?,
                role: Role::Follower(replica),
            })
        });
        led.chain(copied).collect()
    }
}

/// Returns the rules for a log; `None` if its topic is not compacted. If the log has replicas, a new leader reads from it which message ids were seen, so these
/// records must stay as long as the ids count.
fn rules(
    log: &Log,
    topic: &str,
    config: &TopicConfig,
    registry: &Registry,
) -> Option<CompactionRules> {
    let needs_ids = has_replicas(log) && log.may_have_message_ids() && !is_internal(topic);
    let min_closed_ms = if needs_ids { config.dedup_window_ms } else { 0 };
    let mut rules = CompactionRules {
        min_closed_ms,
        ..config.compaction?
    };
    if rules.min_lag_ms > 0 {
        rules.min_lag_ms = rules.min_lag_ms.saturating_add(registry.moved_ms());
    }
    Some(rules)
}

/// Gives the compaction of one log access to the rest of the node.
struct CompactionContext<'a> {
    role: &'a Role,
    /// The held records of a follower. They are read when the pass first needs them, so they cover all its segments.
    prepared: RefCell<Option<HeldState>>,
    pace: RefCell<Pace>,
    stopped: &'a CancellationToken,
    registry: &'a Registry,
}

impl CompactionContext<'_> {
    fn held_state_of(&self, replica: &Replica) -> io::Result<RefMut<'_, HeldState>> {
        let mut prepared = self.prepared.borrow_mut();
        let held = match prepared.take() {
            Some(held) => held,
            None => self.registry.held_state_of(replica)?,
        };
        Ok(RefMut::map(prepared, |prepared| prepared.insert(held)))
    }
}

impl CompactionHooks for CompactionContext<'_> {
    fn decompress(&self, batch: &BatchView) -> io::Result<Bytes> {
        records::plain(batch).map_err(io::Error::other)
    }

    fn compress(&self, codec: u8, plain: Vec<u8>) -> io::Result<Vec<u8>> {
        match Codec::of(codec) {
            Some(Codec::None) | None => Ok(plain),
            Some(codec) => compress::compress(codec, &plain).map_err(io::Error::other),
        }
    }

    fn is_any_held(&self, held: &[(ScheduleId, DueTime)]) -> io::Result<bool> {
        for (id, due) in held {
            let found = match self.role {
                Role::Leader(partition) => partition.held().locate_any(*id, Some(*due)),
                Role::Follower(replica) => {
                    let mut held = self.held_state_of(replica)?;
                    held.locate(*id, Some(*due), &RunPlaces::default())
                }
            };
            if found.map_err(io::Error::other)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn before_swap(&self) -> io::Result<()> {
        let partition = match self.role {
            Role::Leader(partition) => partition,
            Role::Follower(replica) => return self.held_state_of(replica).map(drop),
        };
        if partition.save_ids_before_removal() != Flushed::All {
            return Err(io::Error::other("message ids cannot be saved"));
        }
        if self.registry.ids_covered_to(partition.key).0 > 0 {
            // If the index gets lost, only the checkpoint may show that the log has had message ids.
            partition.log().checkpoint(self.registry.now().0)?;
        }
        let held = partition.held();
        held.checkpoint_for_removal(self.registry.now()).map(|_| ())
    }

    fn pace(&self, bytes: usize) -> bool {
        self.pace.borrow_mut().passed(bytes, self.stopped)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_log_that_fails_is_paused_longer_each_time() {
        let log = PartitionKey {
            topic: Uuid::from_u128(1),
            index: 0,
        };
        let mut failed = Failed::default();
        let start = pace::now();
        let backoff = Duration::from_secs(15);
        let mut is_paused = Vec::new();
        for _ in 0..10 {
            failed.failed(log, backoff, start);
            let seconds =
                (0..=3_600).find(|s| !failed.is_paused(&log, start + Duration::from_secs(*s)));
            is_paused.push(seconds.unwrap());
        }
        assert_eq!(
            is_paused,
            [30, 60, 120, 240, 480, 960, 1_920, 3_600, 3_600, 3_600]
        );
        let other = PartitionKey { index: 1, ..log };
        assert!(!failed.is_paused(&other, start));
    }
}
