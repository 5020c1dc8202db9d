//! Makes the headers of a record that is set aside: it has an invalid header, and is held until an operator decides about it.

use bytes::Bytes;
use common::header_aliases::Alias;
use storage::record::{Header, RecordError, RecordRef};

use super::{
    ChronosHeaders, MESSAGE_ID, SET_ASIDE, is_reserved,
    names::{self, Name},
};

/// The text before the names of its commands. They act neither here nor in a copy of the delivered record.
pub const RENAMED: &[u8] = b"set-aside.";

/// Returns the headers of a record that is set aside for this reason. A valid message id stays, unless the record is a cancel: an operator can
/// deliver it, and its id is often that of another record.
pub(crate) fn set_aside_headers(
    record: &RecordRef<'_>,
    sent: &ChronosHeaders<'_>,
    why: &str,
    aliases: &[Alias],
) -> Result<Vec<Header>, RecordError> {
    let keeps_id = sent.cancel.is_none() && sent.message_id().is_ok();
    let mut headers = Vec::new();
    for header in record.headers() {
        let header = header?;
        let name = header.name;
        if is_reserved(name) {
            continue;
        }
        let is_command = ChronosHeaders::default().field(name).is_some()
            || aliases.iter().any(|alias| alias.name.as_bytes() == name)
            || matches!(names::classify(name), Name::Misspelled(_));
        let is_renamed = is_command && !(keeps_id && name == MESSAGE_ID.as_bytes());
        let name = [if is_renamed { RENAMED } else { b"" }, name].concat();
        headers.push((name.into(), header.value.map(Bytes::copy_from_slice)));
    }
    headers.push((SET_ASIDE.into(), Some(why.to_owned().into())));
    Ok(headers)
}
