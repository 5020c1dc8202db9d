//! Reads the settings from the file, the environment and the command line.

use std::path::{Path, PathBuf};

use crate::{
    Config, ConfigError, Layer, Loaded, file, for_tests,
    keys::find_key,
    of_kafka,
    shared_names::{LISTEN_ANYWHERE, VARIABLES_ENABLE},
};

/// The sources of the settings that the node starts with, besides the environment.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The path of the settings file.
    pub file: Option<PathBuf>,
    /// The arguments of `--set`: KEY=VALUE.
    pub set: Vec<String>,
    /// With `--for-tests`, the data folder that is used unless a setting names another one.
    pub test_folder: Option<PathBuf>,
}

impl Sources {
    /// Reads the settings from these sources and from the environment.
    pub fn read(&self) -> Result<Loaded, ConfigError> {
        let env = std::env::vars_os().filter_map(|(name, value)| {
            // Invalid UTF-8 is kept in a readable form for the error message.
            let value = value.to_string_lossy().into_owned();
            Some((name.into_string().ok()?, value))
        });
        let env: Vec<(String, String)> = env.collect();
        let loaded = load(self.file.as_deref(), &env, &self.set)?;
        match &self.test_folder {
            Some(folder) => for_tests::complete(loaded, folder),
            None => Ok(loaded),
        }
    }
}

/// Reads the settings. `env` is the environment, `set` has the arguments of `--set`.
pub fn load(
    file: Option<&Path>,
    env: &[(String, String)],
    set: &[String],
) -> Result<Loaded, ConfigError> {
    let mut loaded = Loaded::defaults();
    if let Some(path) = file {
        loaded.put_file(path, env, set)?;
    }
    let own = loaded.clone().with_variables(env, set)?;
    if !own.flag(VARIABLES_ENABLE)? {
        return Ok(own);
    }
    let loaded = loaded.with_kafka_variables(env, set)?;
    if let Some(name) = of_kafka::of_cluster(env)
        && loaded.given("cluster.seeds").is_none()
    {
        let why = format!(
            "needed, because {name} is that of a cluster; list HOST:PORT of each node, or remove that variable"
        );
        return Err(loaded.invalid("cluster.seeds", &why));
    }
    Ok(loaded)
}

impl Loaded {
    /// Adds the variables of Kafka's images, and then our own. An invalid one that names no setting of Kafka is left out: it is probably meant for
    /// another program of the same compose file.
    fn with_kafka_variables(
        mut self,
        env: &[(String, String)],
        set: &[String],
    ) -> Result<Self, ConfigError> {
        let mut of_kafka = env.to_vec();
        loop {
            let all = [&of_kafka::own_variables(&of_kafka), env].concat();
            let read = || self.clone().with_variables(&all, set);
            let Err(ConfigError::Invalid { key, why, .. }) = read().and_then(Config::new) else {
                return read();
            };
            let is_cause = |(name, _): &(String, String)| of_kafka::sets_only_ours(name, &key);
            let Some(at) = of_kafka.iter().position(is_cause) else {
                return read();
            };
            let (name, _) = of_kafka.remove(at);
            self.ignored_variables.push(format!(
                "the variable {name} is ignored, because it is not a valid {key}: {why}"
            ));
        }
    }

    /// Takes over the settings of a file. The error lists all of them that are refused.
    fn put_file(
        &mut self,
        path: &Path,
        env: &[(String, String)],
        set: &[String],
    ) -> Result<(), ConfigError> {
        let in_file = |why: String| ConfigError::File {
            path: path.to_path_buf(),
            why,
        };
        let settings = file::read(path).map_err(in_file)?;
        let put =
            |(key, value): (&String, &String)| self.put(key, value.clone(), Layer::File).err();
        let mut errors: Vec<ConfigError> = settings.iter().filter_map(put).collect();
        if errors.is_empty() {
            return Ok(());
        }
        let changed = of_kafka::after_changes(&settings).into_iter();
        let put = |(key, value)| self.put(key, value, Layer::File).err();
        let mut later: Vec<ConfigError> = changed.filter_map(put).collect();
        if let Ok(all) = self.clone().with_variables(env, set) {
            later.extend(all.errors_of_file());
        }
        let changes = of_kafka::changes(&settings, &errors, &later);
        Err(changes.map_or_else(|| errors.swap_remove(0), in_file))
    }

    /// Returns what a node would refuse, one after the other. After each error, it continues as if that was fixed.
    fn errors_of_file(mut self) -> Vec<ConfigError> {
        let mut errors = Vec::new();
        while let Err(error) = Config::new(self.clone())
            && let ConfigError::Invalid { key, .. } = &error
        {
            let mut exposed = self.clone();
            exposed.replace(LISTEN_ANYWHERE, "true".to_owned());
            let remains =
                Config::new(exposed).is_err_and(|other| other.to_string() == error.to_string());
            let (key, value) = if !remains && key != LISTEN_ANYWHERE {
                (LISTEN_ANYWHERE, "true".to_owned())
            } else if key == "advertised.listeners" {
                let listeners = self.text("listeners").replace("//0.0.0.0:", "//:");
                (key.as_str(), listeners.replace("//:", "//localhost:"))
            } else if key == "listeners" {
                // Too many other settings depend on them.
                break;
            } else {
                (
                    key.as_str(),
                    find_key(key).map_or("", |key| key.default).to_owned(),
                )
            };
            let is_stuck = self.text(key) == value;
            self.replace(key, value);
            errors.push(error);
            if is_stuck {
                break;
            }
        }
        errors
    }
}
