//! Returns the partitioners of a topic, from its settings and its [`KeyPlacement`](crate::KeyPlacement), and adds to what it has learned.

use std::sync::Arc;

use common::{
    key_use::KeyUse,
    partitioner::{PARTITIONER_SETTING, Partitioner, PartitionerSetting, Partitioners},
    units::{TimestampMs, TopicId},
};

use crate::{
    Command, HeaderVersion, Image, KEY_PLACEMENT_LEVEL, Metadata, MetadataError, PlacementChange,
    Topic,
};

/// Clients learn of added partitions within this time (`Metadata.RefreshFrequency` of sarama).
const METADATA_AGE_MS_MAX: i64 = 600_000;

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
    use crate::{KeyPlacement, Outcome, Seal};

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
            let learned = Partitioners::listed(names);
            change(
                &mut image,
                PlacementChange::Reset {
                    seal: None,
                    learned,
                },
            );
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
