//! Copies the headers that a record keeps when it is held or stored.

use storage::record::{RecordError, RecordRef, put_header};

use super::refused::Refused;
use crate::record_headers::{ChronosHeaders, REPEAT_STATE, SCHEDULE_KEY, is_reserved};

/// Appends the headers of a record for whose names `keeps` returns true. Returns their number.
pub(super) fn copy_headers(
    record: &RecordRef<'_>,
    keeps: impl Fn(&[u8]) -> bool,
    out: &mut Vec<u8>,
) -> Result<usize, RecordError> {
    let mut count = 0;
    for header in record.headers() {
        let header = header?;
        if keeps(header.name) {
            out.extend_from_slice(header.encoded);
            count += 1;
        }
    }
    Ok(count)
}

/// Writes the headers with which a record is held: only those that count, and the state of its schedule. Returns their number; `None` if
/// the record keeps its own.
pub(super) fn write_held_headers(
    record: &RecordRef<'_>,
    (sent, parsed): (&ChronosHeaders<'_>, &ChronosHeaders<'_>),
    state: Option<&recurrence::State>,
    out: &mut Vec<u8>,
) -> Result<Option<usize>, Refused> {
    let key = parsed.schedule_key()?;
    let changes_key = key != sent.schedule_key()?;
    if !parsed.has_reserved && !changes_key && state.is_none() {
        return Ok(None);
    }
    let keeps = |name: &[u8]| {
        !(is_reserved(name)
            || parsed.ignores(name)
            || changes_key && name == SCHEDULE_KEY.as_bytes())
    };
    out.clear();
    let mut count = copy_headers(record, keeps, out)?;
    let state = state.map(ToString::to_string);
    for (name, value) in [
        (SCHEDULE_KEY, key.filter(|_| changes_key)),
        (REPEAT_STATE, state.as_deref().map(str::as_bytes)),
    ] {
        if let Some(value) = value {
            put_header(out, name.as_bytes(), value);
            count += 1;
        }
    }
    Ok(Some(count))
}
