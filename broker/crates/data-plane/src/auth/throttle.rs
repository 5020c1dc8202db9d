//! Delays clients that exceed their quotas. The response says for how long, and the connection is not read for that time (KIP-219).

use std::{
    collections::{BTreeMap, HashMap},
    future::poll_fn,
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use kafka_compat::{
    origin::Origin, protocol::messages::ApiKey, request::Request, response::Response,
    service::Reply,
};
use parking_lot::Mutex;
use security::quota::{Kind, Limit, Quotas, Rate, TokenBucket, Windows};
use telemetry::SecurityMetrics;
use tokio::time::Instant;

use super::Auth;

/// The clients that are measured together: the kind of the quota, and a user or address with a client id.
type MeterKey = (Kind, (Option<String>, Option<String>));

/// The measurements of all clients that have a quota.
#[derive(Debug)]
pub(crate) struct Meters {
    windows: Windows,
    metrics: SecurityMetrics,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    rates: HashMap<MeterKey, Rate>,
    /// Each bucket with its quota.
    buckets: HashMap<MeterKey, (TokenBucket, f64)>,
    /// When the measurements of quiet clients were last removed.
    cleaned: Instant,
}

impl Meters {
    pub(super) fn new(windows: Windows, metrics: SecurityMetrics) -> Self {
        let state = State {
            rates: HashMap::new(),
            buckets: HashMap::new(),
            cleaned: Instant::now(),
        };
        Self {
            windows,
            metrics,
            state: Mutex::new(state),
        }
    }

    fn with_state<T>(&self, change: impl FnOnce(&mut State, Instant) -> T) -> T {
        let mut state = self.state.lock();
        let now = Instant::now();
        if now.duration_since(state.cleaned) >= self.windows.span() {
            state.cleaned = now;
            state
                .rates
                .retain(|_, rate| !rate.forget(now, self.windows));
            state
                .buckets
                .retain(|_, (bucket, quota)| !bucket.is_full(*quota, now));
        }
        change(&mut state, now)
    }

    /// Returns the delay that an amount causes, and whether it was counted. With `may_refuse`, it is not counted if the client is above
    /// its quota already. So each client gets on, even if a single batch exceeds the quota.
    fn measure(
        &self,
        kind: Kind,
        limit: &Limit,
        amount: f64,
        may_refuse: bool,
    ) -> (Duration, bool) {
        self.with_state(|state, now| {
            let rate = state
                .rates
                .entry((kind, limit.shared_by.clone()))
                .or_default();
            let before = rate.delay(limit.value, now, self.windows);
            if may_refuse && !before.is_zero() {
                // All windows are empty after this time.
                return (before.min(self.windows.span()), false);
            }
            rate.record(amount, now, self.windows);
            (rate.delay(limit.value, now, self.windows), true)
        })
    }

    /// Counts a new connection. If its address opens too many, returns after how long it is closed.
    pub(crate) fn connection(&self, quotas: &Quotas, address: IpAddr) -> Option<Duration> {
        let kind = Kind::ConnectionCreationRate;
        let limit = Limit {
            value: quotas.of_address(address)?,
            shared_by: (Some(address.to_string()), None),
        };
        let (delay, is_counted) = self.measure(kind, &limit, 1.0, true);
        let delay = (!is_counted).then_some(delay.min(self.windows.length))?;
        self.metrics.throttled(kind.name(), delay);
        Some(delay)
    }
}

/// The quotas of one request.
#[derive(Debug)]
pub struct Throttle {
    auth: Arc<Auth>,
    origin: Arc<Origin>,
    limits: BTreeMap<Kind, Limit>,
    /// The longest delay that a quota has caused.
    delay: Mutex<Duration>,
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a quota does not need the last digits of a huge number"
)]
fn amount(count: usize) -> f64 {
    count as f64
}

impl Throttle {
    /// Returns the quotas of a request; `None` if its client has none. Counts the bytes of a Produce request.
    pub(super) fn of(auth: &Arc<Auth>, quotas: &Quotas, request: &Request) -> Option<Arc<Self>> {
        if quotas.by_entity().is_empty() {
            return None;
        }
        let limits = quotas.of_client(
            request.origin.session.user(),
            &String::from_utf8_lossy(&request.header.client_id),
        );
        if limits.is_empty() {
            return None;
        }
        let throttle = Self {
            auth: Arc::clone(auth),
            origin: Arc::clone(&request.origin),
            limits,
            delay: Mutex::default(),
        };
        if request.api == ApiKey::Produce {
            throttle.count(Kind::ProducerByteRate, amount(request.size), false);
        }
        Some(Arc::new(throttle))
    }

    /// Counts an amount, and delays the client if necessary. Returns false if it is refused.
    fn count(&self, kind: Kind, amount: f64, may_refuse: bool) -> bool {
        let Some(limit) = self.limits.get(&kind) else {
            return true;
        };
        let meters = &self.auth.meters;
        let (delay, is_counted) = meters.measure(kind, limit, amount, may_refuse);
        // As in Kafka, a single slow request, for example after a pause of the machine, delays a client for one window at most.
        self.delay(
            kind,
            if kind == Kind::RequestPercentage {
                delay.min(meters.windows.length)
            } else {
                delay
            },
        );
        is_counted
    }

    fn delay(&self, kind: Kind, delay: Duration) {
        if !delay.is_zero() {
            self.auth.meters.metrics.throttled(kind.name(), delay);
            self.origin.mute(delay);
            let mut longest = self.delay.lock();
            *longest = delay.max(*longest);
        }
    }

    /// Returns the size of the largest Fetch response that the quota allows; `None` if there is no such quota.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the value is positive, and the cast saturates"
    )]
    pub(crate) fn fetch_bytes_max(&self) -> Option<usize> {
        let limit = self.limits.get(&Kind::ConsumerByteRate)?;
        Some((limit.value * self.auth.meters.windows.span_min().as_secs_f64()) as usize)
    }

    /// Counts the bytes of a Fetch response. Returns false if the client must get an empty one instead.
    pub(crate) fn fetch(&self, bytes: usize) -> bool {
        bytes == 0 || self.count(Kind::ConsumerByteRate, amount(bytes), true)
    }

    /// Counts the bytes of a ShareFetch response. It is sent in any case, because its records are locked.
    pub(crate) fn share_fetch(&self, bytes: usize) {
        self.count(Kind::ConsumerByteRate, amount(bytes), false);
    }

    /// Counts partitions that are created or deleted. With `may_refuse`, returns false if the quota is used up.
    pub(super) fn mutate(&self, partitions: usize, may_refuse: bool) -> bool {
        let kind = Kind::ControllerMutationRate;
        let Some(limit) = self.limits.get(&kind) else {
            return true;
        };
        let meters = &self.auth.meters;
        let (delay, is_allowed) = meters.with_state(|state, now| {
            let entry = state.buckets.entry((kind, limit.shared_by.clone()));
            let (bucket, quota) = entry.or_insert_with(|| (TokenBucket::new(now), limit.value));
            *quota = limit.value;
            let delay = bucket.delay(*quota, now, meters.windows);
            if may_refuse && !delay.is_zero() {
                return (delay, false);
            }
            bucket.take(amount(partitions));
            // A client that can be refused is not delayed while it is allowed.
            (
                if may_refuse {
                    Duration::ZERO
                } else {
                    bucket.delay(*quota, now, meters.windows)
                },
                true,
            )
        });
        self.delay(kind, delay);
        is_allowed
    }

    /// Runs the handler of a request. Counts its time, and writes the delay into its response.
    pub(crate) async fn apply(self: Arc<Self>, handler: BoxFuture<'_, Reply>) -> Reply {
        let (reply, took) = timed(handler).await;
        match reply {
            Reply::Now(response) => Reply::Now(self.finish(response, took)),
            Reply::Later(response) => {
                let finished = async move {
                    let (response, more) = timed(response).await;
                    self.finish(response, took + more)
                };
                Reply::Later(finished.boxed())
            }
            reply @ (Reply::None | Reply::Close) => reply,
        }
    }

    fn finish(&self, mut response: Response, took: Duration) -> Response {
        self.count(Kind::RequestPercentage, took.as_secs_f64() * 100.0, false);
        response.set_throttle_time(*self.delay.lock());
        response
    }
}

/// Returns the result of a future, and how long it has used a thread. Time in which it waits does not count.
async fn timed<T>(mut future: BoxFuture<'_, T>) -> (T, Duration) {
    let mut took = Duration::ZERO;
    let result = poll_fn(|context| {
        let began = Instant::now();
        let polled = future.poll_unpin(context);
        took += began.elapsed();
        polled
    });
    (result.await, took)
}

#[cfg(test)]
mod tests {
    use telemetry::Metrics;

    use super::*;

    /// One consumer of a user reads a little all the time, and another one reads batches that exceed the quota.
    #[tokio::test(start_paused = true)]
    async fn consumers_that_share_a_quota_get_it_and_none_starves() {
        let windows = Windows {
            count: 11,
            length: Duration::from_secs(1),
        };
        let meters = Meters::new(windows, Metrics::new().unwrap().security().clone());
        let limit = Limit {
            value: 10_000.0,
            shared_by: (Some("app".into()), None),
        };
        let end = Instant::now() + Duration::from_mins(10);
        let consume = async |bytes: f64| {
            let mut received = 0.0;
            while Instant::now() < end {
                let (delay, is_sent) = meters.measure(Kind::ConsumerByteRate, &limit, bytes, true);
                received += if is_sent { bytes } else { 0.0 };
                tokio::time::sleep(delay.max(Duration::from_millis(500))).await;
            }
            received / 600.0
        };
        let (small, large) = tokio::join!(consume(1_000.0), consume(200_000.0));
        // Each gets a response at least every 30 seconds.
        assert!(
            small > 1_000.0 / 30.0 && large > 200_000.0 / 30.0,
            "{small} {large}"
        );
        assert!(
            (9_000.0..11_000.0).contains(&(small + large)),
            "{small} {large}"
        );
    }
}
