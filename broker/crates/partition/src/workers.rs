//! Lets the workers of share groups finish their records before a leader hands a partition over. Their locks do not move to the next leader.

use std::sync::Arc;

use futures::future::join_all;
use tokio::{
    sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard},
    time::{Instant, timeout_at},
};

use crate::Partition;

/// Held by a share group while it has locked records, or acknowledgements that are not committed.
pub type WorkPermit = OwnedRwLockReadGuard<()>;

impl Partition {
    /// Returns a permit if the partition hands out records to workers. A wait for missing replicas would stop their other partitions.
    pub fn work_permit(&self) -> Option<WorkPermit> {
        // The lock is fair: it also refuses readers while a writer waits.
        let permit = Arc::clone(&self.work).try_read_owned().ok();
        permit.filter(|_| !self.is_leaving() && self.has_enough_replicas())
    }
}

/// Refuses new permits, and waits until all are returned, or until `deadline`. Partitions without permits refuse them until the result is dropped.
pub async fn wait_for_workers(
    partitions: Vec<Arc<Partition>>,
    deadline: Instant,
) -> Vec<OwnedRwLockWriteGuard<()>> {
    let waits = partitions
        .into_iter()
        .map(|partition| timeout_at(deadline, Arc::clone(&partition.work).write_owned()));
    join_all(waits).await.into_iter().flatten().collect()
}
