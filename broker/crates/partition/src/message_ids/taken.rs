//! The record that has a message id, and how the index stores it.

use common::units::Offset;
use storage::kv::runs;

/// A forgotten id is stored with this offset. It is not removed, since an older run of the index may still have it.
const FORGOTTEN: i64 = -1;

/// The record that has a message id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Taken {
    /// The record's offset, as in the response to its producer. For a held record, it is the schedule id.
    pub offset: Offset,
    /// When the record was accepted. The window begins then.
    pub at_ms: i64,
}

/// The state of a message id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    /// No record has the id, or only one that is older than the window.
    Never,
    /// A record has the id.
    Taken(Taken),
    /// A record of an open transaction has the id.
    Open {
        /// The producer of the transaction.
        producer_id: i64,
        /// The record's offset.
        offset: Offset,
    },
}

impl Seen {
    /// Returns whether both hashes are taken, and this one not before the other. See `MessageIdHash::of_held`.
    pub(super) fn is_since(self, other: Self) -> bool {
        let offset = |seen| match seen {
            Self::Never => None,
            Self::Taken(Taken { offset, .. }) | Self::Open { offset, .. } => Some(offset),
        };
        offset(other).is_some() && offset(self) >= offset(other)
    }
}

impl Taken {
    /// Returns the entry of an id that was forgotten at this time.
    pub fn forgotten(at_ms: i64) -> Self {
        let offset = Offset(FORGOTTEN);
        Self { offset, at_ms }
    }

    /// Returns whether the record still has the id: the id was not forgotten, and the record is not older than the window.
    pub fn counts(&self, now_ms: i64, window_ms: i64) -> bool {
        self.offset.0 != FORGOTTEN && !self.is_past(now_ms, window_ms)
    }

    /// Returns whether the record is older than the window. If the clock was set back, the record counts as younger, never as older.
    pub fn is_past(&self, now_ms: i64, window_ms: i64) -> bool {
        now_ms.saturating_sub(self.at_ms) >= window_ms
    }

    pub(super) fn to_value(self) -> runs::Value {
        let both = u128::from(self.offset.0.cast_unsigned()) << 64
            | u128::from(self.at_ms.cast_unsigned());
        both.to_be_bytes()
    }

    pub(super) fn from_value(value: &runs::Value) -> Self {
        let both = u128::from_be_bytes(*value);
        let half = |shift: u32| {
            let bits = (both >> shift) & u128::from(u64::MAX);
            u64::try_from(bits).unwrap_or(0).cast_signed()
        };
        Self {
            offset: Offset(half(64)),
            at_ms: half(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_entry_is_read_back() {
        for (offset, at_ms) in [
            (0, 0),
            (7, -5),
            (i64::MAX, i64::MIN),
            (-1, 1_800_000_000_000),
        ] {
            let offset = Offset(offset);
            let taken = Taken { offset, at_ms };
            assert_eq!(Taken::from_value(&taken.to_value()), taken);
        }
    }

    #[test]
    fn an_id_counts_for_as_long_as_the_window_is() {
        let taken = Taken {
            offset: Offset(3),
            at_ms: 1_000,
        };
        let counts = |now_ms, window_ms| taken.counts(now_ms, window_ms);
        assert!(counts(1_000, 1) && counts(1_009, 10) && !counts(1_010, 10));
        assert!(counts(0, 10), "the clock was set back");
        assert!(!counts(i64::MAX, 10) && !counts(1_000, 0));
        assert!(!Taken::forgotten(1_000).counts(1_000, 10));
    }
}
