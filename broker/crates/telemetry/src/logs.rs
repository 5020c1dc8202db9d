//! Writes log lines to standard error, and manages the log level of each part of the node.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{task::AbortHandle, time::Instant};
use tracing_subscriber::{
    EnvFilter, Registry, layer::SubscriberExt, reload, util::SubscriberInitExt,
};

use crate::{
    panics,
    recent_lines::RecentLines,
    repeats::{AUDIT, Repeats},
};

/// The log levels as Kafka names them.
pub const LEVELS: [&str; 6] = ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// The loggers and their default levels.
const LOGGERS: [(&str, &str); 8] = [
    (Loggers::ROOT, "INFO"),
    (AUDIT, "INFO"),
    ("broker", "INFO"),
    ("kafka_compat", "INFO"),
    // It repeats its warnings for each call of a node that is down.
    ("openraft", "ERROR"),
    ("scheduler", "INFO"),
    ("security", "INFO"),
    ("storage", "INFO"),
];

/// The log levels. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Loggers(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    levels: Mutex<BTreeMap<&'static str, Level>>,
    filter: reload::Handle<EnvFilter, Registry>,
    /// The task that waits until the first temporary level ends.
    expiring: Mutex<Option<AbortHandle>>,
    recent: RecentLines,
    repeats: Repeats,
}

/// The level of a logger.
#[derive(Clone, Debug)]
struct Level {
    name: String,
    /// For a temporary level: when it ends, and the level after it.
    until: Option<(Instant, String)>,
}

impl Level {
    fn of(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            until: None,
        }
    }
}

impl Loggers {
    /// The logger of all parts without their own.
    pub const ROOT: &str = "root";

    /// Starts to write log lines, with the levels in `RUST_LOG`. Levels there for other parts than [`LOGGERS`] count until a level is changed.
    /// Without that variable, a node that `is_quiet` writes only warnings and errors.
    pub fn start(json: bool, is_quiet: bool) -> Self {
        let variable = std::env::var(EnvFilter::DEFAULT_ENV).ok();
        let variable = variable
            .or(is_quiet.then(|| "warn,openraft=error".into()))
            .unwrap_or_default();
        let levels = parse_levels(&variable);
        let filter = first_filter(&variable, &levels);
        let (filter, handle) = reload::Layer::new(filter);
        let (recent, repeats) = (RecentLines::default(), Repeats::default());
        let lines = tracing_subscriber::fmt::layer().with_writer(recent.clone());
        let registry = tracing_subscriber::registry()
            .with(filter)
            .with(repeats.clone());
        if json {
            registry.with(lines.json()).init();
        } else {
            registry.with(lines.with_ansi(false)).init();
        }
        panics::set_hook();
        Self(Arc::new(Inner {
            levels: Mutex::new(levels),
            filter: handle,
            expiring: Mutex::default(),
            recent,
            repeats,
        }))
    }

    /// Writes the counts of the lines that were left out, before the process ends.
    pub fn flush(&self) {
        self.0.repeats.flush();
    }

    /// Returns the last log lines.
    pub fn recent_lines(&self) -> Vec<u8> {
        self.0.recent.text()
    }

    /// Whether a logger with this name exists.
    pub fn is_one(name: &str) -> bool {
        LOGGERS.iter().any(|(known, _)| *known == name)
    }

    /// Returns all loggers with their levels, sorted by name. A temporary level comes with the time until it ends.
    pub fn levels(&self) -> Vec<(&'static str, String, Option<Duration>)> {
        let now = Instant::now();
        let levels = self.0.levels.lock();
        let levels = levels.iter().map(|(name, level)| {
            let until = level.until.as_ref();
            let left = until.map(|(at, _)| at.saturating_duration_since(now));
            (*name, level.name.clone(), left)
        });
        levels.collect()
    }

    /// Changes the level of a logger for some time; `None` is the default level. Afterwards the previous level is set again, unless the level was
    /// changed in the meantime. The caller has checked name and level.
    ///
    /// # Errors
    /// The reason why the filter cannot be changed.
    pub fn set_for(&self, name: &str, level: Option<&str>, stays: Duration) -> Result<(), String> {
        let at = Instant::now() + stays;
        {
            let mut levels = self.0.levels.lock();
            let before = levels.get(name).map(|level| match &level.until {
                Some((_, before)) => before.clone(),
                None => level.name.clone(),
            });
            change(&mut levels, name, level);
            if let (Some(level), Some(before)) = (levels.get_mut(name), before) {
                level.until = Some((at, before));
            }
            self.filter(&levels)?;
        }
        self.wait_for_expiry();
        Ok(())
    }

    /// Starts a task that waits until the first temporary level ends, and ends the previous one.
    fn wait_for_expiry(&self) {
        let first = {
            let levels = self.0.levels.lock();
            let ends = levels.values().filter_map(|level| level.until.as_ref());
            ends.map(|(at, _)| *at).min()
        };
        let loggers = self.clone();
        let task = first.map(|at| {
            tokio::spawn(async move {
                tokio::time::sleep_until(at).await;
                loggers.expire();
                loggers.wait_for_expiry();
            })
        });
        let before = std::mem::replace(
            &mut *self.0.expiring.lock(),
            task.map(|task| task.abort_handle()),
        );
        if let Some(before) = before {
            before.abort();
        }
    }

    /// Resets temporary levels whose time is over.
    fn expire(&self) {
        let now = Instant::now();
        let mut levels = self.0.levels.lock();
        for level in levels.values_mut() {
            if let Some((_, before)) = level.until.take_if(|(at, _)| *at <= now) {
                level.name = before;
            }
        }
        if let Err(error) = self.filter(&levels) {
            tracing::error!(error, "cannot reset the log levels");
        }
    }

    /// Changes levels; `None` is the default level. The caller has checked the names.
    ///
    /// # Errors
    /// The reason why the filter cannot be changed.
    pub fn set<'a>(
        &self,
        changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<(), String> {
        let mut levels = self.0.levels.lock();
        for (name, level) in changes {
            change(&mut levels, name, level);
        }
        self.filter(&levels)
    }

    fn filter(&self, levels: &BTreeMap<&'static str, Level>) -> Result<(), String> {
        let reloaded = self.0.filter.reload(filter(levels));
        reloaded.map_err(|e| e.to_string())
    }
}

fn change(levels: &mut BTreeMap<&'static str, Level>, name: &str, level: Option<&str>) {
    if let Some((known, default)) = LOGGERS.iter().find(|(known, _)| *known == name) {
        levels.insert(known, Level::of(level.unwrap_or(default)));
    }
}

/// Returns the filter that is used until a level is changed: the value of `RUST_LOG`, unless it is empty or invalid.
fn first_filter(variable: &str, levels: &BTreeMap<&'static str, Level>) -> EnvFilter {
    let is_set = !variable.trim().is_empty();
    let audit = levels
        .get(AUDIT)
        .map_or("INFO", |level| level.name.as_str())
        .replace("FATAL", "OFF");
    let given = is_set
        .then(|| EnvFilter::try_new(format!("{variable},{AUDIT}={audit}")).ok())
        .flatten();
    given.unwrap_or_else(|| filter(levels))
}

/// Returns the levels that the value of `RUST_LOG` sets for [`LOGGERS`].
fn parse_levels(text: &str) -> BTreeMap<&'static str, Level> {
    let mut levels = defaults();
    for directive in text.split(',').map(str::trim) {
        let (part, level) = directive
            .split_once('=')
            .unwrap_or((Loggers::ROOT, directive));
        let level = level.to_ascii_uppercase();
        if !LEVELS.contains(&level.as_str()) {
            continue;
        }
        if part == Loggers::ROOT {
            // A level without a name is for all loggers that have no level of their own.
            let all = levels.iter_mut().filter(|(name, _)| **name != AUDIT);
            all.for_each(|(_, known)| known.name.clone_from(&level));
        } else if let Some(known) = levels.get_mut(part) {
            known.name = level;
        }
    }
    levels
}

fn defaults() -> BTreeMap<&'static str, Level> {
    let levels = LOGGERS.iter();
    levels
        .map(|(name, level)| (*name, Level::of(level)))
        .collect()
}

fn filter(levels: &BTreeMap<&'static str, Level>) -> EnvFilter {
    let directives = levels.iter().map(|(name, Level { name: level, .. })| {
        // The node has no log lines of the level FATAL, so it is the same as ERROR.
        let level = if level == "FATAL" { "error" } else { level };
        if *name == Loggers::ROOT {
            level.to_lowercase()
        } else {
            format!("{name}={}", level.to_lowercase())
        }
    });
    EnvFilter::new(directives.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_sets_levels() {
        let levels = parse_levels("warn, storage=trace,hyper=debug,broker=loud");
        let names: Vec<_> = levels.iter().map(|(n, l)| (*n, l.name.as_str())).collect();
        assert!(names.contains(&("root", "WARN")) && names.contains(&("storage", "TRACE")));
        assert!(names.contains(&("broker", "WARN")), "{names:?}");
        let none = parse_levels("");
        assert_eq!(none.get("openraft").unwrap().name, "ERROR");
        assert_eq!(none.get("broker").unwrap().name, "INFO");
    }

    #[test]
    fn an_empty_variable_changes_no_level() {
        let filter_of = |variable| first_filter(variable, &parse_levels(variable)).to_string();
        assert_eq!(filter_of(""), filter(&defaults()).to_string());
        assert_eq!(filter_of(" "), filter(&defaults()).to_string());
        assert_eq!(filter_of("hyper=debug"), "hyper=debug,audit=info");
        assert_eq!(filter_of("warn"), "audit=info,warn");
    }

    #[test]
    fn levels_become_a_filter() {
        let mut levels = defaults();
        levels.insert("storage", Level::of("FATAL"));
        let text = filter(&levels).to_string();
        for directive in ["storage=error", "openraft=error", "broker=info"] {
            assert!(text.contains(directive), "{text}");
        }
    }
}
