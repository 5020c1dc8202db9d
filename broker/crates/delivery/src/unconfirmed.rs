//! Holds acquired records back until the replicas confirm the leader. Another node may lead already, and may have confirmed that they are accepted.

use std::{sync::Arc, time::Duration};

use common::units::PartitionKey;
use futures::future::join_all;
use kafka_compat::protocol::error::ResponseError as Kafka;
use settings::share_groups::ShareGroupConfig;
use tokio::time::{Instant, timeout};

use crate::{
    acknowledgement::Ack,
    share_partition::{Acquired, SharePartition},
    window::Holder,
};

/// If the replicas take longer, the locks begin again: the member has not had that time.
const SLOW_CONFIRMATION: Duration = Duration::from_millis(100);
/// How long the replicas may take. Kafka clients, and calls between nodes, wait longer.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(8);

/// Records of one partition that are locked, and may not be sent yet.
#[derive(Debug)]
pub struct Unconfirmed {
    pub(crate) share: Arc<SharePartition>,
    pub(crate) holder: Holder,
    pub(crate) lock_ms: i32,
    pub(crate) acquired: Acquired,
}

impl Unconfirmed {
    /// Waits for the replicas of all partitions of a response, and returns its records. A partition that takes too long has none, and they lose no try.
    pub async fn confirm(all: Vec<Self>) -> Vec<(PartitionKey, Result<Acquired, Kafka>)> {
        let began = Instant::now();
        let confirmed = join_all(all.iter().map(Self::wait)).await;
        let was_slow = began.elapsed() > SLOW_CONFIRMATION;
        let results = all.into_iter().zip(confirmed).map(|(records, confirmed)| {
            let key = records.share.key;
            if confirmed == Ok(true) && (!was_slow || records.restart_locks()) {
                return (key, Ok(records.acquired));
            }
            records.release();
            (key, confirmed.map(|_| Acquired::default()))
        });
        results.collect()
    }

    /// Returns whether the replicas have confirmed the leader in time.
    async fn wait(&self) -> Result<bool, Kafka> {
        let source = self.share.source().ok_or(Kafka::NotLeaderOrFollower)?;
        // A lock that expires during the wait would count as a try.
        let lock = self.share.config().lock_duration();
        let wanted = source.request_confirmation();
        let confirmed = timeout(CONFIRMATION_TIMEOUT.min(lock / 2), source.confirmed(wanted));
        let Ok(confirmed) = confirmed.await else {
            self.share.pause_until_confirmed();
            return Ok(false);
        };
        confirmed.map_err(|_| Kafka::NotLeaderOrFollower)?;
        source.metrics.fetched(self.acquired.batches.len());
        Ok(true)
    }

    fn release(&self) {
        self.share
            .with_window(self.share.config(), |window, rules| {
                for (offsets, _) in &self.acquired.ranges {
                    window.release(offsets.clone(), self.holder, false, rules);
                }
            });
    }

    /// Lets the locks begin now. Returns false if they are over.
    fn restart_locks(&self) -> bool {
        let ranges = self.acquired.ranges.iter();
        let renewals: Vec<_> = ranges
            .map(|(offsets, _)| (offsets.clone(), Ack::Renew))
            .collect();
        let config = ShareGroupConfig {
            may_renew: true,
            lock_ms: self.lock_ms,
            ..self.share.config()
        };
        let renewed = self.share.acknowledge(self.holder, &renewals, config);
        matches!(renewed, Some(Ok(_)))
    }
}
