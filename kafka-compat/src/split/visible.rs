//! Collects the records of a produced batch that are stored at once.

use common::applied;
use storage::{
    batch::{BatchHeader, BatchView},
    record::{RecordError, RecordRef, put_header},
};

use crate::{
    record_headers::{APPLIED, ChronosHeaders, DEADLINE, ONLY_WHILE_HELD},
    records::{RecordRules, Refusal, pack},
};

/// The records of a batch that are stored at once.
pub(super) struct VisibleRecords<'a> {
    /// The records of the produced batch.
    produced: &'a [u8],
    /// The records so far; `None` while they are those of the produced batch, unchanged.
    changed: Option<Vec<u8>>,
    count: i32,
    last_offset_delta: i32,
    latest: Option<i64>,
    /// The value of [`APPLIED`] and all headers of the current record. Reused to save allocations.
    applied: Vec<u8>,
    headers: Vec<u8>,
}

impl<'a> VisibleRecords<'a> {
    pub(super) fn new(produced: &'a [u8]) -> Self {
        Self {
            produced,
            changed: None,
            count: 0,
            last_offset_delta: 0,
            latest: None,
            applied: Vec::new(),
            headers: Vec::new(),
        }
    }

    /// Returns the number of records.
    pub(super) fn count(&self) -> i32 {
        self.count
    }

    /// Returns whether a record was left out or got a header.
    pub(super) fn is_changed(&self) -> bool {
        self.changed.is_some()
    }

    /// Leaves out the record at position `at`. Before the first change, this copies all records before it.
    pub(super) fn leave_out(&mut self, at: usize) {
        self.changed.get_or_insert_with(|| {
            let mut changed = Vec::with_capacity(self.produced.len() + self.produced.len() / 4);
            changed.extend_from_slice(self.produced.get(..at).unwrap_or_default());
            changed
        });
    }

    /// Adds the record at position `at`, with a header that says which of its commands have acted, and one for its own deadline. If it
    /// `is_timer`, it loses the commands that a held record would have lost, and is marked as one.
    pub(super) fn push(
        &mut self,
        (record, at): (&RecordRef<'_>, usize),
        sent: &ChronosHeaders<'_>,
        is_timer: bool,
    ) -> Result<(), RecordError> {
        self.count += 1;
        self.last_offset_delta = record.offset_delta;
        self.latest = self.latest.max(Some(record.timestamp_delta));
        let shortened = sent.as_delivered().filter(|_| is_timer);
        let stored = shortened.as_ref().unwrap_or(sent);
        let mut needs_applied = stored.write_applied(&mut self.applied);
        if is_timer && !stored.has_time() {
            self.applied.extend_from_slice(&applied::TIMER);
            needs_applied = true;
        }
        let is_restored = sent.is_restored();
        let loses_headers = shortened.is_some() || sent.has_earlier_deadline || is_restored;
        let deadline = (sent.deadline().ok().flatten())
            .filter(|_| !sent.has_copied_deadline() && !is_restored);
        if !needs_applied && !loses_headers && deadline.is_none() {
            if let Some(changed) = &mut self.changed {
                changed.extend_from_slice(record.encoded);
            }
            return Ok(());
        }
        self.leave_out(at);
        self.headers.clear();
        let mut count = if sent.has_reserved || loses_headers {
            let is_lost = |name: &[u8]| {
                name == DEADLINE.as_bytes() && !is_restored
                    || shortened.is_some()
                        && ONLY_WHILE_HELD.iter().any(|lost| lost.as_bytes() == name)
            };
            let keeps = |name: &[u8]| name != APPLIED.as_bytes() && !is_lost(name);
            super::kept_headers::copy_headers(record, keeps, &mut self.headers)?
        } else {
            let (count, headers) = record.encoded_headers();
            self.headers.extend_from_slice(headers);
            count
        };
        if let Some(deadline) = deadline {
            put_header(
                &mut self.headers,
                DEADLINE.as_bytes(),
                deadline.to_string().as_bytes(),
            );
            count += 1;
        }
        if !self.applied.is_empty() {
            put_header(&mut self.headers, APPLIED.as_bytes(), &self.applied);
            count += 1;
        }
        let changed = self.changed.get_or_insert_default();
        let headers = (count, self.headers.as_slice());
        record.encode_with(
            record.timestamp_delta,
            record.offset_delta,
            headers,
            changed,
        );
        Ok(())
    }

    /// Builds the batch of these records. It keeps the base offset, the offset deltas and the base sequence of the
    /// produced batch. It ends at its last record: with a gap at the end, some clients would advance by only one offset
    /// per fetch.
    pub(super) fn into_batch(
        self,
        original: &BatchHeader,
        rules: &RecordRules,
    ) -> Result<Option<BatchView>, Refusal> {
        let Some(latest) = self.latest else {
            return Ok(None);
        };
        let header = BatchHeader {
            last_offset_delta: self.last_offset_delta,
            records_count: self.count,
            max_timestamp: if original.log_append_time() {
                original.max_timestamp
            } else {
                original.base_timestamp.saturating_add(latest)
            },
            ..*original
        };
        let plain = self.changed.as_deref().unwrap_or(self.produced);
        pack(header, plain, rules).map(Some)
    }
}
