//! Watches the inbox and the topic, stores the progress, and reports it.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use admin_client::{
    grpc::{self, Channel},
    time::now_ms,
    wire::Cluster,
};
use anyhow::{Context, ensure};
use proto::admin::v1::{self as pb, pull_service_client::PullServiceClient};
use tokio::time::Instant;

use super::{
    cursor::Cursor,
    inbox::Inbox,
    read_times::{NodeTime, ReadTimes},
    record,
    start::{self, Settings},
    state::State,
    topic::{Sink, TIMEOUT, Topic},
    warnings::Warnings,
};
use crate::job::{
    Control,
    request::{Attempts, Outcome},
};

const SAVE_EVERY: Duration = Duration::from_secs(2);
/// After this time without progress, the state says that nothing is in doubt.
const IDLE_AFTER: Duration = Duration::from_mins(1);
/// A job that reaches an end of this age has caught up. Transactions can always be open, so it may never reach a newer one.
const CAUGHT_UP: Duration = Duration::from_mins(2);
/// A reader needs longer than this to reach a topic that was created again: it pauses after an error.
const INBOX_ID_VALID_FOR: Duration = Duration::from_millis(100);

/// The state that all sessions share.
pub(super) struct Worker<'a> {
    pub(super) control: &'a Control,
    pub(super) attempts: Attempts,
    problem: Option<String>,
    started_at: Instant,
    /// The last time whose records are all pulled.
    complete_at: Option<Instant>,
}

impl<'a> Worker<'a> {
    pub(super) fn new(control: &'a Control) -> Self {
        Self {
            control,
            attempts: Attempts::default(),
            problem: None,
            started_at: Instant::now(),
            complete_at: None,
        }
    }

    pub(super) fn lag(&self) -> Duration {
        self.complete_at.unwrap_or(self.started_at).elapsed()
    }

    pub(super) fn set_problem(&mut self, problem: Option<String>) {
        if problem != self.problem {
            output::warn(problem.as_deref().unwrap_or("the job continues"));
            self.control.status.set_problem("pull", problem.clone());
            self.problem = problem;
        }
    }
}

/// The work with one inbox and one topic, until either changes or fails.
pub(super) struct Session<'a> {
    pub(super) settings: &'a Settings,
    pub(super) inbox: Inbox,
    pub(super) sink: Sink,
    pub(super) topic: Topic,
    pub(super) state: State,
    pub(super) cursors: Vec<Cursor>,
    /// `None` if deliveries do not wait for the inbox.
    pub(super) read_times: Option<ReadTimes>,
    /// The names of the header aliases of the node.
    pub(super) aliases: Vec<String>,
    /// The offsets of the open dead letters.
    pub(super) open_dead_letters: Range<i64>,
    /// The ends of the inbox when an operator has allowed a loss. In each partition, one dead letter of an earlier record may lack its content.
    pub(super) skips_below: BTreeMap<i32, i64>,
    warnings: Warnings,
    store: PullServiceClient<Channel>,
    version: u64,
    /// Whether the stored state allows further records.
    may_send: bool,
    saved_at: Instant,
    described_at: Instant,
    /// The ends that the partitions had at a time. The lag counts from then when the job reaches them.
    goal: Option<(Vec<i64>, Instant)>,
}

async fn load(
    store: &mut PullServiceClient<Channel>,
    settings: &Settings,
) -> anyhow::Result<pb::GetPullStateResponse> {
    let request = pb::GetPullStateRequest {
        job_id: settings.job.job_id.clone(),
        options: Some(settings.pull.clone()),
    };
    Ok(store
        .get_pull_state(request)
        .await
        .map_err(grpc::to_error)?
        .into_inner())
}

/// Reports how far partitions are read, and returns the time of the node.
async fn report_read(
    store: &mut PullServiceClient<Channel>,
    settings: &Settings,
    partitions: Vec<pb::InboxRead>,
) -> anyhow::Result<NodeTime> {
    let request = pb::ReportInboxReadRequest {
        job_id: settings.job.job_id.clone(),
        job_create_time: settings.job.create_time,
        partitions,
    };
    let response = store.report_inbox_read(request).await;
    Ok(NodeTime {
        ms: response.map_err(grpc::to_error)?.into_inner().time_ms,
        at: Instant::now(),
    })
}

impl<'a> Session<'a> {
    pub(super) async fn open(settings: &'a Settings, control: &Control) -> anyhow::Result<Self> {
        let inbox = Inbox::new(&settings.pull.inbox, &settings.from, &settings.client)?;
        let (source_id, cluster) = (
            inbox.cluster_id()?,
            Cluster::connect(&settings.bootstrap).await?,
        );
        ensure!(
            source_id != cluster.id(),
            "{} is this cluster; give the address of another one",
            settings.from
        );
        let admin = grpc::connect(&settings.admin, Some(TIMEOUT)).await?;
        let mut store = PullServiceClient::new(admin.clone());
        let stored = load(&mut store, settings).await?;
        let mut state = match stored.value.as_str() {
            "" => State::default(),
            text => serde_json::from_str(text).context(
                "cannot read the state of the job; use the chronosctl of the node's release",
            )?,
        };
        let is_new = state.partitions.is_empty();
        state.goes_back |= stored.has_back_job;
        let mut sink = Sink::new(cluster, admin, &settings.pull.topic, &settings.job.job_id);
        let request = control
            .assignment
            .borrow()
            .open_request(state.outcome.as_ref());
        let seek = request.filter(|request| request.action() == pb::JobAction::Seek);
        let topic = start::prepare(
            settings,
            (&inbox, source_id),
            &mut sink,
            &mut state,
            seek.as_ref(),
        )
        .await?;
        let mut session = Self {
            aliases: stored.header_aliases.unwrap_or_default().names,
            open_dead_letters: 0..0,
            skips_below: BTreeMap::new(),
            warnings: Warnings::find(
                settings,
                &inbox,
                record::defaults(&settings.pull, topic.defaults),
            )
            .await,
            cursors: state.partitions.iter().cloned().map(Cursor::new).collect(),
            settings,
            inbox,
            sink,
            topic,
            state,
            read_times: None,
            store,
            version: stored.version,
            may_send: false,
            saved_at: Instant::now(),
            described_at: Instant::now(),
            goal: None,
        };
        ensure!(
            session.inspect().await?,
            "the inbox or the topic is changing"
        );
        if is_new {
            // An earlier job with this name has had other topics.
            ensure!(
                session.count_dead_letters().await?,
                "the topic {} has no leader",
                session.sink.dead_letters
            );
            session.state.redriven_below =
                Some(session.open_dead_letters.end).filter(|end| *end > 0);
        }
        if stored.skip_lost {
            session.allow_losses()?;
        }
        if stored.accept_duplicates {
            let ids_since = session.ids_since();
            for cursor in &mut session.cursors {
                cursor.accept_duplicates(ids_since);
            }
        }
        session.save(false).await?;
        if settings.pull.wait_for_inbox() {
            let node_time = report_read(&mut session.store, settings, Vec::new()).await?;
            session.read_times = Some(ReadTimes::new(session.cursors.len(), node_time));
        }
        Ok(session)
    }

    /// Lets each partition pass the loss for which it waits: removed records, or else the content of one dead letter.
    fn allow_losses(&mut self) -> anyhow::Result<()> {
        let bounds = self.inbox.bounds(&self.inbox.describe()?.led)?;
        for (index, cursor) in (0..).zip(&mut self.cursors) {
            if let Some(lost) = cursor.skip_lost() {
                output::warn(&format!(
                    "partition {index} skips the lost offsets {lost:?}"
                ));
            } else if let Some(bounds) = bounds.get(&index) {
                self.skips_below.insert(index, bounds.end);
            }
        }
        Ok(())
    }

    /// Tells the node up to which time the partitions are read. A failure ends the session: the node may have started again with fewer records.
    pub(super) async fn report_read_times(&mut self) -> anyhow::Result<()> {
        let Some(times) = &mut self.read_times else {
            return Ok(());
        };
        let asked_at = Instant::now();
        if let Some(partitions) = times.without_goal(&self.cursors, asked_at) {
            times.set_goals(self.inbox.ends(&partitions)?, asked_at, Instant::now());
        }
        if let Some(report) = times.take_report(&self.cursors) {
            times.node_time = report_read(&mut self.store, self.settings, report).await?;
        }
        Ok(())
    }

    /// Returns the request of an operator that is not done.
    pub(super) fn request(&self, control: &Control) -> Option<pb::JobRequest> {
        control
            .assignment
            .borrow()
            .open_request(self.state.outcome.as_ref())
    }

    /// Finds the open dead letters. Returns false while their topic has no leader.
    pub(super) async fn count_dead_letters(&mut self) -> anyhow::Result<bool> {
        let Some(Range { start, end }) = self.sink.dead_letter_bounds().await? else {
            return Ok(false);
        };
        // The topic was deleted.
        self.state.redriven_below.take_if(|below| *below > end);
        self.open_dead_letters = start.max(self.state.redriven_below.unwrap_or(0))..end;
        Ok(true)
    }

    /// Returns the time from which the topic has all message ids, with a margin for clocks.
    pub(super) fn ids_since(&self) -> i64 {
        now_ms().saturating_sub(self.topic.window_ms / 10 * 9)
    }

    /// Returns the partitions of the inbox that have leaders; `None` if it is another topic, or has grown.
    fn describe(&mut self) -> anyhow::Result<Option<Vec<i32>>> {
        let inbox = self.inbox.describe()?;
        self.described_at = Instant::now();
        Ok((self.state.is_inbox(&self.state.cluster_id, inbox.id)
            && inbox.partitions <= self.cursors.len())
        .then_some(inbox.led))
    }

    /// Compares the cursors with both logs. Returns false if the session must end.
    async fn inspect(&mut self) -> anyhow::Result<bool> {
        if self.sink.topic().await?.as_ref() != Some(&self.topic) {
            return Ok(false);
        }
        self.sink.find_leaders().await?;
        self.count_dead_letters().await?;
        let mut has_gone_back = true;
        while has_gone_back {
            has_gone_back = false;
            let ends = self
                .sink
                .epoch_ends(
                    self.cursors
                        .iter()
                        .map(|cursor| cursor.mark.own.map_or(-1, |own| own.leader_epoch)),
                )
                .await?;
            for (index, cursor) in (0..).zip(&mut self.cursors) {
                let log = ends.get(&index);
                cursor.own_epoch = log.map(|log| log.current_epoch);
                if log.is_some_and(|log| cursor.is_ahead_of_own_log(log)) {
                    cursor.go_back();
                    output::warn(&format!(
                        "partition {index} may lack pulled records after a change of its leader; going back to offset {}",
                        cursor.mark.next
                    ));
                    has_gone_back = true;
                    self.may_send = false;
                    if let Some(times) = &mut self.read_times {
                        times.forget(index);
                    }
                }
            }
        }
        let Some(led) = self.describe()? else {
            return Ok(false);
        };
        let mut bounds = self.inbox.bounds(&led)?;
        for (index, cursor) in (0..).zip(&mut self.cursors) {
            cursor.set_bounds(bounds.remove(&index));
        }
        Ok(true)
    }

    /// Looks for changes, and saves the progress if that is due. Returns false if the session must end.
    pub(super) async fn refresh(&mut self) -> anyhow::Result<bool> {
        if !self.inspect().await? {
            return Ok(false);
        }
        // The decision of an operator must act now, and not at a later loss.
        if load(&mut self.store, self.settings).await?.version != self.version {
            return Ok(false);
        }
        let has_moved = !self.cursors.iter().all(Cursor::is_saved);
        if has_moved && self.saved_at.elapsed() >= SAVE_EVERY
            || self.may_send && self.saved_at.elapsed() >= IDLE_AFTER
        {
            self.save(has_moved).await?;
        }
        Ok(true)
    }

    /// Stores that records may follow. Returns false if those that were read can be from another topic.
    pub(super) async fn prepare_to_send(&mut self) -> anyhow::Result<bool> {
        if self.described_at.elapsed() > INBOX_ID_VALID_FOR && self.describe()?.is_none() {
            return Ok(false);
        }
        // A worker that was frozen finds out here that it is replaced.
        if !self.may_send || self.saved_at.elapsed() >= IDLE_AFTER {
            self.save(true).await?;
        }
        Ok(true)
    }

    pub(super) async fn save(&mut self, will_send: bool) -> anyhow::Result<()> {
        // This fails if a request has had no response, or if the node has started again since its acks.
        self.sink.find_leaders().await?;
        let now = now_ms();
        let state = State {
            partitions: self
                .cursors
                .iter_mut()
                .map(|cursor| cursor.save(will_send, now))
                .collect(),
            ..self.state.clone()
        };
        let pairs = (0..).zip(state.partitions.iter().zip(&self.state.partitions));
        let options = self.settings.job.options.clone().unwrap_or_default();
        let defaults = record::defaults(&self.settings.pull, self.topic.defaults);
        // Each old record of a key is overdue, but only its last one shows a silence. So none may be delivered before the inbox is read.
        let debounces = defaults.delay_ms > 0 && defaults.key_is_schedule_key;
        let request = pb::SavePullStateRequest {
            job_id: self.settings.job.job_id.clone(),
            options: Some(self.settings.pull.clone()),
            version: self.version,
            bootstrap_servers: options.bootstrap_servers,
            client_settings: options.client_settings,
            partitions: pairs
                .filter_map(|(index, (new, old))| (new.mark.own != old.mark.own).then_some(index))
                .collect(),
            value: serde_json::to_string(&state)?,
            inbox_partitions: Some(state.partitions.len().try_into()?),
            delivers_before_ms: state.delivers_before.filter(|_| !debounces),
        };
        self.store
            .save_pull_state(request)
            .await
            .map_err(grpc::to_error)?;
        self.state = state;
        self.version += 1;
        self.may_send = will_send;
        self.saved_at = Instant::now();
        Ok(())
    }

    /// Reports that the job works, and how far it is.
    pub(super) fn report(&mut self, worker: &mut Worker<'_>, paused: bool) {
        let ids_since = self.ids_since();
        let now = now_ms();
        for cursor in &mut self.cursors {
            cursor.watch_progress(paused, now);
        }
        let partitions: Vec<_> = self
            .cursors
            .iter()
            .map(|cursor| pb::PullPartition {
                next_offset: cursor.mark.next,
                end_offset: cursor
                    .bounds
                    .as_ref()
                    .map_or(cursor.mark.next, |bounds| bounds.end),
                problem: cursor.problem(ids_since, now).unwrap_or_default(),
            })
            .collect();
        let has_reached = |ends: &[i64]| {
            self.cursors
                .iter()
                .zip(ends)
                .all(|(cursor, end)| cursor.has_reached(*end))
        };
        let ends: Vec<_> = partitions
            .iter()
            .map(|partition| partition.end_offset)
            .collect();
        let is_complete = has_reached(&ends);
        let reached = self
            .goal
            .take_if(|(ends, _)| is_complete || has_reached(ends))
            .map(|(_, at)| at);
        // The first end is that of a backlog, during which further cancels have come.
        let caught_up = is_complete
            || worker
                .complete_at
                .and(reached)
                .is_some_and(|at| at.elapsed() < CAUGHT_UP);
        worker.complete_at = is_complete
            .then(Instant::now)
            .or(reached)
            .or(worker.complete_at);
        self.goal.get_or_insert((ends, Instant::now()));

        let Range { start, end } = self.open_dead_letters;
        worker.control.status.set_summary(pb::JobSummary {
            dead_letters: self.state.dead_letters,
            open_dead_letters: start.abs_diff(end),
            outcome: self.state.outcome.as_ref().map(Outcome::to_proto),
            worker_state: String::new(),
        });
        worker.control.status.set_pull(pb::PullStatus {
            warnings: self.warnings.current(&self.inbox),
            partitions,
            lag: worker.lag().try_into().ok().filter(|_| !is_complete),
            caught_up,
            paused,
            dead_letters: self.state.dead_letters,
        });
        worker.set_problem(None);
    }
}
