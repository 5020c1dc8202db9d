//! The settings of groups of all types.

use crate::{ConfigError, ConsumerConfig, Loaded, share_groups::ShareConfig};

/// The settings of consumer groups, and of the topic `__consumer_offsets` that the broker keeps them in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i64,
    /// `group.min.session.timeout.ms`
    pub min_session_timeout_ms: i64,
    /// `group.max.session.timeout.ms`
    pub max_session_timeout_ms: i64,
    /// `group.max.size`
    pub max_size: usize,
    /// `offset.metadata.max.bytes`. Kafka counts UTF-16 characters, despite the name.
    pub metadata_max_length: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`
    pub offsets_check_interval_ms: i64,
    /// `offsets.topic.num.partitions`
    pub topic_partitions: i32,
    /// `offsets.topic.segment.bytes`
    pub topic_segment_bytes: i32,
    /// The settings of groups with the consumer protocol (KIP-848): `group.consumer.*`
    pub consumer: ConsumerConfig,
    /// The settings of share groups.
    pub share: ShareConfig,
}

impl GroupConfig {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        let minutes: i64 = l.number("offsets.retention.minutes")?;
        Ok(Self {
            initial_rebalance_delay_ms: l.number("group.initial.rebalance.delay.ms")?,
            min_session_timeout_ms: l.number("group.min.session.timeout.ms")?,
            max_session_timeout_ms: l.number("group.max.session.timeout.ms")?,
            max_size: l.number("group.max.size")?,
            metadata_max_length: l.number("offset.metadata.max.bytes")?,
            offsets_retention_ms: minutes.saturating_mul(60_000),
            offsets_check_interval_ms: l.number("offsets.retention.check.interval.ms")?,
            topic_partitions: l.number("offsets.topic.num.partitions")?,
            topic_segment_bytes: l.number("offsets.topic.segment.bytes")?,
            consumer: ConsumerConfig::read(l)?,
            share: ShareConfig::read(l)?,
        })
    }
}
