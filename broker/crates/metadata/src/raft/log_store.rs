//! Stores the metadata log in the key-value store, and checks it against the hard state file.
//!
//! ```text
//! kv: "l" + index u64                an entry, JSON
//!     "p"                            id of the last purged entry, JSON
//!     "s"                            the snapshot: its version, how far it reaches, the voters, and all metadata, JSON
//!     each value is behind its CRC32C u32
//! raft/hard_state.json               vote, and the last entry that was acked; sealed JSON
//! ```
//! An entry is synced first, then the hard state file, then the entry is acked. A start reads every entry. It refuses a log with a
//! gap, with a damaged value, or that ends before the last acked entry, and changes nothing: otherwise acked changes would be lost.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::Arc,
};

use openraft::{
    LogState, OptionalSend, RaftLogReader,
    entry::RaftEntry,
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::Mutex;
use storage::kv::Kv;

use super::{
    hard_state::HardStateFile,
    log_writer::{Change, ENTRY, LogWriter, PURGED, SaveTimes, Submitted, entry_key},
    state_machine::StoredSnapshot,
    types::{Entry, LogId, Types, Vote},
};
use crate::error::MetadataError;

/// The most bytes of entries in one call to another node, except for a larger entry.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// The metadata log.
#[derive(Debug)]
pub(crate) struct LogStore {
    reader: LogReader,
    writer: LogWriter,
    /// The position of the log, with the changes that are not durable yet.
    state: LogState<Types>,
}

/// Reads the metadata log, with the changes that are not durable yet.
#[derive(Clone, Debug)]
pub(crate) struct LogReader {
    kv: Arc<Kv>,
    submitted: Arc<Mutex<Submitted>>,
}

impl LogStore {
    /// Reads and checks the whole log. Also returns true if nothing was ever written to it.
    pub(crate) fn open(
        kv: Arc<Kv>,
        (mut hard_state, is_missing): (HardStateFile, bool),
    ) -> Result<(Self, bool), MetadataError> {
        let purged: Option<LogId> = match kv.get(PURGED)? {
            Some(json) => Some(parse("last purged entry", &json)?),
            None => None,
        };
        let snapshot = StoredSnapshot::read(&kv)?;
        let covered = snapshot.as_ref().and_then(|s| s.meta.last_log_id);
        if purged > covered {
            return Err(lost(
                "the snapshot that stands for the log's start is missing",
            ));
        }
        let mut last = purged;
        let first = purged.map_or(0, |id| id.index + 1);
        let mut next = first;
        for (key, json) in kv.scan(&[ENTRY], &[ENTRY + 1])? {
            if key != entry_key(next) {
                return Err(lost(&format!("entry {next} is missing")));
            }
            let entry: Entry = parse(&format!("entry {next}"), &json)?;
            last = Some(entry.log_id);
            next += 1;
        }
        let is_empty = last.is_none() && covered.is_none();
        if is_missing && is_empty {
            hard_state.create()?;
        } else if is_missing {
            return Err(lost("raft/hard_state.json is missing"));
        }
        if hard_state.get().last_log > last.max(covered) {
            return Err(lost(&format!(
                "it ends before entry {next}, and a later one was acked"
            )));
        }
        let is_new = is_empty && hard_state.get().last_log.is_none();
        let state = LogState {
            last_purged_log_id: purged,
            last_log_id: last,
        };
        let writer = LogWriter::start(Arc::clone(&kv), hard_state, first);
        let writer = writer.map_err(|error| lost(&format!("cannot start its thread: {error}")))?;
        let submitted = Arc::clone(&writer.submitted);
        let store = Self {
            reader: LogReader { kv, submitted },
            writer,
            state,
        };
        Ok((store, is_new))
    }

    /// Returns how long the last saves of the hard state have taken.
    pub(crate) fn save_times(&self) -> SaveTimes {
        self.writer.save_times.clone()
    }
}

impl LogReader {
    /// Returns the JSON of the entries in a range.
    fn read(&self, range: Range<u64>) -> io::Result<Vec<Arc<[u8]>>> {
        // The writer removes an entry from memory after it is in the store, so memory is read first.
        let (stored, in_memory) = {
            let submitted = self.submitted.lock();
            let start = range.start.max(submitted.first).min(range.end);
            let in_memory = submitted.entries.range(start..range.end);
            let first = in_memory.clone().next();
            let stored_end = first.map_or(range.end, |(index, _)| *index);
            let in_memory: Vec<_> = in_memory.map(|(_, json)| Arc::clone(json)).collect();
            (start..stored_end, in_memory)
        };
        let count = usize::try_from(stored.end - stored.start).unwrap_or(usize::MAX);
        let (from, to) = (entry_key(stored.start), entry_key(stored.end));
        let stored = self.kv.scan_some(&from, &to, count);
        let stored = stored.map_err(io::Error::other)?.into_iter();
        Ok(stored
            .map(|(_, json)| json.into())
            .chain(in_memory)
            .collect())
    }
}

impl RaftLogReader<Types> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let start = match range.start_bound() {
            Bound::Included(n) => *n,
            Bound::Excluded(n) => n.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(n) => n.saturating_add(1),
            Bound::Excluded(n) => *n,
            Bound::Unbounded => u64::MAX,
        };
        let found = self.read(start..end)?;
        found
            .iter()
            .map(|json| Ok(serde_json::from_slice(json)?))
            .collect()
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for index in start..end {
            let Some(json) = self.read(index..index + 1)?.pop() else {
                break;
            };
            bytes += json.len();
            if bytes > PAYLOAD_BYTES_MAX && !entries.is_empty() {
                break;
            }
            entries.push(serde_json::from_slice(&json)?);
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.submitted.lock().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        Ok(self.state.clone())
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let last = self.state.last_log_id;
        self.writer.write(Change::Vote(*vote), last).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut appended = Vec::new();
        for entry in entries {
            appended.push((entry.index(), serde_json::to_vec(&entry)?.into()));
            self.state.last_log_id = Some(entry.log_id);
        }
        let (change, last) = (Change::Append(appended), self.state.last_log_id);
        self.writer
            .submit(change, last, |result| callback.io_completed(result))
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let change = Change::Truncate(last_log_id.map_or(0, |id| id.index + 1));
        self.state.last_log_id = self.state.last_log_id.min(last_log_id);
        self.writer.write(change, self.state.last_log_id).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.state = LogState {
            last_purged_log_id: Some(log_id),
            last_log_id: self.state.last_log_id.max(Some(log_id)),
        };
        // The snapshot is durable already. If this write fails, so does the next one.
        self.writer
            .submit(Change::Purge(log_id), self.state.last_log_id, drop)
    }
}

fn lost(why: &str) -> MetadataError {
    MetadataError::Unreadable {
        what: "log".into(),
        why: why.into(),
    }
}

pub(super) fn parse<T: for<'de> serde::Deserialize<'de>>(
    what: &str,
    json: &[u8],
) -> Result<T, MetadataError> {
    serde_json::from_slice(json).map_err(|e| MetadataError::Unreadable {
        what: what.into(),
        why: e.to_string(),
    })
}
