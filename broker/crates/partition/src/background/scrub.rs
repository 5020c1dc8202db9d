//! Reads all logs slowly to find damage: once after the start, then every `log.scrub.interval.ms`. A segment in which a read has failed is
//! searched at once, so that another replica takes over, or consumers get the records before the damage.

use std::{
    collections::HashMap,
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

use common::Retry;
use settings::LiveConfig;
use storage::log::FoundDamage;
use telemetry::Metrics;
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::pace::{self, Pace};
use crate::Registry;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pauses between the searches of a log whose reads keep failing.
const SUSPECT_AGAIN: Retry = Retry::doubling(CHECK_INTERVAL, Duration::from_mins(1));

/// Runs until the node stops. If `log.scrub.bytes.per.second` is 0, no logs are read.
pub async fn run(
    registry: Arc<Registry>,
    config: LiveConfig,
    metrics: Arc<Metrics>,
    stopped: CancellationToken,
) {
    loop {
        let settings = config.get();
        // A node of a cluster opens its replicas after the start.
        let is_serving = registry.lease().is_valid();
        if is_serving && settings.scrub_bytes_per_second > 0 {
            let (registry, rate) = (Arc::clone(&registry), settings.scrub_bytes_per_second);
            let stop = stopped.clone();
            let pass = move || pass(&registry, rate, &stop);
            match tokio::task::spawn_blocking(pass).await {
                Ok(true) => metrics.scrubbed(),
                Ok(false) => return,
                Err(error) => error!(%error, "a scrub ended early"),
            }
        }
        let pause = if is_serving {
            settings.scrub_interval
        } else {
            CHECK_INTERVAL
        };
        tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Reads all partitions once. Returns false if the node stops.
fn pass(registry: &Registry, bytes_per_second: u64, stopped: &CancellationToken) -> bool {
    let mut pace = Pace::new(bytes_per_second);
    // A pass can take days. It must not keep the files of topics that are deleted meanwhile.
    let logs = registry.logs().into_iter();
    let logs: Vec<_> = logs
        .map(|(log, topic, index)| (Arc::downgrade(&log), topic, index))
        .collect();
    for (log, topic, partition) in logs {
        let Some(log) = log.upgrade() else { continue };
        let found = log.scrub(&mut |bytes| {
            if !log.offsets().closed && pace.passed(bytes, stopped) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        report(&topic, partition, &found);
        if stopped.is_cancelled() {
            return false;
        }
    }
    true
}

/// Searches the segments in which reads have failed, until the node stops.
pub async fn run_for_suspects(registry: Arc<Registry>, stopped: CancellationToken) {
    let mut searched: HashMap<(Arc<str>, i32), (Retry, Instant)> = HashMap::new();
    loop {
        tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        let mut suspects = registry.logs();
        suspects.retain(|(log, ..)| log.is_suspect());
        let mut earlier = std::mem::take(&mut searched);
        for (log, topic, partition) in suspects {
            let name = (Arc::clone(&topic), partition);
            let (mut retry, mut next_at) = earlier
                .remove(&name)
                .unwrap_or((SUSPECT_AGAIN, pace::now()));
            if next_at <= pace::now() {
                let stop = stopped.clone();
                let mut until_stopped = move |_| {
                    if stop.is_cancelled() {
                        ControlFlow::Break(())
                    } else {
                        ControlFlow::Continue(())
                    }
                };
                match tokio::task::spawn_blocking(move || log.scrub_suspects(&mut until_stopped))
                    .await
                {
                    Ok(found) => report(&topic, partition, &found),
                    Err(error) => error!(%error, "a scrub ended early"),
                }
                next_at = pace::now() + retry.next_pause();
            }
            searched.insert(name, (retry, next_at));
        }
    }
}

fn report(topic: &str, partition: i32, found: &[FoundDamage]) {
    for FoundDamage { path, damage } in found {
        error!(%topic, partition, file = %path.display(),
               start = damage.start, end = damage.end, first_offset = damage.first.0, last_offset = damage.last.0,
               why = damage.why, "a scrub found damage: reads of these offsets fail, what lies around them is served");
    }
}
