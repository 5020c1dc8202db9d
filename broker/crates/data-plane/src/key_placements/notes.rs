//! Tells the metadata how records use schedule keys and message ids, before they are appended.

use std::{collections::HashMap, time::Duration};

use common::{
    Retry,
    key_use::KeyUse,
    partitioner::Partitioners,
    units::{PartitionKey, TopicId},
};
use metadata::{MetadataError, Topic};
use partition::undo::Originals;
use tokio::time::{Instant, timeout_at};

use super::{fault::Fault, rules::refuses};
use crate::Broker;

/// A required note may take this long, even if its request has a shorter timeout.
const REQUIRED_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// Another note may take this long. After its failure, none is tried for [`PAUSE`].
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_secs(5);
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// The notes that a node proposes.
#[derive(Debug, Default)]
pub struct Notes {
    /// Lets one batch of a topic propose a note, while the others wait for its result. Several topics share a lock.
    turns: [tokio::sync::Mutex<()>; 32],
    failed_at: parking_lot::Mutex<Option<Instant>>,
    /// The facts of batches that were appended without their note, by the topic and its number of partitions.
    skipped: parking_lot::Mutex<HashMap<(TopicId, usize), KeyUse>>,
}

impl Notes {
    /// Returns whether the metadata lacks facts of records that this node has appended to a topic.
    pub(super) fn has_skipped(&self, topic: TopicId) -> bool {
        self.skipped.lock().keys().any(|(id, _)| *id == topic)
    }
}

/// Adds facts to a topic with so many partitions. The error is `None` after a timeout.
async fn note_by(
    broker: &Broker,
    (topic, partitions): (TopicId, usize),
    used: KeyUse,
    deadline: Instant,
) -> Result<(), Option<MetadataError>> {
    let turns = &broker.key_notes.turns;
    let noting = async {
        let _turn = match turns.get(topic.as_u128() as usize % turns.len()) {
            Some(turn) => Some(turn.lock().await),
            None => None,
        };
        // A retriable error would let later batches of the producer overtake this one, so a change of the controller causes none.
        let mut retry = Retry::every(RETRY_EVERY).within(REQUIRED_TIMEOUT_MIN);
        loop {
            match broker
                .metadata
                .note_key_use((topic, partitions), used)
                .await
            {
                Err(MetadataError::NotAgreed(_)) if retry.pause().await => {}
                result => return result,
            }
        }
    };
    let noted = timeout_at(deadline, noting).await;
    noted.or(Err(None))?.map_err(Some)
}

/// Adds facts without which a batch is refused. The error is `None` after a timeout.
pub(super) async fn require(
    broker: &Broker,
    topic: (TopicId, usize),
    used: KeyUse,
    deadline: Instant,
) -> Result<(), Option<MetadataError>> {
    let deadline = deadline.max(Instant::now() + REQUIRED_TIMEOUT_MIN);
    note_by(broker, topic, used, deadline).await
}

/// Adds facts of a batch that must not wait long for the controller. Returns whether that has worked; otherwise they are added later.
pub(super) async fn attempt(broker: &Broker, topic: (TopicId, usize), used: KeyUse) -> bool {
    let Notes {
        failed_at, skipped, ..
    } = &broker.key_notes;
    if failed_at.lock().is_none_or(|at| at.elapsed() >= PAUSE) {
        let deadline = Instant::now() + OPTIONAL_TIMEOUT;
        if note_by(broker, topic, used, deadline).await.is_ok() {
            return true;
        }
        *failed_at.lock() = Some(Instant::now());
    }
    let mut skipped = skipped.lock();
    let known = skipped.entry(topic).or_insert(used);
    *known = known.merge(used);
    false
}

/// Tries again to add the facts that [`attempt`] has skipped.
pub(super) async fn repeat_skipped(broker: &Broker) {
    let skipped = &broker.key_notes.skipped;
    let earlier = skipped.lock().clone();
    for (topic, used) in earlier {
        if attempt(broker, topic, used).await {
            let mut skipped = skipped.lock();
            if skipped.get(&topic) == Some(&used) {
                skipped.remove(&topic);
            }
        }
    }
}

/// The schedule keys and message ids of copies that keep their partition, and are never refused for it.
#[derive(Clone, Copy, Debug)]
pub struct CopiedKeys {
    partition: PartitionKey,
    partitions: usize,
    used: KeyUse,
}

impl CopiedKeys {
    /// Returns the facts of records that are copied into a partition; `None` if they have none.
    pub fn of(broker: &Broker, partition: PartitionKey, originals: &Originals) -> Option<Self> {
        let partitions = broker
            .metadata
            .image()
            .topic_by_id(partition.topic)?
            .partitions
            .len();
        let used = originals.key_use(partition.index.unsigned_abs() as usize, partitions)?;
        Some(Self {
            partition,
            partitions,
            used,
        })
    }

    /// Returns the facts as they hold for a topic, which may have grown since.
    fn used_in(self, topic: &Topic) -> KeyUse {
        let mut used = self.used;
        if topic.partitions.len() != self.partitions {
            used.partitioners = Partitioners::NONE;
        }
        used
    }

    /// Adds the facts to the metadata. Copies are not admitted under the partition's lock, so the caller does this before and after it holds them.
    pub async fn note(self, broker: &Broker) -> Result<(), MetadataError> {
        let image = broker.metadata.image();
        let Some(topic) = image.topic_by_id(self.partition.topic) else {
            return Ok(());
        };
        let of_topic = (topic.id, topic.partitions.len());
        broker
            .metadata
            .note_key_use(of_topic, self.used_in(topic))
            .await
    }

    /// Returns whether the topic would refuse these schedule keys of a producer.
    pub fn are_misplaced(self, broker: &Broker) -> bool {
        let image = broker.metadata.image();
        image
            .topic_by_id(self.partition.topic)
            .is_some_and(|topic| {
                refuses(&image, topic)
                    && topic.partitioners() & self.used_in(topic).partitioners == Partitioners::NONE
            })
    }

    /// Reports copies that are held now, if producers would miss them.
    pub fn report(self, broker: &Broker) {
        let image = broker.metadata.image();
        if let Some(topic) = image
            .topic_by_id(self.partition.topic)
            .filter(|_| self.are_misplaced(broker))
        {
            let fault = Fault::KeptPartition(topic.partitioners());
            (broker.key_findings).add(
                topic,
                fault.describe("a copy or an undo", self.partition.index),
            );
        }
    }
}
