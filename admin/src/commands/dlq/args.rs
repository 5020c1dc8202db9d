//! Defines the options of `chronosctl dlq`.

use std::fmt;

use clap::{Args, Subcommand};

/// A command about the dead letters of share groups.
#[derive(Debug, Subcommand)]
pub enum DlqCommand {
    /// List dead letters with their state, source and reason
    List {
        /// The dead-letter topic
        topic: String,
        /// Only dead letters of this group
        #[arg(short, long)]
        group: Option<String>,
        /// Only open dead letters: those that are not redriven yet
        #[arg(long)]
        open: bool,
        /// Stop after this many dead letters
        #[arg(short = 'n', long, default_value_t = 100)]
        limit: usize,
    },
    /// Show a dead letter with its key, value and headers
    Show {
        /// The dead-letter topic
        topic: String,
        /// Position of the dead letter, as `dlq list` shows it
        #[arg(value_name = "PARTITION:OFFSET", value_parser = position)]
        position: Position,
    },
    /// Deliver the records of dead letters again, only to the group that gave them up; a dead letter is open until it is redriven
    Redrive(RedriveArgs),
    /// Delete all dead letters of a topic after a confirmation, or only redriven ones with --redriven
    Purge {
        /// The dead-letter topic
        topic: String,
        /// Only delete up to the first open dead letter of each partition; needs no confirmation
        #[arg(long)]
        redriven: bool,
        /// Do not ask for a confirmation; needed without a terminal
        #[arg(short, long)]
        yes: bool,
    },
}

/// The options of `chronosctl dlq redrive`.
#[derive(Debug, Args)]
pub struct RedriveArgs {
    /// The dead-letter topic
    pub topic: String,
    /// Positions of dead letters, as `dlq list` shows them
    #[arg(value_name = "PARTITION:OFFSET", value_parser = position, required_unless_present = "all")]
    pub positions: Vec<Position>,
    /// All open dead letters that the topic has now
    #[arg(long, conflicts_with = "positions")]
    pub all: bool,
    /// Only dead letters of this group
    #[arg(short, long)]
    pub group: Option<String>,
    /// Also dead letters that are already redriven; the group gets their records once more
    #[arg(long)]
    pub again: bool,
}

/// The position of a record in its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.partition, self.offset)
    }
}

/// Parses `PARTITION:OFFSET`.
pub(in crate::commands) fn position(text: &str) -> Result<Position, &'static str> {
    let numbers = text.split_once(':');
    match numbers.map(|(partition, offset)| (partition.parse(), offset.parse())) {
        Some((Ok(partition @ 0..), Ok(offset @ 0..))) => Ok(Position { partition, offset }),
        _ => Err("write PARTITION:OFFSET, such as 0:17, as the list shows it"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_understood_or_refused() {
        assert_eq!(position("3:17").unwrap().to_string(), "3:17");
        for wrong in ["17", "0:", "0:-1", "-1:0", "0:1:2"] {
            assert!(position(wrong).is_err(), "{wrong}");
        }
    }
}
