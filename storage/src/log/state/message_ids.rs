//! Notes whether records of a log can have message ids. If not, nobody has to read the log for them.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::AcqRel};

use common::units::Offset;

/// The offset that stands for none.
pub(crate) const NONE: i64 = -1;

/// Whether records can have message ids.
#[derive(Debug)]
pub(crate) struct MessageIdNote {
    pub(crate) possible: AtomicBool,
    /// Whether that is possible only because nobody has read the records.
    pub(crate) is_unread: AtomicBool,
    pub(crate) none_below: AtomicI64,
}

impl MessageIdNote {
    /// `none_below`: no record below this offset has an id; `None` if that is not known.
    pub(crate) fn new(none_below: Option<Offset>, has_unread_end: bool) -> Self {
        Self {
            possible: AtomicBool::new(none_below.is_none() || has_unread_end),
            is_unread: AtomicBool::new(true),
            none_below: AtomicI64::new(none_below.map_or(NONE, |offset| offset.0)),
        }
    }

    /// Notes that the log ends here, and that other records follow.
    pub(crate) fn truncated(&self, end: Offset) {
        self.none_below.fetch_min(end.0, AcqRel);
    }
}
