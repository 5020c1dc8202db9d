//! Tells the metadata how records use schedule keys and message ids, before they are appended.

use std::time::Duration;

use common::{
    Retry,
    key_use::KeyUse,
    units::{PartitionKey, TopicId},
};
use metadata::MetadataError;
use tokio::time::{Instant, timeout_at};

use super::fault::Fault;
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

/// Adds facts of a batch that must not wait long for the controller. Returns whether that has worked.
pub(super) async fn attempt(broker: &Broker, topic: (TopicId, usize), used: KeyUse) -> bool {
    let failed_at = &broker.key_notes.failed_at;
    if failed_at.lock().is_some_and(|at| at.elapsed() < PAUSE) {
        return false;
    }
    let noted = note_by(broker, topic, used, Instant::now() + OPTIONAL_TIMEOUT).await;
    if noted.is_err() {
        *failed_at.lock() = Some(Instant::now());
    }
    noted.is_ok()
}

/// Adds the facts of copies that keep their partition, and are never refused for it. Reports them if producers would miss them.
pub async fn note_copies(
    broker: &Broker,
    partition: PartitionKey,
    facts: impl FnOnce(usize, usize) -> Option<KeyUse>,
) -> Result<(), MetadataError> {
    let image = broker.metadata.image();
    let count = (image.topic_by_id(partition.topic)).map_or(1, |topic| topic.partitions.len());
    let Some(used) = facts(partition.index.unsigned_abs() as usize, count) else {
        return Ok(());
    };
    (broker.metadata.note_key_use((partition.topic, count), used)).await?;
    let image = broker.metadata.image();
    if let Some(topic) = image.topic_by_id(partition.topic)
        && super::refuses(&image, topic)
        && (topic.partitioners() & used.partitioners)
            .non_empty()
            .is_none()
    {
        let fault = Fault::KeptPartition(topic.partitioners());
        (broker.key_findings).add(
            topic,
            fault.describe("a copy, an import or an undo", partition.index),
        );
    }
    Ok(())
}
