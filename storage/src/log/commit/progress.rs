//! How far a log is committed: up to where it is synced, and which syncs are requested.
//!
//! [`Progress`] only decides: it knows no disk, no lock and no clock. The log reports to it what was appended and synced, moves the high
//! watermark as it says, and passes its requests on to the group commit.

use std::{collections::VecDeque, time::Duration};

use common::units::Offset;

use crate::log::{
    config::{FlushPolicy, LogConfig},
    offsets::Committed,
    segment::SEGMENT_HEADER_LEN,
};

/// The progress of a log's writer.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The last segment of which something is synced, and up to which position. All segments before it are synced.
    synced: (Offset, u64),
    /// Everything below is synced. The high watermark can be higher if appends do not wait for a sync.
    synced_end: Offset,
    /// Units that end here or below are committed without a sync, because of the flush policy.
    unsynced_end: Offset,
    /// Other replicas let the log commit up to here; `i64::MAX` if there are none.
    limit: Offset,
    /// Ends of units that are not committed yet, in order.
    uncommitted: VecDeque<Committed>,
    /// Records appended since the last one that waits for a sync: `flush.messages` limits them.
    unflushed: i64,
    /// Number of the requested sync; 0 if there is none.
    requested: u64,
    /// Number of the sync that is requested after `flush.ms`; 0 if there is none. Units that wait for a sync need a request of their own.
    interval_requested: u64,
    last_request: u64,
}

/// The next action of the group commit for a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncRequest {
    /// Sync it.
    Soon { request: u64 },
    /// Sync it after an interval.
    After { request: u64, interval: Duration },
}

impl Progress {
    /// Of a log that is synced up to its end, which is at this position of its last segment.
    pub(crate) fn new(segment: Offset, position: u64, log_end: Offset) -> Self {
        Self {
            synced: (segment, position),
            synced_end: log_end,
            unsynced_end: log_end,
            limit: Offset(i64::MAX),
            uncommitted: VecDeque::new(),
            unflushed: 0,
            requested: 0,
            interval_requested: 0,
            last_request: 0,
        }
    }

    /// Everything below is synced.
    pub(crate) fn synced_end(&self) -> Offset {
        self.synced_end
    }

    /// Everything below is as durable as the flush policy demands.
    pub(crate) fn accepted_end(&self) -> Offset {
        self.synced_end.max(self.unsynced_end)
    }

    /// Returns the same for this node and the other replicas.
    pub(crate) fn durable_end(&self) -> Offset {
        self.accepted_end().min(self.limit)
    }

    /// Notes that other replicas may lack the units that end at `ends`. Everything below `high_watermark` is committed.
    pub(crate) fn await_replicas(&mut self, high_watermark: Offset, ends: VecDeque<Committed>) {
        self.limit = high_watermark;
        self.uncommitted = ends;
    }

    /// Sets up to where other replicas let the log commit.
    pub(crate) fn limit(&mut self, end: Offset) {
        self.limit = end;
    }

    /// Whether there are other replicas.
    pub(super) fn is_limited(&self) -> bool {
        self.limit != Offset(i64::MAX)
    }

    /// Returns up to which position the log's last segment is synced.
    pub(super) fn synced_position(&self, last_segment: Offset) -> u64 {
        let (segment, position) = self.synced;
        if segment == last_segment {
            position
        } else {
            // The header is synced when a segment is made.
            SEGMENT_HEADER_LEN as u64
        }
    }

    /// Returns the policy for the next sync. Units that are not committed before a sync need it soon, whatever the log's policy is.
    pub(crate) fn policy(&self, configured: FlushPolicy) -> FlushPolicy {
        let last = self.uncommitted.back();
        if last.is_none_or(|end| end.high_watermark <= self.unsynced_end) {
            configured
        } else {
            FlushPolicy::Ack
        }
    }

    /// Adds a unit with so many offsets that was appended. Returns the policy for the unit, and whether it is committed already.
    pub(crate) fn append(
        &mut self,
        end: Committed,
        offsets: i64,
        config: &LogConfig,
    ) -> (FlushPolicy, bool) {
        self.unflushed = self.unflushed.saturating_add(offsets);
        // As in Kafka, the append that reaches `flush.messages` is acked when it is synced.
        let policy = if self.unflushed >= config.flush_messages {
            FlushPolicy::Ack
        } else {
            self.policy(config.flush_policy)
        };
        if policy == FlushPolicy::Ack {
            self.unflushed = 0;
        } else {
            self.unsynced_end = end.high_watermark;
        }
        let is_committed = policy != FlushPolicy::Ack
            && self.uncommitted.is_empty()
            && end.high_watermark <= self.limit;
        if !is_committed {
            self.uncommitted.push_back(end);
        }
        (policy, is_committed)
    }

    /// Notes a sync of a segment up to a position, where `end` was the log's end. Syncs can end in any order.
    pub(super) fn sync(&mut self, segment: Offset, position: u64, end: Offset) {
        self.synced = self.synced.max((segment, position));
        self.synced_end = self.synced_end.max(end);
    }

    /// Commits the units that are synced here and on the other replicas. Returns the end of the last of them.
    pub(super) fn commit(&mut self) -> Option<Committed> {
        let mut committed = None;
        while let Some(end) = self.uncommitted.front().copied() {
            if end.high_watermark > self.durable_end() {
                break;
            }
            self.uncommitted.pop_front();
            committed = Some(end);
        }
        committed
    }

    /// Returns what to request from the group commit so that the log is synced as the policy demands; `None` if an earlier request is enough.
    pub(super) fn request_sync(&mut self, policy: FlushPolicy) -> Option<SyncRequest> {
        if self.requested != 0 {
            return None;
        }
        let request = self.last_request + 1;
        let sync = match policy {
            FlushPolicy::Ack => {
                self.requested = request;
                SyncRequest::Soon { request }
            }
            FlushPolicy::Interval(interval) if self.interval_requested == 0 => {
                self.interval_requested = request;
                SyncRequest::After { request, interval }
            }
            FlushPolicy::Interval(_) | FlushPolicy::Os => return None,
        };
        self.last_request = request;
        Some(sync)
    }

    /// Ends a request. Returns false if it is not a current one, or 0, which stands for a sync that was not requested.
    pub(super) fn end_request(&mut self, request: u64) -> bool {
        let requests = [&mut self.requested, &mut self.interval_requested];
        let ended = requests.into_iter().find(|current| **current == request);
        let Some(ended) = ended.filter(|_| request != 0) else {
            return false;
        };
        *ended = 0;
        true
    }

    /// Numbers later requests behind those of an earlier state, which can still be in the queue of the group commit.
    pub(crate) fn continue_requests(&mut self, earlier: &Self) {
        self.last_request = earlier.last_request;
    }

    /// Forgets the sync that is requested after an interval, so that another interval can be requested.
    pub(crate) fn forget_interval(&mut self) {
        self.interval_requested = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What happens to a log whose units have one offset each.
    #[derive(Clone, Copy, Debug)]
    enum Event {
        Append,
        /// A sync ends up to an offset.
        Synced(i64),
        /// Other replicas let the log commit up to an offset.
        Limit(i64),
    }
    use Event::{Append, Limit, Synced};

    fn end(offset: i64) -> Committed {
        Committed {
            high_watermark: Offset(offset),
            visible_end: Offset(offset),
            segment: Offset(0),
            position: 0,
        }
    }

    fn config(flush_policy: FlushPolicy) -> LogConfig {
        LogConfig {
            flush_policy,
            flush_messages: 3,
            ..LogConfig::default()
        }
    }

    fn empty() -> Progress {
        Progress::new(Offset(0), SEGMENT_HEADER_LEN as u64, Offset(0))
    }

    /// Each event, and the high watermark after it.
    type Events<'a> = &'a [(Event, i64)];

    #[test]
    fn the_high_watermark_moves_to_the_end_of_what_is_synced() {
        let (ack, os) = (FlushPolicy::Ack, FlushPolicy::Os);
        let table: [(&str, FlushPolicy, Events<'_>); 3] = [
            (
                "appends wait for a sync",
                ack,
                &[(Append, 0), (Append, 0), (Synced(1), 1), (Synced(2), 2)],
            ),
            (
                "syncs end in any order",
                ack,
                &[(Append, 0), (Append, 0), (Synced(2), 2), (Synced(1), 2)],
            ),
            (
                "the third append reaches flush.messages, and the next one waits with it",
                os,
                &[
                    (Append, 1),
                    (Append, 2),
                    (Append, 2),
                    (Append, 2),
                    (Synced(4), 4),
                    (Append, 5),
                ],
            ),
        ];
        check(&table);
    }

    #[test]
    fn the_high_watermark_waits_for_other_replicas() {
        let (ack, os) = (FlushPolicy::Ack, FlushPolicy::Os);
        let table: [(&str, FlushPolicy, Events<'_>); 2] = [
            (
                "other replicas limit it, and a lower limit takes nothing back",
                ack,
                &[
                    (Limit(1), 0),
                    (Append, 0),
                    (Append, 0),
                    (Append, 0),
                    (Synced(2), 1),
                    (Limit(3), 2),
                    (Limit(1), 2),
                    (Synced(3), 2),
                    (Limit(9), 3),
                ],
            ),
            (
                "appends wait for other replicas, but not for a sync",
                os,
                &[
                    (Limit(1), 0),
                    (Append, 1),
                    (Append, 1),
                    (Limit(2), 2),
                    (Limit(9), 2),
                    (Append, 2),
                    (Synced(3), 3),
                    (Append, 4),
                ],
            ),
        ];
        check(&table);
    }

    fn check(table: &[(&str, FlushPolicy, Events<'_>)]) {
        for (what, policy, events) in table {
            let (mut progress, config) = (empty(), config(*policy));
            let (mut log_end, mut high_watermark) = (0, 0);
            for (event, expected) in *events {
                let committed = match event {
                    Append => {
                        log_end += 1;
                        let (_, is_committed) = progress.append(end(log_end), 1, &config);
                        is_committed.then(|| end(log_end))
                    }
                    Synced(upto) => {
                        progress.sync(Offset(0), 0, Offset(*upto));
                        progress.commit()
                    }
                    Limit(end) => {
                        progress.limit(Offset(*end));
                        progress.commit()
                    }
                };
                high_watermark = committed.map_or(high_watermark, |end| end.high_watermark.0);
                assert_eq!(high_watermark, *expected, "{what}: {event:?}");
            }
        }
    }

    #[test]
    fn a_requested_sync_serves_later_appends() {
        let soon = |request| Some(SyncRequest::Soon { request });
        let mut progress = empty();
        for (at, expected) in (1..).zip([soon(1), None, None]) {
            let (policy, _) = progress.append(end(at), 1, &config(FlushPolicy::Ack));
            assert_eq!(progress.request_sync(policy), expected, "unit {at}");
        }
        assert!(!progress.end_request(0) && !progress.end_request(2));
        assert!(progress.end_request(1) && !progress.end_request(1));
        assert_eq!(progress.request_sync(FlushPolicy::Ack), soon(2));
    }

    #[test]
    fn a_sync_after_an_interval_is_requested_once() {
        let interval = Duration::from_secs(1);
        let policy = FlushPolicy::Interval(interval);
        let after = |request| Some(SyncRequest::After { request, interval });
        let mut progress = empty();
        assert_eq!(progress.request_sync(FlushPolicy::Os), None);
        assert_eq!(progress.request_sync(policy), after(1));
        assert_eq!(progress.request_sync(policy), None);
        progress.forget_interval();
        assert_eq!(progress.request_sync(policy), after(2));
        // A unit that waits for a sync cannot wait for the interval.
        let soon = SyncRequest::Soon { request: 3 };
        assert_eq!(progress.request_sync(FlushPolicy::Ack), Some(soon));
        assert!(progress.end_request(2) && progress.end_request(3));
    }

    #[test]
    fn a_new_segment_is_synced_up_to_its_header() {
        let mut progress = empty();
        progress.sync(Offset(0), 900, Offset(9));
        progress.sync(Offset(0), 500, Offset(5));
        assert_eq!(progress.synced_position(Offset(0)), 900);
        assert_eq!(progress.synced_position(Offset(9)), 64);
        assert_eq!(progress.synced_end(), Offset(9));
    }
}
