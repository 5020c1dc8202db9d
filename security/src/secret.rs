//! Reads a secret that a setting names as `file:PATH` or `env:NAME`.

/// Returns the content of the file or variable that `value` names, or else `value`. `environment` returns the value of an environment variable.
/// Blocks on the disk.
pub fn read(value: &str, environment: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    if let Some(path) = value.strip_prefix("file:") {
        let text = std::fs::read_to_string(path);
        let text = text.map_err(|error| format!("cannot read {path}: {error}"))?;
        // Editors add a byte order mark and a last line break, which are not part of the secret.
        let text = text.trim_start_matches('\u{feff}');
        Ok(text.trim_end_matches(['\r', '\n']).to_owned())
    } else if let Some(name) = value.strip_prefix("env:") {
        environment(name).ok_or_else(|| format!("the environment variable {name} is not set"))
    } else {
        Ok(value.to_owned())
    }
}
