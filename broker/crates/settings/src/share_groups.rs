//! The settings of share groups (KIP-932).

use std::{collections::BTreeMap, str::FromStr};

use jiff::{Span, SpanRelativeTo};

use crate::{ConfigError, Key, Kind, Loaded, keys::dynamic, limited::Limited};

const OFFSET_RESET: &str = "share.auto.offset.reset";
const ISOLATION: &str = "share.isolation.level";
const RENEW: &str = "share.renew.acknowledge.enable";

/// The settings of a group that override the node's setting `group.NAME`.
pub const OVERRIDES: [&str; 5] = [
    "share.delivery.count.limit",
    "share.heartbeat.interval.ms",
    "share.partition.max.record.locks",
    "share.record.lock.duration.ms",
    "share.session.timeout.ms",
];

/// The settings that only a group has.
pub const KEYS: [Key; 3] = [
    dynamic(
        OFFSET_RESET,
        Kind::Text,
        "latest",
        "Where a share group begins in a partition: latest, earliest, or by_duration:PT1H for the records of the last hour.",
    ),
    dynamic(
        ISOLATION,
        Kind::OneOf(&["read_committed", "read_uncommitted"]),
        "read_uncommitted",
        "Whether a share group gets the records of open and aborted transactions.",
    ),
    dynamic(
        RENEW,
        Kind::Bool,
        "true",
        "Whether the members of a share group may renew their locks.",
    ),
];

/// Returns why the value of a group's setting is refused, or `None` if it is allowed.
pub fn refuse(key: &Key, value: &str) -> Option<String> {
    match key.name {
        OFFSET_RESET => value.trim().parse::<OffsetReset>().err().map(Into::into),
        _ => key.refuse(value),
    }
}

/// Where a group begins in a partition that it has not read before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the end.
    Latest,
    /// At the first record.
    Earliest,
    /// At the first record that is at most so many milliseconds old.
    ByDuration(i64),
}

impl FromStr for OffsetReset {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let by_duration = || {
            let iso = text
                .strip_prefix("by_duration:")
                .filter(|iso| iso.starts_with(['P', 'p']))?;
            let duration = iso
                .parse::<Span>()
                .ok()?
                .to_duration(SpanRelativeTo::days_are_24_hours());
            i64::try_from(duration.ok()?.as_millis()).ok()
        };
        match text {
            "latest" => Ok(Self::Latest),
            "earliest" => Ok(Self::Earliest),
            _ => by_duration().map(Self::ByDuration).ok_or("allowed values: latest, earliest, and by_duration: with an ISO 8601 duration, as in by_duration:PT1H"),
        }
    }
}

/// The node's settings of share groups, and of the topic `__share_group_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareConfig {
    /// The defaults and limits of [`OVERRIDES`], in their order.
    overridable: [Limited; 5],
    /// `group.share.max.size`
    pub max_size: usize,
    /// `group.share.max.share.sessions`
    pub max_sessions: usize,
    /// `share.coordinator.state.topic.num.partitions`
    pub topic_partitions: i32,
    /// `share.coordinator.state.topic.segment.bytes`
    pub topic_segment_bytes: i32,
}

/// The settings of one share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// `share.delivery.count.limit`
    pub delivery_limit: i32,
    /// `share.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `share.partition.max.record.locks`
    pub max_locks: i32,
    /// `share.record.lock.duration.ms`
    pub lock_ms: i32,
    /// `share.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `share.auto.offset.reset`
    pub offset_reset: OffsetReset,
    /// Whether `share.isolation.level` is `read_committed`.
    pub reads_committed: bool,
    /// `share.renew.acknowledge.enable`
    pub may_renew: bool,
}

impl ShareConfig {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        let [limit, heartbeat, locks, lock, session] = OVERRIDES.map(|name| Limited::read(l, name));
        let (heartbeat, session) = (heartbeat?, session?);
        if heartbeat.value >= session.value {
            let why = "must be less than group.share.session.timeout.ms";
            return Err(l.invalid("group.share.heartbeat.interval.ms", why));
        }
        Ok(Self {
            overridable: [limit?, heartbeat, locks?, lock?, session],
            max_size: l.number("group.share.max.size")?,
            max_sessions: l.number("group.share.max.share.sessions")?,
            topic_partitions: l.number("share.coordinator.state.topic.num.partitions")?,
            topic_segment_bytes: l.number("share.coordinator.state.topic.segment.bytes")?,
        })
    }

    /// Returns the settings of a group that has `own` ones. Limits that were narrowed after a value was set apply to it.
    pub fn of_group(&self, own: Option<&BTreeMap<String, String>>) -> ShareGroupConfig {
        let text = |name: &str| Some(own?.get(name)?.trim());
        let mut own_numbers = OVERRIDES.iter().map(|name| text(name)?.parse().ok());
        let [
            delivery_limit,
            heartbeat_interval_ms,
            max_locks,
            lock_ms,
            session_timeout_ms,
        ] = self
            .overridable
            .map(|limited| limited.or_own(own_numbers.next().flatten()));
        let offset_reset = text(OFFSET_RESET).and_then(|text| text.parse().ok());
        ShareGroupConfig {
            delivery_limit,
            heartbeat_interval_ms,
            max_locks,
            lock_ms,
            session_timeout_ms,
            offset_reset: offset_reset.unwrap_or(OffsetReset::Latest),
            reads_committed: text(ISOLATION) == Some("read_committed"),
            may_renew: text(RENEW).is_none_or(|flag| flag.eq_ignore_ascii_case("true")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_the_form_of_iso_8601_and_a_fixed_length() {
        assert_eq!(
            "by_duration:P1DT0.5S".parse(),
            Ok(OffsetReset::ByDuration(86_400_500))
        );
        for text in [
            "none",
            "by_duration",
            "by_duration:1h",
            "by_duration:-PT1H",
            "by_duration:P1M",
        ] {
            assert!(text.parse::<OffsetReset>().is_err(), "{text}");
        }
    }
}
