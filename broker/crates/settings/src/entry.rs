//! Settings as DescribeConfigs returns them: each with its value, its type, and the layers that it has a value in.

use crate::Kind;

/// Kafka's numbers for the layer that a value comes from.
pub mod source {
    /// The settings of the topic.
    pub const TOPIC: i8 = 1;
    /// A change by a client, for one broker.
    pub const DYNAMIC_BROKER: i8 = 2;
    /// A change by a client, for all brokers.
    pub const DYNAMIC_DEFAULT_BROKER: i8 = 3;
    /// The settings file, the environment or the command line of the broker.
    pub const STATIC_BROKER: i8 = 4;
    /// The default.
    pub const DEFAULT: i8 = 5;
    /// The level of a logger.
    pub const BROKER_LOGGER: i8 = 6;
    /// The settings of the client metrics subscription.
    pub const CLIENT_METRICS: i8 = 7;
    /// The settings of the consumer group.
    pub const GROUP: i8 = 8;
}

/// A setting as DescribeConfigs returns it. The values are as they were given; [`Kind::as_read`] returns how the broker reads them.
#[derive(Clone, Debug)]
pub struct ConfigEntry {
    /// The name of the setting.
    pub name: String,
    /// The value; `None` if the setting is unset.
    pub value: Option<String>,
    /// Whether clients cannot change the setting.
    pub read_only: bool,
    /// The layer that the value comes from: a number of [`source`].
    pub source: i8,
    /// Whether the value is a secret.
    pub sensitive: bool,
    /// The value of each layer that has one. The first one is in force.
    pub synonyms: Vec<Synonym>,
    /// The values that the setting may have.
    pub kind: Kind,
    /// What the setting does.
    pub doc: String,
}

/// The value that a setting has in one layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The name of the setting in this layer: the default of a topic setting is a broker setting with another name.
    pub name: String,
    /// The value in this layer.
    pub value: Option<String>,
    /// The layer: a number of [`source`].
    pub source: i8,
}
