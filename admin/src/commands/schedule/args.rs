//! Defines the options of `chronosctl schedule`.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use admin_client::{
    key_value::key_value,
    time::{When, span},
};
use clap::{Args, Subcommand};

use super::{
    RecordChoice, Repeat, apply::ApplyArgs, copy::CopyArgs, filter::Filter, import::ImportArgs,
    place::schedule_id,
};

/// The options of a [`Filter`] that cannot be combined with ids. `--topic` and `--partition` can: they say which partition the ids belong to.
const FILTERS_WITHOUT_IDS: [&str; 7] = [
    "after",
    "before",
    "key",
    "header",
    "recurring",
    "paused",
    "set_aside",
];

/// A command about held records and recurring schedules.
#[derive(Debug, Subcommand)]
pub enum ScheduleCommand {
    /// List held records by due time, or schedules by schedule key
    List {
        /// The records
        #[command(flatten)]
        filter: Filter,
        /// Show at most this many records
        #[arg(short = 'n', long, default_value_t = 100)]
        limit: usize,
        /// List the schedule keys that are held in several partitions
        #[arg(long, conflicts_with_all = ["set_aside", "contains", "field"])]
        held_twice: bool,
        /// Their content
        #[command(flatten)]
        content: crate::commands::ContentFilter,
    },
    /// Show a held record or a schedule
    Get {
        /// The record
        #[command(flatten)]
        place: RecordOrKey,
    },
    /// Show what has happened to the records of a schedule key, or to one record
    History {
        /// The records
        #[command(flatten)]
        place: RecordOrKey,
        /// Show at most this many events, the last ones
        #[arg(short = 'n', long, default_value_t = 100, value_parser = clap::value_parser!(i32).range(1..=1_000))]
        limit: i32,
    },
    /// Cancel held records by schedule id, by schedule key, or by a filter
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
        /// The schedule key of a held record or a schedule
        #[arg(short = 's', long, value_name = "KEY", conflicts_with_all = ["ids", "ids_from", "all"], conflicts_with_all = FILTERS_WITHOUT_IDS)]
        schedule_key: Option<OsString>,
        /// Show which or how many records would be cancelled, and cancel nothing
        #[arg(long)]
        dry_run: bool,
        /// Cancel all held records of the topic, except schedules (see --recurring) and set-aside records (see --set-aside). Without --all, another option must narrow the filter
        #[arg(long, conflicts_with_all = ["ids", "ids_from"])]
        all: bool,
    },
    /// Undo cancels, or copy the held records of another node; safe to repeat within chronos.dedup.window.ms
    Copy(CopyArgs),
    /// Print held records and schedules as JSON lines, which `import` reads
    #[command(mut_arg("recurring", |arg| arg.help("Only schedules")), mut_arg("partition", |arg| arg.help("A partition; may be given several times")))]
    Export(Filter),
    /// Hold the records of a file; safe to repeat within chronos.dedup.window.ms
    Import(ImportArgs),
    /// Create and change schedules as a file says, and print the difference
    Apply(ApplyArgs),
    /// Give a held record another due time
    Reschedule(Reschedule),
    /// Deliver a held record now
    Fire {
        /// The record
        #[command(flatten)]
        place: RecordOrKey,
    },
    /// Create a schedule, or change the one with the same schedule key
    #[command(alias = "create")]
    Upsert(Upsert),
    /// Pause a schedule: deliver no occurrence until it is resumed
    Pause(KeyChoice),
    /// Continue a paused schedule with its next occurrence
    Resume(KeyChoice),
    /// Deliver an extra copy of a schedule's record now; the times and the count of the schedule stay
    Trigger(KeyChoice),
    /// Show the next due times of a schedule, or of a rule that is not stored
    Next(Next),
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

/// The options that choose a held record by its id or by its schedule key.
#[derive(Debug, Args)]
pub struct RecordOrKey {
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// The partition; required with a schedule id, unless the topic has only one partition
    #[arg(short, long)]
    partition: Option<i32>,
    /// The schedule id: the offset that the producer got for the record
    #[arg(value_parser = schedule_id, required_unless_present = "schedule_key")]
    id: Option<i64>,
    /// The schedule key, instead of an id
    #[arg(short = 's', long, value_name = "KEY", conflicts_with = "id")]
    schedule_key: Option<OsString>,
}

impl RecordOrKey {
    /// Returns the record with the id, or else the key.
    pub(super) fn choice(self) -> Result<RecordChoice, KeyChoice> {
        let Self {
            topic,
            partition,
            id,
            schedule_key,
        } = self;
        match id {
            Some(id) => Ok(RecordChoice {
                topic,
                partition,
                id,
            }),
            None => Err(KeyChoice {
                topic,
                partition: partition.into_iter().collect(),
                schedule_key: schedule_key.unwrap_or_default(),
            }),
        }
    }
}

/// The options of `chronosctl schedule reschedule`.
#[derive(Debug, Args)]
#[command(
    override_usage = "chronosctl schedule reschedule [OPTIONS] --topic <TOPIC> <ID|--schedule-key <KEY>> <TIME>"
)]
pub struct Reschedule {
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// The partition; required with a schedule id, unless the topic has only one partition
    #[arg(short, long)]
    partition: Option<i32>,
    /// The schedule id: the offset that the producer got for the record
    #[arg(value_parser = id_or_time)]
    id: String,
    /// New due time: epoch milliseconds, RFC 3339 with offset, or +1h30m from now
    #[arg(
        value_name = "TIME",
        allow_hyphen_values = true,
        required_unless_present = "schedule_key"
    )]
    to: Option<When>,
    /// The schedule key, instead of an id
    #[arg(short = 's', long, value_name = "KEY", conflicts_with = "to")]
    schedule_key: Option<OsString>,
    /// Refuse unless the record is due at this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(super) expected: Option<When>,
}

/// Checks the first word of `reschedule`. With a schedule key, that is the time.
fn id_or_time(word: &str) -> Result<String, String> {
    match (schedule_id(word), word.parse::<When>()) {
        (Err(no_id), Err(no_time)) => Err(format!(
            "{no_id}\nafter --schedule-key, this is the time: {no_time}"
        )),
        _ => Ok(word.to_owned()),
    }
}

impl Reschedule {
    /// Returns the record, and its new time.
    pub(super) fn record_and_time(self) -> anyhow::Result<(RecordOrKey, When)> {
        let (id, to) = match self.to {
            Some(to) => (Some(schedule_id(&self.id).map_err(anyhow::Error::msg)?), to),
            None => (None, self.id.parse()?),
        };
        let record = RecordOrKey {
            topic: self.topic,
            partition: self.partition,
            id,
            schedule_key: self.schedule_key,
        };
        Ok((record, to))
    }
}

/// The options that choose a schedule.
#[derive(Debug, Args)]
pub struct KeyChoice {
    /// The topic
    #[arg(short, long)]
    pub(super) topic: String,
    /// A partition; may be given several times [default: all]
    #[arg(short, long)]
    pub(super) partition: Vec<i32>,
    /// The schedule key
    #[arg(short = 's', long, value_name = "KEY")]
    pub(super) schedule_key: OsString,
}

/// The options of `chronosctl schedule upsert`.
#[derive(Debug, Args)]
#[command(mut_arg("repeat", |rule| rule.required(true)))]
pub struct Upsert {
    /// The topic
    #[arg(short, long)]
    pub(super) topic: String,
    /// The schedule key
    #[arg(short = 's', long, value_name = "KEY")]
    pub(super) schedule_key: OsString,
    #[command(flatten)]
    pub(super) times: Repeat,
    /// Earliest occurrence, from which @every counts: epoch milliseconds, RFC 3339 with offset, or +1h from now
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(super) start: Option<When>,
    /// The value of the delivered records
    #[arg(short, long)]
    pub(super) value: OsString,
    /// The key of the delivered records, which decides the partition [default: the key that the schedule has, or else its schedule key]
    #[arg(short, long)]
    pub(super) key: Option<OsString>,
    /// A header of the delivered records; may be given several times
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = key_value)]
    pub(super) header: Vec<(String, String)>,
}

/// The options of `chronosctl schedule next`.
#[derive(Debug, Args)]
pub struct Next {
    /// The topic of a stored schedule; not needed with --repeat
    #[arg(short, long, requires = "schedule_key", required_unless_present = "repeat", conflicts_with_all = ["Repeat", "start", "from"])]
    pub(super) topic: Option<String>,
    /// The schedule key; for a rule that is not stored, it decides the jitter
    #[arg(short = 's', long, value_name = "KEY")]
    pub(super) schedule_key: Option<OsString>,
    #[command(flatten)]
    pub(super) times: Repeat,
    /// Earliest occurrence of the rule, from which @every counts
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(super) start: Option<When>,
    /// Show the times of the rule after this time [default: now]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(super) from: Option<When>,
    /// Number of times
    #[arg(short = 'n', long, default_value_t = 5, value_parser = clap::value_parser!(i32).range(1..=1_000))]
    pub(super) limit: i32,
}
