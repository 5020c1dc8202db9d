//! The settings in force. Some change while the node runs: clients change them through the metadata, and the operator reloads the settings
//! file.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::{
    Change, Config, ConfigError, Layer, Loaded, OF_CONTROLLER, SettingValues, Sources,
    altered::check_together,
};

/// Settings that clients changed, by the id of the node; "" for all nodes.
type Changed = BTreeMap<String, BTreeMap<String, String>>;

/// The settings in force; clones share them. Call [`LiveConfig::get`] once for each task, so that its settings do not change meanwhile.
#[derive(Clone, Debug)]
pub struct LiveConfig(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    sources: Sources,
    parts: Mutex<Parts>,
    now: RwLock<Arc<Config>>,
    reloads: watch::Sender<u64>,
}

/// The parts of which the settings in force are made.
#[derive(Debug)]
struct Parts {
    /// The settings of the node's file, environment and command line.
    file: Arc<Config>,
    changed: Changed,
    /// The agreed values of the cluster; empty if it has none.
    agreed: SettingValues,
}

impl Parts {
    /// Returns the settings in force if the node has this file.
    fn in_force(&self, file: &Config) -> Result<Config, ConfigError> {
        Ok(with_what_holds(file, &self.changed, &[])?.with_agreed(file, &self.agreed))
    }
}

impl LiveConfig {
    /// Starts with settings that cannot be reloaded.
    pub fn new(config: Config) -> Self {
        Self::of(config, Sources::default())
    }

    /// Starts with settings that were read from `sources`.
    pub fn of(config: Config, sources: Sources) -> Self {
        let start = Arc::new(config);
        Self(Arc::new(Inner {
            sources,
            parts: Mutex::new(Parts {
                file: Arc::clone(&start),
                changed: Changed::new(),
                agreed: SettingValues::new(),
            }),
            now: RwLock::new(start),
            reloads: watch::Sender::new(0),
        }))
    }

    /// Returns the settings in force.
    pub fn get(&self) -> Arc<Config> {
        Arc::clone(&self.0.now.read())
    }

    /// Returns the settings of the node's file, environment and command line, without values from the metadata.
    pub fn of_file(&self) -> Arc<Config> {
        Arc::clone(&self.0.parts.lock().file)
    }

    /// Returns the sources that the settings were read from.
    pub fn sources(&self) -> &Sources {
        &self.0.sources
    }

    /// Notifies of each reload.
    pub fn reloads(&self) -> watch::Receiver<u64> {
        self.0.reloads.subscribe()
    }

    /// Checks whether the settings are valid with these changes by clients. Only the changes of the settings `names` are new: older ones that
    /// are not valid any more are left out.
    ///
    /// # Errors
    /// Says which of the new changes is not valid.
    pub fn check(&self, changed: &Changed, names: &[&str]) -> Result<(), ConfigError> {
        let parts = self.0.parts.lock();
        let config = with_what_holds(&parts.file, changed, names)?;
        let is_for_one_node =
            |name: &&str| names.contains(name) && config.text(name).1 == Layer::DynamicBroker;
        if let Some(name) = OF_CONTROLLER.into_iter().find(is_for_one_node)
            && !parts.agreed.is_empty()
        {
            let why =
                "all nodes of a cluster use the same value; set it for all brokers, or for a topic";
            return Err(config.effective().invalid(name, why));
        }
        check_together(&config, names)
    }

    /// Applies the changes by clients, for all nodes and for this one, and the values on which the cluster has agreed.
    pub fn follow(&self, changed: &Changed, agreed: &SettingValues) {
        let mut parts = self.0.parts.lock();
        if parts.changed != *changed || parts.agreed != *agreed {
            parts.changed.clone_from(changed);
            parts.agreed.clone_from(agreed);
            match parts.in_force(&parts.file) {
                Ok(config) => {
                    config.effective().warn_of_earlier();
                    *self.0.now.write() = Arc::new(config);
                }
                Err(error) => {
                    tracing::error!(%error, "cannot apply changed settings; the node keeps its settings");
                }
            }
        }
    }

    /// Reads the sources again and applies the settings that can change while the node runs; a `dry_run` applies nothing. Returns what
    /// differs. Blocks on the disk.
    ///
    /// # Errors
    /// A setting is not valid. Nothing was changed.
    pub fn reload(&self, dry_run: bool) -> Result<Vec<Change>, ConfigError> {
        let mut parts = self.0.parts.lock();
        let fresh = self.0.sources.read()?;
        // Settings that a node could not start with are not applied in part either.
        Config::new(fresh.clone())?;
        crate::forward::check_reload(self.get().effective(), &fresh)?;
        let (start, mut changes) = with_reloadable(&parts.file, &fresh)?;
        let now = parts.in_force(&start)?;
        for change in &mut changes {
            let layer = now.effective().get(&change.name).1;
            change.overridden = layer >= Layer::DynamicDefault;
        }
        if dry_run {
            return Ok(changes);
        }
        now.effective().warn_of_earlier();
        parts.file = Arc::new(start);
        *self.0.now.write() = Arc::new(now);
        drop(parts);
        self.0.reloads.send_modify(|count| *count += 1);
        for change in &changes {
            let Change {
                name,
                before,
                after,
                needs_restart,
                overridden,
            } = change;
            tracing::info!(
                name,
                before,
                after,
                needs_restart,
                overridden,
                "setting reloaded"
            );
        }
        Ok(changes)
    }
}

/// Returns the times in milliseconds that `fresh` replaces by a time in another unit, which needs a restart. Without them, the old value of that other
/// setting would apply meanwhile: a retention that no file has asked for.
fn replaced_by_another_unit(start: &Loaded, fresh: &Loaded) -> Vec<String> {
    let times: [(&str, &[&str]); 2] = [
        (
            "log.retention.ms",
            &["log.retention.minutes", "log.retention.hours"],
        ),
        ("log.roll.ms", &["log.roll.hours"]),
    ];
    let differs = |name: &&str| start.text(name) != fresh.text(name);
    let awaiting = times
        .into_iter()
        .filter(|(name, fallbacks)| fresh.given(name).is_none() && fallbacks.iter().any(differs));
    awaiting.map(|(name, _)| name.to_owned()).collect()
}

/// Returns the settings with the values of `fresh` that can change while the node runs, and what differs. If a value is valid only together
/// with a setting that needs a restart, it needs the restart, too.
fn with_reloadable(start: &Config, fresh: &Loaded) -> Result<(Config, Vec<Change>), ConfigError> {
    let mut left_out = replaced_by_another_unit(start.effective(), fresh);
    loop {
        let (with, changes) = start.effective().reloaded(fresh, &left_out);
        let error = match Config::new(with) {
            Ok(config) => return Ok((config, changes)),
            Err(error) => error,
        };
        let ConfigError::Invalid { key, .. } = &error else {
            return Err(error);
        };
        let mut changed = changes.iter().filter(|change| !change.needs_restart);
        match changed.find(|change| change.name == *key) {
            Some(change) => left_out.push(change.name.clone()),
            None => return Err(error),
        }
    }
}

fn with_changed(start: &Config, changed: &Changed) -> Result<Config, ConfigError> {
    let none = BTreeMap::new();
    let all = changed.get("").unwrap_or(&none);
    let this = changed.get(&start.node_id.to_string()).unwrap_or(&none);
    start.with_dynamic(all, this)
}

/// Returns the settings with the changes by clients. Leaves out changes that are not valid any more, unless they are `new`: an old value must
/// not prevent the others, such as retention, from taking effect.
fn with_what_holds(start: &Config, changed: &Changed, new: &[&str]) -> Result<Config, ConfigError> {
    let mut kept = changed.clone();
    // Without its other client settings, a forward job would connect without TLS.
    for (name, value) in kept
        .values_mut()
        .flatten()
        .filter(|(name, _)| !new.contains(&name.as_str()))
    {
        *value = crate::forward::hide_refused(name, value);
    }
    loop {
        let error = match with_changed(start, &kept) {
            Ok(config) => return Ok(config),
            Err(error) => error,
        };
        let ConfigError::Invalid { key, .. } = &error else {
            return Err(error);
        };
        if new.contains(&key.as_str())
            || kept.values_mut().filter_map(|own| own.remove(key)).count() == 0
        {
            return Err(error);
        }
        tracing::error!(%error, "ignoring a changed setting that is not valid");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn live(file: &std::path::Path) -> LiveConfig {
        let sources = Sources {
            file: Some(file.to_path_buf()),
            set: vec!["node.id=3".into()],
            test_folder: None,
        };
        LiveConfig::of(Config::new(sources.read().unwrap()).unwrap(), sources)
    }

    #[test]
    fn what_can_change_is_taken_over_and_the_rest_is_told() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("c.toml");
        std::fs::write(&file, "log.retention.ms = 1000\n").unwrap();
        let live = live(&file);
        assert_eq!(live.get().retention_ms, 1_000);
        let text = "log.retention.ms = 2000\n\"http.listen\" = \"127.0.0.1:1\"\n";
        std::fs::write(&file, text).unwrap();
        let would = live.reload(true).unwrap();
        assert_eq!(live.get().retention_ms, 1_000, "a dry run");
        let did = live.reload(false).unwrap();
        assert_eq!(would, did);
        let reported: Vec<_> = did
            .iter()
            .map(|c| (c.name.as_str(), c.needs_restart))
            .collect();
        assert_eq!(
            reported,
            [("http.listen", true), ("log.retention.ms", false)]
        );
        assert_eq!(live.get().retention_ms, 2_000);
        assert_ne!(live.get().listeners.http.listen.port(), 1);
        // Each reload lists the settings that still need a restart.
        let again = live.reload(false).unwrap();
        let reported: Vec<_> = again.iter().map(|c| c.name.as_str()).collect();
        assert_eq!(reported, ["http.listen"]);
    }

    #[test]
    fn a_value_that_needs_another_one_waits_with_it_for_the_restart() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("c.toml");
        std::fs::write(&file, "").unwrap();
        let live = live(&file);
        let (interval, most) = (
            "group.consumer.assignment.interval.ms",
            "group.consumer.max.assignment.interval.ms",
        );
        let text = format!("{most} = 60000\n{interval} = 30000\nlog.retention.ms = 5\n");
        std::fs::write(&file, text).unwrap();
        let changes = live.reload(false).unwrap();
        let found = changes.iter().map(|c| (c.name.as_str(), c.needs_restart));
        let expected = [(interval, true), (most, true), ("log.retention.ms", false)];
        assert_eq!(
            found.collect::<std::collections::BTreeSet<_>>(),
            expected.into()
        );
        assert_eq!(live.get().retention_ms, 5);
        assert_eq!(live.get().text(interval).0, "1000");
    }

    #[test]
    fn a_retention_stays_until_the_restart_that_applies_it_in_hours() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("c.toml");
        std::fs::write(&file, "log.retention.ms = -1\n").unwrap();
        let live = live(&file);
        std::fs::write(&file, "log.retention.hours = 8760\n").unwrap();
        let changes = live.reload(false).unwrap();
        assert_eq!(live.get().retention_ms, -1);
        assert_eq!(changes.iter().filter(|c| c.needs_restart).count(), 2);
    }

    #[test]
    fn what_does_not_hold_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("c.toml");
        std::fs::write(&file, "").unwrap();
        let live = live(&file);
        let before = live.get().retention_ms;
        let wrong = "log.retention.ms = 5\nlog.cleaner.enable = 7\n";
        std::fs::write(&file, wrong).unwrap();
        live.reload(false).unwrap_err();
        std::fs::write(&file, "no.such.key = 7\n").unwrap();
        live.reload(false).unwrap_err();
        assert_eq!(live.get().retention_ms, before);
    }

    #[test]
    fn an_old_value_that_does_not_hold_any_more_keeps_no_other_from_acting() {
        let live = LiveConfig::new(Config::new(Sources::default().read().unwrap()).unwrap());
        let changes = [
            ("max.connections.per.ip.overrides", "localhost"),
            ("message.max.bytes", "777"),
        ];
        let own = changes.map(|(key, value)| (key.to_owned(), value.to_owned()));
        live.follow(
            &Changed::from([(String::new(), BTreeMap::from(own))]),
            &SettingValues::new(),
        );
        assert_eq!(live.get().text("message.max.bytes").0, "777");
        assert_eq!(live.get().text("max.connections.per.ip.overrides").0, "");
    }

    #[test]
    fn what_clients_change_must_hold_as_a_whole() {
        let live = LiveConfig::new(Config::new(Sources::default().read().unwrap()).unwrap());
        for (name, value, holds) in [
            ("max.connections.per.ip.overrides", "127.0.0.1:5", true),
            ("max.connections.per.ip.overrides", "5", false),
            ("group.consumer.assignment.interval.ms", "15000", true),
            ("group.consumer.assignment.interval.ms", "15001", false),
        ] {
            let own = BTreeMap::from([(name.to_owned(), value.to_owned())]);
            let changed = Changed::from([(String::new(), own)]);
            assert_eq!(
                live.check(&changed, &[name]).is_ok(),
                holds,
                "{name}={value}"
            );
        }
    }

    #[test]
    fn only_what_is_changed_is_held_against_the_others() {
        let live = LiveConfig::new(Config::new(Sources::default().read().unwrap()).unwrap());
        let (per_ip, overrides) = ("max.connections.per.ip", "max.connections.per.ip.overrides");
        let check = |own: &[(&str, &str)], names: &[&str]| {
            let own = own.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
            let changed = Changed::from([(String::new(), own.collect())]);
            live.check(&changed, names).is_ok()
        };
        assert!(!check(&[(per_ip, "0")], &[per_ip]));
        assert!(!check(&[(per_ip, "0")], &[overrides]), "it was deleted");
        assert!(check(&[(per_ip, "0")], &["message.max.bytes"]));
        assert!(check(
            &[(per_ip, "0"), (overrides, "localhost:5")],
            &[per_ip]
        ));
        let old = [(overrides, "localhost"), ("message.max.bytes", "5")];
        assert!(check(&old, &["message.max.bytes"]));
        assert!(!check(&old, &[overrides]));
    }

    #[test]
    fn a_value_of_an_earlier_release_is_read_as_another() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("c.toml");
        std::fs::write(&file, "compression.gzip.level = 0\n").unwrap();
        let live = live(&file);
        let level = || live.get().text("compression.gzip.level").0.to_owned();
        assert_eq!(level(), "-1");
        let own = BTreeMap::from([("compression.gzip.level".to_owned(), "0".to_owned())]);
        live.follow(
            &Changed::from([(String::new(), own)]),
            &SettingValues::new(),
        );
        assert_eq!(level(), "-1");
    }

    #[test]
    fn what_clients_changed_wins_over_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("c.toml");
        std::fs::write(&file, "").unwrap();
        let live = live(&file);
        let own = BTreeMap::from([("log.retention.ms".to_owned(), "7000".to_owned())]);
        live.follow(
            &Changed::from([("3".to_owned(), own)]),
            &SettingValues::new(),
        );
        std::fs::write(&file, "log.retention.ms = 9000\n").unwrap();
        let changes = live.reload(false).unwrap();
        assert!(changes.iter().all(|c| c.overridden), "{changes:?}");
        assert_eq!(live.get().retention_ms, 7_000);
        live.follow(&Changed::new(), &SettingValues::new());
        assert_eq!(live.get().retention_ms, 9_000);
    }
}
