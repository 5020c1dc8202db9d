//! Shows records in JSON and YAML: as text, and also in base64 if they are not UTF-8.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::Serialize;

/// A header's name and value; the value may be null.
type Header = (String, Option<String>);

/// Key, value and headers of a record. Rows include it by `#[serde(flatten)]`.
#[derive(Debug, Serialize)]
pub struct Content {
    /// The key as text.
    pub key: Option<String>,
    /// The value as text.
    pub value: Option<String>,
    /// The headers with their values as text.
    pub headers: Vec<Header>,
    /// The key's bytes, if they are not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The value's bytes, if they are not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// All headers with their values' bytes, if one of the values is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    headers_base64: Option<Vec<Header>>,
}

impl Content {
    /// Copies a record's bytes.
    pub fn new<'a>(
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
    ) -> Self {
        let headers: Vec<_> = headers.collect();
        let is_text = headers.iter().all(|(_, value)| value.is_none_or(is_utf8));
        Self {
            key: key.map(lossy),
            value: value.map(lossy),
            key_base64: key.and_then(base64_unless_text),
            value_base64: value.and_then(base64_unless_text),
            headers_base64: (!is_text).then(|| shown(&headers, base64)),
            headers: shown(&headers, lossy),
        }
    }
}

/// Returns bytes in base64 if they are not UTF-8.
pub fn base64_unless_text(bytes: &[u8]) -> Option<String> {
    (!is_utf8(bytes)).then(|| base64(bytes))
}

/// Returns bytes in base64.
pub fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

fn is_utf8(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok()
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn shown(headers: &[(&str, Option<&[u8]>)], show: fn(&[u8]) -> String) -> Vec<Header> {
    let headers = headers.iter();
    headers
        .map(|(name, value)| ((*name).to_owned(), value.map(show)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn bytes_that_are_not_text_are_restored_from_base64() {
        let headers = [("a", Some(&b"b"[..])), ("n", None)];
        let text = Content::new(
            Some(b"k"),
            Some("\u{fffd}\n".as_bytes()),
            headers.into_iter(),
        );
        assert_eq!(
            serde_json::to_value(text).unwrap(),
            json!({"key": "k", "value": "\u{fffd}\n", "headers": [["a", "b"], ["n", null]]})
        );
        let headers = [
            ("a", Some(&b"b"[..])),
            ("n", None),
            ("x", Some(&b"\xff"[..])),
        ];
        let bytes = Content::new(Some(b"\x80"), Some(b"\x93\x01\xcd"), headers.into_iter());
        assert_eq!(
            serde_json::to_value(bytes).unwrap(),
            json!({
                "key": "\u{fffd}", "value": "\u{fffd}\u{1}\u{fffd}",
                "headers": [["a", "b"], ["n", null], ["x", "\u{fffd}"]],
                "key_base64": "gA==", "value_base64": "kwHN",
                "headers_base64": [["a", "Yg=="], ["n", null], ["x", "/w=="]],
            })
        );
    }
}
