//! The work of a group's coordinator that needs the logs of the group's topics: [`expiry`] of offsets, and [`lag`] in records.
//!
//! The coordinator need not have a replica of these logs, so both ask their leaders.

pub mod expiry;
pub mod lag;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use common::units::{NodeId, Offset, PartitionKey};
use data_plane::Broker;
use futures::future::join_all;
use partition::Slot;
use peers::{Kind, Payload, json};
use serde::{Deserialize, Serialize};
use tracing::{debug, warn};

/// The most batch headers that a node reads for one call. That takes some tens of milliseconds.
const HEADER_READS_MAX: usize = 20_000;

/// A question about a partition. The answer is a list of numbers.
#[derive(Debug, Serialize, Deserialize)]
enum Question {
    /// Asks for the latest due time.
    LatestDue,
    /// Asks for the number of records that are left at each of these offsets.
    RecordsLeft(Vec<i64>),
}

type Questions = Vec<(PartitionKey, Question)>;
type Answers = Vec<(PartitionKey, Vec<i64>)>;

/// Asks the leaders of partitions. The result lacks the partitions without an answer.
async fn ask(
    broker: &Broker,
    questions: Questions,
    timeout: Duration,
) -> HashMap<PartitionKey, Vec<i64>> {
    let image = broker.metadata.image();
    let mut by_leader: BTreeMap<NodeId, Questions> = BTreeMap::new();
    for (key, question) in questions {
        if let Some(leader) = image.leader_of(key) {
            by_leader.entry(leader).or_default().push((key, question));
        }
    }
    let calls = by_leader.into_iter().map(|(node, questions)| async move {
        let answers = ask_node(broker, node, questions, timeout).await;
        answers.inspect_err(|error| {
            debug!(
                node = node.0,
                error, "a leader has not answered the coordinator of groups"
            );
        })
    });
    let answers = join_all(calls).await.into_iter();
    answers.flatten().flatten().collect()
}

async fn ask_node(
    broker: &Broker,
    node: NodeId,
    questions: Questions,
    timeout: Duration,
) -> Result<Answers, String> {
    if node == broker.node_id {
        return answer_here(broker, questions).await;
    }
    let call =
        broker
            .metadata
            .call_unless_fenced(node, Kind::GroupPartitions, json(&questions)?, timeout);
    serde_json::from_slice(&call.await?).map_err(|error| error.to_string())
}

/// Answers a call of another node.
pub async fn answer(broker: &Broker, request: &[u8]) -> Result<Payload, String> {
    let questions = serde_json::from_slice(request).map_err(|error| error.to_string())?;
    json(&answer_here(broker, questions).await?)
}

/// Answers for the partitions that this node leads.
async fn answer_here(broker: &Broker, questions: Questions) -> Result<Answers, String> {
    let registry = Arc::clone(&broker.registry);
    let answer_all = move || {
        let mut reads_left = HEADER_READS_MAX;
        let answers = questions.into_iter().filter_map(|(key, question)| {
            let Some(Slot::Online(partition)) = registry.get(key) else {
                return None;
            };
            let was_known = partition.knows_committed();
            let numbers = match question {
                Question::LatestDue => {
                    let due = partition.held().latest_due().inspect_err(|error| {
                        warn!(topic = &*partition.topic, partition = key.index, %error, "cannot find the latest due time; groups of this topic do not expire until it is found");
                    });
                    vec![due.ok()?.0]
                }
                Question::RecordsLeft(offsets) => {
                    let offsets: Vec<_> = offsets.into_iter().map(Offset).collect();
                    let left = partition.log().records_left(&offsets, &mut reads_left).into_iter();
                    left.map(|records| i64::try_from(records).unwrap_or(i64::MAX)).collect()
                }
            };
            // A new leader has too low an end, and a former one lacks records.
            (was_known && partition.leads() && registry.lease().is_valid()).then_some((key, numbers))
        });
        answers.collect()
    };
    let answers = tokio::task::spawn_blocking(answer_all).await;
    answers.map_err(|error| error.to_string())
}
