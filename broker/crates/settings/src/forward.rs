//! The settings of forwarding to another Kafka cluster.

use std::{collections::BTreeMap, path::PathBuf};

use security::{
    client_settings::{HIDDEN, is_name, is_secret},
    secret::is_reference,
};

use crate::{ConfigError, ForwardOptions, Loaded, forward_options::check_client_setting};

const CLIENT: &str = "forward.client";
/// Each release has refused to start with a secret under these names.
const ALWAYS_SECRET: [&str; 6] = [
    "password",
    "passphrase",
    "secret",
    "key.pem",
    "private.key",
    "oauthbearer.config",
];

/// The settings of forwarding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardConfig {
    /// The forward job that the settings define: its id and its options.
    pub job: Option<(String, ForwardOptions)>,
    /// `forward.retention.ms`; `None` for no limit.
    pub retention_ms: Option<i64>,
    /// `forward.retention.bytes`; `None` for no limit.
    pub retention_bytes: Option<u64>,
    /// `forward.worker`
    pub worker: Option<PathBuf>,
    /// `forward.worker.config`
    pub worker_config: Option<PathBuf>,
}

impl ForwardConfig {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        Ok(Self {
            job: job(l)?,
            retention_ms: Some(l.number("forward.retention.ms")?).filter(|ms| *ms >= 0),
            retention_bytes: l.number::<i64>("forward.retention.bytes")?.try_into().ok(),
            worker: l.given("forward.worker").map(Into::into),
            worker_config: l.given("forward.worker.config").map(Into::into),
        })
    }
}

fn job(l: &Loaded) -> Result<Option<(String, ForwardOptions)>, ConfigError> {
    let (refused, allowed): (BTreeMap<_, _>, _) = client_settings(l.text(CLIENT))
        .into_iter()
        .partition(|(_, value)| value == HIDDEN);
    let mut options = ForwardOptions {
        topics: list(l.text("forward.topics")),
        bootstrap_servers: list(l.text("forward.bootstrap.servers")).join(","),
        topic_prefix: l.text("forward.topic.prefix").to_owned(),
        all_records: l.flag("forward.all.records")?,
        dead_letter_topic: l.text("forward.dead.letter.topic").to_owned(),
        client_settings: allowed,
        at_least_once: l.flag("forward.at.least.once")?,
        external_worker: false,
        pull: None,
    };
    // Secrets must not get into the settings that the node shows, even if they define no job.
    options
        .check_client_settings()
        .map_err(|why| l.invalid_hidden(CLIENT, &why))?;
    match (options.bootstrap_servers.is_empty(), options.topics.len()) {
        (true, 0) => return Ok(None),
        (true, _) => {
            let why = "set forward.bootstrap.servers, too: the cluster that the topics go to";
            return Err(l.invalid("forward.topics", why));
        }
        (false, 0) => {
            let why = "set forward.topics, too: for example forward.topics=*";
            return Err(l.invalid("forward.bootstrap.servers", why));
        }
        (false, _) => {}
    }
    let id = l.text("forward.job");
    if !ForwardOptions::is_job_id(id) {
        let why = "must have up to 100 letters, digits, '.', '_' and '-'";
        return Err(l.invalid("forward.job", why));
    }
    options.check().map_err(|invalid| {
        let key = match invalid.field {
            "topics" => "forward.topics",
            "bootstrap_servers" => "forward.bootstrap.servers",
            "topic_prefix" => "forward.topic.prefix",
            "dead_letter_topic" => "forward.dead.letter.topic",
            // The value may have a secret.
            _ => return l.invalid_hidden(CLIENT, &invalid.why),
        };
        l.invalid(key, &invalid.why)
    })?;
    // The job keeps its progress and its records, and its worker names the setting.
    options.client_settings.extend(refused);
    Ok(Some((id.to_owned(), options)))
}

/// Hides the values that stop the forward job. They must not prevent a start, because release 0.1.0 accepted them.
pub(super) fn hide_refused(list: &str, part: &str) -> String {
    let stops_job = |name: &str, value: &str| {
        list == CLIENT
            && is_name(name)
            && check_client_setting(name, value).is_err()
            && (is_reference(value) || !ALWAYS_SECRET.iter().any(|secret| name.contains(secret)))
    };
    let settings = pairs(part);
    if !settings.iter().any(|(name, value)| stops_job(name, value)) {
        return part.to_owned();
    }
    let parts = settings.iter().map(|(name, value)| {
        format!(
            "{name}={}",
            if stops_job(name, value) {
                HIDDEN
            } else {
                value
            }
        )
    });
    parts.collect::<Vec<_>>().join(",")
}

fn refusals(l: &Loaded) -> impl Iterator<Item = String> {
    client_settings(l.text(CLIENT))
        .into_iter()
        .filter_map(|(name, value)| check_client_setting(&name, &value).err())
}

/// Returns a warning for each setting that stops the forward job.
pub(super) fn refused_settings(l: &Loaded) -> impl Iterator<Item = String> {
    refusals(l).map(|why| {
        format!("the forward job of the settings does not run until you correct {CLIENT}: {why}")
    })
}

/// Refuses a reload that would stop the forward job.
pub(super) fn check_reload(current: &Loaded, fresh: &Loaded) -> Result<(), ConfigError> {
    let new = refusals(fresh).find(|why| refusals(current).all(|known| known != *why));
    new.map_or(Ok(()), |why| Err(fresh.invalid_hidden(CLIENT, &why)))
}

pub(super) fn list(text: &str) -> Vec<String> {
    let items = text.split([',', ' ']).map(str::trim);
    items
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Returns whether a text can be the name of a setting of librdkafka. Most names have a dot.
fn is_client_setting(text: &str) -> bool {
    is_name(text)
        && (text.contains('.') || ["acks", "debug", "partitioner", "retries"].contains(&text))
}

/// Parses `KEY=VALUE`, separated by commas. A part that does not begin with the name of a setting belongs to the value before it, as in
/// `debug=broker,security`.
pub(super) fn client_settings(text: &str) -> BTreeMap<String, String> {
    pairs(text).into_iter().collect()
}

/// Returns whether a list of client settings has a secret, also in a setting that a later one replaces.
pub(super) fn has_plain_secret(text: &str) -> bool {
    pairs(text)
        .iter()
        .any(|(name, value)| is_secret(name) && !is_reference(value) && value != HIDDEN)
}

fn pairs(text: &str) -> Vec<(String, String)> {
    let mut settings: Vec<(String, String)> = Vec::new();
    for part in text.split(',') {
        let is_quoted = settings
            .last()
            .is_some_and(|(_, value)| value.matches('"').count() % 2 == 1);
        let pair = part.split_once('=').filter(|_| !is_quoted);
        let pair = pair.filter(|(name, _)| settings.is_empty() || is_client_setting(name.trim()));
        match (pair, settings.last_mut()) {
            (Some((name, value)), _) => {
                settings.push((name.trim().to_owned(), value.trim().to_owned()));
            }
            (None, Some((_, value))) => {
                value.push(',');
                value.push_str(part.trim());
            }
            (None, None) if part.trim().is_empty() => {}
            (None, None) => settings.push((part.trim().to_owned(), String::new())),
        }
    }
    settings
}

/// Returns the list of client settings that a setting belongs to, and its part: all of it, or one such as `forward.client.sasl.mechanism`.
pub(super) fn client_part(name: &str, value: &str) -> Option<(&'static str, String)> {
    let list = [CLIENT, "pull.client"]
        .into_iter()
        .find(|list| name.starts_with(list))?;
    match name.strip_prefix(list)? {
        "" => Some((list, value.to_owned())),
        rest => Some((list, format!("{}={value}", rest.strip_prefix('.')?))),
    }
}

/// Returns the [`client_part`] for an environment variable such as `CHRONOS_FORWARD_CLIENT_SASL_MECHANISM`. A secret stays in the
/// variable, where the worker reads it.
pub(super) fn client_part_of_env(variable: &str, value: &str) -> Option<(&'static str, String)> {
    let name = variable.strip_prefix("CHRONOS_")?;
    let name = name.to_ascii_lowercase().replace('_', ".");
    let (_, of_client) = name.split_once(".client.")?;
    if is_secret(of_client) && !is_reference(value) {
        client_part(&name, &format!("env:{variable}"))
    } else {
        client_part(&name, value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, load};

    fn read(file: &str, env: &[(&str, &str)]) -> Result<ForwardConfig, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("c.toml");
        std::fs::write(&path, file).unwrap();
        let env: Vec<_> = env
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let loaded = load(Some(&path), &env, &[]).map_err(|error| error.to_string())?;
        let config = Config::new(loaded).map_err(|error| error.to_string())?;
        Ok(config.forward)
    }

    #[test]
    fn a_section_of_the_file_defines_a_job() {
        let file = r#"
            [forward]
            bootstrap.servers = ["kafka-1:9092", "kafka-2:9092"]
            topics = "orders, payments-*"
            client.security.protocol = "SASL_SSL"
            client.debug = "broker,security"
            client.sasl.oauthbearer.extensions = "logicalCluster=a,identityPoolId=b"
        "#;
        let secret = ("CHRONOS_FORWARD_CLIENT_SASL_PASSWORD", "hunter2");
        let (id, options) = read(file, &[secret]).unwrap().job.unwrap();
        assert_eq!(id, "default");
        assert_eq!(options.bootstrap_servers, "kafka-1:9092,kafka-2:9092");
        assert_eq!(options.topics, ["orders", "payments-*"]);
        let client: Vec<_> = options.client_settings.into_iter().collect();
        let expected = [
            ("debug", "broker,security"),
            (
                "sasl.oauthbearer.extensions",
                "logicalCluster=a,identityPoolId=b",
            ),
            ("sasl.password", "env:CHRONOS_FORWARD_CLIENT_SASL_PASSWORD"),
            ("security.protocol", "SASL_SSL"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(client, expected);
        assert_eq!(read("", &[]).unwrap().job, None);
    }

    #[test]
    fn a_setting_that_the_first_release_accepted_only_stops_the_job() {
        for (name, value) in [
            ("acks", "hunter2"),
            ("sasl.jaas.config", "M password=\"a,b.c=hunter2\";"),
            ("sasl.pwd", "hunter2"),
            ("sasl.username", "a sasl.password=hunter2"),
            ("sasl.password", "env:A ssl.key.password=hunter2"),
        ] {
            let given = [
                "forward.topics=a".into(),
                "forward.bootstrap.servers=a:1".into(),
                format!("forward.client=client.id=a,{name}={value}"),
            ];
            let loaded = Loaded::defaults().with_variables(&[], &given).unwrap();
            let (_, options) = job(&loaded).unwrap().unwrap();
            assert_eq!(
                options.client_settings,
                [
                    ("client.id".into(), "a".into()),
                    (name.into(), HIDDEN.into())
                ]
                .into()
            );
            assert!(
                refused_settings(&loaded).any(|why| why.contains(name))
                    && !loaded.text(CLIENT).contains("hunter2")
            );
            assert!(
                check_reload(&Loaded::defaults(), &loaded).is_err()
                    && check_reload(&loaded, &loaded).is_ok()
            );
            let changed = [(CLIENT.into(), format!("{name}={value}"))].into();
            assert!(job(&loaded.with_dynamic(&changed, &BTreeMap::new())).is_err());
        }
    }

    #[test]
    fn a_job_that_lacks_something_is_refused_without_secrets() {
        for (file, expected) in [
            ("forward.topics = \"a\"", "forward.bootstrap.servers"),
            (
                "forward.client = \"sasl.password:hunter2\"",
                "write KEY=VALUE",
            ),
            ("forward.bootstrap.servers = \"a:1\"", "forward.topics"),
            (
                "forward.topics = \"a\"\nforward.bootstrap.servers = \"a:1\"\nforward.client.sasl.password = \"hunter2\"",
                "sasl.password is a secret",
            ),
            (
                "forward.client.sasl.password = \"hunter2\"",
                "sasl.password is a secret",
            ),
        ] {
            let why = read(file, &[]).unwrap_err();
            assert!(why.contains(expected) && !why.contains("hunter2"), "{why}");
        }
    }
}
