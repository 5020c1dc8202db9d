//! Reads the text of a setting as a number, a flag, an address or a folder.

use std::{net::SocketAddr, path::PathBuf, str::FromStr, time::Duration};

use crate::{ConfigError, Loaded, address};

impl Loaded {
    pub(super) fn number<T: FromStr>(&self, key: &str) -> Result<T, ConfigError> {
        self.text(key)
            .parse()
            .map_err(|_| self.invalid(key, "Not a number"))
    }

    pub(super) fn flag(&self, key: &str) -> Result<bool, ConfigError> {
        self.text(key)
            .to_ascii_lowercase()
            .parse()
            .map_err(|_| self.invalid(key, "Expected value to be either true or false"))
    }

    pub(super) fn millis(&self, key: &str) -> Result<Duration, ConfigError> {
        self.number(key).map(Duration::from_millis)
    }

    /// Returns a number; `None` if the setting is unset.
    pub(super) fn optional(&self, key: &str) -> Result<Option<i64>, ConfigError> {
        if self.text(key).is_empty() {
            return Ok(None);
        }
        self.number(key).map(Some)
    }

    pub(super) fn address(&self, key: &str) -> Result<SocketAddr, ConfigError> {
        let why = "expected ADDRESS:PORT, with an IP address or localhost";
        address::listen(self.text(key)).ok_or_else(|| self.invalid(key, why))
    }

    /// Returns the data folder.
    pub(super) fn folder(&self, key: &str) -> Result<PathBuf, ConfigError> {
        let why = match self.text(key) {
            "" => "name a folder",
            list if list.contains(',') => {
                "only one folder is supported; a comma would separate several"
            }
            folder => return Ok(folder.into()),
        };
        Err(self.invalid(key, why))
    }
}
