//! The options that give a schedule its times, for `chronosctl produce`, `schedule upsert` and `schedule next`.

use std::time::Duration;

use admin_client::{
    record_headers::{
        REPEAT, REPEAT_COUNT, REPEAT_JITTER, REPEAT_MISSED, REPEAT_UNTIL, REPEAT_ZONE,
    },
    time::{When, span, timestamp},
};
use clap::Args;
use proto::admin::v1 as pb;

/// The options of a recurring schedule. The node checks them.
#[derive(Debug, Args)]
pub struct Repeat {
    /// Rule of a schedule, in quotation marks: cron ('0 9 * * MON-FRI'), @daily, or '@every 90m'
    #[arg(id = "repeat", long = "repeat", alias = "cron", value_name = "RULE")]
    rule: Option<String>,
    /// Time zone of the rule, for example Europe/Berlin [default: UTC]
    #[arg(long, alias = "timezone", requires = "repeat", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    zone: Option<String>,
    /// Time after which the schedule has no more occurrences: epoch milliseconds, RFC 3339 with offset, or +30d from now
    #[arg(
        long,
        value_name = "TIME",
        allow_hyphen_values = true,
        requires = "repeat"
    )]
    until: Option<When>,
    /// Number of occurrences to deliver [default: no limit]
    #[arg(long, requires = "repeat", value_parser = clap::value_parser!(i64).range(1..))]
    count: Option<i64>,
    /// Delay each occurrence by up to this span; the delay is computed from the schedule key, and is the same each time
    #[arg(long, value_name = "SPAN", allow_hyphen_values = true, value_parser = span, requires = "repeat")]
    jitter: Option<Duration>,
    /// Which occurrences to deliver if they are more than a minute late [default: latest]
    #[arg(long, value_parser = ["latest", "all", "skip"], requires = "repeat")]
    missed: Option<String>,
}

impl Repeat {
    /// Returns the headers of the options that are set.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let all = [
            (REPEAT, self.rule.clone()),
            (REPEAT_ZONE, self.zone.clone()),
            (REPEAT_UNTIL, self.until.map(|at| at.ms().to_string())),
            (REPEAT_COUNT, self.count.map(|count| count.to_string())),
            (
                REPEAT_JITTER,
                self.jitter.map(|span| span.as_millis().to_string()),
            ),
            (REPEAT_MISSED, self.missed.clone()),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
    }

    /// Returns the message of the options; `None` without a rule.
    pub(super) fn into_message(self, start: Option<When>) -> Option<pb::Recurrence> {
        Some(pb::Recurrence {
            rule: self.rule?,
            zone: self.zone.unwrap_or_default(),
            start_time: start.map(|at| timestamp(at.ms())),
            until_time: self.until.map(|at| timestamp(at.ms())),
            count: self.count.unwrap_or(0),
            jitter: self.jitter.and_then(|span| span.try_into().ok()),
            missed: self.missed.unwrap_or_default(),
        })
    }
}
