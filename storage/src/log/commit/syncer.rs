//! Group commit: one sync serves every append that finished before it began.
//!
//! A log requests a sync and continues; a few threads serve all logs of the node. If a requested sync would come too late, the log makes
//! another request, so it may be in the queue more than once. After a sync the log publishes its new offsets. A failed sync poisons its log.
//!
//! There are three ways to sync logs, and the cheapest one is taken:
//! - Tails that are not too large go to the journal of the node, together with those of other logs ([`super::journaling`]).
//! - If several logs wait, the whole file system can be synced ([`FilesystemSync`]). If that fails, it is not known which file is affected: each
//!   file of the round is synced alone, so that its own `fdatasync` reports it. The file system is not synced again while the node runs,
//!   because a log that was not in the round would not notice a failure.
//! - Otherwise the file of each log is synced.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, Weak},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use common::units::{Offset, TopicId};
use parking_lot::{Condvar, Mutex};
use tokio::runtime::Handle;
use tracing::error;

use super::{
    Round,
    clock::Clock,
    durability_notifier::DurabilityNotifier,
    journaling::{self, FullFile, JournalOptions, JournalQueue, JournaledSegments},
};
use crate::{disk::filesystem_sync::FilesystemSync, log::log::Log};

/// With fewer logs than this, each log is synced alone.
const FILESYSTEM_SYNC_LOGS_MIN: usize = 3;
/// The file system is synced and measured again after this time, even if that was slower before.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// A sync that was done.
#[derive(Clone, Copy, Debug)]
pub struct Synced {
    /// Its duration.
    pub took: Duration,
    /// Bytes written to the journal; 0 if files of logs were synced.
    pub journal_bytes: u64,
}

/// Called after each sync.
pub type OnSync = Arc<dyn Fn(Synced) + Send + Sync>;

/// Options of the group commit.
#[derive(Default)]
pub struct SyncerOptions {
    /// Number of threads that sync files, at least one.
    pub threads: usize,
    /// Called after each sync.
    pub on_sync: Option<OnSync>,
    /// Syncs the file system of all logs.
    pub filesystem: Option<Arc<dyn FilesystemSync>>,
    /// The journal, for tails that are not too large.
    pub journal: Option<JournalOptions>,
    /// The runtime of the tasks that watch logs. With `None`, any thread wakes them.
    pub runtime: Option<Handle>,
}

/// The group commit of a node. Cheap to clone: its threads end when the last clone is dropped.
#[derive(Clone)]
pub struct Syncer(Arc<Threads>);

struct Threads {
    queue: Arc<Queue>,
    journal: Mutex<Option<JoinHandle<()>>>,
    notifier: Option<DurabilityNotifier<Log>>,
}

#[derive(Default)]
pub(crate) struct Queue {
    pub(super) clock: Clock,
    pub(crate) waiting: Mutex<Waiting>,
    pub(super) changed: Condvar,
    pub(super) journaled: Mutex<JournaledSegments>,
    /// Wakes the journal's thread, also when it waits for full journal files.
    pub(super) journal_changed: Condvar,
    pub(super) on_sync: Option<OnSync>,
    pub(super) filesystem: Option<Arc<dyn FilesystemSync>>,
}

/// A log, and the number of its request.
pub(super) type Request = (Weak<Log>, u64);

#[derive(Default)]
pub(crate) struct Waiting {
    pub(crate) now: VecDeque<Request>,
    /// Logs to be synced after their interval.
    pub(super) later: Vec<(Instant, Request)>,
    /// The whole file system is being synced.
    syncing_filesystem: bool,
    costs: Costs,
    pub(crate) journal: JournalQueue,
    pub(super) stop: bool,
}

/// The duration of syncs, to choose the cheaper way.
#[derive(Debug, Default)]
struct Costs {
    /// Seconds for one log, as a moving average; 0 if not known.
    one: f64,
    /// Seconds for the whole file system, as a moving average; 0 if not known.
    all: f64,
    all_at: Option<Instant>,
    /// A sync of the file system failed.
    has_failed: bool,
}

impl Costs {
    fn add(average: &mut f64, took: Duration) {
        let took = took.as_secs_f64();
        *average = if *average == 0.0 {
            took
        } else {
            *average + (took - *average) / 8.0
        };
    }

    /// Whether a sync of the file system costs less than syncs of so many logs one by one.
    fn prefers_all(&self, logs: usize, now: Instant) -> bool {
        let is_stale = self.all_at.is_none_or(|at| now > at + TRY_AGAIN_AFTER);
        let logs_cost = self.one * f64::from(u32::try_from(logs).unwrap_or(u32::MAX));
        !self.has_failed && logs >= FILESYSTEM_SYNC_LOGS_MIN && (is_stale || self.all < logs_cost)
    }
}

impl fmt::Debug for SyncerOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SyncerOptions")
            .field("threads", &self.threads)
            .field("filesystem", &self.filesystem)
            .field("journal", &self.journal)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Syncer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waiting = self.0.queue.waiting.lock();
        f.debug_struct("Syncer")
            .field("waiting", &waiting.now.len())
            .field("journal", &waiting.journal.state)
            .finish_non_exhaustive()
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.queue.waiting.lock().stop = true;
        self.queue.changed.notify_all();
        self.queue.journal_changed.notify_all();
    }
}

impl Syncer {
    /// Starts the threads.
    pub fn start(options: SyncerOptions) -> std::io::Result<Self> {
        let queue = Arc::new(Queue {
            on_sync: options.on_sync,
            filesystem: options.filesystem,
            ..Queue::default()
        });
        for i in 0..options.threads.max(1) {
            let queue = Arc::clone(&queue);
            std::thread::Builder::new()
                .name(format!("sync-{i}"))
                .spawn(move || run(&queue))?;
        }
        let journal = match options.journal {
            Some(options) => Some(journaling::start(Arc::clone(&queue), options)?),
            None => None,
        };
        Ok(Self(Arc::new(Threads {
            queue,
            journal: Mutex::new(journal),
            notifier: options
                .runtime
                .as_ref()
                .map(|runtime| DurabilityNotifier::start(runtime, Log::wake_watchers))
                .transpose()?,
        })))
    }

    /// Has no threads: the caller serves the queue, or syncs logs itself.
    #[cfg(any(test, feature = "crash-disk"))]
    pub(crate) fn without_threads(queue: Arc<Queue>) -> Self {
        Self(Arc::new(Threads {
            queue,
            journal: Mutex::default(),
            notifier: None,
        }))
    }

    /// Returns the number of rewrites for the header of a new segment. It is 1 if the journal can have tails of a removed segment with the same name:
    /// a start must not write these to the new one.
    pub(crate) fn rewrites_of_new(&self, topic: TopicId, partition: i32, first: Offset) -> u32 {
        let journaled = self.0.queue.journaled.lock();
        u32::from(journaled.has(&(topic, partition, first)))
    }

    /// Returns the time of the clock that the group commit uses.
    pub(crate) fn now(&self) -> Instant {
        self.0.queue.clock.now()
    }

    pub(super) fn notifier(&self) -> Option<&DurabilityNotifier<Log>> {
        self.0.notifier.as_ref()
    }

    /// Ends the journal after all logs were closed, so that the next start does not have to read it.
    pub fn close_journal(&self) {
        let thread = self.0.journal.lock().take();
        self.0.queue.waiting.lock().journal.is_closing = true;
        self.0.queue.journal_changed.notify_all();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            error!("the journal's thread panicked: the next start reads the journal");
        }
    }

    /// Requests a sync of so many bytes.
    pub(super) fn sync_soon(&self, request: Request, bytes: u64) {
        self.0.queue.sync_soon(request, bytes);
    }

    /// Requests a sync after `interval`.
    pub(super) fn sync_after(&self, request: Request, interval: Duration) {
        let at = self.now() + interval;
        self.0.queue.waiting.lock().later.push((at, request));
        self.0.queue.changed.notify_one();
    }
}

/// Work for a thread.
pub(super) enum Work {
    One(Request),
    /// Sync the file system for these logs. [`Waiting::syncing_filesystem`] is set until that is done, even if the logs are gone.
    All(Vec<Request>, Arc<dyn FilesystemSync>),
    /// Sync the logs with tails in a full journal file.
    FullFile(FullFile),
    /// Sync a log that has much in the journal.
    SyncEarly(Weak<Log>),
}

fn run(queue: &Queue) {
    let _watched = common::tasks::watch("syncing appends");
    while let Some(work) = next(queue) {
        work.run(queue);
    }
}

impl Work {
    pub(super) fn run(self, queue: &Queue) {
        let upgraded = |(log, request): Request| Some((log.upgrade()?, request));
        match self {
            Self::One(request) => {
                if let Some((log, request)) = upgraded(request) {
                    sync_one(queue, &log, request);
                }
            }
            Self::All(requests, filesystem) => {
                let logs = requests.into_iter().filter_map(upgraded).collect();
                sync_all(queue, logs, &*filesystem);
            }
            Self::FullFile(full) => journaling::sync_full_file(queue, full),
            Self::SyncEarly(log) => {
                // If it fails, the log is poisoned, and the journal file with its tails cannot be used again.
                log.upgrade().map(|log| log.sync_journaled());
                queue.waiting.lock().journal.is_syncing_early = false;
            }
        }
    }
}

fn sync_one(queue: &Queue, log: &Log, request: u64) {
    let started = queue.clock.now();
    if log.sync_round(request) {
        let took = queue.clock.now() - started;
        Costs::add(&mut queue.waiting.lock().costs.one, took);
        queue.report(took, 0);
    }
}

/// Syncs the file system for several logs. This thread locks the `round` of each of them: no other thread may lock one while it has another.
fn sync_all(queue: &Queue, mut logs: Vec<(Arc<Log>, u64)>, filesystem: &dyn FilesystemSync) {
    // A log has one round at a time. Beginning a second one here would wait forever.
    let mut repeated = Vec::new();
    logs.sort_by_key(|(log, _)| Arc::as_ptr(log).addr());
    logs.dedup_by(|(log, request), (kept, _)| {
        let is_repeated = Arc::ptr_eq(log, kept);
        if is_repeated {
            repeated.push((Arc::downgrade(log), *request));
        }
        is_repeated
    });
    let rounds: Vec<(Round<'_>, u64)> = logs
        .iter()
        .filter_map(|(log, request)| Some((log.begin_round()?, *request)))
        .collect();
    let started = queue.clock.now();
    let synced = filesystem.sync();
    let ended = queue.clock.now();
    let took = ended - started;
    {
        let mut waiting = queue.waiting.lock();
        waiting.syncing_filesystem = false;
        waiting.costs.all_at = Some(ended);
        Costs::add(&mut waiting.costs.all, took);
        waiting.costs.has_failed |= synced.is_err();
    }
    queue.changed.notify_all();
    if let Err(error) = &synced {
        error!(%error, "syncing the file system failed: from now on each log is synced alone");
    }
    for (round, request) in rounds {
        let synced = match &synced {
            Ok(()) => Ok(()),
            Err(_) => round.sync(),
        };
        round.end(synced, request);
    }
    if !repeated.is_empty() {
        queue.sync_files(repeated);
    }
    queue.report(took, 0);
}

impl Queue {
    fn sync_soon(&self, request: Request, bytes: u64) {
        let now = self.clock.now();
        let mut waiting = self.waiting.lock();
        if waiting.journal.takes(bytes, now) {
            if waiting.journal.push(request, bytes, now) {
                self.journal_changed.notify_one();
            }
        } else {
            if waiting.journal.is_wanted_now(bytes, now) {
                self.journal_changed.notify_one();
            }
            waiting.now.push_back(request);
            self.changed.notify_one();
        }
    }

    /// Requests syncs of the logs' own files.
    pub(super) fn sync_files(&self, requests: impl IntoIterator<Item = Request>) {
        self.waiting.lock().now.extend(requests);
        self.changed.notify_all();
    }

    pub(super) fn report(&self, took: Duration, journal_bytes: u64) {
        if let Some(on_sync) = &self.on_sync {
            on_sync(Synced {
                took,
                journal_bytes,
            });
        }
    }
}

/// Waits for the next work. Returns `None` when the threads end.
fn next(queue: &Queue) -> Option<Work> {
    let mut waiting = queue.waiting.lock();
    loop {
        if waiting.stop {
            return None;
        }
        if let Some(work) = queue.take_due(&mut waiting) {
            return Some(work);
        }
        match waiting.later.iter().map(|(at, _)| *at).min() {
            Some(at) => {
                queue.changed.wait_until(&mut waiting, at);
            }
            None => queue.changed.wait(&mut waiting),
        }
    }
}

impl Queue {
    /// Returns work that is due; `None` if there is none.
    pub(super) fn take_due(&self, waiting: &mut Waiting) -> Option<Work> {
        let now = self.clock.now();
        while let Some(i) = waiting.later.iter().position(|(at, _)| *at <= now) {
            let (_, request) = waiting.later.swap_remove(i);
            waiting.now.push_back(request);
        }
        if waiting.now.is_empty() {
            if let Some(full) = waiting.journal.full_files.pop_front() {
                return Some(Work::FullFile(full));
            }
            if !waiting.journal.is_syncing_early
                && let Some(log) = waiting.journal.to_sync_early.pop_front()
            {
                waiting.journal.is_syncing_early = true;
                return Some(Work::SyncEarly(log));
            }
        }
        let is_cheaper = waiting.costs.prefers_all(waiting.now.len(), now);
        let filesystem = self.filesystem.as_ref();
        match filesystem.filter(|all| is_cheaper && all.is_quiet()) {
            // The logs wait for the next round.
            Some(_) if waiting.syncing_filesystem => None,
            Some(all) => {
                waiting.syncing_filesystem = true;
                let requests = waiting.now.drain(..).collect();
                Some(Work::All(requests, Arc::clone(all)))
            }
            None => waiting.now.pop_front().map(Work::One),
        }
    }
}
