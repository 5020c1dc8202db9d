//! Notices schedule keys that reach the wrong partition, so that the health check can report them (ADR 37).
//!
//! Produce gives each [`BatchReport`] to [`KeyPlacements`]. `evidence` compares the keys of each producer with the stock partitioners, and
//! `missed_cancels` looks for the keys of cancels in other partitions. All of it is in memory only.

mod evidence;
pub mod missed_cancels;

use std::{collections::HashMap, time::Duration};

use common::{partitioner::Partitioner, units::TopicId};
use kafka_compat::records::BatchReport;
use metadata::{Image, Metadata, Topic};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use settings::topic_config::PARTITIONER;
use storage::frame::CancelTarget;
use tokio::time::Instant;

use self::evidence::Evidence;
pub use self::evidence::{KeyCounts, partitioners};

/// The most client ids of a topic, and the most bytes of one.
const CLIENTS_MAX: usize = 32;
const CLIENT_ID_LEN_MAX: usize = 100;
/// The most cancels of a topic whose keys are sought in one round.
const UNFOUND_MAX: usize = 96;
/// A missed cancel is reported for this long.
const MISSED_FOR: Duration = Duration::from_hours(1);

/// A cancel by key that has found nothing in its partition.
#[derive(Debug)]
struct Unfound {
    key: Vec<u8>,
    client_id: String,
    partition: i32,
    was_checked: bool,
}

/// A cancel by key whose record is held in another partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MissedCancel {
    /// The producer of the cancel.
    pub client_id: String,
    /// The partition of the cancel.
    pub sent_to: i32,
    /// The partition of the record.
    pub held_in: i32,
    /// Whether the topic required Java's partitioner when the cancel arrived.
    pub was_checked: bool,
}

/// What a node has noticed in the partitions of a topic that it leads.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TopicPlacements {
    /// The topic.
    pub topic: TopicId,
    /// The keys of each client id.
    pub clients: Vec<(String, KeyCounts)>,
    /// The last missed cancel.
    pub missed: Option<MissedCancel>,
}

#[derive(Debug, Default)]
struct Notes {
    /// The number of partitions for which the notes hold.
    partitions: usize,
    clients: HashMap<String, Evidence>,
    unfound: Vec<Unfound>,
    missed: Option<(MissedCancel, Instant)>,
}

impl Notes {
    /// Adds a client id. The one that was silent for the longest time makes way for it.
    fn add_client(&mut self, id: &str) {
        if self.clients.len() >= CLIENTS_MAX {
            let oldest = self
                .clients
                .iter()
                .min_by_key(|(_, evidence)| evidence.seen_at());
            if let Some(oldest) = oldest.map(|(id, _)| id.clone()) {
                self.clients.remove(&oldest);
            }
        }
        self.clients.insert(id.to_owned(), Evidence::default());
    }
}

/// Returns whether a topic refuses each schedule key outside the partition that Java's partitioner chooses. A pulled topic never does: the
/// producers of its inbox would get no error, and their records would become dead letters.
pub fn is_checked(image: &Image, topic: &Topic) -> bool {
    (topic.configs.get(PARTITIONER)).is_some_and(|value| value.trim() == Partitioner::Java.name())
        && !image.is_pulled(&topic.name)
}

/// The notes of a node about topics with several partitions.
#[derive(Debug, Default)]
pub struct KeyPlacements(Mutex<HashMap<TopicId, Notes>>);

impl KeyPlacements {
    /// Notes a batch that a partition has appended.
    pub(crate) fn note(
        &self,
        metadata: &Metadata,
        (topic, partition): (&Topic, i32),
        client_id: &str,
        report: &BatchReport,
    ) {
        let partitions = topic.partitions.len();
        if partitions < 2 || report.placements.is_empty() && report.cancels.is_empty() {
            return;
        }
        let (client_id, _) = client_id.split_at(client_id.floor_char_boundary(CLIENT_ID_LEN_MAX));
        let (now, mut all) = (Instant::now(), self.0.lock());
        let notes = all.entry(topic.id).or_default();
        if std::mem::replace(&mut notes.partitions, partitions) != partitions {
            notes.clients.clear();
        }
        if !notes.clients.contains_key(client_id) {
            notes.add_client(client_id);
        }
        if let Some(evidence) = notes.clients.get_mut(client_id) {
            for placement in &report.placements {
                evidence.add(*placement, now);
            }
        }
        let unfound = report
            .cancels
            .iter()
            .filter_map(|(_, target)| match target {
                CancelTarget::Id(_) => None,
                CancelTarget::Key(key) => Some(Unfound {
                    key: key.to_vec(),
                    client_id: client_id.to_owned(),
                    partition,
                    was_checked: is_checked(&metadata.image(), topic),
                }),
            });
        let free = UNFOUND_MAX.saturating_sub(notes.unfound.len());
        notes.unfound.extend(unfound.take(free));
    }

    /// Takes the cancels that have found nothing since the last call. Forgets deleted topics.
    fn take_unfound(&self, image: &Image) -> Vec<(TopicId, Vec<Unfound>)> {
        let mut all = self.0.lock();
        all.retain(|topic, _| image.topic_by_id(*topic).is_some());
        let with_cancels = all
            .iter_mut()
            .filter(|(_, notes)| !notes.unfound.is_empty());
        with_cancels
            .map(|(topic, notes)| (*topic, std::mem::take(&mut notes.unfound)))
            .collect()
    }

    fn note_missed(&self, topic: TopicId, missed: MissedCancel) {
        let mut all = self.0.lock();
        let known = &mut all.entry(topic).or_default().missed;
        if known
            .as_ref()
            .is_none_or(|(_, at)| at.elapsed() >= MISSED_FOR)
        {
            tracing::warn!(%topic, client_id = %missed.client_id.escape_debug(), partition = missed.sent_to, held_in = missed.held_in,
                "a cancel has found nothing, because another partition holds its key; see chronosctl cluster health");
        }
        *known = Some((missed, Instant::now()));
    }

    /// Returns the notes that still hold.
    pub fn all(&self, image: &Image) -> Vec<TopicPlacements> {
        let (now, all) = (Instant::now(), self.0.lock());
        let is_current = |(topic, notes): &(&TopicId, &Notes)| {
            (image.topic_by_id(**topic))
                .is_some_and(|topic| topic.partitions.len() == notes.partitions)
        };
        let of_topic = |(topic, notes): (&TopicId, &Notes)| {
            let clients = notes.clients.iter();
            let missed = notes
                .missed
                .as_ref()
                .filter(|(_, at)| now.duration_since(*at) < MISSED_FOR);
            TopicPlacements {
                topic: *topic,
                clients: clients
                    .map(|(id, evidence)| (id.clone(), evidence.counts(now)))
                    .collect(),
                missed: missed.map(|(missed, _)| missed.clone()),
            }
        };
        all.iter().filter(is_current).map(of_topic).collect()
    }
}
