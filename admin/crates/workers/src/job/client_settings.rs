//! Settings for the clients of the other cluster: security, and whatever else librdkafka offers.

use std::sync::{Mutex, MutexGuard, PoisonError};

use admin_client::command_config::default_to_system_authorities;
use anyhow::{anyhow, ensure};
use rdkafka::{ClientConfig, config::RDKafkaLogLevel, error::KafkaError, types::RDKafkaConfRes};
use security::{
    client_settings::{HIDDEN, check_name, is_secret},
    secret::{Secret, is_reference},
};

/// Settings as given with `-c KEY=VALUE`, with values read from files and environment variables. Any of them may be a secret.
#[derive(Debug, Default)]
pub struct ClientSettings(Vec<Setting>);

#[derive(Debug)]
struct Setting {
    key: String,
    /// The text `file:PATH`, if the value is in a file.
    file: Option<String>,
    value: Mutex<Value>,
}

#[derive(Debug)]
struct Value {
    last: Secret,
    /// Why the file had no value when it was last read.
    problem: Option<String>,
}

impl Setting {
    fn new(key: &str, given: &str, value: Secret) -> Self {
        Self {
            key: key.to_owned(),
            file: given.starts_with("file:").then(|| given.to_owned()),
            value: Mutex::new(Value {
                last: value,
                problem: None,
            }),
        }
    }

    fn value(&self) -> MutexGuard<'_, Value> {
        self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the value that the file has now. While it is missing or empty, for example during a change, returns the last one.
    fn current(&self) -> Secret {
        let mut value = self.value();
        let Some(file) = &self.file else {
            return value.last.clone();
        };
        let problem = match security::secret::read(file, |_| None) {
            Ok(new) if new.expose().is_empty() => Some(format!("{file} is empty")),
            Ok(new) if new.expose().contains('\0') => Some(format!("{file} has a zero byte")),
            Ok(new) => {
                value.last = new;
                None
            }
            Err(why) => Some(why),
        };
        if let Some(why) = problem.as_ref().filter(|_| value.problem.is_none()) {
            output::warn(&format!(
                "-c {}: {why}; each new login reads it again",
                self.key
            ));
        }
        value.problem = problem;
        value.last.clone()
    }
}

impl ClientSettings {
    /// Reads the values `file:PATH` and `env:NAME` from there. `environment` returns the value of an environment variable.
    pub fn read(
        given: &[(String, String)],
        environment: impl Fn(&str) -> Option<String>,
    ) -> anyhow::Result<Self> {
        let mut settings = Vec::with_capacity(given.len());
        for (key, text) in given {
            check_key(key)?;
            anyhow::ensure!(
                text != HIDDEN,
                "the node refuses {key} in forward.client; the log of its start says why"
            );
            let value = security::secret::read(text, &environment);
            let value = value.map_err(|why| anyhow!("-c {key}: {why}"))?;
            ensure!(
                !value.expose().contains('\0'),
                "-c {key}: the value contains a zero byte"
            );
            settings.push(Setting::new(key, text, value));
        }
        Ok(Self(settings))
    }

    /// Checks settings whose files and environment variables are on another machine. Secrets must be in one of them.
    pub fn check(given: &[(String, String)]) -> anyhow::Result<()> {
        let mut settings = Self::default();
        let mut config = ClientConfig::new();
        for (key, value) in given {
            check_key(key)?;
            if is_reference(value) {
                continue;
            }
            ensure!(
                !is_secret(key),
                "-c {key} is a secret: write it to a file and use -c {key}=file:PATH, or use -c {key}=env:NAME"
            );
            config.set(key, value);
            settings
                .0
                .push(Setting::new(key, value, Secret::new(value)));
        }
        let explained = |error| anyhow::Error::msg(settings.explain(&error));
        config.create_native_config().map_err(explained)?;
        for (key, _) in given.iter().filter(|(_, value)| is_reference(value)) {
            let mut config = ClientConfig::new();
            let set = config.set(key, "x").create_native_config();
            let unknown = RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN;
            match set.map(|_| ()) {
                Err(error @ KafkaError::ClientConfig(code, ..)) if code == unknown => {
                    return Err(explained(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the configuration of a new client of the other cluster. Reads the files again.
    pub(crate) fn config(&self, bootstrap: &str) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("client.id", "chronosctl-forward")
            .set("reconnect.backoff.max.ms", "1000")
            // Load balancers of hosted clusters drop idle connections without a word, some after four minutes.
            .set("socket.keepalive.enable", "true")
            .set("metadata.max.age.ms", "180000")
            .set("topic.metadata.refresh.interval.ms", "60000")
            .set_log_level(RDKafkaLogLevel::Info);
        for setting in &self.0 {
            config.set(&setting.key, setting.current().expose());
        }
        for protocol in ["ssl", "https"] {
            default_to_system_authorities(&mut config, protocol);
        }
        config.set("bootstrap.servers", bootstrap);
        config
    }

    /// Returns the message for a client that could not be created, without the values of settings.
    pub(crate) fn explain(&self, error: &KafkaError) -> String {
        let (text, key) = match error {
            KafkaError::ClientConfig(_, why, key, _) => (why.clone(), Some(key)),
            KafkaError::ClientCreation(why) => (why.clone(), None),
            other => (other.to_string(), None),
        };
        let values = self.0.iter().map(|setting| setting.value().last.clone());
        let text = values
            .filter(|value| !value.expose().is_empty())
            .fold(text, |text, value| text.replace(value.expose(), "…"));
        let of_files = self
            .0
            .iter()
            .filter_map(|setting| setting.value().problem.clone());
        let text = of_files.fold(text, |text, problem| format!("{text}; {problem}"));
        match key {
            Some(key) => {
                format!("the client of the other cluster does not accept -c {key}: {text}")
            }
            None => {
                format!("the client of the other cluster does not accept its settings (-c): {text}")
            }
        }
    }
}

/// Fails if a setting cannot be set.
fn check_key(key: &str) -> anyhow::Result<()> {
    check_name(key).map_err(|why| anyhow!("-c {why}"))
}

#[cfg(test)]
mod tests {
    use rdkafka::{error::KafkaResult, producer::BaseProducer};

    use super::*;

    fn read(key: &str, value: &str) -> anyhow::Result<ClientSettings> {
        let environment = |name: &str| (name == "SECRET").then(|| "hunter2".to_owned());
        ClientSettings::read(&[(key.into(), value.into())], environment)
    }

    #[test]
    fn secrets_are_read_from_files_and_variables_and_never_shown() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("password");
        std::fs::write(&path, "\u{feff}hunter2\r\n").unwrap();
        for value in ["hunter2", "env:SECRET", &format!("file:{}", path.display())] {
            let settings = read("sasl.password", value).unwrap();
            assert_eq!(settings.0[0].current().expose(), "hunter2");
            assert!(!format!("{settings:?}").contains("hunter2"));
        }
        for value in ["env:OTHER", "file:/nowhere/x"] {
            let why = format!("{:#}", read("sasl.password", value).unwrap_err());
            assert!(why.starts_with("-c sasl.password: "), "{why}");
        }
    }

    #[test]
    fn each_new_client_gets_the_last_secret_of_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "first").unwrap();
        let settings = read("sasl.password", &format!("file:{}", file.path().display())).unwrap();
        for (content, expected) in [("second\n", "second"), ("", "second"), ("third", "third")] {
            std::fs::write(file.path(), content).unwrap();
            assert_eq!(settings.config("h:1").get("sasl.password"), Some(expected));
            let why = settings.explain(&KafkaError::Canceled);
            assert_eq!(why.ends_with("is empty"), content.is_empty(), "{why}");
        }
    }

    #[test]
    fn settings_that_the_guarantees_depend_on_cannot_be_changed() {
        let why = read("transactional.id", "x").unwrap_err().to_string();
        assert_eq!(why, "-c transactional.id cannot be set: use --job");
    }

    /// Fails if librdkafka is built without curl: see `scripts/env.sh`.
    #[test]
    fn oauth_tokens_can_be_requested() {
        let given = [
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "OAUTHBEARER"),
            ("sasl.oauthbearer.method", "oidc"),
            ("sasl.oauthbearer.client.id", "x"),
            ("sasl.oauthbearer.client.secret", "x"),
            ("sasl.oauthbearer.token.endpoint.url", "http://127.0.0.1:1"),
        ];
        let given = given.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let settings = ClientSettings::read(&given, |_| None).unwrap();
        let made: KafkaResult<BaseProducer> = settings.config("127.0.0.1:1").create();
        assert!(made.is_ok(), "{:?}", made.map(|_| ()));
    }

    #[test]
    fn settings_for_another_machine_are_checked_without_their_files() {
        let check = |key: &str, value: &str| {
            let checked = ClientSettings::check(&[(key.into(), value.into())]);
            checked.map_or_else(|error| error.to_string(), |()| String::new())
        };
        assert_eq!(check("sasl.password", "file:/nowhere/x"), "");
        assert_eq!(check("ssl.key.password", "env:NOT_SET"), "");
        assert_eq!(check("ssl.ca.location", "/nowhere/ca.pem"), "");
        let plain = check("sasl.password", "hunter2");
        assert!(
            plain.contains("=file:PATH") && !plain.contains("hunter2"),
            "{plain}"
        );
        for (key, value) in [
            ("linger.ms", "x"),
            ("sasl.user", "x"),
            ("sasl.pasword", "env:X"),
            ("acks", "1"),
        ] {
            let why = check(key, value);
            assert!(why.contains(key), "{key}: {why}");
        }
    }

    #[test]
    fn wrong_settings_are_explained_without_their_values() {
        for (key, value) in [("linger.ms", "hunter2"), ("sasl.pasword", "hunter2")] {
            let settings = read(key, value).unwrap();
            let made: KafkaResult<BaseProducer> = settings.config("127.0.0.1:1").create();
            let why = settings.explain(&made.map(|_| ()).unwrap_err());
            assert!(why.contains(key) && !why.contains(value), "{why}");
        }
    }
}
