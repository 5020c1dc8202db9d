//! Defines the options of `chronosctl group`.

use admin_client::time::When;
use clap::{Args, Subcommand, builder::PossibleValuesParser};

use super::{RecordsArgs, SetupArgs};
use crate::commands::dlq::{Position, position};

/// Explains in `--help` how lag is computed.
const LAG: &str = "Lag is the end offset of a partition, as returned by ListOffsets, minus the group's committed offset; never below 0. It counts \
    offsets, not records: offsets without a readable record (reserved by held records, transaction markers, removed by compaction) \
    count until the group has read past them. Held records that are not due add no lag, since they do not move the end offset. A \
    partition without a committed offset shows '-' and does not count. The lag of a group is the sum over its partitions. \
    For a share group, 'committed' is the offset of the first unfinished record, and finished records add no lag; these two figures need the admin API.";

/// The states of groups in Apache Kafka.
const STATES: [&str; 8] = [
    "Stable",
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
    "Dead",
];

/// A command about groups.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List groups with their members and lag
    #[command(after_help = LAG)]
    List {
        /// Only groups in this state; may be given several times
        #[arg(long, ignore_case = true, value_parser = PossibleValuesParser::new(STATES))]
        state: Vec<String>,
    },
    /// Describe groups: committed offsets, lag, members, state
    #[command(after_help = LAG)]
    Describe {
        /// The groups
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
        /// Show the committed offset, end offset, lag and member of each partition (the default)
        #[arg(long)]
        offsets: bool,
        /// Show each member and its partitions
        #[arg(long)]
        members: bool,
        /// Show state, coordinator and assignor
        #[arg(long)]
        state: bool,
    },
    /// Set the committed offsets of a group, or the start offsets of a share group; refused while it has members
    Seek(SeekArgs),
    /// Change and show the settings of a share group: start, order, retries, dead letters
    Setup(Box<SetupArgs>),
    /// Hand out no more records to a share group; its members can finish the records that they have
    Pause {
        /// The share group
        group: String,
    },
    /// Let a paused share group get records again
    Resume {
        /// The share group
        group: String,
    },
    /// List the records that a share group has begun and not finished
    Records(RecordsArgs),
    /// Retry a record of a share group now, instead of after its back-off
    Retry {
        /// The share group
        group: String,
        /// The topic
        topic: String,
        /// Position of the record, as `group records` shows it
        #[arg(value_name = "PARTITION:OFFSET", value_parser = position)]
        position: Position,
    },
    /// Delete groups and their committed offsets; refused while they have members
    Delete {
        /// The groups
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
    },
}

/// The options of `chronosctl group seek`.
#[derive(Debug, Args)]
pub struct SeekArgs {
    /// The group. If it does not exist, it is created as a consumer group, or as a share group if `group setup` has changed one of its settings
    pub group: String,
    /// earliest, latest, or an offset; an offset outside of a partition becomes its first or end offset
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true, value_parser = target, required_unless_present_any = ["to_time", "shift"])]
    pub to: Option<Target>,
    /// The first record at or after this time: epoch milliseconds, RFC 3339 with offset, or -1h30m from now
    #[arg(
        long,
        value_name = "TIME",
        allow_hyphen_values = true,
        conflicts_with = "to"
    )]
    pub to_time: Option<When>,
    /// Move by this many offsets; a negative number moves back
    #[arg(long, value_name = "N", allow_hyphen_values = true, conflicts_with_all = ["to", "to_time"])]
    pub shift: Option<i64>,
    /// A topic; may be given several times [default: all with committed offsets]
    #[arg(short, long)]
    pub topic: Vec<String>,
    /// Partitions of the one --topic, for example 0,3,4 [default: all]
    #[arg(short, long, value_delimiter = ',', value_name = "LIST")]
    pub partitions: Vec<i32>,
    /// Show the new offsets, and commit nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// The new position of a group, in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The first offset of the partition.
    Earliest,
    /// One past the last record that a consumer can read.
    Latest,
    /// A given offset.
    Offset(i64),
}

fn target(text: &str) -> Result<Target, String> {
    match text {
        "earliest" => Ok(Target::Earliest),
        "latest" => Ok(Target::Latest),
        number => number
            .parse()
            .ok()
            .filter(|offset: &i64| *offset >= 0)
            .map(Target::Offset)
            .ok_or_else(|| {
                format!("'{text}' is not earliest, latest or an offset; --to-time takes a time")
            }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_understood_or_refused() {
        assert_eq!(target("earliest"), Ok(Target::Earliest));
        assert_eq!(target("latest"), Ok(Target::Latest));
        assert_eq!(target("7"), Ok(Target::Offset(7)));
        assert!(target("-7").is_err() && target("first").is_err());
    }
}
