//! Streams the records of a range. [`jobs::replay`] decides which record comes next; this module waits for the time to send it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::units::TopicId;
use futures::{FutureExt, stream};
use jobs::replay::{Message as EncodedMessage, Replay, Stop, error::ReplayError, plan::Plan};
use partition::background::pace;
use prost::Message;
use proto::admin::v1 as pb;
use storage::log::Offsets;
use tokio::{sync::watch, time::timeout};
use tonic::{
    Code, Status,
    codegen::{StdError, http},
};

use super::{HEARTBEAT, PART, Service, check, range::spans, sealed, status::replay_status};
use crate::{
    conversions::{self, to_i64},
    data::{Body, SocketState},
    encoded,
    errors::{self, invalid, status, stopping},
    lookup, run_blocking,
};

impl Service {
    /// `StreamReplay`.
    pub(crate) async fn stream<B>(self, request: http::Request<B>) -> http::Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<StdError>,
    {
        let state = request.extensions().get::<Arc<SocketState>>().cloned();
        let is_part = request.headers().contains_key(PART);
        let streaming =
            match encoded::request(request.into_body(), encoded::REQUEST_BYTES_MAX).await {
                Ok(request) => self.begin(request, is_part).await,
                Err(status) => Err(status),
            };
        match streaming {
            Ok(streaming) => {
                let answers = stream::unfold(streaming, |mut streaming| async move {
                    let answer = streaming.next().await?;
                    Some((answer, streaming))
                });
                encoded::response(answers, state.unwrap_or_default())
            }
            Err(status) => status.into_http(),
        }
    }

    async fn begin(
        &self,
        request: pb::StreamReplayRequest,
        is_part: bool,
    ) -> Result<Streaming, Status> {
        let plan = Plan {
            singly: is_part,
            ..check(&request)?
        };
        let (speed, waits, includes_held) = (request.speed, request.wait, request.include_pending);
        let partitions =
            lookup::partitions_with_ends(&self.broker, &request.topic, &request.partitions)?;
        if request.wait {
            let end = request
                .range
                .as_ref()
                .and_then(|range| range.append_end_time.as_ref());
            let end = end.map(|end| conversions::to_ms("range.append_end_time", end));
            if end
                .transpose()?
                .is_some_and(|end| end > self.broker.clock.wall().0)
            {
                let why = "must not be in the future if wait is set; end the range with end_time or offsets";
                return Err(invalid("range.append_end_time", why));
            }
        }
        let (range, of) = (request.range.clone(), partitions.clone());
        let spans = run_blocking(move || spans(range.as_ref(), &of)).await??;
        let logs = partitions.iter().map(|p| p.log().watch()).collect();
        let token = request.resume_token.clone();
        let unresumed = pb::StreamReplayRequest {
            resume_token: String::new(),
            ..request
        };
        let topic = partitions.first().map(|first| first.key.topic);
        let topic = topic.unwrap_or_default();
        let request = sealed(&unresumed, topic);
        let replay = {
            let request = request.clone();
            blocking(move || {
                if token.is_empty() {
                    Replay::begin(partitions.into_iter().zip(spans).collect(), plan)
                } else {
                    Replay::resume(partitions, plan, &token, &request)
                }
            })
        };
        Ok(Streaming {
            replay: Some(replay.await?.within(&self.memory)),
            request,
            topic,
            waits,
            includes_held,
            speed: (speed > 0.0).then_some(speed),
            since: None,
            answered: pace::now(),
            sent: 0,
            is_part,
            logs,
            service: self.clone(),
        })
    }
}

/// A running stream.
struct Streaming {
    /// `None` while a read runs, and at the end.
    replay: Option<Replay>,
    request: Vec<u8>,
    topic: TopicId,
    /// Whether the stream waits for new records.
    waits: bool,
    /// Whether the stream has held records, too.
    includes_held: bool,
    speed: Option<f64>,
    /// Timestamp of the first record, and when it was sent. With `speed`, later records are sent relative to these.
    since: Option<(i64, Instant)>,
    /// When the last response was sent.
    answered: Instant,
    /// Number of bytes of the last response.
    sent: usize,
    /// Whether this is a part of a stream that another node merges.
    is_part: bool,
    /// Watches the offsets of the partitions.
    logs: Vec<watch::Receiver<Offsets>>,
    service: Service,
}

impl Streaming {
    /// Returns the next response, encoded; `None` at the end.
    async fn next(&mut self) -> Option<Result<EncodedMessage, Status>> {
        if self.is_part && self.sent == 0 {
            let replay = self.replay.as_ref()?;
            let begun = pb::StreamReplayResponse {
                resume_token: replay.token(&self.request),
                ..pb::StreamReplayResponse::default()
            };
            let mut answer = encoded::message(0);
            answer.add(&begun.encode_to_vec(), encoded::HEAD_LEN);
            self.sent = answer.len();
            return Some(Ok(answer));
        }
        loop {
            let mut replay = self.replay.take()?;
            let turn = Arc::clone(&self.service.turns).acquire_owned().await;
            if self.sent > 0 {
                let others_wait = self.service.throttle.pause(self.sent).await;
                replay.share(others_wait);
            }
            let (horizon, now) = (self.horizon(), self.service.broker.clock.wall());
            let is_at_hand = replay.is_at_hand();
            let write = move || {
                let mut answer = encoded::message(replay.answer_room());
                let stop = replay.write(horizon, now, &mut answer)?;
                // If the client goes away, the read still runs to its end, so it must keep its turn until then.
                drop(turn);
                Ok((replay, answer, stop))
            };
            let taken = if is_at_hand {
                write().map_err(|error| replay_status(&error))
            } else {
                blocking(write).await
            };
            let (replay, mut answer, stop) = match taken {
                Ok(taken) => taken,
                Err(error) => return Some(Err(self.unless_moved(error))),
            };
            // Another leader may have newer records of the range, or may have cancelled held ones.
            let is_at_end = self.waits && matches!(stop, Stop::CaughtUp | Stop::Completed);
            if (is_at_end || self.includes_held)
                && let Err(not_leader) = self.check_leader(&replay)
            {
                return Some(Err(not_leader));
            }
            let replay = self.replay.insert(replay);
            let is_over = stop == Stop::Completed;
            let has_records = answer.len() > encoded::HEAD_LEN;
            let is_time =
                has_records || stop == Stop::Positioned || self.answered.elapsed() >= HEARTBEAT;
            if is_over || is_time {
                self.answered = pace::now();
                // In protobuf, two encoded messages in a row are one message with the fields of both.
                let others = pb::StreamReplayResponse {
                    records: Vec::new(),
                    batches: Vec::new(),
                    resume_token: replay.token(&self.request),
                    completed: is_over,
                    streamed: to_i64(replay.streamed()),
                };
                answer.add(&others.encode_to_vec(), encoded::HEAD_LEN);
                self.sent = answer.len();
                if is_over {
                    self.replay = None;
                }
                if self.is_part {
                    let read = run_blocking(move || answer.read()).await;
                    return Some(read.and_then(|read| read.map_err(|error| not_read(&error))));
                }
                return Some(Ok(answer));
            }
            let patience = match stop {
                Stop::Busy | Stop::Positioned | Stop::Completed => {
                    // If no record matches the filter, the loop can run for long. Other tasks of this thread must run in between.
                    tokio::task::yield_now().await;
                    continue;
                }
                Stop::CaughtUp => None,
                Stop::NotBefore(first) if self.since.is_none() => {
                    self.since = Some((first, pace::now()));
                    continue;
                }
                Stop::NotBefore(timestamp) => Some(self.time_until(timestamp)),
            };
            if self.wait(patience).await.is_none() {
                // Without an error, the client would assume that the range has ended.
                return Some(Err(stopping()));
            }
        }
    }

    /// Fails if another node may lead a partition of the replay.
    fn check_leader(&self, replay: &Replay) -> Result<(), Status> {
        lookup::check_lease(&self.service.broker)?;
        if replay.leads_all() {
            return Ok(());
        }
        Err(replay_status(&ReplayError::NotLeader))
    }

    /// Returns an error, unless it takes a replica that was moved away for a deleted topic.
    fn unless_moved(&self, error: Status) -> Status {
        let broker = &self.service.broker;
        let exists =
            broker.member.is_some() && broker.metadata.image().topic_by_id(self.topic).is_some();
        if exists && errors::is_topic_not_found(&error) {
            return errors::not_leader(
                "the replica was moved to another node; continue with the resume token",
            );
        }
        error
    }

    /// Returns the latest timestamp whose records can be sent; `None` if there is no limit.
    fn horizon(&self) -> Option<i64> {
        let speed = self.speed?;
        let Some((first, sent)) = self.since else {
            // Only finds the timestamp of the first record. It is sent at once, and the others relative to it.
            return Some(i64::MIN);
        };
        let passed = Duration::try_from_secs_f64(sent.elapsed().as_secs_f64() * speed);
        let passed = i64::try_from(passed.unwrap_or(Duration::MAX).as_millis());
        Some(first.saturating_add(passed.unwrap_or(i64::MAX)))
    }

    fn time_until(&self, timestamp: i64) -> Duration {
        let (Some(speed), Some((first, sent))) = (self.speed, self.since) else {
            return Duration::ZERO;
        };
        let ahead = u64::try_from(timestamp.saturating_sub(first)).unwrap_or(0);
        let due = Duration::try_from_secs_f64(Duration::from_millis(ahead).as_secs_f64() / speed);
        due.unwrap_or(Duration::MAX).saturating_sub(sent.elapsed())
    }

    /// Waits for `span`, or without one until records are appended, but not longer than to the next heartbeat. Returns `None` when the node stops.
    async fn wait(&mut self, span: Option<Duration>) -> Option<()> {
        let beat = HEARTBEAT.saturating_sub(self.answered.elapsed());
        let logs = &mut self.logs;
        let changed = async {
            if span.is_some() || logs.is_empty() {
                return std::future::pending().await;
            }
            // If a log was closed, the next read returns the error.
            let changes = logs.iter_mut().map(|log| log.changed().boxed());
            drop(futures::future::select_all(changes).await);
        };
        let patience = span.unwrap_or(beat).min(beat);
        tokio::select! {
            biased;
            () = self.service.stopped.cancelled() => None,
            _ = timeout(patience, changed) => Some(()),
        }
    }
}

fn not_read(error: &std::io::Error) -> Status {
    status(
        Code::Internal,
        "STORAGE",
        format!("cannot read records: {error}"),
    )
}

async fn blocking<T: Send + 'static>(
    task: impl FnOnce() -> Result<T, ReplayError> + Send + 'static,
) -> Result<T, Status> {
    run_blocking(task)
        .await?
        .map_err(|error| replay_status(&error))
}
