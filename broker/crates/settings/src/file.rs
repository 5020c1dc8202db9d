//! Reads a settings file: TOML, or Java's properties if its name ends with `.properties`.

use std::{collections::BTreeMap, path::Path};

/// Returns the settings of a file by name, or why it cannot be read. No error quotes a line, because it can have a password.
pub(super) fn read(path: &Path) -> Result<BTreeMap<String, String>, String> {
    if path.extension().is_some_and(|end| end == "properties") {
        let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
        let settings = security::properties::parse(&bytes).map_err(|error| error.to_string())?;
        return check_properties(&settings).map(|()| settings);
    }
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = before.filter(|byte| *byte == b'\n').count() + 1;
        let advice = match security::properties::parse(text.as_bytes()) {
            Ok(_) => "; put texts in quotes, or end the name of a file in Kafka's format with .properties",
            Err(_) => "",
        };
        format!("TOML parse error at line {line}: {}{advice}", error.message())
    })?;
    flatten(&table)
}

/// Refuses a line of a private key that has become a name, and placeholders of Kafka's config providers, which would become secrets.
fn check_properties(settings: &BTreeMap<String, String>) -> Result<(), String> {
    for (name, value) in settings {
        if !name.contains('.') && name.contains(char::is_uppercase) {
            return Err(
                "a line is no setting; a value continues in the next line only after a backslash"
                    .into(),
            );
        }
        if value
            .split_once("${")
            .is_some_and(|(_, rest)| rest.contains(':') && rest.contains('}'))
        {
            return Err(format!(
                "{name} has a placeholder of a config provider, which is not replaced here; remove the line, and set its variable with CHRONOS_"
            ));
        }
    }
    Ok(())
}

/// Returns the settings of a file by name: `a.b = 1`, `"a.b" = 1` and `[a] b = 1` set the same one.
fn flatten(table: &toml::Table) -> Result<BTreeMap<String, String>, String> {
    let mut flat = BTreeMap::new();
    let mut tables = vec![(String::new(), table)];
    while let Some((prefix, table)) = tables.pop() {
        for (name, value) in table {
            let key = format!("{prefix}{name}");
            if let toml::Value::Table(inner) = value {
                tables.push((format!("{key}."), inner));
                continue;
            }
            let text = text_of(value).ok_or_else(|| {
                format!("{key}: expected text, a number, true, false, or a list of these")
            })?;
            if flat.insert(key.clone(), text).is_some() {
                return Err(format!("{key} is given twice; keep one of them"));
            }
        }
    }
    Ok(flat)
}

/// Returns a value as text, as it would be written in a variable or after `--set`: lists are separated by commas.
fn text_of(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Array(items) => {
            let items: Option<Vec<String>> = items.iter().map(text_of).collect();
            Some(items?.join(","))
        }
        toml::Value::Table(_) => None,
        other => Some(other.to_string()),
    }
}
