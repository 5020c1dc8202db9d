//! Replay of partitions with several leaders. Each leader streams its partitions ([`super::replay_part`]), and this node merges the records.
//!
//! Resume tokens are the same as those of a single leader: they stay valid when leaders change.

use std::{sync::Arc, time::Duration};

use common::units::{NodeId, TopicId};
use futures::{FutureExt, future::select_all, stream};
use jobs::replay::{Token, error::ReplayError, plan::Span};
use metadata::Image;
use proto::admin::v1 as pb;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status, codegen::http};

use super::{
    Cluster,
    call::Call,
    divided::{by_leader, no_leader},
    encode,
    replay_part::Part,
};
use crate::{
    data::Body,
    encoded,
    errors::{is_not_leader, stopping},
    replay::{self, HEARTBEAT},
};

/// The most bytes of records in a response, unless the first record is larger.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// A leader that sends nothing for this long has no more records at the moment. It matters only for streams that wait for new records.
const QUIET_AFTER: Duration = Duration::from_millis(250);

impl Cluster {
    /// `StreamReplay`.
    pub(super) async fn stream_replay(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::StreamReplayRequest>() else {
            return self.respond_here(call).await;
        };
        let request = &request;
        let merged = |image| async move {
            match Merged::begin(self, request.clone(), &image).await {
                Ok(merged) => merged.into_response(),
                Err(status) => status.into_http(),
            }
        };
        self.send_or_merge(call, &request.topic, &request.partitions, merged)
            .await
    }

    /// Sends a call to the node that leads all these partitions. If several lead them, `merged` responds. Tries again if a leader has changed.
    pub(super) async fn send_or_merge<F: Future<Output = http::Response<Body>>>(
        &self,
        call: &Call,
        topic: &str,
        partitions: &[i32],
        merged: impl Fn(Arc<Image>) -> F,
    ) -> http::Response<Body> {
        let merged = &merged;
        self.until_led(|image| async move {
            match self.only_leader(&image, topic, partitions) {
                Some(leader) => self.send(leader, call.request()).await,
                None => merged(image).await,
            }
        })
        .await
    }
}

/// A running stream.
pub(super) struct Merged {
    cluster: Cluster,
    /// The request without its resume token.
    request: pb::StreamReplayRequest,
    /// The request for which resume tokens are valid.
    sealed: Vec<u8>,
    topic: TopicId,
    /// The partitions, sorted.
    partitions: Vec<i32>,
    parts: Vec<Part>,
    /// The position behind the last response.
    position: Token,
    streamed: u64,
    /// Whether the parts were opened again because all logs are read. Held records that were received before may be delivered by now.
    is_held_part: bool,
    /// With a speed: the time of the first record, and when it was sent.
    since: Option<(i64, Instant)>,
    is_over: bool,
}

impl Merged {
    pub(super) async fn begin(
        cluster: &Cluster,
        mut request: pb::StreamReplayRequest,
        image: &Arc<Image>,
    ) -> Result<Self, Status> {
        replay::check(&request)?;
        let token = std::mem::take(&mut request.resume_token);
        let topic = image.topics.get(&request.topic);
        let topic = topic.ok_or_else(|| replay::status::replay_status(&ReplayError::Deleted))?;
        let sealed = replay::sealed(&request, topic.id);
        let mut partitions = request.partitions.clone();
        if partitions.is_empty() {
            let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            partitions = (0..count).collect();
        }
        partitions.sort_unstable();
        partitions.dedup();
        let position = if token.is_empty() {
            None
        } else {
            let position = Token::open(&token, &sealed);
            let position = position.filter(|position| position.partitions() <= partitions.len());
            let position =
                position.ok_or_else(|| replay::status::replay_status(&ReplayError::Token))?;
            // Partitions that were added later are not part of the replay.
            partitions.truncate(position.partitions());
            Some(position)
        };
        let mut this = Self {
            cluster: cluster.clone(),
            request,
            sealed,
            topic: topic.id,
            partitions,
            parts: Vec::new(),
            streamed: position.as_ref().map_or(0, Token::streamed),
            position: position.clone().unwrap_or_default(),
            is_held_part: false,
            since: None,
            is_over: false,
        };
        this.parts = this.open(Arc::clone(image), position.as_ref()).await?;
        this.position = this.token();
        Ok(this)
    }

    /// Returns the partitions, each with the offsets that are not sent yet.
    pub(super) fn spans(&self) -> impl Iterator<Item = (i32, Span)> {
        let spans = self.position.spans().iter().copied();
        self.partitions.iter().copied().zip(spans)
    }

    fn into_response(self) -> http::Response<Body> {
        let responses = stream::unfold(self, |mut merged| async move {
            let response = merged.next().await?;
            Some((response.map(|response| encode(&response)), merged))
        });
        encoded::response(responses, Arc::default())
    }

    /// Lets each leader begin at a position; without one, at the start of the range.
    async fn open(&self, image: Arc<Image>, position: Option<&Token>) -> Result<Vec<Part>, Status> {
        let topic = self.topic;
        // A new topic with the same name has other records at the position.
        let leaders = by_leader(&image, &self.request.topic, &self.partitions)
            .filter(|_| image.topic_by_id(topic).is_some());
        let leaders =
            leaders.ok_or_else(|| replay::status::replay_status(&ReplayError::Deleted))?;
        if let Some(partition) = leaders
            .get(&NodeId::NONE)
            .and_then(|without| without.first())
        {
            return Err(no_leader(&self.request.topic, *partition));
        }
        let mut parts = Vec::with_capacity(leaders.len());
        for (leader, own) in leaders {
            let all = (self.partitions.as_slice(), own);
            let part = Part::open(&self.cluster, leader, &self.request, topic, all, position);
            parts.push(part.await?);
        }
        Ok(parts)
    }

    /// Opens all parts again at the position of the last response.
    async fn reopen(&mut self) -> Result<(), Status> {
        // The new parts may need the connections of the old ones.
        self.parts.clear();
        let mut attempts = self.cluster.attempts();
        loop {
            let opened = self.open(attempts.image(), Some(&self.position)).await;
            if !opened.as_ref().is_err_and(is_not_leader) || !attempts.again().await {
                self.parts = opened?;
                self.streamed = self.position.streamed();
                return Ok(());
            }
        }
    }

    /// Returns the next response; `None` at the end.
    async fn next(&mut self) -> Option<Result<pb::StreamReplayResponse, Status>> {
        if self.is_over {
            return None;
        }
        let mut response = self.respond().await;
        if response
            .as_ref()
            .is_err_and(|e| e.code() == Code::Unavailable)
            && !self.cluster.nodes.stopped.is_cancelled()
        {
            // A leader is gone. The next one continues.
            response = match self.reopen().await {
                Ok(()) => self.respond().await,
                Err(error) => Err(error),
            };
        }
        self.is_over = response
            .as_ref()
            .map_or(true, |response| response.completed);
        Some(response)
    }

    async fn respond(&mut self) -> Result<pb::StreamReplayResponse, Status> {
        let mut response = pb::StreamReplayResponse::default();
        let mut bytes = 0;
        let until = Instant::now() + HEARTBEAT;
        let limit = u64::try_from(self.request.limit).unwrap_or(0);
        while limit == 0 || self.streamed < limit {
            for part in &mut self.parts {
                while part.is_missing()
                    && let Some(received) = part.receive().now_or_never()
                {
                    received?;
                }
            }
            let is_known = !self
                .parts
                .iter()
                .any(|part| part.is_awaited(self.request.wait));
            let heads = self.parts.iter().enumerate();
            let heads = heads.filter_map(|(which, part)| Some((part.place()?, which)));
            let Some((place, which)) = heads.min().filter(|_| is_known) else {
                if self.parts.iter().all(Part::is_over) {
                    response.completed = true;
                    break;
                }
                if bytes > 0 || !self.wait(until).await? {
                    break;
                }
                continue;
            };
            if place.is_held() && !self.is_held_part {
                if bytes > 0 {
                    break;
                }
                self.position = self.token();
                self.is_held_part = true;
                self.reopen().await?;
                continue;
            }
            if let Some(pause) = self.time_until(place.timestamp()) {
                if bytes == 0 {
                    self.sleep(until.min(Instant::now() + pause)).await?;
                }
                if bytes > 0 || Instant::now() >= until {
                    break;
                }
                continue;
            }
            let Some(part) = self.parts.get_mut(which) else {
                break;
            };
            let len = part.first_len();
            if bytes > 0 && bytes + len > RESPONSE_BYTES_MAX {
                break;
            }
            bytes += len.max(1);
            self.streamed += part.take_into(&mut response);
        }
        response.completed |= limit > 0 && self.streamed >= limit;
        self.position = self.token();
        response.resume_token = self.position.seal(&self.sealed);
        response.streamed = i64::try_from(self.streamed).unwrap_or(i64::MAX);
        Ok(response)
    }

    fn token(&self) -> Token {
        let parts = self.parts.iter().map(Part::position);
        Token::join(self.streamed, self.partitions.len(), parts)
    }

    /// Waits for a message of a part whose next record is not known. Returns false if there is none until the next response is due.
    async fn wait(&mut self, until: Instant) -> Result<bool, Status> {
        let is_new = |part: &Part| part.is_awaited(true);
        let looks_for_quiet = self.request.wait && self.parts.iter().any(is_new);
        let patience = if looks_for_quiet {
            until.min(Instant::now() + QUIET_AFTER)
        } else {
            until
        };
        let mut missing = Vec::new();
        for part in &mut self.parts {
            if part.is_missing() {
                missing.push(part.receive().boxed());
            }
        }
        let received = select_all(missing);
        let stopped = self.cluster.nodes.stopped.clone();
        let received = tokio::select! {
            biased;
            () = stopped.cancelled() => return Err(stopping()),
            received = timeout_at(patience, received) => received.map(|(received, ..)| received),
        };
        match received {
            Ok(received) => received.map(|()| true),
            Err(_late) if looks_for_quiet => {
                for part in &mut self.parts {
                    part.is_quiet = part.is_missing();
                }
                Ok(Instant::now() < until)
            }
            Err(_late) => Ok(false),
        }
    }

    async fn sleep(&self, until: Instant) -> Result<(), Status> {
        let stopped = self.cluster.nodes.stopped.clone();
        tokio::select! {
            biased;
            () = stopped.cancelled() => Err(stopping()),
            () = tokio::time::sleep_until(until) => Ok(()),
        }
    }

    /// Returns how long a record with this time has to wait; `None` if it can be sent. With a speed, records are sent relative to the first one.
    fn time_until(&mut self, timestamp: i64) -> Option<Duration> {
        if self.request.speed <= 0.0 {
            return None;
        }
        let (first, sent) = *self.since.get_or_insert((timestamp, Instant::now()));
        let ahead = u64::try_from(timestamp.saturating_sub(first)).unwrap_or(0);
        let ahead = Duration::from_millis(ahead).as_secs_f64() / self.request.speed;
        let due = Duration::try_from_secs_f64(ahead).unwrap_or(Duration::MAX);
        let pause = due.saturating_sub(sent.elapsed());
        (!pause.is_zero()).then_some(pause)
    }
}
