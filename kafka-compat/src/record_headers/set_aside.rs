//! Writes the headers of a record that is set aside: it has an invalid header, and is held until an operator decides about it.

use storage::{
    record::{RecordError, RecordRef, put_header, put_nullable_header},
    units::DueTime,
};

use super::{
    Alias, ChronosHeaders, MESSAGE_ID, SET_ASIDE, is_reserved,
    names::{self, Name},
};

/// The due time of a record that is set aside: the start of the year 9999.
pub const SET_ASIDE_DUE: DueTime = DueTime(253_370_764_800_000);
/// The text before the names of its commands. They act neither here nor in a copy of the delivered record.
const RENAMED: &[u8] = b"set-aside.";

/// Writes the headers of a record that is set aside for this reason. Returns their number.
pub(crate) fn write_set_aside(
    record: &RecordRef<'_>,
    why: &str,
    (keeps_id, aliases): (bool, &[Alias]),
    out: &mut Vec<u8>,
) -> Result<usize, RecordError> {
    let mut count = 1;
    for header in record.headers() {
        let header = header?;
        let name = header.name;
        if is_reserved(name) {
            continue;
        }
        let is_command = ChronosHeaders::default().field(name).is_some()
            || aliases.iter().any(|alias| alias.name.as_bytes() == name)
            || matches!(names::classify(name), Name::Misspelled(_))
            || names::may_be_rule(name, header.value);
        if is_command && !(keeps_id && name == MESSAGE_ID.as_bytes()) {
            put_nullable_header(out, &[RENAMED, name].concat(), header.value);
        } else {
            out.extend_from_slice(header.encoded);
        }
        count += 1;
    }
    put_header(out, SET_ASIDE.as_bytes(), why.as_bytes());
    Ok(count)
}
