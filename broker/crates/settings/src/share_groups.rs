//! The settings of share groups (KIP-932).

use std::{collections::BTreeMap, str::FromStr};

use common::work_queue::Waits;
use jiff::{Span, SpanRelativeTo};

use crate::{ConfigError, Key, Kind, Loaded, keys::dynamic, kind::list_items, limited::Limited};

/// The group's setting that says where it begins.
pub const OFFSET_RESET: &str = "share.auto.offset.reset";
const ISOLATION: &str = "share.isolation.level";
const RENEW: &str = "share.renew.acknowledge.enable";
const BACKOFF: &str = "chronos.share.retry.backoff.ms";
const BACKOFF_MAX: &str = "chronos.share.retry.backoff.max.ms";
const MULTIPLIER: &str = "chronos.share.retry.backoff.multiplier";
const JITTER: &str = "chronos.share.retry.backoff.jitter";
const RETRY_ON: &str = "chronos.share.retry.on";
const PARKED_MAX: &str = "chronos.share.parked.max";
const KEY_CONCURRENCY: &str = "chronos.share.key.concurrency";
const FETCH_MAX: &str = "chronos.share.fetch.max.records";
/// Marks the settings of a deleted group until a client sets [`OFFSET_RESET`] again. Clients do not see the mark.
pub const DELETED: &str = "chronos.share.deleted";
/// The group's setting that pauses it.
pub const PAUSED: &str = "chronos.share.paused";
const COPY_RECORD: &str = "errors.deadletterqueue.copy.record.enable";
/// The group's setting that names its dead-letter topic.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The topic's setting that lets it get dead letters.
pub const DEAD_LETTER_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The node's setting with which the names of dead-letter topics begin.
pub const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
/// The most bytes of copied records in a partition, whatever the size of segments.
const COPY_BYTES_MAX: usize = 4 << 20;
/// The longest wait between two tries.
pub const WAIT_MS_MAX: i64 = 7 * 86_400_000;
const WAIT: Kind = Kind::Int(0, WAIT_MS_MAX);

/// The settings with which a new work queue loses no job, besides its dead-letter topic. The defaults in [`KEYS`] are those of Kafka.
pub const OF_NEW_QUEUES: [(&str, &str); 4] = [
    (OFFSET_RESET, "earliest"),
    (ISOLATION, "read_committed"),
    (BACKOFF, "1000"),
    (BACKOFF_MAX, "604800000"),
];

/// The settings of a group that override the node's setting `group.NAME`.
pub const OVERRIDES: [&str; 5] = [
    "share.delivery.count.limit",
    "share.heartbeat.interval.ms",
    "share.partition.max.record.locks",
    "share.record.lock.duration.ms",
    "share.session.timeout.ms",
];

/// The settings that only a group has.
pub const KEYS: [Key; 14] = [
    dynamic(
        BACKOFF,
        WAIT,
        "0",
        "How long a record waits after its first failed try, in milliseconds. 0 delivers it again at once.",
    ),
    dynamic(
        BACKOFF_MAX,
        WAIT,
        "3600000",
        "The longest wait between two tries, in milliseconds, unless the first one is longer.",
    ),
    dynamic(
        MULTIPLIER,
        Kind::Double(1.0, 100.0),
        "2",
        "Factor by which each wait is longer than the one before.",
    ),
    dynamic(
        JITTER,
        Kind::Double(0.0, 1.0),
        "0.2",
        "Each wait is randomly shorter or longer by up to this share.",
    ),
    dynamic(
        RETRY_ON,
        Kind::ListOf(&["release", "timeout"]),
        "release",
        "The failures that cause a wait. A lost connection counts as a timeout.",
    ),
    dynamic(
        PARKED_MAX,
        Kind::Int(1, 1_000_000),
        "100000",
        "A partition hands out no new records while this many of its records wait for a try, for their key or for their dead letter.",
    ),
    dynamic(
        KEY_CONCURRENCY,
        Kind::Int(0, 1_000),
        "0",
        "How many records of one key are worked on at once. 1 keeps their order, and 0 is no limit.",
    ),
    dynamic(
        FETCH_MAX,
        Kind::Int(0, 1_000_000),
        "0",
        "The most records that a Kafka client gets with one fetch. 0 leaves it to the client.",
    ),
    dynamic(
        PAUSED,
        Kind::Bool,
        "false",
        "Whether the group gets no records. Its members can still acknowledge those that they have.",
    ),
    dynamic(
        DEAD_LETTER_TOPIC,
        Kind::Text,
        "",
        "The topic that gets the records which the group gives up.",
    ),
    dynamic(
        COPY_RECORD,
        Kind::Bool,
        "true",
        "Whether a dead letter has the key, value and headers of its source.",
    ),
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
        MULTIPLIER | JITTER if value.trim().parse().is_ok_and(f64::is_nan) => {
            Some("Not a number of type DOUBLE".into())
        }
        BACKOFF | BACKOFF_MAX
            if value
                .trim()
                .parse()
                .is_ok_and(|ms: i128| ms > WAIT_MS_MAX.into()) =>
        {
            Some(format!(
                "Value must be no more than {WAIT_MS_MAX}, which is 7 days"
            ))
        }
        _ => key.refuse(value),
    }
}

/// Returns the dead-letter topic of a group with these settings.
pub fn dead_letter_topic(own: Option<&BTreeMap<String, String>>) -> Option<&str> {
    Some(own?.get(DEAD_LETTER_TOPIC)?.trim()).filter(|name| !name.is_empty())
}

/// Returns whether a group with these settings is paused.
pub fn is_paused(own: Option<&BTreeMap<String, String>>) -> bool {
    own.and_then(|own| own.get(PAUSED))
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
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
    /// `share.retention.ms`
    pub retention_ms: Option<i64>,
    /// `share.retention.bytes`
    pub retention_bytes: Option<u64>,
}

/// The settings `chronos.share.retry.*`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Backoff {
    /// `backoff.ms`, `backoff.max.ms` and `backoff.multiplier`
    pub waits: Waits,
    /// `backoff.jitter`
    pub jitter: f64,
    /// Whether `on` has `release`.
    pub on_release: bool,
    /// Whether `on` has `timeout`.
    pub on_timeout: bool,
}

/// The settings of one share group.
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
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
    /// `chronos.share.retry.*`
    pub backoff: Backoff,
    /// `chronos.share.parked.max`
    pub parked_max: usize,
    /// The most bytes of copied records in a partition. One write to `__share_group_state` can have all of them.
    pub copy_bytes_max: usize,
    /// `chronos.share.key.concurrency`
    pub key_limit: usize,
    /// `chronos.share.fetch.max.records`
    pub fetch_max: Option<i64>,
    /// `chronos.share.paused`
    pub is_paused: bool,
    /// Whether `errors.deadletterqueue.topic.name` is set.
    pub has_dead_letters: bool,
    /// `errors.deadletterqueue.copy.record.enable`
    pub copies_records: bool,
}

impl ShareGroupConfig {
    /// Returns how long a lock lasts.
    pub fn lock_duration(&self) -> std::time::Duration {
        std::time::Duration::from_millis(self.lock_ms.unsigned_abs().into())
    }

    /// Returns whether the settings let records wait. Retention then keeps them.
    pub fn parks(&self) -> bool {
        self.backoff.waits.first_ms > 0.0
            || self.has_dead_letters
            || self.key_limit > 0
            || self.is_paused
    }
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
            retention_ms: Some(l.number("share.retention.ms")?).filter(|ms| *ms >= 0),
            retention_bytes: l.number::<i64>("share.retention.bytes")?.try_into().ok(),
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
        let value = |name: &str| {
            text(name)
                .or_else(|| Some(KEYS.iter().find(|key| key.name == name)?.default))
                .unwrap_or_default()
        };
        let (number, retry_on) = (
            |name| value(name).parse().unwrap_or(0.0),
            list_items(value(RETRY_ON)),
        );
        ShareGroupConfig {
            delivery_limit,
            heartbeat_interval_ms,
            max_locks,
            lock_ms,
            session_timeout_ms,
            offset_reset: value(OFFSET_RESET).parse().unwrap_or(OffsetReset::Latest),
            reads_committed: text(ISOLATION) == Some("read_committed"),
            may_renew: value(RENEW).eq_ignore_ascii_case("true"),
            backoff: Backoff {
                waits: Waits {
                    first_ms: number(BACKOFF),
                    max_ms: number(BACKOFF_MAX),
                    multiplier: number(MULTIPLIER),
                },
                jitter: number(JITTER),
                on_release: retry_on.contains(&"release"),
                on_timeout: retry_on.contains(&"timeout"),
            },
            parked_max: value(PARKED_MAX).parse().unwrap_or(1),
            copy_bytes_max: usize::try_from(self.topic_segment_bytes / 4)
                .unwrap_or(0)
                .min(COPY_BYTES_MAX),
            key_limit: value(KEY_CONCURRENCY).parse().unwrap_or(0),
            fetch_max: value(FETCH_MAX).parse().ok().filter(|max| *max > 0),
            is_paused: is_paused(own),
            has_dead_letters: dead_letter_topic(own).is_some(),
            copies_records: value(COPY_RECORD).eq_ignore_ascii_case("true"),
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
