//! Copies the headers that a record keeps when it is held or stored.

use storage::record::{RecordError, RecordRef};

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
