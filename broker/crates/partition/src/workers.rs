//! Lets the workers of share groups finish their records before a leader hands a partition over. Their locks do not move to the next leader.

use std::sync::Arc;

use futures::future::{join_all, maybe_done};
use tokio::{
    sync::OwnedRwLockReadGuard,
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

/// Waits until all permits are returned, or until `deadline`. The partitions refuse new ones until the result is dropped.
pub async fn wait_for_workers(partitions: Vec<Arc<Partition>>, deadline: Instant) -> impl Send {
    let writers = partitions
        .into_iter()
        .map(|partition| Box::pin(maybe_done(Arc::clone(&partition.work).write_owned())));
    let mut writers: Vec<_> = writers.collect();
    let _late = timeout_at(deadline, join_all(&mut writers)).await;
    writers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{T0, World, new_disk};

    #[tokio::test]
    async fn a_partition_whose_workers_are_late_hands_out_no_records() {
        let world = World::open(new_disk(), T0, &[]).unwrap();
        let partition = &world.partition;
        let _late = partition.work_permit().unwrap();
        let paused = wait_for_workers(vec![Arc::clone(partition)], Instant::now()).await;
        assert!(partition.work_permit().is_none());
        drop(paused);
        assert!(partition.work_permit().is_some());
    }
}
