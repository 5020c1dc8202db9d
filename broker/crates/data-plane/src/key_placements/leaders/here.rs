//! Answers the calls about schedule keys and waiting work, for partitions that this node leads.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use common::{
    record_defaults::schedule_key_of,
    units::{PartitionKey, ScheduleId, TopicId},
};
use futures::future::try_join_all;
use partition::{
    Partition, Slot,
    held::{HeldError, read::Loader},
};
use serde::Serialize;
use serde_json::Value;
use tokio::{task::spawn_blocking, time::Instant};

use super::call::{Call, FIND_TIMEOUT, FoundKeys, FoundRecord, InUse, Sought, SoughtKeys};
use crate::{Broker, key_placements::rules::refuses, waiting_work};

/// Returns the answer to a call.
pub(crate) async fn answer(broker: &Broker, call: Call) -> Result<Value, String> {
    match call {
        Call::HasSchedules(topic, partitions) => {
            let partitions = all_open(broker, topic, &partitions)?;
            on_disk(move || has_schedules(&partitions)).await
        }
        Call::FindKeys(topic, partitions, keys) => {
            let (partitions, closed) = open(broker, topic, &partitions);
            let image = broker.metadata.image();
            let finds_all = (image.topic_by_id(topic)).is_some_and(|topic| refuses(&image, topic));
            on_disk(move || Ok((find_keys(&partitions, &keys, finds_all)?, closed))).await
        }
        Call::InUse {
            topic,
            partitions,
            version,
        } => in_use(broker, topic, &partitions, version).await,
        Call::CountHeld {
            topic,
            partitions,
            version,
        } => {
            broker.registry.reconciled_to(version).await;
            let partitions = all_open(broker, topic, &partitions)?;
            on_disk(move || {
                Ok(partitions
                    .iter()
                    .map(|it| it.held().size().records)
                    .sum::<u64>())
            })
            .await
        }
        Call::Protectors(topic, partitions) => {
            let partitions = all_open(broker, topic, &partitions)?.into_iter();
            let ends = partitions.map(|it| (Arc::clone(&it), it.offsets().visible_end));
            let protectors = waiting_work::protectors_below(broker, ends.collect()).await;
            serde_json::to_value(protectors).map_err(|error| error.to_string())
        }
        Call::FindCancelled {
            topic,
            partitions,
            sought,
        } => {
            let (partitions, _) = open(broker, topic, &partitions);
            let deadline = Instant::now() + FIND_TIMEOUT;
            on_disk(move || {
                let sought = SoughtRecords::of(sought);
                let in_time = partitions.iter().take_while(|_| Instant::now() < deadline);
                // Requests for the records report errors of the disk.
                let found = in_time.flat_map(|it| sought.find(it).unwrap_or_default());
                Ok(found.collect::<Vec<_>>())
            })
            .await
        }
    }
}

/// Returns those of some partitions that this node serves, and one of the others.
fn open(broker: &Broker, topic: TopicId, indexes: &[i32]) -> (Vec<Arc<Partition>>, Option<i32>) {
    let mut open = Vec::new();
    let mut closed = None;
    for index in indexes.iter().copied() {
        match broker.registry.get(PartitionKey { topic, index }) {
            Some(Slot::Online(partition)) => open.push(partition),
            _ => closed = Some(index),
        }
    }
    (open, closed)
}

fn all_open(
    broker: &Broker,
    topic: TopicId,
    indexes: &[i32],
) -> Result<Vec<Arc<Partition>>, String> {
    match open(broker, topic, indexes) {
        (open, None) => Ok(open),
        (_, Some(index)) => Err(format!(
            "partition {index} is offline, or changes its leader"
        )),
    }
}

async fn on_disk<T: Serialize>(
    search: impl FnOnce() -> Result<T, HeldError> + Send + 'static,
) -> Result<Value, String> {
    let answer = spawn_blocking(|| {
        let found = search().map_err(|error| error.to_string())?;
        serde_json::to_value(found).map_err(|error| error.to_string())
    });
    answer.await.map_err(|error| error.to_string())?
}

fn has_schedules(partitions: &[Arc<Partition>]) -> Result<bool, HeldError> {
    for partition in partitions {
        if partition.held().has_schedules()? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Finds the recurring schedules with these keys, or `all` records. A schedule that has ended does not count: its key may be in use in another partition since.
fn find_keys(
    partitions: &[Arc<Partition>],
    keys: &SoughtKeys,
    all: bool,
) -> Result<FoundKeys, HeldError> {
    let mut found = FoundKeys::new();
    for partition in partitions {
        let mut loader = Loader::new(partition.held());
        for (key, ()) in keys {
            if loader
                .load_by_key(key)?
                .is_some_and(|held| all || held.repeats())
            {
                found.push((key.clone(), partition.key.index));
            }
        }
    }
    Ok(found)
}

async fn in_use(
    broker: &Broker,
    topic: TopicId,
    indexes: &[i32],
    version: u64,
) -> Result<Value, String> {
    broker.registry.reconciled_to(version).await;
    if broker.key_notes.has_skipped(topic) {
        return Err("the controller does not know the latest records yet".to_owned());
    }
    let image = broker.metadata.image();
    let now = broker.now();
    let of_image = image.topic_by_id(topic).ok_or("the topic is deleted")?;
    let count = of_image.partitions.len();
    let may_have_ids = of_image.key_placement.has_message_ids;
    let partitions = all_open(broker, topic, indexes)?;
    let searched = partitions.clone();
    let answer = on_disk(move || {
        let mut in_use = InUse::NONE;
        for partition in searched {
            let keys = (partition.held()).keys_in_use(count, partition.config().remembers_ended)?;
            let has_message_ids = may_have_ids && partition.remembers_ids(now)?;
            in_use = in_use.merge(InUse {
                keys,
                has_message_ids,
            });
        }
        Ok(in_use)
    });
    let answer = answer.await?;
    // The next leader could lack a cancel that is not committed yet.
    let keyed = partitions
        .iter()
        .filter(|partition| partition.held().has_keys());
    let confirmed = try_join_all(
        keyed
            .map(|partition| partition.confirm_changes())
            .collect::<Vec<_>>(),
    );
    confirmed.await.map_err(|error| error.to_string())?;
    Ok(answer)
}

/// The records that some cancels name, each with the place of its cancel.
#[derive(Default)]
struct SoughtRecords {
    keys: Vec<Bytes>,
    by_key: HashMap<Bytes, usize>,
    ids: Vec<ScheduleId>,
    by_id: HashMap<(ScheduleId, Vec<u8>), usize>,
}

impl SoughtRecords {
    fn of(sought: Vec<Sought>) -> Self {
        let mut all = Self::default();
        for (place, sought) in sought.into_iter().enumerate() {
            match sought {
                Sought::Key(key) => _ = all.by_key.insert(key.into(), place),
                Sought::Id(id, key) => _ = all.by_id.insert((id, key), place),
            }
        }
        all.keys = all.by_key.keys().cloned().collect();
        all.keys.sort_unstable();
        all.ids = all.by_id.keys().map(|(id, _)| *id).collect();
        all
    }

    /// Returns those that a partition holds.
    fn find(&self, partition: &Partition) -> Result<Vec<FoundRecord>, HeldError> {
        let held = partition.held();
        if held.size().records == 0 {
            return Ok(Vec::new());
        }
        let by_key = held.created_by_key(&self.keys)?.into_iter();
        let by_key = by_key.filter_map(|(key, created)| Some((*self.by_key.get(key)?, created)));
        let by_id = held.find_all(&self.ids)?.into_iter().filter_map(|held| {
            let key = schedule_key_of(held.record.key.as_ref()?)?.into_owned();
            Some((*self.by_id.get(&(held.id, key))?, Some(held.created)))
        });
        let found = by_key.chain(by_id).map(|(place, created)| FoundRecord {
            place,
            partition: partition.key.index,
            created_ms: created.map(|at| at.0),
        });
        Ok(found.collect())
    }
}
