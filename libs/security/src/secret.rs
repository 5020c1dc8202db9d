//! Secrets: a type that cannot be printed, and the settings that name one as `file:PATH` or `env:NAME`.

use std::fmt;

/// A password or a key. It has no `Display` and no `Serialize`, and `Debug` leaves it out.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the text, for the code that checks or sends it.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

/// Returns whether a value names the place that it is read from.
pub fn is_reference(value: &str) -> bool {
    value.starts_with("file:") || value.starts_with("env:")
}

/// Returns the content of the file or variable that `value` names, or else `value`. `environment` returns the value of an environment variable.
/// Blocks on the disk.
pub fn read(value: &str, environment: impl Fn(&str) -> Option<String>) -> Result<Secret, String> {
    if let Some(path) = value.strip_prefix("file:") {
        let text = std::fs::read_to_string(path);
        let text = text.map_err(|error| format!("cannot read {path}: {error}"))?;
        // Editors add a byte order mark and a last line break, which are not part of the secret.
        let text = text.trim_start_matches('\u{feff}');
        Ok(Secret::new(text.trim_end_matches(['\r', '\n'])))
    } else if let Some(name) = value.strip_prefix("env:") {
        let text = environment(name).map(Secret);
        text.ok_or_else(|| format!("the environment variable {name} is not set"))
    } else {
        Ok(Secret::new(value))
    }
}
