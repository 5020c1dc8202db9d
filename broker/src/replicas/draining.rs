//! Finishes the appends of a leader before a planned change, so that no record is lost or sent twice.

use std::sync::Arc;

use storage::units::PartitionKey;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{ReplicaManager, messages::LeaderEpochOf};

impl ReplicaManager {
    /// Refuses further records of clients in these leader epochs, and waits until all earlier ones are committed. Fails if that takes too long. If
    /// no other epoch has begun after the session timeout, the partitions take records again.
    pub async fn drain(&self, epochs: &[LeaderEpochOf]) -> Result<(), String> {
        let began = Instant::now();
        let stays_at = began + self.timeouts.drain() + self.timeouts.session;
        let leaving = epochs.iter().filter_map(|of| {
            let (topic, index) = (of.topic, of.partition);
            let led = self.led(PartitionKey { topic, index })?;
            let end = (led.epoch.0 == of.epoch).then(|| led.leave(stays_at))?;
            Some((led, end))
        });
        let leaving: Vec<_> = leaving.collect();
        // A partition that has another leader by then must not stay in memory.
        let staying: Vec<_> = leaving.iter().map(|(led, _)| Arc::downgrade(led)).collect();
        tokio::spawn(async move {
            sleep_until(stays_at).await;
            for led in staying.iter().filter_map(std::sync::Weak::upgrade) {
                led.stay();
            }
        });
        let until = began + self.timeouts.drain();
        for (led, end) in leaving {
            // An error means that the log has failed, or that the epoch is over. Nothing more is committed then.
            let committed = timeout_at(until, led.partition.committed(end)).await;
            if committed.is_err() {
                let (topic, index) = (&led.partition.topic, led.partition.key.index);
                return Err(format!("a replica of {topic}-{index} lacks records"));
            }
        }
        Ok(())
    }
}
