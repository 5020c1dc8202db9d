//! Turns a checked batch into a unit. A batch that holds and cancels nothing is appended as received. Another batch is split into a HOLD
//! frame, a CANCEL frame, a COMMANDS frame, and a DATA frame with the other records.

use std::collections::HashMap;

use bytes::Bytes;
use common::{
    effect::Effect,
    units::{DueTime, Offset, ScheduleId, TimestampMs},
};
use kafka_compat::{
    compress::Codec,
    record_headers::with_state,
    records::{BatchReport, Checked, HeldBatch, Upsert},
};
use scheduler::{HoldPlace, TimerEntry, TimerKey};
use storage::{
    batch::BatchHeader,
    frame::{CancelEntry, CancelFrame, CommandsFrame, Hold, Holds},
    log::{Frame, Unit},
    record::{RecordError, RecordRef},
};

use super::{
    key_index::NewKey,
    redirect_record::{self, Redirect},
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
    /// The schedule keys of the records that are stored at once.
    pub(super) stored_keys: Vec<Bytes>,
    /// The schedule keys of the held records that a later record of the batch has cancelled.
    pub(super) cancelled_keys: Vec<Bytes>,
    /// The held records that are recurring schedules.
    pub upserts: Vec<Upsert>,
    /// The offset for the producer's response if the batch has only duplicates, and their originals lie one after another. It is that of
    /// the first original.
    pub answer: Option<Offset>,
    /// The number of duplicates that were left out of the batch.
    pub duplicates: usize,
    /// The smallest timestamp of the batch's records; `None` if it is unknown.
    pub oldest: Option<i64>,
    /// The result of each record. The list of effects is empty if all records are stored at once.
    pub(crate) report: BatchReport,
    /// The duplicates whose originals are held. No limit counts them.
    pub(crate) redirects: Vec<Redirect>,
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
    /// Returns the records to hold, each with its size.
    pub(super) fn holds(&self) -> impl Iterator<Item = (&Hold, u32)> {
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

    /// Returns whether the batch may hold, replace or cancel a record.
    pub(crate) fn concerns_held(&self) -> bool {
        self.held() > 0 || !self.cancels.is_empty() || !self.keys.is_empty()
    }

    /// Returns the due time of each record to hold, by its offset delta.
    pub(crate) fn due_times(&self) -> HashMap<i32, DueTime> {
        self.holds()
            .map(|(hold, _)| (hold.offset_delta, hold.due))
            .collect()
    }

    /// Returns whether a record to hold may be due by this time. The due time of a schedule is not known before the append.
    pub(crate) fn may_be_due_by(&self, time: DueTime) -> bool {
        !self.upserts.is_empty() || self.holds().any(|(hold, _)| hold.due <= time)
    }

    /// Lets the HOLD be compressed if an ordinary batch would be. `topic_codec` is `None` if the topic keeps the codec of the producer.
    pub(crate) fn compress_like_ordinary(&mut self, topic_codec: Option<Codec>) {
        if let Whole::Split {
            original, holds, ..
        } = &mut self.whole
            && topic_codec.map_or(original.compression(), Codec::id) != Codec::None.id()
        {
            holds.compress();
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

    /// Gives each schedule of the batch the occurrence that `plan` returns for it.
    pub(super) fn plan_upserts(
        &mut self,
        mut plan: impl FnMut(&Upsert) -> recurrence::Held,
    ) -> Result<(), RecordError> {
        let Whole::Split { holds, .. } = &mut self.whole else {
            return Ok(());
        };
        for upsert in &self.upserts {
            let (held, at) = (plan(upsert), upsert.offset_delta);
            if upsert.schedule.has_ended(&held.state) {
                self.report.set_effect(at, Effect::Ended);
            }
            if held != upsert.first {
                let record = RecordRef::read(holds.record(at).unwrap_or_default())?;
                let encoded = with_state(&record, &held.state, |_| true)?;
                holds.replace(at, DueTime(held.due), &encoded);
            }
        }
        Ok(())
    }

    /// Returns the batch header that the producer sent.
    pub fn original(&self) -> &BatchHeader {
        match &self.whole {
            Whole::Batch(frame) => &frame.header,
            Whole::Split { original, .. } => original,
        }
    }

    /// Returns the producer of the batch's transaction; `None` if it is in none.
    pub(crate) fn transaction(&self) -> Option<i64> {
        let original = self.original();
        original.is_transactional().then_some(original.producer_id)
    }

    /// Returns the unit to append, and the records that it holds. `cancelled` are the entries of its CANCEL frame.
    pub(crate) fn into_unit(
        self,
        cancelled: Vec<CancelEntry>,
        commands: &CommandsFrame,
        now: TimestampMs,
    ) -> (Unit, NewHolds) {
        let (frames, new) = match self.whole {
            Whole::Batch(frame) => (vec![frame], NewHolds::default()),
            Whole::Split {
                original,
                mut holds,
                rest,
            } => {
                redirect_record::add_to(&mut holds, &self.redirects, now);
                let cancel = CancelFrame {
                    request_id: Bytes::new(),
                    entries: cancelled,
                    undo_from: None,
                };
                let commands = (!commands.entries.is_empty()).then(|| {
                    let (header, body) = if original.is_transactional() {
                        commands.undecided(&original, now)
                    } else {
                        commands.settled(now)
                    };
                    Frame { header, body }
                });
                let rest = commands.into_iter().chain(rest);
                let frames = opened_by_hold(&original, &holds, (cancel, rest), self.answer, now);
                (frames, NewHolds::of(&holds))
            }
        };
        (Unit { frames }, new)
    }
}

/// The records that a unit holds. Their ids count from 0 until [`Self::at`] gives them the unit's base offset.
#[derive(Debug, Default)]
pub(crate) struct NewHolds {
    pub(crate) timers: Vec<TimerEntry>,
    pub(crate) keys: Vec<NewKey>,
}

impl NewHolds {
    pub(super) fn of(holds: &Holds) -> Self {
        let keys = holds.iter().filter_map(|(hold, _)| {
            Some(NewKey {
                key: hold.schedule_key.clone()?,
                id: ScheduleId(hold.offset_delta.into()),
                due: hold.due,
                repeats: hold.repeats,
                frame: Offset(0),
            })
        });
        Self {
            timers: timers(holds),
            keys: keys.collect(),
        }
    }

    /// Returns the records of a unit that was appended at `base`.
    pub(crate) fn at(mut self, base: Offset) -> Self {
        for timer in &mut self.timers {
            timer.key.id.0 += base.0;
            timer.place.hold = base;
        }
        for key in &mut self.keys {
            key.id.0 += base.0;
            key.frame = base;
        }
        self
    }
}

/// Converts a batch that [`kafka_compat::records::check_produce`] accepted.
pub fn accept(checked: Checked) -> Accepted {
    let Some(held) = checked.held else {
        return Accepted {
            whole: Whole::Batch(Frame::from_batch(&checked.batch)),
            cancels: Vec::new(),
            keys: Vec::new(),
            stored_keys: Vec::new(),
            cancelled_keys: Vec::new(),
            upserts: Vec::new(),
            answer: None,
            duplicates: 0,
            oldest: checked.oldest,
            report: BatchReport {
                placements: checked.placements,
                ..BatchReport::default()
            },
            redirects: Vec::new(),
        };
    };
    let HeldBatch {
        original,
        holds,
        cancels,
        keys,
        stored_keys,
        cancelled_keys,
        upserts,
        rest,
        report,
        ..
    } = held;
    Accepted {
        whole: Whole::Split {
            original,
            holds,
            rest: rest.as_ref().map(Frame::from_batch),
        },
        cancels,
        keys,
        stored_keys,
        cancelled_keys,
        upserts,
        answer: None,
        duplicates: 0,
        oldest: checked.oldest,
        report: BatchReport {
            placements: checked.placements,
            ..report
        },
        redirects: Vec::new(),
    }
}

/// Returns the frames of a unit that begins with a HOLD. `original` has its offsets. A CANCEL without entries is left out.
pub(super) fn opened_by_hold(
    original: &BatchHeader,
    holds: &Holds,
    (cancel, rest): (CancelFrame, impl Iterator<Item = Frame>),
    answer: Option<Offset>,
    now: TimestampMs,
) -> Vec<Frame> {
    let cancel = (!cancel.entries.is_empty()).then(|| {
        let (header, body) = cancel.into_frame(now);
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
