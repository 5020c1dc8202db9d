//! The fields of a timer in a file, as text.

use std::collections::HashMap;

use strum::{EnumString, IntoStaticStr, VariantNames};

/// The beginning of the name of a field that is one header.
const HEADER_PREFIX: &str = "header.";

/// The fields that a timer can have. `docs/using/migrate.md` describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EnumString, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Field {
    ScheduleKey,
    Due,
    Key,
    Value,
    Headers,
    Deadline,
    MessageId,
    Repeat,
    Zone,
    Start,
    Until,
    Count,
    Jitter,
    Missed,
    Paused,
    Delivered,
    Ended,
    SetAside,
    #[strum(serialize = "key_base64")]
    KeyBase64,
    #[strum(serialize = "value_base64")]
    ValueBase64,
    #[strum(serialize = "headers_base64")]
    HeadersBase64,
    Created,
    TopicId,
    PartitionCount,
    Partition,
    ScheduleId,
}

impl Field {
    pub(super) fn name(self) -> &'static str {
        self.into()
    }
}

/// The name of a column or of a JSON field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Name {
    Field(Field),
    Header(String),
}

impl Name {
    /// Reads a name. Case does not count, and a space or a hyphen can stand for an underscore.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        match text.split_at_checked(HEADER_PREFIX.len()) {
            Some((prefix, name)) if prefix.eq_ignore_ascii_case(HEADER_PREFIX) => {
                Ok(Self::Header(name.to_owned()))
            }
            _ => {
                let name = text.to_ascii_lowercase().replace([' ', '-'], "_");
                name.parse().map(Self::Field).map_err(|_| {
                    let (name, all) = (shortened(text), Field::VARIANTS.join(", "));
                    format!(
                        "the field '{name}' is not known; remove or rename it; allowed names: {all}, {HEADER_PREFIX}NAME"
                    )
                })
            }
        }
    }
}

/// The fields of one timer. A value is `None` for the null of JSON.
#[derive(Debug, Default)]
pub(super) struct Fields {
    values: HashMap<Field, Option<String>>,
    /// The fields that are one header each.
    pub(super) headers: Vec<(String, Option<String>)>,
}

impl Fields {
    pub(super) fn add(&mut self, name: Name, value: Option<String>) -> Result<(), String> {
        match name {
            Name::Header(name) => self.headers.push((name, value)),
            Name::Field(field) => {
                if self.values.insert(field, value).is_some() {
                    return Err(format!("the field {} is there twice", field.name()));
                }
            }
        }
        Ok(())
    }

    pub(super) fn is_null(&self, field: Field) -> bool {
        self.values.get(&field) == Some(&None)
    }

    /// Returns the text of a field as it is.
    pub(super) fn exact(&self, field: Field) -> Option<&str> {
        self.values.get(&field)?.as_deref()
    }

    /// Returns the text of a field without the spaces around it; `None` if nothing is left.
    pub(super) fn word(&self, field: Field) -> Option<&str> {
        Some(self.exact(field)?.trim()).filter(|text| !text.is_empty())
    }

    /// Parses a field. The error names the field and its text.
    pub(super) fn parse<T>(
        &self,
        field: Field,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let parsed = self.word(field).map(|text| {
            parse(text).map_err(|why| format!("{} '{}' {why}", field.name(), shortened(text)))
        });
        parsed.transpose()
    }
}

/// Returns the beginning of a text, for a message.
pub(super) fn shortened(text: &str) -> String {
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}...", text.split_at(end).0),
        None => text.to_owned(),
    }
}
