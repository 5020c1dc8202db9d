//! Selects records by a part of their content, or by a JSON field.

use std::collections::HashMap;

use memchr::{memchr, memmem};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::{Part, Registry, shown_json::Fragment};

/// Larger JSON is not parsed: its tree takes many times its size.
pub const JSON_BYTES_MAX: usize = 2 << 20;
/// The deepest nesting of JSON that is searched.
const DEPTH_MAX: usize = 128;
/// Headers with times and offsets that lists do not show. Their digits would match an order number by chance.
const UNSEARCHED_HEADERS: [&[u8]; 6] = [
    b"chronos-deliver-at",
    b"chronos-deliver-by",
    b"chronos-due-at",
    b"chronos-created-at",
    b"chronos-schedule-id",
    b"chronos-repeat-state",
];

/// Conditions of which each must hold in the key, the value or a header.
#[derive(Clone, Debug)]
pub struct Matcher {
    contains: Option<(String, Fragment)>,
    /// The path of a field, and its value.
    field: Option<(String, String)>,
}

impl Matcher {
    /// Reads a text and a `PATH=VALUE`, of which each can be empty; `None` if both are.
    pub fn new(contains: &str, field: &str) -> Result<Option<Self>, &'static str> {
        let field = match field.split_once('=').map(|(path, value)| {
            (
                path.trim().trim_start_matches("$.").trim_start_matches('.'),
                value.trim(),
            )
        }) {
            None if field.trim().is_empty() => None,
            None | Some(("", _)) => return Err("write PATH=VALUE, such as customer.id=42"),
            Some((path, value))
                if path.contains(['[', '*', '!', '<', '>']) || value.starts_with(['=', '\'']) =>
            {
                return Err(
                    "write PATH=VALUE, such as items.sku=A7, without brackets and other operators; a value can have double quotes",
                );
            }
            Some((path, value)) => Some((
                path.to_owned(),
                serde_json::from_str(value).unwrap_or_else(|_| value.to_owned()),
            )),
        };
        let contains =
            (!contains.is_empty()).then(|| (contains.to_owned(), Fragment::new(contains)));
        Ok((contains.is_some() || field.is_some()).then_some(Self { contains, field }))
    }

    /// Returns whether a record matches. Fails if that depends on a part that cannot be decoded. Blocks on the network.
    pub fn matches<'a>(
        &self,
        registry: &Registry,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<bool, String> {
        let mut search = Search {
            text: self.contains.as_ref(),
            field: self.field.as_ref(),
            problem: None,
        };
        let headers = headers.flat_map(|(name, value)| {
            [
                (Some(name), None),
                (value.filter(|_| !UNSEARCHED_HEADERS.contains(&name)), None),
            ]
        });
        for (bytes, part) in [(value, Some(Part::Value)), (key, Some(Part::Key))]
            .into_iter()
            .chain(headers)
        {
            let Some(bytes) = bytes else { continue };
            if matches!(bytes, b"__value_schema_id" | b"__key_schema_id")
                || bytes.starts_with(b"apicurio.") && bytes.ends_with(b"Id")
            {
                search.problem = Some("a schema id in a header is not supported".into());
            }
            let decoded = part.map_or(Ok(None), |part| registry.decode(bytes, part));
            let decoded = decoded.unwrap_or_else(|why| {
                search.problem.get_or_insert(why);
                None
            });
            let bytes = decoded.as_ref().map_or(bytes, |decoded| &decoded.json);
            search.look_in(bytes);
            if search.text.is_none() && search.field.is_none() {
                return Ok(true);
            }
        }
        search.problem.map_or(Ok(false), Err)
    }
}

/// The search in one record. Its text and its field can be in different parts of the record.
struct Search<'a> {
    /// The text, until it is found.
    text: Option<&'a (String, Fragment)>,
    /// The path and the value of the field, until it is found.
    field: Option<&'a (String, String)>,
    /// Why a part could not be searched.
    problem: Option<String>,
}

impl Search<'_> {
    /// Looks for what is not found yet in a key, a value or a header. Parses JSON only if the bytes can have it.
    fn look_in(&mut self, bytes: &[u8]) {
        let has = |part: &str| memmem::find(bytes, part.as_bytes()).is_some();
        let has_escapes = memchr(b'\\', bytes).is_some();
        if let Some((text, fragment)) = self.text {
            if has(text) || fragment.is_in(bytes) {
                self.text = None;
            } else if has_escapes {
                match check_json(bytes, &|json| has_text(json, text, 0)) {
                    Ok(true) => self.text = None,
                    Ok(false) => {}
                    Err(why) => self.problem = Some(why),
                }
            }
        }
        // A number can have other zeros at its end.
        if let Some((path, value)) = self.field
            && (has_escapes || has(value.trim_end_matches(['0', '.'])))
        {
            match check_json(bytes, &|json| has_field(json, &[path], value, 0)) {
                Ok(true) => self.field = None,
                Ok(false) => {}
                Err(why) => self.problem = Some(why),
            }
        }
    }
}

/// Checks bytes that are JSON. Fails if they only begin like it, because they may be what the user looks for.
fn check_json(
    bytes: &[u8],
    check: &dyn Fn(&RawValue) -> Result<bool, String>,
) -> Result<bool, String> {
    if bytes.len() > JSON_BYTES_MAX {
        return Err(format!("at most {JSON_BYTES_MAX} bytes are read as JSON"));
    }
    let text = String::from_utf8_lossy(bytes);
    let text = text.trim_start_matches('\u{feff}');
    match parse(text) {
        Ok(json) => check(json),
        Err(why) => {
            let object = text
                .trim_start_matches(|c: char| c == '[' || c.is_whitespace())
                .strip_prefix('{');
            if object.is_some_and(|rest| rest.trim_start().starts_with('"')) {
                Err(why)
            } else {
                Ok(false)
            }
        }
    }
}

fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| format!("a record is not valid JSON: {error}"))
}

/// One level of JSON. Numbers keep their digits, which ids need.
enum Json<'a> {
    Array(Vec<&'a RawValue>),
    Object(HashMap<String, &'a RawValue>),
    String(String),
    Other(&'a str),
}

impl<'a> Json<'a> {
    fn of(json: &'a RawValue, depth: usize) -> Result<Self, String> {
        let text = json.get();
        match text.bytes().next() {
            _ if depth > DEPTH_MAX => {
                Err(format!("at most {DEPTH_MAX} levels of JSON are searched"))
            }
            Some(b'[') => parse(text).map(Self::Array),
            Some(b'{') => parse(text).map(Self::Object),
            // A string with half of a surrogate pair keeps its escapes.
            Some(b'"') => Ok(Self::String(
                parse(text).unwrap_or_else(|_| text.to_owned()),
            )),
            _ => Ok(Self::Other(text)),
        }
    }
}

fn any(mut results: impl Iterator<Item = Result<bool, String>>) -> Result<bool, String> {
    results
        .find(|result| *result != Ok(false))
        .unwrap_or(Ok(false))
}

fn has_text(json: &RawValue, text: &str, depth: usize) -> Result<bool, String> {
    match Json::of(json, depth)? {
        Json::String(string) => Ok(string.contains(text)),
        Json::Array(items) => any(items.iter().map(|item| has_text(item, text, depth + 1))),
        Json::Object(fields) => any(fields
            .iter()
            .map(|(name, value)| Ok(name.contains(text) || has_text(value, text, depth + 1)?))),
        Json::Other(_) => Ok(false),
    }
}

/// Follows paths through objects, and through one or all items of arrays. Names can have dots, too.
///
/// A number is an index or a name. Both are followed together, so that each value is visited once.
fn has_field(json: &RawValue, paths: &[&str], wanted: &str, depth: usize) -> Result<bool, String> {
    if paths.is_empty() {
        return Ok(false);
    }
    match Json::of(json, depth)? {
        Json::Array(items) => any(items.iter().enumerate().map(|(index, item)| {
            let indexed = paths.iter().filter_map(|path| {
                let (first, rest) = path.split_once('.').unwrap_or((path, ""));
                (first.parse() == Ok(index)).then_some(rest)
            });
            let mut rests: Vec<_> = indexed.chain(paths.iter().copied()).collect();
            // All are ends of one path.
            rests.sort_by_key(|rest| rest.len());
            rests.dedup_by_key(|rest| rest.len());
            has_field(item, &rests, wanted, depth + 1)
        })),
        Json::Object(fields) => any(fields.iter().map(|(name, value)| {
            let rests = paths
                .iter()
                .filter_map(|path| match path.strip_prefix(name)? {
                    "" => Some(""),
                    rest => rest.strip_prefix('.'),
                });
            has_field(value, &rests.collect::<Vec<_>>(), wanted, depth + 1)
        })),
        _ if !paths.contains(&"") => Ok(false),
        Json::String(string) => Ok(string == wanted),
        Json::Other(text) => Ok(without_last_zeros(text) == without_last_zeros(wanted)),
    }
}

/// Returns a number without the zeros at the end of its fraction.
fn without_last_zeros(number: &str) -> &str {
    if number.contains('.') && !number.contains(['e', 'E']) {
        number.trim_end_matches('0').trim_end_matches('.')
    } else {
        number
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(contains: &str, field: &str, value: &[u8]) -> Result<bool, String> {
        let headers = [(&b"trace"[..], Some(&br#"{"span":5}"#[..]))];
        Matcher::new(contains, field)?.unwrap().matches(
            &Registry::default(),
            Some(b"cust-42"),
            Some(value),
            headers.into_iter(),
        )
    }

    #[test]
    fn texts_and_fields_are_found_in_each_part() {
        let value = br#"{"by": {"id": 42, "name": "M\u00fcller"}, "items": [{"sku": "a"}, {"sku": "b"}], "a.b": true, "sum": 9.5}"#;
        for (contains, field) in [
            ("Müll", ""),
            (r#""id":42,"name":"Müller""#, ""),
            ("st-4", "by.id=42"),
            ("trace", "$.items.sku = \"b\""),
            ("", "a.b=true"),
            ("", "sum=9.50"),
            ("", "span=5"),
            ("", "items.1.sku=b"),
        ] {
            assert_eq!(
                matches(contains, field, value),
                Ok(true),
                "{contains} {field}"
            );
        }
        for (contains, field) in [
            ("müll", ""),
            ("", "by.id=4"),
            ("", "id=42"),
            ("", "by=42"),
            ("other", "by.id=42"),
        ] {
            assert_eq!(
                matches(contains, field, value),
                Ok(false),
                "{contains} {field}"
            );
        }
    }

    #[test]
    fn a_path_of_numbers_ends_in_deeply_nested_arrays() {
        let value = format!(r#"{}{{"0":12}}{}"#, "[".repeat(100), "]".repeat(100));
        let path = ["0"; 50].join(".");
        for (wanted, found) in [(12, true), (1, false)] {
            assert_eq!(
                matches("", &format!("{path}={wanted}"), value.as_bytes()),
                Ok(found)
            );
        }
    }

    #[test]
    fn numbers_keep_their_digits_and_faulty_json_is_not_ruled_out() {
        let sims = br#"{"old": 89014103211118510720, "new": 89014103211118510721, "f": 94.52706955539223}"#;
        for (field, value, found) in [
            ("new=89014103211118510721", &sims[..], Some(true)),
            ("new=89014103211118510720", sims, Some(false)),
            ("f=94.52706955539223", sims, Some(true)),
            ("id=42", br#"{"id": 42.0, "name": "\ud83d"}"#, Some(true)),
            (
                "id=42",
                b"{\"id\": 42, \"name\": \"M\xfcller\"}",
                Some(true),
            ),
            ("id=42", br#"{"id": 42, "sum": NaN}"#, None),
            ("id=42", b"[INFO] id 42", Some(false)),
        ] {
            assert_eq!(
                matches("", field, value).ok(),
                found,
                "{}",
                value.escape_ascii()
            );
        }
    }

    #[test]
    fn other_syntax_is_refused() {
        for field in ["id", "=1", "a[0].b=1", "id==1", "id!=1", "id>=1", "a='b'"] {
            assert!(Matcher::new("", field).is_err(), "{field}");
        }
    }

    #[test]
    fn a_record_without_its_schema_is_not_ruled_out() {
        assert!(matches("", "a=b", b"\0\0\0\0\x01\x02b").is_err());
        assert_eq!(matches("b", "", b"\0\0\0\0\x01\x02b"), Ok(true));
    }
}
