//! Tells an operator why a partition of the inbox waits.

use super::Cursor;

/// A partition that is behind and has not moved for this time has a problem.
const STALL_MS: i64 = 30_000;

/// A partition that has records to pull, and has not moved.
#[derive(Clone, Copy, Debug)]
pub(super) struct Standstill {
    /// The first offset that is not pulled.
    offset: i64,
    since_ms: i64,
}

impl Cursor {
    /// Notes since when the partition has not moved although it is behind.
    pub(in crate::pull) fn watch_progress(&mut self, is_paused: bool, now: i64) {
        let Some(inbox) = &self.bounds else { return };
        let offset = self.mark.next;
        if is_paused || offset >= inbox.end {
            self.standstill = None;
        } else if self.standstill.is_none_or(|known| known.offset != offset) {
            self.standstill = Some(Standstill {
                offset,
                since_ms: now,
            });
        }
    }

    /// Returns why the partition waits.
    pub(in crate::pull) fn problem(&self, ids_since: i64, now: i64) -> Option<String> {
        if self.bounds.is_none() {
            return Some("this partition of the inbox has no leader".into());
        }
        if let Some(question) = self.question(ids_since) {
            return Some(question);
        }
        let standstill = self.standstill?;
        if let Some(offset) = self.unreadable_at {
            return Some(format!(
                "the inbox has an unreadable batch at offset {offset}; let an intact replica lead there, or delete the records up to the end of that batch"
            ));
        }
        let why = if self.own_epoch.is_none() {
            "the partition in this cluster has no leader"
        } else if let Some(refusal) = &self.refusal {
            refusal
        } else if now - standstill.since_ms > STALL_MS {
            "the inbox sends no records; a transaction may be open there"
        } else {
            return None;
        };
        Some(format!("waits at offset {}: {why}", standstill.offset))
    }

    /// Returns the decision of an operator for which the partition waits.
    fn question(&self, ids_since: i64) -> Option<String> {
        if let Some(lost) = self.lost() {
            Some(format!(
                "the inbox has removed the unread offsets {} to {}; to continue without them, run chronosctl pull resume --skip-lost",
                lost.start,
                lost.end - 1
            ))
        } else if self.may_double(ids_since) {
            Some(format!(
                "records from offset {} on may have been pulled before, and their message ids have left chronos.dedup.window.ms; to continue, run chronosctl pull resume --accept-duplicates",
                self.mark.next
            ))
        } else {
            None
        }
    }
}
