//! A fetch that waits at the leader, and its responses. A replica in sync gets one for each append; see [`replication::push`].

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use common::{blocking, units::Offset};
use replication::{
    fetch::{FetchOutcome, FetchRefusal, FetchRequest, FetchResponse},
    push::{FetchCursor, Position, SentUnits},
};
use storage::log::{LogDescription, Offsets, ReadError};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    leading::LedPartition,
    messages::{FETCH_WAIT, KnownOffsets},
    response_size::{FETCH_BYTES, PUSH_WINDOW_BYTES},
};

/// The most pushes in a window. A replica writes each of them alone, so a slow one catches up sooner with one large response to its next fetch.
pub const WINDOW_PUSHES_MAX: usize = 64;
/// Pushes end after a pause of this length. Only the next fetch tells the leader that an idle replica still has everything.
const PUSH_WAIT: Duration = Duration::from_secs(1);
/// A follower that is further behind may need the disk, and other tasks must not wait with it.
const INLINE_READ_OFFSETS_MAX: i64 = 1_000;
/// How long a new high watermark waits for records that it can be sent with.
const HIGH_WATERMARK_WAIT: Duration = Duration::from_millis(100);

/// How a fetch is answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchOptions {
    /// The most bytes of a response, except for a larger unit.
    pub(super) bytes_max: usize,
    /// Whether a new high watermark is sent at once, because consumers may read from the replica.
    pub(super) reports_commits: bool,
    /// Whether the replica has caught up, so that it gets only new units.
    pub(super) is_in_sync: bool,
    /// Whether the fetch can have several responses.
    pub(super) may_push: bool,
}

/// A response to a fetch.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) response: FetchResponse,
    pub(super) log: LogDescription,
    pub(super) units: Bytes,
    /// The log end of the replica after the units.
    end: Offset,
}

/// A fetch that was validated, and has not had its last response.
#[derive(Debug)]
pub(super) struct OpenFetch<'a> {
    led: &'a LedPartition,
    request: &'a FetchRequest,
    outcome: FetchOutcome,
    options: FetchOptions,
    cursor: FetchCursor,
    /// The log start offset of the replica, if it has sent one.
    log_start: Option<i64>,
    /// Whether the replica can follow a deletion. It deletes only records that it has.
    can_delete: bool,
    /// How long the next response waits for news.
    wait_max: Duration,
    extents: watch::Receiver<Range<Offset>>,
}

impl<'a> OpenFetch<'a> {
    pub(super) fn new(
        led: &'a LedPartition,
        request: &'a FetchRequest,
        outcome: FetchOutcome,
        known: KnownOffsets,
        options: FetchOptions,
    ) -> Self {
        let log = led.partition.log();
        Self {
            led,
            request,
            outcome,
            options,
            cursor: FetchCursor::new(request, known.high_watermark, PUSH_WINDOW_BYTES),
            log_start: known.log_start,
            can_delete: request.acked_end >= log.offsets().log_start.0,
            wait_max: FETCH_WAIT,
            extents: log.watch_extent(),
        }
    }

    /// Returns the offset at which the next response begins.
    pub(super) fn offset(&self) -> Offset {
        Offset(self.cursor.offset())
    }

    /// Returns the next response. Waits until there is something that the replica does not know.
    pub(super) async fn next(&mut self) -> Result<(Fetched, Position), FetchRefusal> {
        let fetched = if self.outcome == FetchOutcome::Append && self.options.bytes_max > 0 {
            let is_at_end = self.offset() >= self.led.partition.offsets().log_end;
            self.wait_for_news().await;
            if is_at_end {
                self.led.waited_at_end(self.request.node, self.offset());
            }
            self.read()?
        } else {
            self.without_units(self.outcome)
        };
        // Only a fetch reports that the replica has deleted records.
        let has_deleted = self.log_start >= Some(fetched.log.log_start.0);
        let may_push = self.options.may_push && has_deleted;
        let acked_end = may_push.then(|| self.led.takes_pushes(self.request));
        let units = SentUnits {
            end: fetched.end.0,
            size: fetched
                .units
                .len()
                .max(PUSH_WINDOW_BYTES / WINDOW_PUSHES_MAX),
        };
        let position = (self.cursor).advance(&fetched.response, units, acked_end.flatten());
        self.wait_max = PUSH_WAIT;
        Ok((fetched, position))
    }

    async fn wait_for_news(&mut self) {
        let partition = &self.led.partition;
        let log = partition.log();
        let offset = self.cursor.offset();
        let high_watermark = self.cursor.high_watermark();
        let log_start = self.log_start.filter(|_| self.can_delete);
        let until = Instant::now() + self.wait_max;
        let is_known = |offsets: &Offsets| offsets.high_watermark.0 == high_watermark;
        loop {
            let offsets = log.offsets();
            // If nothing is uncommitted, the high watermark changes only after an append.
            let is_idle = is_known(&offsets) && offsets.high_watermark == offsets.log_end;
            let wait = if is_idle {
                until.saturating_duration_since(Instant::now())
            } else {
                HIGH_WATERMARK_WAIT
            };
            let has_moved = |extent: &Range<Offset>| {
                extent.end.0 > offset || log_start.is_some_and(|start| extent.start.0 > start)
            };
            let committed = async {
                let is_newer = |offsets: &Offsets| offsets.high_watermark.0 > high_watermark;
                // The sender lives as long as the log.
                let _ = log.watch().wait_for(is_newer).await;
            };
            let has_news = tokio::select! {
                biased;
                _ = self.extents.wait_for(has_moved) => true,
                () = committed, if self.options.reports_commits => true,
                () = partition.confirmations().requested_after(self.request.confirmed) => true,
                () = sleep(wait) => false,
            };
            if has_news
                || !is_known(&log.offsets())
                || Instant::now() >= until
                || !self.led.is_current()
            {
                return;
            }
        }
    }

    /// Returns a response with the next units, if there are any.
    fn read(&self) -> Result<Fetched, FetchRefusal> {
        if !self.led.is_current() {
            return Err(FetchRefusal::FencedLeaderEpoch);
        }
        let partition = &self.led.partition;
        let log = partition.log();
        let from = self.offset();
        let bytes_max = self.options.bytes_max;
        let read = || {
            let compacted_to = log.compacted_to();
            let read = log.read_for_replica(from, bytes_max, true)?;
            let fetched = self.respond(self.outcome, read.end, read.to_bytes()?);
            // The description must be that of the segment that was read.
            let is_replaced = fetched.log.compacted_to != compacted_to;
            Ok(if is_replaced {
                self.without_units(self.outcome)
            } else {
                fetched
            })
        };
        let is_short =
            bytes_max <= FETCH_BYTES && log.offsets().log_end.0 - from.0 < INLINE_READ_OFFSETS_MAX;
        let fetched = if is_short {
            read()
        } else {
            blocking::run_in_place(read)
        };
        match fetched {
            Ok(fetched) if self.may_send(&fetched.units) => Ok(fetched),
            Ok(_) => {
                log.suspect(from);
                Err(FetchRefusal::NotAReplica)
            }
            // Retention has removed the units meanwhile.
            Err(ReadError::OutOfRange { .. }) => {
                Ok(self.without_units(FetchOutcome::BelowFirstKept))
            }
            Err(error) => {
                log.suspect(from);
                tracing::error!(topic = %partition.topic, partition = partition.key.index, %error,
                    "a replica cannot copy the log");
                Err(FetchRefusal::NotAReplica)
            }
        }
    }

    /// Verifies units that may be damaged: they are old, or the replica has refused them. It could not tell a damaged leader epoch from a new one.
    fn may_send(&self, units: &Bytes) -> bool {
        if units.is_empty() {
            return true;
        }
        let log = self.led.partition.log();
        let from = self.offset();
        let is_repeated = self.led.note_sent(self.request.node, from);
        let is_valid = || blocking::run_briefly(|| log.are_valid(from, units.clone()));
        self.options.is_in_sync && !is_repeated || is_valid()
    }

    fn without_units(&self, outcome: FetchOutcome) -> Fetched {
        self.respond(outcome, self.offset(), Bytes::new())
    }

    /// Returns a response with units that end at `end`.
    fn respond(&self, outcome: FetchOutcome, end: Offset, units: Bytes) -> Fetched {
        let partition = &self.led.partition;
        let description = partition.log().describe(self.offset(), end);
        let response = FetchResponse {
            broker_epoch: self.request.broker_epoch,
            leader_epoch: self.led.epoch.0,
            number: self.request.number,
            confirm: partition.confirmations().requested(),
            // It is read last, so that it is not below the log start.
            high_watermark: partition.log().offsets().high_watermark.0,
            first_kept: description.first_kept.0,
            outcome,
        };
        Fetched {
            response,
            log: description,
            units,
            end,
        }
    }
}
