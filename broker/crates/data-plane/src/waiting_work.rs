//! Finds the work that waits in a topic: held records, and records that retention keeps for a reader.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use common::units::{Offset, TopicId};
pub use delivery::GivenUp;
use metadata::Topic;
use partition::{Partition, Protection, Protector};
use tokio::{task::spawn_blocking, time::Instant};

use crate::{
    Broker,
    key_placements::leaders::{self, Call},
};

/// How long a leader may take to find the readers of its partitions.
const READERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a function that finds the records of a partition that forward jobs and share groups need. That function blocks on the disk.
pub async fn protections(broker: &Broker) -> impl Fn(&Partition) -> Vec<Protection> + Send + use<> {
    let of_shares = broker.shares.context.protections().await;
    let of_jobs = broker.bridge_jobs.protections();
    move |partition| [of_jobs(partition), of_shares(partition)].concat()
}

/// Returns the readers that need a record of these partitions, each below its offset.
pub async fn protectors_below(
    broker: &Broker,
    ends: Vec<(Arc<Partition>, Offset)>,
) -> BTreeSet<Protector> {
    let protections_of = protections(broker).await;
    let find = move || {
        let mut protectors = BTreeSet::new();
        for (partition, end) in ends {
            let start = partition.offsets().log_start;
            let protections = protections_of(&partition).into_iter();
            protectors.extend(
                protections
                    .filter(|it| it.covers_any(start, end))
                    .map(|it| it.by),
            );
        }
        protectors
    };
    spawn_blocking(find)
        .await
        .unwrap_or_else(|_| [Protector::Unknown].into())
}

/// Returns the readers that need a record of a topic, as far as its leaders answer.
pub async fn protectors(broker: &Broker, topic: &Topic) -> BTreeSet<Protector> {
    let call = |led| Call::Protectors(topic.id, led);
    let deadline = Instant::now() + READERS_TIMEOUT;
    let answers = leaders::ask_each::<BTreeSet<_>>(broker, (topic, None), call, deadline).await;
    (answers.into_iter())
        .flat_map(|answer| answer.unwrap_or_else(|_| [Protector::Unknown].into()))
        .collect()
}

/// Returns the number of held records in a topic. Fails if a partition stays offline, or a node of release 0.4.0 leads it.
pub async fn count_held(broker: &Broker, topic: TopicId) -> Result<u64, String> {
    let call = |version, partitions| Call::CountHeld {
        topic,
        partitions,
        version,
    };
    let counts: Vec<u64> = leaders::survey(broker, topic, call).await?;
    Ok(counts.into_iter().sum())
}
