//! Handles the groups of Kafka's APIs: finds the shard of a group, and converts errors.

use std::{collections::HashSet, sync::Arc};

use common::units::Producer;
use futures::future::join_all;
use kafka_compat::protocol::{
    error::ResponseError as Kafka,
    messages::{JoinGroupResponse, SyncGroupResponse, describe_groups_response::DescribedGroup},
};
use partition::{OffsetAndEpoch, Partition};
use settings::LiveConfig;
use storage::{control::Marker, log::Guard};
use telemetry::{Census, GroupMetrics, VisibleEnds};
use tokio_util::sync::CancellationToken;

use super::{
    Commit, Committed, DueTimes, GroupShard, Identity, Images, JoinRequest, Leaving, Listed,
    SyncRequest, classic::refused_join,
};
use crate::{Coordinator, CoordinatorError, CoordinatorOptions, partition_of, run_for_each};

/// The groups of this node. Clones share them.
#[derive(Clone, Debug)]
pub struct Groups(pub(super) Arc<Coordinator<GroupShard>>);

impl Groups {
    /// Returns groups whose topic may not exist yet.
    pub fn new(options: CoordinatorOptions, config: LiveConfig, metrics: GroupMetrics) -> Self {
        let images = Images::of(options.metadata.clone());
        Self(Coordinator::new(options, move || {
            GroupShard::new(config.clone(), images.clone()).with_metrics(metrics.clone())
        }))
    }

    /// Loads groups and handles their deadlines until the node stops.
    pub async fn run(self, stopped: CancellationToken) {
        self.0.run(stopped).await;
    }

    /// Waits for the first load of the shards; see [`Coordinator::first_load`].
    pub async fn first_load(&self) {
        self.0.first_load().await;
    }

    pub(super) fn shard(&self, group: &str) -> Result<i32, Kafka> {
        let partitions = self.0.partitions().ok_or(Kafka::NotCoordinator)?;
        Ok(partition_of(group, partitions))
    }

    /// Handles a join. Waits for the other members.
    pub async fn join(&self, request: JoinRequest) -> JoinGroupResponse {
        let member = request.who.member.clone();
        let joined = async {
            let shard = self.shard(&request.group)?;
            let joining = self.0.write(shard, |shard, now| {
                run_for_each(request.protocols.len(), || shard.join(&request, now))
            });
            let answer = joining.await.map_err(|e| e.code())?;
            // The partition of the group was closed.
            answer.await.map_err(|_| Kafka::NotCoordinator)
        };
        let joined: Result<JoinGroupResponse, Kafka> = joined.await;
        joined.unwrap_or_else(|code| refused_join(code, &member))
    }

    /// Handles a sync. Waits for the leader.
    pub async fn sync(&self, request: SyncRequest) -> SyncGroupResponse {
        let synced = async {
            let shard = self.shard(&request.group)?;
            let syncing = self.0.write(shard, |shard, now| shard.sync(request, now));
            let answer = syncing.await.map_err(|e| e.code())?;
            answer.await.map_err(|_| Kafka::NotCoordinator)
        };
        let synced: Result<SyncGroupResponse, Kafka> = synced.await;
        synced.unwrap_or_else(|code| SyncGroupResponse::default().with_error_code(code.code()))
    }

    /// Handles a heartbeat.
    pub async fn heartbeat(
        &self,
        group: &str,
        who: &Identity,
        generation: i32,
    ) -> Result<(), Kafka> {
        let shard = self.shard(group)?;
        let outcome = self.0.write(shard, |shard, now| {
            shard.heartbeat(group, who, generation, now)
        });
        outcome.await.unwrap_or_else(|e| heartbeat_response(&e))
    }

    /// Removes members. Returns a result for each; if there is no such group, it is [`Kafka::UnknownMemberId`].
    pub async fn leave(
        &self,
        group: &str,
        leaving: &[Leaving],
    ) -> Result<Vec<Result<(), Kafka>>, Kafka> {
        let shard = self.shard(group)?;
        let left = self
            .0
            .write(shard, |shard, now| shard.leave(group, leaving, now));
        left.await.map_err(|e| e.code())?
    }

    /// Commits offsets, all or none.
    pub async fn commit(
        &self,
        group: &str,
        who: &Identity,
        generation: i32,
        (commits, expires_after_ms): (&[Commit], Option<i64>),
    ) -> Result<(), Kafka> {
        let shard = self.shard(group)?;
        let committed = self.0.write(shard, |shard, now| {
            let expires = expires_after_ms.map_or(-1, |ms| now.wall.0.saturating_add(ms));
            shard.commit(group, who, generation, (commits, expires), now)
        });
        committed.await.map_err(|e| e.code())?
    }

    /// Commits offsets in a producer's transaction, all or none. They take effect when it is committed.
    pub async fn commit_in_transaction(
        &self,
        group: &str,
        who: &Identity,
        generation: i32,
        commits: &[Commit],
        (producer, guard): (Producer, Option<Guard>),
    ) -> Result<(), Kafka> {
        let shard = self.shard(group)?;
        let decide = |shard: &mut GroupShard, now| {
            shard.commit_in_transaction(group, who, generation, commits, now)
        };
        let writing = self
            .0
            .write_in_transaction(shard, (producer, guard), decide);
        writing.await.map_err(|e| e.code())?
    }

    /// Returns the partition that stores a group, and the guard that its producer needs there; see [`Coordinator::guard`].
    pub fn guard(
        &self,
        group: &str,
        producer: Producer,
        epoch_per_transaction: bool,
    ) -> Result<(i32, Option<Guard>), Kafka> {
        let shard = self.shard(group)?;
        let guard = self.0.guard(shard, producer, epoch_per_transaction);
        Ok((shard, guard.map_err(|e| e.code())?))
    }

    /// Returns the partition that stores a group.
    pub fn partition_of(&self, group: &str) -> Result<i32, Kafka> {
        self.shard(group)
    }

    /// Ends a producer's transaction in a partition of the groups' topic; see [`Coordinator::append_marker`].
    pub fn append_marker(
        &self,
        shard: i32,
        producer: Producer,
        marker: Marker,
    ) -> Result<(Arc<Partition>, OffsetAndEpoch), CoordinatorError> {
        self.0.append_marker(shard, producer, marker)
    }

    /// Returns the committed offsets of partitions. If only stable offsets are wanted, a partition for which an open transaction commits
    /// another offset has the error [`Kafka::UnstableOffsetCommit`].
    pub fn committed(
        &self,
        group: &str,
        places: &[(String, i32)],
        is_stable: bool,
    ) -> Result<Vec<Result<Option<Committed>, Kafka>>, Kafka> {
        let shard = self.shard(group)?;
        let look = |shard: &GroupShard| {
            let places = places.iter();
            places
                .map(|(topic, partition)| {
                    if is_stable && shard.is_unstable(group, topic, *partition) {
                        return Err(Kafka::UnstableOffsetCommit);
                    }
                    Ok(shard.committed(group, topic, *partition))
                })
                .collect()
        };
        self.0.read(shard, look).map_err(|e| e.code())
    }

    /// Returns whether an open transaction commits an offset for a partition.
    pub fn is_unstable(&self, group: &str, topic: &str, partition: i32) -> Result<bool, Kafka> {
        let shard = self.shard(group)?;
        let look = |shard: &GroupShard| shard.is_unstable(group, topic, partition);
        self.0.read(shard, look).map_err(|e| e.code())
    }

    /// Returns all committed offsets of a group, by topic.
    #[expect(clippy::type_complexity, reason = "topics, partitions, offsets")]
    pub fn all_committed(
        &self,
        group: &str,
    ) -> Result<Vec<(String, Vec<(i32, Committed)>)>, Kafka> {
        let shard = self.shard(group)?;
        let all = self.0.read(shard, |shard| shard.all_committed(group));
        all.map_err(|e| e.code())
    }

    /// Returns all groups; an error if some are not loaded yet.
    pub fn list(&self) -> Result<Vec<Listed>, Kafka> {
        let groups = self.0.read_all(GroupShard::list).map_err(|e| e.code())?;
        Ok(groups.into_iter().flatten().collect())
    }

    /// Returns the entry that a group has in the list; `None` if there is no such group. Only the shard of this group must be loaded.
    pub fn find(&self, group: &str) -> Result<Option<Listed>, Kafka> {
        let Some(partitions) = self.0.partitions() else {
            return Ok(None);
        };
        let all = self
            .0
            .read(partition_of(group, partitions), GroupShard::list);
        let mut all = all.map_err(|e| e.code())?.into_iter();
        Ok(all.find(|listed| listed.group == group))
    }

    /// Counts the groups and their lag. Notes in `census` if some are not loaded yet.
    pub fn count(&self, census: &mut Census, ends: &VisibleEnds) {
        for key in self.0.led_here() {
            let counted = self.0.read(key.index, |shard| shard.count(census, ends));
            census.lacks_groups |= counted.is_err();
        }
    }

    /// Returns the offsets about which [`Self::expire`] needs answers.
    pub fn positions_without_due_time(&self) -> HashSet<super::Position> {
        let shards = 0..self.0.partitions().unwrap_or(0);
        // An error means that the shard is on another node, or not loaded yet.
        let positions =
            shards.flat_map(|shard| self.0.read(shard, GroupShard::positions_without_due_time));
        positions.flatten().collect()
    }

    /// Removes the offsets and groups that have expired. A group keeps its offsets if a due time that it needs is missing.
    pub async fn expire(&self, due_times: &DueTimes) -> Result<(), CoordinatorError> {
        let shards = (0..self.0.partitions().unwrap_or(0)).map(|shard| async move {
            loop {
                match self
                    .0
                    .write(shard, |shard, now| shard.expire(due_times, now))
                    .await
                {
                    Ok(false) => {}
                    Ok(true) | Err(CoordinatorError::NotHere | CoordinatorError::Loading) => {
                        return Ok(());
                    }
                    Err(error) => return Err(error),
                }
            }
        });
        join_all(shards).await.into_iter().collect()
    }

    /// Describes a group and its members.
    pub fn describe(&self, group: &str) -> Result<Option<DescribedGroup>, Kafka> {
        let shard = self.shard(group)?;
        let described = self.0.read(shard, |shard| shard.describe(group));
        described.map_err(|e| e.code())
    }

    /// Deletes a group without members.
    pub async fn delete(&self, group: &str) -> Result<(), Kafka> {
        let shard = self.shard(group)?;
        let deleted = self.0.write(shard, |shard, _| shard.delete(group));
        deleted.await.map_err(|e| e.code())?
    }

    /// Deletes the committed offsets of partitions. Returns a result for each.
    pub async fn delete_offsets(
        &self,
        group: &str,
        places: &[(String, i32)],
    ) -> Result<Vec<Result<(), Kafka>>, Kafka> {
        let shard = self.shard(group)?;
        let deleted = self
            .0
            .write(shard, |shard, _| shard.delete_offsets(group, places));
        deleted.await.map_err(|e| e.code())?
    }
}

/// Returns the response to a heartbeat that the coordinator could not handle.
///
/// While groups load, a heartbeat succeeds, as in Kafka: sessions begin after loading, and clients take `COORDINATOR_LOAD_IN_PROGRESS` as
/// fatal here.
fn heartbeat_response(error: &CoordinatorError) -> Result<(), Kafka> {
    match error {
        CoordinatorError::Loading => Ok(()),
        error => Err(error.code()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_keep_running_while_groups_load() {
        assert_eq!(heartbeat_response(&CoordinatorError::Loading), Ok(()));
        let elsewhere = heartbeat_response(&CoordinatorError::NotHere);
        assert_eq!(elsewhere, Err(Kafka::NotCoordinator));
    }
}
