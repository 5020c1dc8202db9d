//! Lets an operator list the unfinished records of a group, and end a wait.

use std::sync::Arc;

use kafka_compat::protocol::error::ResponseError as Kafka;
use partition::Partition;
use tracing::info;

use crate::{partitions::SharePartitions, share_partition::SharePartition, window::Unfinished};

impl SharePartitions {
    /// Returns the loaded share partition of a group that has progress there.
    pub(crate) async fn load(
        self: &Arc<Self>,
        group: &str,
        source: &Arc<Partition>,
    ) -> Result<Arc<SharePartition>, Kafka> {
        let states = self.context.store.states(group).await?;
        if states
            .get(&source.key)
            .is_none_or(|state| state.progress.is_none())
        {
            return Err(Kafka::GroupIdNotFound);
        }
        if let Some(verified) = self.get(group, source.key).and_then(|old| old.verify()) {
            let _fenced = verified.wait().await;
        }
        let share = self.open(&group.into(), source);
        // The load commits the first version.
        share.commit_of(1).wait().await?;
        Ok(share)
    }

    /// Returns up to `max` records from an offset on that a group has begun and not finished.
    pub async fn unfinished(
        self: &Arc<Self>,
        group: &str,
        source: &Arc<Partition>,
        from: i64,
        max: usize,
    ) -> Result<Vec<Unfinished>, Kafka> {
        let share = self.load(group, source).await?;
        share
            .with_window(share.config(), |window, rules| {
                window.unfinished(from, max, rules)
            })
            .ok_or(Kafka::NotLeaderOrFollower)
    }

    /// Ends the wait of a record for its next try. Returns after the commit, and false if it does not wait.
    pub async fn retry_now(
        self: &Arc<Self>,
        group: &str,
        source: &Arc<Partition>,
        offset: i64,
    ) -> Result<bool, Kafka> {
        let share = self.load(group, source).await?;
        let applied = share.with_window(share.config(), |window, rules| {
            window.retry_now(offset, rules)
        });
        let Some(version) = applied.ok_or(Kafka::NotLeaderOrFollower)? else {
            return Ok(false);
        };
        share.commit_of(version).wait().await?;
        info!(
            group,
            topic = &*share.topic,
            partition = share.key.index,
            offset,
            "an operator has ended the wait of a record"
        );
        Ok(true)
    }
}
