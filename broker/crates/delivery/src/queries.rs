//! Reads dead letters, their states and the ages of records, and claims members, on this node or on another.

use std::{collections::BTreeMap, time::Duration};

use common::{
    blocking::run_in_place,
    units::{NodeId, PartitionKey, TopicId},
};
use futures::future::join_all;
use kafka_compat::protocol::error::ResponseError as Kafka;
use peers::{Kind, Payload};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use crate::{
    dead_letters::{Letter, LetterRequest},
    known_starts::WantedGroups,
    reader::Reader,
    sessions::{Claim, Sessions},
    state::{LetterSet, StateStore, encode},
};

/// How long a fetch waits for another node.
const FETCH_TIMEOUT: Duration = Duration::from_millis(500);

/// Variants are sent by their position, so new ones go to the end.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Query {
    Redriven(Option<TopicId>),
    Letters(LetterRequest),
    AppendTimes(Vec<(PartitionKey, i64)>),
    /// Asks for the claim that a node would make for a new member of a group.
    NextClaim(String),
    /// Claims a member of a group.
    Claim(String, String, Claim),
    /// Asks for the progress of groups. A node of release 0.4.0 refuses it.
    Starts(WantedGroups),
}

impl Sessions {
    /// Answers the query of another node.
    pub async fn answer_query(&self, payload: &[u8]) -> Result<Payload, String> {
        let context = &self.partitions.context;
        let store = &context.store;
        match postcard::from_bytes(payload).map_err(|e| e.to_string())? {
            Query::Redriven(topic) => encode(&store.redriven_here(topic).await),
            Query::Letters(request) => encode(&store.letters_here(&request)),
            Query::AppendTimes(positions) => encode(&store.append_times_here(&positions)),
            Query::Starts(wanted) => encode(&context.group_starts_here(wanted).await),
            Query::NextClaim(group) => encode(&self.next_claim(&group)),
            Query::Claim(group, member, claim) => encode(&self.claim(&group, &member, claim)),
        }
    }
}

impl StateStore {
    /// Returns the responses of the other live nodes, and whether all have responded.
    pub(crate) async fn ask_others<R: DeserializeOwned>(&self, query: &Query) -> (Vec<R>, bool) {
        let image = self.metadata.image();
        let others = image
            .brokers
            .keys()
            .filter(|node| **node != self.registry.node_id() && image.is_live(**node));
        let calls = others.map(|node| async move {
            timeout(
                FETCH_TIMEOUT,
                self.call_node(*node, Kind::ShareQuery, query),
            )
            .await
            .ok()?
        });
        let responses = join_all(calls).await;
        let is_complete = responses.iter().all(Option::is_some);
        (responses.into_iter().flatten().collect(), is_complete)
    }

    /// Returns the redriven dead letters of one topic, or of all.
    pub async fn redriven(&self, topic: Option<TopicId>) -> Result<LetterSet, Kafka> {
        let (sets, is_complete) = self
            .of_all_shards(
                Kind::ShareQuery,
                &Query::Redriven(topic),
                self.redriven_here(topic),
            )
            .await;
        let mut all = LetterSet::default();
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
        node: NodeId,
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
        let time = |(key, from): &(_, i64)| {
            Reader::of_visible_records(&*self.led(*key)?).append_time(*from)
        };
        run_in_place(|| positions.iter().map(time).collect())
    }
}
