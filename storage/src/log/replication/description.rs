//! The state of a leader's log that the replicated batches do not contain, such as its log start offset (ADR 16).
//!
//! Retention, DeleteRecords and compaction remove batches without appending any, and batches do not say when they were appended. The leader
//! describes these facts in each response. A replica stores them as they are, in the same files as the leader.

use std::io;

use common::units::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::log::{append::times::AppendMark, log::Log, offsets::Committed};

/// The description of a log. Nodes send it to each other, and backups store it, so its names must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogDescription {
    /// The first offset that the disk has. It is sent with the outcome of the fetch.
    #[serde(skip)]
    pub first_kept: Offset,
    /// All records below `first_kept` were appended at this wall time or before.
    pub first_kept_ms: Option<i64>,
    /// The leader epoch of the offset before `first_kept`, and its first offset. A replica that ends at `first_kept` is compared by it.
    pub epoch_before: Option<(LeaderEpoch, Offset)>,
    /// The log start offset.
    pub log_start: Offset,
    /// All frames below were deleted, hidden ones too.
    pub deleted_to: Offset,
    /// See [`Log::compacted_to`].
    pub compacted_to: Offset,
    /// See [`Log::replicated_to`].
    pub replicated_to: Offset,
    /// Whether the log can have message ids.
    pub message_ids: bool,
    /// No message id was forgotten from this offset on. A replica that misses units below cannot know which of its ids still count.
    pub forgets_end: Offset,
    /// The times at which the units of the response were appended.
    pub append_times: Vec<AppendMark>,
    /// Whether the units of the response are the first ones of a segment. Only whole segments are removed, so a replica needs the same
    /// boundaries to free as much as its leader.
    pub begins_segment: Option<bool>,
}

impl Default for LogDescription {
    fn default() -> Self {
        Self::beginning_at(Offset(0))
    }
}

impl LogDescription {
    /// Describes a log that begins at `first`, and of which nothing else is known.
    pub fn beginning_at(first: Offset) -> Self {
        Self {
            first_kept: first,
            first_kept_ms: None,
            epoch_before: None,
            log_start: first,
            deleted_to: first,
            compacted_to: Offset(0),
            replicated_to: Offset(0),
            message_ids: true,
            forgets_end: Offset(i64::MAX),
            append_times: Vec::new(),
            begins_segment: None,
        }
    }
}

impl Log {
    /// Describes the log to a replica that gets the units from `from` up to `to`.
    pub fn describe(&self, from: Offset, to: Offset) -> LogDescription {
        self.describe_with_append_times(from, self.append_times(from, to))
    }

    pub(super) fn describe_with_append_times(
        &self,
        from: Offset,
        append_times: Vec<AppendMark>,
    ) -> LogDescription {
        // Retention and compaction replace the segments while they hold the writer.
        let writer = self.writer();
        let first_kept = self.first_kept();
        let segments = self.segments.read();
        let begins_segment = segments.binary_search_by_key(&from, |s| s.first_offset);
        let mut epochs = writer.state.epochs.list().iter();
        LogDescription {
            first_kept,
            first_kept_ms: segments.first().map(|first| first.created_ms),
            epoch_before: epochs.rfind(|(_, start)| *start < first_kept).copied(),
            log_start: writer.log_start,
            deleted_to: writer.deleted_to,
            compacted_to: writer.compacted_to,
            replicated_to: self.replicated_to(),
            message_ids: self.may_have_message_ids(),
            forgets_end: writer.state.forgets_end,
            append_times,
            begins_segment: Some(begins_segment.is_ok()),
        }
    }

    /// Returns an offset above all FORGET frames that this log has removed, or has never had.
    pub fn removed_forgets_end(&self) -> Offset {
        self.writer().state.forgets_end.min(self.first_kept())
    }

    /// Deletes the records that the leader has deleted, as far as they are committed here. The new log start is durable when this returns, and
    /// [`Log::retain`] can remove the segments. Blocks on the disk if [`Log::lacks_deletion`] is true.
    pub fn follow_deletion(&self, leader: &LogDescription) -> io::Result<()> {
        let _one = self.checkpointing.lock();
        // The sync moves the high watermark up to the leader's.
        self.sync_before_deletion()?;
        self.commit_deleted(deleted_to(leader));
        let offsets = self.offsets();
        let committed = offsets.high_watermark;
        let log_start = leader.log_start.min(committed).max(offsets.log_start);
        let before = self.writer().deleted_to;
        let deleted_to = deleted_to(leader).min(committed).max(before);
        if (log_start, deleted_to) != (offsets.log_start, before) {
            self.write_start(log_start, deleted_to, self.first_kept())?;
            self.move_start(log_start, deleted_to);
        }
        Ok(())
    }

    /// Commits the deleted part of a unit. After a start, the leader's high watermark can lie there, and stay until this replica has joined the ISR.
    /// For that, the replica needs the leader's log start.
    fn commit_deleted(&self, deleted_to: Offset) {
        let mut writer = self.writer();
        let high_watermark = deleted_to.min(writer.progress.durable_end());
        let before = self.committed();
        if high_watermark > before.high_watermark {
            self.commit(
                &mut writer,
                Committed {
                    high_watermark,
                    ..before
                },
            );
        }
    }

    /// Returns whether the leader has deleted records that this log still has.
    pub fn lacks_deletion(&self, leader: &LogDescription) -> bool {
        let writer = self.writer();
        let end = writer.state.log_end;
        leader.log_start.min(end) > writer.log_start
            || deleted_to(leader).min(end) > writer.deleted_to
    }
}

fn deleted_to(log: &LogDescription) -> Offset {
    log.deleted_to.max(log.log_start).max(log.first_kept)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stored_form::assert_stored_form;

    #[test]
    fn names_do_not_change() {
        assert_stored_form::<LogDescription>(&json!({
            "first_kept_ms": 1, "epoch_before": [2, 1], "log_start": 3, "deleted_to": 4, "compacted_to": 5, "replicated_to": 6, "message_ids": false, "forgets_end": 9,
            "append_times": [{"offset": 7, "ms": 8}], "begins_segment": true,
        }));
    }
}
