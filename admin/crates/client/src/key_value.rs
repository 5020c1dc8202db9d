//! Arguments of the form `KEY=VALUE`.

use std::collections::BTreeSet;

use security::client_settings::without_secret;

/// Splits an argument at the first `=`.
///
/// # Errors
/// The message for the user if there is no `=`, or no key before it.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    text.split_once('=')
        .filter(|(key, _)| !key.is_empty())
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .ok_or_else(|| format!("'{}' is not NAME=VALUE", without_secret(text)))
}

/// Refuses a setting that is given twice: only one of the values could take effect.
pub fn refuse_repeated<'a>(settings: impl IntoIterator<Item = &'a String>) -> anyhow::Result<()> {
    let mut named = BTreeSet::new();
    for setting in settings {
        anyhow::ensure!(
            named.insert(setting),
            "{setting} is given twice: remove one"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_is_split_at_the_first_equals_sign() {
        assert!(key_value("=x").is_err());
        assert_eq!(key_value("a=b=c"), Ok(("a".into(), "b=c".into())));
    }
}
