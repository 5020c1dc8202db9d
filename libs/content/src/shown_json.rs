//! JSON as pages show it: indented, and with readable letters. A search finds a text that was copied from there.

use std::borrow::Cow;

use memchr::{memchr, memmem};
use serde::de::IgnoredAny;

/// The characters that JSON has between its values.
const PUNCTUATION: &[u8; 6] = b"{}[]:,";
/// The first byte that [`compact`] writes for punctuation. UTF-8 has none of these, so a comma in a string differs from one between values.
const FIRST_MARK: u8 = 0xf8;

/// Returns JSON with letters in place of their escapes, such as `ë` for `\u00eb`. Returns other bytes as they are.
pub fn readable(bytes: &[u8]) -> Cow<'_, [u8]> {
    let escaped = memmem::find(bytes, br"\u").and_then(|_| str::from_utf8(bytes).ok());
    match escaped.filter(|text| is_json(text)) {
        Some(json) => unescape(json).into_bytes().into(),
        None => bytes.into(),
    }
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Replaces each `\u` escape whose character a JSON string can have as it is.
fn unescape(mut rest: &str) -> String {
    let mut text = String::with_capacity(rest.len());
    while let Some((before, escape)) = rest.find('\\').map(|at| rest.split_at(at)) {
        text.push_str(before);
        let (c, len) = escaped_char(escape).unwrap_or(('\\', 1));
        text.push(c);
        rest = escape.split_at(len).1;
        // The second backslash of a pair begins no escape.
        if let Some(behind) = rest.strip_prefix('\\').filter(|_| len == 1) {
            text.push('\\');
            rest = behind;
        }
    }
    text + rest
}

/// Returns the character of the escape at the start of a text, and the length of that escape.
fn escaped_char(text: &str) -> Option<(char, usize)> {
    const UNIT_LEN: usize = r"\u0000".len();
    let units = [0, UNIT_LEN].into_iter().map_while(|at| {
        let digits = text.get(at..at + UNIT_LEN)?.strip_prefix(r"\u")?;
        u16::from_str_radix(digits, 16).ok()
    });
    let c = char::decode_utf16(units).next()?.ok()?;
    (!c.is_control() && !matches!(c, '"' | '\\')).then_some((c, c.len_utf16() * UNIT_LEN))
}

/// Returns a part of JSON with readable letters, with marks for its punctuation, and without the white space around that.
fn compact(text: &str, mut is_in_string: bool) -> Vec<u8> {
    let (mut out, mut is_escaped) = (Vec::with_capacity(text.len()), false);
    for byte in unescape(text).bytes() {
        if is_in_string {
            is_in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
            out.push(byte);
        } else if let Some((_, mark)) =
            (PUNCTUATION.iter().zip(FIRST_MARK..=u8::MAX)).find(|(sign, _)| **sign == byte)
        {
            out.truncate(out.trim_ascii_end().len());
            out.push(mark);
        } else if !byte.is_ascii_whitespace() || out.last().is_none_or(|last| *last < FIRST_MARK) {
            is_in_string = byte == b'"';
            out.push(byte);
        }
    }
    out
}

/// A searched text that may be a part of JSON.
#[derive(Clone, Debug)]
pub(crate) struct Fragment {
    /// The compact text for each place at which it can begin: between values, in a string, or behind punctuation.
    readings: Vec<Vec<u8>>,
    has_punctuation: bool,
}

impl Fragment {
    pub(crate) fn new(text: &str) -> Self {
        let mut readings = vec![compact(text, false), compact(text, true)];
        // A copied line begins with its indentation.
        if text.starts_with(' ') && !text.trim().is_empty() {
            readings
                .extend(["{", "[", ",", ":"].map(|sign| compact(&[sign, text].concat(), false)));
        }
        Self {
            has_punctuation: readings.iter().flatten().any(|byte| *byte >= FIRST_MARK),
            readings,
        }
    }

    /// Returns whether bytes are JSON that has the text with another layout, or with other escapes.
    pub(crate) fn is_in(&self, bytes: &[u8]) -> bool {
        let may_differ = matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'[' | b'"'))
            && (self.has_punctuation || memchr(b'\\', bytes).is_some());
        may_differ
            && str::from_utf8(bytes).is_ok_and(|text| {
                let json = compact(text, false);
                let mut readings = self.readings.iter();
                readings.any(|part| memmem::find(&json, part).is_some()) && is_json(text)
            })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn letters_become_readable_and_json_keeps_its_meaning() {
        let json = br#"["Zo\u00eb M\u00FCller \ud83d\ude00\u003c", "\\u00eb \\\u00eb \u0022\u005c\u000a"]"#;
        let shown = readable(json);
        assert_eq!(
            str::from_utf8(&shown).unwrap(),
            r#"["Zoë Müller 😀<", "\\u00eb \\ë \u0022\u005c\u000a"]"#
        );
        let value = |json| serde_json::from_slice::<Value>(json).unwrap();
        assert_eq!(value(&shown), value(json));
        for kept in [&br"[INFO] C:\u00eb"[..], br#""\ud83d x""#, b"\xff\\u00eb"] {
            assert_eq!(readable(kept), kept);
        }
    }

    #[test]
    fn the_layout_matters_only_within_strings() {
        let compact = br#"{"id":42,"by":{"name":"Zo\u00eb"},"note":"a,b AnnLee","n":[1,2]}"#;
        for text in [
            r#""id": 42"#,
            r#"id": 42,   "by": {  "name": "Zoë""#,
            r#""Zoë""#,
            "[ 1, 2 ]",
            r#"  "id": 42,"#,
            "    2",
        ] {
            assert!(Fragment::new(text).is_in(compact), "{text}");
        }
        for text in ["a, b", "Ann Lee", " Lee", r#""id": 4 2"#, r#""id": "42""#] {
            assert!(!Fragment::new(text).is_in(compact), "{text}");
        }
        assert!(Fragment::new(r#""id":42"#).is_in(b"{\n  \"id\" : 42\n}"));
        assert!(!Fragment::new("a,b").is_in(b"[INFO] a, b"));
    }
}
