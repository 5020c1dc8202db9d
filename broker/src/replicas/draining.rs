//! Finishes the appends of a leader before a planned change, so that no record is lost or sent twice.

use std::sync::Arc;

use storage::units::PartitionKey;
use tokio::time::{Instant, sleep_until, timeout};

use super::{ReplicaManager, leading::LedPartition, messages::LeaderEpochOf};
use crate::{metadata::Image, offset_and_epoch::OffsetAndEpoch};

impl ReplicaManager {
    /// Refuses further records of clients in these leader epochs, and waits until all earlier ones are committed. Fails if that takes too long. If
    /// no other epoch has begun after the session timeout, the partitions take records again.
    pub async fn drain(self: &Arc<Self>, epochs: Vec<LeaderEpochOf>) -> Result<(), String> {
        // It waits for appends that are under way, and so for the disk. The caller's task must not.
        let replicas = Arc::clone(self);
        let mut task = tokio::spawn(async move { replicas.commit_all(&epochs).await });
        let drained = timeout(self.timeouts.drain(), &mut task).await;
        task.abort();
        match drained {
            Ok(ended) => ended.map_err(|error| error.to_string()),
            Err(_late) => Err("a replica has not synced all records in time".to_owned()),
        }
    }

    /// Waits until this node has begun these epochs, or later ones. If the controller changes a partition twice, it can be faster than this node.
    async fn lead_in(&self, epochs: &[LeaderEpochOf]) {
        let has_epochs = |image: &Arc<Image>| {
            epochs.iter().all(|of| {
                let state = image.partition((of.topic, of.partition));
                state.is_none_or(|state| state.leader_epoch >= of.epoch)
            })
        };
        // An error means that the node stops.
        let _ = self.metadata.watch().wait_for(has_epochs).await;
        let version = self.metadata.image().version;
        let mut led_version = self.led_version.subscribe();
        let _ = led_version.wait_for(|led| *led >= version).await;
    }

    async fn commit_all(&self, epochs: &[LeaderEpochOf]) {
        let stays_at = Instant::now() + self.timeouts.drain() + self.timeouts.session;
        // A node that opens many partitions takes long to begin further epochs. It must not take records meanwhile.
        let mut leaving = self.leave(epochs, stays_at);
        if leaving.len() < epochs.len() {
            self.lead_in(epochs).await;
            leaving = self.leave(epochs, stays_at);
        }
        for (led, end) in leaving {
            // An error means that the log has failed, or that the epoch is over. Nothing more is committed then.
            let _ = led.partition.committed(end).await;
        }
    }

    /// Refuses records in these epochs and in earlier ones until `stays_at`. Returns the partitions that are in these epochs, with their log ends.
    fn leave(
        &self,
        epochs: &[LeaderEpochOf],
        stays_at: Instant,
    ) -> Vec<(Arc<LedPartition>, OffsetAndEpoch)> {
        let (mut leaving, mut staying) = (Vec::new(), Vec::new());
        for of in epochs {
            let (topic, index) = (of.topic, of.partition);
            let led = self.led(PartitionKey { topic, index });
            let Some(led) = led.filter(|led| led.epoch.0 <= of.epoch) else {
                continue;
            };
            let end = led.leave(stays_at);
            // A partition that has another leader by then must not stay in memory.
            staying.push(Arc::downgrade(&led));
            if led.epoch.0 == of.epoch {
                leaving.push((led, end));
            }
        }
        tokio::spawn(async move {
            sleep_until(stays_at).await;
            for led in staying.iter().filter_map(std::sync::Weak::upgrade) {
                led.stay();
            }
        });
        leaving
    }
}
