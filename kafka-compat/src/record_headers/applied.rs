//! Writes and reads the header `chronos-applied`, by which the broker recognizes commands that a consumer has copied (ADR 24).

use common::applied::{self, AFTER, AT, DEADLINE, ENTRY_LEN, ID, KEY, SPREAD, entry};

use super::{ChronosHeaders, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD};

/// Returns the value of the header for a record whose only command is this message id.
pub fn applied_id(id: &[u8]) -> [u8; ENTRY_LEN] {
    entry(ID, id)
}

impl ChronosHeaders<'_> {
    /// Writes the value of the header for the commands of the record. Returns false if the record needs no new header: it has no commands, or
    /// this value already.
    pub(crate) fn write_applied(&self, out: &mut Vec<u8>) -> bool {
        out.clear();
        for (letter, value) in [
            (ID, self.message_id),
            (KEY, self.schedule_key),
            (AT, self.deliver_at),
            (AFTER, self.deliver_after),
            (SPREAD, self.spread),
            (DEADLINE, self.deadline),
        ] {
            if let Some(value) = value {
                out.extend_from_slice(&entry(letter, value));
            }
        }
        !out.is_empty() && self.applied != Some(out)
    }

    fn is_copied(&self, letter: u8, value: Option<&[u8]>) -> bool {
        applied::is_copied(self.applied, letter, value)
    }

    /// Returns whether the record is stored as it is, like a delivered one that returns from a backup.
    pub(crate) fn is_restored(&self) -> bool {
        applied::is_restored(self.applied)
    }

    /// Returns whether the message id has acted before.
    pub(crate) fn has_copied_id(&self) -> bool {
        self.is_copied(ID, self.message_id)
    }

    /// Returns whether the schedule key has acted before.
    pub(crate) fn has_copied_key(&self) -> bool {
        !self.has_implied_key && self.is_copied(KEY, self.schedule_key)
    }

    /// Returns whether the deadline has acted before.
    pub(crate) fn has_copied_deadline(&self) -> bool {
        self.is_copied(DEADLINE, self.deadline)
    }

    /// Returns the headers without the times that have acted before. A copied schedule key is removed only beside a cancel by schedule id, with
    /// which it would be refused.
    pub(crate) fn without_copied_times(self) -> Self {
        let new = |letter, value| Option::filter(value, |_| !self.is_copied(letter, value));
        let cancels_by_id = self.cancel.is_some() && !self.cancels_by_key();
        Self {
            deliver_at: new(AT, self.deliver_at),
            deliver_after: new(AFTER, self.deliver_after),
            spread: new(SPREAD, self.spread),
            deadline: new(DEADLINE, self.deadline),
            schedule_key: (self.schedule_key).filter(|_| !(cancels_by_id && self.has_copied_key())),
            ..self
        }
    }

    /// Returns the headers that say when a one-time record is delivered, with their values.
    pub(super) fn times(&self) -> [(&'static str, Option<&[u8]>); 4] {
        [
            (DELIVER_AT, self.deliver_at),
            (DELIVER_AFTER, self.deliver_after),
            (DELIVER_SPREAD, self.spread),
            (DELIVER_BY, self.deadline),
        ]
    }

    /// Returns whether one of the [times](Self::times) is set.
    pub(crate) fn has_time(&self) -> bool {
        self.times().iter().any(|(_, value)| value.is_some())
    }

    /// Returns whether a header of the record is a time that does not count. A held record must not keep it, since its headers are read again.
    pub(crate) fn ignores(&self, name: &[u8]) -> bool {
        let is_unset =
            |(time, value): &(&str, Option<_>)| value.is_none() && time.as_bytes() == name;
        self.applied.is_some() && self.times().iter().any(is_unset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_stays() {
        // The check value of CRC32C.
        assert_eq!(&applied_id(b"123456789"), b"ie3069283");
        assert_eq!(&applied_id(b"\"123456789\""), b"ie3069283");
    }
}
