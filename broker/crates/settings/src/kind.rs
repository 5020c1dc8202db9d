//! The types of settings, as in Kafka: each says which values are allowed and how they are parsed.

pub(super) const I32: i64 = i32::MAX as i64;
pub(super) const I64: i64 = i64::MAX;

/// The type of a setting, with its limits.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// A 32-bit integer in this range.
    Int(i64, i64),
    /// A 32-bit integer in this range, or -1.
    IntOrMinusOne(i64, i64),
    /// A 64-bit integer in this range.
    Long(i64, i64),
    /// A 64-bit integer in this range, or an empty text: then another setting applies.
    LongOrUnset(i64, i64),
    /// A fraction in this range.
    Double(f64, f64),
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// Some of these words, separated by commas.
    ListOf(&'static [&'static str]),
    /// Any text. The code that uses the setting checks it.
    Text,
    /// Any text, which is never shown.
    Secret,
}

impl Kind {
    /// Returns the number that DescribeConfigs has for the type.
    pub fn kafka_type(self) -> i8 {
        match self {
            Self::Bool => 1,
            Self::OneOf(_) | Self::Text => 2,
            Self::Int(..) | Self::IntOrMinusOne(..) | Self::LongOrUnset(_, I32) => 3,
            Self::Long(..) | Self::LongOrUnset(..) => 5,
            Self::Double(..) => 6,
            Self::ListOf(_) => 7,
            Self::Secret => 9,
        }
    }

    /// Returns the value as Kafka normalizes it: without blanks around it, and a list without repeated items.
    pub fn as_read(self, value: &str) -> String {
        match self {
            Self::ListOf(_) => list_items(value).join(","),
            _ => value.trim().to_owned(),
        }
    }

    /// Returns why `value` is refused, in Kafka's words, or `None` if it is allowed. Source: Apache Kafka, `ConfigDef`.
    pub fn refuse(self, value: &str) -> Option<String> {
        let value = value.trim();
        let number = |range: (i64, i64), parsed: Option<i64>, name: &str| match parsed {
            None => Some(format!("Not a number of type {name}")),
            Some(n) if n < range.0 => Some(format!("Value must be at least {}", range.0)),
            Some(n) if n > range.1 => Some(format!("Value must be no more than {}", range.1)),
            Some(_) => None,
        };
        match self {
            Self::Bool => (!value.eq_ignore_ascii_case("true")
                && !value.eq_ignore_ascii_case("false"))
            .then(|| "Expected value to be either true or false".into()),
            Self::IntOrMinusOne(..) if value == "-1" => None,
            Self::Int(min, max) | Self::IntOrMinusOne(min, max) => {
                let parsed = value.parse::<i32>().ok().map(i64::from);
                number((min, max), parsed, "INT")
            }
            Self::LongOrUnset(..) if value.is_empty() => None,
            Self::Long(min, max) | Self::LongOrUnset(min, max) => {
                number((min, max), value.parse().ok(), "LONG")
            }
            Self::Double(min, max) => match value.parse::<f64>() {
                Err(_) => Some("Not a number of type DOUBLE".into()),
                Ok(n) if n < min => Some(format!("Value must be at least {min}")),
                Ok(n) if n > max => Some(format!("Value must be no more than {max}")),
                Ok(_) => None,
            },
            Self::OneOf(words) => (!words.contains(&value))
                .then(|| format!("String must be one of: {}", words.join(", "))),
            Self::ListOf(words) => {
                let mut items = list_items(value).into_iter();
                let fits = words.is_empty() || items.all(|item| words.contains(&item));
                (!fits).then(|| format!("String must be one of: {}", words.join(", ")))
            }
            Self::Text | Self::Secret => None,
        }
    }
}

/// Returns the items of a list as Kafka parses it: without blanks around them, and without repeated items.
pub fn list_items(value: &str) -> Vec<&str> {
    if value.trim().is_empty() {
        return Vec::new();
    }
    let mut items = Vec::new();
    for item in value.split(',').map(str::trim) {
        if !items.contains(&item) {
            items.push(item);
        }
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_without_blanks_and_a_list_without_what_it_names_twice() {
        let list = Kind::ListOf(&["compact", "delete"]);
        for (given, read) in [
            ("delete, delete", "delete"),
            (" compact , delete", "compact,delete"),
            ("delete,compact,delete", "delete,compact"),
            (" ", ""),
        ] {
            assert_eq!(list.as_read(given), read, "{given:?}");
            assert_eq!(list.refuse(given), None, "{given:?}");
        }
        assert!(list.refuse("delete,").is_some());
        let number = Kind::Long(0, I64);
        assert_eq!(
            (number.refuse(" 5 "), number.as_read(" 5 ")),
            (None, "5".into())
        );
        assert_eq!(Kind::Text.as_read(" a, a "), "a, a");
    }
}
