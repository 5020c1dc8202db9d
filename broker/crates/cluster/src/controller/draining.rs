//! Lets leaders finish their appends before the controller ends their epochs.
//!
//! A new epoch truncates what only the old leader has, and fails the requests that wait for a commit. So a leader that is alive first refuses further
//! records, and waits until the others are committed. If a replica is too slow for that, a change that can wait is left out, for a limited time. If the
//! leader does not respond in time, the controller continues without it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use common::units::NodeId;
use futures::future::join_all;
use metadata::{ClusterChange, Image, PartitionChange, PartitionState};
use peers::{Kind, json};
use tokio::time::Instant;
use tracing::{info, warn};

use super::Controller;
use crate::{PartitionId, replicas::LeaderEpochOf};

/// A change waits for this many session timeouts at most. The partition refuses records meanwhile, and its replica may never catch up.
const POSTPONED_SESSIONS_MAX: u32 = 10;
/// A change that was postponed this long ago has been made or given up.
const POSTPONED_FORGOTTEN_AFTER: Duration = Duration::from_mins(5);

/// When the end of leader epochs was first postponed.
#[derive(Debug, Default)]
pub(super) struct Postponed(BTreeMap<(PartitionId, i32), Instant>);

impl Postponed {
    /// Notes epochs with uncommitted records. Returns those that have waited for less than `limit`.
    fn may_wait(
        &mut self,
        unfinished: &[LeaderEpochOf],
        now: Instant,
        limit: Duration,
    ) -> Vec<LeaderEpochOf> {
        self.0
            .retain(|_, since| now < *since + limit + POSTPONED_FORGOTTEN_AFTER);
        let may_wait = |of: &LeaderEpochOf| {
            let since = self.0.entry(((of.topic, of.partition), of.epoch));
            now < *since.or_insert(now) + limit
        };
        unfinished.iter().copied().filter(may_wait).collect()
    }
}

impl Controller {
    /// Waits until the leaders that a change deposes have committed all their records, or for about three quarters of the session timeout. Removes those
    /// partitions from the change that have not, and can wait.
    pub(super) async fn drain_leaders(&self, image: &Image, change: &mut ClusterChange) {
        let drains = ending_epochs(image, change).into_iter();
        let drains = drains.map(async |(node, epochs)| (node, self.drain(node, epochs).await));
        for (node, drained) in join_all(drains).await {
            let why = match drained {
                Ok(unfinished) => {
                    let must_leave = self.last_choice.lock().contains(&node);
                    let postponed = if must_leave {
                        0
                    } else {
                        let limit = self.timeouts.session * POSTPONED_SESSIONS_MAX;
                        let may_wait =
                            self.postponed
                                .lock()
                                .may_wait(&unfinished, Instant::now(), limit);
                        postpone(image, change, &may_wait)
                    };
                    if postponed > 0 {
                        info!(
                            node = node.0,
                            partitions = postponed,
                            "a leader stays until its records are committed"
                        );
                    }
                    if postponed == unfinished.len() {
                        continue;
                    }
                    "a replica has not synced all records in time".to_owned()
                }
                Err(why) => why,
            };
            warn!(
                node = node.0,
                why, "a leader is replaced before it has finished its appends"
            );
        }
    }

    async fn drain(
        &self,
        node: NodeId,
        epochs: Vec<LeaderEpochOf>,
    ) -> Result<Vec<LeaderEpochOf>, String> {
        if let Some(replicas) = self.replicas.get().filter(|own| own.node() == node) {
            return replicas.drain(epochs).await;
        }
        let timeout =
            self.timeouts.workers() + self.timeouts.drain() + self.timeouts.round_trip_max();
        let payload = json(&epochs)?;
        let drained = self
            .metadata
            .call_broker(node, Kind::Drain, payload, timeout);
        let unfinished = drained.await.map_err(|error| error.to_string())?;
        serde_json::from_slice(&unfinished).map_err(|error| error.to_string())
    }
}

/// Removes those of the `unfinished` partitions from a change that only get another leader. Returns their number. A partition with a lost member of its
/// ISR stays in the change: it may never commit its records.
fn postpone(image: &Image, change: &mut ClusterChange, unfinished: &[LeaderEpochOf]) -> usize {
    let unfinished: BTreeSet<_> = unfinished
        .iter()
        .map(|of| (of.topic, of.partition))
        .collect();
    let can_wait = |change: &mut PartitionChange| {
        let (id, after) = ((change.topic_id, change.partition), &change.state);
        let before = image.partition(id).filter(|_| unfinished.contains(&id));
        before.is_some_and(|before| {
            let with_other_leader = PartitionState {
                leader: after.leader,
                leader_epoch: after.leader_epoch,
                partition_epoch: after.partition_epoch,
                ..before.clone()
            };
            *after == with_other_leader && image.live_isr(before).len() == before.isr.len()
        })
    };
    change.partitions.extract_if(.., can_wait).count()
}

/// Returns the leader epochs that a change ends, by their leaders. Leaves out leaders that are fenced, or that the change fences.
fn ending_epochs(image: &Image, change: &ClusterChange) -> BTreeMap<NodeId, Vec<LeaderEpochOf>> {
    let is_fenced = |node: NodeId| {
        let member = change.brokers.get(&node).and_then(|b| b.member.as_ref());
        !image.is_live(node) || member.is_some_and(|member| member.fenced)
    };
    let mut ending = BTreeMap::<_, Vec<_>>::new();
    for change in &change.partitions {
        if let Some(before) = image.partition((change.topic_id, change.partition))
            && before.leader_epoch != change.state.leader_epoch
            && let Some(leader) = before.leader.filter(|node| !is_fenced(*node))
        {
            ending.entry(leader).or_default().push(LeaderEpochOf {
                topic: change.topic_id,
                partition: change.partition,
                epoch: before.leader_epoch,
            });
        }
    }
    ending
}

#[cfg(test)]
mod tests {
    use common::units::TopicId;
    use metadata::Command;

    use super::*;
    use crate::controller::decisions::Draft;

    fn image() -> Image {
        let mut image = Image::of_three_nodes(&[]);
        image.apply(Command::CreateTopic {
            header_version: metadata::HeaderVersion::FIRST,
            name: "t".into(),
            topic_id: TopicId::from_u128(1),
            assignments: vec![
                vec![NodeId(1), NodeId(2), NodeId(3)],
                vec![NodeId(2), NodeId(3), NodeId(1)],
                vec![NodeId(3), NodeId(1), NodeId(2)],
            ],
            configs: BTreeMap::new(),
        });
        image
    }

    #[test]
    fn a_leader_with_uncommitted_records_stays_unless_its_replica_leaves() {
        let (image, topic) = (image(), TopicId::from_u128(1));
        let mut draft = Draft::new(&image, &[]);
        draft.hand_over((topic, 0), 0, NodeId(2));
        draft.hand_over((topic, 1), 0, NodeId(3));
        draft.reassign((topic, 2), Some(&[NodeId(1), NodeId(2)]));
        let mut change = draft.finish();
        let unfinished = [0, 2].map(|partition| LeaderEpochOf {
            topic,
            partition,
            epoch: 0,
        });
        assert_eq!(postpone(&image, &mut change, &unfinished), 1);
        let changed: Vec<i32> = change.partitions.iter().map(|p| p.partition).collect();
        assert_eq!(changed, [1, 2]);
    }

    #[test]
    fn the_end_of_an_epoch_is_postponed_for_a_limited_time() {
        let of = |epoch| LeaderEpochOf {
            topic: TopicId::from_u128(1),
            partition: 0,
            epoch,
        };
        let (mut postponed, now, limit) = (
            Postponed::default(),
            Instant::now(),
            Duration::from_secs(20),
        );
        assert_eq!(postponed.may_wait(&[of(0)], now, limit), [of(0)]);
        assert_eq!(
            postponed.may_wait(&[of(0)], now + limit / 2, limit),
            [of(0)]
        );
        assert_eq!(
            postponed.may_wait(&[of(0), of(1)], now + limit, limit),
            [of(1)]
        );
    }

    #[test]
    fn only_leaders_that_stay_alive_are_asked() {
        let image = image();
        let mut draft = Draft::new(&image, &[NodeId(1)]);
        draft.move_leaders_away(&BTreeSet::from([NodeId(1)]));
        draft.set_fenced(NodeId(3), true);
        draft.resign_leaderships(&BTreeSet::from([NodeId(3)]));
        let drained = LeaderEpochOf {
            topic: TopicId::from_u128(1),
            partition: 0,
            epoch: 0,
        };
        let ending = ending_epochs(&image, &draft.finish());
        assert_eq!(ending, BTreeMap::from([(NodeId(1), vec![drained])]));
    }
}
