//! The state of one partition of an internal topic, and the decisions of its handlers.

use std::time::Duration;

use common::units::{TimestampMs, TopicId};
use storage::control::MarkerKind;

use crate::KeyValue;

/// The time by two clocks. Times in records are wall time, which may step; deadlines use the steady clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Wall time.
    pub wall: TimestampMs,
    /// Milliseconds since the node started.
    pub steady: i64,
}

/// Tells whether the topic with this name, and with this id if that is known, was deleted.
pub type IsGone<'a> = &'a dyn Fn(&str, Option<TopicId>) -> bool;

/// The state of one partition.
pub trait Shard: Send + 'static {
    /// The work that a shard does after its records are committed or have failed.
    type AfterCommit: Send + 'static;

    /// Applies a record, after it was appended or at a start. Ignores records that it does not know.
    fn replay(&mut self, record: &KeyValue);
    /// Applies a record of a producer's transaction, which takes effect when the transaction is committed.
    fn replay_in_transaction(&mut self, _producer_id: i64, _record: &KeyValue) {}
    /// Ends a producer's transaction in this partition.
    fn on_marker(&mut self, _producer_id: i64, _kind: MarkerKind) {}
    /// Called when all records were replayed. Deadlines begin now.
    fn loaded(&mut self, now: Now);
    /// Reports how many records were replayed, and how long it took.
    fn report_load(&self, _records: u64, _took: Duration) {}
    /// Returns when [`Shard::on_deadline`] must be called.
    fn next_deadline(&self) -> Option<i64>;
    /// Handles one deadline that is over; `None` if there is none.
    fn on_deadline(&mut self, now: Now) -> Option<Decided<(), Self::AfterCommit>>;
    /// Returns the records that remove what the shard knows of deleted topics.
    fn removals_of_topics(&self, _is_gone: IsGone<'_>) -> Vec<KeyValue> {
        Vec::new()
    }
    /// Continues after records were committed, or after they failed.
    fn after_commit(
        &mut self,
        task: Self::AfterCommit,
        committed: bool,
        now: Now,
    ) -> Decided<(), Self::AfterCommit>;
}

/// The decision of a handler: records to append, and a reply.
#[derive(Debug)]
pub struct Decided<R, T> {
    /// The records. They are appended together or not at all.
    pub records: Vec<KeyValue>,
    /// Whether the records are replayed into the state when they are appended. If not, the handler has changed the state already.
    pub replay: bool,
    /// The reply, which is sent when the records are committed.
    pub reply: R,
    /// The work to do after the commit.
    pub after_commit: Option<T>,
}

impl<R, T> Decided<R, T> {
    /// Returns a decision without records.
    pub fn reply(reply: R) -> Self {
        Self::write(Vec::new(), reply)
    }

    /// Returns a decision with records that change the state.
    pub fn write(records: Vec<KeyValue>, reply: R) -> Self {
        Self {
            records,
            replay: true,
            reply,
            after_commit: None,
        }
    }
}

impl<R, E, T> From<Result<(Vec<KeyValue>, R), E>> for Decided<Result<R, E>, T> {
    fn from(result: Result<(Vec<KeyValue>, R), E>) -> Self {
        match result {
            Ok((records, reply)) => Self::write(records, Ok(reply)),
            Err(refusal) => Self::reply(Err(refusal)),
        }
    }
}
