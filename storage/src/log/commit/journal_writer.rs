//! Writes the rounds of the journal ([`super::journaling`]).

use std::{
    collections::HashMap,
    io,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::MutexGuard;
use tracing::{error, info};

use super::{
    JournalRound, journal_policy,
    journaling::{FullFile, State, sync_logs},
    syncer::{Queue, Request, Waiting},
};
use crate::{
    journal::{Journal, Tail},
    log::log::Log,
};

/// Tails of a round have no more bytes than this. The others are synced in their own files.
const ROUND_BYTES_MAX: u64 = 1 << 20;
/// After so many bytes in the journal a log's own file is synced early. Otherwise a full journal file would make the disk write all logs at once,
/// and the journal would wait for that: with 40,000 records a second, held records are 7 ms late at the 99th percentile, and 1.5 to 3 ms with
/// early syncs.
const SYNC_EARLY_BYTES: u64 = 256 << 10;
/// The first early sync of each log comes so many bytes sooner than that of the log before it, since logs of a topic grow alike.
const SYNC_EARLY_SPREAD_BYTES: u64 = 17 << 10;
/// Large tails count this many times less for early syncs: few syncs of many bytes cost less.
const LARGE_TAILS_COUNT_LESS_BY: u64 = 4;
/// A journal file that is full in less time gets twice the size.
const GROW_BELOW: Duration = Duration::from_secs(4);

/// The state of the journal's thread.
pub(crate) struct JournalWriter {
    queue: Arc<Queue>,
    journal: Journal,
    /// Logs with tails in the current journal file, by address.
    members: HashMap<usize, Member>,
    /// When the journal began to fill the current file.
    since: Instant,
    file_bytes_max: u64,
}

/// A log with tails in the current journal file.
struct Member {
    log: Weak<Log>,
    /// Number of members before it.
    number: usize,
    /// Its bytes in the journal file since its own file was last synced early.
    bytes: u64,
}

/// Returns the logs in the order of their first tails, which is the same in each run of a simulation.
fn logs_of(members: &mut HashMap<usize, Member>) -> Vec<Weak<Log>> {
    let mut members: Vec<Member> = members.drain().map(|(_, member)| member).collect();
    members.sort_unstable_by_key(|member| member.number);
    members.into_iter().map(|member| member.log).collect()
}

/// A log with a tail in the round.
struct Served<'a> {
    round: JournalRound<'a>,
    request: (&'a Arc<Log>, u64),
}

impl Served<'_> {
    fn is_large(&self) -> bool {
        journal_policy::is_large(self.round.tail().len())
    }
}

fn weak((log, request): (&Arc<Log>, u64)) -> Request {
    (Arc::downgrade(log), request)
}

fn requests_of(served: &[Served<'_>]) -> Vec<Request> {
    served.iter().map(|served| weak(served.request)).collect()
}

/// Why the journal's thread ends.
pub(super) enum RoundsEnd {
    /// The node stops.
    Stopped,
    /// The journal cannot be used any more.
    Broken,
}

impl JournalWriter {
    /// Makes the journal take tails.
    pub(crate) fn new(queue: Arc<Queue>, journal: Journal, file_bytes_max: u64) -> Self {
        {
            let mut waiting = queue.waiting.lock();
            waiting.journal.spare = journal.inactive_file();
            waiting.journal.state = State::On;
        }
        let since = queue.clock.now();
        Self {
            queue,
            journal,
            members: HashMap::new(),
            since,
            file_bytes_max,
        }
    }

    pub(super) fn run(mut self) {
        let ended = loop {
            let requests = match self.gather() {
                Ok(requests) => requests,
                Err(ended) => break ended,
            };
            if let Err(ended) = self.try_round(requests) {
                break ended;
            }
        };
        self.end(&ended);
    }

    /// Writes a round. If that fails, the journal cannot be used any more.
    pub(super) fn try_round(&mut self, requests: Vec<Request>) -> Result<(), RoundsEnd> {
        self.round(requests).map_err(|error| {
            error!(%error, "writing the journal failed: from now on each log is synced alone; the next start reads the journal");
            RoundsEnd::Broken
        })
    }

    /// Waits until a round has to begin, and returns its tails.
    fn gather(&self) -> Result<Vec<Request>, RoundsEnd> {
        let mut waiting = self.queue.waiting.lock();
        // The thread looks once for tails that are expected soon, so that they need not wake it one by one.
        let patience = waiting.journal.policy.patience(0);
        let mut expects_until = (!patience.is_zero()).then(|| self.queue.clock.now() + patience);
        loop {
            if let Some(requests) = self.take_due(&mut waiting)? {
                return Ok(requests);
            }
            let looks_at = waiting.journal.round_at.or_else(|| expects_until.take());
            waiting.journal.looks_at = looks_at;
            match looks_at {
                Some(at) => {
                    self.queue.journal_changed.wait_until(&mut waiting, at);
                }
                None => self.queue.journal_changed.wait(&mut waiting),
            }
        }
    }

    /// Returns the tails of a round that is due; `None` if none is.
    pub(super) fn take_due(
        &self,
        waiting: &mut Waiting,
    ) -> Result<Option<Vec<Request>>, RoundsEnd> {
        if waiting.stop || waiting.journal.is_closing {
            return Err(RoundsEnd::Stopped);
        }
        if waiting.journal.state == State::Stuck {
            error!(
                "a log could not be synced: the journal is kept for the next start, and not used any more"
            );
            return Err(RoundsEnd::Broken);
        }
        let round_at = waiting.journal.round_at;
        if round_at.is_none_or(|at| at > self.queue.clock.now()) {
            return Ok(None);
        }
        waiting.journal.round_at = None;
        Ok(Some(waiting.journal.tails.drain(..).collect()))
    }

    /// Writes and syncs the tails of logs, and commits them.
    pub(crate) fn round(&mut self, requests: Vec<Request>) -> io::Result<()> {
        let logs: Vec<(Arc<Log>, u64)> = requests
            .into_iter()
            .filter_map(|(log, request)| Some((log.upgrade()?, request)))
            .collect();
        let mut served = Vec::with_capacity(logs.len());
        let mut left_out = Vec::new();
        let mut bytes = 0;
        for (log, request) in &logs {
            let request = (log, *request);
            let Some(round) = log.begin_journal_round() else {
                continue;
            };
            let tail = round.tail();
            if tail.is_empty() {
                // Another sync was faster.
                round.end(request.1);
                continue;
            }
            let len = tail.journaled_len();
            if bytes + len <= ROUND_BYTES_MAX
                && self.journal.is_of_this_node(tail.folder)
                && round.can_be_journaled()
            {
                bytes += len;
                served.push(Served { round, request });
            } else {
                left_out.push(weak(request));
            }
        }
        if !left_out.is_empty() {
            self.queue.sync_files(left_out);
        }
        let tails: Vec<Tail<'_>> = served.iter().map(|served| served.round.tail()).collect();
        if !self.journal.fits(&tails) && !self.switch(&tails) {
            self.queue.sync_files(requests_of(&served));
            return Ok(());
        }
        let segments = tails
            .iter()
            .map(|tail| (tail.topic_id, tail.partition, tail.first_offset));
        self.queue.journaled.lock().add(segments);
        let started = self.queue.clock.now();
        let written = self.journal.write(&tails);
        if written.is_err() {
            self.queue.sync_files(requests_of(&served));
        }
        let ended = self.queue.clock.now();
        let (took, written) = (ended - started, written?);
        self.queue.report(took, written);
        let large = served.iter().filter(|served| served.is_large());
        let large = large.map(|served| Arc::as_ptr(served.request.0).addr());
        let large = large.collect();
        // The logs request the next round as soon as they are committed.
        let mut waiting = self.queue.waiting.lock();
        waiting
            .journal
            .policy
            .add_round(large, written, took, ended);
        drop(waiting);
        let mut lagging = Vec::new();
        for served in served {
            let counted = if served.is_large() {
                served.round.tail().len() / LARGE_TAILS_COUNT_LESS_BY
            } else {
                served.round.tail().len()
            };
            let Served {
                round,
                request: (log, request),
            } = served;
            let address = Arc::as_ptr(log).addr();
            let number = self.members.len();
            let member = self.members.entry(address).or_insert_with(|| Member {
                log: Arc::downgrade(log),
                number,
                bytes: number as u64 * SYNC_EARLY_SPREAD_BYTES % SYNC_EARLY_BYTES,
            });
            member.bytes += counted;
            if member.bytes >= SYNC_EARLY_BYTES {
                member.bytes = 0;
                lagging.push(Arc::downgrade(log));
            }
            round.end(request);
        }
        if !lagging.is_empty() {
            self.queue
                .waiting
                .lock()
                .journal
                .to_sync_early
                .extend(lagging);
            self.queue.changed.notify_one();
        }
        Ok(())
    }

    /// Begins the other journal file. Returns false if it cannot be used yet, or is too small.
    fn switch(&mut self, tails: &[Tail<'_>]) -> bool {
        let mut waiting = self.queue.waiting.lock();
        let Some(spare) = waiting.journal.spare.take() else {
            return false;
        };
        let file = self.journal.switch(spare);
        self.queue.journaled.lock().switch();
        let now = self.queue.clock.now();
        let is_busy = now - self.since < GROW_BELOW;
        self.since = now;
        let bytes = file.as_ref().map_or(0, |(file, _)| file.bytes());
        let wanted = if is_busy { bytes * 2 } else { bytes };
        waiting.journal.syncing_full_files += 1;
        waiting.journal.full_files.push_back(FullFile {
            logs: logs_of(&mut self.members),
            file,
            bytes: wanted.min(self.file_bytes_max),
        });
        drop(waiting);
        self.queue.changed.notify_one();
        self.journal.fits(tails)
    }

    /// Syncs each log alone that waits. If the node stops cleanly, all logs are synced, and the journal is empty.
    pub(super) fn end(mut self, ended: &RoundsEnd) {
        let mut waiting = self.queue.waiting.lock();
        waiting.journal.state = State::Off;
        let tails: Vec<Request> = waiting.journal.tails.drain(..).collect();
        if waiting.stop {
            return;
        }
        if matches!(ended, RoundsEnd::Broken) {
            // After these syncs the next start does not need what the broken journal has of them.
            let logs = logs_of(&mut self.members);
            waiting.journal.syncing_full_files += 1;
            waiting.journal.full_files.push_back(FullFile {
                logs,
                file: None,
                bytes: 0,
            });
            drop(waiting);
            self.queue.sync_files(tails);
            return;
        }
        MutexGuard::unlocked(&mut waiting, || self.queue.sync_files(tails));
        while waiting.journal.syncing_full_files > 0 && !waiting.stop {
            self.queue.journal_changed.wait(&mut waiting);
        }
        let is_stuck = waiting.journal.state == State::Stuck;
        drop(waiting);
        if is_stuck || !sync_logs(logs_of(&mut self.members).iter()) {
            return;
        }
        if let Err(error) = self.journal.close() {
            info!(%error, "the journal could not be emptied: the next start reads it");
        }
    }
}
