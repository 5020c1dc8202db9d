//! Plans held occurrences again after the time zone data has changed. The fire loop would notice that only at their old times.

use std::{sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{KeyChange, Partition, Registry, firing::fire_loop::FireHandle, held::HeldError};

const INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the node stops. Reads the schedules of a partition once for each release of the data, when this node leads it.
pub async fn run(registry: Arc<Registry>, fire: FireHandle, stopped: CancellationToken) {
    loop {
        let (registry, fire, stop) = (Arc::clone(&registry), fire.clone(), stopped.clone());
        let pass = tokio::task::spawn_blocking(move || {
            for partition in registry.online() {
                match replan(&partition, &registry, &fire, &stop) {
                    Ok(()) | Err(HeldError::Closed) => {}
                    Err(error) => {
                        warn!(topic = %partition.topic, partition = partition.key.index, %error,
                                        "cannot compare schedules with the time zone data");
                    }
                }
            }
        });
        // An error means that the node stops.
        let _ = pass.await;
        let pause = tokio::time::sleep(INTERVAL);
        if stopped.run_until_cancelled(pause).await.is_none() {
            return;
        }
    }
}

fn replan(
    partition: &Arc<Partition>,
    registry: &Registry,
    fire: &FireHandle,
    stopped: &CancellationToken,
) -> Result<(), HeldError> {
    let (held, zones) = (partition.held(), &partition.config().zones);
    if !held.may_have_other_zones(zones.version())? {
        return Ok(());
    }
    if !held.had_keys {
        // This process has planned all schedules.
        return held.note_zones(zones.version());
    }
    let mut changed = 0_u64;
    held.for_each_schedule(&mut |record| {
        if stopped.is_cancelled() || !partition.leads() {
            return Err(HeldError::Closed);
        }
        if let (Ok(Some((schedule, held))), Some(key)) =
            (record.recurring(zones), record.schedule_key())
            && schedule.replan(held.clone(), 0) != held
        {
            match partition.change_by_key(key, KeyChange::Replan, registry.now()) {
                Ok(_) | Err(HeldError::NotRecurring) => changed += 1,
                Err(error) => return Err(error),
            }
            fire.watch(partition);
        }
        Ok(true)
    })?;
    if changed > 0 {
        info!(topic = %partition.topic, partition = partition.key.index, changed, version = zones.version(),
              "schedules have other times by the time zone data");
    }
    held.note_zones(zones.version())
}
