//! The headers of other schedulers that set a delivery time, as `schedule.header.aliases` lists them.

use crate::headers::PREFIX;

/// A header of another scheduler that also sets the delivery time (`schedule.header.aliases`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alias {
    /// The name of the header.
    pub name: String,
    /// The unit of its value.
    pub unit: AliasUnit,
}

/// The unit of the value of an [`Alias`], which is a number in ASCII decimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AliasUnit {
    /// `s`: epoch seconds.
    Seconds,
    /// `ms`: epoch milliseconds.
    Millis,
    /// `after-s`: seconds from arrival.
    AfterSeconds,
    /// `after-ms`: milliseconds from arrival.
    AfterMillis,
}

impl Alias {
    /// Parses the setting `schedule.header.aliases`: `name:unit,…`. The error says which part is wrong.
    pub fn list(text: &str) -> Result<Vec<Self>, String> {
        let items = text
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty());
        items
            .map(|item| {
                let (name, unit) = item.rsplit_once(':').unwrap_or((item, ""));
                let unit = match unit {
                    "s" => AliasUnit::Seconds,
                    "ms" => AliasUnit::Millis,
                    "after-s" => AliasUnit::AfterSeconds,
                    "after-ms" => AliasUnit::AfterMillis,
                    _ => {
                        return Err(format!(
                            "'{item}' is no header name and :s, :ms, :after-s or :after-ms"
                        ));
                    }
                };
                if name.is_empty() || name.starts_with(PREFIX) {
                    return Err(format!("'{item}' does not name another scheduler's header"));
                }
                let name = name.to_owned();
                Ok(Self { name, unit })
            })
            .collect()
    }
}
