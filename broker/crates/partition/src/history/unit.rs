//! Collects what the frames of one unit have about the subject of a history. Most frames have nothing, which a search for bytes shows.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use common::units::{Offset, ScheduleId, TimestampMs};
use kafka_compat::{
    record_headers::{
        CANCEL, HeaderRules, MISSED, OCCURRENCE_OF, RENAMED, SCHEDULE_KEY, SET_ASIDE,
    },
    records,
};
use memchr::memmem;
use storage::{
    batch::BatchView,
    control::{Marker, MarkerKind},
    frame::{
        CancelEntry, CancelFrame, CancelTarget, CommandsFrame, FrameError, HoldFrame, Successor,
        UnitHead,
    },
    log::{Log, ReadError},
    record::{Record, RecordIter},
};

use crate::held::{HeldError, RecoveryError, frames::fired_key, read::HeldRecord};

/// The records that a history looks for.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    pub(super) key: Option<Bytes>,
    /// The only record of which events are wanted.
    pub(super) only: Option<ScheduleId>,
    /// The records that are held so far; `None` for one whose HOLD was not read.
    pub(super) held: BTreeMap<ScheduleId, Option<HeldRecord>>,
}

/// A record of a FIRE frame.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) id: ScheduleId,
    pub(super) offset: Offset,
    pub(super) time: TimestampMs,
    pub(super) missed: u64,
}

/// The part of a unit that concerns the subject.
#[derive(Debug, Default)]
pub(super) struct UnitFacts {
    pub(super) offset: Offset,
    /// The timestamp of its first frame, or that of its CANCEL, which is from the clock of the broker.
    pub(super) time: Option<TimestampMs>,
    /// The producer of its transaction.
    pub(super) transaction: Option<i64>,
    pub(super) marker: Option<MarkerKind>,
    pub(super) held: Vec<HeldRecord>,
    /// Whether `held` has records that were copied forward.
    pub(super) is_copy: bool,
    /// The offsets of records with the key that were stored at once.
    pub(super) overdue: Vec<Offset>,
    pub(super) changes: Vec<CancelEntry>,
    pub(super) request_id: Bytes,
    pub(super) deliveries: Vec<Delivery>,
    /// Whether the unit settles a command that has a successor for the key.
    pub(super) settles_replacement: bool,
    /// The number of frames behind the HOLD that were not read. Those have the records that are stored at once.
    unread_frames: u16,
}

fn header<'a>(record: &'a Record, name: &[u8]) -> Option<&'a Bytes> {
    let last = record.headers.iter().rfind(|(own, _)| own == name);
    last?.1.as_ref()
}

/// Returns the schedule key of a held record. A record that is set aside has it under another name.
pub(super) fn key_of(record: &Record) -> Option<&Bytes> {
    header(record, SCHEDULE_KEY.as_bytes()).or_else(|| {
        header(record, SET_ASIDE.as_bytes())?;
        header(record, &[RENAMED, SCHEDULE_KEY.as_bytes()].concat())
    })
}

impl UnitFacts {
    pub(super) fn at(offset: Offset) -> Self {
        Self {
            offset,
            ..Self::default()
        }
    }

    /// Reads the next frame of the unit.
    pub(super) fn read(&mut self, frame: &BatchView, wanted: &Wanted) -> Result<(), HeldError> {
        let header = &frame.header;
        let time = TimestampMs(header.max_timestamp);
        if self.time.is_none() {
            self.time = Some(time);
            self.transaction = header.is_transactional().then_some(header.producer_id);
        }
        self.unread_frames = self.unread_frames.saturating_sub(1);
        if let Some(marker) = Marker::read(frame) {
            self.marker = Some(marker.kind);
            return Ok(());
        }
        if header.is_fire() {
            return self.read_fire(frame, wanted);
        }
        let at = self.offset;
        self.read_hidden(frame, wanted)
            .map_err(|error| HeldError::Frame(at, error))
    }

    fn read_hidden(&mut self, frame: &BatchView, wanted: &Wanted) -> Result<(), FrameError> {
        let body = frame.records();
        let may_have =
            |key: &Bytes| HoldFrame::is_compressed(&body) || memmem::find(&body, key).is_some();
        let may_have_key = || wanted.key.as_ref().is_some_and(may_have);
        if let Some(head) = UnitHead::parse(&frame.header, &body)? {
            self.unread_frames = head.following_frames;
            let lacks_record = wanted.held.values().any(Option::is_none);
            if let Some(hold) = (lacks_record || may_have_key()).then(|| HoldFrame::parse(frame)) {
                hold?.map_or(Ok(()), |hold| self.read_hold(&hold, wanted))?;
            }
        } else if wanted.held.is_empty() {
            // The other frames only change records that are held.
        } else if let Some(mut cancel) = CancelFrame::parse(frame)? {
            (cancel.entries).retain(|entry| wanted.held.contains_key(&entry.id));
            self.changes = cancel.entries;
            self.request_id = cancel.request_id;
            self.time = Some(TimestampMs(frame.header.max_timestamp));
        } else if !self.changes.is_empty()
            && let Some(commands) = CommandsFrame::parse(frame)?
            && let Some(key) = wanted.key.clone().map(CancelTarget::Key)
        {
            let mut of_key = commands.entries.iter().filter(|(target, _)| *target == key);
            self.settles_replacement = of_key.any(|(_, it)| it.successor != Successor::None);
        }
        Ok(())
    }

    fn read_hold(&mut self, hold: &HoldFrame, wanted: &Wanted) -> Result<(), FrameError> {
        let has_key =
            |record: &Record| wanted.key.is_some() && key_of(record) == wanted.key.as_ref();
        let is_only = |id| wanted.only == Some(id);
        if wanted.key.is_none() && !hold.entries.iter().any(|entry| is_only(entry.id)) {
            return Ok(());
        }
        self.is_copy = hold.is_carry;
        for (entry, record) in hold.entries.iter().zip(hold.records()) {
            let record = record?;
            if has_key(&record) || is_only(entry.id) {
                self.held.push(HeldRecord {
                    id: entry.id,
                    due: entry.due,
                    created: entry.created,
                    record,
                });
            }
        }
        for (entry, record) in hold.replaced.iter().zip(hold.replaced_records()) {
            let record = record?;
            if has_key(&record) && record.last_header(CANCEL).is_none() {
                self.overdue.push(Offset(entry.id.0));
            }
        }
        Ok(())
    }

    fn read_fire(&mut self, frame: &BatchView, wanted: &Wanted) -> Result<(), HeldError> {
        let damaged = || HeldError::from(RecoveryError::Fire(self.offset));
        let plain = records::plain(frame).map_err(|_| damaged())?;
        // An occurrence has its key, so it is found even if its HOLD is gone.
        let key = wanted.key.as_ref().filter(|_| wanted.only.is_none());
        let has = |bytes: &[u8]| memmem::find(&plain, bytes).is_some();
        let mut ids = wanted.held.keys();
        if !key.is_some_and(|key| has(key)) && !ids.any(|id| has(id.0.to_string().as_bytes())) {
            return Ok(());
        }
        let mut deliveries = Vec::new();
        for record in RecordIter::new(plain.clone(), frame.header.records_count) {
            let record = record.map_err(|_| damaged())?;
            let id = fired_key(&record).ok_or_else(damaged)?.id;
            let occurrence_of = header(&record, OCCURRENCE_OF.as_bytes());
            if wanted.held.contains_key(&id) || key.is_some() && occurrence_of == key {
                let missed = header(&record, MISSED.as_bytes());
                let missed = missed.and_then(|text| str::from_utf8(text).ok()?.parse().ok());
                deliveries.push(Delivery {
                    id,
                    offset: self.offset.plus(record.offset_delta.into()),
                    time: TimestampMs(frame.header.base_timestamp + record.timestamp_delta),
                    missed: missed.unwrap_or(0),
                });
            }
        }
        self.deliveries = deliveries;
        Ok(())
    }

    /// Returns the offset of a record of the unit that has this schedule key and no delivery time. Blocks on the disk.
    pub(super) fn stored_with_key(
        &self,
        key: &[u8],
        log: &Log,
    ) -> Result<Option<Offset>, ReadError> {
        let mut found = None;
        if self.unread_frames == 0 {
            return Ok(found);
        }
        log.walk(self.offset, i64::MIN, &mut |unit, _| {
            let visible = unit.frames.iter().filter(|it| !it.header.is_hidden());
            let mut stored = visible.filter_map(|it| records::decode(it).ok()).flatten();
            let with_key = stored.find(|record| {
                // A visible record keeps the quotation marks around its key.
                key_of(record).is_some_and(|own| {
                    own == key || HeaderRules::default().schedule_key(own) == key
                })
            });
            found = with_key.map(|record| self.offset.plus(record.offset_delta.into()));
            ControlFlow::Break(())
        })?;
        Ok(found)
    }
}
