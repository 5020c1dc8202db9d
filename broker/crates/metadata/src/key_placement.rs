//! Keeps what a topic has learned about the partitions of its schedule keys (ADR 37).
//!
//! A leader appends records with schedule keys or message ids only when the metadata has their [`KeyUse`]. That also makes it safe to change a topic that has
//! none: the change *seals* the topic, asks the leaders, and takes effect only if no such record has removed the seal since.

use common::{key_use::KeyUse, partitioner::Partitioners};
use peers::level::Level;
use serde::{Deserialize, Serialize};

use crate::outcome::Outcome;

/// The level from which on topics learn.
pub const KEY_PLACEMENT_LEVEL: Level = Level(5);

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

    pub(super) fn with(self, used: KeyUse) -> Self {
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
    /// Changes the facts of a topic with `count` partitions, in the metadata of this version.
    pub(super) fn apply(self, placement: &mut KeyPlacement, count: usize, version: u64) -> Outcome {
        match self {
            Self::Note { partitions, .. } if partitions != count => {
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
