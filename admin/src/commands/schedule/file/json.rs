//! Finds the fields of timers in JSON lines.

use std::{fmt, io};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{
    fields::{Fields, Name},
    lines::{Line, Lines},
};

/// The members of an object in their order, also those with the same name.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// Returns the next line that is neither empty nor a comment.
pub(super) fn next_line(lines: &mut Lines) -> io::Result<Option<Line<String>>> {
    let is_skipped = |text: &String| text.trim().is_empty() || text.trim_start().starts_with('#');
    loop {
        match lines.next()? {
            Some(line) if line.content.as_ref().is_ok_and(is_skipped) => {}
            line => return Ok(line),
        }
    }
}

pub(super) fn next(lines: &mut Lines) -> io::Result<Option<Line<Fields>>> {
    Ok(next_line(lines)?.map(|line| line.and_then(|text| fields(text.trim_end()))))
}

fn fields(text: &str) -> Result<Fields, String> {
    let Members(members) = serde_json::from_str(text).map_err(|error| not_json(&error))?;
    let mut fields = Fields::default();
    for (name, value) in members {
        fields.add(Name::parse(&name)?, text_of(value)?)?;
    }
    Ok(fields)
}

/// Reads headers: an object, or a list of pairs.
pub(super) fn headers(text: &str) -> Result<Vec<(String, Option<String>)>, String> {
    let members = serde_json::from_str(text).map(|Members(members)| members);
    let members: Vec<_> = members
        .or_else(|_| serde_json::from_str(text))
        .map_err(|_| r#"is not JSON like {"name": "value"} or [["name", "value"]]"#)?;
    let headers = members.into_iter();
    headers
        .map(|(name, value)| Ok((name, text_of(value)?)))
        .collect()
}

/// Returns the text of a string, and any other value as the file has it: its numbers keep their digits.
fn text_of(value: &RawValue) -> Result<Option<String>, String> {
    match value.get() {
        "null" => Ok(None),
        text if text.starts_with('"') => {
            serde_json::from_str(text).map_err(|error| not_json(&error))
        }
        other => Ok(Some(other.to_owned())),
    }
}

fn not_json(error: &serde_json::Error) -> String {
    let why = error.to_string().replace(" line 1 column ", " column ");
    format!("the line is not a JSON object: {why}")
}
