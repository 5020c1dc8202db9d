//! Decides what a record does without headers, if its topic or its pull job has a default delay, or takes record keys as schedule keys (ADR 43).

use std::{borrow::Cow, fmt::Write};

use sha2::{Digest, Sha256};

use crate::headers::ID_LEN_MAX;

/// The topic setting for [`RecordDefaults::delay_ms`].
pub const DELAY_SETTING: &str = "chronos.deliver.after.ms";
/// The topic setting for [`RecordDefaults::key_is_schedule_key`].
pub const KEY_SETTING: &str = "chronos.key.is.schedule.key";

/// The topic setting that says whether a tombstone which cancels its key is stored, too.
pub const TOMBSTONES_SETTING: &str = "chronos.tombstones";

/// The settings that stand in for the headers which a record lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordDefaults {
    /// The delay of a record without a time of its own; 0 for none.
    pub delay_ms: i64,
    /// Whether the record key is the schedule key, and a tombstone cancels.
    pub key_is_schedule_key: bool,
}

/// The request that the headers of a record make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnRequest {
    /// The record has no delivery time, and cancels nothing. It can have a spread and a deadline.
    None,
    /// The record has a delivery time, a delay or a rule.
    Time,
    /// The record cancels by a schedule key.
    CancelByKey,
    /// The record cancels by a schedule id.
    CancelById,
}

/// The parts of a record that decide which defaults apply to it.
#[derive(Clone, Copy, Debug)]
pub struct RecordFacts<'a> {
    /// The record key.
    pub key: Option<&'a [u8]>,
    /// Whether the value is null.
    pub is_tombstone: bool,
    /// Whether a header sets a schedule key.
    pub has_schedule_key: bool,
    /// The request of its headers.
    pub request: OwnRequest,
}

/// The action that the defaults add to a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImpliedAction {
    /// The record does what its headers say.
    None,
    /// The record is held for so many milliseconds.
    Delay(i64),
    /// The record is a tombstone, and cancels the held record of its schedule key.
    Cancel,
}

/// The commands that the defaults add to a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Implied<'a> {
    /// The schedule key that the record key stands for.
    pub schedule_key: Option<Cow<'a, [u8]>>,
    /// The added action.
    pub action: ImpliedAction,
}

impl RecordDefaults {
    /// Returns whether the defaults can change a record.
    pub fn is_set(self) -> bool {
        self.delay_ms > 0 || self.key_is_schedule_key
    }

    /// Returns the commands that a record gains. Its own headers win.
    pub fn implied(self, record: RecordFacts<'_>) -> Implied<'_> {
        let key = (record.key).filter(|key| self.key_is_schedule_key && !key.is_empty());
        let action = match record.request {
            OwnRequest::None if record.is_tombstone && key.is_some() => ImpliedAction::Cancel,
            OwnRequest::None if self.delay_ms > 0 => ImpliedAction::Delay(self.delay_ms),
            _ => ImpliedAction::None,
        };
        let needs_key = !record.has_schedule_key && record.request != OwnRequest::CancelById;
        Implied {
            schedule_key: key.filter(|_| needs_key).and_then(schedule_key_of),
            action,
        }
    }
}

/// Returns the schedule key that a record key stands for; `None` for an empty one. A key that is too long becomes `sha256:` and its hash in
/// hex. **This is a disk format**: held records have these keys.
pub fn schedule_key_of(record_key: &[u8]) -> Option<Cow<'_, [u8]>> {
    match record_key.len() {
        0 => None,
        1..=ID_LEN_MAX => Some(record_key.into()),
        _ => {
            let mut key = String::from("sha256:");
            for byte in Sha256::digest(record_key) {
                let _infallible = write!(key, "{byte:02x}");
            }
            Some(key.into_bytes().into())
        }
    }
}

/// Fails if a node with this `schedule.max.delay.ms` would refuse each record that gets a default delay.
pub fn check_delay(delay_ms: i64, max_delay_ms: i64) -> Result<(), String> {
    if delay_ms <= max_delay_ms {
        return Ok(());
    }
    Err(format!(
        "the delay is longer than schedule.max.delay.ms ({max_delay_ms}); choose a shorter one, or raise that setting"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_key_is_hashed_as_sha256sum_does() {
        let longest = [b'a'; ID_LEN_MAX];
        assert_eq!(schedule_key_of(&longest).as_deref(), Some(&longest[..]));
        assert_eq!(schedule_key_of(b""), None);
        assert_eq!(
            schedule_key_of(&[b'a'; ID_LEN_MAX + 1]).as_deref(),
            Some(&b"sha256:e8d95cc2b4bc198c54b40bd214df958afb65f5e73d2c2eafe0593cf5c635c1f0"[..])
        );
    }
}
