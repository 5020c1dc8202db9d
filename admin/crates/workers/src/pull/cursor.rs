//! Decides where a partition of the inbox continues, and which of its records are sent.
//!
//! Offsets alone cannot decide that. After an unclean election or a restore, the inbox has other records at offsets that were pulled. So a reader
//! begins at the last pulled record. If the inbox lacks that, the next reader begins further back, until one finds a record that was pulled.
//!
//! ```text
//! Unassigned ──assign──> Probing ──a record that was pulled──> Reading ──an unreadable batch──> Suspended
//!     ^  └──────────────────│──── nothing to look for ────────────^                                 │
//!     └── any other record ─┴────────────────────────── after a pause ──────────────────────────────┘
//! ```

mod problems;
#[cfg(test)]
mod tests;

use std::ops::Range;

use admin_client::wire::EpochEnd;

use self::problems::Standstill;
use super::state::{EarlierMark, Mark, Origin, OwnEnd, Partition};

/// The time between the marks to which a partition can go back.
const MARK_EVERY_MS: i64 = 3_600_000;
/// The number of those marks.
const EARLIER_MARKS: usize = 2;
/// The pause before an unreadable batch is tried again. Each try replaces the reader of all partitions.
const UNREADABLE_PAUSE_MS: i64 = 15_000;
/// After the first failed probe, a reader begins so many offsets before the last pulled record.
const FIRST_PROBE_DISTANCE: i64 = 1_024;
/// Each further failed probe multiplies the distance by this factor.
const PROBE_FACTOR: i64 = 16;

/// The state of a partition in the session's reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The reader does not have the partition, or has begun too late. The next reader gets it.
    Unassigned,
    /// The reader has begun where pulled records should be. Its first record shows whether they are there.
    Probing,
    /// The reader has begun early enough. Each record that is not pulled is sent.
    Reading,
    /// The partition has an unreadable batch. No reader gets it for a while, so that the other partitions continue.
    Suspended { until_ms: i64 },
}

/// Where a new reader begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// At the first offset that is not pulled, because there is no readable record to look for.
    AtNext,
    /// At this offset, which should have a pulled record.
    ProbeAt(i64),
    /// At the first offset of the inbox, because no reader can begin earlier.
    AtFirstOffset,
}

/// The records behind the mark that the node may have, although it has not acked them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InDoubt {
    /// No such record was sent.
    Nothing,
    /// An earlier session may have sent all records that the inbox has. Its end is not known yet.
    UpToInboxEnd,
    /// The records below this offset may have been sent.
    Below(i64),
}

/// The decision about a record of the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The record is not pulled, and is the next one to send.
    Send,
    /// The record was pulled before, or another reader will bring it again.
    Skip,
}

/// The state of a partition in a session.
#[derive(Debug)]
pub(super) struct Cursor {
    /// The progress that the node has stored.
    saved: Partition,
    /// The end of the acked records.
    pub(super) mark: Mark,
    /// The end of the records that were read.
    read: Mark,
    phase: Phase,
    /// How many offsets before the last pulled record a reader begins; `None` until a probe has failed.
    probe_distance: Option<i64>,
    in_doubt: InDoubt,
    /// The offsets of the inbox; `None` while its partition has no leader.
    pub(super) bounds: Option<Range<i64>>,
    /// The leader epoch in which our log is known to have the acked records.
    pub(super) own_epoch: Option<i32>,
    /// Why the node has not taken the last batch.
    pub(super) refusal: Option<String>,
    /// Whether a limit of held records refuses the next record.
    pub(super) is_at_limit: bool,
    /// The offset of the batch for which the partition was suspended, until a reader has passed it.
    unreadable_at: Option<i64>,
    /// The pulled records have turned out to be unreadable while this was the next offset. A reader does not look for them again.
    skips_probe_at: Option<i64>,
    standstill: Option<Standstill>,
}

impl Cursor {
    /// Returns the cursor of a session that begins with this stored progress.
    pub(super) fn new(saved: Partition) -> Self {
        Self {
            mark: saved.mark,
            read: saved.mark,
            phase: Phase::Unassigned,
            probe_distance: None,
            in_doubt: match saved.sent_since {
                Some(_) => InDoubt::UpToInboxEnd,
                None => InDoubt::Nothing,
            },
            bounds: None,
            own_epoch: None,
            refusal: None,
            is_at_limit: false,
            unreadable_at: None,
            skips_probe_at: None,
            standstill: None,
            saved,
        }
    }

    /// Notes the offsets that the inbox has.
    pub(super) fn set_bounds(&mut self, bounds: Option<Range<i64>>) {
        if let (InDoubt::UpToInboxEnd, Some(bounds)) = (self.in_doubt, &bounds) {
            self.in_doubt = InDoubt::Below(bounds.end);
        }
        self.bounds = bounds;
    }

    /// Returns whether our log lacks acked records. `log` says where their leader epoch ends there.
    pub(super) fn is_ahead_of_own_log(&self, log: &EpochEnd) -> bool {
        self.mark.own.is_some_and(|acked| {
            let has_new_leader = acked.leader_epoch < log.current_epoch;
            has_new_leader && log.offset.is_some_and(|end| end < acked.offset)
        })
    }

    /// Begins again at the latest stored mark that our log may still have.
    pub(super) fn go_back(&mut self) {
        let mut saved = self.saved.clone();
        let is_saved_mark_lost = saved.mark.own == self.mark.own;
        if is_saved_mark_lost {
            match saved.earlier.pop() {
                Some(earlier) => {
                    saved.mark = earlier.mark;
                    saved.sent_since = Some(earlier.sent_since);
                }
                // The partition cannot go back any further.
                None => saved.mark.own = None,
            }
        }
        *self = Self::new(saved);
    }

    /// Returns whether a reader must be created for the partition.
    pub(super) fn needs_reader(&self) -> bool {
        self.phase == Phase::Unassigned && self.bounds.is_some() && self.lost().is_none()
    }

    /// Gives the partition to a new reader. Returns the offset at which it begins; `None` if it must leave the partition out.
    pub(super) fn assign(&mut self) -> Option<i64> {
        if matches!(self.phase, Phase::Suspended { .. }) {
            return None;
        }
        // The records that the last reader has brought are dropped with it.
        self.phase = Phase::Unassigned;
        self.read = self.mark;
        if self.lost().is_some() {
            return None;
        }
        let inbox = self.bounds.clone()?;
        match self.start_in(&inbox) {
            Start::AtNext => {
                self.phase = Phase::Reading;
                Some(self.mark.next)
            }
            Start::ProbeAt(offset) => {
                self.phase = Phase::Probing;
                Some(offset)
            }
            Start::AtFirstOffset => {
                self.phase = Phase::Reading;
                Some(inbox.start)
            }
        }
    }

    /// Decides where a reader begins in an inbox with these offsets.
    fn start_in(&self, inbox: &Range<i64>) -> Start {
        let next = self.mark.next;
        let is_inbox_long_enough = next <= inbox.end;
        let is_last_unreadable = self.skips_probe_at == Some(next);
        let has_nothing_to_find =
            self.mark.last_offset().is_none() && self.probe_distance.is_none();
        if is_inbox_long_enough && (is_last_unreadable || has_nothing_to_find) {
            return Start::AtNext;
        }

        let last_pulled = self.mark.last_offset().unwrap_or(next);
        let latest_possible = last_pulled.min(inbox.end - 1);
        let offset = latest_possible.saturating_sub(self.probe_distance.unwrap_or(0));
        if offset > inbox.start {
            Start::ProbeAt(offset)
        } else {
            Start::AtFirstOffset
        }
    }

    /// Decides about the next record of the reader.
    pub(super) fn on_record(&mut self, record: Origin) -> Verdict {
        if self
            .unreadable_at
            .is_some_and(|offset| offset <= record.offset)
        {
            self.unreadable_at = None;
        }
        if self.phase == Phase::Probing {
            if self.has_begun_early_enough(record) {
                self.phase = Phase::Reading;
            } else {
                self.probe_further_back();
            }
        }
        if self.phase == Phase::Reading && self.read.lacks(record) {
            self.read.pass(record);
            Verdict::Send
        } else {
            Verdict::Skip
        }
    }

    /// Returns whether all records before the first one of a probe are pulled.
    fn has_begun_early_enough(&self, first: Origin) -> bool {
        let is_pulled = !self.read.lacks(first);
        // Compaction can have removed the last pulled record. A later one of the same leader epoch shows that the log is the same.
        let follows_last = first.epoch == self.read.last.epoch
            && self
                .read
                .last_offset()
                .is_some_and(|last| last < first.offset);
        is_pulled || follows_last
    }

    fn probe_further_back(&mut self) {
        self.phase = Phase::Unassigned;
        self.probe_distance = Some(match self.probe_distance {
            None => FIRST_PROBE_DISTANCE,
            Some(distance) => distance.saturating_mul(PROBE_FACTOR),
        });
    }

    /// Notes the position of a reader whose records are all acked. It has passed markers and aborted records, too.
    pub(super) fn reach(&mut self, position: i64) {
        let is_at_end = self
            .bounds
            .as_ref()
            .is_some_and(|inbox| position >= inbox.end);
        match self.phase {
            Phase::Reading => self.mark.next = self.mark.next.max(position),
            // The probe has found no record at all.
            Phase::Probing if is_at_end => self.probe_further_back(),
            Phase::Probing | Phase::Unassigned | Phase::Suspended { .. } => {}
        }
    }

    /// Returns whether all records below this offset are acked.
    pub(super) fn has_reached(&self, offset: i64) -> bool {
        self.phase == Phase::Reading && self.bounds.is_some() && self.mark.next >= offset
    }

    /// Notes that the reader has failed on the batch at this offset.
    pub(super) fn on_unreadable(&mut self, offset: i64, now: i64) {
        let next = self.mark.next;
        let is_pulled = offset < next;
        if is_pulled && self.skips_probe_at != Some(next) {
            // Only the probe needs this batch, so the next reader begins behind it.
            self.skips_probe_at = Some(next);
            self.phase = Phase::Unassigned;
        } else {
            self.unreadable_at = Some(offset);
            self.phase = Phase::Suspended {
                until_ms: now + UNREADABLE_PAUSE_MS,
            };
        }
    }

    /// Ends a suspension whose time is over.
    pub(super) fn resume_if_due(&mut self, now: i64) {
        if matches!(self.phase, Phase::Suspended { until_ms } if until_ms <= now) {
            self.phase = Phase::Unassigned;
        }
    }

    /// Returns whether the records that were read may be sent now.
    pub(super) fn may_send(&self, ids_since: i64) -> bool {
        self.phase == Phase::Reading && self.own_epoch.is_some() && !self.may_double(ids_since)
    }

    /// Notes that the records up to `last` are done, and where our log ends with them.
    pub(super) fn ack(&mut self, last: Origin, own_end: Option<i64>) {
        assert!(
            self.saved.sent_since.is_some(),
            "the stored progress must announce records before they are sent"
        );
        self.mark.pass(last);
        self.note_own_end(own_end);
        self.refusal = None;
        self.is_at_limit = false;
        self.probe_distance = None;
    }

    /// Notes where our log ends with an acked record, so that the next save makes it durable.
    pub(super) fn note_own_end(&mut self, own_end: Option<i64>) {
        let known_end = self.mark.own.map(|known| known.offset);
        self.mark.own = match (self.own_epoch, own_end.max(known_end)) {
            (Some(leader_epoch), Some(offset)) => Some(OwnEnd {
                leader_epoch,
                offset,
            }),
            _ => None,
        };
    }

    /// Notes that the records which were read may be stored without an ack.
    pub(super) fn doubt(&mut self) {
        self.in_doubt = match self.in_doubt {
            InDoubt::Nothing => InDoubt::Below(self.read.next),
            InDoubt::Below(end) => InDoubt::Below(end.max(self.read.next)),
            InDoubt::UpToInboxEnd => InDoubt::UpToInboxEnd,
        };
    }

    fn is_next_in_doubt(&self) -> bool {
        match self.in_doubt {
            InDoubt::Nothing => false,
            InDoubt::UpToInboxEnd => true,
            InDoubt::Below(end) => self.mark.next < end,
        }
    }

    /// Returns whether the next record may have been sent before `ids_since`, from which on the topic has all message ids.
    fn may_double(&self, ids_since: i64) -> bool {
        self.is_next_in_doubt() && self.saved.sent_since.is_some_and(|since| since < ids_since)
    }

    /// Lets the partition continue although its next records may become duplicates.
    pub(super) fn accept_duplicates(&mut self, ids_since: i64) {
        if self.may_double(ids_since) {
            self.in_doubt = InDoubt::Nothing;
        }
    }

    /// Returns the unread offsets that the inbox has removed.
    fn lost(&self) -> Option<Range<i64>> {
        let lost = self.mark.next..self.bounds.as_ref()?.start;
        // A reader that has the partition may have read them in time.
        (self.phase == Phase::Unassigned && !lost.is_empty()).then_some(lost)
    }

    /// Continues behind the lost offsets, and returns them.
    pub(super) fn skip_lost(&mut self) -> Option<Range<i64>> {
        let lost = self.lost()?;
        self.mark.next = lost.end;
        Some(lost)
    }

    /// Returns whether the node has stored the mark.
    pub(super) fn is_saved(&self) -> bool {
        self.mark == self.saved.mark
    }

    /// Returns the progress to store. `will_send` says whether further records may be sent before the next call.
    pub(super) fn save(&mut self, will_send: bool, now: i64) -> Partition {
        self.saved.mark = self.mark;
        self.saved.sent_since = match self.saved.sent_since {
            Some(since) if self.is_next_in_doubt() => Some(since),
            _ => will_send.then_some(now),
        };

        let sent_since = self.saved.sent_since.unwrap_or(now);
        let earlier = &mut self.saved.earlier;
        if earlier
            .last()
            .is_none_or(|latest| sent_since - latest.sent_since > MARK_EVERY_MS)
        {
            earlier.push(EarlierMark {
                mark: self.mark,
                sent_since,
            });
            earlier.drain(..earlier.len().saturating_sub(EARLIER_MARKS));
        }
        self.saved.clone()
    }

    /// Panics if the progress breaks a rule on which exactly-once delivery depends.
    #[cfg(test)]
    fn assert_invariants(&self) {
        let earlier = &self.saved.earlier;
        let marks = [self.mark, self.read, self.saved.mark].into_iter();
        for mark in marks.chain(earlier.iter().map(|earlier| earlier.mark)) {
            assert!(
                mark.last.offset < mark.next,
                "a mark lies behind its last record"
            );
        }
        assert!(
            self.mark.last == self.saved.mark.last || self.saved.sent_since.is_some(),
            "the stored progress announces each record that was sent behind it"
        );
        assert!(
            self.in_doubt != InDoubt::UpToInboxEnd || self.bounds.is_none(),
            "the first known end of the inbox limits the records in doubt"
        );
        assert!(
            earlier.len() <= EARLIER_MARKS
                && earlier.is_sorted_by(|a, b| b.sent_since - a.sent_since > MARK_EVERY_MS),
            "the earlier marks are few, and far apart"
        );
    }
}
