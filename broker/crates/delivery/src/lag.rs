//! Compares the stored progress of a group with the logs, whichever nodes lead them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use common::units::PartitionKey;
use futures::future::join_all;
use kafka_compat::protocol::error::ResponseError as Kafka;
use peers::{Kind, Payload};

use crate::state::{ParkedSummary, StateStore, encode};

/// The offsets that consumers can read, by partition.
type Visible = BTreeMap<PartitionKey, Range<i64>>;

/// How far a group is in a partition.
#[derive(Clone, Debug, Default)]
pub struct PartitionLag {
    /// The first unfinished offset; `None` before the first fetch.
    pub start: Option<i64>,
    /// The leader epoch in which the group has fetched last.
    pub leader_epoch: i32,
    /// The unfinished records, and the offsets that the group has not reached. `None` before the first fetch, or if no leader responds.
    pub lag: Option<i64>,
    /// The offsets in `lag` that the group has not reached.
    pub unseen: Range<i64>,
    /// The visible end; `None` if no leader responds.
    pub end: Option<i64>,
    /// The failed tries of the first unfinished record.
    pub failures: i16,
    /// The parked records.
    pub parked: ParkedSummary,
}

impl StateStore {
    /// Returns how far a group is in each of its partitions.
    pub async fn lag(&self, group: &str) -> Result<BTreeMap<PartitionKey, PartitionLag>, Kafka> {
        let image = self.metadata.image();
        let states = self.states(group).await?;
        let keys: Vec<_> = states.keys().copied().collect();
        let mut others: BTreeSet<_> = keys
            .iter()
            .filter_map(|key| image.leader_of(*key))
            .collect();
        others.remove(&self.registry.node_id());
        let calls = others
            .iter()
            .map(|node| self.call_node::<Visible>(*node, Kind::VisibleEnds, &keys));
        let mut logs = self.visible(&keys);
        logs.extend(join_all(calls).await.into_iter().flatten().flatten());
        let lags = states.into_iter().map(|(key, state)| {
            let progress = state.progress.as_ref();
            let lag = PartitionLag {
                start: progress.map(|at| at.oldest().0),
                failures: progress.map_or(0, |at| at.oldest().1),
                parked: progress.map_or_default(|at| at.parked.clone()),
                leader_epoch: state.leader_epoch,
                end: logs.get(&key).map(|log| log.end),
                unseen: progress
                    .zip(logs.get(&key))
                    .map_or(0..0, |(progress, log)| progress.end.max(log.start)..log.end),
                lag: progress
                    .zip(logs.get(&key))
                    .map(|(progress, log)| progress.lag(log)),
            };
            (key, lag)
        });
        Ok(lags.collect())
    }

    /// Answers another node's call for the offsets of the partitions that this node leads.
    pub fn answer_visible_ends(&self, payload: &[u8]) -> Result<Payload, String> {
        let keys = postcard::from_bytes::<Vec<PartitionKey>>(payload);
        encode(&self.visible(&keys.map_err(|e| e.to_string())?))
    }

    fn visible(&self, keys: &[PartitionKey]) -> Visible {
        let led = keys.iter().filter_map(|key| {
            let offsets = self
                .led(*key)
                .filter(|led| led.knows_committed())?
                .offsets();
            Some((*key, offsets.log_start.0..offsets.visible_end.0))
        });
        led.collect()
    }
}
