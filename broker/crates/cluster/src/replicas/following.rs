//! Copies the log of a partition from its leader.

use std::{pin::pin, sync::Arc, time::Duration};

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use common::{
    blocking,
    units::{Offset, PartitionKey},
};
use metadata::{Image, Metadata};
use partition::{Registry, Replica};
use peers::{Kind, Peer};
use replication::{
    fetch::FetchResponse,
    follower::{self, Follower, Step},
    push::Position,
    repair,
};
use storage::log::{Log, LogDescription, Role};
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use super::{
    encoding::{self, Encoding, Received},
    lacking_ids,
    messages::{
        AckCall, DESCRIPTION_VERSION, FETCH_WAIT, FetchCall, FetchResult, KnownOffsets, epochs_of,
        offsets_of,
    },
    throttle::{Rates, Throttle},
};

/// How long a fetch waits for its response.
pub(super) const FETCH_TIMEOUT: Duration = FETCH_WAIT.saturating_mul(2);
/// The pause after a failed fetch.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// A replica that has not copied anything for this time is reported.
pub(super) const REPORTED_AFTER: Duration = Duration::from_secs(10);
/// The interval of further reports.
pub(super) const REPORT_EVERY: Duration = Duration::from_mins(5);
/// The interval at which segments are removed that the leader does not have any more.
const REMOVE_EVERY: Duration = Duration::from_secs(5);

/// Up to this size, units are appended on the worker thread, as the leader appends them: a change of threads would cost more than the write.
const INLINE_APPEND_BYTES_MAX: usize = 256 << 10;

/// A change of leader can stop this task only when it yields, which it does not while pushes are queued. So it yields after a slow append.
const YIELD_AFTER: Duration = Duration::from_millis(1);

/// The interval at which a throttled replica asks its leader whether the pause still holds.
pub(super) const ASK_AGAIN_EVERY: Duration = Duration::from_secs(1);

/// Copies the log of one partition, in one leader epoch.
#[derive(Debug)]
pub(super) struct ReplicaFetcher {
    pub(super) registry: Arc<Registry>,
    pub(super) metadata: Metadata,
    /// The connection to the leader.
    pub(super) peer: Arc<Peer>,
    /// The connection for fetches while this replica is behind, and not in sync.
    pub(super) catch_up_peer: Arc<Peer>,
    /// The connection for those of them that producers wait for.
    pub(super) urgent_peer: Arc<Peer>,
    pub(super) replica: Arc<Replica>,
    pub(super) follower: Follower,
    /// The leader's high watermark.
    pub(super) high_watermark: i64,
    /// How far the leader's log was compacted when the last units were copied; `None` before its first response.
    pub(super) compacted_to: Option<i64>,
    /// When the removal of old segments was last requested.
    pub(super) removed_at: Option<Instant>,
    pub(super) throttle: Arc<Throttle>,
    /// Whether the log ends below the leader's high watermark.
    pub(super) is_behind: bool,
    /// Whether the log is behind, and the leader can commit without it. So no producer waits for a throttle.
    pub(super) can_be_throttled: bool,
    /// The end of a long pause. Until then, fetches ask for no units.
    pub(super) paused_until: Option<Instant>,
    /// The bytes that the leader has announced and not sent yet; `None` until it has announced or sent any.
    pub(super) prepaid: Option<usize>,
    /// Whether [`Self::forget_lost_ids`] has succeeded in this epoch.
    pub(super) has_checked_ids: bool,
}

impl ReplicaFetcher {
    /// Copies until the task is aborted, because the metadata has changed.
    pub(super) async fn run(mut self) {
        let mut last_problem = String::new();
        let mut failing_since = None;
        loop {
            // After a failure, such as a full disk, the leader must not send a whole window for each retry. A replica that is behind may
            // need another connection for its next fetch.
            let takes_pushes = failing_since.is_none() && !self.is_behind;
            match self.fetch(takes_pushes).await {
                Ok(()) => {
                    last_problem.clear();
                    failing_since = None;
                }
                Err(problem) => {
                    let since = failing_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > REPORTED_AFTER {
                        warn!(topic = %self.replica.topic, partition = self.replica.key.index, problem = format!("{problem:#}"),
                            "this replica gets no records from its leader");
                        *since += REPORT_EVERY;
                    }
                    let problem = format!("{problem:#}");
                    if problem != last_problem {
                        debug!(topic = %self.replica.topic, partition = self.replica.key.index, problem, "cannot copy from the leader now");
                        last_problem = problem;
                    }
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    fn log(&self) -> &Arc<Log> {
        &self.replica.log
    }

    fn is_in_sync(&self, image: &Image) -> bool {
        let PartitionKey { topic, index } = self.replica.key;
        let state = image.partition((topic, index));
        let node = self.registry.node_id();
        state.is_some_and(|state| state.isr.contains(&node) && !state.unproven.contains(&node))
    }

    /// Returns the connection for the next fetch. Responses on one connection wait for each other.
    fn next_peer(&self) -> &Arc<Peer> {
        if !self.is_behind || self.is_in_sync(&self.metadata.image()) {
            &self.peer
        } else if self.can_be_throttled {
            &self.catch_up_peer
        } else {
            &self.urgent_peer
        }
    }

    /// Fetches once, and does what each response asks for.
    async fn fetch(&mut self, takes_pushes: bool) -> anyhow::Result<()> {
        if !self.has_checked_ids {
            self.forget_lost_ids()?;
            self.has_checked_ids = true;
        }
        self.sync_before_joining()?;
        let PartitionKey { topic, index } = self.replica.key;
        let mut offsets = self.log().watch();
        let request = self
            .follower
            .fetch(&offsets_of(self.log()), &epochs_of(self.log()));
        let only = Position::only(&request);
        let rates = if self.can_be_throttled {
            self.throttle
                .rates(&self.metadata.image(), self.replica.key)
        } else {
            Rates::default()
        };
        let call = FetchCall {
            bytes_max: self
                .paused_until
                .map(|_| 0)
                .or(self.throttle.response_bytes(rates)),
            prepaid: self.prepaid.filter(|bytes| *bytes > 0),
            is_first: self.prepaid.is_none(),
            topic,
            partition: index,
            request,
        };
        let known = KnownOffsets {
            high_watermark: self.high_watermark,
            log_start: Some(self.log().offsets().log_start.0),
            version: DESCRIPTION_VERSION,
        };
        let encoding = if takes_pushes {
            Encoding::Pushed
        } else {
            Encoding::Single
        };
        let payload = encoding::write_call(&(call, known));
        let payload = payload.map_err(anyhow::Error::msg)?;
        let call = (self.next_peer()).start_call(encoding.fetch_kind(), payload, FETCH_TIMEOUT);
        let mut responses = call.await?;
        while self.follower.is_fetching() {
            let mut response = pin!(responses.next());
            let response = loop {
                // Units that were synced after the request was made are acked at once.
                offsets.mark_unchanged();
                self.ack().await;
                tokio::select! {
                    response = &mut response => break response?,
                    changed = offsets.changed() => changed.context("the log is closed")?,
                }
            };
            let received = encoding.read_fetched(&response, only);
            let began = Instant::now();
            self.on_response(received.map_err(anyhow::Error::msg)?, rates)
                .await?;
            if began.elapsed() > YIELD_AFTER {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Takes in a response, and then waits as long as the throttles demand.
    async fn on_response(&mut self, received: Received, rates: Rates) -> anyhow::Result<()> {
        let Received {
            head,
            log,
            position,
            units,
        } = received;
        let FetchResult {
            result,
            pause,
            announced,
            is_urgent,
        } = head;
        let response = result.map_err(|refusal| anyhow!("the leader refuses: {refusal:?}"))?;
        let leader = LogDescription {
            first_kept: Offset(response.first_kept),
            ..log
        };
        let prepaid = self.prepaid.unwrap_or(0);
        let counted = announced.unwrap_or(units.len()).saturating_sub(prepaid);
        if announced.is_some() || !units.is_empty() {
            self.prepaid = announced.or(Some(prepaid.saturating_sub(units.len())));
        }
        let own_pause = self.throttle.take(rates, counted);
        let pause = own_pause.max(pause.unwrap_or_default());
        let resume_at = (!pause.is_zero()).then(|| Instant::now() + pause);
        // The throttles have counted the units, also if a full disk refuses them.
        let taken = self.take_in(&response, position, &leader, units);
        self.is_behind = self.log().offsets().log_end.0 < response.high_watermark;
        self.can_be_throttled = self.is_behind && !is_urgent;
        self.pause(resume_at.filter(|_| self.can_be_throttled))
            .await;
        taken
    }

    /// Removes message ids that are ahead of the log, if an unclean election may have given up their records. This must happen before the first
    /// fetch: the replica may then join the ISR, or copy other records to these offsets.
    fn forget_lost_ids(&self) -> anyhow::Result<()> {
        let (log, key, image) = (self.log(), self.replica.key, self.metadata.image());
        let state = image.partition((key.topic, key.index));
        let unclean_epoch = state.and_then(|state| state.unclean_epoch);
        let offsets = offsets_of(log);
        let end = Offset(offsets.log_end);
        if !follower::may_have_lost(&offsets, &epochs_of(log), unclean_epoch)
            || self.registry.ids_covered_to(key) <= end
        {
            return Ok(());
        }
        // The ids are read from the log again.
        log.has_message_ids();
        if offsets.first_kept > 0 {
            lacking_ids::require_lacking_ids_in_metadata(
                &self.registry,
                &image,
                key,
                &log.describe(end, end),
            )?;
        }
        Ok(blocking::run_in_place(|| self.registry.forget_ids(key))?)
    }

    /// Syncs a log that the next fetch may bring into the ISR, whatever the flush policy is. A move then deletes replicas that had synced these records.
    fn sync_before_joining(&self) -> anyhow::Result<()> {
        let log = self.log();
        let may_join = !self.is_in_sync(&self.metadata.image())
            && log.offsets().log_end.0 >= self.high_watermark;
        if may_join && log.acks_unsynced() {
            ensure!(blocking::run_in_place(|| log.sync()), "the log is poisoned");
        }
        Ok(())
    }

    /// Waits for a throttle, or for a part of that time. Later responses can only shorten a pause: a limit has risen then.
    async fn pause(&mut self, resume_at: Option<Instant>) {
        let earlier = self.paused_until.take();
        let Some(at) = resume_at else { return };
        let (at, ask_at) = (
            earlier.map_or(at, |earlier| earlier.min(at)),
            Instant::now() + ASK_AGAIN_EVERY,
        );
        self.paused_until = (at > ask_at).then_some(at);
        tokio::time::sleep_until(at.min(ask_at)).await;
    }

    /// Tells the leader what was synced since the last fetch or ack.
    async fn ack(&mut self) {
        let Some(ack) = self.follower.ack(&offsets_of(self.log())) else {
            return;
        };
        let PartitionKey { topic, index } = self.replica.key;
        let call = AckCall {
            topic,
            partition: index,
            ack,
        };
        if let Ok(payload) = encoding::write_call(&call) {
            // If this fails, so does the fetch. The next one has the same offset.
            let _ = self.peer.notify(Kind::Ack, payload).await;
        }
    }

    /// Changes the log as a response says.
    fn take_in(
        &mut self,
        response: &FetchResponse,
        position: Position,
        leader: &LogDescription,
        units: Bytes,
    ) -> anyhow::Result<()> {
        let log = Arc::clone(self.log());
        let epoch = self.replica.epoch;
        log.set_replicated_to(leader.replicated_to);
        let offsets = offsets_of(&log);
        let epochs = || epochs_of(&log);
        let (topic, PartitionKey { topic: id, index }) = (&*self.replica.topic, self.replica.key);
        let image = self.metadata.image();
        let state = image.partition((id, index));
        let unclean_epoch = state.and_then(|state| state.unclean_epoch);
        let can_continue = self.is_in_sync(&image)
            || follower::can_continue(&offsets, leader.compacted_to.0, self.compacted_to);
        let decision = self
            .follower
            .respond(response, position, &offsets, epochs, unclean_epoch);
        debug!(%topic, partition = index, log_end = offsets.log_end, bytes = units.len(), high_watermark = response.high_watermark,
            is_last = position.is_last, step = ?decision.step, "fetched from the leader");
        match decision.step {
            Step::Ignore => {}
            Step::Append if can_continue => {
                if offsets.log_end == 0
                    && response.high_watermark > 0
                    && !self.is_in_sync(&image)
                    && lacking_ids::may_be_compacted(&self.replica, leader)
                {
                    lacking_ids::require_lacking_ids_in_metadata(
                        &self.registry,
                        &image,
                        self.replica.key,
                        leader,
                    )?;
                }
                // On a full disk, the deletion frees the space for the next attempt.
                let appended = self.append(leader, units);
                if let Some(limit) = decision.commit_limit {
                    log.limit_commit(epoch, Offset(limit));
                    self.high_watermark = limit;
                }
                let deleted = self.delete(leader);
                appended.and(deleted)?;
            }
            Step::Append | Step::StartAnew(_) => {
                let is_lost = follower::may_have_lost(&offsets, &epochs(), unclean_epoch);
                // After a start, the index can be ahead of the high watermark.
                let covered_to = self.registry.ids_covered_to(self.replica.key);
                let misses_forget = leader.forgets_end.0 > offsets.high_watermark.max(covered_to.0);
                let drops_ids = is_lost || misses_forget;
                if follower::misses_records(&offsets, leader.first_kept.0, drops_ids)
                    || lacking_ids::may_be_compacted(&self.replica, leader)
                {
                    lacking_ids::require_lacking_ids_in_metadata(
                        &self.registry,
                        &image,
                        self.replica.key,
                        leader,
                    )?;
                }
                let why = if is_lost {
                    "an unclean election may have given up records of this replica"
                } else if decision.step == Step::Append {
                    "the leader has compacted records that this replica lacks"
                } else {
                    "the leader does not keep the records that follow those of this replica"
                };
                self.start_anew(leader, drops_ids, why)?;
            }
            Step::Truncate(to) => {
                let truncated = blocking::run_in_place(|| -> anyhow::Result<_> {
                    self.registry.forget_lost(&self.replica, Offset(to))?;
                    Ok(log.truncate(Offset(to), self.registry.now().0)?)
                })?;
                info!(%topic, partition = index, from = offsets.log_end, to = truncated.log_end.0, leader = self.replica.leader.map(|node| node.0), epoch = epoch.0,
                    kept_in = "meta/truncated-*.bytes", "removed records that the new leader does not have");
            }
            Step::Diverged => {
                error!(%topic, partition = index, ?offsets, epochs = ?epochs(),
                    "the log differs from the leader's below the high watermark; the replica does not continue");
                if state.is_some_and(|state| repair::outvotes(state, self.registry.node_id())) {
                    blocking::run_in_place(|| self.registry.reject_diverged(&self.replica))?;
                }
                bail!("the logs diverge below the high watermark");
            }
        }
        Ok(())
    }

    fn append(&mut self, leader: &LogDescription, units: Bytes) -> anyhow::Result<()> {
        let log = &self.replica.log;
        if leader.message_ids {
            log.has_message_ids();
        }
        let appended = self.write(leader, units);
        if !leader.message_ids {
            // The leader has all records of this log. On a full disk, the removal of segments needs to know this.
            log.has_no_message_ids();
        }
        appended?;
        self.compacted_to = Some(leader.compacted_to.0);
        Ok(())
    }

    fn write(&self, leader: &LogDescription, units: Bytes) -> anyhow::Result<()> {
        let (log, now_ms) = (&self.replica.log, self.registry.now().0);
        if units.is_empty() {
            return Ok(());
        }
        if log.lacks_compaction(leader) {
            blocking::run_in_place(|| log.follow_compaction(leader))?;
        }
        let is_small = units.len() <= INLINE_APPEND_BYTES_MAX;
        let append = || log.append_copied(units, leader, self.replica.epoch, now_ms);
        if is_small {
            blocking::run_briefly(append)?;
        } else {
            blocking::run_in_place(append)?;
        }
        Ok(())
    }

    /// Takes over the log start of the leader, which waits for that before it confirms a deletion. Requests the removal of segments that it does not have any more.
    fn delete(&mut self, leader: &LogDescription) -> anyhow::Result<()> {
        let log = &self.replica.log;
        if log.lacks_deletion(leader) {
            blocking::run_in_place(|| log.follow_deletion(leader))?;
        }
        let is_due = self
            .removed_at
            .is_none_or(|at| at.elapsed() >= REMOVE_EVERY);
        if leader.first_kept > log.first_kept() && is_due && !log.lacks_deletion(leader) {
            self.removed_at = Some(Instant::now());
            // After a kill, the leader's high watermark can lie below frames that it had committed.
            let settled_by = Offset(self.high_watermark).max(log.offsets().log_end);
            let preparation = &self.replica.preparation;
            preparation.remove_before(leader.first_kept, settled_by);
        }
        Ok(())
    }

    /// Replaces the log by an empty one. `drops_ids` says that its message ids may not count any more.
    fn start_anew(
        &mut self,
        leader: &LogDescription,
        drops_ids: bool,
        why: &str,
    ) -> anyhow::Result<()> {
        let replica = &self.replica;
        let new = blocking::run_in_place(|| -> anyhow::Result<_> {
            self.registry.forget_log(replica, drops_ids)?;
            Ok(replica.log.start_anew(leader, self.registry.now().0)?)
        })?;
        new.begin_epoch(replica.epoch, Role::Follower)?;
        info!(topic = %replica.topic, partition = replica.key.index, first = leader.first_kept.0, why,
            "copying the whole log from the leader");
        self.replica = self.registry.replace_log(replica, &new);
        self.follower.start_anew();
        Ok(())
    }
}
