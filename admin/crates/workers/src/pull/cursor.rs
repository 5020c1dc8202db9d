//! Decides where a partition continues.
//!
//! A reader begins at the last pulled record. If the inbox lacks that, the next one begins further back, until it finds a record that was pulled.

use std::ops::Range;

use admin_client::wire::EpochEnd;

use super::state::{Mark, Origin, Partition};

/// The time between the marks to which a partition can go back.
const MARK_EVERY_MS: i64 = 3_600_000;
/// A partition that is behind and has not moved for this time has a problem.
const STALL_MS: i64 = 30_000;
/// The pause before an unreadable batch is tried again. Each try replaces the reader of all partitions.
const UNREADABLE_PAUSE_MS: i64 = 15_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// No reader has the partition.
    Unassigned,
    /// The next record shows whether the reader has begun early enough.
    Probing,
    Reading,
    /// No reader gets the partition until this time.
    Suspended(i64),
}

/// The state of a partition in a session.
#[derive(Debug)]
pub(super) struct Cursor {
    saved: Partition,
    /// The end of the acked records.
    pub(super) mark: Mark,
    /// The end of the records that were read.
    read: Mark,
    phase: Phase,
    /// How many offsets before the last pulled record a reader begins.
    distance: i64,
    /// Records below this offset may have been sent before.
    repeats_to: i64,
    /// The offsets of the inbox; `None` while its partition has no leader.
    pub(super) bounds: Option<Range<i64>>,
    /// The leader epoch in which our log is known to have the acked records.
    pub(super) own_epoch: Option<i32>,
    /// Why the node has not taken the last batch.
    pub(super) refusal: Option<String>,
    /// Whether a limit of held records refuses the next record.
    pub(super) is_at_limit: bool,
    /// The offset from which a reader has failed.
    unreadable: Option<i64>,
    /// The next offset at which the pulled records have turned out to be unreadable. A reader then begins without them.
    unverified: Option<i64>,
    /// The next offset, and since when the partition is behind there.
    waits: Option<(i64, i64)>,
}

impl Cursor {
    pub(super) fn new(saved: Partition) -> Self {
        Self {
            mark: saved.mark,
            read: saved.mark,
            phase: Phase::Unassigned,
            distance: 0,
            repeats_to: if saved.sent_since.is_some() {
                i64::MAX
            } else {
                0
            },
            bounds: None,
            own_epoch: None,
            refusal: None,
            is_at_limit: false,
            unreadable: None,
            unverified: None,
            waits: None,
            saved,
        }
    }

    pub(super) fn set_bounds(&mut self, bounds: Option<Range<i64>>) {
        if let Some(bounds) = bounds.as_ref().filter(|_| self.repeats_to == i64::MAX) {
            self.repeats_to = bounds.end;
        }
        self.bounds = bounds;
    }

    /// Compares the acked records with the end of their epoch in our log. Goes back by one mark if the log lacks some, and then returns true.
    pub(super) fn check_own_log(&mut self, log: Option<&EpochEnd>) -> bool {
        self.own_epoch = log.map(|log| log.current_epoch);
        let is_short = self.mark.own.zip(log).is_some_and(|((epoch, end), log)| {
            epoch < log.current_epoch && log.offset.is_some_and(|offset| offset < end)
        });
        if is_short {
            let mut saved = self.saved.clone();
            if saved.mark.own == self.mark.own {
                match saved.earlier.pop() {
                    Some((mark, since)) => (saved.mark, saved.sent_since) = (mark, Some(since)),
                    None => saved.mark.own = None,
                }
            }
            *self = Self::new(saved);
        }
        is_short
    }

    /// Returns the unread offsets that the inbox has removed.
    fn lost(&self) -> Option<Range<i64>> {
        Some(self.mark.next..self.bounds.as_ref()?.start)
            .filter(|lost| !lost.is_empty() && self.phase == Phase::Unassigned)
    }

    /// Returns whether the next record may have been sent before `ids_since`, from which on the topic has all message ids.
    fn may_double(&self, ids_since: i64) -> bool {
        self.mark.next < self.repeats_to
            && self.saved.sent_since.is_some_and(|since| since < ids_since)
    }

    /// Returns whether the records that were read may be sent now.
    pub(super) fn may_send(&self, ids_since: i64) -> bool {
        self.phase == Phase::Reading && self.own_epoch.is_some() && !self.may_double(ids_since)
    }

    /// Returns the decision of an operator for which the partition waits.
    fn question(&self, ids_since: i64) -> Option<String> {
        if let Some(Range { start, end }) = self.lost() {
            return Some(format!(
                "the inbox has removed the unread offsets {start} to {}; to continue without them, run chronosctl pull resume --skip-lost",
                end - 1
            ));
        }
        self.may_double(ids_since).then(|| format!("records from offset {} on may have been pulled before, and their message ids have left chronos.dedup.window.ms; to continue, run chronosctl pull resume --accept-duplicates", self.mark.next))
    }

    /// Continues behind the lost offsets, and returns them.
    pub(super) fn skip_lost(&mut self) -> Option<Range<i64>> {
        self.lost().inspect(|lost| self.mark.next = lost.end)
    }

    pub(super) fn accept_duplicates(&mut self, ids_since: i64) {
        if self.may_double(ids_since) {
            self.repeats_to = 0;
        }
    }

    /// Keeps the partition from readers for a while, because the batch at this offset is unreadable.
    pub(super) fn suspend(&mut self, offset: i64, now: i64) {
        if offset < self.mark.next
            && self.unverified.replace(self.mark.next) != Some(self.mark.next)
        {
            self.phase = Phase::Unassigned;
            return;
        }
        (self.phase, self.unreadable) = (Phase::Suspended(now + UNREADABLE_PAUSE_MS), Some(offset));
    }

    pub(super) fn resume_if_due(&mut self, now: i64) {
        if matches!(self.phase, Phase::Suspended(until) if until <= now) {
            self.phase = Phase::Unassigned;
        }
    }

    pub(super) fn needs_reader(&self) -> bool {
        self.phase == Phase::Unassigned && self.bounds.is_some() && self.lost().is_none()
    }

    /// Returns the offset at which a new reader begins.
    pub(super) fn assign(&mut self) -> Option<i64> {
        if matches!(self.phase, Phase::Suspended(_)) {
            return None;
        }
        (self.phase, self.read) = (Phase::Unassigned, self.mark);
        let Range { start, end } = self.bounds.clone().filter(|_| self.needs_reader())?;
        let Mark { next, last, .. } = self.mark;
        self.phase = Phase::Reading;
        let known = match last.offset {
            _ if next <= end && self.unverified == Some(next) => return Some(next),
            0.. => last.offset,
            _ if next <= end && self.distance == 0 => return Some(next),
            _ => next,
        };
        let from = known.min(end - 1).saturating_sub(self.distance).max(start);
        if from > start {
            self.phase = Phase::Probing;
        }
        Some(from)
    }

    fn probe_further(&mut self) {
        (self.phase, self.distance) = (
            Phase::Unassigned,
            self.distance.saturating_mul(16).max(1_024),
        );
    }

    /// Returns whether a record of the reader must be sent.
    pub(super) fn take(&mut self, record: Origin) -> bool {
        self.unreadable.take_if(|offset| *offset <= record.offset);
        let is_new = self.read.lacks(record);
        if self.phase == Phase::Probing {
            // Compaction can have removed the last record.
            let last = self.read.last;
            if !is_new || record.epoch == last.epoch && (0..record.offset).contains(&last.offset) {
                self.phase = Phase::Reading;
            } else {
                self.probe_further();
            }
        }
        let is_taken = is_new && self.phase == Phase::Reading;
        if is_taken {
            self.read.pass(record);
        }
        is_taken
    }

    /// Notes the position of a reader whose records are all acked. It has passed markers and aborted records, too.
    pub(super) fn reach(&mut self, position: i64) {
        match self.phase {
            Phase::Reading => self.mark.next = self.mark.next.max(position),
            Phase::Probing
                if self
                    .bounds
                    .as_ref()
                    .is_some_and(|bounds| position >= bounds.end) =>
            {
                self.probe_further();
            }
            Phase::Probing | Phase::Unassigned | Phase::Suspended(_) => {}
        }
    }

    pub(super) fn has_reached(&self, offset: i64) -> bool {
        self.phase == Phase::Reading && self.bounds.is_some() && self.mark.next >= offset
    }

    /// Notes that the records up to `last` are done, and where our log ends with them.
    pub(super) fn ack(&mut self, last: Origin, own_end: Option<i64>) {
        self.mark.pass(last);
        self.note_own_end(own_end);
        self.refusal = None;
        self.is_at_limit = false;
        self.distance = 0;
    }

    /// Notes where our log ends with an acked record, so that the next save makes it durable.
    pub(super) fn note_own_end(&mut self, own_end: Option<i64>) {
        self.mark.own = self
            .own_epoch
            .zip(own_end.max(self.mark.own.map(|(_, end)| end)));
    }

    /// Notes that the records which were read may be stored without an ack.
    pub(super) fn doubt(&mut self) {
        self.repeats_to = self.repeats_to.max(self.read.next);
    }

    pub(super) fn is_saved(&self) -> bool {
        self.mark == self.saved.mark
    }

    /// Returns the progress to store. `will_send` says whether further records may be sent before the next call.
    pub(super) fn save(&mut self, will_send: bool, now: i64) -> Partition {
        let saved = &mut self.saved;
        saved.mark = self.mark;
        saved.sent_since = saved
            .sent_since
            .filter(|_| self.mark.next < self.repeats_to)
            .or(will_send.then_some(now));
        let since = saved.sent_since.unwrap_or(now);
        if saved
            .earlier
            .last()
            .is_none_or(|(_, at)| since - at > MARK_EVERY_MS)
        {
            saved.earlier = saved
                .earlier
                .pop()
                .into_iter()
                .chain([(saved.mark, since)])
                .collect();
        }
        saved.clone()
    }

    /// Returns why the partition waits.
    pub(super) fn problem(&mut self, is_paused: bool, ids_since: i64, now: i64) -> Option<String> {
        let Some(bounds) = &self.bounds else {
            return Some("this partition of the inbox has no leader".into());
        };
        let next = self.mark.next;
        self.waits = (next < bounds.end && !is_paused).then(|| {
            self.waits
                .filter(|(at, _)| *at == next)
                .unwrap_or((next, now))
        });
        if let Some(question) = self.question(ids_since) {
            return Some(question);
        }
        let (_, since) = self.waits?;
        if let Some(offset) = self.unreadable {
            return Some(format!(
                "the inbox has an unreadable batch at offset {offset}; let an intact replica lead there, or delete the records up to the end of that batch"
            ));
        }
        let why = match &self.refusal {
            _ if self.own_epoch.is_none() => "the partition in this cluster has no leader",
            Some(why) => why,
            None if now - since > STALL_MS => {
                "the inbox sends no records; a transaction may be open there"
            }
            None => return None,
        };
        Some(format!("waits at offset {next}: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pulls a log whose records have these epochs, and returns the offsets that are sent.
    fn pull(cursor: &mut Cursor, epochs: &[i32]) -> Vec<i64> {
        *cursor = Cursor::new(cursor.save(true, 0));
        cursor.set_bounds(Some(0..epochs.len().try_into().unwrap()));
        cursor.own_epoch = Some(1);
        let mut sent = Vec::new();
        while cursor.needs_reader() {
            let from = cursor.assign().unwrap();
            for (offset, epoch) in (0..).zip(epochs).filter(|(offset, _)| *offset >= from) {
                let record = Origin {
                    offset,
                    epoch: Some(*epoch),
                    timestamp: 0,
                };
                if cursor.take(record) {
                    cursor.ack(record, Some(offset + 1));
                    sent.push(offset);
                }
            }
        }
        sent
    }

    #[test]
    fn after_each_truncation_exactly_the_new_records_are_sent() {
        for kept in [0_u16, 1, 3_000, 4_999, 5_000] {
            for added in [0_u16, 1, 2_000, 6_000] {
                let mut cursor = Cursor::new(Partition::starting_at(0, None, 0));
                assert_eq!(pull(&mut cursor, &vec![1; 5_000]).len(), 5_000);
                let log = [vec![1; kept.into()], vec![2; added.into()]].concat();
                assert_eq!(
                    pull(&mut cursor, &log),
                    (kept..kept + added).map(i64::from).collect::<Vec<_>>()
                );
                assert!(pull(&mut cursor, &log).is_empty());
            }
        }
    }

    #[test]
    fn a_truncation_below_the_start_is_noticed_before_the_first_record() {
        let mut cursor = Cursor::new(Partition::starting_at(3, Some(1), 0));
        assert!(pull(&mut cursor, &[1, 1, 1]).is_empty());
        assert_eq!(pull(&mut cursor, &[1, 2, 2, 2]), [1, 2, 3]);
    }

    #[test]
    fn only_an_unreadable_batch_that_is_not_pulled_suspends_a_partition() {
        let mut cursor = Cursor::new(Partition::starting_at(3, Some(1), 0));
        cursor.set_bounds(Some(0..5));
        for offset in [2, 3] {
            assert_eq!(cursor.assign(), Some(offset));
            cursor.suspend(offset, 0);
        }
        assert_eq!(cursor.assign(), None);
    }

    #[test]
    fn a_partition_goes_back_to_a_mark_that_our_log_has() {
        for (end, next) in [(20, 20), (15, 10), (5, 0)] {
            let mut cursor = Cursor::new(Partition::starting_at(0, None, 0));
            pull(&mut cursor, &[1; 10]);
            pull(&mut cursor, &[1; 20]);
            while cursor.check_own_log(Some(&EpochEnd {
                offset: Some(end),
                epoch: 1,
                current_epoch: 2,
            })) {}
            assert_eq!((cursor.mark.next, cursor.may_double(1)), (next, next < 20));
        }
    }
}
