//! Selects the held records to copy forward, and builds the HOLD frames with their copies. After that, old segments with few held records
//! can be deleted. See `docs/adr/0009-copy-forward.md`.

use bytes::Bytes;
use common::units::{Offset, ScheduleId, TimestampMs};
use kafka_compat::record_headers::{REPEAT_STATE, SCHEDULE_KEY};
use scheduler::{HoldPlace, TimerEntry};
use storage::{
    frame::{Hold, Holds},
    log::{Frame, Pinned},
    record::{RecordError, RecordRef},
};

use super::{
    HeldRecords,
    accept::ENTRY_BYTES,
    hold_cache::{HoldCache, HoldError},
};

/// The most records of one frame: they get their new places under one lock.
pub const RECORDS_MAX: usize = 1_024;
/// The approximate size of a frame, unless a single record is larger.
pub const BYTES_MAX: u64 = 512 * 1024;
/// Segments are emptied if held records take at most 1 / `SHARE` of their bytes. Then at least three bytes are freed for each byte that is
/// copied.
const SHARE: u64 = 4;
/// An expired segment is emptied when it has been closed for so long, however many held records it has. So the data that retention has
/// removed leaves the disk within 30 days, and no record is copied more often for that reason.
const CLOSED_MS_MAX: i64 = 29 * 86_400_000;
/// A retention check empties about so many bytes of overdue segments. All replicas need that space for the copies until they delete the segments.
const STEP_BYTES: u64 = 1 << 29;

/// Returns the size of a held record in its HOLD frame.
pub fn size(place: HoldPlace) -> u64 {
    u64::from(place.bytes) + ENTRY_BYTES
}

/// Returns whether held records of this size are few enough to copy, so that the segments can be deleted.
pub fn is_little(held_bytes: u64, pinned: &[Pinned]) -> bool {
    let bytes: u64 = pinned.iter().map(|segment| segment.bytes).sum();
    held_bytes.saturating_mul(SHARE) <= bytes
}

/// Returns how many of the oldest segments are worth emptying. `held_bytes` has the size of the held records in each segment.
pub fn worth_emptying(pinned: &[Pinned], held_bytes: &[u64]) -> usize {
    let mut sum = 0;
    let mut worth = 0;
    for (count, bytes) in (1..).zip(held_bytes) {
        sum += bytes;
        if is_little(sum, pinned.get(..count).unwrap_or_default()) {
            worth = count;
        }
    }
    worth
}

/// Returns the oldest segments that must be emptied next: because of their age, or because an operator has trimmed the log up to `trimmed_to`.
pub fn overdue(pinned: &[Pinned], trimmed_to: Offset, now: TimestampMs) -> &[Pinned] {
    let is_overdue = |segment: &Pinned| {
        segment.end <= trimmed_to || now.0.saturating_sub(segment.closed_ms) >= CLOSED_MS_MAX
    };
    let count = pinned
        .iter()
        .rposition(is_overdue)
        .map_or(0, |last| last + 1);
    let mut bytes = 0;
    let step = pinned.iter().take(count).take_while(|segment| {
        let has_room = bytes < STEP_BYTES;
        bytes += segment.bytes;
        has_room
    });
    pinned.split_at(step.count()).0
}

/// Held records that fit in one frame.
#[derive(Debug, Default)]
pub struct Batch {
    entries: Vec<TimerEntry>,
    bytes: u64,
}

impl Batch {
    /// Returns a number that all records of a batch must share. The frame has ids as differences from the smallest one, in 31 bits.
    pub fn range_of(id: ScheduleId) -> i64 {
        id.0 >> 31
    }

    /// Returns whether another record of the range fits.
    pub fn takes(&self, entry: &TimerEntry) -> bool {
        self.entries.is_empty()
            || self.entries.len() < RECORDS_MAX && self.bytes + size(entry.place) <= BYTES_MAX
    }

    /// Adds a record.
    pub fn push(&mut self, entry: TimerEntry) {
        self.bytes += size(entry.place);
        self.entries.push(entry);
    }

    /// Returns the records sorted by id, which is nearly their order in the log.
    pub fn into_entries(mut self) -> Vec<TimerEntry> {
        self.entries.sort_unstable_by_key(|entry| entry.key.id);
        self.entries
    }
}

/// A HOLD frame with copies of held records.
#[derive(Debug)]
pub struct CopyFrame {
    /// The frame to append.
    pub frame: Frame,
    /// Its records, each with its place in the frame. The offset of the frame is not known yet.
    pub records: Vec<(TimerEntry, HoldPlace)>,
    /// Records that could not be read. They are not copied.
    pub unread: Vec<(TimerEntry, HoldError)>,
}

/// Builds the frame with copies of these records, which are sorted by id; `None` if there are none. Blocks on the disk.
pub fn build(
    held: &HeldRecords,
    holds: &mut HoldCache,
    entries: &[TimerEntry],
    now: TimestampMs,
) -> Result<Option<CopyFrame>, HoldError> {
    let Some(base) = entries.first().map(|entry| entry.key.id) else {
        return Ok(None);
    };
    let mut copied = Holds::default();
    let mut records = Vec::with_capacity(entries.len());
    let mut unread = Vec::new();
    for (index, entry) in (0u32..).zip(entries) {
        match push(&mut copied, base, held, holds, entry) {
            Ok(bytes) => {
                let place = HoldPlace {
                    hold: Offset(0),
                    index: index - u32::try_from(unread.len()).unwrap_or(0),
                    // The log may soon have no HOLD at the record's id: its due time is found by the timers then.
                    moved: true,
                    bytes,
                };
                records.push((*entry, place));
            }
            Err(error) if error.is_passing() => return Err(error),
            Err(error) => unread.push((*entry, error)),
        }
    }
    if records.is_empty() && unread.is_empty() {
        return Ok(None);
    }
    let (header, body) = copied.encode_carry(base, now);
    Ok(Some(CopyFrame {
        frame: Frame { header, body },
        records,
        unread,
    }))
}

fn push(
    copied: &mut Holds,
    base: ScheduleId,
    held: &HeldRecords,
    holds: &mut HoldCache,
    entry: &TimerEntry,
) -> Result<u32, HoldError> {
    let (at, index) = (entry.place.hold, entry.place.index as usize);
    let damaged = |_: RecordError| HoldError::damaged(at, index);
    let stored = holds.read(held, entry)?;
    let record = RecordRef::read(&stored.bytes).map_err(damaged)?;
    let (mut schedule_key, mut repeats) = (None, false);
    for header in record.headers() {
        let header = header.map_err(damaged)?;
        if header.name == SCHEDULE_KEY.as_bytes() {
            schedule_key = header.value.map(Bytes::copy_from_slice);
        }
        repeats |= header.name == REPEAT_STATE.as_bytes();
    }
    let delta = i32::try_from(stored.entry.id.0 - base.0);
    let hold = Hold {
        offset_delta: delta.map_err(|_| HoldError::damaged(at, index))?,
        due: entry.key.due,
        created: stored.entry.created,
        schedule_key,
        repeats,
    };
    let len = copied.push(hold, &record, None);
    Ok(u32::try_from(len).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pinned(sizes: &[u64]) -> Vec<Pinned> {
        let segment = |(i, bytes): (i64, &u64)| Pinned {
            end: Offset(i),
            bytes: *bytes,
            closed_ms: i,
        };
        (1..).zip(sizes).map(segment).collect()
    }

    #[test]
    fn segments_are_overdue_after_29_days_or_a_trim() {
        let pinned = pinned(&[1, 1, STEP_BYTES, 1]);
        let overdue =
            |trimmed_to, now| overdue(&pinned, Offset(trimmed_to), TimestampMs(now)).len();
        assert_eq!(overdue(4, 0), 3, "the next check continues");
        assert_eq!(overdue(0, CLOSED_MS_MAX), 0);
        assert_eq!(overdue(0, CLOSED_MS_MAX + 2), 2);
        assert_eq!(overdue(1, 0), 1);
    }

    #[test]
    fn segments_are_emptied_if_each_copied_byte_frees_three() {
        let worth = |sizes: &[u64], held: &[u64]| worth_emptying(&pinned(sizes), held);
        assert_eq!(worth(&[100, 100], &[25, 25]), 2);
        assert_eq!(worth(&[100, 100], &[25, 26]), 1);
        assert_eq!(worth(&[100, 100], &[26, 25]), 0);
        // A segment full of held records is emptied if the segments after it free enough space.
        assert_eq!(worth(&[100, 100, 100, 100], &[100, 0, 0, 0]), 4);
        assert_eq!(worth(&[100, 100, 100], &[100, 0, 0]), 0);
        assert_eq!(worth(&[], &[]), 0);
        assert!(is_little(25, &pinned(&[60, 40])) && !is_little(26, &pinned(&[60, 40])));
    }
}
