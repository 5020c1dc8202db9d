//! The group commit through the journal of the node ([`crate::journal`]): tails of many logs, one write and one sync.
//!
//! One thread writes the journal. It takes all tails that wait, writes and syncs them together, commits them in their logs, and then takes
//! the tails that came in the meantime. The journal has two files. When one is full, another thread syncs the logs that have tails in it, so that
//! it can be used again, while the other file is filled. If that one is full first, each log is synced alone.
//!
//! The journal is created when enough tails would use it, so an idle node has none. If that fails, for example on a full disk, the node tries
//! again, less and less often. The journal grows with the load. If a write to the journal fails, or the sync of a log with tails in it, the
//! journal is left to the next start, and each log is synced alone.

use std::{
    collections::{HashSet, VecDeque},
    io,
    path::PathBuf,
    sync::{Arc, Weak},
    thread::JoinHandle,
    time::Instant,
};

use common::units::{Offset, TopicId};
use tracing::{error, info, warn};

use super::{
    journal_policy::{self, JournalPolicy},
    journal_writer::JournalWriter,
    syncer::{Queue, Request},
};
use crate::{
    disk::Disk,
    journal::{Journal, JournalFile},
    log::log::Log,
};

/// The journal is created after so many syncs that it would have served.
const MAKE_AFTER: u32 = 8;
/// Size of a new journal file.
const FILE_BYTES_AT_FIRST: u64 = 4 << 20;

/// Options of the journal.
#[derive(Debug)]
pub struct JournalOptions {
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// The node's folder, which has the folders of all its logs.
    pub node_dir: PathBuf,
    /// The journal that the node found at its start, after its tails were written to the logs.
    pub journal: Option<Journal>,
    /// Size limit of both journal files together.
    pub bytes_max: u64,
}

/// Whether the journal takes tails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// There is none: each log is synced alone.
    #[default]
    Off,
    /// There is none yet. Has the number of syncs that it would have served.
    Counted(u32),
    /// The journal takes tails.
    On,
    /// The sync of a log with tails in a full journal file failed, so the file cannot be used again.
    Stuck,
}

/// The queue of the journal's thread, and its work for the threads that sync files.
#[derive(Default)]
pub(crate) struct JournalQueue {
    pub(super) state: State,
    pub(super) tails: VecDeque<Request>,
    /// When the next round begins at the latest; `None` if no tail waits.
    pub(super) round_at: Option<Instant>,
    /// When the journal's thread looks for tails, even if nobody wakes it.
    pub(super) looks_at: Option<Instant>,
    pub(super) policy: JournalPolicy,
    /// How often the journal could not be created. Each failure doubles the number of syncs before the next try.
    failed_tries: u32,
    pub(super) is_closing: bool,
    pub(crate) full_files: VecDeque<FullFile>,
    pub(super) syncing_full_files: usize,
    /// Logs to sync early. The size of a journal file limits their number.
    pub(super) to_sync_early: VecDeque<Weak<Log>>,
    /// A log is synced early. There is one at a time, since appends wait for other syncs.
    pub(super) is_syncing_early: bool,
    /// The journal file that can be filled next.
    pub(super) spare: Option<JournalFile>,
}

impl JournalQueue {
    pub(super) fn takes(&self, bytes: u64, now: Instant) -> bool {
        self.state == State::On && self.policy.takes(bytes, now)
    }

    /// Adds a tail of so many bytes. Returns whether to wake the thread.
    pub(super) fn push(&mut self, request: Request, bytes: u64, now: Instant) -> bool {
        self.tails.push_back(request);
        let at = if journal_policy::is_large(bytes) {
            now + self.policy.patience(self.tails.len())
        } else {
            now
        };
        let is_sooner = self.round_at.is_none_or(|other| at < other);
        if is_sooner {
            self.round_at = Some(at);
        }
        is_sooner && self.looks_at.is_none_or(|looks_at| at < looks_at)
    }

    /// Counts a sync that a journal would have served. Returns whether to create the journal now.
    pub(super) fn is_wanted_now(&mut self, bytes: u64, now: Instant) -> bool {
        let enough = self.enough();
        let State::Counted(count) = &mut self.state else {
            return false;
        };
        *count += u32::from(*count < enough && self.policy.takes(bytes, now));
        *count == enough
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.state == State::Counted(self.enough())
    }

    /// Returns the number of syncs after which the journal is created.
    fn enough(&self) -> u32 {
        MAKE_AFTER.saturating_mul(2u32.saturating_pow(self.failed_tries))
    }
}

/// A segment: its topic, its partition, and its first offset.
pub(super) type JournaledSegment = (TopicId, i32, Offset);

/// The segments of which the journal has tails that a start would write to them.
#[derive(Debug, Default)]
pub(super) struct JournaledSegments {
    /// Those in the file that is being filled.
    current: HashSet<JournaledSegment>,
    /// Those in the other file.
    other: HashSet<JournaledSegment>,
}

impl JournaledSegments {
    pub(super) fn has(&self, segment: &JournaledSegment) -> bool {
        self.current.contains(segment) || self.other.contains(segment)
    }

    /// Notes segments before their tails are written.
    pub(super) fn add(&mut self, segments: impl Iterator<Item = JournaledSegment>) {
        self.current.extend(segments);
    }

    /// Notes that the other file is filled from here on. Its tails are obsolete.
    pub(super) fn switch(&mut self) {
        self.other = std::mem::take(&mut self.current);
    }
}

/// A full journal file whose logs have to be synced before it can be used again.
pub(crate) struct FullFile {
    pub(super) logs: Vec<Weak<Log>>,
    /// The file, and the generation with which it has to begin then; `None` if the journal is not used any more.
    pub(super) file: Option<(JournalFile, u64)>,
    /// The size that the file should have then.
    pub(super) bytes: u64,
}

/// Starts the journal's thread.
pub(super) fn start(queue: Arc<Queue>, options: JournalOptions) -> io::Result<JoinHandle<()>> {
    if options.journal.is_none() {
        queue.waiting.lock().journal.state = State::Counted(0);
    }
    std::thread::Builder::new()
        .name("journal".into())
        .spawn(move || {
            let _watched = common::tasks::watch("writing the journal");
            let file_bytes_max = options.bytes_max / 2;
            if let Some(journal) = journal_of(&queue, options) {
                JournalWriter::new(queue, journal, file_bytes_max).run();
            }
        })
}

/// Returns the existing journal, or creates it as soon as enough syncs would use it and the disk has space. Returns `None` if the node stops
/// before.
fn journal_of(queue: &Queue, options: JournalOptions) -> Option<Journal> {
    if options.journal.is_some() {
        return options.journal;
    }
    loop {
        {
            let mut waiting = queue.waiting.lock();
            while !waiting.journal.is_wanted() {
                if waiting.stop || waiting.journal.is_closing {
                    return None;
                }
                queue.journal_changed.wait(&mut waiting);
            }
        }
        if let Some(journal) = create(queue, &options) {
            return Some(journal);
        }
    }
}

/// Creates the journal. Returns `None` if that fails.
pub(super) fn create(queue: &Queue, options: &JournalOptions) -> Option<Journal> {
    let file_bytes = FILE_BYTES_AT_FIRST.min(options.bytes_max / 2);
    match Journal::create(&*options.disk, &options.node_dir, file_bytes) {
        Ok(journal) => Some(journal),
        Err(error) => {
            warn!(%error, "the journal could not be created: each log is synced alone until a later try succeeds");
            let mut waiting = queue.waiting.lock();
            waiting.journal.failed_tries = waiting.journal.failed_tries.saturating_add(1);
            waiting.journal.state = State::Counted(0);
            None
        }
    }
}

/// Syncs the logs of a full journal file, so that it can be used again.
pub(crate) fn sync_full_file(queue: &Queue, full: FullFile) {
    let is_synced = sync_logs(full.logs.iter());
    let file = full.file.filter(|_| is_synced);
    let prepared = file.map(|(file, generation)| prepare_file(file, generation, full.bytes));
    let mut waiting = queue.waiting.lock();
    waiting.journal.syncing_full_files -= 1;
    match prepared {
        Some(Ok(file)) => waiting.journal.spare = Some(file),
        Some(Err(error)) => {
            error!(%error, "a file of the journal cannot be used again");
            waiting.journal.state = State::Stuck;
        }
        None if !is_synced => waiting.journal.state = State::Stuck,
        None => {}
    }
    queue.journal_changed.notify_all();
}

/// Prepares a journal file whose logs are synced for its next generation.
fn prepare_file(mut file: JournalFile, generation: u64, bytes: u64) -> io::Result<JournalFile> {
    // This is synced before the first round is written. If that round is torn, the older rounds behind it must not seem valid.
    file.begin_generation(generation)?;
    let before = file.bytes();
    if before < bytes
        && let Err(error) = file.grow(bytes)
    {
        info!(%error, bytes = before, "the journal does not grow");
    }
    Ok(file)
}

/// Syncs logs that have tails in the journal. Returns false if one of them failed. Logs that do not exist any more were deleted.
pub(super) fn sync_logs<'a>(logs: impl Iterator<Item = &'a Weak<Log>>) -> bool {
    // After a failure the others are synced all the same.
    let failed = logs
        .filter_map(Weak::upgrade)
        .filter(|log| !log.sync_journaled());
    failed.count() == 0
}
