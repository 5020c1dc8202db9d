//! Finds or creates the topic of a benchmark.

use std::collections::BTreeSet;

use admin_client::{
    endpoint::Endpoint,
    kafka::{self, Reader, TIMEOUT},
    time,
    wire::{Cluster, create_topic},
};
use anyhow::Context;
use kafka_protocol::error::ResponseError;
use rdkafka::consumer::Consumer;

use super::Common;

/// A topic that exists.
#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) partitions: i32,
}

/// Returns the topic given by `--topic`, or a topic with a random name. Creates it if it does not exist.
pub(super) async fn topic(bootstrap: &Endpoint, common: &Common) -> anyhow::Result<Topic> {
    let name = common.topic.clone().unwrap_or_else(random_name);
    let mut cluster = Cluster::connect(bootstrap).await?;
    // A user who may not create topics can use one that exists.
    if cluster
        .topics(&BTreeSet::from([name.clone()]))
        .await?
        .is_empty()
    {
        let counts = (common.partitions, 1);
        let (code, created) =
            create_topic(&mut cluster, &name, counts, &common.topic_config).await?;
        if code.error() != Some(ResponseError::TopicAlreadyExists) {
            created.with_context(|| format!("cannot create topic {name}"))?;
        }
    }
    let partitions = partitions(bootstrap, &name)?;
    Ok(Topic { name, partitions })
}

/// Waits until each partition has a leader, and returns the number of partitions.
fn partitions(bootstrap: &Endpoint, name: &str) -> anyhow::Result<i32> {
    let reader = kafka::reader(bootstrap)?;
    for _ in 0..100 {
        let metadata = reader
            .fetch_metadata(Some(name), TIMEOUT)
            .with_context(|| format!("no response from {bootstrap}"))?;
        if let Some(topic) = metadata.topics().first()
            && topic.error().is_none()
            && !topic.partitions().is_empty()
            && topic.partitions().iter().all(|p| p.leader() >= 0)
        {
            return Ok(i32::try_from(topic.partitions().len())?);
        }
        std::thread::park_timeout(std::time::Duration::from_millis(100));
    }
    anyhow::bail!("topic {name} has partitions without a leader")
}

/// Returns the end offset of each partition.
pub(super) fn ends(consumer: &Reader, topic: &Topic) -> anyhow::Result<Vec<(i32, i64)>> {
    (0..topic.partitions)
        .map(|partition| {
            let (_, end) = consumer
                .fetch_watermarks(&topic.name, partition, TIMEOUT)
                .with_context(|| {
                    format!("cannot read the end offset of {}-{partition}", topic.name)
                })?;
            Ok((partition, end))
        })
        .collect()
}

fn random_name() -> String {
    let mut state = super::load::seed() ^ time::now_ms().unsigned_abs();
    let letters: String = (0..8)
        .map(|_| {
            let letter = super::load::next_random(&mut state) % 26;
            char::from(b'a' + u8::try_from(letter).unwrap_or(0))
        })
        .collect();
    format!("bench-{letters}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_made_up_anew() {
        let (a, b) = (random_name(), random_name());
        assert!(a.starts_with("bench-") && a.len() == 14, "{a}");
        assert_ne!(a, b);
    }
}
