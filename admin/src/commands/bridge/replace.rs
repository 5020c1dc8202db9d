//! Completes the options of `start --replace` with those that the job has: a command keeps what it does not name.

use std::{collections::BTreeMap, fmt::Display};

use anyhow::{bail, ensure};
use clap::Args;
use output::{Format, escape};
use proto::admin::v1 as pb;
use security::{client_settings::is_secret, secret::is_reference};

/// The options with which `start` changes a job.
#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    /// Change an existing job; it keeps the options that you do not name
    #[arg(long)]
    pub(crate) replace: bool,
    /// With --replace: return an option such as prefix, or a setting of -c, to its default; may be given several times
    #[arg(long, value_name = "NAME", requires = "replace")]
    reset: Vec<String>,
}

/// The options that `forward start` and `pull start` have in common, as the user gave them.
#[derive(Debug)]
pub(crate) struct CommonOptions {
    pub(crate) bootstrap_servers: String,
    pub(crate) prefix: Option<String>,
    pub(crate) dead_letter_topic: Option<String>,
    pub(crate) at_least_once: bool,
    pub(crate) external_worker: bool,
    pub(crate) config: Vec<(String, String)>,
}

/// Chooses each option of a job: the given one, or else the stored one, unless that is reset.
#[derive(Debug)]
pub(crate) struct Choice {
    /// The names to reset that no option has had so far.
    reset: Vec<String>,
    /// The kept options, as a user would type them.
    kept: Vec<String>,
}

impl Choice {
    pub(crate) fn new(args: &ReplaceArgs) -> Self {
        let names = args.reset.iter().map(|name| name.trim_start_matches("--"));
        Self {
            reset: names.map(str::to_owned).collect(),
            kept: Vec::new(),
        }
    }

    /// Returns whether the stored value of an option stays. `typed` is that value as a part of a command.
    fn keeps(&mut self, name: &str, is_given: bool, typed: Option<String>) -> anyhow::Result<bool> {
        let is_reset = self.reset.extract_if(.., |reset| reset == name).count() > 0;
        ensure!(
            !(is_reset && is_given),
            "{name} is both given and reset; leave out one of them"
        );
        let keeps = !is_given && !is_reset;
        self.kept.extend(typed.filter(|_| keeps));
        Ok(keeps)
    }

    /// Chooses an option with a value. `None` stands for the default.
    pub(crate) fn value<T, S: Display>(
        &mut self,
        name: &str,
        given: Option<T>,
        stored: Option<T>,
        show: impl Fn(&T) -> S,
    ) -> anyhow::Result<Option<T>> {
        let typed = stored
            .as_ref()
            .map(|value| format!("--{name}={}", show(value)));
        Ok(if self.keeps(name, given.is_some(), typed)? {
            stored
        } else {
            given
        })
    }

    /// Chooses an option with a text. An empty one stands for the default.
    fn text(&mut self, name: &str, given: Option<String>, stored: &str) -> anyhow::Result<String> {
        let stored = (!stored.is_empty()).then(|| stored.to_owned());
        Ok(self
            .value(name, given, stored, String::clone)?
            .unwrap_or_default())
    }

    /// Chooses an option without a value.
    pub(crate) fn flag(&mut self, name: &str, given: bool, stored: bool) -> anyhow::Result<bool> {
        let keeps = self.keeps(name, given, stored.then(|| format!("--{name}")))?;
        Ok(given || keeps && stored)
    }

    /// Chooses the options that jobs of both directions have.
    pub(crate) fn common_options(
        &mut self,
        given: CommonOptions,
        stored: &pb::ForwardJobOptions,
    ) -> anyhow::Result<pb::ForwardJobOptions> {
        Ok(pb::ForwardJobOptions {
            topic_prefix: self.text("prefix", given.prefix, &stored.topic_prefix)?,
            dead_letter_topic: self.text(
                "dead-letter-topic",
                given.dead_letter_topic,
                &stored.dead_letter_topic,
            )?,
            at_least_once: self.flag("at-least-once", given.at_least_once, stored.at_least_once)?,
            external_worker: self.flag(
                "external-worker",
                given.external_worker,
                stored.external_worker,
            )?,
            client_settings: self.client_settings(
                given.config,
                &given.bootstrap_servers,
                stored,
            )?,
            bootstrap_servers: given.bootstrap_servers,
            ..Default::default()
        })
    }

    /// Chooses the settings of the other cluster's client. Fails if a stored credential would go to another `address`.
    fn client_settings(
        &mut self,
        given: Vec<(String, String)>,
        address: &str,
        stored: &pb::ForwardJobOptions,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let mut settings = BTreeMap::from_iter(given);
        let mut credentials = Vec::new();
        for (name, value) in &stored.client_settings {
            if self.keeps(
                name,
                settings.contains_key(name),
                Some(format!("-c {name}={value}")),
            )? {
                settings.insert(name.clone(), value.clone());
                let is_credential =
                    is_secret(name) || is_reference(value) || name.starts_with("ssl.key");
                credentials.extend(is_credential.then_some(name.as_str()));
            }
        }
        ensure!(
            credentials.is_empty() || address == stored.bootstrap_servers,
            "the job has credentials for {}, which {address} would get: {}; repeat each with -c, or remove it with --reset",
            stored.bootstrap_servers,
            credentials.join(", ")
        );
        Ok(settings)
    }

    /// Returns the kept options. Fails if a name to reset is neither an option nor a setting of the job.
    pub(crate) fn finish(self) -> anyhow::Result<Kept> {
        if let Some(name) = self.reset.first() {
            bail!(
                "--reset {}: the job has no such option or setting",
                escape::line(name)
            );
        }
        Ok(Kept(self.kept))
    }
}

/// The options that a job has kept.
#[derive(Debug)]
pub(crate) struct Kept(Vec<String>);

impl Kept {
    pub(crate) fn print(&self, format: Format) {
        if !self.0.is_empty() {
            output::note(format, &format!("the job keeps {}", self.0.join(" ")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choice(reset: &[&str]) -> Choice {
        Choice::new(&ReplaceArgs {
            replace: true,
            reset: reset.iter().map(|name| (*name).to_owned()).collect(),
        })
    }

    #[test]
    fn an_option_stays_unless_it_is_given_or_reset() {
        let mut choice = choice(&["--back", "into"]);
        assert_eq!(choice.text("prefix", None, "p.").unwrap(), "p.");
        assert_eq!(
            choice.text("job", Some("new".into()), "old").unwrap(),
            "new"
        );
        assert!(!choice.flag("back", false, true).unwrap());
        assert!(choice.flag("at-least-once", false, true).unwrap());
        assert!(choice.text("into", Some("t".into()), "").is_err());
        assert_eq!(
            choice.finish().unwrap().0,
            ["--prefix=p.", "--at-least-once"]
        );
        assert!(self::choice(&["prefx"]).finish().is_err());
    }

    #[test]
    fn a_stored_credential_never_goes_to_a_new_address() {
        let password = ("sasl.password".to_owned(), "file:/secret".to_owned());
        let stored = pb::ForwardJobOptions {
            bootstrap_servers: "old:9092".into(),
            client_settings: [password.clone(), ("linger.ms".into(), "5".into())].into(),
            ..Default::default()
        };
        let count = |reset: &[&str], given, address| {
            Some(
                choice(reset)
                    .client_settings(given, address, &stored)
                    .ok()?
                    .len(),
            )
        };
        assert_eq!(count(&[], Vec::new(), "old:9092"), Some(2));
        assert_eq!(count(&[], Vec::new(), "new:9092"), None);
        assert_eq!(count(&[], vec![password], "new:9092"), Some(2));
        assert_eq!(count(&["sasl.password"], Vec::new(), "new:9092"), Some(1));
    }
}
