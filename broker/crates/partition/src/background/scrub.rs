//! Reads all logs slowly to find damage: once after the start, then every `log.scrub.interval.ms`.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use settings::LiveConfig;
use telemetry::Metrics;
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::pace::Pace;
use crate::Registry;

const START_CHECK_INTERVAL: Duration = Duration::from_secs(1);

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
            START_CHECK_INTERVAL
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
        for found in found {
            let damage = &found.damage;
            error!(%topic, partition, file = %found.path.display(),
                   start = damage.start, end = damage.end, first_offset = damage.first.0, last_offset = damage.last.0,
                   why = damage.why, "a scrub found damage: reads of these offsets fail, what lies around them is served");
        }
        if stopped.is_cancelled() {
            return false;
        }
    }
    true
}
