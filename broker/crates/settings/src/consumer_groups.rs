//! The settings of groups that use the consumer protocol (KIP-848).

use std::collections::BTreeMap;

use crate::{ConfigError, Loaded, limited::Limited};

/// The setting of one group for how long its members may send no heartbeat.
pub const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
/// The setting of one group for how often its members send a heartbeat.
pub const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
/// The setting of one group for how long it waits between two assignments.
pub const ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";

/// An algorithm that assigns partitions to the members of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Balances the number of partitions per member, and moves as few partitions as possible.
    Uniform,
    /// Gives each member a range of each topic, so that partitions with equal numbers of different topics have the same member.
    Range,
}

impl Assignor {
    /// Returns Kafka's name of the assignor.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns the assignor with this name.
    pub fn find(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range]
            .into_iter()
            .find(|assignor| assignor.name() == name)
    }
}

/// The assignors that members may ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assignors {
    /// The default, for groups whose members ask for none.
    pub first: Assignor,
    /// The other assignor, if members may ask for it.
    pub second: Option<Assignor>,
}

impl Assignors {
    /// Parses a list of names, separated by commas. Returns `None` if the list is empty or has an unknown name.
    pub fn parse(list: &str) -> Option<Self> {
        let names = list.split(',').map(str::trim);
        let mut found = names.map(Assignor::find);
        let first = found.next()??;
        let second = match found.next() {
            Some(second) => Some(second?),
            None => None,
        };
        Some(Self {
            first,
            second: second.filter(|second| *second != first),
        })
    }

    /// Returns the assignors in the order of the list.
    pub fn iter(&self) -> impl Iterator<Item = Assignor> {
        [Some(self.first), self.second].into_iter().flatten()
    }
}

/// Which groups may change their protocol while they have members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migration {
    /// Groups of both protocols.
    Bidirectional,
    /// Groups with the classic protocol may change to the consumer protocol.
    Upgrade,
    /// Groups with the consumer protocol may change to the classic protocol.
    Downgrade,
    /// No group.
    Disabled,
}

impl Migration {
    /// Parses Kafka's word for the policy. The case does not matter.
    pub fn find(word: &str) -> Option<Self> {
        match word.to_ascii_lowercase().as_str() {
            "bidirectional" => Some(Self::Bidirectional),
            "upgrade" => Some(Self::Upgrade),
            "downgrade" => Some(Self::Downgrade),
            "disabled" => Some(Self::Disabled),
            _ => None,
        }
    }

    /// Returns whether a group with the classic protocol may change to the consumer protocol.
    pub fn upgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    /// Returns whether a group with the consumer protocol may change to the classic protocol.
    pub fn downgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

/// The settings of groups that use the consumer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// `group.consumer.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `group.consumer.assignment.interval.ms`
    pub assignment_interval_ms: i64,
    /// `group.consumer.regex.refresh.interval.ms`
    pub regex_refresh_interval_ms: i64,
    /// `group.consumer.max.size`
    pub max_size: usize,
    /// `group.consumer.assignors`
    pub assignors: Assignors,
    /// `group.consumer.migration.policy`
    pub migration: Migration,
}

impl ConsumerConfig {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        let session_timeout_ms = Limited::read(l, SESSION_TIMEOUT)?.value;
        let heartbeat_interval_ms = Limited::read(l, HEARTBEAT_INTERVAL)?.value;
        if heartbeat_interval_ms >= session_timeout_ms {
            let why = "must be less than group.consumer.session.timeout.ms";
            return Err(l.invalid("group.consumer.heartbeat.interval.ms", why));
        }
        let assignors = "group.consumer.assignors";
        let migration = "group.consumer.migration.policy";
        Ok(Self {
            session_timeout_ms,
            heartbeat_interval_ms,
            assignment_interval_ms: Limited::read(l, ASSIGNMENT_INTERVAL)?.value.into(),
            regex_refresh_interval_ms: l.number("group.consumer.regex.refresh.interval.ms")?,
            max_size: l.number("group.consumer.max.size")?,
            assignors: Assignors::parse(l.text(assignors))
                .ok_or_else(|| l.invalid(assignors, "allowed values: uniform and range"))?,
            migration: Migration::find(l.text(migration)).ok_or_else(|| {
                l.invalid(
                    migration,
                    "allowed values: bidirectional, upgrade, downgrade, disabled",
                )
            })?,
        })
    }

    /// Returns these settings with those that one group has of its own. They were checked when a client set them.
    #[must_use]
    pub fn of_group(mut self, own: Option<&BTreeMap<String, String>>) -> Self {
        let set = |name: &str| own?.get(name)?.trim().parse::<i32>().ok();
        if let Some(ms) = set(SESSION_TIMEOUT) {
            self.session_timeout_ms = ms;
        }
        if let Some(ms) = set(HEARTBEAT_INTERVAL) {
            self.heartbeat_interval_ms = ms;
        }
        if let Some(ms) = set(ASSIGNMENT_INTERVAL) {
            self.assignment_interval_ms = ms.into();
        }
        self
    }
}
