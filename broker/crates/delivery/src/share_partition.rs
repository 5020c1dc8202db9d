//! A group's window in a partition that this node leads. It lives for one leader epoch at most.

use std::{
    ops::Range,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use common::{
    blocking,
    units::{LeaderEpoch, PartitionKey},
};
use coordinators::group::Refused;
use futures::{
    FutureExt,
    future::{BoxFuture, select},
};
use kafka_compat::{protocol::error::ResponseError as Kafka, records};
use parking_lot::Mutex;
use partition::{Confirmation, Partition, WorkPermit};
use scheduler::Agreement;
use serde::{Deserialize, Serialize};
use settings::share_groups::ShareGroupConfig;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

use crate::{
    acknowledgement::Ack,
    context::{CachedConfig, DeliveryContext},
    reader::{Found, Reader},
    recent_batches::RecentBatches,
    unconfirmed::Unconfirmed,
    window::{Budget, Holder, Rules, Suspect, Window},
};

/// How long an acknowledgement waits for its commit. It can still take effect later.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
/// While a write takes longer, no member waits for a suspect of the partition.
const SLOW_WRITE: Duration = Duration::from_secs(1);

/// The most bytes of records in a response, unless its first batch is larger. The response is built in memory.
pub const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Records that a member has acquired.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Acquired {
    /// The stored batches that have the records.
    #[serde(with = "serde_bytes")]
    pub batches: Vec<u8>,
    /// Their offsets, ascending, with their delivery counts.
    pub ranges: Vec<(Range<i64>, i16)>,
}

/// The result of a fetch from one partition.
pub struct Fetched {
    /// The records, if there are any.
    pub records: Option<Unconfirmed>,
    /// Ends when another fetch could get more.
    pub news: BoxFuture<'static, ()>,
}

impl std::fmt::Debug for Fetched {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.records.fmt(f)
    }
}

/// How far the window is stored.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stored {
    pub(crate) version: u64,
    /// Why no later version will be stored.
    pub(crate) ended: Option<Kafka>,
}

/// Acknowledgements that are applied and not committed yet.
#[derive(Debug)]
pub struct PendingCommit {
    version: u64,
    stored: watch::Receiver<Stored>,
    deadline: Instant,
}

impl PendingCommit {
    /// Waits for the commit.
    pub async fn wait(mut self) -> Result<(), Kafka> {
        let decided = self
            .stored
            .wait_for(|stored| stored.version >= self.version || stored.ended.is_some());
        match timeout_at(self.deadline, decided).await {
            Ok(Ok(stored)) if stored.version >= self.version => Ok(()),
            Ok(_) => Err(Kafka::NotLeaderOrFollower),
            Err(_late) => Err(Kafka::RequestTimedOut),
        }
    }
}

#[derive(Debug)]
pub(crate) struct SharePartition {
    pub(crate) context: Arc<DeliveryContext>,
    pub(crate) group: Arc<str>,
    config: CachedConfig,
    pub(crate) topic: Arc<str>,
    pub(crate) key: PartitionKey,
    pub(crate) epoch: LeaderEpoch,
    /// An idle session must not keep the files of a deleted partition open.
    source: Weak<Partition>,
    /// The zero of the window's clock.
    pub(crate) created: Instant,
    /// `None` before the load and after the end.
    pub(crate) window: Mutex<Option<Window>>,
    /// A copy of [`Window::has_lone_records`], which each fetch reads without the lock.
    has_lone_records: AtomicBool,
    /// Delays a planned change of the leader. It changes under the lock of the window.
    pub(crate) permit: Mutex<Option<WorkPermit>>,
    /// A confirmation of the leader that must arrive before more records are handed out.
    overdue: Mutex<Option<Confirmation>>,
    /// The start of the write that is not committed yet.
    pub(crate) writing_since: Mutex<Option<Instant>>,
    /// Why the last read of keys has failed.
    pub(crate) key_error: Mutex<Option<Kafka>>,
    pub(crate) recent: RecentBatches,
    /// Held by a redrive from its look at the dead letters until its commit.
    pub(crate) redriving: tokio::sync::Mutex<()>,
    /// Wakes the writer.
    pub(crate) changed: Notify,
    pub(crate) stored: watch::Sender<Stored>,
}

impl SharePartition {
    pub(crate) fn new(
        context: Arc<DeliveryContext>,
        group: Arc<str>,
        source: &Arc<Partition>,
    ) -> Self {
        Self {
            context,
            topic: Arc::clone(&source.topic),
            group,
            config: CachedConfig::default(),
            key: source.key,
            epoch: source.leader_epoch(),
            source: Arc::downgrade(source),
            created: Instant::now(),
            window: Mutex::default(),
            has_lone_records: AtomicBool::new(false),
            permit: Mutex::default(),
            overdue: Mutex::default(),
            writing_since: Mutex::default(),
            key_error: Mutex::default(),
            recent: RecentBatches::default(),
            redriving: tokio::sync::Mutex::default(),
            changed: Notify::new(),
            stored: watch::Sender::default(),
        }
    }

    /// Returns the partition, while this node leads it in the epoch and the window has not ended.
    pub(crate) fn source(&self) -> Option<Arc<Partition>> {
        let source = self
            .source
            .upgrade()
            .filter(|_| self.stored.borrow().ended.is_none())?;
        (source.leads() && source.leader_epoch() == self.epoch && !source.offsets().closed)
            .then_some(source)
    }

    /// Returns a permit if records may be handed out. Each wait for a replica that is cut off would stop the other partitions of a member.
    pub(crate) fn work_permit(&self, source: &Partition) -> Option<WorkPermit> {
        let mut overdue = self.overdue.lock();
        overdue.take_if(|wanted| source.confirmed(Some(*wanted)).now_or_never().is_some());
        source.work_permit().filter(|_| overdue.is_none())
    }

    /// Hands out no records until the replicas have confirmed that this node leads.
    pub(crate) fn pause_until_confirmed(&self) {
        *self.overdue.lock() = self
            .source()
            .and_then(|source| source.request_confirmation());
    }

    /// Returns the current settings of the group.
    pub(crate) fn config(&self) -> ShareGroupConfig {
        self.config.get(&self.context, &self.group)
    }

    /// Returns the commit of a version of the window.
    pub(crate) fn commit_of(&self, version: u64) -> PendingCommit {
        PendingCommit {
            version,
            stored: self.stored.subscribe(),
            deadline: Instant::now() + COMMIT_TIMEOUT,
        }
    }

    /// Asks the shard whether the window is still valid, so that one from before a reset ends. Returns `None` if it is not loaded.
    pub(crate) fn verify(&self) -> Option<PendingCommit> {
        Some(self.commit_of(self.with_window(self.config(), |window, _| window.raise_version())?))
    }

    /// Ends the locks and waits that are over, and calls `work` with the window, if it is loaded. Wakes the writer if it has more to do then.
    pub(crate) fn with_window<R>(
        &self,
        config: ShareGroupConfig,
        work: impl FnOnce(&mut Window, &Rules) -> R,
    ) -> Option<R> {
        let mut window = blocking::lock_in_place(&self.window);
        let window = window.as_mut()?;
        let time = self.context.host.clock().bounds();
        // A wait cannot be refused. One that ends too soon does less harm than one that a fast clock makes days longer.
        let wait_start = match time.agreement {
            Agreement::Disputed => time.earliest,
            Agreement::Agreed | Agreement::Unconfirmed => time.latest,
        };
        let rules = Rules {
            config,
            now: i64::try_from(self.created.elapsed().as_millis()).ok()?,
            wall: wait_start.0,
            due: time.earliest.0,
        };
        let deadline = window.next_deadline(&rules);
        // The settings of the caller can be a second old.
        if window.key_limit() != config.key_limit {
            window.set_key_limit(self.config().key_limit);
        }
        window.expire(&rules);
        if window.offer_due(&rules) {
            // This wakes the fetches that wait.
            self.stored.send_modify(|_| {});
        }
        let result = work(window, &rules);
        self.has_lone_records
            .store(window.has_lone_records(), Relaxed);
        if !window.has_locks() && !window.has_changes() {
            *self.permit.lock() = None;
        }
        if window.has_changes() || window.next_deadline(&rules) < deadline {
            self.changed.notify_one();
        }
        Some(result)
    }

    /// Returns whether the window is loaded and passes a test.
    pub(crate) fn has(&self, test: impl FnOnce(&Window) -> bool) -> bool {
        blocking::lock_in_place(&self.window)
            .as_ref()
            .is_some_and(test)
    }

    pub(crate) fn has_lone_records(&self) -> bool {
        self.has_lone_records.load(Relaxed)
    }

    /// Returns the suspect that a member could get now.
    pub(crate) fn next_suspect(&self) -> Option<Suspect> {
        self.writing_since
            .lock()
            .is_none_or(|since| since.elapsed() < SLOW_WRITE)
            .then_some(())?;
        self.work_permit(&*self.source()?)?;
        self.with_window(self.config(), |window, rules| window.next_suspect(rules))?
    }

    /// Wakes the reader of keys if a member wants records, and the window has none.
    pub(crate) fn on_demand(&self, window: &mut Window, rules: &Rules) {
        if window.on_demand(rules) {
            self.stored.send_modify(|_| {});
        }
    }

    /// Applies acknowledgements; `None` if the window is not loaded.
    pub(crate) fn acknowledge(
        &self,
        holder: Holder,
        acks: &[(Range<i64>, Ack)],
        config: ShareGroupConfig,
    ) -> Option<Result<PendingCommit, Refused>> {
        let version = self.with_window(config, |window, rules| {
            window.acknowledge(holder, acks, rules)
        })?;
        Some(version.map(|version| self.commit_of(version)))
    }

    /// Returns a future that ends when the window has changed, or the log has more than `reader` sees.
    pub(crate) fn news(&self, reader: &Reader<'_>) -> BoxFuture<'static, ()> {
        let mut stored = self.stored.subscribe();
        let commit = async move { stored.changed().await };
        select(commit.boxed(), reader.news().boxed())
            .map(drop)
            .boxed()
    }

    /// Returns how many bytes a fetch could get, up to `max`.
    pub(crate) fn available_bytes(&self, max: usize, config: ShareGroupConfig) -> Option<usize> {
        let from = self.with_window(config, |window, rules| window.next_wanted(0, rules))??;
        Some(Reader::new(&*self.source()?, &config).bytes_from(from, max))
    }

    /// Acquires records, if `version` of the window is stored.
    pub(crate) fn fetch(
        self: &Arc<Self>,
        holder: Holder,
        version: u64,
        budget: &mut Budget,
        config: ShareGroupConfig,
    ) -> Result<Fetched, Kafka> {
        let source = self.source().ok_or(Kafka::NotLeaderOrFollower)?;
        let mut reader = Reader::new(&source, &config);
        let (mut acquired, news) = (Acquired::default(), self.news(&reader));
        if self.stored.borrow().version >= version
            && budget.suspect.is_none_or(|only| only.partition == self.key)
            && let Some(permit) = self.work_permit(&source)
        {
            let read = self.with_window(config, |window, rules| {
                *self.permit.lock() = Some(permit);
                if budget.records > 0 && !budget.is_used {
                    self.on_demand(window, rules);
                }
                let read = acquired.fill(window, &mut reader, &self.recent, holder, budget, rules);
                if let (Err(_), Some(only)) = (read, budget.suspect) {
                    window.forget_closes(only.offset);
                }
                read
            });
            if acquired.ranges.is_empty() {
                read.transpose()?;
                self.key_error
                    .lock()
                    .filter(|_| config.key_limit > 0)
                    .map_or(Ok(()), Err)?;
            }
        }
        let records = (!acquired.ranges.is_empty()).then(|| Unconfirmed {
            share: Arc::clone(self),
            holder,
            lock_ms: config.lock_ms,
            acquired,
        });
        Ok(Fetched { records, news })
    }
}

impl Acquired {
    fn fill(
        &mut self,
        window: &mut Window,
        reader: &mut Reader<'_>,
        recent: &RecentBatches,
        holder: Holder,
        budget: &mut Budget,
        rules: &Rules,
    ) -> Result<(), Kafka> {
        let suspect = budget.suspect.map(|only| only.offset);
        let (mut next, mut has_copy) = (suspect.unwrap_or(0), false);
        while budget.records > 0
            && let Some(from) = window.next_wanted(next, rules)
            && suspect.is_none_or(|offset| offset == from)
            && let copy = window.copy_of(from)
            // A batch of the log can begin before a copy, and those of a response must ascend.
            && (copy.is_some() || !has_copy)
            && let known = copy.as_deref().map(Found::of_copy).or_else(|| recent.get(from, reader))
            && let Some(found) = known.map_or_else(|| reader.next(from), |found| Ok(Some(found)))?
            && (found
                .batch
                .as_ref()
                .is_none_or(|batch| batch.bytes.len() <= budget.bytes)
                || !budget.is_used)
        {
            next = found.offsets.end;
            window.observe(from..next, &found.records, rules);
            let offsets = suspect.map_or(found.offsets, |offset| offset..offset + 1);
            let ranges = window.acquire((offsets, copy.is_some()), holder, budget, rules);
            has_copy |= copy.is_some() && !ranges.is_empty();
            if let Some(batch) = found.batch.filter(|_| !ranges.is_empty()) {
                // A retry, or a few chosen records, must not bring the whole batch along.
                let is_cut = holder.is_subscription()
                    || window.picks_records(rules)
                    || ranges.iter().all(|(_, count)| *count > 1);
                let cut =
                    is_cut.then(|| records::cut(&batch, ranges.iter().map(|(offsets, _)| offsets)));
                let bytes = cut.flatten().unwrap_or(batch.bytes);
                self.batches.extend_from_slice(&bytes);
                budget.bytes = budget.bytes.saturating_sub(bytes.len());
            }
            for (offsets, count) in ranges {
                match self.ranges.last_mut() {
                    Some((last, of_last))
                        if (last.end, *of_last) == (offsets.start, count)
                            && last.end - last.start < budget.range_len =>
                    {
                        last.end = offsets.end;
                    }
                    _ => self.ranges.push((offsets, count)),
                }
            }
        }
        Ok(())
    }
}
