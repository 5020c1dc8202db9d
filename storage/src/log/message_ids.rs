//! Notes whether records of a log can have message ids. If not, nobody has to read the log for them.

use std::sync::atomic::{
    AtomicBool, AtomicI64,
    Ordering::{AcqRel, Relaxed},
};

use super::log::Log;
use crate::units::Offset;

/// The offset that stands for none.
const NONE: i64 = -1;

/// Whether records can have message ids.
#[derive(Debug)]
pub(super) struct MessageIdNote {
    possible: AtomicBool,
    /// Whether that is possible only because nobody has read the records.
    is_unread: AtomicBool,
    none_below: AtomicI64,
}

impl MessageIdNote {
    /// `none_below`: no record below this offset has an id; `None` if that is not known.
    pub(super) fn new(none_below: Option<Offset>, has_unread_end: bool) -> Self {
        Self {
            possible: AtomicBool::new(none_below.is_none() || has_unread_end),
            is_unread: AtomicBool::new(true),
            none_below: AtomicI64::new(none_below.map_or(NONE, |offset| offset.0)),
        }
    }

    /// Notes that the log ends here, and that other records follow.
    pub(super) fn truncated(&self, end: Offset) {
        self.none_below.fetch_min(end.0, AcqRel);
    }
}

impl Log {
    /// Returns the offset below which no record has a message id; `None` if they could have one.
    pub fn no_ids_below(&self) -> Option<Offset> {
        let below = self.message_ids.none_below.load(Relaxed);
        (below != NONE).then_some(Offset(below))
    }

    /// Returns whether records can have message ids.
    pub fn may_have_message_ids(&self) -> bool {
        self.message_ids.possible.load(Relaxed)
    }

    /// Returns whether [`Self::has_message_ids`] was called since the log was opened.
    pub fn expects_message_ids(&self) -> bool {
        self.may_have_message_ids() && !self.message_ids.is_unread.load(Relaxed)
    }

    /// Notes that records can have message ids: those that are appended from here on, and those that no [`Self::walk`] has read. All later
    /// checkpoints of the log say so.
    pub fn has_message_ids(&self) {
        self.message_ids.is_unread.store(false, Relaxed);
        self.message_ids.possible.store(true, Relaxed);
    }

    /// Notes that no record of the log has a message id. Nothing may be appended meanwhile.
    pub fn has_no_message_ids(&self) {
        let end = self.offsets().log_end;
        self.message_ids.none_below.store(end.0, Relaxed);
        self.message_ids.possible.store(false, Relaxed);
    }
}
