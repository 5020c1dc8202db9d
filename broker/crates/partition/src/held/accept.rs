//! Turns a checked batch into a unit. A batch that holds and cancels nothing is appended as received. Another batch is split into a HOLD
//! frame, a CANCEL frame and a DATA frame with the other records.

use bytes::Bytes;
use kafka_compat::records::{Checked, HeldBatch};
use scheduler::{HoldPlace, TimerEntry, TimerKey};
use storage::{
    batch::BatchHeader,
    frame::{CancelEntry, CancelFrame, Hold, Holds},
    log::{Frame, Unit},
    units::{DueTime, Offset, ScheduleId, TimestampMs},
};

/// The bytes that a HOLD frame has for each record besides the record itself.
pub const ENTRY_BYTES: u64 = 40;

/// The number and size of held records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingSize {
    /// The number of records.
    pub records: u64,
    /// The size of the records in their HOLD frames.
    pub bytes: u64,
}

impl PendingSize {
    /// Returns the size in bytes, including the entries that HOLD frames have for the records.
    pub fn with_entries(self) -> u64 {
        self.bytes + self.records * ENTRY_BYTES
    }
}

impl std::ops::Add for PendingSize {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            records: self.records + other.records,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// A batch that is ready to be appended, and the held records that it cancels or replaces.
#[derive(Debug)]
pub struct Accepted {
    whole: Whole,
    /// Records that the batch cancels if they are still held.
    pub cancels: Vec<ScheduleId>,
    /// Schedule keys of the batch's records. Older held records with these keys are replaced.
    pub keys: Vec<Bytes>,
    /// The offset for the producer's response if the batch has only duplicates, and their originals lie one after another. It is that of
    /// the first original.
    pub answer: Option<Offset>,
    /// The number of duplicates that were left out of the batch.
    pub duplicates: usize,
    /// The smallest timestamp of the batch's records; `None` if it is unknown.
    pub oldest: Option<i64>,
}

#[derive(Debug)]
enum Whole {
    Batch(Frame),
    Split {
        original: BatchHeader,
        holds: Holds,
        rest: Option<Frame>,
    },
}

impl Accepted {
    fn holds(&self) -> impl Iterator<Item = (&Hold, u32)> {
        let holds = match &self.whole {
            Whole::Batch(_) => None,
            Whole::Split { holds, .. } => Some(holds.iter()),
        };
        holds.into_iter().flatten()
    }

    /// Returns whether consumers can read some of the records as soon as the batch is committed.
    pub fn has_ordinary(&self) -> bool {
        match &self.whole {
            Whole::Batch(_) => true,
            Whole::Split { rest, .. } => rest.is_some(),
        }
    }

    /// Returns the number of records to hold.
    pub fn held(&self) -> u64 {
        match &self.whole {
            Whole::Batch(_) => 0,
            Whole::Split { holds, .. } => holds.len() as u64,
        }
    }

    /// Returns the number and size of the records to hold.
    pub fn held_size(&self) -> PendingSize {
        PendingSize {
            records: self.held(),
            bytes: self.holds().map(|(_, bytes)| u64::from(bytes)).sum(),
        }
    }

    /// Returns the schedule keys of the records to hold, each with the record's place in the batch and its due time.
    pub fn held_keys(&self) -> Vec<(Bytes, i32, DueTime)> {
        self.holds()
            .filter_map(|(hold, _)| {
                let key = hold.schedule_key.clone()?;
                Some((key, hold.offset_delta, hold.due))
            })
            .collect()
    }

    /// Returns the batch header that the producer sent.
    pub fn original(&self) -> &BatchHeader {
        match &self.whole {
            Whole::Batch(frame) => &frame.header,
            Whole::Split { original, .. } => original,
        }
    }

    /// Returns the unit to append, and a function that takes the unit's base offset and returns the timers of its held records. `cancelled`
    /// are the entries of its CANCEL frame.
    pub fn into_unit(
        self,
        cancelled: Vec<CancelEntry>,
        now: TimestampMs,
    ) -> (Unit, impl FnOnce(Offset) -> Vec<TimerEntry>) {
        let (frames, timers) = match self.whole {
            Whole::Batch(frame) => (vec![frame], Vec::new()),
            Whole::Split {
                original,
                holds,
                rest,
            } => {
                let frames = split_frames(&original, &holds, rest, cancelled, self.answer, now);
                (frames, timers(&holds))
            }
        };
        (Unit { frames }, move |base: Offset| {
            let mut timers = timers;
            for timer in &mut timers {
                timer.key.id.0 += base.0;
                timer.place.hold = base;
            }
            timers
        })
    }
}

/// Converts a batch that [`kafka_compat::records::check_produce`] accepted.
pub fn accept(checked: Checked) -> Accepted {
    let Some(held) = checked.held else {
        return Accepted {
            whole: Whole::Batch(Frame::from_batch(&checked.batch)),
            cancels: Vec::new(),
            keys: Vec::new(),
            answer: None,
            duplicates: 0,
            oldest: checked.oldest,
        };
    };
    let HeldBatch {
        original,
        holds,
        cancels,
        keys,
        rest,
    } = held;
    Accepted {
        whole: Whole::Split {
            original,
            holds,
            rest: rest.as_ref().map(Frame::from_batch),
        },
        cancels,
        keys,
        answer: None,
        duplicates: 0,
        oldest: checked.oldest,
    }
}

fn split_frames(
    original: &BatchHeader,
    holds: &Holds,
    rest: Option<Frame>,
    cancelled: Vec<CancelEntry>,
    answer: Option<Offset>,
    now: TimestampMs,
) -> Vec<Frame> {
    let cancel = (!cancelled.is_empty()).then(|| {
        let frame = CancelFrame {
            request_id: Bytes::new(),
            entries: cancelled,
        };
        let (header, body) = frame.into_frame(now);
        Frame { header, body }
    });
    let following: Vec<Frame> = cancel.into_iter().chain(rest).collect();
    let lens: Vec<usize> = following.iter().map(|f| f.header.total_len()).collect();
    let (header, body) = holds.encode(original, &lens, answer);
    let mut frames = vec![Frame { header, body }];
    frames.extend(following);
    frames
}

/// Returns the timers of the records to hold. Their ids are relative to the unit's base offset, which is not known yet.
fn timers(holds: &Holds) -> Vec<TimerEntry> {
    let timer = |(index, (hold, bytes)): (u32, (&Hold, u32))| TimerEntry {
        key: TimerKey {
            due: hold.due,
            id: ScheduleId(i64::from(hold.offset_delta)),
        },
        place: HoldPlace {
            hold: Offset(0),
            index,
            moved: false,
            bytes,
        },
    };
    (0u32..).zip(holds.iter()).map(timer).collect()
}
