//! Finishes the appends of a leader before a planned change, so that no record is lost or sent twice.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use common::units::PartitionKey;
use metadata::Image;
use partition::{OffsetAndEpoch, wait_for_workers};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{ReplicaManager, leading::LedPartition, messages::LeaderEpochOf};

impl ReplicaManager {
    /// Refuses further records of clients in these leader epochs, and waits until all earlier ones are committed. Returns the epochs in which that
    /// takes too long. Fails if the disk of this node hangs. If no other epoch has begun after the session timeout, the partitions take records again.
    ///
    /// The workers of share groups first get a time of their own to acknowledge their records.
    pub async fn drain(
        self: &Arc<Self>,
        epochs: Vec<LeaderEpochOf>,
    ) -> Result<Vec<LeaderEpochOf>, String> {
        if self.is_drained.load(SeqCst) {
            return Ok(Vec::new());
        }
        let led = epochs
            .iter()
            .filter_map(|of| Some(Arc::clone(&self.led_up_to(of)?.partition)))
            .collect();
        let _paused = wait_for_workers(led, Instant::now() + self.timeouts.workers()).await;
        self.finish_appends(epochs).await
    }

    /// Does the work of [`Self::drain`], without the wait for workers.
    pub(crate) async fn finish_appends(
        self: &Arc<Self>,
        epochs: Vec<LeaderEpochOf>,
    ) -> Result<Vec<LeaderEpochOf>, String> {
        let deadline = Instant::now() + self.timeouts.drain();
        // It waits for appends that are under way, and so for the disk. The caller's task must not.
        let replicas = Arc::clone(self);
        let mut task = tokio::spawn(async move { replicas.commit_all(&epochs, deadline).await });
        let drained = timeout_at(deadline + self.timeouts.round_trip_max() / 2, &mut task).await;
        task.abort();
        match drained {
            Ok(ended) => ended.map_err(|error| error.to_string()),
            Err(_late) => Err("the leader has not ended its appends in time".to_owned()),
        }
    }

    /// Returns how far the logs of these epochs are committed, as one number that grows with each commit.
    pub(crate) fn commit_progress(&self, epochs: &[LeaderEpochOf]) -> i128 {
        let led = epochs.iter().filter_map(|of| self.led_up_to(of));
        led.map(|led| i128::from(led.partition.offsets().high_watermark.0))
            .sum()
    }

    /// Notes that this node stops, and waits for no further commit. Later calls of [`Self::drain`] report no epoch, so that the controller postpones no change.
    pub(crate) fn end_draining(&self) {
        self.is_drained.store(true, SeqCst);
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

    async fn commit_all(&self, epochs: &[LeaderEpochOf], deadline: Instant) -> Vec<LeaderEpochOf> {
        let stays_at = deadline + self.timeouts.session;
        // A node that opens many partitions takes long to begin further epochs. It must not take records meanwhile.
        let mut leaving = self.leave(epochs, stays_at);
        let mut has_begun = leaving.iter().all(Option::is_some);
        if !has_begun && timeout_at(deadline, self.lead_in(epochs)).await.is_ok() {
            (leaving, has_begun) = (self.leave(epochs, stays_at), true);
        }
        let mut unfinished = Vec::new();
        for (of, leaving) in epochs.iter().zip(leaving) {
            let is_finished = match leaving {
                // An error of the wait means that the log has failed, or that the epoch is over. Nothing more is committed then.
                Some((led, end)) => {
                    !matches!(end.is_committed(&led.partition.offsets()), Ok(false))
                        || timeout_at(deadline, led.partition.committed(end))
                            .await
                            .is_ok()
                }
                None => has_begun,
            };
            unfinished.extend((!is_finished).then_some(*of));
        }
        unfinished
    }

    /// Returns a partition that this node leads in this epoch or in an earlier one.
    fn led_up_to(&self, of: &LeaderEpochOf) -> Option<Arc<LedPartition>> {
        let (topic, index) = (of.topic, of.partition);
        self.led(PartitionKey { topic, index })
            .filter(|led| led.epoch.0 <= of.epoch)
    }

    /// Refuses records in these epochs and in earlier ones until `stays_at`. Returns for each epoch its partition and log end, if it is in that epoch.
    fn leave(
        &self,
        epochs: &[LeaderEpochOf],
        stays_at: Instant,
    ) -> Vec<Option<(Arc<LedPartition>, OffsetAndEpoch)>> {
        let mut staying = Vec::new();
        let leaving = epochs.iter().map(|of| {
            let led = self.led_up_to(of)?;
            let end = led.leave(stays_at);
            // A partition that has another leader by then must not stay in memory.
            staying.push(Arc::downgrade(&led));
            (led.epoch.0 == of.epoch).then_some((led, end))
        });
        let leaving = leaving.collect();
        tokio::spawn(async move {
            sleep_until(stays_at).await;
            for led in staying.iter().filter_map(std::sync::Weak::upgrade) {
                led.stay();
            }
        });
        leaving
    }
}
