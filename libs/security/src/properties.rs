//! Parses a properties file of a client or a broker, as Java or kcat read it.
//!
//! Errors name lines by their numbers and never quote them, because any line can have a password.

use std::{collections::BTreeMap, str::Chars};

use anyhow::{Context, bail};

/// Settings that only librdkafka has. Its tools take backslashes as they are, while Java's clients take them as escapes.
const WITHOUT_ESCAPES: [&str; 2] = ["sasl.username", "sasl.password"];

/// The settings of a file by name.
pub type Properties = BTreeMap<String, String>;

/// Parses a file. If a setting is given twice, the last value counts.
pub fn parse(bytes: &[u8]) -> anyhow::Result<Properties> {
    let text = decode(bytes).context("this is not text in UTF-8; save the file as UTF-8")?;
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut lines = (1..).zip(text.split(['\n', '\r']).map(str::trim));
    let mut properties = Properties::new();
    while let Some((number, line)) = lines.next() {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let (key, value) = line.split_once(['=', ':']).unwrap_or_default();
        let (key, mut value) = (key.trim(), value.trim().to_owned());
        if key.is_empty() || !key.chars().all(common::is_name_char) {
            bail!(
                "line {number} is not NAME=VALUE; a value continues in the next line only after a backslash"
            );
        }
        if !WITHOUT_ESCAPES.contains(&key) {
            while is_continued(&value) {
                value.pop();
                value.extend(lines.next().map(|(_, line)| line));
            }
            value = unescape(value.trim()).with_context(|| {
                format!(
                    "line {number} has \\u without a character's code; write a backslash as \\\\"
                )
            })?;
        }
        if value.contains('\0') {
            bail!("line {number} has a zero byte; remove it");
        }
        properties.insert(key.to_owned(), value);
    }
    Ok(properties)
}

/// Decodes UTF-8, or UTF-16 as Windows PowerShell writes it.
fn decode(bytes: &[u8]) -> Option<String> {
    let Some(pairs) = bytes.strip_prefix(&[0xff, 0xfe]) else {
        return String::from_utf8(bytes.to_vec()).ok();
    };
    let units = pairs.as_chunks().0.iter().copied().map(u16::from_le_bytes);
    String::from_utf16(&units.collect::<Vec<_>>()).ok()
}

/// Returns whether a value ends with a backslash that is not escaped.
fn is_continued(value: &str) -> bool {
    value.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1
}

/// Replaces Java's escapes.
fn unescape(value: &str) -> Option<String> {
    let (mut units, mut chars) = (Vec::new(), value.chars());
    while let Some(c) = chars.next() {
        let c = match (c, c == '\\') {
            (c, false) => c,
            (_, true) => match chars.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'u' => {
                    let digits: String = chars.by_ref().take(4).collect();
                    units.push(u16::from_str_radix(&digits, 16).ok()?);
                    continue;
                }
                other => other,
            },
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

/// Returns the options of a value of `sasl.jaas.config`: `MODULE required NAME="VALUE" …;`. Returns `None` if a quote is not closed.
pub fn jaas_options(text: &str) -> Option<Properties> {
    let (mut options, mut rest) = (Properties::new(), text);
    while let Some((before, after)) = rest.split_once('=') {
        let mut chars = after.trim_start().chars();
        let value = jaas_value(&mut chars)?;
        options.insert(before.split_whitespace().last()?.to_owned(), value);
        rest = chars.as_str();
    }
    Some(options)
}

/// Reads a word, or a text in quotes.
fn jaas_value(chars: &mut Chars<'_>) -> Option<String> {
    let first = chars.next()?;
    if !['"', '\''].contains(&first) {
        let rest = chars.take_while(|c| !c.is_whitespace() && *c != ';');
        return Some([first].into_iter().chain(rest).collect());
    }
    let mut value = String::new();
    loop {
        match chars.next()? {
            '\\' => value.push(chars.next()?),
            c if c == first => return Some(value),
            c => value.push(c),
        }
    }
}
