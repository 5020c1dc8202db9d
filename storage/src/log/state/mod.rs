//! What a log derives from its units: its end, its visible end, producers with their transactions, and leader epochs.
//!
//! Appends and recovery derive it by [`LogState::apply`] alone, so a log that is opened again has the state that it had before. Two things
//! are not derived, but known in memory only: markers above the high watermark, and guards of transactions.

pub(super) mod leader_epochs;
pub(super) mod message_ids;
pub(super) mod producers;
pub(super) mod transactions;
pub(super) mod undoable;

use bytes::Bytes;
use common::units::{LeaderEpoch, Offset};

use self::{
    leader_epochs::LeaderEpochs,
    producers::Producers,
    transactions::{AbortedTransaction, TransactionStart},
    undoable::Undoable,
};
use super::segment::index::SegmentIndex;
use crate::{batch::BatchHeader, control::Marker, frame};

/// The state of a log at its end.
#[derive(Clone, Debug, Default)]
pub(super) struct LogState {
    /// One past the last offset.
    pub(super) log_end: Offset,
    /// One past the last visible batch; the log start if that is higher.
    pub(super) visible_end: Offset,
    pub(super) producers: Producers,
    pub(super) epochs: LeaderEpochs,
    /// No FORGET frame was ever appended from this offset on.
    pub(super) forgets_end: Offset,
    pub(super) undoable: Undoable,
    /// Whether a record was ever held, as far as this replica has seen.
    pub(super) has_held: bool,
}

impl LogState {
    /// Applies a unit that was written at the end of the segment with this `index`.
    ///
    /// `headers` are those of its frames, as they are stored, each with the earliest timestamp of its records, or an earlier one, if that is
    /// known. The first frame alone says how many offsets and sequences the unit takes; `first_body` has the bytes behind its header.
    pub(super) fn apply<'a>(
        &mut self,
        headers: impl Iterator<Item = (&'a BatchHeader, Option<i64>)>,
        first_body: &Bytes,
        index: &mut SegmentIndex,
        index_interval_bytes: u32,
        now_ms: i64,
    ) {
        let (position, visible_before) = (index.size, self.visible_end);
        let mut first = None;
        let mut is_hidden = true;
        let mut holds = false;
        for (header, oldest) in headers {
            let arms = self.producers.arms(header);
            index.push(header, index_interval_bytes, first.is_none(), arms, oldest);
            first.get_or_insert(header);
            is_hidden &= header.is_hidden();
            let has_hidden_records = header.is_hidden() && header.records_count > 0;
            holds |= has_hidden_records && header.is_transactional();
            self.has_held |= has_hidden_records;
        }
        let Some(first) = first else {
            return;
        };
        if let Some(visible_end) = index.visible_end() {
            self.visible_end = self.visible_end.max(visible_end);
        }
        let base = Offset(first.base_offset);
        if let Some(marker) = Marker::read_body(first, first_body) {
            let ended = self.producers.record_marker(first, marker, base, now_ms);
            let aborted = ended.filter(|ended| ended.aborted);
            index.aborted.extend(aborted.map(AbortedTransaction::from));
        } else {
            let began = TransactionStart {
                offset: base,
                visible_before,
                segment: index.first_offset,
                position,
                holds,
                is_hidden,
            };
            let answer = frame::answer(first, first_body);
            self.producers.record(first, began, answer, now_ms);
        }
        self.epochs.observe(LeaderEpoch(first.leader_epoch), base);
        self.log_end = Offset(first.last_offset() + 1);
        if frame::ForgetFrame::is_one(first, first_body) {
            self.forgets_end = self.log_end;
        }
        if let Some(from) = frame::CancelFrame::undo_from_of(first, first_body) {
            self.undoable.add(from, base, first.max_timestamp);
        }
    }
}
