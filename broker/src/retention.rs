//! Applies retention to all partitions of the node.

use std::{sync::Arc, time::Duration};

use data_plane::Broker;
use storage::log::NeededRecords;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::error;

use crate::{process::allocator, test_clock::recently_appended};

/// The interval at which removed files are deleted whose delay is over.
const DELETION_INTERVAL: Duration = Duration::from_secs(1);

/// Applies retention every `log.retention.check.interval.ms`, and deletes removed files when their delay is over.
pub(crate) async fn run(broker: Arc<Broker>, stopped: CancellationToken) {
    let mut looked = Instant::now();
    loop {
        let every = broker.config.get().retention_check_interval;
        tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            () = tokio::time::sleep(every.min(DELETION_INTERVAL)) => {}
        }
        if looked.elapsed() >= every {
            looked = Instant::now();
            apply(&broker).await;
        } else {
            on_disk(&broker, |broker| broker.registry.reap()).await;
        }
    }
}

/// Removes the records that are expired, and that nobody needs.
pub(crate) async fn apply(broker: &Arc<Broker>) {
    if broker.config.get().backup.restore_pending {
        return;
    }
    let shares = &broker.shares.context;
    let Some(by_shares) = shares.stopped.run_until_cancelled(shares.needed()).await else {
        return;
    };
    let retain = move |broker: &Broker| {
        let by_jobs = broker.forward_jobs.needed();
        let longer = |needed: NeededRecords| NeededRecords {
            retention_ms: (needed.retention_ms)
                .map(|ms| ms.saturating_add(broker.clock.moved_ms())),
            ..needed
        };
        broker
            .registry
            .retain(&broker.shares.context.stopped, &|partition| {
                let recent = recently_appended(broker, partition);
                [by_jobs(partition), by_shares(partition), recent].map(|needed| needed.map(longer))
            });
    };
    on_disk(broker, retain).await;
}

async fn on_disk(broker: &Arc<Broker>, work: impl FnOnce(&Broker) + Send + 'static) {
    let broker = Arc::clone(broker);
    let task = move || {
        broker.registry.free_preallocated();
        work(&broker);
        allocator::return_unused_memory();
    };
    if let Err(error) = tokio::task::spawn_blocking(task).await {
        error!(%error, "cannot remove expired records; the next check tries again");
    }
}
