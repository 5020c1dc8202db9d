//! The settings of log compaction.

use std::time::Duration;

use crate::{ConfigError, Loaded};

/// The settings of the cleaner, which compacts logs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleanerConfig {
    /// `log.cleaner.enable`
    pub enabled: bool,
    /// `log.cleaner.backoff.ms`
    pub backoff: Duration,
    /// `log.cleaner.dedupe.buffer.size`
    pub dedupe_buffer_bytes: usize,
    /// `log.cleaner.io.max.bytes.per.second`
    pub bytes_per_second: u64,
}

impl CleanerConfig {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        Ok(Self {
            enabled: l.flag("log.cleaner.enable")?,
            backoff: l.millis("log.cleaner.backoff.ms")?,
            dedupe_buffer_bytes: l.number("log.cleaner.dedupe.buffer.size")?,
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "the cast saturates, and Kafka's default is the largest number"
            )]
            bytes_per_second: l.number::<f64>("log.cleaner.io.max.bytes.per.second")? as u64,
        })
    }
}
