//! The task that writes message ids to the index, and keeps the filter in front of the index up to date.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use crate::{
    Registry,
    message_ids::{MessageIdIndex, flush::flush_all},
};

/// How often the task checks whether there is something to do, and how long it waits after a failure.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Writes the message ids of all partitions to the index when many are in memory, and at least once in every span of `every`. This limits
/// how much of the logs a start reads. Runs until the node stops.
pub async fn run(
    registry: Arc<Registry>,
    index: Arc<MessageIdIndex>,
    every: Duration,
    stopped: CancellationToken,
) {
    let mut all_at = Instant::now() + every;
    let mut filling = None;
    loop {
        // The order of the conditions matters: `wants_upkeep` locks the saved filter, and a running upkeep may hold that lock for long.
        if filling
            .as_ref()
            .is_none_or(|task: &tokio::task::JoinHandle<_>| task.is_finished())
            && index.wants_upkeep()
        {
            let index = Arc::clone(&index);
            filling = Some(tokio::task::spawn_blocking(move || {
                if let Err(error) = index.keep_up_filter() {
                    warn!(%error, "the filter of message ids could not be made: lookups read the index");
                }
            }));
        }
        tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            () = index.crowded.notified() => {}
            () = sleep(every.min(LOOK_EVERY)) => {}
        }
        let all = Instant::now() >= all_at;
        if !all && !index.is_crowded() {
            continue;
        }
        all_at = Instant::now() + every;
        let (registry, index) = (Arc::clone(&registry), Arc::clone(&index));
        let flush = move || flush_all(&index, &registry.online());
        match tokio::task::spawn_blocking(flush).await {
            Ok(true) => {}
            Ok(false) => sleep(LOOK_EVERY).await,
            Err(error) => error!(%error, "bringing message ids to their index failed"),
        }
    }
}
