//! Defines the options of `chronosctl topic`.

use admin_client::key_value::key_value;
use clap::Subcommand;

use super::{change::TopicChange, restore::RestoreArgs};

/// A command about topics.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create a topic
    Create {
        /// The topic
        name: String,
        /// Number of partitions; -1 uses the cluster's default
        #[arg(short, long, default_value_t = -1, allow_negative_numbers = true)]
        partitions: i32,
        /// Replication factor; -1 uses the cluster's default
        #[arg(short, long, default_value_t = -1, allow_negative_numbers = true)]
        replication_factor: i32,
        /// A setting of the topic; may be given several times
        #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value)]
        config: Vec<(String, String)>,
    },
    /// List topics
    List {
        /// Include internal topics of the node
        #[arg(long)]
        internal: bool,
    },
    /// Describe a topic: partitions, offsets, settings
    Describe {
        /// The topic
        name: String,
    },
    /// Delete topics; one with held records is refused
    Delete {
        /// The topics
        #[arg(required = true)]
        names: Vec<String>,
        /// Show what would be deleted, and delete nothing (uses the admin API)
        #[arg(long)]
        dry_run: bool,
        /// Also delete a topic that has held records or offline partitions, and say what is lost (uses the admin API)
        #[arg(long)]
        with_held: bool,
    },
    /// Bring a deleted topic back from the backup, with its settings, its records and the offsets of its groups (runs the chronosdb binary)
    Restore(RestoreArgs),
    /// Commands that use the admin API
    #[command(flatten)]
    Change(TopicChange),
}
