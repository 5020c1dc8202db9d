//! Syncs changes of the metadata log on a thread of its own, so that Raft sends and answers heartbeats while the disk is slow.
//!
//! Changes become durable in the order of their submission. Those that wait together share their syncs.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
    time::Duration,
};

use parking_lot::Mutex;
use storage::kv::{Kv, Writes};
use tokio::{sync::oneshot, time::Instant};

use super::{
    hard_state::HardStateFile,
    types::{LogId, Vote},
};

/// The first byte of the keys of entries.
pub(super) const ENTRY: u8 = b'l';
/// The key of the id of the last purged entry.
pub(super) const PURGED: &[u8] = b"p";
/// A disk is slow if each of so many saves in a row was slow.
const SAVES_COMPARED: usize = 3;
/// If saves take longer than this, they are measured again at [`MEASURE_EVERY`], so that an idle node notices when its disk is fast again.
const SLOW_SAVE: Duration = Duration::from_millis(100);
const MEASURE_EVERY: Duration = Duration::from_secs(10);

/// A change of the log or of the vote.
pub(super) enum Change {
    /// Adds entries: the index and the JSON of each.
    Append(Vec<(u64, Arc<[u8]>)>),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes the entries up to this one.
    Purge(LogId),
    /// Replaces the vote.
    Vote(Vote),
}

struct Job {
    change: Change,
    /// The last entry after the change.
    last: Option<LogId>,
    on_durable: Box<dyn FnOnce(io::Result<()>) + Send>,
}

/// The changes that are submitted. Readers of the log see them at once.
#[derive(Debug, Default)]
pub(super) struct Submitted {
    /// The entries that may not be in the store yet, by index.
    pub(super) entries: BTreeMap<u64, Arc<[u8]>>,
    /// The index of the first entry that is not purged.
    pub(super) first: u64,
    /// The last vote.
    pub(super) vote: Option<Vote>,
}

/// How long the last saves of the hard state have taken. Each vote is such a save. All clones share the times.
#[derive(Clone, Debug, Default)]
pub(crate) struct SaveTimes {
    last: Arc<Mutex<VecDeque<Duration>>>,
    /// When the write began that is under way.
    began: Arc<Mutex<Option<Instant>>>,
}

impl SaveTimes {
    fn note(&self, took: Duration) {
        let mut times = self.last.lock();
        times.push_front(took);
        times.truncate(SAVES_COMPARED);
    }

    /// Returns the shortest of the last saves; zero if there were too few.
    pub(crate) fn shortest(&self) -> Duration {
        let times = self.last.lock();
        let shortest = times.iter().min().filter(|_| times.len() == SAVES_COMPARED);
        shortest.copied().unwrap_or_default()
    }

    /// Returns how long the write under way has taken; zero if there is none.
    pub(crate) fn current(&self) -> Duration {
        self.began.lock().map_or(Duration::ZERO, |at| at.elapsed())
    }
}

/// The thread that writes. When this is dropped, it has written all changes and closed its files.
#[derive(Debug)]
pub(super) struct LogWriter {
    running: Option<(mpsc::Sender<Job>, JoinHandle<()>)>,
    pub(super) submitted: Arc<Mutex<Submitted>>,
    pub(super) save_times: SaveTimes,
}

impl LogWriter {
    /// Starts the thread. `first` is the index of the first entry that is not purged.
    pub(super) fn start(kv: Arc<Kv>, hard_state: HardStateFile, first: u64) -> io::Result<Self> {
        let submitted = Arc::new(Mutex::new(Submitted {
            entries: BTreeMap::new(),
            first,
            vote: hard_state.get().vote,
        }));
        let save_times = SaveTimes::default();
        let files = Files {
            kv,
            hard_state,
            submitted: Arc::clone(&submitted),
            save_times: save_times.clone(),
        };
        let (jobs, queue) = mpsc::channel();
        let thread = thread::Builder::new().name("metadata-log".into());
        let thread = thread.spawn(move || files.run(&queue))?;
        Ok(Self {
            running: Some((jobs, thread)),
            submitted,
            save_times,
        })
    }

    /// Submits a change after which the log ends at `last`. Fails if an earlier change has failed.
    pub(super) fn submit(
        &self,
        change: Change,
        last: Option<LogId>,
        on_durable: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        {
            let mut submitted = self.submitted.lock();
            match &change {
                Change::Append(entries) => submitted.entries.extend(entries.iter().cloned()),
                Change::Purge(purged) => submitted.first = purged.index + 1,
                Change::Vote(vote) => submitted.vote = Some(*vote),
                Change::Truncate(_) => {}
            }
        }
        let job = Job {
            change,
            last,
            on_durable: Box::new(on_durable),
        };
        let sent = self.running.as_ref().map(|(jobs, _)| jobs.send(job));
        sent.and_then(Result::ok).ok_or_else(has_failed)
    }

    /// Submits a change, and waits until it is durable.
    pub(super) async fn write(&self, change: Change, last: Option<LogId>) -> io::Result<()> {
        let (sender, durable) = oneshot::channel();
        // Raft may have stopped waiting.
        self.submit(change, last, |result| drop(sender.send(result)))?;
        durable.await.map_err(|_dropped| has_failed())?
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        if let Some((jobs, thread)) = self.running.take() {
            drop(jobs);
            // A panic of the thread is already printed.
            let _ = thread.join();
        }
    }
}

fn has_failed() -> io::Error {
    io::Error::other("an earlier write to the metadata log has failed")
}

/// The state of the thread.
struct Files {
    kv: Arc<Kv>,
    hard_state: HardStateFile,
    submitted: Arc<Mutex<Submitted>>,
    save_times: SaveTimes,
}

impl Files {
    /// Writes until the queue is closed, or a write fails: later entries would leave a gap.
    fn run(mut self, queue: &mpsc::Receiver<Job>) {
        while let Some(first) = self.next_job(queue) {
            let jobs: Vec<Job> = std::iter::once(first).chain(queue.try_iter()).collect();
            *self.save_times.began.lock() = Some(Instant::now());
            let written = self.write(&jobs).map_err(|error| error.to_string());
            *self.save_times.began.lock() = None;
            for job in jobs {
                (job.on_durable)(written.clone().map_err(io::Error::other));
            }
            if let Err(error) = written {
                tracing::error!(error, "cannot write the metadata log");
                return;
            }
        }
    }

    fn next_job(&mut self, queue: &mpsc::Receiver<Job>) -> Option<Job> {
        while self.save_times.shortest() > SLOW_SAVE {
            match queue.recv_timeout(MEASURE_EVERY) {
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                received => return received.ok(),
            }
            let saved = self.hard_state.get();
            if self.save(saved.vote, saved.last_log).is_err() {
                // The file is as it was. The next change reports the error, if it lasts.
                break;
            }
        }
        queue.recv().ok()
    }

    fn write(&mut self, jobs: &[Job]) -> io::Result<()> {
        let mut writes = None;
        let mut vote = self.hard_state.get().vote;
        for job in jobs {
            match &job.change {
                Change::Vote(next) => vote = Some(*next),
                change => add_to(writes.get_or_insert_with(Writes::default), change)?,
            }
        }
        let last = jobs.last().and_then(|job| job.last);
        // If the log gets shorter, the file is saved first: it must never name an entry that does not exist.
        if self.hard_state.get().last_log > last {
            self.save(vote, last)?;
        }
        if let Some(writes) = writes {
            self.kv.write(&writes).map_err(io::Error::other)?;
        }
        let saved = self.hard_state.get();
        if (saved.vote, saved.last_log) != (vote, last) {
            self.save(vote, last)?;
        }
        let mut submitted = self.submitted.lock();
        for job in jobs {
            if let Change::Append(entries) = &job.change {
                for (index, _) in entries {
                    submitted.entries.remove(index);
                }
            }
        }
        Ok(())
    }

    fn save(&mut self, vote: Option<Vote>, last: Option<LogId>) -> io::Result<()> {
        let began = Instant::now();
        self.hard_state.save(vote, last)?;
        self.save_times.note(began.elapsed());
        Ok(())
    }
}

fn add_to(writes: &mut Writes, change: &Change) -> io::Result<()> {
    match change {
        Change::Append(entries) => {
            for (index, json) in entries {
                writes.put(&entry_key(*index), json);
            }
        }
        Change::Truncate(first_gone) => writes.delete_range(&entry_key(*first_gone), &[ENTRY + 1]),
        Change::Purge(last_gone) => {
            writes.put(PURGED, &serde_json::to_vec(last_gone)?);
            writes.delete_range(&[ENTRY], &entry_key(last_gone.index + 1));
        }
        Change::Vote(_) => {}
    }
    Ok(())
}

/// Returns the key of an entry in the store.
pub(super) fn entry_key(index: u64) -> Vec<u8> {
    let mut key = vec![ENTRY];
    key.extend_from_slice(&index.to_be_bytes());
    key
}
