//! Stores addresses of nodes by name, in `$XDG_CONFIG_HOME/chronos/contexts.toml` or `~/.config/chronos/contexts.toml`.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};

/// The content of the file.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contexts {
    /// The context that commands use by default.
    #[serde(default)]
    pub current: Option<String>,
    /// All contexts by name.
    #[serde(default)]
    pub contexts: BTreeMap<String, Node>,
}

/// The addresses of a node, and the settings for connecting to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The address of the Kafka listener.
    #[serde(default)]
    pub bootstrap: Option<String>,
    /// The address of the admin API.
    #[serde(default)]
    pub admin: Option<String>,
    /// The path of the file with the settings for TLS and the login.
    #[serde(default)]
    pub command_config: Option<PathBuf>,
}

impl Node {
    /// Returns whether at least one address is set.
    pub fn has_address(&self) -> bool {
        self.bootstrap.is_some() || self.admin.is_some()
    }
}

/// Returns the path of the file.
pub fn path() -> anyhow::Result<PathBuf> {
    let config = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    let home = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".config"));
    let folder = config.filter(|path| path.is_absolute()).or_else(home);
    let folder = folder.filter(|path| path.is_absolute());
    let folder = folder.context("neither XDG_CONFIG_HOME nor HOME is set")?;
    Ok(folder.join("chronos/contexts.toml"))
}

impl Contexts {
    /// Reads the file. Returns no contexts if the file does not exist.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        match fs::read_to_string(path) {
            Ok(text) => {
                toml::from_str(&text).with_context(|| format!("cannot read {}", path.display()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Writes the file.
    #[expect(
        clippy::disallowed_methods,
        reason = "a file of the user's, that can be written again"
    )]
    pub fn write(&self, path: &Path) -> anyhow::Result<()> {
        let text = toml::to_string(self)?;
        let written = || -> io::Result<()> {
            if let Some(folder) = path.parent() {
                fs::create_dir_all(folder)?;
            }
            let new = path.with_extension("toml.new");
            fs::write(&new, text)?;
            fs::rename(&new, path)
        };
        written().with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns the node with this name, or the node of the current context. Returns no addresses if neither is set.
    pub fn find(&self, name: Option<&str>) -> anyhow::Result<Node> {
        let Some(name) = name.or(self.current.as_deref()) else {
            return Ok(Node::default());
        };
        match self.contexts.get(name) {
            Some(node) => Ok(node.clone()),
            None => bail!("there is no context '{name}'; chronosctl context list shows all"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_and_found() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a/contexts.toml");
        assert_eq!(Contexts::read(&path).unwrap(), Contexts::default());
        let node = Node {
            bootstrap: Some("b:1".into()),
            admin: None,
            command_config: Some("/etc/client.properties".into()),
        };
        let contexts = Contexts {
            current: Some("prod".into()),
            contexts: BTreeMap::from([("prod".into(), node.clone())]),
        };
        contexts.write(&path).unwrap();
        let read = Contexts::read(&path).unwrap();
        assert_eq!(read, contexts);
        assert_eq!(read.find(None).unwrap(), node);
        assert!(read.find(Some("test")).is_err());
        fs::write(&path, "current = 7").unwrap();
        assert!(Contexts::read(&path).is_err());
    }
}
