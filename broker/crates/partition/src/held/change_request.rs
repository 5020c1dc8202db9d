//! Requests to cancel or reschedule held records.

use std::hash::{DefaultHasher, Hash, Hasher};

use common::units::{DueTime, Offset, ScheduleId};
use storage::frame::CancelAction;

/// A change of held records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Cancels them: they are never delivered.
    Cancel,
    /// Reschedules them to this time.
    MoveTo(DueTime),
    /// Delivers them now: reschedules them to the current time, which this is.
    Now(DueTime),
}

impl Change {
    /// Returns whether a CANCEL frame with this action made the change. For [`Change::Now`], the time does not matter.
    pub fn is(self, action: CancelAction) -> bool {
        match self {
            Self::Cancel => action == CancelAction::Cancelled,
            Self::MoveTo(due) => action == CancelAction::Rescheduled(due),
            Self::Now(_) => matches!(action, CancelAction::Rescheduled(_)),
        }
    }
}

/// The sender of a cancel through the gRPC API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Canceller {
    /// A person, who may want to undo it. The log keeps the records for a day.
    Operator,
    /// An application. No undo brings back a record that it has cancelled again.
    Program,
}

/// A request to cancel or reschedule held records.
#[derive(Clone, Copy, Debug)]
pub struct ChangeRequest<'a> {
    /// The change to make.
    pub change: Change,
    /// If this is given, only records that are due at this time are changed.
    pub expected: Option<DueTime>,
    /// If a client repeats a request with the same id, it gets the result of the first one. Empty if the request has no id.
    pub request_id: &'a [u8],
}

impl ChangeRequest<'_> {
    /// Returns a hash of the change and the ids of the records. It shows whether two requests with the same id are the same request. For
    /// [`Change::Now`], the time does not matter.
    fn fingerprint(&self, records: &[(ScheduleId, Option<DueTime>)]) -> u64 {
        let change = match self.change {
            Change::Cancel => (0, 0),
            Change::MoveTo(due) => (1, due.0),
            Change::Now(_) => (2, 0),
        };
        let mut hasher = DefaultHasher::new();
        (change, self.expected.map(|due| due.0)).hash(&mut hasher);
        for (id, _) in records {
            id.0.hash(&mut hasher);
        }
        hasher.finish()
    }
}

/// A request with the records that it changes.
#[derive(Clone, Copy, Debug)]
pub struct PreparedChange<'a> {
    /// The request.
    pub request: ChangeRequest<'a>,
    /// The records, each with the due time of its HOLD, if that is known.
    pub records: &'a [(ScheduleId, Option<DueTime>)],
    /// The fingerprint of the request.
    pub fingerprint: u64,
    /// If this is given, only records that are due in this span are changed.
    pub due_in: Option<&'a std::ops::Range<DueTime>>,
    /// The sender, if the request is a cancel.
    pub canceller: Option<Canceller>,
}

impl<'a> PreparedChange<'a> {
    /// Prepares a request for these records, as [`HeldRecords::due_times`](super::HeldRecords::due_times) returns them.
    pub fn new(request: ChangeRequest<'a>, records: &'a [(ScheduleId, Option<DueTime>)]) -> Self {
        Self {
            request,
            records,
            fingerprint: request.fingerprint(records),
            due_in: None,
            canceller: None,
        }
    }
}

/// The result of a request for one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The record was cancelled or rescheduled.
    Done,
    /// The record was delivered before, at this offset.
    AlreadyFired(Offset),
    /// The record was cancelled before, was never held, or is gone from the log.
    NotFound,
    /// The record is due at this time, not at the expected one.
    DueDiffers(DueTime),
}

/// The result of a request, or of its first part: an outcome per record (`None` if the record is not held), and the log end that must be
/// committed before the client gets it.
#[derive(Clone, Debug, Default)]
pub struct ChangeResult {
    /// The outcomes in the order of the records.
    pub outcomes: Vec<Option<Outcome>>,
    /// The log end that must be committed.
    pub committed_at: Offset,
}

impl ChangeResult {
    /// Appends the result for the next records.
    pub fn extend(&mut self, next: &Self) {
        self.outcomes.extend_from_slice(&next.outcomes);
        self.committed_at = self.committed_at.max(next.committed_at);
    }
}
