//! Formats times, keys and values of held records.

use admin_client::time::{self, millis, spoken};
use common::units::DueTime;
use output::{Format, record};
use proto::admin::v1 as pb;

use crate::commands::record_content;

/// The largest number of characters of a value in a table.
const COLUMN: usize = 32;

/// Returns the time from now, such as `1h 2m`; times in the past have a minus sign.
pub(super) fn relative(ms: i64) -> String {
    let left = ms.saturating_sub(time::now_ms());
    let shown = spoken(left.saturating_abs());
    if left < 0 { format!("-{shown}") } else { shown }
}

/// The due time of a held record, as commands show it.
pub(super) struct Due {
    pub(super) at: String,
    /// Milliseconds since the epoch; `None` for a paused schedule.
    pub(super) ms: Option<i64>,
    pub(super) relative: String,
}

impl Due {
    pub(super) fn of(message: &pb::ScheduledMessage) -> Self {
        let ms = Some(millis(message.deliver_time.as_ref())).filter(|ms| *ms != DueTime::PAUSED.0);
        Self {
            at: ms.map_or_else(|| "paused".to_owned(), output::local_time),
            ms,
            relative: ms.map_or_default(relative),
        }
    }
}

/// Returns a record whose key and value are JSON, if the registry has their schemas.
pub(super) fn decoded(mut message: pb::ScheduledMessage) -> pb::ScheduledMessage {
    message.key = message
        .key
        .map(|key| record_content::decoded_key(&key).into_owned().into());
    message.value = message
        .value
        .map(|value| record_content::decoded_value(&value).into_owned().into());
    message
}

/// Returns bytes as text, or in hex if they are not readable text.
pub(super) fn text(bytes: &[u8]) -> String {
    readable(bytes).map_or_else(|| hex(bytes), ToOwned::to_owned)
}

fn readable(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    (!text.chars().any(char::is_control)).then_some(text)
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold("0x".to_owned(), |hex, byte| format!("{hex}{byte:02x}"))
}

/// Returns bytes in base64 for JSON and YAML if `text` shows them in hex: a script cannot tell such hex from a text like `0x0a`.
pub(super) fn base64(format: Format, bytes: Option<&[u8]>) -> Option<String> {
    let bytes = bytes.filter(|bytes| !format.is_for_people() && readable(bytes).is_none());
    bytes.map(record::base64)
}

/// Returns all headers with their values in base64 if `text` shows one of the values in hex.
pub(super) fn headers_base64(
    format: Format,
    headers: &[pb::Header],
) -> Option<Vec<(String, Option<String>)>> {
    let is_hex = |header: &pb::Header| base64(format, header.value.as_deref()).is_some();
    let all = headers.iter().map(|header| {
        let value = header.value.as_deref().map(record::base64);
        (header.key.clone(), value)
    });
    headers.iter().any(is_hex).then(|| all.collect())
}

/// Returns bytes as text for a column. Tables show only the beginning of long texts.
pub(super) fn short(format: Format, bytes: &[u8]) -> String {
    let text = text(bytes);
    if format != Format::Table || text.chars().count() <= COLUMN {
        return text;
    }
    let start: String = text.chars().take(COLUMN).collect();
    format!("{start}…")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_can_tell_hex_from_text() {
        let shown = |bytes: &[u8]| (text(bytes), base64(Format::Json, Some(bytes)));
        assert_eq!(shown(b"0x0a"), ("0x0a".into(), None));
        assert_eq!(shown(b"\n"), ("0x0a".into(), Some("Cg==".into())));
        assert_eq!(base64(Format::Table, Some(b"\n")), None);
    }

    #[test]
    fn spans_from_now_show_their_largest_units() {
        let shown = |ahead: i64| relative(time::now_ms() + ahead);
        assert_eq!(shown(3 * 86_400_000 + 5 * 3_600_000 + 500), "3d 5h");
        assert_eq!(shown(3_600_000 + 120_500), "1h 2m");
        assert_eq!(shown(-62_500), "-1m 2s");
    }
}
