//! Writes headers as the lines of a text field, and reads them back without a loss.
//!
//! ```text
//! trace=4bf9               a value that is text
//! __value_schema_id hex 01 c8
//! note null
//! "a\u003db" hex 78        a name that needs escapes is a JSON string
//! ```
//! Only the first form has an equals sign.

use proto::admin::v1 as pb;

use crate::{Error, Result, view::payload::hex};

pub(super) const EXAMPLE: &str = "One on each line: NAME=VALUE, NAME hex 00 ff, or NAME null";
/// A paste from a file can begin with the byte order mark.
const BOM: char = '\u{feff}';

/// Returns bytes as text, if a field of a form passes them on unchanged. `allowed` has the control characters that the field can have.
pub(super) fn editable<'a>(bytes: &'a [u8], allowed: &[char]) -> Option<&'a str> {
    let text = std::str::from_utf8(bytes).ok();
    text.filter(|text| !text.contains(|c: char| c.is_control() && !allowed.contains(&c)))
}

/// Reads pairs of hex digits.
pub(super) fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.chars().filter(|c| !c.is_whitespace());
    let digits = digits.map(|c| u8::try_from(c.to_digit(16)?).ok());
    match digits.collect::<Option<Vec<_>>>()?.as_chunks() {
        (pairs, []) => Some(pairs.iter().map(|[high, low]| high << 4 | low).collect()),
        _ => None,
    }
}

pub(super) fn write<'a>(headers: impl IntoIterator<Item = &'a pb::Header>) -> String {
    let lines: Vec<_> = headers.into_iter().map(line).collect();
    lines.join("\n")
}

fn line(pb::Header { key, value }: &pb::Header) -> String {
    let is_plain =
        !key.is_empty() && !key.contains(|c: char| c.is_control() || c == '=' || c == BOM);
    let text = value.as_deref().and_then(|value| editable(value, &['\t']));
    if let Some(text) = text.filter(|_| is_plain) {
        return format!("{key}={text}");
    }
    let name = if is_plain && !key.contains(|c: char| c.is_whitespace() || c == '"') {
        key.clone()
    } else {
        let quoted = serde_json::Value::from(key.as_str()).to_string();
        output::escape::line(&quoted).replace('=', r"\u003d")
    };
    match value {
        Some(value) => format!("{name} hex {}", hex(value)),
        None => format!("{name} null"),
    }
}

pub(super) fn read(text: &str) -> Result<Vec<pb::Header>> {
    let lines = text.trim_start_matches(BOM).lines();
    let parsed = lines.filter(|line| !line.trim().is_empty()).map(|line| {
        parse(line).ok_or_else(|| {
            Error::invalid(format!(
                "headers: '{line}' is not NAME=VALUE, NAME hex 00 ff, or NAME null"
            ))
        })
    });
    parsed.collect()
}

fn parse(line: &str) -> Option<pb::Header> {
    if let Some((key, value)) = line.split_once('=') {
        return (!key.is_empty()).then(|| super::header(key, value.to_owned()));
    }
    let line = line.trim();
    let (key, rest) = if line.starts_with('"') {
        let (quoted, rest) = line.split_at(line.rfind('"')? + 1);
        (serde_json::from_str(quoted).ok()?, rest)
    } else {
        let (key, rest) = line.split_once(' ')?;
        (key.to_owned(), rest)
    };
    let value = match rest.trim_start() {
        "null" => None,
        rest => Some(from_hex(rest.strip_prefix("hex")?)?.into()),
    };
    Some(pb::Header { key, value })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn each_header_survives_the_field_in_its_order() {
        let names = [
            "\u{feff}a",
            "a",
            "",
            " ",
            "a=b",
            "a null",
            "\"q\"",
            "x\r\n\u{85}",
            "ä",
        ];
        let values = [
            &b"v"[..],
            b"",
            b" a=b\t",
            b"a\nb",
            b"\0\xff",
            b"hex 00",
            b"null",
        ];
        let values = values.map(Bytes::from_static).map(Some);
        let mut headers = Vec::new();
        for key in names {
            headers.extend(values.iter().chain([&None]).map(|value| pb::Header {
                key: key.into(),
                value: value.clone(),
            }));
        }
        // Browsers send each line break as CR LF.
        assert_eq!(
            read(&write(&headers).replace('\n', "\r\n")).unwrap(),
            headers
        );
    }

    #[test]
    fn other_lines_are_refused() {
        for line in [
            "a", "=b", "a b", "a hex 0", "a hex zz", "a null 0", "\"a null",
        ] {
            assert!(read(line).is_err(), "{line}");
        }
    }
}
