//! Counts the records that groups have left to read.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use common::units::PartitionKey;
use data_plane::Broker;
use diagnostics::report;
use metadata::{Image, REPORT_TIMEOUT};
use telemetry::Census;

use super::{Question, ask};

/// The numbers of records between offsets and the visible ends of their partitions.
#[derive(Debug)]
pub struct RecordsLeft {
    image: Arc<Image>,
    counts: HashMap<(PartitionKey, i64), i64>,
}

impl RecordsLeft {
    /// Asks the leaders. Each position is a topic, a partition and an offset.
    pub async fn at(broker: &Broker, positions: Vec<(&str, i32, i64)>) -> Self {
        let image = broker.metadata.image();
        let mut offsets: BTreeMap<PartitionKey, BTreeSet<i64>> = BTreeMap::new();
        for (topic, partition, offset) in positions {
            if let Some(key) = key_of(&image, topic, partition) {
                offsets.entry(key).or_default().insert(offset);
            }
        }
        let questions = offsets.iter().map(|(key, offsets)| {
            (
                *key,
                Question::RecordsLeft(offsets.iter().copied().collect()),
            )
        });
        let mut answers = ask(broker, questions.collect(), REPORT_TIMEOUT).await;
        let counts = offsets.into_iter().flat_map(|(key, offsets)| {
            let positions = offsets.into_iter().map(move |offset| (key, offset));
            positions.zip(answers.remove(&key).unwrap_or_default())
        });
        let counts = counts.collect();
        Self { image, counts }
    }

    /// Returns the number for a position; `None` if its leader has not answered.
    pub fn get(&self, topic: &str, partition: i32, offset: i64) -> Option<i64> {
        let key = key_of(&self.image, topic, partition)?;
        self.counts.get(&(key, offset)).copied()
    }
}

fn key_of(image: &Image, topic: &str, index: i32) -> Option<PartitionKey> {
    let topic = image.topics.get(topic)?.id;
    Some(PartitionKey { topic, index })
}

/// Counts the groups whose state this node has, and their lag in offsets and in records.
pub async fn census(broker: &Arc<Broker>) -> Census {
    let (of, ends) = (Arc::clone(broker), report::visible_ends(broker).await);
    let counted =
        tokio::task::spawn_blocking(move || report::census(&of, Census::default(), &ends));
    // The task is cancelled only when the node stops.
    let mut census = counted.await.unwrap_or_default();
    let left = RecordsLeft::at(broker, census.unread().collect()).await;
    census.count_records(|topic, partition, offset| left.get(topic, partition, offset));
    census
}
