//! Decodes and searches the content of records, as the console does.

use std::{
    borrow::Cow,
    env,
    sync::{LazyLock, Once},
};

use anyhow::anyhow;
use clap::Args;
use content::{Matcher, Part, Registry};
use security::secret::Secret;

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.trim().is_empty())
}

static URL: LazyLock<Option<String>> = LazyLock::new(|| variable("CHRONOS_SCHEMA_REGISTRY_URL"));
pub(super) static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    Registry::new(
        URL.as_deref(),
        variable("CHRONOS_SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO").map(Secret::new),
    )
});

/// The options that search the content of records.
#[derive(Clone, Debug, Args, Default)]
pub struct ContentFilter {
    /// Records whose key, value or headers contain this text
    #[arg(long, value_name = "TEXT")]
    pub(super) contains: Option<String>,
    /// Records with this JSON field, such as customer.id=42
    #[arg(long, value_name = "PATH=VALUE")]
    pub(super) field: Option<String>,
}

impl ContentFilter {
    pub(super) fn matcher(&self) -> anyhow::Result<Option<Matcher>> {
        let [contains, field] =
            [&self.contains, &self.field].map(|text| text.as_deref().unwrap_or_default());
        let matcher = Matcher::new(contains, field).map_err(|why| anyhow!("--field: {why}"))?;
        // An unset variable of a script must not select all records.
        anyhow::ensure!(
            self.contains.is_some() != contains.is_empty()
                && self.field.is_some() != field.trim().is_empty(),
            "--contains and --field must not be empty"
        );
        Ok(matcher)
    }
}

/// Fails if a search has left out records that it could not decode.
pub(super) fn check_complete(problem: Option<String>) -> anyhow::Result<()> {
    problem.map_or(Ok(()), |why| {
        Err(anyhow!("the result can lack records: {why}"))
    })
}

pub(super) fn decoded_key(bytes: &[u8]) -> Cow<'_, [u8]> {
    decoded(bytes, Part::Key)
}

pub(super) fn decoded_value(bytes: &[u8]) -> Cow<'_, [u8]> {
    decoded(bytes, Part::Value)
}

/// Returns a key or a value as JSON if the registry has its schema, and else as it is.
fn decoded(bytes: &[u8], part: Part) -> Cow<'_, [u8]> {
    static WARNING: Once = Once::new();
    match URL
        .as_ref()
        .and_then(|_| REGISTRY.decode(bytes, part).transpose())
    {
        Some(Ok(decoded)) => return decoded.json.into(),
        Some(Err(why)) => WARNING
            .call_once(|| output::warn(&format!("showing bytes that are not decoded: {why}"))),
        None => {}
    }
    bytes.into()
}
