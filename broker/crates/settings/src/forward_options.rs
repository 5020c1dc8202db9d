//! The options of forward jobs and pull jobs, and their checks. The metadata stores the options, so the names of their fields must not change.

use std::collections::BTreeMap;

use common::is_name_char;
use security::{
    client_settings::{HIDDEN, check_name, is_secret},
    secret::is_reference,
};
use serde::{Deserialize, Serialize};

/// The most topics of a job, and the most settings of its client.
pub const LIST_MAX: usize = 100;
const NAME_LEN_MAX: usize = 249;
const VALUE_LEN_MAX: usize = 4_096;
/// Settings that run a command, load a library, or ask the metadata service of a cloud. Clients of the node must not be able to do that.
const LOCAL: [&str; 5] = [
    "plugin.library.paths",
    "sasl.oauthbearer.metadata.authentication.type",
    "sasl.kerberos.kinit.cmd",
    "ssl.engine.location",
    "ssl.providers",
];

/// An option that is not valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidOption {
    /// The field of [`ForwardOptions`].
    pub field: &'static str,
    /// The reason, without secrets.
    pub why: String,
}

fn check_topic(pattern: &str) -> Result<(), String> {
    if pattern == ".*" {
        return Err("for all topics, write * instead of .*".into());
    }
    let is_allowed = |c: char| is_name_char(c) || c == '*';
    if (1..=NAME_LEN_MAX).contains(&pattern.len()) && pattern.chars().all(is_allowed) {
        Ok(())
    } else {
        Err(format!(
            "'{}' is not a topic name; allowed characters: letters, digits, '.', '_' and '-', and * for any text",
            pattern.escape_debug()
        ))
    }
}

/// Returns whether a word within a value begins another setting, which has a secret. A path or an OAuth scope can have the word `secret`, too.
fn begins_secret(word: &str) -> bool {
    match word.split_once('=') {
        Some((name, _)) => is_secret(name),
        None => (word.starts_with("sasl.") || word.starts_with("ssl.")) && is_secret(word),
    }
}

pub(crate) fn check_client_setting(name: &str, value: &str) -> Result<(), String> {
    check_name(name)?;
    if LOCAL.contains(&name) {
        return Err(format!(
            "{name} uses programs or rights of the node's machine; it is allowed only with `chronosctl forward run --to`"
        ));
    }
    if is_secret(name) && !is_reference(value) {
        return Err(format!(
            "{name} is a secret, which the node does not store; write it to a file and set {name}=file:PATH, or {name}=env:NAME for an environment variable of the node"
        ));
    }
    if value == HIDDEN || value.split([',', ';', ' ']).skip(1).any(begins_secret) {
        return Err(format!(
            "the value of {name} has further settings; give each one by itself"
        ));
    }
    if value.len() > VALUE_LEN_MAX || value.contains(char::is_control) {
        return Err(format!(
            "{name}: must have up to {VALUE_LEN_MAX} bytes without line breaks"
        ));
    }
    Ok(())
}

impl ForwardOptions {
    /// Returns whether a text can be the id of a job.
    pub fn is_job_id(text: &str) -> bool {
        (1..=100).contains(&text.len()) && text.chars().all(is_name_char)
    }

    /// Returns the options as clients and support may see them. Earlier releases have stored secrets that this one refuses.
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        let mut options = self.clone();
        for (name, value) in &mut options.client_settings {
            if check_client_setting(name, value).is_err() {
                *value = HIDDEN.into();
            }
        }
        options
    }

    /// Fails if an option is not valid.
    pub fn check(&self) -> Result<(), InvalidOption> {
        let invalid = |field| move |why| InvalidOption { field, why };
        let topics = invalid("topics");
        if let Some(pull) = &self.pull {
            pull.check(self)?;
        } else if !(1..=LIST_MAX).contains(&self.topics.len()) {
            return Err(topics(format!(
                "name 1 to {LIST_MAX} topics, or a pattern with *"
            )));
        }
        for topic in &self.topics {
            check_topic(topic).map_err(topics)?;
        }
        let servers = &self.bootstrap_servers;
        if servers.is_empty() || servers.len() > VALUE_LEN_MAX {
            let why = "name the other Kafka cluster: HOST:PORT, separated by commas";
            return Err(invalid("bootstrap_servers")(why.into()));
        }
        if let Some(wrong) = servers
            .chars()
            .find(|c| !is_name_char(*c) && !"[]:,".contains(*c))
        {
            let why =
                format!("has the character {wrong:?}; expected HOST:PORT, separated by commas");
            return Err(invalid("bootstrap_servers")(why));
        }
        for (field, name) in [
            ("topic_prefix", &self.topic_prefix),
            ("dead_letter_topic", &self.dead_letter_topic),
        ] {
            if name.len() > NAME_LEN_MAX || !name.chars().all(is_name_char) {
                let why = "allowed characters: letters, digits, '.', '_' and '-'";
                return Err(invalid(field)(why.into()));
            }
        }
        self.check_client_settings()
            .map_err(invalid("client_settings"))
    }

    /// Fails with a reason if a setting of the target's client is not allowed.
    pub fn check_client_settings(&self) -> Result<(), String> {
        if self.client_settings.len() > LIST_MAX {
            return Err(format!("has more than {LIST_MAX} settings"));
        }
        let mut settings = self.client_settings.iter();
        settings.try_for_each(|(name, value)| check_client_setting(name, value))
    }
}

/// The options of a forward job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardOptions {
    /// Names of topics, or patterns in which `*` stands for any text.
    pub topics: Vec<String>,
    /// The addresses of the target.
    pub bootstrap_servers: String,
    /// The text before the names of the topics in the target.
    pub topic_prefix: String,
    /// Whether ordinary records are forwarded, too.
    pub all_records: bool,
    /// The topic for records that the target refuses; empty if there is none.
    pub dead_letter_topic: String,
    /// The settings of the target's client. They have no secrets, only where to read them.
    pub client_settings: BTreeMap<String, String>,
    /// Whether a crash may duplicate records.
    pub at_least_once: bool,
    /// Whether the worker runs elsewhere, so that the node does not start it.
    pub external_worker: bool,
    /// The options of a pull job, which reads the other cluster instead, and has no `topics`. It passes the other options to its way back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull: Option<PullOptions>,
}

/// The end and the beginning of a log, as ListOffsets names them.
pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;

/// The options that only a pull job has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullOptions {
    /// The topic of the other cluster.
    pub inbox: String,
    /// The topic of this cluster.
    pub topic: String,
    /// Whether a forward job writes the topic to the other cluster.
    pub back: bool,
    /// Where the job begins, as a timestamp of ListOffsets.
    pub start: Option<i64>,
    /// Whether records that were due before the start are dropped; `None` if the user has not decided.
    pub drops_overdue: Option<bool>,
    /// Whether the record key is the schedule key.
    pub key_is_schedule_key: bool,
    /// Whether a record is delivered only when the job has read the inbox up to its due time. In a request, `None` stands for the default. A stored
    /// job has `None` instead of false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for_inbox: Option<bool>,
    /// Whether records get the headers and the key with which the scheduler of etf1 delivers them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_scheduler_headers: bool,
    /// The delay of records without a time of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after_ms: Option<i64>,
    /// Whether a tombstone that cancels its key is stored, too. In a request, `None` stands for the default. A stored job has `None` instead of false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stores_tombstones: Option<bool>,
}

impl PullOptions {
    /// Returns the key of the job's state. The next job with these topics continues with it.
    pub fn state_key(&self) -> String {
        format!("{}/{}", self.topic, self.inbox)
    }

    /// Returns whether deliveries wait for the inbox.
    pub fn waits(&self) -> bool {
        self.waits_for_inbox == Some(true)
    }

    /// Returns the id of the forward job for `back`.
    pub fn back_id(&self) -> String {
        format!("{}.back", self.topic)
    }

    fn check(&self, job: &ForwardOptions) -> Result<(), InvalidOption> {
        const NAME: &str = "is not a topic name: use up to 249 letters, digits, '.', '_' and '-', without __ at the beginning";
        let is_topic = |name: &str| {
            (1..=249).contains(&name.len())
                && name.chars().all(is_name_char)
                && !name.starts_with("__")
        };
        let (field, why) = if self.inbox.is_empty() || self.inbox.contains(',') {
            ("pull.inbox", "a job needs exactly one inbox")
        } else if self.topic.starts_with("dlq.pull.") {
            ("pull.topic", "is the name of a topic for dead letters")
        } else if !is_topic(&self.inbox) {
            ("pull.inbox", NAME)
        } else if !is_topic(&self.topic) {
            ("pull.topic", NAME)
        } else if self.back && self.inbox.strip_prefix(&job.topic_prefix) == Some(&self.topic) {
            (
                "pull.back",
                "would write the records to the inbox again; name another topic with --into or pull.topic",
            )
        } else if self.back && !ForwardOptions::is_job_id(&self.back_id()) {
            ("pull.back", "needs a topic name of up to 95 characters")
        } else if self.start.is_some_and(|start| start < EARLIEST) {
            ("pull.start", "is not a valid time")
        } else if self.start.is_some_and(|start| start != LATEST) && self.drops_overdue.is_none() {
            (
                "pull.overdue",
                "old records may be overdue; choose deliver or drop with --overdue or pull.overdue",
            )
        } else if self.after_ms.is_some_and(i64::is_negative) {
            ("pull.after_ms", "must not be negative")
        } else if self.back && job.dead_letter_topic == self.inbox {
            ("dead_letter_topic", "is the inbox; name another topic")
        } else if self.has_scheduler_headers && !self.key_is_schedule_key {
            (
                "pull.scheduler_headers",
                "needs --key-is-schedule-key or pull.key.is.schedule.key",
            )
        } else if self.stores_tombstones.is_some() && !self.key_is_schedule_key {
            (
                "pull.store_tombstones",
                "needs --key-is-schedule-key or pull.key.is.schedule.key; the topic has the setting chronos.tombstones",
            )
        } else if !job.topics.is_empty() || job.all_records {
            (
                "pull",
                "excludes the topics and other options of a forward job",
            )
        } else if !self.back && job.has_forward_options() {
            (
                "pull.back",
                "must be set for a prefix, a dead-letter topic or at-least-once delivery, which apply to the way back",
            )
        } else {
            return Ok(());
        };
        Err(InvalidOption {
            field,
            why: why.into(),
        })
    }
}

impl ForwardOptions {
    /// Returns whether there are options that a pull job passes to its way back.
    fn has_forward_options(&self) -> bool {
        !self.topic_prefix.is_empty() || !self.dead_letter_topic.is_empty() || self.at_least_once
    }

    /// Returns the id and the options of the forward job that a pull job needs.
    pub fn back_job(&self) -> Option<(String, Self)> {
        let pull = self.pull.as_ref().filter(|pull| pull.back)?;
        let mut options = Self {
            topics: vec![pull.topic.clone()],
            all_records: true,
            pull: None,
            ..self.clone()
        };
        if options.dead_letter_topic.is_empty() {
            options.dead_letter_topic = format!("dlq.{}", pull.back_id());
        }
        Some((pull.back_id(), options))
    }

    /// Returns the word for the job in commands and settings.
    pub fn direction(&self) -> &'static str {
        if self.pull.is_some() {
            "pull"
        } else {
            "forward"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> ForwardOptions {
        ForwardOptions {
            topics: vec!["orders".into()],
            bootstrap_servers: "kafka:9092,[::1]:9093".into(),
            ..ForwardOptions::default()
        }
    }

    fn field(options: &ForwardOptions) -> Option<&'static str> {
        options.check().err().map(|invalid| invalid.field)
    }

    #[test]
    fn wrong_options_are_refused() {
        assert_eq!(field(&options()), None);
        for topics in [&[][..], &[""], &["a b"], &[".*"], &["(a|b)"]] {
            let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
            let options = ForwardOptions {
                topics,
                ..options()
            };
            assert_eq!(field(&options), Some("topics"));
        }
        for servers in ["", "kafka 9092", "http://kafka:9092"] {
            let options = ForwardOptions {
                bootstrap_servers: servers.into(),
                ..options()
            };
            assert_eq!(field(&options), Some("bootstrap_servers"), "{servers}");
        }
        let options = ForwardOptions {
            topic_prefix: "a/".into(),
            ..options()
        };
        assert_eq!(field(&options), Some("topic_prefix"));
    }

    #[test]
    fn secrets_are_refused_without_repeating_them() {
        for (name, value, is_allowed) in [
            ("security.protocol", "SASL_SSL", true),
            ("sasl.password", "file:/run/secrets/kafka", true),
            ("sasl.password", "env:SECRET", true),
            ("sasl.password", "hunter2", false),
            ("sasl.pasword", "hunter2", false),
            (
                "sasl.jaas.config",
                "M required password=\"hunter2\";",
                false,
            ),
            ("sasl.username", "u sasl.password = hunter2", false),
            ("sasl.username", "u,sasl.password hunter2", false),
            ("sasl.username", "u sasl.password:hunter2", false),
            ("sasl.oauthbearer.scope", "kafka secrets:read", true),
            ("ssl.ca.location", "/my secrets/ca.pem", true),
            ("acks", "1", false),
            ("ssl.truststore.location", "a.jks", false),
            ("ssl.key.pem", "hunter2", false),
            ("sasl.oauthbearer.client.secret", "hunter2", false),
            ("plugin.library.paths", "hunter2", false),
            ("debug", "hunter2\n", false),
        ] {
            let options = ForwardOptions {
                client_settings: [(name.to_owned(), value.to_owned())].into(),
                ..options()
            };
            let checked = options.check();
            assert_eq!(checked.is_ok(), is_allowed, "{name}");
            let why = checked.err().map(|invalid| invalid.why);
            assert!(!why.unwrap_or_default().contains("hunter2"), "{name}");
            let shown = format!("{:?}", options.without_secrets());
            assert!(!(is_secret(name) && shown.contains("hunter2")), "{shown}");
        }
    }
}
