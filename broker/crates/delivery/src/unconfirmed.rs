//! Holds acquired records back until the replicas confirm the leader. Another node may lead already, and may have confirmed that they are accepted.

use std::{sync::Arc, time::Duration};

use kafka_compat::protocol::error::ResponseError as Kafka;
use settings::share_groups::ShareGroupConfig;
use storage::units::PartitionKey;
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
    pub(crate) acquired: Acquired,
}

impl Unconfirmed {
    /// Returns the partition.
    pub fn key(&self) -> PartitionKey {
        self.share.key
    }

    /// Waits for the replicas, and returns the records. If that takes too long, it returns none, and they lose no try.
    pub async fn confirm(self) -> Result<Acquired, Kafka> {
        let source = self.share.source().ok_or(Kafka::NotLeaderOrFollower)?;
        let (began, config) = (Instant::now(), self.share.config());
        // A lock that expires during the wait would count as a try.
        let lock = Duration::from_millis(config.lock_ms.unsigned_abs().into());
        let confirmation = source.confirmed(source.request_confirmation());
        let confirmed = timeout(CONFIRMATION_TIMEOUT.min(lock / 2), confirmation).await;
        if matches!(confirmed, Ok(Ok(())))
            && (began.elapsed() <= SLOW_CONFIRMATION || self.restart_locks())
        {
            source.metrics.fetched(self.acquired.batches.len());
            return Ok(self.acquired);
        }
        self.share.with_window(config, |window, rules| {
            for (offsets, _) in &self.acquired.ranges {
                window.release(offsets.clone(), self.holder, false, rules);
            }
        });
        match confirmed {
            Ok(Err(_deposed)) => Err(Kafka::NotLeaderOrFollower),
            _ => Ok(Acquired::default()),
        }
    }

    /// Lets the locks begin now. Returns false if they are over.
    fn restart_locks(&self) -> bool {
        let ranges = self.acquired.ranges.iter();
        let renewals: Vec<_> = ranges
            .map(|(offsets, _)| (offsets.clone(), Ack::Renew))
            .collect();
        let config = ShareGroupConfig {
            may_renew: true,
            ..self.share.config()
        };
        let renewed = self.share.acknowledge(self.holder, &renewals, config);
        matches!(renewed, Some(Ok(_)))
    }
}
