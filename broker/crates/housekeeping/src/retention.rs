//! Applies retention to all partitions of the node.

use std::{sync::Arc, time::Duration};

use data_plane::{Broker, waiting_work};
use metadata::{BackupCommand, Command};
use partition::{Protection, Protector};
use storage::log::NeededRecords;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::{test_clock::recently_appended, unused_memory::return_unused_memory};

/// The interval at which removed files are deleted whose delay is over.
const DELETION_INTERVAL: Duration = Duration::from_secs(1);

/// Applies retention every `log.retention.check.interval.ms`, and deletes removed files when their delay is over.
pub async fn run(broker: Arc<Broker>, stopped: CancellationToken) {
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
    end_pause(broker).await;
    let stopped = &broker.shares.context.stopped;
    let Some(of_work) = stopped
        .run_until_cancelled(waiting_work::protections(broker))
        .await
    else {
        return;
    };
    let retain =
        move |broker: &Broker| {
            let image = broker.metadata.image();
            let now = broker.now();
            let paused_ms = |ms| image.backup.paused_ms(ms, now.0);
            let longer = |ms: i64| {
                let ms = ms.saturating_add(broker.clock.moved_ms());
                ms.saturating_add(paused_ms(ms))
            };
            broker
                .registry
                .retain(&broker.shares.context.stopped, &|partition| {
                    let recent = recently_appended(broker, partition);
                    let rules = partition.config().retention;
                    let is_restored = rules.retention_ms.is_some_and(|ms| paused_ms(ms) > 0);
                    let restored = is_restored.then_some(NeededRecords {
                        retention_ms: rules.retention_ms,
                        retention_bytes: rules.retention_bytes,
                        ..NeededRecords::ALL
                    });
                    let mut protections = of_work(partition);
                    protections.extend(recent.into_iter().chain(restored).map(|records| {
                        Protection {
                            by: Protector::Consumers,
                            records,
                        }
                    }));
                    for Protection { records, .. } in &mut protections {
                        records.retention_ms = records.retention_ms.map(longer);
                    }
                    protections
                });
        };
    on_disk(broker, retain).await;
}

/// Lets the time count for retention again, after the deliveries of a restored cluster were resumed.
async fn end_pause(broker: &Broker) {
    let image = broker.metadata.image();
    if image.backup.is_paused()
        && broker.metadata.is_leader()
        && let Some(now) = broker.clock.expiry_time()
    {
        let command = Command::Backup(BackupCommand::EndPause { time_ms: now.0 });
        match broker.metadata.propose(command).await {
            Ok(_) => info!("the time since the point of the restore does not count for retention"),
            Err(error) => {
                warn!(%error, "the pause of retention after the restore continues until the next check");
            }
        }
    }
}

async fn on_disk(broker: &Arc<Broker>, work: impl FnOnce(&Broker) + Send + 'static) {
    let broker = Arc::clone(broker);
    let task = move || {
        broker.registry.free_spare_space();
        work(&broker);
        return_unused_memory();
    };
    if let Err(error) = tokio::task::spawn_blocking(task).await {
        error!(%error, "cannot remove expired records; the next check tries again");
    }
}
