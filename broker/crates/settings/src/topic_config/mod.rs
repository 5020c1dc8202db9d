//! The settings of topics. A topic that has no value of its own uses the value of a broker setting.
//!
//! Settings of Kafka that have no effect here are stored if no client can observe that. Otherwise only their defaults are allowed: a client
//! must not believe that another value works.

mod keys;

use std::collections::BTreeMap;

pub use common::partitioner::PARTITION_CHECK;
use common::record_defaults::{self, DELAY_SETTING, KEY_SETTING, RecordDefaults};

use self::keys::{Fallback, Key, Support, TOPIC_KEYS};
use crate::{Config, ConfigEntry, Kind, Synonym, earlier_value, find_key, source, throttles};

/// The setting that lets headers act.
pub const SCHEDULE_ENABLE: &str = "chronos.schedule.enable";
/// The setting that limits the deliveries of held records.
pub const MAX_DELIVERIES: &str = "chronos.schedule.max.deliveries.per.second";
/// The setting that decides whether a schedule that has ended starts again when it is resent.
pub const ENDED_SCHEDULES: &str = "chronos.schedule.ended";

/// The setting that decides whether copied headers act again.
pub const COPIED_HEADERS: &str = "chronos.copied.headers";
/// The setting that decides about records with invalid headers.
pub const INVALID_HEADERS: &str = "chronos.invalid.headers";
/// The setting that decides about message ids that no replica has any more.
pub const LOST_IDS: &str = "chronos.dedup.lost.ids";

/// Checks the settings of a topic. An error says in Kafka's words what is wrong. Source: Apache Kafka, `LogConfig.validate`.
pub fn validate(own: &BTreeMap<String, String>, broker: &Config) -> Result<(), String> {
    validate_changed(own, |_| true, broker)
}

/// Checks only the changed settings of a topic: an earlier release may have allowed values of the others that this one refuses.
pub fn validate_changed(
    own: &BTreeMap<String, String>,
    is_changed: impl Fn(&str) -> bool,
    broker: &Config,
) -> Result<(), String> {
    for (name, value) in own.iter().filter(|(name, _)| is_changed(name)) {
        validate_one(name, value)?;
    }
    if [DELAY_SETTING, KEY_SETTING, SCHEDULE_ENABLE]
        .into_iter()
        .any(&is_changed)
    {
        validate_record_defaults(own, broker)?;
    }
    if !(is_changed("min.compaction.lag.ms") || is_changed("max.compaction.lag.ms")) {
        return Ok(());
    }
    let lag = |name: &str| value(name, own, broker).trim().parse::<i64>().unwrap_or(0);
    let (min, max) = (lag("min.compaction.lag.ms"), lag("max.compaction.lag.ms"));
    if min > max {
        return Err(format!(
            "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
        ));
    }
    Ok(())
}

/// Returns whether a setting of a topic is `true`.
pub fn is_true(name: &str, own: &BTreeMap<String, String>, broker: &Config) -> bool {
    value(name, own, broker).trim().eq_ignore_ascii_case("true")
}

/// Returns the defaults that a topic has for its records.
pub fn record_defaults(own: &BTreeMap<String, String>, broker: &Config) -> RecordDefaults {
    RecordDefaults {
        delay_ms: value(DELAY_SETTING, own, broker)
            .trim()
            .parse()
            .unwrap_or(0),
        key_is_schedule_key: is_true(KEY_SETTING, own, broker),
    }
}

/// Fails if the defaults for records could not act.
fn validate_record_defaults(own: &BTreeMap<String, String>, broker: &Config) -> Result<(), String> {
    let defaults = record_defaults(own, broker);
    let delay_ms = defaults.delay_ms;
    record_defaults::check_delay(delay_ms, broker.schedule_max_delay_ms).map_err(|why| {
        format!("Invalid value {delay_ms} for configuration {DELAY_SETTING}: {why}")
    })?;
    if defaults.is_set() && !is_true(SCHEDULE_ENABLE, own, broker) {
        return Err(format!(
            "{DELAY_SETTING} and {KEY_SETTING} need {SCHEDULE_ENABLE}=true; remove them, or set that"
        ));
    }
    Ok(())
}

fn validate_one(name: &str, value: &str) -> Result<(), String> {
    // Kafka ignores blanks, too.
    let value = value.trim();
    let key = find(name).ok_or_else(|| format!("Unknown topic config name: {name}"))?;
    let is_replicas = [throttles::LEADER_REPLICAS, throttles::FOLLOWER_REPLICAS].contains(&name);
    let of_replicas = throttles::refuse_list(value).filter(|_| is_replicas);
    if let Some(why) = key.kind.refuse(value).or(of_replicas.map(Into::into)) {
        return Err(format!(
            "Invalid value {value} for configuration {name}: {why}"
        ));
    }
    let default = key.built_in();
    if key.support == Support::OnlyDefault && value != default {
        return Err(format!(
            "Configuration {name} is known, but only {default} is supported"
        ));
    }
    Ok(())
}

/// Returns the value in force of a setting that is a list; `None` for other settings.
pub fn list_value(name: &str, own: &BTreeMap<String, String>, broker: &Config) -> Option<String> {
    let key = find(name)?;
    matches!(key.kind, Kind::ListOf(_)).then(|| value(name, own, broker))
}

/// Returns all settings of a topic for DescribeConfigs.
pub fn describe(own: &BTreeMap<String, String>, broker: &Config) -> Vec<ConfigEntry> {
    TOPIC_KEYS
        .iter()
        .map(|key| key.entry(own, broker))
        .collect()
}

/// Returns the names of the broker settings that are defaults of topic settings, and can have several values.
pub(super) fn broker_defaults() -> impl Iterator<Item = &'static str> {
    let keys = TOPIC_KEYS.iter().filter(|key| key.support == Support::Acts);
    keys.filter_map(|key| match key.default {
        Fallback::Broker(name) | Fallback::BrokerOr(name, _) => Some(name),
        Fallback::Value(_) => None,
    })
}

/// A row of the reference page of topic settings.
#[derive(Clone, Debug)]
pub struct TableRow {
    /// The name of the setting.
    pub name: &'static str,
    /// The values that the setting may have.
    pub kind: Kind,
    /// The default, as Markdown.
    pub default: String,
    /// What the setting does, with its unit.
    pub doc: String,
    /// Only the default is supported: any other value is refused.
    pub fixed: bool,
}

/// Returns the rows of the reference page, sorted by name.
pub fn table() -> impl Iterator<Item = TableRow> {
    TOPIC_KEYS.iter().map(|key| TableRow {
        name: key.name,
        kind: key.kind,
        default: match key.default {
            Fallback::Value("") => "none".into(),
            Fallback::Value(value) => format!("`{value}`"),
            Fallback::Broker(name) | Fallback::BrokerOr(name, _) => {
                format!("the node's [`{name}`](configuration.md)")
            }
        },
        doc: key.documentation(),
        fixed: key.support == Support::OnlyDefault,
    })
}

/// Returns the value in force of a setting; an empty text if no setting has this name.
pub fn value(name: &str, own: &BTreeMap<String, String>, broker: &Config) -> String {
    let default = || find(name).map_or_else(String::new, |key| key.default_of(broker));
    own.get(name).map_or_else(default, |value| {
        earlier_value(name, value).unwrap_or(value).to_owned()
    })
}

fn find(name: &str) -> Option<&'static Key> {
    TOPIC_KEYS.iter().find(|key| key.name == name)
}

impl Key {
    fn documentation(&self) -> String {
        match self.support {
            Support::Stored => format!("{} It is stored, and has no effect.", self.doc),
            Support::Acts | Support::OnlyDefault => self.doc.to_owned(),
        }
    }

    fn default_of(&self, broker: &Config) -> String {
        match self.default {
            Fallback::Value(value) => value.to_owned(),
            Fallback::Broker(name) => broker.text(name).0.to_owned(),
            Fallback::BrokerOr(name, or) => match broker.text(name).0 {
                "" => or(broker),
                value => value.to_owned(),
            },
        }
    }

    /// Returns the default of a broker without settings of its own.
    fn built_in(&self) -> &'static str {
        match self.default {
            Fallback::Value(value) => value,
            Fallback::Broker(name) | Fallback::BrokerOr(name, _) => {
                find_key(name).map_or("", |key| key.default)
            }
        }
    }

    fn entry(&self, own: &BTreeMap<String, String>, broker: &Config) -> ConfigEntry {
        let mine = own.get(self.name);
        let mut synonyms: Vec<Synonym> = mine
            .map(|value| Synonym {
                name: self.name.to_owned(),
                value: Some(value.clone()),
                source: source::TOPIC,
            })
            .into_iter()
            .collect();
        if let Fallback::Broker(name) | Fallback::BrokerOr(name, _) = self.default {
            synonyms.extend(broker.synonyms(name));
        }
        let source = synonyms.first().map_or(source::DEFAULT, |s| s.source);
        ConfigEntry {
            name: self.name.to_owned(),
            value: Some(value(self.name, own, broker)),
            read_only: false,
            source,
            sensitive: false,
            synonyms,
            kind: self.kind,
            doc: self.documentation(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(set: &[&str]) -> Config {
        let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
        Config::new(crate::load(None, &[], &set).unwrap()).unwrap()
    }

    #[test]
    fn every_default_is_allowed_and_every_key_described() {
        let broker = broker(&[]);
        for entry in describe(&BTreeMap::new(), &broker) {
            assert_eq!(entry.source, source::DEFAULT);
            let own = BTreeMap::from([(entry.name, entry.value.unwrap())]);
            assert_eq!(validate(&own, &broker), Ok(()), "{own:?}");
        }
    }

    #[test]
    fn a_topics_own_value_wins_over_the_brokers() {
        let broker = broker(&["message.max.bytes=5000"]);
        let own = BTreeMap::from([("max.message.bytes".to_owned(), "77".to_owned())]);
        assert_eq!(value("max.message.bytes", &own, &broker), "77");
        let described = describe(&own, &broker);
        let entry = described
            .iter()
            .find(|e| e.name == "max.message.bytes")
            .unwrap();
        let synonyms: Vec<_> = entry
            .synonyms
            .iter()
            .map(|s| (s.name.as_str(), s.source))
            .collect();
        assert_eq!(
            synonyms,
            [
                ("max.message.bytes", 1),
                ("message.max.bytes", 4),
                ("message.max.bytes", 5)
            ]
        );
    }

    #[test]
    fn what_cannot_be_is_refused_also_where_two_settings_make_it() {
        let broker = broker(&["log.cleaner.max.compaction.lag.ms=50"]);
        let error_of = |own: &[(&str, &str)]| {
            let own = own.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
            validate(&own.collect(), &broker).err().unwrap_or_default()
        };
        assert_eq!(error_of(&[("cleanup.policy", "compact,delete")]), "");
        // As Kafka.
        assert_eq!(error_of(&[("cleanup.policy", "delete, delete")]), "");
        assert_eq!(
            error_of(&[("nope", "1")]),
            "Unknown topic config name: nope"
        );
        assert_ne!(error_of(&[("segment.bytes", "x")]), "");
        assert_ne!(error_of(&[("remote.storage.enable", "true")]), "");
        let unobservable = [
            ("preallocate", "true"),
            ("segment.jitter.ms", "60000"),
            ("segment.index.bytes", "52428800"),
            ("local.retention.ms", "1000"),
        ];
        assert_eq!(error_of(&unobservable), "");
        let (least, most) = ("min.compaction.lag.ms", "max.compaction.lag.ms");
        assert_eq!(
            error_of(&[(least, "60")]),
            format!("conflict topic config setting {least} (60) > {most} (50)")
        );
        assert_eq!(error_of(&[(least, "60"), (most, "60")]), "");
    }

    #[test]
    fn defaults_for_records_are_refused_if_they_cannot_act() {
        let broker = broker(&["schedule.max.delay.ms=5000"]);
        let disabled = (SCHEDULE_ENABLE, "false");
        for (own, expected) in [
            (vec![(DELAY_SETTING, "5000"), (KEY_SETTING, "TRUE")], None),
            (vec![(DELAY_SETTING, "0"), disabled], None),
            (vec![(DELAY_SETTING, "5001")], Some("schedule.max.delay.ms")),
            (vec![(DELAY_SETTING, "-1")], Some("at least 0")),
            (vec![(DELAY_SETTING, "5s")], Some("Not a number")),
            (vec![(KEY_SETTING, "yes")], Some("true or false")),
            (vec![(KEY_SETTING, "true"), disabled], Some("enable=true")),
        ] {
            let own = own.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
            match (validate(&own.collect(), &broker), expected) {
                (Err(why), Some(part)) => assert!(why.contains(part), "{why}"),
                (result, _) => assert!(result.is_ok() && expected.is_none(), "{result:?}"),
            }
        }
    }

    #[test]
    fn what_an_earlier_release_took_keeps_no_other_setting_from_being_changed() {
        let broker = broker(&["compression.type=gzip"]);
        let old = [
            ("compression.gzip.level", "0"),
            ("max.compaction.lag.ms", "5"),
            ("min.compaction.lag.ms", "6"),
            ("retention.ms", "5"),
        ];
        let own: BTreeMap<_, _> = old.map(|(k, v)| (k.to_owned(), v.to_owned())).into();
        for (name, is_refused) in [
            ("retention.ms", false),
            ("compression.gzip.level", true),
            ("min.compaction.lag.ms", true),
        ] {
            let refused = validate_changed(&own, |changed| changed == name, &broker);
            assert_eq!(refused.is_err(), is_refused, "{name}");
        }
    }
}
