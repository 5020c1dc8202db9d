//! Lets leaders finish their appends before the controller ends their epochs.
//!
//! A new epoch truncates what only the old leader has, and fails the requests that wait for a commit. So a leader that is alive first refuses further
//! records, and waits until the others are committed. If it does not respond in time, the controller continues without it.

use std::collections::BTreeMap;

use futures::future::join_all;
use tracing::warn;

use super::Controller;
use crate::{
    level::Level,
    metadata::{ClusterChange, Image},
    peers::{Kind, json},
    replicas::LeaderEpochOf,
};

impl Controller {
    /// Waits until the leaders that a change deposes have committed all their records, or for about half of the session timeout.
    pub(super) async fn drain_leaders(&self, image: &Image, change: &ClusterChange) {
        let drains = ending_epochs(image, change)
            .into_iter()
            .map(async |(node, epochs)| {
                if let Err(why) = self.drain(image, node, epochs).await {
                    warn!(
                        node,
                        why, "a leader is replaced before it has finished its appends"
                    );
                }
            });
        join_all(drains).await;
    }

    async fn drain(
        &self,
        image: &Image,
        node: i32,
        epochs: Vec<LeaderEpochOf>,
    ) -> Result<(), String> {
        if let Some(replicas) = self.replicas.get().filter(|own| own.node() == node) {
            return replicas.drain(epochs).await;
        }
        if image.level < Level::DRAINED_LEADERS {
            return Ok(());
        }
        let timeout = self.timeouts.drain() + self.timeouts.round_trip_max();
        let payload = json(&epochs)?;
        let drained = self
            .metadata
            .call_broker(node, Kind::Drain, payload, timeout);
        drained.await.map(drop).map_err(|error| error.to_string())
    }
}

/// Returns the leader epochs that a change ends, by their leaders. Leaves out leaders that are fenced, or that the change fences.
fn ending_epochs(image: &Image, change: &ClusterChange) -> BTreeMap<i32, Vec<LeaderEpochOf>> {
    let is_fenced = |node: i32| {
        let member = change.brokers.get(&node).and_then(|b| b.member.as_ref());
        !image.is_live(node) || member.is_some_and(|member| member.fenced)
    };
    let mut ending = BTreeMap::<_, Vec<_>>::new();
    for change in &change.partitions {
        if let Some(before) = image.partition((change.topic_id, change.partition))
            && before.leader_epoch != change.state.leader_epoch
            && !is_fenced(before.leader)
        {
            ending
                .entry(before.leader)
                .or_default()
                .push(LeaderEpochOf {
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
    use std::collections::BTreeSet;

    use storage::units::TopicId;

    use super::*;
    use crate::{cluster::decisions::Draft, metadata::Command};

    #[test]
    fn only_leaders_that_stay_alive_are_asked() {
        let mut image = Image::of_three_nodes(&[]);
        image.apply(Command::CreateTopic {
            name: "t".into(),
            topic_id: TopicId::from_u128(1),
            assignments: vec![vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]],
            configs: BTreeMap::new(),
        });
        let mut draft = Draft::new(&image, &[1]);
        draft.relieve(&BTreeSet::from([1]));
        draft.set_fenced(3, true);
        draft.leave_leaderships(&BTreeSet::from([3]));
        let drained = LeaderEpochOf {
            topic: TopicId::from_u128(1),
            partition: 0,
            epoch: 0,
        };
        let ending = ending_epochs(&image, &draft.finish());
        assert_eq!(ending, BTreeMap::from([(1, vec![drained])]));
    }
}
