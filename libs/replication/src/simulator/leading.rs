//! A node that leads the partition.

use std::collections::{BTreeMap, VecDeque};

use common::units::NodeId;

use super::env::Env;
use super::log::{Frame, ReadUpTo, Unit};
use super::message::{Answer, Attempt, CONTROLLER, Message, Request, Ticket};
use super::node::{self, Node, Part, Process};
use super::simulated_log::SimulatedLog;
use super::waits::Committed;
use crate::{
    LeaderEpoch, Millis, Offset,
    fetch::{self, Ack, FetchOutcome, FetchRequest, FetchResponse},
    in_sync::{InSyncReplicas, LeaderLog},
    log::Offsets,
    push::{FetchCursor, Position, SentUnits},
    takeover::{FIRE_AHEAD_MS_MAX, Takeover},
};

/// How long a fetch waits for new records.
const FETCH_WAIT_MS: Millis = 300;
/// How long a proposal waits for newer metadata before it is sent again.
const PROPOSAL_RETRY_MS: Millis = 200;

/// A fetch that has not had its last response.
#[derive(Debug)]
struct OpenFetch {
    request: FetchRequest,
    cursor: FetchCursor,
    /// The time of its arrival, or of its last push.
    since: Millis,
}

/// What a leader knows.
#[derive(Debug)]
pub(super) struct Leading {
    pub(super) replicas: InSyncReplicas,
    takeover: Takeover,
    /// The log end when the node began to lead.
    began_at: Offset,
    /// The fetch of each follower that waits for something new.
    waiting: BTreeMap<NodeId, OpenFetch>,
    /// The high watermark that each follower was told.
    sent_watermark: BTreeMap<NodeId, Offset>,
    /// Frames that were appended ahead of their due time, as release 0.4.0 does.
    withheld: VecDeque<(Offset, Millis)>,
    confirm: u64,
    proposed_at: Millis,
}

impl Leading {
    pub(super) fn new(
        replicas: InSyncReplicas,
        first_fire: Option<Offset>,
        began_at: Offset,
        now: Millis,
    ) -> Self {
        Self {
            replicas,
            takeover: Takeover::begin(first_fire, now),
            began_at,
            waiting: BTreeMap::new(),
            sent_watermark: BTreeMap::new(),
            withheld: VecDeque::new(),
            confirm: 0,
            proposed_at: 0,
        }
    }

    /// Returns the condition for an answer that appends nothing.
    fn unchanged(&mut self, epoch: LeaderEpoch, end: Offset) -> Committed {
        self.confirm += 1;
        Committed {
            epoch,
            end,
            confirmed: self.confirm,
        }
    }

    /// Returns how far the log may commit: neither past what the other replicas have synced, nor past what is withheld.
    fn commit_limit(&self, now: Millis) -> Offset {
        let synced = self.replicas.commit_limit();
        let withheld = self.withheld.front().map(|(offset, _)| *offset);
        let limit = synced.min(self.takeover.commit_limit(now));
        withheld.map_or(limit, |first| first.min(limit))
    }

    fn has_news(&self, fetch: &OpenFetch, log: &Offsets, now: Millis) -> bool {
        fetch.cursor.offset() < log.log_end
            || fetch.cursor.high_watermark() < log.high_watermark
            || fetch.request.confirmed < self.confirm
            || now - fetch.since >= FETCH_WAIT_MS
    }
}

impl<L: SimulatedLog> Node<L> {
    pub(super) fn serve_fetch(&mut self, env: &mut Env<L::Slice>, request: FetchRequest) {
        let (Some(process), Some(log)) = (&mut self.process, &self.disk.log) else {
            return;
        };
        let (node, offsets) = (request.node, log.offsets());
        let validated = match (&mut process.part, &process.image) {
            (Part::Leader(leading), Some(image)) => {
                let (partition, nodes) = (&image.partition, &image.nodes);
                fetch::validate(&request, partition, nodes, log.epochs(), &offsets)
                    .map(|outcome| (leading, outcome))
            }
            _ => Err(fetch::FetchRefusal::FencedLeaderEpoch),
        };
        match validated {
            Ok((leading, FetchOutcome::Append)) => {
                leading.replicas.fetched(&request, offsets.log_end, env.now);
                let known = leading.sent_watermark.get(&node).copied().unwrap_or(-1);
                let fetch = OpenFetch {
                    cursor: FetchCursor::new(&request, known, self.settings.push_window),
                    request,
                    since: env.now,
                };
                leading.waiting.insert(node, fetch);
            }
            Ok((leading, outcome)) => {
                let response = respond(&request, &offsets, leading.confirm, outcome);
                let position = Position::only(&request);
                env.send(self.id, node, Message::Response(response, position, None));
            }
            Err(_) => env.send(self.id, node, Message::FetchRefused(request.number)),
        }
    }

    pub(super) fn take_ack(&mut self, env: &Env<L::Slice>, ack: &Ack) {
        if let (Some(process), Some(log)) = (&mut self.process, &self.disk.log)
            && let Part::Leader(leading) = &mut process.part
        {
            leading.replicas.acked(ack, log.offsets().log_end, env.now);
        }
    }

    pub(super) fn serve_client(
        &mut self,
        env: &mut Env<L::Slice>,
        attempt: Attempt,
        request: Request,
    ) {
        let decided = self.decide(env, &request);
        let (Some(process), Some(log)) = (&mut self.process, &self.disk.log) else {
            return;
        };
        let epoch = log.offsets().epoch;
        let (until, answer) = match decided {
            Decided::Now(answer) => (None, answer),
            Decided::After(until, answer) => (Some(until), answer),
        };
        let ticket = Ticket {
            attempt,
            request,
            answer,
        };
        match until {
            Some(until) => process.waits.add(until, ticket),
            None => node::answer(env, self.id, epoch, ticket),
        }
    }

    fn decide(&mut self, env: &mut Env<L::Slice>, request: &Request) -> Decided {
        const RETRY: Decided = Decided::Now(Answer::Retry);
        let (Some(process), Some(log)) = (&mut self.process, &mut self.disk.log) else {
            return RETRY;
        };
        let Process {
            part,
            image,
            derived,
            ..
        } = process;
        let (Part::Leader(leading), Some(image)) = (part, image) else {
            return RETRY;
        };
        let offsets = log.offsets();
        let epoch = offsets.epoch;
        if self.log_failed {
            return RETRY;
        }
        let can_commit = image.partition.can_commit(&image.nodes);
        let (frames, answer, waits) = match request {
            Request::Latest if offsets.high_watermark >= leading.began_at => {
                return Decided::Now(Answer::Latest(offsets.high_watermark));
            }
            Request::Latest => return RETRY,
            Request::Produce { acks_all: true, .. } | Request::Cancel { .. } if !can_commit => {
                return RETRY;
            }
            Request::Produce { message, .. } if derived.messages.contains_key(message) => {
                env.stats.count("repeated records found");
                let at = derived.messages.get(message).copied().unwrap_or_default();
                return Decided::After(leading.unchanged(epoch, at + 1), Answer::Stored(at));
            }
            Request::Produce {
                message,
                due,
                and_data,
                acks_all,
            } => {
                let frames = frames(*message, *due, *and_data);
                (frames, Answer::Stored(offsets.log_end), *acks_all)
            }
            Request::Cancel { schedule } if derived.held.is_open(*schedule) => {
                let schedule = *schedule;
                (vec![Frame::Cancel { schedule }], Answer::Cancelled, true)
            }
            Request::Cancel { .. } => {
                return Decided::After(leading.unchanged(epoch, offsets.log_end), Answer::Settled);
            }
        };
        let Some(end) = append(log, derived, env, frames) else {
            return RETRY;
        };
        if waits {
            Decided::After(
                Committed {
                    epoch,
                    end,
                    confirmed: 0,
                },
                answer,
            )
        } else {
            Decided::Now(Answer::Appended)
        }
    }

    pub(super) fn advance_leader(&mut self, env: &mut Env<L::Slice>) {
        self.commit(env);
        self.propose_isr(env);
        self.fire(env);
        self.answer_fetches(env);
    }

    fn commit(&mut self, env: &mut Env<L::Slice>) {
        let now = self.now(env.now);
        let (Some(process), Some(log)) = (&mut self.process, &mut self.disk.log) else {
            return;
        };
        let firing_time = process.firing_time(now);
        let Part::Leader(leading) = &mut process.part else {
            return;
        };
        let before = log.offsets();
        while firing_time.is_some_and(|time| {
            leading
                .withheld
                .front()
                .is_some_and(|(_, due)| *due <= time)
        }) {
            leading.withheld.pop_front();
        }
        log.limit_commit(before.epoch, leading.commit_limit(env.now));
        let high_watermark = log.offsets().high_watermark;
        if high_watermark > before.high_watermark
            && let Some(image) = &process.image
        {
            env.checker.newly_committed =
                Some((high_watermark, image.partition.min_isr(), image.version));
        }
        env.checker.committed(self.id, env.now, log);
        process.derived.held.durable(log.offsets().durable_end());
        let committed = Committed {
            epoch: before.epoch,
            end: high_watermark,
            confirmed: leading.replicas.confirmed(),
        };
        for ticket in process.waits.ended(committed) {
            node::answer(env, self.id, before.epoch, ticket);
        }
    }

    fn propose_isr(&mut self, env: &mut Env<L::Slice>) {
        let (Some(process), Some(log)) = (&mut self.process, &mut self.disk.log) else {
            return;
        };
        let (Part::Leader(leading), Some(image)) = (&mut process.part, &process.image) else {
            return;
        };
        let offsets = log.offsets();
        let leader_log = LeaderLog {
            epoch_start: log.epochs().start_of(offsets.epoch),
            log_start: 0,
            high_watermark: offsets.high_watermark,
            log_end: offsets.log_end,
        };

        leading
            .replicas
            .await_confirmation(leading.confirm, env.now);
        // Only `commit` raises the limit, since it tells the checker.
        let limit = leading.commit_limit(env.now);
        let is_new = leading
            .replicas
            .propose(&image.nodes, leader_log, env.now)
            .is_some();
        log.limit_commit(offsets.epoch, leading.commit_limit(env.now).min(limit));
        if let Some(proposal) = leading.replicas.proposed()
            && (is_new || env.now - leading.proposed_at >= PROPOSAL_RETRY_MS)
        {
            leading.proposed_at = env.now;
            env.send(self.id, CONTROLLER, Message::ProposeIsr(proposal.clone()));
        }
    }

    /// Appends the frames of held records that are due soon.
    fn fire(&mut self, env: &mut Env<L::Slice>) {
        let now = self.now(env.now);
        let (Some(process), Some(log)) = (&mut self.process, &mut self.disk.log) else {
            return;
        };
        let Some(firing_time) = process.firing_time(now) else {
            return;
        };
        let (Part::Leader(leading), Some(image)) = (&mut process.part, &process.image) else {
            return;
        };
        if self.log_failed || !image.partition.can_commit(&image.nodes) {
            return;
        }
        let high_watermark = log.offsets().high_watermark;
        let until = firing_time + FIRE_AHEAD_MS_MAX;
        let mut due = process.derived.held.due(high_watermark, until);
        due.sort_by_key(|(_, due)| *due);
        for (schedule, due) in due {
            // The limit must be there before the frame is.
            let Offsets { log_end, epoch, .. } = log.offsets();
            leading.withheld.push_back((log_end, due));
            log.limit_commit(epoch, leading.commit_limit(env.now));
            env.checker.committed(self.id, env.now, log);
            process.derived.held.durable(log.offsets().durable_end());
            append(
                log,
                &mut process.derived,
                env,
                vec![Frame::Fire { schedule }],
            );
        }
    }

    fn answer_fetches(&mut self, env: &mut Env<L::Slice>) {
        let (Some(process), Some(log)) = (&mut self.process, &self.disk.log) else {
            return;
        };
        let Part::Leader(leading) = &mut process.part else {
            return;
        };
        let offsets = log.offsets();
        'fetches: for (node, mut fetch) in std::mem::take(&mut leading.waiting) {
            while leading.has_news(&fetch, &offsets, env.now) {
                let request = &fetch.request;
                let from = fetch.cursor.offset();
                let units = log.read(from, ReadUpTo::Replica, self.settings.fetch_frames_max);
                let units = units.ok();
                let decoded = units.as_ref().map_or_default(L::decode);
                let sent = SentUnits {
                    end: decoded.last().map_or(from, |unit| unit.end()),
                    size: decoded.len(),
                };
                let response = respond(request, &offsets, leading.confirm, FetchOutcome::Append);
                let acked_end = leading.replicas.takes_pushes(request);
                let position = fetch.cursor.advance(&response, sent, acked_end);
                leading.sent_watermark.insert(node, offsets.high_watermark);
                env.send(self.id, node, Message::Response(response, position, units));
                if position.is_last {
                    continue 'fetches;
                }
                env.stats.count("pushes");
                fetch.since = env.now;
            }
            leading.waiting.insert(node, fetch);
        }
    }
}

enum Decided {
    Now(Answer),
    After(Committed, Answer),
}

fn frames(message: u64, due: Option<Millis>, and_data: bool) -> Vec<Frame> {
    let hold = due.map(|due| Frame::Hold { message, due });
    let first = hold.unwrap_or(Frame::Data { message });
    let mut frames = vec![first];
    if and_data {
        frames.push(Frame::Data {
            message: message + 1,
        });
    }
    frames
}

/// Appends a unit and applies it. Returns its end.
fn append<L: SimulatedLog>(
    log: &mut L,
    derived: &mut super::derived::Derived,
    env: &mut Env<L::Slice>,
    frames: Vec<Frame>,
) -> Option<Offset> {
    let epoch = log.offsets().epoch;
    let base = log.append(frames.clone(), epoch).ok()?;
    let unit = Unit {
        base,
        epoch,
        frames,
    };
    env.note(|| format!("appended {unit:?}"));
    env.checker.appended(&unit);
    derived.apply(&unit);
    Some(unit.end())
}

fn respond(
    request: &FetchRequest,
    log: &Offsets,
    confirm: u64,
    outcome: FetchOutcome,
) -> FetchResponse {
    FetchResponse {
        broker_epoch: request.broker_epoch,
        leader_epoch: log.epoch,
        number: request.number,
        confirm,
        high_watermark: log.high_watermark,
        first_kept: log.first_kept,
        outcome,
    }
}

impl Process {
    /// Returns the time by which this node fires, if it knows enough clocks.
    pub(super) fn firing_time(&self, now: crate::clocks::Now) -> Option<Millis> {
        Some(self.clocks.estimate(now)?.earliest)
    }
}
