//! Reads and writes COMMANDS frames.

use bytes::{Buf, BufMut, Bytes};
use common::units::{DueTime, Offset, ScheduleId, TimestampMs};

use super::{
    FrameError, FrameFormat, KIND_COMMANDS, alone, kind, narrow, put_format, put_sized, sized,
};
use crate::batch::{ATTR_HIDDEN, ATTR_TRANSACTIONAL, BatchHeader, BatchView, seal_header};

/// The size of the fields that each entry has before its key.
const ENTRY_HEAD_LEN: usize = 33;
const NO_RECORD: i64 = -1;

/// The name by which a producer cancels or replaces a held record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CancelTarget {
    /// The record with this schedule id.
    Id(ScheduleId),
    /// The record with this schedule key.
    Key(Bytes),
}

/// The record that takes the place of the one that a command drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    /// The command is a cancel.
    None,
    /// The successor gets no key from the command: it is stored at once, is cancelled again, or is held outside transactions.
    Unheld,
    /// The record of the command is held, and gets the schedule key.
    Held {
        /// The due time in its HOLD.
        due: DueTime,
        /// The kind of the record.
        kind: HeldKind,
    },
    /// The unit that settles an upsert holds another occurrence in place of its record.
    HeldAgain {
        /// The schedule id of that occurrence. [`CommandsFrame::settled_at`] sets it.
        id: ScheduleId,
        /// The due time in its HOLD.
        due: DueTime,
    },
}

/// The kind of a held successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldKind {
    /// A record that is delivered once.
    OneTime,
    /// A schedule that takes the count and the pause over from the record of its key.
    Upsert {
        /// The first planned time that it had at its arrival, for a key without a schedule.
        first_ms: i64,
    },
    /// A schedule that begins anew, because its transaction has cancelled or replaced the one before.
    Restart,
}

/// A cancel, or a record with a schedule key. In a transaction, it takes effect at the commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Command {
    /// An offset of the command's unit, which orders the commands of different transactions. It is the schedule id of a held successor.
    pub offset: Offset,
    /// The held record that the commit drops, and its due time when the command came to name it.
    pub named: Option<(ScheduleId, DueTime)>,
    /// The record that follows it.
    pub successor: Successor,
}

impl Command {
    /// Returns a cancel that has found no record. It only tells an undo that the record is not wanted.
    pub fn unfound(target: &CancelTarget, offset: Offset) -> Self {
        let named = match target {
            CancelTarget::Id(id) => Some((*id, DueTime(NO_RECORD))),
            CancelTarget::Key(_) => None,
        };
        Self {
            offset,
            named,
            successor: Successor::None,
        }
    }

    /// Returns the record that the command names, unless that was gone when the command arrived.
    pub fn named_held(&self) -> Option<(ScheduleId, DueTime)> {
        self.named.filter(|(_, due)| due.0 != NO_RECORD)
    }

    /// Returns the schedule id of a held successor, and the due time in its HOLD.
    pub fn held_successor(&self) -> Option<(ScheduleId, DueTime)> {
        match self.successor {
            Successor::Held { due, .. } => Some((ScheduleId(self.offset.0), due)),
            Successor::HeldAgain { id, due } => Some((id, due)),
            Successor::None | Successor::Unheld => None,
        }
    }

    /// Returns whether the successor is an occurrence of a recurring schedule.
    pub fn repeats(&self) -> bool {
        match self.successor {
            Successor::Held { kind, .. } => kind != HeldKind::OneTime,
            Successor::HeldAgain { .. } => true,
            Successor::None | Successor::Unheld => false,
        }
    }

    /// Returns the [first time](HeldKind::Upsert) of a schedule that takes over from the record of its key; `None` for any other command.
    pub fn first_of_upsert(&self) -> Option<i64> {
        match self.successor {
            Successor::Held {
                kind: HeldKind::Upsert { first_ms },
                ..
            } => Some(first_ms),
            _ => None,
        }
    }
}

/// A COMMANDS frame. If its header is transactional, the commands wait for the commit. Otherwise they take effect with its unit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandsFrame {
    /// The commands, each with its target.
    pub entries: Vec<(CancelTarget, Command)>,
}

impl CommandsFrame {
    /// Reads a COMMANDS frame; `None` for any other frame.
    pub fn parse(view: &BatchView) -> Result<Option<Self>, FrameError> {
        let header = &view.header;
        if !header.is_hidden() {
            return Ok(None);
        }
        let mut b = view.records();
        if kind(&mut b)? != KIND_COMMANDS {
            return Ok(None);
        }
        let count = b.try_get_u32().map_err(|_| FrameError::Cut)? as usize;
        let mut entries = Vec::with_capacity(count.min(b.remaining() / ENTRY_HEAD_LEN));
        for index in 0..count {
            entries.push(read_entry(&mut b, index)?);
        }
        let frame = Self { entries };
        let base = Offset(header.base_offset);
        Ok(Some(if header.is_transactional() {
            frame.at(base)
        } else {
            frame.settled_at(base)
        }))
    }

    /// Returns the settled commands of a unit with this base offset. Its HOLD has the successors that are held again, in their order.
    #[must_use]
    pub fn settled_at(mut self, base: Offset) -> Self {
        let mut next = base.0;
        for (_, command) in &mut self.entries {
            if let Successor::HeldAgain { id, .. } = &mut command.successor {
                *id = ScheduleId(next);
                next = next.saturating_add(1);
            }
        }
        self
    }

    /// Returns the commands of a produced batch whose unit has this base offset. Until then, their offsets count from 0.
    #[must_use]
    pub fn at(mut self, base: Offset) -> Self {
        for (_, command) in &mut self.entries {
            command.offset = Offset(command.offset.0.saturating_add(base.0));
        }
        self
    }

    /// Returns the frame for the unit of a produced batch, which has the header `original`.
    pub fn undecided(&self, original: &BatchHeader, now: TimestampMs) -> (BatchHeader, Bytes) {
        let body = self.encode();
        let header = BatchHeader {
            attributes: ATTR_HIDDEN | ATTR_TRANSACTIONAL,
            last_offset_delta: 0,
            producer_id: original.producer_id,
            producer_epoch: original.producer_epoch,
            ..BatchHeader::plain(i32::try_from(self.entries.len()).unwrap_or(i32::MAX), now.0)
        };
        (seal_header(header, &body), body)
    }

    /// Returns the frame for the unit in which the commands take effect.
    pub fn settled(&self, now: TimestampMs) -> (BatchHeader, Bytes) {
        let body = self.encode();
        (alone(&body, self.entries.len(), now), body)
    }

    fn encode(&self) -> Bytes {
        let mut body = Vec::new();
        put_format(&mut body, FrameFormat::Commands1);
        body.put_u32(narrow(self.entries.len()));
        for (target, command) in &self.entries {
            let (named, named_due) =
                (command.named).map_or((NO_RECORD, NO_RECORD), |(id, due)| (id.0, due.0));
            let (successor, due) = match command.successor {
                Successor::None => (0, NO_RECORD),
                Successor::Unheld => (1, NO_RECORD),
                Successor::Held {
                    due,
                    kind: HeldKind::OneTime,
                } => (2, due.0),
                Successor::Held {
                    due,
                    kind: HeldKind::Upsert { .. },
                } => (3, due.0),
                Successor::Held {
                    due,
                    kind: HeldKind::Restart,
                } => (4, due.0),
                Successor::HeldAgain { due, .. } => (5, due.0),
            };
            body.put_i64(command.offset.0);
            body.put_i64(named);
            body.put_i64(named_due);
            body.put_u8(successor);
            body.put_i64(due);
            if let Some(first_ms) = command.first_of_upsert() {
                body.put_i64(first_ms);
            }
            match target {
                CancelTarget::Id(_) => put_sized(&mut body, b""),
                CancelTarget::Key(key) => put_sized(&mut body, key),
            }
        }
        body.into()
    }
}

fn read_entry(b: &mut Bytes, index: usize) -> Result<(CancelTarget, Command), FrameError> {
    if b.remaining() < ENTRY_HEAD_LEN {
        return Err(FrameError::Cut);
    }
    let offset = Offset(b.get_i64());
    let named = (ScheduleId(b.get_i64()), DueTime(b.get_i64()));
    let named = Some(named).filter(|(id, _)| id.0 != NO_RECORD);
    let code = b.get_u8();
    let due = DueTime(b.get_i64());
    let held = |kind| Successor::Held { due, kind };
    let successor = match code {
        0 => Successor::None,
        1 => Successor::Unheld,
        2 => held(HeldKind::OneTime),
        3 => held(HeldKind::Upsert {
            first_ms: b.try_get_i64().map_err(|_| FrameError::Cut)?,
        }),
        4 => held(HeldKind::Restart),
        5 => Successor::HeldAgain {
            id: ScheduleId(0),
            due,
        },
        _ => return Err(FrameError::Entry(index)),
    };
    let key = sized(b)?;
    let target = match named {
        _ if !key.is_empty() => CancelTarget::Key(key),
        Some((id, _)) => CancelTarget::Id(id),
        None => return Err(FrameError::Entry(index)),
    };
    let command = Command {
        offset,
        named,
        successor,
    };
    Ok((target, command))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::build_batch;

    fn stored_at(base_offset: i64, (header, body): (BatchHeader, Bytes)) -> BatchView {
        let header = BatchHeader {
            base_offset,
            ..header
        };
        BatchView::parse(build_batch(header, &body)).unwrap()
    }

    #[test]
    fn only_the_offsets_of_undecided_commands_count_from_their_frame() {
        let named = Some((ScheduleId(7), DueTime(70)));
        let key = || CancelTarget::Key(Bytes::from_static(b"k"));
        let due = DueTime(90);
        let held = |kind| Successor::Held { due, kind };
        let again = |id| Successor::HeldAgain {
            id: ScheduleId(id),
            due,
        };
        let commands = [
            (CancelTarget::Id(ScheduleId(7)), named, Successor::None),
            (key(), None, Successor::Unheld),
            (key(), named, held(HeldKind::OneTime)),
            (key(), None, held(HeldKind::Upsert { first_ms: 80 })),
            (key(), None, held(HeldKind::Restart)),
        ];
        let entries = (0..).zip(commands).map(|(at, (target, named, successor))| {
            let command = Command {
                offset: Offset(at),
                named,
                successor,
            };
            (target, command)
        });
        let frame = CommandsFrame {
            entries: entries.collect(),
        };
        let original = BatchHeader {
            producer_id: 5,
            ..BatchHeader::plain(4, 1)
        };
        let undecided = stored_at(500, frame.undecided(&original, TimestampMs(1)));
        let read = CommandsFrame::parse(&undecided).unwrap().unwrap();
        assert_eq!(read, frame.clone().at(Offset(500)));
        assert_eq!(read.entries[2].1.offset, Offset(502));
        assert_eq!(undecided.header.producer_id, 5);

        let mut frame = frame;
        frame.entries[1].1.successor = again(600);
        frame.entries[3].1.successor = again(601);
        let (header, body) = frame.settled(TimestampMs(1));
        let settled = stored_at(600, (header, body.clone()));
        assert_eq!(CommandsFrame::parse(&settled), Ok(Some(frame)));
        let cut = stored_at(600, (header, body.slice(..body.len() - 1)));
        assert_eq!(CommandsFrame::parse(&cut), Err(FrameError::Cut));
    }
}
