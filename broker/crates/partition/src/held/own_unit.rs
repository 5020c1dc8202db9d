//! Builds a unit in which the broker itself holds and drops records: `[HOLD][CANCEL][FIRE]`, or `[HOLD][CANCEL][COMMANDS]` for a commit.
//!
//! A crash or a change of the leader keeps or loses a unit as a whole. So the log never has a delivered occurrence without the next one, nor a
//! paused schedule beside its old record.

use bytes::Bytes;
use common::units::{DueTime, TimestampMs};
use kafka_compat::record_headers::{MESSAGE_ID, ended_record, with_state};
use scheduler::{ENDED, TimerEntry, TimerKey};
use storage::{
    batch::BatchHeader,
    frame::{CancelAction, CancelEntry, CancelFrame, CommandsFrame, EXPIRED, Hold, Holds},
    log::{Frame, Unit},
    record::{Record, RecordError, RecordRef},
};

use super::{
    accept::{NewHolds, opened_by_hold},
    read::HeldRecord,
};

/// The records that a unit holds and drops.
#[derive(Debug, Default)]
pub(crate) struct OwnUnit {
    /// The records to hold, encoded. They get their offset deltas at the end.
    holds: Vec<(Hold, Vec<u8>)>,
    hold_bytes: usize,
    /// Records that have only a message id, and are never delivered. They get the last offsets.
    only_ids: Vec<Record>,
    dropped: Vec<CancelEntry>,
    /// The COMMANDS frame of the commands that take effect.
    settled: Option<Frame>,
    /// The request id of the CANCEL frame.
    request_id: Bytes,
}

impl OwnUnit {
    /// Lets commands take effect with this unit, which drops these records for them.
    pub(crate) fn settle(
        &mut self,
        commands: &CommandsFrame,
        dropped: Vec<CancelEntry>,
        now: TimestampMs,
    ) {
        let (header, body) = commands.settled(now);
        self.settled = Some(Frame { header, body });
        self.dropped = dropped;
    }

    /// Holds the record of a schedule again, as another occurrence. The message id counts only for the upsert.
    pub(crate) fn hold_occurrence(
        &mut self,
        record: &RecordRef<'_>,
        key: &[u8],
        next: &recurrence::Held,
    ) -> Result<(), RecordError> {
        let encoded = with_state(record, &next.state, |name| name != MESSAGE_ID.as_bytes())?;
        let created = TimestampMs(record.timestamp_delta);
        self.hold(encoded, Some(key), (DueTime(next.due), created));
        Ok(())
    }

    /// Holds the record that remembers a schedule which ends now.
    pub(crate) fn hold_ended(
        &mut self,
        record: &RecordRef<'_>,
        key: &[u8],
        (state, now): (&recurrence::State, TimestampMs),
    ) -> Result<(), RecordError> {
        let times = (DueTime(ENDED.start.0 + now.0), now);
        self.hold(ended_record(record, state)?, Some(key), times);
        Ok(())
    }

    /// Holds an encoded record. With a key, it is an occurrence of that schedule.
    pub(crate) fn hold(
        &mut self,
        encoded: Vec<u8>,
        key: Option<&[u8]>,
        (due, created): (DueTime, TimestampMs),
    ) {
        let hold = Hold {
            offset_delta: 0,
            due,
            created,
            schedule_key: key.map(Bytes::copy_from_slice),
            repeats: key.is_some(),
        };
        self.hold_bytes += encoded.len();
        self.holds.push((hold, encoded));
    }

    /// Holds a record with its own times and schedule key.
    pub(crate) fn hold_record(&mut self, held: &HeldRecord) {
        self.hold(
            encoded(&held.record),
            held.schedule_key().map(Bytes::as_ref),
            (held.due, held.created),
        );
        if let Some((hold, _)) = self.holds.last_mut() {
            hold.repeats = held.repeats();
        }
    }

    /// Stores the message id of a record that is not held.
    pub(crate) fn take_id_of(&mut self, record: &Record) {
        let id = record.last_header(MESSAGE_ID).cloned().flatten();
        self.only_ids.push(Record {
            headers: vec![(MESSAGE_ID.into(), id)],
            ..Record::default()
        });
    }

    /// Drops a held record.
    pub(crate) fn cancel(&mut self, timer: &TimerEntry, action: CancelAction) {
        let TimerKey { due, id } = timer.key;
        let due = Some(due);
        self.dropped.push(CancelEntry { id, due, action });
    }

    /// Drops a held record that has missed its deadline.
    pub(crate) fn expire(&mut self, timer: &TimerEntry) {
        self.request_id = Bytes::from_static(EXPIRED);
        self.cancel(timer, CancelAction::Cancelled);
    }

    /// Returns the size of the records to hold.
    pub(crate) fn hold_bytes(&self) -> usize {
        self.hold_bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.holds.is_empty() && self.only_ids.is_empty() && self.dropped.is_empty()
    }

    /// Returns the unit, and the records that it holds. The records of `fire` have the first offsets.
    pub(crate) fn build(
        self,
        fire: Option<Frame>,
        now: TimestampMs,
    ) -> Result<(Unit, NewHolds), RecordError> {
        let mut offsets = fire.as_ref().map_or(0, |fire| fire.header.records_count);
        let mut holds = Holds::with_room_for(self.hold_bytes);
        for (mut hold, encoded) in self.holds {
            hold.offset_delta = offsets;
            holds.push(hold, &RecordRef::read(&encoded)?, None);
            offsets += 1;
        }
        for mut record in self.only_ids {
            (record.offset_delta, record.timestamp_delta) = (offsets, now.0);
            holds.push_replaced(&record);
            offsets += 1;
        }
        let cancel = CancelFrame {
            request_id: self.request_id,
            entries: self.dropped,
            undo_from: None,
        };
        let header = BatchHeader::plain(offsets.max(1), now.0);
        let rest = self.settled.into_iter().chain(fire);
        let frames = opened_by_hold(&header, &holds, (cancel, rest), None, now);
        Ok((Unit { frames }, NewHolds::of(&holds)))
    }
}

pub(crate) fn encoded(record: &Record) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(record.encoded_len());
    record.encode(&mut bytes);
    bytes
}
