//! Defines the options of `chronosctl schedule`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use proto::admin::v1 as pb;

use super::{RecordChoice, place::schedule_id};
use crate::{
    key_value::key_value,
    time::{When, span, timestamp},
};

/// The options of a [`Filter`] that cannot be combined with ids. `--topic` and `--partition` can: they say which partition the ids belong to.
const FILTERS_WITHOUT_IDS: [&str; 4] = ["after", "before", "key", "header"];

/// A command about held records.
#[derive(Debug, Subcommand)]
pub enum ScheduleCommand {
    /// List held records by due time
    List {
        /// The records
        #[command(flatten)]
        filter: Filter,
        /// Show at most this many records
        #[arg(short = 'n', long, default_value_t = 100)]
        limit: usize,
    },
    /// Show a held record
    Get {
        /// The record
        #[command(flatten)]
        place: RecordChoice,
    },
    /// Cancel held records by schedule id, or by a filter
    Cancel {
        /// The records
        #[command(flatten)]
        filter: Filter,
        /// Schedule ids of one partition
        #[arg(value_parser = schedule_id, conflicts_with_all = FILTERS_WITHOUT_IDS)]
        ids: Vec<i64>,
        /// File with one schedule id per line (- reads standard input); shows how many records had which result
        #[arg(long, value_name = "FILE", conflicts_with = "ids", conflicts_with_all = FILTERS_WITHOUT_IDS)]
        ids_from: Option<PathBuf>,
        /// Show which or how many records would be cancelled, and cancel nothing
        #[arg(long)]
        dry_run: bool,
        /// Allow to cancel all held records of the topic; without it, another option must narrow the filter
        #[arg(long, conflicts_with_all = ["ids", "ids_from"])]
        all: bool,
    },
    /// Change the delivery time of a held record
    Reschedule {
        /// The record
        #[command(flatten)]
        place: RecordChoice,
        /// New delivery time: epoch milliseconds, RFC 3339 with offset, or +1h30m from now
        #[arg(value_name = "TIME", allow_hyphen_values = true)]
        to: When,
        /// Refuse unless the record is due at this time
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        expected: Option<When>,
    },
    /// Deliver a held record now
    Fire {
        /// The record
        #[command(flatten)]
        place: RecordChoice,
    },
    /// Count held records by due time
    Stats {
        /// The topic [default: all]
        #[arg(short, long)]
        topic: Option<String>,
        /// Length of a time span, for example 1h [default: spans that grow]
        #[arg(long, value_name = "SPAN", allow_hyphen_values = true, value_parser = span)]
        width: Option<Duration>,
        /// Number of time spans
        #[arg(long, default_value_t = 24, requires = "width")]
        buckets: i32,
    },
    /// Print the number of held records and the next due time at an interval
    Watch {
        /// The topic [default: all]
        #[arg(short, long)]
        topic: Option<String>,
        /// Time between two lines
        #[arg(short, long, default_value = "1s", value_name = "SPAN", allow_hyphen_values = true, value_parser = span)]
        interval: Duration,
        /// Stop after this many lines
        #[arg(short = 'n', long)]
        limit: Option<usize>,
    },
}

/// The options that choose held records.
#[derive(Debug, Args)]
pub struct Filter {
    /// The topic
    #[arg(short, long)]
    pub(super) topic: String,
    /// A partition; may be given several times. With ids, one is required if the topic has several partitions
    #[arg(short, long)]
    pub(super) partition: Vec<i32>,
    /// Records due at or after this time: epoch milliseconds, RFC 3339, or +1h from now
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    after: Option<When>,
    /// Records due before this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    before: Option<When>,
    /// Records with this key
    #[arg(short, long)]
    key: Option<String>,
    /// Records with this header
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = key_value)]
    header: Option<(String, String)>,
}

impl Filter {
    pub(super) fn names_more_than_a_topic(&self) -> bool {
        !self.partition.is_empty()
            || self.after.is_some()
            || self.before.is_some()
            || self.key.is_some()
            || self.header.is_some()
    }

    pub(super) fn into_message(self) -> pb::ScheduleFilter {
        let at = |when: When| timestamp(when.ms());
        pb::ScheduleFilter {
            topic: self.topic,
            partitions: self.partition,
            deliver_after: self.after.map(at),
            deliver_before: self.before.map(at),
            key: self.key.map(Into::into),
            header: self.header.map(|(key, value)| pb::Header {
                key,
                value: Some(value.into()),
            }),
        }
    }
}
