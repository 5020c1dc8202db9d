//! Cluster features (KIP-584) that this release supports.
//!
//! A feature is listed if this node implements its meaning: `metadata.version` stands for the protocol of Kafka 4.3,
//! `kraft.version` for voters with directory ids (KIP-853), `group.version` for the consumer protocol (KIP-848), and
//! `transaction.version` 2 for a new producer epoch per transaction (KIP-890).

/// A cluster feature.
#[derive(Clone, Copy, Debug)]
pub struct Feature {
    /// The name of the feature in Kafka.
    pub name: &'static str,
    /// The lowest level supported.
    pub min: i16,
    /// The highest supported level. If the feature is finalized, it is at this level.
    pub max: i16,
    /// Whether the cluster has decided on a level.
    pub finalized: bool,
}

/// All features, ordered by name.
pub const FEATURES: [Feature; 5] = [
    Feature {
        name: "group.version",
        min: 0,
        max: 1,
        finalized: true,
    },
    Feature {
        name: "kraft.version",
        min: 0,
        max: 1,
        finalized: false,
    },
    Feature {
        name: "metadata.version",
        min: 7,
        max: 30,
        finalized: true,
    },
    Feature {
        name: "share.version",
        min: 0,
        max: 1,
        finalized: true,
    },
    Feature {
        name: "transaction.version",
        min: 0,
        max: 2,
        finalized: true,
    },
];
