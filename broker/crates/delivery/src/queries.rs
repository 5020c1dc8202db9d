//! Reads dead letters, their states, the ages of records and the last answers of members, on this node or on another.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use kafka_compat::protocol::error::ResponseError as Kafka;
use metadata::peers::{Kind, Payload};
use serde::{Deserialize, Serialize};
use storage::{
    blocking::run_in_place,
    units::{PartitionKey, TopicId},
};
use tokio::time::{Instant, timeout};

use crate::{
    dead_letters::{Letter, LetterRequest},
    reader::Reader,
    state::{LetterSet, StateStore, encode},
};

/// How long a close waits for another node. Its records stay locked meanwhile.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Variants are sent by their position, so new ones go to the end.
#[derive(Debug, Serialize, Deserialize)]
enum Query {
    Redriven(Option<TopicId>),
    Letters(LetterRequest),
    AppendTimes(Vec<(PartitionKey, i64)>),
    /// The time since the last answer of a member of a group, whose session is closed.
    IdleTime(String, String),
}

impl StateStore {
    /// Answers the query of another node.
    pub async fn answer_query(&self, payload: &[u8]) -> Result<Payload, String> {
        match postcard::from_bytes(payload).map_err(|e| e.to_string())? {
            Query::Redriven(topic) => encode(&self.redriven_here(topic).await),
            Query::IdleTime(group, member) => encode(
                &self
                    .closed
                    .answered_at(&group, &member)
                    .map(|at| at.elapsed()),
            ),
            Query::Letters(request) => encode(&self.letters_here(&request)),
            Query::AppendTimes(positions) => encode(&self.append_times_here(&positions)),
        }
    }

    /// Returns when a member that has closed has last answered a record of another node. It is now if one of them does not respond.
    pub(crate) async fn answered_elsewhere(&self, group: &str, member: &str) -> Option<Instant> {
        let (image, now) = (self.metadata.image(), Instant::now());
        let query = &Query::IdleTime(group.to_owned(), member.to_owned());
        let others = image
            .brokers
            .keys()
            .filter(|node| **node != self.registry.node_id() && image.is_live(**node));
        let calls = others.map(|node| async move {
            match timeout(
                CLOSE_TIMEOUT,
                self.call_node::<Option<Duration>>(*node, Kind::ShareQuery, query),
            )
            .await
            {
                Ok(Some(idle)) => now.checked_sub(idle?),
                _ => Some(now),
            }
        });
        join_all(calls).await.into_iter().flatten().max()
    }

    /// Returns the redriven dead letters of one topic, or of all.
    pub async fn redriven(&self, topic: Option<TopicId>) -> Result<LetterSet, Kafka> {
        let mut all = LetterSet::default();
        if !self.has_queue_level() {
            return Ok(all);
        }
        let (sets, is_complete) = self
            .of_all_shards(
                Kind::ShareQuery,
                &Query::Redriven(topic),
                self.redriven_here(topic),
            )
            .await;
        for (block, bits) in sets.iter().flat_map(|set| &set.blocks) {
            all.merge(*block, bits);
        }
        is_complete
            .then_some(all)
            .ok_or(Kafka::CoordinatorLoadInProgress)
    }

    async fn redriven_here(&self, topic: Option<TopicId>) -> BTreeMap<i32, LetterSet> {
        let reads = self
            .shards()
            .map(|shard| async move { Some((shard, self.read_redriven(shard, topic).await?)) });
        join_all(reads).await.into_iter().flatten().collect()
    }

    /// Reads dead letters; `None` if their leader cannot.
    pub(crate) async fn letters(&self, request: LetterRequest) -> Option<Vec<Letter>> {
        let node = self.metadata.image().leader_of(request.partition)?;
        if node == self.registry.node_id() {
            return self.letters_here(&request);
        }
        self.call_node(node, Kind::ShareQuery, &Query::Letters(request))
            .await?
    }

    fn letters_here(&self, request: &LetterRequest) -> Option<Vec<Letter>> {
        let partition = self
            .led(request.partition)
            .filter(|led| led.knows_committed())?;
        run_in_place(|| request.read(&partition)).ok()
    }

    /// Returns when the first record from each position on was appended. `node` leads their partitions.
    pub(crate) async fn append_times(
        &self,
        node: i32,
        positions: Vec<(PartitionKey, i64)>,
    ) -> Vec<Option<i64>> {
        if node == self.registry.node_id() {
            return self.append_times_here(&positions);
        }
        self.call_node(node, Kind::ShareQuery, &Query::AppendTimes(positions))
            .await
            .unwrap_or_default()
    }

    fn append_times_here(&self, positions: &[(PartitionKey, i64)]) -> Vec<Option<i64>> {
        let time = |(key, from): &(_, i64)| Reader::of_all(&*self.led(*key)?).append_time(*from);
        run_in_place(|| positions.iter().map(time).collect())
    }
}
