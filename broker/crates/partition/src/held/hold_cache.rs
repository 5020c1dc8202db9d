//! Caches open HOLD frames, so that the fire loop does not search the log for each record.

use std::{collections::HashMap, io};

use scheduler::TimerEntry;
use storage::{
    disk::is_of_place,
    frame::{FrameError, HoldEntry},
    log::{HoldReadError, ReadError, SegmentPlace, StoredHold},
    record::Record,
    units::Offset,
};

use thiserror::Error;

use super::HeldRecords;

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

    /// Returns a timer's entry in its HOLD frame, bytes that begin with its record, and the place of these bytes in the segment.
    pub fn read(
        &mut self,
        held: &HeldRecords,
        entry: &TimerEntry,
    ) -> Result<(HoldEntry, &[u8], SegmentPlace), HoldError> {
        let at = entry.place.hold;
        let index = entry.place.index as usize;
        let (hold, found) = self.find(held, entry)?;
        let record = hold.record(&found, index);
        let (record, place) = record.map_err(|error| failed(held, at, error))?;
        Ok((found, record, place))
    }

    /// Returns a timer's entry in its HOLD frame, and its record. The record shares the memory of the block that it was read from.
    pub fn load(
        &mut self,
        held: &HeldRecords,
        entry: &TimerEntry,
    ) -> Result<(HoldEntry, Record), HoldError> {
        let at = entry.place.hold;
        let (hold, found) = self.find(held, entry)?;
        let record = hold.shared_record(&found, entry.place.index as usize);
        Ok((found, record.map_err(|error| failed(held, at, error))?))
    }

    fn find(
        &mut self,
        held: &HeldRecords,
        entry: &TimerEntry,
    ) -> Result<(&mut StoredHold, HoldEntry), HoldError> {
        let at = entry.place.hold;
        let index = entry.place.index as usize;
        self.bring(held, at)?;
        let Some((_, hold)) = &mut self.last else {
            return Err(HoldError::NoHold(at));
        };
        let found = hold.entry(index).map_err(|error| failed(held, at, error))?;
        let due_agrees = found.due == entry.key.due || entry.place.moved;
        if found.id != entry.key.id || !due_agrees {
            return Err(HoldError::Disagrees(at));
        }
        Ok((hold, found))
    }

    /// Sets `last` to the HOLD frame at this offset, from the cache or from the log.
    fn bring(&mut self, held: &HeldRecords, at: Offset) -> Result<(), HoldError> {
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
        self.last = Some((key, hold));
        Ok(())
    }

    fn keep(&mut self, last: Option<(Key, StoredHold)>) {
        self.bytes += last.as_ref().map_or(0, |(_, hold)| hold.memory());
        self.young.extend(last);
        if self.bytes > self.bytes_max / 2 {
            self.old = std::mem::take(&mut self.young);
            self.bytes = 0;
        }
    }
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
