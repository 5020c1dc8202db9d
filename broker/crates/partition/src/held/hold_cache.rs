//! Reads held records from their HOLD frames, and caches open frames, so that the log is not searched for each record.
//!
//! Records that are due together mostly lie far apart, on pages that the kernel has long dropped. A record needs up to three reads that depend on each
//! other: its frame, its entry and its block. So many records are read step by step, and the disk gets the reads of each step at once.

use std::{collections::HashMap, io, iter};

use common::units::Offset;
use scheduler::{HoldPlace, TimerEntry};
use storage::{
    disk::is_of_place,
    frame::{FrameError, HoldEntry},
    log::{HoldReadError, ReadError, StoredHold, StoredRecord},
};
use thiserror::Error;

use super::HeldRecords;

/// The most records that are read together, and their size unless the first is larger. Each keeps its block in memory.
const CHUNK_RECORDS_MAX: usize = 256;
const CHUNK_BYTES_MAX: u64 = 256 << 10;

/// The instance of [`HeldRecords`], and the offset of the frame. For the next instance of a partition, another frame can have that offset.
type Key = (u64, Offset);

/// Why a held record cannot be read from its HOLD frame.
#[derive(Debug, Error)]
pub enum HoldError {
    /// The frame cannot be read.
    #[error("reading the HOLD at offset {0}: {1}")]
    Read(Offset, ReadError),
    /// The log has another frame at this offset, or none.
    #[error("no HOLD frame at offset {0}")]
    NoHold(Offset),
    /// The frame is damaged.
    #[error("the HOLD at offset {0}: {1}")]
    Damaged(Offset, FrameError),
    /// The frame has another id or due time at the record's place: the timer is wrong, and must not fire.
    #[error("the HOLD at offset {0} does not agree with the timer")]
    Disagrees(Offset),
    /// The rule of a schedule cannot be parsed, for example because this node lacks its zone.
    #[error("{0}")]
    Rule(String),
}

impl HoldError {
    /// Creates the error of a record that cannot be decoded.
    pub fn damaged(hold: Offset, index: usize) -> Self {
        Self::Damaged(hold, FrameError::Entry(index))
    }

    /// Returns whether a later attempt may succeed: the file system failed, but the record may be whole.
    pub fn is_passing(&self) -> bool {
        self.io().is_some_and(|cause| !is_of_place(cause))
    }

    /// Returns whether the disk fails at the record's place only, so that other records can be read.
    pub fn is_bad_sector(&self) -> bool {
        self.io().is_some_and(is_of_place)
    }

    fn io(&self) -> Option<&io::Error> {
        match self {
            Self::Read(_, ReadError::Io(cause)) => Some(cause),
            _ => None,
        }
    }
}

/// Recently used HOLD frames of all partitions, in two generations. When the younger one is full, the older one is dropped.
#[derive(Debug)]
pub struct HoldCache {
    /// The frame that was used last. Successive lookups often need the same frame.
    last: Option<(Key, StoredHold)>,
    young: HashMap<Key, StoredHold>,
    old: HashMap<Key, StoredHold>,
    /// The memory of the frames in `young`.
    bytes: usize,
    bytes_max: usize,
}

impl HoldCache {
    /// Creates an empty cache that keeps at most this many bytes, besides the frame that was used last.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            last: None,
            young: HashMap::new(),
            old: HashMap::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Returns the record of a timer.
    pub fn read(
        &mut self,
        held: &HeldRecords,
        timer: &TimerEntry,
    ) -> Result<StoredRecord, HoldError> {
        let (_, entry) = self.find(held, timer)?;
        self.record(held, timer, entry)
    }

    /// Returns the records of timers, in their order. Reads a chunk of them whenever the next one is needed.
    pub fn read_all(
        &mut self,
        held: &HeldRecords,
        timers: &[TimerEntry],
    ) -> impl Iterator<Item = Result<StoredRecord, HoldError>> {
        chunks(timers).flat_map(move |chunk| self.read_chunk(held, chunk))
    }

    /// Reads the records of timers in the order of the log, and returns them in the order of the timers.
    pub(super) fn read_chunk(
        &mut self,
        held: &HeldRecords,
        timers: &[TimerEntry],
    ) -> Vec<Result<StoredRecord, HoldError>> {
        let reads = plan_reads(timers);
        let scattered = || {
            reads
                .iter()
                .filter(|read| read.is_scattered)
                .map(|read| read.timer.place)
        };
        for place in scattered() {
            if !self.has(held, place.hold) {
                held.log().prefetch_frame(place.hold);
            }
        }
        for place in scattered() {
            // The next step reports an error.
            if let Ok(hold) = self.bring(held, place.hold) {
                hold.prefetch_entry(place.index as usize);
            }
        }
        let mut entries = Vec::with_capacity(reads.len());
        for read in &reads {
            entries.push(self.find(held, read.timer).map(|(hold, entry)| {
                if read.is_scattered {
                    hold.prefetch_record(&entry);
                }
                entry
            }));
        }
        let mut records = Vec::with_capacity(reads.len());
        for (read, entry) in reads.iter().zip(entries) {
            let record = entry.and_then(|entry| self.record(held, read.timer, entry));
            records.push((read.number, record));
        }
        records.sort_unstable_by_key(|(number, _)| *number);
        records.into_iter().map(|(_, record)| record).collect()
    }

    fn record(
        &mut self,
        held: &HeldRecords,
        timer: &TimerEntry,
        entry: HoldEntry,
    ) -> Result<StoredRecord, HoldError> {
        let at = timer.place.hold;
        let record = self
            .bring(held, at)?
            .record(entry, timer.place.index as usize);
        record.map_err(|error| failed(held, at, error))
    }

    /// Returns the frame of a timer, and the entry that agrees with the timer.
    fn find(
        &mut self,
        held: &HeldRecords,
        entry: &TimerEntry,
    ) -> Result<(&mut StoredHold, HoldEntry), HoldError> {
        let at = entry.place.hold;
        let index = entry.place.index as usize;
        let hold = self.bring(held, at)?;
        let found = hold.entry(index).map_err(|error| failed(held, at, error))?;
        let due_agrees = found.due == entry.key.due || entry.place.moved;
        if found.id != entry.key.id || !due_agrees {
            return Err(HoldError::Disagrees(at));
        }
        Ok((hold, found))
    }

    fn has(&self, held: &HeldRecords, at: Offset) -> bool {
        let key = (held.instance, at);
        self.last.as_ref().is_some_and(|(last, _)| *last == key)
            || self.young.contains_key(&key)
            || self.old.contains_key(&key)
    }

    /// Returns the HOLD frame at this offset, from the cache or from the log, and keeps it in `last`.
    fn bring(&mut self, held: &HeldRecords, at: Offset) -> Result<&mut StoredHold, HoldError> {
        let key = (held.instance, at);
        let known = match self.last.take() {
            Some((last, hold)) if last == key => Some(hold),
            other => {
                self.keep(other);
                let known = self.young.remove(&key);
                self.bytes -= known.as_ref().map_or(0, StoredHold::memory);
                known.or_else(|| self.old.remove(&key))
            }
        };
        let hold = match known.filter(|hold| !hold.is_gone()) {
            Some(hold) => hold,
            None => open(held, at)?,
        };
        Ok(&mut self.last.insert((key, hold)).1)
    }

    fn keep(&mut self, last: Option<(Key, StoredHold)>) {
        let Some((key, mut hold)) = last else {
            return;
        };
        hold.shrink();
        self.bytes += hold.memory();
        self.young.insert(key, hold);
        if self.bytes > self.bytes_max / 2 {
            self.old = std::mem::take(&mut self.young);
            self.bytes = 0;
        }
    }
}

/// The read of one record of a chunk.
struct PlannedRead<'a> {
    /// The position of the timer in the chunk.
    number: usize,
    timer: &'a TimerEntry,
    /// Whether the record is prefetched. The kernel itself reads ahead records that follow each other, and prefetching does not help a single read.
    is_scattered: bool,
}

/// Returns the reads of a chunk in the order of the log.
fn plan_reads(timers: &[TimerEntry]) -> Vec<PlannedRead<'_>> {
    let mut sorted: Vec<_> = timers.iter().enumerate().collect();
    sorted.sort_unstable_by_key(|(_, timer)| (timer.place.hold, timer.place.index));
    let follows = |before: HoldPlace, place: HoldPlace| {
        before.hold == place.hold
            && (place.index - before.index) as usize <= StoredHold::IN_ORDER_STEP_MAX
    };
    let sequences = || sorted.chunk_by(|(_, a), (_, b)| follows(a.place, b.place));
    let has_many = sequences().nth(1).is_some();
    let reads = sequences().flat_map(|sequence| sequence.iter().enumerate());
    let reads = reads.map(|(in_sequence, (number, timer))| PlannedRead {
        number: *number,
        timer,
        is_scattered: has_many && in_sequence == 0,
    });
    reads.collect()
}

/// Divides timers into the chunks that are read together.
pub(super) fn chunks(mut timers: &[TimerEntry]) -> impl Iterator<Item = &[TimerEntry]> {
    iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = timers.iter().take(CHUNK_RECORDS_MAX).take_while(|timer| {
            bytes += u64::from(timer.place.bytes);
            bytes <= CHUNK_BYTES_MAX
        });
        let count = fitting.count().max(1);
        timers.split_off(..count)
    })
}

fn open(held: &HeldRecords, at: Offset) -> Result<StoredHold, HoldError> {
    let frame = held.log().frame_at(at);
    let frame = frame.map_err(|e| HoldError::Read(at, e))?;
    let hold = StoredHold::open(frame.ok_or(HoldError::NoHold(at))?);
    hold.map_err(|error| failed(held, at, error))?
        .ok_or(HoldError::NoHold(at))
}

fn failed(held: &HeldRecords, at: Offset, error: HoldReadError) -> HoldError {
    match error {
        HoldReadError::Io(error) => HoldError::Read(at, ReadError::Io(error)),
        HoldReadError::Frame(error) => {
            held.log().suspect(at);
            HoldError::Damaged(at, error)
        }
    }
}
