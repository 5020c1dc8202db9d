//! Values that an earlier release allowed and this one refuses.
//!
//! A settings file or the metadata may still have such a value. The node replaces it with a valid one, because it must neither stop a start
//! nor prevent changes of other settings.

/// The setting, the value that was allowed, and the value that replaces it.
const EARLIER: [(&str, &str, &str); 1] = [("compression.gzip.level", "0", "-1")];

/// Returns the valid value that replaces a value of an earlier release; `None` if `value` needs no replacement.
pub fn earlier_value(name: &str, value: &str) -> Option<&'static str> {
    let mut rows = EARLIER.iter();
    let row = rows.find(|(key, old, _)| *key == name && *old == value.trim())?;
    Some(row.2)
}
