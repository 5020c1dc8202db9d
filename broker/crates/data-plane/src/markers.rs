//! Waits for the markers of committed transactions, so that a list, a count, a bulk cancel or an upsert has their held records and commands.
//!
//! EndTxn can respond before the markers are written. Only the coordinator knows whether a transaction without a marker is still open.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use common::{Retry, units::NodeId};
use coordinators::transaction::TransactionCall;
use futures::future::try_join_all;
use metadata::TRANSACTION_STATE;
use partition::Partition;
use tokio::time::timeout;

use crate::Broker;

/// The longest wait for a marker.
pub const MARKERS_TIMEOUT: Duration = Duration::from_secs(8);
const ASK_EVERY: Duration = Duration::from_millis(20);

/// Waits until the partitions have the markers of all transactions that were committed before this call. The error says why one may be missing.
pub async fn wait(broker: &Broker, partitions: &[&Partition]) -> Result<(), String> {
    let undecided = || -> HashSet<i64> {
        let producers = |partition: &&Partition| partition.held().lock().undecided_producers();
        partitions.iter().flat_map(producers).collect()
    };
    let mut awaited = undecided();
    if awaited.is_empty() {
        return Ok(());
    }
    let mut why = "its coordinator does not respond".to_owned();
    let waiting = async {
        let mut retry = Retry::every(ASK_EVERY);
        loop {
            match committing(broker).await {
                Ok(committing) => {
                    awaited.retain(|producer| committing.contains(producer));
                    "it is committed, and its marker is not written yet".clone_into(&mut why);
                }
                Err(cause) => why = cause,
            }
            awaited = &awaited & &undecided();
            if awaited.is_empty() {
                return;
            }
            retry.pause().await;
        }
    };
    let waited = timeout(MARKERS_TIMEOUT, waiting).await;
    waited.map_err(|_late| why)
}

/// Asks all coordinators for the producers whose commits may lack markers.
async fn committing(broker: &Broker) -> Result<HashSet<i64>, String> {
    let image = broker.metadata.image();
    let shards =
        (image.topics.get(TRANSACTION_STATE).into_iter()).flat_map(|topic| &topic.partitions);
    // The call names the shards: while one moves, neither of its two nodes may count it as its own.
    let mut coordinators: BTreeMap<NodeId, Vec<i32>> = BTreeMap::new();
    for (index, shard) in (0..).zip(shards) {
        let node = shard
            .leader
            .ok_or("a coordinator of transactions is missing")?;
        coordinators.entry(node).or_default().push(index);
    }
    let answers = coordinators
        .into_iter()
        .map(|(node, shards)| committing_on(broker, node, shards));
    let answers = try_join_all(answers.collect::<Vec<_>>()).await?;
    Ok(answers.into_iter().flatten().collect())
}

async fn committing_on(
    broker: &Broker,
    node: NodeId,
    shards: Vec<i32>,
) -> Result<Vec<i64>, String> {
    if node == broker.node_id || broker.member.is_none() {
        return (broker.transactions.committing(&shards)).map_err(|error| error.to_string());
    }
    let answer = TransactionCall::Committing(shards)
        .call(&broker.metadata, node)
        .await;
    answer.map_err(|why| format!("node {node}: {why}"))
}
