//! Shows keys, values and headers: JSON indented and with readable letters, other text as it is, and other bytes in hex. Long ones are cut.

use std::fmt::Write;

use maud::{Markup, html};
use output::escape;

use serde::de::IgnoredAny;

use super::{
    numbers,
    parts::{self, Tone},
};
use crate::{
    Link, Visit,
    decoding::{self, Content, PREVIEW_BYTES},
};

/// The most bytes of a name. Topics have fewer.
const NAME_BYTES_MAX: usize = 256;
/// The most bytes that the page of a record has of a value, a key and a header. In hex, a byte takes four characters.
pub const VALUE_BYTES_MAX: usize = 12_000;
const KEY_BYTES_MAX: usize = 1_000;
const HEADER_BYTES_MAX: usize = 200;
const HEADERS_MAX: usize = 40;
const HEX_LINE_BYTES: usize = 16;

/// Returns the first bytes as text; `None` if they are not text. The cut may fall into a character.
fn text_of(bytes: &[u8], max: usize) -> Option<&str> {
    let first = bytes.get(..max).unwrap_or(bytes);
    let text = match std::str::from_utf8(first) {
        Ok(text) => text,
        Err(error) if error.error_len().is_none() && bytes.len() > max => {
            first.utf8_chunks().next()?.valid()
        }
        Err(_) => return None,
    };
    (!text.contains('\0')).then_some(text)
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    let pairs: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    pairs.join(" ")
}

/// Returns a name on one line, without control characters.
pub(crate) fn name(text: &str) -> String {
    let (first, rest) = text.split_at(text.floor_char_boundary(NAME_BYTES_MAX));
    format!(
        "{}{}",
        escape::line(first),
        if rest.is_empty() { "" } else { "…" }
    )
}

fn line(bytes: Option<&[u8]>, max: usize) -> Markup {
    let bytes = bytes.map(content::readable);
    let bytes = bytes.as_deref();
    html! {
        @match bytes.map(|bytes| (bytes, text_of(bytes, max))) {
            None => span.muted { "null" },
            Some(([], _)) => span.muted { "empty" },
            Some((bytes, Some(text))) => code { (escape::line(text)) @if bytes.len() > max { "…" } },
            Some((bytes, None)) => {
                span.muted { "hex " }
                code { (hex(bytes.get(..max / 3).unwrap_or(bytes))) @if bytes.len() > max / 3 { "…" } }
            },
        }
    }
}

/// Returns the start of a key or a value, for a list.
pub(crate) fn preview(bytes: Option<&[u8]>) -> Markup {
    line(bytes, PREVIEW_BYTES)
}

/// Returns the key, the value and the headers of a record. `download` is the address of the whole record.
pub(crate) async fn record(visit: &Visit, mut record: impl Content, download: &Link) -> Markup {
    let len = record.parts().1.as_ref().map(bytes::Bytes::len);
    let format = decoding::decode(visit, &mut record).await;
    let (key, value, headers) = record.parts();
    let (key, value) = (key.as_deref(), value.as_deref());
    let (kind, shown, is_cut) = value.map_or(("null", Markup::default(), false), block);
    let extra = html! {
        (parts::badge(Tone::Plain, format.clone().ok().flatten().unwrap_or(kind)))
        @if let Some(len) = len {
            span.muted { (numbers::bytes(len)) }
            a.button.small href=(download) { "Download value" }
        }
    };
    let body = html! {
        @if value.is_some() { pre tabindex="0" { (shown) } } @else { p.padded.muted { "The record has no value." } }
        @if is_cut { p.padded.muted { "This is only the start. " a href=(download) { "Download the whole value" } "." } }
    };
    let rows = html! {
        tr { th scope="row" { "Key" } td.wrap { (line(key, KEY_BYTES_MAX)) } }
        @for header in headers.iter().take(HEADERS_MAX) {
            tr { th.wrap scope="row" { (preview(Some(header.key.as_bytes()))) } td.wrap { (line(header.value.as_deref(), HEADER_BYTES_MAX)) } }
        }
        @if headers.len() > HEADERS_MAX { tr { td.muted colspan="2" { (numbers::counted(headers.len() - HEADERS_MAX, "more header")) } } }
    };
    let whole = html! { a.button.small href=(download.clone().with("as", "json")) { "Download all as JSON" } };
    html! {
        (not_decoded(format.as_ref().err()))
        (parts::card("value", "Value", &extra, Ok(body)))
        (parts::card("headers", "Key and headers", &whole, Ok(parts::table("Key and headers of the record", &["Name", "Value"], &rows))))
    }
}

/// Says why a key or a value with a schema id is shown as bytes.
pub(crate) fn not_decoded(why: Option<&crate::Error>) -> Markup {
    html! { @if let Some(why) = why { p.notice.warning { "Shown as bytes: " (parts::sentence(&why.message)) "." } } }
}

/// Returns the kind of a value, its start, and whether there is more.
fn block(bytes: &[u8]) -> (&'static str, Markup, bool) {
    let bytes = &*content::readable(bytes);
    let Some(text) = text_of(bytes, VALUE_BYTES_MAX) else {
        let first = bytes.get(..VALUE_BYTES_MAX / 4).unwrap_or(bytes);
        return (
            "binary",
            html! { samp { (hex_dump(first)) } },
            first.len() < bytes.len(),
        );
    };
    let is_json = text.trim_start().starts_with(['{', '['])
        && serde_json::from_slice::<IgnoredAny>(bytes).is_ok();
    if !is_json {
        return (
            "text",
            html! { (escape::lines(text)) },
            text.len() < bytes.len(),
        );
    }
    let (indented, is_cut) = indent(text);
    let lines = html! {
        @for line in escape::lines(&indented).lines() {
            // A member's name ends at the first `": `. A wrong guess within a string only moves the emphasis.
            @match line.find("\": ").map(|end| line.split_at(end + 1)) {
                Some((member, rest)) => { b { (member) } (rest) },
                None => (line),
            }
            "\n"
        }
    };
    ("JSON", lines, is_cut || text.len() < bytes.len())
}

/// Indents the start of valid JSON, and returns whether the result was cut. A parser would round numbers, and drop repeated names.
fn indent(json: &str) -> (String, bool) {
    let (mut out, mut depth) = (String::new(), 0_usize);
    let (mut is_in_string, mut is_escaped) = (false, false);
    let new_line = |out: &mut String, depth| {
        out.extend(["\n"].into_iter().chain(std::iter::repeat_n("  ", depth)));
    };
    for c in json.chars() {
        if out.len() > VALUE_BYTES_MAX {
            return (out, true);
        }
        if is_in_string {
            is_in_string = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
            out.push(c);
            continue;
        }
        let is_first = out.ends_with(['{', '[']);
        match c {
            ' ' | '\t' | '\r' | '\n' => continue,
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                if !is_first {
                    new_line(&mut out, depth);
                }
            }
            _ if is_first => new_line(&mut out, depth),
            _ => {}
        }
        out.push(c);
        match c {
            '"' => is_in_string = true,
            '{' | '[' => depth += 1,
            ':' => out.push(' '),
            ',' => new_line(&mut out, depth),
            _ => {}
        }
    }
    (out, false)
}

fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (number, line) in bytes.chunks(HEX_LINE_BYTES).enumerate() {
        let shown = |byte: &u8| {
            if byte.is_ascii_graphic() {
                char::from(*byte)
            } else {
                '.'
            }
        };
        let text: String = line.iter().map(shown).collect();
        // Writing to a String cannot fail.
        let _ = writeln!(
            dump,
            "{:04x}  {:47}  {text}",
            number * HEX_LINE_BYTES,
            hex(line)
        );
    }
    dump
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_numbers_strings_and_repeated_names() {
        let json = r#"{"a":12345678901234567890.10, "a":[ ],"b":["x\\",{"c":"\",{"}]}"#;
        let expected = "{\n  \"a\": 12345678901234567890.10,\n  \"a\": [],\n  \"b\": [\n    \"x\\\\\",\n    {\n      \"c\": \"\\\",{\"\n    }\n  ]\n}";
        assert_eq!(indent(json), (expected.to_owned(), false));
    }

    #[test]
    fn the_text_of_a_page_is_readable_and_finds_its_record() {
        let json = br#"{"id":42,"name":"Zo\u00eb \u003cb\u003e \u202e"}"#;
        assert!(preview(Some(json)).0.contains(r"Zoë &lt;b&gt; \u202e"));
        assert!(block(json).1.0.contains(r"Zoë &lt;b&gt; \u202e"));
        let (page, _) = indent(str::from_utf8(&content::readable(json)).unwrap());
        for line in escape::lines(&page).lines() {
            let matcher = content::Matcher::new(line, "").unwrap().unwrap();
            let registry = content::Registry::default();
            let found = matcher.matches(&registry, None, Some(json), std::iter::empty());
            assert_eq!(found, Ok(true), "{line}");
        }
    }

    #[test]
    fn a_value_of_any_kind_stays_small_and_stays_text() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        let values = [
            ("JSON", deep.into_bytes()),
            (
                "text",
                "a".bytes().chain("ä<".repeat(100_000).bytes()).collect(),
            ),
            ("binary", vec![0xff; 100_000]),
        ];
        for (expected, value) in values {
            let (kind, shown, is_cut) = block(&value);
            assert_eq!((kind, is_cut), (expected, true));
            let text = shown
                .0
                .trim_start_matches("<samp>")
                .trim_end_matches("</samp>");
            assert!(text.len() < 50_000 && !text.contains('<'), "{kind}");
        }
        assert_eq!(
            preview(Some("<i>\u{202e}\n".as_bytes())).0,
            r"<code>&lt;i&gt;\u202e\n</code>"
        );
    }
}
