//! Slows down replay streams while Kafka clients need the CPU, so that a producer does not wait for a core because another client reads a whole
//! topic.
//!
//! A low thread priority is not enough. It decides which of two threads gets more of a core, not which one gets it first, and the bytes of a stream
//! also cost CPU time in the kernel and in the client. So a stream measures how long a task waits on the runtime that serves Kafka clients, and
//! pauses accordingly.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use partition::background::pace;
use tokio::runtime::Handle;

/// How often to check whether Kafka clients are served.
const CHECK_EVERY: Duration = Duration::from_millis(10);
/// No Kafka client is served if the runtime's threads are busy for less than 1 / 200 of the time. That is only their own timers.
const IDLE_SHARE: u32 = 200;
/// Time to wake up a thread when all cores are free.
const WAKE_UP_TIME: Duration = Duration::from_micros(30);
/// A stream pauses so many times longer than a task waited beyond [`WAKE_UP_TIME`], for each [`PAUSE_PER_BYTES`] that it has sent.
const PAUSE_FACTOR: u32 = 60;
const PAUSE_PER_BYTES: usize = 256 << 10;
/// The longest pause. A longer wait means that the machine stood still, which is not caused by streams.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Pauses streams while Kafka clients wait for the CPU.
#[derive(Debug)]
pub(super) struct ReplayThrottle {
    /// The runtime that serves Kafka clients.
    port: Handle,
    checked: Mutex<Checked>,
}

#[derive(Clone, Copy, Debug)]
struct Checked {
    at: Instant,
    /// For how long the runtime's threads had been busy.
    busy: Duration,
    /// How often a stream measured since then. This makes the threads busy, too.
    asked: u32,
    is_serving: bool,
}

impl ReplayThrottle {
    /// Makes a throttle that measures the runtime `port`, which serves Kafka clients.
    pub(super) fn new(port: Handle) -> Self {
        let checked = Checked {
            at: pace::now(),
            busy: busy_time(&port),
            asked: 0,
            is_serving: false,
        };
        Self {
            port,
            checked: Mutex::new(checked),
        }
    }

    /// Pauses if a task of the runtime has to wait. The pause is longer the more bytes the stream `sent` since the last call. Returns whether
    /// Kafka clients are served.
    pub(super) async fn pause(&self, sent: usize) -> bool {
        if !self.is_serving() {
            return false;
        }
        self.checked.lock().asked += 1;
        let asked = pace::now();
        let waited = self.port.spawn(async move { asked.elapsed() }).await;
        let waited = waited.unwrap_or_default().saturating_sub(WAKE_UP_TIME);
        if !waited.is_zero() {
            let times = u32::try_from(sent / PAUSE_PER_BYTES)
                .unwrap_or(u32::MAX)
                .max(1);
            let pause = (waited * PAUSE_FACTOR).min(PAUSE_MAX);
            tokio::time::sleep(pause.saturating_mul(times)).await;
        }
        true
    }

    fn is_serving(&self) -> bool {
        let mut checked = self.checked.lock();
        let since = checked.at.elapsed();
        if since >= CHECK_EVERY {
            let busy = busy_time(&self.port);
            let for_others = busy.saturating_sub(checked.busy + WAKE_UP_TIME * checked.asked);
            *checked = Checked {
                at: pace::now(),
                busy,
                asked: 0,
                is_serving: for_others * IDLE_SHARE > since,
            };
        }
        checked.is_serving
    }
}

fn busy_time(port: &Handle) -> Duration {
    let metrics = port.metrics();
    let workers = 0..metrics.num_workers();
    workers
        .map(|worker| metrics.worker_total_busy_duration(worker))
        .sum()
}

#[cfg(test)]
mod tests {
    use tokio::runtime::{Builder, Runtime};

    use super::*;

    fn port() -> Runtime {
        Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .unwrap()
    }

    #[test]
    fn streams_pause_while_tasks_of_kafka_clients_wait() {
        let port = port();
        let throttle = ReplayThrottle::new(port.handle().clone());
        port.spawn(async { pace::nap(CHECK_EVERY * 3) });
        // The runtime counts the time when its thread becomes idle.
        while busy_time(port.handle()) < CHECK_EVERY {
            pace::nap(CHECK_EVERY / 10);
        }
        let metrics = port.metrics();
        port.spawn(async move {
            // Until a stream measures, but at most for a second.
            for _ in 0..1_000 {
                if metrics.global_queue_depth() > 0 {
                    break;
                }
                pace::nap(CHECK_EVERY / 10);
            }
            pace::nap(CHECK_EVERY);
        });
        let streams = Builder::new_current_thread().enable_time().build().unwrap();
        let begun = pace::now();
        assert!(streams.block_on(throttle.pause(PAUSE_PER_BYTES)));
        assert!(begun.elapsed() > PAUSE_MAX);
    }

    #[test]
    fn measurements_do_not_count_as_served_clients() {
        let port = port();
        let throttle = ReplayThrottle::new(port.handle().clone());
        port.spawn(async { pace::nap(CHECK_EVERY * 3) });
        let streams = Builder::new_current_thread().enable_time().build().unwrap();
        while !throttle.is_serving() {
            pace::nap(CHECK_EVERY / 10);
        }
        // This loop would not end if the measurements themselves counted.
        while streams.block_on(throttle.pause(0)) {}
    }

    #[test]
    fn nothing_is_measured_while_no_client_is_served() {
        let port = port();
        let throttle = ReplayThrottle::new(port.handle().clone());
        // Waits until the start of the threads is no longer counted.
        while throttle.is_serving() {
            pace::nap(CHECK_EVERY);
        }
        let streams = Builder::new_current_thread().build().unwrap();
        // This runtime has no timer, so a pause would panic.
        assert!(!streams.block_on(throttle.pause(PAUSE_PER_BYTES)));
    }
}
