//! Reads and writes CANCEL frames.

use bytes::{Buf, BufMut, Bytes};
use common::units::{DueTime, Offset, ScheduleId, TimestampMs};

use super::{FrameError, FrameFormat, KIND_CANCEL, alone, narrow, put_format, read_format};
use crate::batch::{BatchHeader, BatchView};

const CANCEL_ENTRY_LEN: usize = 25;
const CANCEL_ENTRY_LEN_1: usize = 17;
/// The place of the flags' low byte in the body, and its bit for [`CancelFrame::undo_from`].
const FLAGS_AT: usize = 3;
const HAS_UNDO_FROM: u8 = 1;

/// How a CANCEL frame changes a held record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelAction {
    /// The record is never delivered.
    Cancelled,
    /// The record gets another delivery time.
    Rescheduled(DueTime),
    /// A later record with the same schedule key replaces it.
    Replaced,
}

/// An entry of a CANCEL frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CancelEntry {
    /// The schedule id of the record.
    pub id: ScheduleId,
    /// The delivery time until then; `None` in frames of version 1.
    pub due: Option<DueTime>,
    /// The change.
    pub action: CancelAction,
}

/// A CANCEL frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CancelFrame {
    /// The id of the request. A repeated request with it gets the response of the first one.
    pub request_id: Bytes,
    /// The changed records, in order.
    pub entries: Vec<CancelEntry>,
    /// The oldest HOLD of the records, if an operator has cancelled them. The log is [kept](crate::log::Log::kept_for_undo) from there on for a day.
    pub undo_from: Option<Offset>,
}

impl CancelFrame {
    /// Whether a frame with this header can be a CANCEL: it has no producer and takes one offset. Most HOLDs differ in this, so a search for CANCELs
    /// does not have to read them.
    pub fn may_be(header: &BatchHeader) -> bool {
        header.is_hidden() && header.producer_id < 0 && header.last_offset_delta == 0
    }

    /// Returns [`Self::undo_from`] of a frame without reading its entries; `None` for any other frame.
    pub(crate) fn undo_from_of(header: &BatchHeader, body: &[u8]) -> Option<Offset> {
        let is_cancel = header.is_hidden() && body.first() == Some(&KIND_CANCEL);
        let has_field = is_cancel && body.get(FLAGS_AT)? & HAS_UNDO_FROM != 0;
        let field = body.last_chunk().filter(|_| has_field)?;
        Some(Offset(i64::from_be_bytes(*field)))
    }

    /// Reads a CANCEL frame; `None` for any other frame.
    pub fn parse(view: &BatchView) -> Result<Option<Self>, FrameError> {
        if !view.header.is_hidden() {
            return Ok(None);
        }
        let mut b = view.records();
        let has_due = match read_format(&mut b)? {
            FrameFormat::Cancel1 => false,
            FrameFormat::Cancel2 => true,
            FrameFormat::Hold1
            | FrameFormat::Hold2
            | FrameFormat::Hold3
            | FrameFormat::Forget1
            | FrameFormat::Commands1 => return Ok(None),
        };
        let entry_len = if has_due {
            CANCEL_ENTRY_LEN
        } else {
            CANCEL_ENTRY_LEN_1
        };
        if b.remaining() < 2 {
            return Err(FrameError::Cut);
        }
        let id_len = usize::from(b.get_u16());
        if b.remaining() < id_len + 4 {
            return Err(FrameError::Cut);
        }
        let request_id = b.split_to(id_len);
        let count = b.get_u32() as usize;
        if count.saturating_mul(entry_len) > b.remaining() {
            return Err(FrameError::Cut);
        }
        let mut entries = Vec::with_capacity(count);
        for i in 0..count {
            let id = ScheduleId(b.get_i64());
            let action = b.get_u8();
            let due = has_due.then(|| DueTime(b.get_i64()));
            let new_due = DueTime(b.get_i64());
            let action = match action {
                1 => CancelAction::Cancelled,
                2 => CancelAction::Rescheduled(new_due),
                3 => CancelAction::Replaced,
                _ => return Err(FrameError::Entry(i)),
            };
            entries.push(CancelEntry { id, due, action });
        }
        Ok(Some(Self {
            request_id,
            entries,
            undo_from: Self::undo_from_of(&view.header, &view.records()),
        }))
    }

    /// Returns the body of the frame. The header must have [`crate::batch::ATTR_HIDDEN`].
    pub fn encode(&self) -> Bytes {
        let mut body = Vec::new();
        let has_due = self.entries.iter().all(|entry| entry.due.is_some());
        let format = if has_due {
            FrameFormat::Cancel2
        } else {
            FrameFormat::Cancel1
        };
        put_format(&mut body, format);
        body.put_u16(u16::try_from(self.request_id.len()).unwrap_or(u16::MAX));
        body.put_slice(&self.request_id);
        body.put_u32(narrow(self.entries.len()));
        for CancelEntry { id, due, action } in &self.entries {
            body.put_i64(id.0);
            let (code, new_due) = match action {
                CancelAction::Cancelled => (1, -1),
                CancelAction::Rescheduled(new_due) => (2, new_due.0),
                CancelAction::Replaced => (3, -1),
            };
            body.put_u8(code);
            if let Some(due) = due.filter(|_| has_due) {
                body.put_i64(due.0);
            }
            body.put_i64(new_due);
        }
        if let (Some(from), Some(flags)) = (self.undo_from, body.get_mut(FLAGS_AT)) {
            *flags |= HAS_UNDO_FROM;
            body.put_i64(from.0);
        }
        body.into()
    }

    /// Returns a frame to append, which takes one offset.
    pub fn into_frame(self, now: TimestampMs) -> (BatchHeader, Bytes) {
        let body = self.encode();
        (alone(&body, self.entries.len(), now), body)
    }
}
