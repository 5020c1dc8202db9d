//! The settings of the node and of its topics.
//!
//! ```text
//! defaults, settings file, environment, --set, changes by clients ──load──> Loaded (text) ──> Config (typed) ──> LiveConfig
//! Config, own settings of a topic ──> the values of the topic (text), which `partition` parses
//! ```
//! If several sources have a value for a setting, the last of them is in force. Settings have Kafka's names where Kafka has the setting; in the
//! environment, `a.b` is `CHRONOS_A_B`. The node does not start if a setting is unknown, or if settings contradict each other.
//! In a cluster, the defaults of topics on which the nodes have agreed replace those of the node's file, environment and `--set`.
//!
//! [`keys()`] returns the table of all settings of the node. [`topic_config`] has the table of topic settings.

mod access;
mod address;
mod altered;
mod backup;
mod cleaner;
mod cluster;
mod cluster_timeouts;
mod config;
mod console;
pub mod consumer_groups;
mod earlier;
mod entry;
mod file;
mod for_tests;
mod forward;
mod forward_options;
mod groups;
mod keys;
mod kind;
mod limited;
mod listeners;
mod live;
mod load;
mod of_kafka;
mod overrides;
mod protection;
mod pull;
pub mod share_groups;
mod shared;
mod shared_names;
mod sources;
mod suggest;
#[cfg(test)]
mod tests;
pub mod throttles;
pub mod topic_config;
mod transactions;
mod values;

pub use access::{AccessConfig, Password};
pub use address::join_address;
pub use backup::{BackupConfig, BackupUrl};
pub use cleaner::CleanerConfig;
pub use cluster::ClusterConfig;
pub use cluster_timeouts::ClusterTimeouts;
pub use config::Config;
pub use console::ConsoleConfig;
pub use consumer_groups::{Assignor, Assignors, ConsumerConfig, Migration};
pub use earlier::earlier_value;
pub use entry::{ConfigEntry, Synonym, source};
pub use forward::ForwardConfig;
pub use forward_options::{ForwardOptions, InvalidOption, LIST_MAX, PullOptions};
pub use groups::GroupConfig;
pub use keys::{CODECS, Key, find_key, keys};
pub use kind::{Kind, list_items};
pub use limited::node_setting_of;
pub use listeners::{ListenerConfig, Listeners, PLAINTEXT};
pub use live::LiveConfig;
pub use load::{Change, ConfigError, Layer, Loaded, has_secret, warn_of_unknown_variables};
pub use overrides::Overrides;
pub use protection::{Protection, SaslConfig};
pub use shared_names::{
    COPY_RATE, DEFAULT_REPLICAS, DELIVERIES_PAUSED, FOLLOWER_RATE, LEADER_RATE, MIN_INSYNC,
    OF_CONTROLLER, RESTORE_PENDING, SettingValues, UNCLEAN_ELECTIONS, UPGRADE_WITHOUT,
};
pub use sources::{Sources, load};
pub use suggest::nearest;
pub use transactions::TransactionConfig;
