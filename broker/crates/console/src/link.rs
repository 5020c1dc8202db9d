//! Addresses of pages, and the parameters of queries and forms. Their values are bytes, because keys need not be text.

use std::{borrow::Cow, collections::BTreeMap, fmt, str::FromStr};

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

use crate::{Error, Result};

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b':')
    .remove(b',');
/// Further parameters are ignored. No form has as many.
const PARAMS_MAX: usize = 64;
/// The chosen rows of a list. Each checkbox sends this parameter, so its values are joined.
pub(crate) const POSITIONS: &str = "positions";

/// Values by name. An empty value is the same as none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Params(BTreeMap<String, Bytes>);

impl Params {
    /// Reads a query, or the body of a form.
    pub(crate) fn parse(encoded: &[u8]) -> Self {
        let decode = |part: Option<&[u8]>| -> Vec<u8> {
            let spaced = part
                .into_iter()
                .flatten()
                .map(|b| if *b == b'+' { b' ' } else { *b });
            percent_decode(&spaced.collect::<Vec<_>>()).collect()
        };
        let pairs = encoded
            .split(|byte| *byte == b'&')
            .take(PARAMS_MAX)
            .map(|pair| {
                let mut parts = pair.splitn(2, |byte| *byte == b'=');
                let name = String::from_utf8_lossy(&decode(parts.next())).into_owned();
                (name, decode(parts.next()))
            });
        let mut all = BTreeMap::<String, Bytes>::new();
        for (name, value) in pairs {
            let earlier = all.get(&name).filter(|_| name == POSITIONS);
            let joined = earlier.map(|earlier| [&earlier[..], b",", &value].concat());
            all.insert(name, joined.unwrap_or(value).into());
        }
        Self(all)
    }

    /// Adds the values of `newer`. They replace those with the same names, also if they are empty.
    pub(crate) fn merge(&mut self, newer: Self) {
        self.0.extend(newer.0);
    }

    /// Returns whether [`Self::parse`] would ignore some of these parameters.
    pub(crate) fn are_too_many(&self) -> bool {
        self.0.len() > PARAMS_MAX
    }

    pub(crate) fn set(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.0
            .insert(name.to_owned(), Bytes::copy_from_slice(value.as_ref()));
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        !self.bytes(name).is_empty()
    }

    pub(crate) fn bytes(&self, name: &str) -> &[u8] {
        self.0.get(name).map_or(&[], |value| value)
    }

    pub(crate) fn optional(&self, name: &str) -> Option<Bytes> {
        self.0.get(name).filter(|value| !value.is_empty()).cloned()
    }

    /// Returns a value as it was typed.
    pub(crate) fn text(&self, name: &str) -> Cow<'_, str> {
        String::from_utf8_lossy(self.bytes(name))
    }

    /// Returns a value without the spaces that a paste may have added.
    pub(crate) fn word(&self, name: &str) -> String {
        self.text(name).trim().to_owned()
    }

    /// Returns a value that must not be empty, without spaces around it.
    pub(crate) fn required(&self, name: &str) -> Result<String> {
        let word = Some(self.word(name)).filter(|word| !word.is_empty());
        word.ok_or_else(|| Error::invalid(format!("{name} is required")))
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let word = self.word(name);
        let number = (!word.is_empty()).then(|| word.parse()).transpose();
        number.map_err(|_| Error::invalid(format!("{name}: '{word}' is not a valid whole number")))
    }

    pub(crate) fn required_number<T: FromStr>(&self, name: &str) -> Result<T> {
        self.number(name)?
            .ok_or_else(|| Error::invalid(format!("{name} is required")))
    }

    /// Returns pairs of a partition and an offset, which are written as `0:17,1:4`.
    pub(crate) fn positions(&self, name: &str) -> Result<Vec<(i32, i64)>> {
        let positions: Option<_> = self
            .word(name)
            .split_terminator(',')
            .map(position)
            .collect();
        positions.ok_or_else(|| {
            Error::invalid(format!(
                "{name}: write PARTITION:OFFSET, separated by commas"
            ))
        })
    }
}

/// Reads `PARTITION:OFFSET`.
pub(crate) fn position(text: &str) -> Option<(i32, i64)> {
    let (partition, offset) = text.split_once(':')?;
    Some((partition.parse().ok()?, offset.parse().ok()?))
}

/// Writes positions as [`Params::positions`] reads them.
pub(crate) fn positions(all: impl IntoIterator<Item = (i32, i64)>) -> String {
    let all = all
        .into_iter()
        .map(|(partition, offset)| format!("{partition}:{offset}"));
    all.collect::<Vec<_>>().join(",")
}

impl fmt::Display for Params {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let set = self.0.iter().filter(|(_, value)| !value.is_empty());
        for (index, (name, value)) in set.enumerate() {
            let (name, value) = (
                percent_encode(name.as_bytes(), ENCODED),
                percent_encode(value, ENCODED),
            );
            write!(f, "{}{name}={value}", if index > 0 { "&" } else { "" })?;
        }
        Ok(())
    }
}

/// The address of a page of the console. It is relative, and cookies have no path, so that both work below any prefix of a proxy.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    /// The part behind `/ui/`.
    path: String,
    pub(crate) params: Params,
}

impl Link {
    pub(crate) fn new(path: &str, params: Params) -> Self {
        Self {
            path: path.to_owned(),
            params,
        }
    }

    pub(crate) fn to(path: &str) -> Self {
        Self::new(path, Params::default())
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn with(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.params.set(name, value);
        self
    }

    pub(crate) fn with_number(self, name: &str, number: impl Into<i64>) -> Self {
        self.with(name, number.into().to_string())
    }

    pub(crate) fn without(self, names: &[&str]) -> Self {
        names.iter().fold(self, |link, name| link.with(name, ""))
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let query = self.params.to_string();
        let mark = if query.is_empty() { "" } else { "?" };
        write!(f, "./{}{mark}{query}", self.path)
    }
}

/// Reads an address that came in a parameter. Anything but a page of the console becomes the first page.
pub(crate) fn own_link(address: &str) -> Link {
    let rest = address
        .strip_prefix("./")
        .or(address.strip_prefix("/ui/"))
        .unwrap_or_default();
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    if !path
        .bytes()
        .all(|byte| byte.is_ascii_lowercase() || byte == b'-')
        || path.starts_with("log")
    {
        return Link::to("");
    }
    Link::new(path, Params::parse(query.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_survive_a_link() {
        let bytes: Vec<u8> = (0..=255).collect();
        let address = Link::to("held")
            .with("key", &bytes)
            .with("empty", "")
            .to_string();
        assert!(!address.contains(['"', '<', ' ', '#', '\'', '+']) && !address.contains("empty"));
        assert_eq!(own_link(&address).params.bytes("key"), bytes);
        assert_eq!(Params::parse(b"a=1+%2B%zz&b").text("a"), "1 +%zz");
    }

    #[test]
    fn a_redirect_stays_in_the_console() {
        for other in [
            "//example.com",
            "https://example.com/ui/",
            "/ui/../metrics",
            "/ui/\r\nx",
            "/ui/logout",
        ] {
            assert_eq!(own_link(other).to_string(), "./", "{other}");
        }
    }
}
