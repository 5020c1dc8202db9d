//! Asks the leaders of partitions for offsets.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kafka_protocol::error::ResponseError as Kafka;
use kafka_protocol::messages::{
    ListOffsetsRequest, OffsetForLeaderEpochRequest,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
};

use super::{
    Cluster, Code, TopicPartition,
    cluster::{LOSS_TIMEOUT, RETRY, leaders_of, partitions_of},
    topic,
};

/// Asks ListOffsets for the first offset.
pub const EARLIEST: i64 = -2;
/// Asks ListOffsets for one past the last offset that a consumer can read.
pub const LATEST: i64 = -1;

/// The end of a leader epoch in a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EpochEnd {
    /// The first offset behind the epoch; `None` if the log does not know the epoch.
    pub offset: Option<i64>,
    /// The epoch that ends there. It is an earlier one if the log has no records of the requested epoch.
    pub epoch: i32,
    /// The epoch of the leader that has answered.
    pub current_epoch: i32,
}

impl Cluster {
    /// Returns offsets of partitions: at [`EARLIEST`], at [`LATEST`], or of the first record at or after a time, -1 if there is none. Leaves out
    /// partitions that do not exist, have no leader, or that the user may not describe.
    pub async fn offsets(
        &mut self,
        asked: &[(TopicPartition, i64)],
    ) -> anyhow::Result<HashMap<TopicPartition, Result<i64, Code>>> {
        // The metadata names a leader before that has opened its partition.
        let is_early = |code: Code| {
            matches!(
                code.error(),
                Some(
                    Kafka::NotLeaderOrFollower
                        | Kafka::UnknownTopicOrPartition
                        | Kafka::OffsetNotAvailable
                        | Kafka::LeaderNotAvailable
                )
            )
        };
        let mut retry = RETRY.within(LOSS_TIMEOUT);
        loop {
            let offsets = self.list_offsets(asked).await?;
            if !offsets.values().any(|offset| offset.is_err_and(is_early)) || !retry.pause().await {
                return Ok(offsets);
            }
        }
    }

    /// Returns the end offsets of partitions; `None` for one whose leader does not know it within a few seconds, or that has no leader. Leaves
    /// out partitions that do not exist, or that the user may not describe.
    pub async fn ends(
        &mut self,
        places: &BTreeSet<TopicPartition>,
    ) -> anyhow::Result<BTreeMap<TopicPartition, Option<i64>>> {
        if places.is_empty() {
            return Ok(BTreeMap::new());
        }
        let topics = places.iter().map(|place| place.topic.clone()).collect();
        let mut retry = RETRY.within(LOSS_TIMEOUT);
        loop {
            let existing = leaders_of(self.metadata(Some(&topics)).await?).into_keys();
            let asked = existing.filter(|place| places.contains(place));
            let asked: Vec<_> = asked.map(|place| (place, LATEST)).collect();
            let offsets = match self.list_offsets(&asked).await {
                Ok(offsets) => offsets,
                // A lost broker stays the leader until the others know of the loss.
                Err(_) if retry.pause().await => continue,
                Err(error) => return Err(error),
            };
            let ends = asked.into_iter().map(|(place, _)| {
                let end = offsets.get(&place).and_then(|end| end.ok());
                (place, end)
            });
            let ends: BTreeMap<_, _> = ends.collect();
            if ends.values().all(Option::is_some) || !retry.pause().await {
                return Ok(ends);
            }
        }
    }

    /// Asks once for what [`Self::offsets`] returns, and does not wait for new leaders.
    pub async fn list_offsets(
        &mut self,
        asked: &[(TopicPartition, i64)],
    ) -> anyhow::Result<HashMap<TopicPartition, Result<i64, Code>>> {
        let topics: BTreeSet<String> = asked.iter().map(|(place, _)| place.topic.clone()).collect();
        if topics.is_empty() {
            return Ok(HashMap::new());
        }
        let leaders = leaders_of(self.metadata(Some(&topics)).await?);
        let mut by_leader: BTreeMap<i32, BTreeMap<&str, Vec<ListOffsetsPartition>>> =
            BTreeMap::new();
        for (place, at) in asked {
            let Some(leader) = leaders.get(place).filter(|leader| **leader >= 0) else {
                continue;
            };
            let partition = ListOffsetsPartition::default()
                .with_partition_index(place.partition)
                .with_current_leader_epoch(-1)
                .with_timestamp(*at);
            let of_leader = by_leader.entry(*leader).or_default();
            of_leader.entry(&place.topic).or_default().push(partition);
        }
        let mut offsets = HashMap::new();
        for (leader, topics) in by_leader {
            let topics = topics.into_iter().map(|(name, partitions)| {
                ListOffsetsTopic::default()
                    .with_name(topic(name))
                    .with_partitions(partitions)
            });
            let request = ListOffsetsRequest::default()
                .with_replica_id((-1).into())
                .with_topics(topics.collect());
            let answer = self.broker(leader).await?.ask_up_to(&request, 7).await?;
            for reported in answer.topics {
                for partition in reported.partitions {
                    let place = TopicPartition {
                        topic: reported.name.to_string(),
                        partition: partition.partition_index,
                    };
                    let code = Code(partition.error_code);
                    let offset = if code.is_ok() {
                        Ok(partition.offset)
                    } else {
                        Err(code)
                    };
                    offsets.insert(place, offset);
                }
            }
        }
        Ok(offsets)
    }

    /// Returns where a leader epoch ends in each partition (KIP-320). Leaves out partitions whose leader cannot say that now.
    pub async fn epoch_ends(
        &mut self,
        epochs: &HashMap<TopicPartition, i32>,
    ) -> anyhow::Result<HashMap<TopicPartition, EpochEnd>> {
        let topics = epochs.keys().map(|place| place.topic.clone()).collect();
        let mut by_leader: BTreeMap<i32, BTreeMap<String, Vec<OffsetForLeaderPartition>>> =
            BTreeMap::new();
        let mut current_epochs = HashMap::new();
        for (place, known) in partitions_of(self.metadata(Some(&topics)).await?) {
            let Some(epoch) = epochs.get(&place).filter(|_| known.leader_id.0 >= 0) else {
                continue;
            };
            let partition = OffsetForLeaderPartition::default()
                .with_partition(place.partition)
                .with_current_leader_epoch(known.leader_epoch)
                .with_leader_epoch(*epoch);
            let of_leader = by_leader.entry(known.leader_id.0).or_default();
            of_leader
                .entry(place.topic.clone())
                .or_default()
                .push(partition);
            current_epochs.insert(place, known.leader_epoch);
        }
        let mut ends = HashMap::new();
        for (leader, topics) in by_leader {
            let topics = topics.into_iter().map(|(name, partitions)| {
                OffsetForLeaderTopic::default()
                    .with_topic(topic(&name))
                    .with_partitions(partitions)
            });
            let request = OffsetForLeaderEpochRequest::default()
                .with_replica_id((-1).into())
                .with_topics(topics.collect());
            for topic in self.broker(leader).await?.ask(&request).await?.topics {
                for end in topic.partitions.iter().filter(|end| end.error_code == 0) {
                    let place = TopicPartition {
                        topic: topic.topic.to_string(),
                        partition: end.partition,
                    };
                    if let Some(current_epoch) = current_epochs.remove(&place) {
                        let offset = Some(end.end_offset).filter(|offset| *offset >= 0);
                        ends.insert(
                            place,
                            EpochEnd {
                                offset,
                                epoch: end.leader_epoch,
                                current_epoch,
                            },
                        );
                    }
                }
            }
        }
        Ok(ends)
    }
}
