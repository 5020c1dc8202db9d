//! The options that select held records.

use admin_client::{
    key_value::key_value,
    time::{When, timestamp},
};
use clap::Args;
use common::units::DueTime;
use proto::admin::v1 as pb;

/// The options that choose held records.
#[derive(Debug, Args)]
pub struct Filter {
    /// The topic
    #[arg(short, long)]
    pub(super) topic: String,
    /// A partition; may be given several times. Schedule ids need exactly one partition, unless the topic has only one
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
    /// Only schedules; without this option, a cancel by filter leaves schedules alone
    #[arg(long)]
    pub(super) recurring: bool,
    /// Only paused schedules; they have no due time, so --after and --before never select them
    #[arg(long, conflicts_with_all = ["after", "before", "set_aside"])]
    paused: bool,
    /// Only records that are set aside, because they have an invalid header
    #[arg(long, conflicts_with_all = ["after", "before", "recurring"])]
    set_aside: bool,
}

impl Filter {
    pub(super) fn names_more_than_a_topic(&self) -> bool {
        !self.partition.is_empty()
            || self.after.is_some()
            || self.before.is_some()
            || self.key.is_some()
            || self.header.is_some()
            || self.set_aside
            || self.paused
    }

    pub(super) fn has_only_schedules(&self) -> bool {
        self.recurring || self.paused
    }

    pub(super) fn is_by_time(&self) -> bool {
        self.after.is_some() || self.before.is_some()
    }

    pub(super) fn into_message(self) -> pb::ScheduleFilter {
        let at = |when: When| timestamp(when.ms());
        let filter = pb::ScheduleFilter {
            recurring: self.recurring,
            topic: self.topic,
            partitions: self.partition,
            deliver_after: self
                .after
                .map(at)
                .or(self.set_aside.then(|| timestamp(DueTime::SET_ASIDE.0))),
            deliver_before: self.before.map(at),
            key: self.key.map(Into::into),
            header: self.header.map(|(key, value)| pb::Header {
                key,
                value: Some(value.into()),
            }),
        };
        if self.paused {
            only_paused(filter)
        } else {
            filter
        }
    }
}

/// Returns a filter for the paused schedules that match all of `filter` but its times.
pub(super) fn only_paused(filter: pb::ScheduleFilter) -> pb::ScheduleFilter {
    pb::ScheduleFilter {
        recurring: true,
        deliver_after: Some(timestamp(DueTime::PAUSED.0)),
        deliver_before: Some(timestamp(DueTime::PAUSED.0 + 1)),
        ..filter
    }
}
