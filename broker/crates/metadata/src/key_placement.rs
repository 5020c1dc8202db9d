//! Keeps what a topic has learned about the partitions of its schedule keys (ADR 37).
//!
//! A leader appends records with schedule keys or message ids only when the metadata has their [`KeyUse`]. That also makes it safe to change a topic that has
//! none: the change *seals* the topic, asks the leaders, and takes effect only if no such record has removed the seal since.

use std::sync::Arc;

use common::{
    key_use::KeyUse,
    partitioner::{PARTITIONER_SETTING, Partitioner, PartitionerSetting, Partitioners},
    units::{TimestampMs, TopicId},
};
use peers::level::Level;
use serde::{Deserialize, Serialize};

use crate::{Command, HeaderVersion, Image, Metadata, MetadataError, Outcome, Topic};

/// The level from which on topics learn.
pub const KEY_PLACEMENT_LEVEL: Level = Level(5);

/// Clients learn of added partitions within this time (`Metadata.RefreshFrequency` of sarama).
const METADATA_AGE_MS_MAX: i64 = 600_000;

/// The facts about the schedule keys and message ids of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPlacement {
    /// The partitioners that agree with all schedule keys so far; at least one. Keys that agree with none of them do not count.
    pub learned: Partitioners,
    /// Whether a held record may lie in another partition than a cancel whose record key is its schedule key.
    pub is_scattered: bool,
    /// Whether producers may have sent message ids.
    pub has_message_ids: bool,
    /// The number of partitions before the last growth, if schedule keys or message ids were sent then; otherwise 0. Their producers may not know the others yet.
    pub earlier_partitions: usize,
    /// The seal, until the next record with a schedule key or a producer's message id.
    pub seal: Option<Seal>,
}

/// The version of the metadata at which a topic was sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Seal(u64);

impl Seal {
    const OF_NEW_TOPIC: Self = Self(0);
}

/// A change of a [`KeyPlacement`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlacementChange {
    /// Adds the facts of records.
    Note {
        /// The number of partitions for which the facts hold. With another number, nothing changes.
        partitions: usize,
        /// The facts.
        used: KeyUse,
    },
    /// Seals the topic, unless it is sealed.
    Seal,
    /// Lets a topic learn anew.
    Reset {
        /// The seal that the topic must still have; `None` if it may hold schedule keys.
        seal: Option<Seal>,
        /// The partitioners with which it begins.
        learned: Partitioners,
    },
}

impl Default for KeyPlacement {
    /// Returns the facts of a topic from an earlier release, which may have any records.
    fn default() -> Self {
        Self {
            learned: Partitioners::ALL,
            is_scattered: true,
            has_message_ids: true,
            earlier_partitions: 0,
            seal: None,
        }
    }
}

impl KeyPlacement {
    /// Returns the facts of a topic without records.
    pub(super) fn new(learned: Partitioners) -> Self {
        Self {
            learned,
            is_scattered: false,
            has_message_ids: false,
            earlier_partitions: 0,
            seal: Some(Seal::OF_NEW_TOPIC),
        }
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the facts of some records are known already.
    pub fn covers(self, used: KeyUse) -> bool {
        self.with(used) == self
    }

    fn with(self, used: KeyUse) -> Self {
        let narrowed = (self.learned & used.partitioners).non_empty();
        Self {
            learned: narrowed.unwrap_or(self.learned),
            is_scattered: self.is_scattered || used.keys_differ || narrowed.is_none(),
            has_message_ids: self.has_message_ids || used.has_message_ids,
            seal: None,
            ..self
        }
    }

    /// Notes that the topic gets more than its `partitions`, with or without a seal.
    pub(super) fn grow(&mut self, partitions: usize, seal: Option<Seal>) {
        self.is_scattered |= seal.is_none();
        // Nodes of release 0.4.0 have the default, too, and must not differ.
        if !self.is_default() && self.seal != Some(Seal::OF_NEW_TOPIC) {
            self.earlier_partitions = partitions;
        }
    }
}

impl PlacementChange {
    /// Changes a topic in the metadata of this version.
    pub(super) fn apply(self, topic: &mut Topic, version: u64) -> Outcome {
        let placement = &mut topic.key_placement;
        match self {
            Self::Note { partitions, .. } if partitions != topic.partitions.len() => {
                return Outcome::OtherPartitions;
            }
            Self::Note { used, .. } => *placement = placement.with(used),
            Self::Seal => placement.seal = placement.seal.or(Some(Seal(version))),
            Self::Reset { seal, .. } if seal.is_some() && placement.seal != seal => {
                return Outcome::Unsealed;
            }
            Self::Reset { seal, learned } => {
                // Without a seal, records that fit only the earlier set may have arrived since the leaders were asked.
                let widens = learned & placement.learned != learned;
                placement.is_scattered = seal.is_none() && (placement.is_scattered || widens);
                placement.learned = learned;
                // An operator who lets a topic learn anew has dealt with its earlier producers.
                placement.earlier_partitions = 0;
            }
        }
        Outcome::Done
    }
}

impl Topic {
    /// Returns the value in force of `chronos.schedule.partitioner`.
    pub fn partitioner_setting(&self) -> PartitionerSetting {
        match self.configs.get(PARTITIONER_SETTING) {
            Some(value) => PartitionerSetting::of(value),
            None => self.header_version.default_partitioner(),
        }
    }

    /// Returns whether a producer may still count the partitions that the topic had before its last growth.
    pub fn has_just_grown(&self, now: TimestampMs) -> bool {
        (self.grown_ms).is_some_and(|at| (now.0 - at).abs() < METADATA_AGE_MS_MAX)
    }

    /// Returns the partitioner of the gRPC API.
    pub fn own_partitioner(&self) -> Partitioner {
        let learned = self.key_placement.learned;
        (self.partitioner_setting()).of_own_writer(learned, Partitioner::Java)
    }

    /// Returns the partitioners that the producers of schedule keys may have.
    pub fn partitioners(&self) -> Partitioners {
        (self.partitioner_setting()).partitioners(self.key_placement.learned)
    }
}

impl Image {
    /// Returns whether all nodes know [`PlacementChange`].
    pub fn learns_partitioners(&self) -> bool {
        !self.has_members() || self.level >= KEY_PLACEMENT_LEVEL
    }

    /// Adds what the topics have learned in a `later` image, for a backup whose logs are newer than this one.
    pub fn add_key_use_of(&mut self, later: &Self) {
        for topic in self.topics.values_mut() {
            let placement = later.topic_by_id(topic.id).map(|it| it.key_placement);
            if let Some(later) = placement.filter(|later| *later != topic.key_placement) {
                Arc::make_mut(topic).key_placement = topic.key_placement.with(KeyUse {
                    partitioners: later.learned,
                    keys_differ: later.is_scattered,
                    has_message_ids: later.has_message_ids,
                });
            }
        }
    }

    /// Returns the rules of a topic that is created now. It can only refuse other partitioners if it has seen all its records.
    pub fn header_version_of_new_topics(&self) -> HeaderVersion {
        if self.learns_partitioners() {
            HeaderVersion::LATEST
        } else {
            HeaderVersion::OF_LEVEL_3
        }
    }
}

impl Metadata {
    /// Adds the facts of records to a topic with so many `partitions`, unless it has them. Returns when the metadata of this node has the change.
    pub async fn note_key_use(
        &self,
        (topic_id, partitions): (TopicId, usize),
        used: KeyUse,
    ) -> Result<(), MetadataError> {
        let image = self.image();
        let is_new = |topic: &Topic| !topic.key_placement.covers(used);
        if image.learns_partitioners() && image.topic_by_id(topic_id).is_some_and(|it| is_new(it)) {
            let change = PlacementChange::Note { partitions, used };
            self.propose(Command::PlaceKeys { topic_id, change })
                .await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use common::units::NodeId;

    use super::*;

    const ID: TopicId = TopicId::from_u128(1);

    fn with_topic(header_version: HeaderVersion) -> Image {
        let mut image = Image::default();
        image.apply(Command::CreateTopic {
            name: "t".into(),
            topic_id: ID,
            assignments: vec![vec![NodeId(1)]; 2],
            configs: BTreeMap::new(),
            header_version,
        });
        image
    }

    fn change(image: &mut Image, change: PlacementChange) -> Outcome {
        image.apply(Command::PlaceKeys {
            topic_id: ID,
            change,
        })
    }

    fn note(image: &mut Image, names: &str, partitions: usize) -> KeyPlacement {
        let used = KeyUse {
            partitioners: Partitioners::listed(names),
            ..KeyUse::NEUTRAL
        };
        change(image, PlacementChange::Note { partitions, used });
        image.topics["t"].key_placement
    }

    fn grow(image: &mut Image, seal: Option<Seal>) -> Outcome {
        image.apply(Command::CreatePartitions {
            topic_id: ID,
            added: vec![vec![NodeId(1)]],
            existing: None,
            time_ms: None,
            seal,
        })
    }

    #[test]
    fn the_first_of_two_disagreeing_notes_wins() {
        let mut image = with_topic(HeaderVersion::LATEST);
        assert_eq!(note(&mut image, "sarama", 1).learned, Partitioners::ALL);
        note(&mut image, "java,librdkafka", 2);
        let placement = note(&mut image, "librdkafka,sarama", 2);
        assert_eq!(placement.learned.to_string(), "librdkafka");
        assert!(!placement.is_scattered);
        let after = note(&mut image, "java", 2);
        assert!(after.learned == placement.learned && after.is_scattered);
    }

    #[test]
    fn a_record_after_the_seal_stops_a_growth_and_a_reset() {
        let mut image = with_topic(HeaderVersion::LATEST);
        let first = image.topics["t"].key_placement.seal.unwrap();
        note(&mut image, "java", 2);
        change(&mut image, PlacementChange::Seal);
        let second = image.topics["t"].key_placement.seal.unwrap();
        let learned = Partitioners::ALL;
        for (seal, outcome) in [(first, Outcome::Unsealed), (second, Outcome::Done)] {
            assert_eq!(grow(&mut image, Some(seal)), outcome);
            let reset = PlacementChange::Reset {
                seal: Some(seal),
                learned,
            };
            assert_eq!(change(&mut image, reset), outcome);
        }
        let placement = image.topics["t"].key_placement;
        assert!(placement.learned == learned && !placement.is_scattered);
        assert_eq!(placement.earlier_partitions, 0);
        grow(&mut image, None);
        let placement = image.topics["t"].key_placement;
        assert!(placement.is_scattered && placement.earlier_partitions == 3);
    }

    #[test]
    fn a_wider_set_without_a_seal_scatters_and_a_backup_takes_the_later_facts() {
        let mut backup = with_topic(HeaderVersion::LATEST);
        let mut image = backup.clone();
        note(&mut image, "java", 2);
        backup.add_key_use_of(&image);
        assert_eq!(backup.topics, image.topics);
        for (names, is_scattered) in [("java", false), ("java,sarama", true)] {
            let (seal, learned) = (None, Partitioners::listed(names));
            change(&mut image, PlacementChange::Reset { seal, learned });
            assert_eq!(image.topics["t"].key_placement.is_scattered, is_scattered);
        }
    }

    #[test]
    fn a_topic_of_the_last_release_takes_any_partitioner_and_is_stored_as_before() {
        let mut image = with_topic(HeaderVersion::OF_LEVEL_3);
        grow(&mut image, None);
        let topic = &image.topics["t"];
        assert_eq!(topic.partitioner_setting(), PartitionerSetting::Any);
        let stored = serde_json::to_string(topic).unwrap();
        assert!(!stored.contains("key_placement"), "{stored}");
    }
}
