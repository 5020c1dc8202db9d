//! Selects records by a part of their content, or by a JSON field.

use memchr::{memchr, memmem};
use serde_json::Value;

use crate::Registry;

/// Larger JSON is not parsed: its tree takes many times its size.
const JSON_BYTES_MAX: usize = 2 << 20;

/// Conditions of which each must hold in the key, the value or a header.
#[derive(Clone, Debug)]
pub struct Matcher {
    contains: Option<String>,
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
        let contains = (!contains.is_empty()).then(|| contains.to_owned());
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
        let (mut text, mut field, mut problem) = (
            self.contains.as_deref(),
            self.field.as_ref(),
            None::<String>,
        );
        let headers = headers.flat_map(|(name, value)| [(Some(name), false), (value, false)]);
        for (bytes, can_have_schema) in [(value, true), (key, true)].into_iter().chain(headers) {
            let Some(bytes) = bytes else { continue };
            if matches!(bytes, b"__value_schema_id" | b"__key_schema_id") {
                problem = Some("a schema id in a header is not supported".into());
            }
            let decoded = if can_have_schema {
                registry.decode(bytes)
            } else {
                Ok(None)
            };
            // Keys that are numbers or UUIDs can look as if they had a schema id.
            let is_number = Some(bytes) == key && matches!(bytes.len(), 8 | 16);
            let decoded = decoded.unwrap_or_else(|why| {
                problem = problem.take().or((!is_number).then_some(why));
                None
            });
            let bytes = decoded.as_ref().map_or(bytes, |decoded| &decoded.json);
            let (has, has_escapes) = (
                |part: &str| memmem::find(bytes, part.as_bytes()).is_some(),
                memchr(b'\\', bytes).is_some(),
            );
            let mut json = || {
                parse(bytes)
                    .map_err(|why| problem = Some(why))
                    .ok()
                    .flatten()
            };
            text.take_if(|text| {
                has(text) || has_escapes && json().is_some_and(|json| has_text(&json, text))
            });
            // A number can have other zeros at its end.
            field.take_if(|(path, value)| {
                (has_escapes || has(value.trim_end_matches(['0', '.'])))
                    && json().is_some_and(|json| has_field(&json, &[path], value))
            });
            if text.is_none() && field.is_none() {
                return Ok(true);
            }
        }
        problem.map_or(Ok(false), Err)
    }
}

fn parse(bytes: &[u8]) -> Result<Option<Value>, String> {
    if bytes.len() > JSON_BYTES_MAX {
        return Err(format!("at most {JSON_BYTES_MAX} bytes are read as JSON"));
    }
    Ok(serde_json::from_slice(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)).ok())
}

fn has_text(json: &Value, text: &str) -> bool {
    match json {
        Value::String(string) => string.contains(text),
        Value::Array(items) => items.iter().any(|item| has_text(item, text)),
        Value::Object(fields) => fields
            .iter()
            .any(|(name, value)| name.contains(text) || has_text(value, text)),
        _ => false,
    }
}

/// Follows paths through objects, and through one or all items of arrays. Names can have dots, too.
///
/// A number is an index or a name. Both are followed together, so that each value is visited once.
fn has_field(json: &Value, paths: &[&str], wanted: &str) -> bool {
    match json {
        _ if paths.is_empty() => false,
        Value::Array(items) => items.iter().enumerate().any(|(index, item)| {
            let indexed = paths.iter().filter_map(|path| {
                let (first, rest) = path.split_once('.').unwrap_or((path, ""));
                (first.parse() == Ok(index)).then_some(rest)
            });
            let mut rests: Vec<_> = indexed.chain(paths.iter().copied()).collect();
            // All are ends of one path.
            rests.sort_by_key(|rest| rest.len());
            rests.dedup_by_key(|rest| rest.len());
            has_field(item, &rests, wanted)
        }),
        Value::Object(fields) => fields.iter().any(|(name, value)| {
            let rests = paths
                .iter()
                .filter_map(|path| match path.strip_prefix(name)? {
                    "" => Some(""),
                    rest => rest.strip_prefix('.'),
                });
            has_field(value, &rests.collect::<Vec<_>>(), wanted)
        }),
        _ if !paths.contains(&"") => false,
        Value::String(string) => string == wanted,
        Value::Number(number) if number.is_f64() || wanted.contains('.') => {
            number.as_f64() == wanted.parse().ok()
        }
        other => wanted.parse::<Value>().is_ok_and(|wanted| wanted == *other),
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
