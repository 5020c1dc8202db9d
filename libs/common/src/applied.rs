//! The entries of the header `chronos-applied` (ADR 24).
//!
//! The value is **a disk format**. It has nine bytes for each command of the record: the letter of its header, and the CRC32C of its value without
//! quotation marks in hex. A command with another value is a new one.

use crate::header_values::unquoted;

/// The size of an entry.
pub const ENTRY_LEN: usize = 9;
/// The letter of `chronos-message-id`.
pub const ID: u8 = b'i';
/// The letter of `chronos-schedule-key`.
pub const KEY: u8 = b'k';
/// The letter of `chronos-deliver-at`.
pub const AT: u8 = b't';
/// The letter of `chronos-deliver-after`.
pub const AFTER: u8 = b'a';
/// The letter of `chronos-deliver-spread`.
pub const SPREAD: u8 = b's';
/// The letter of `chronos-deliver-by`.
pub const DEADLINE: u8 = b'b';
/// An entry that says that the record is stored as it is: only its message id counts, and the defaults of its topic do not apply. Restored records
/// and the dead letters of pull jobs have it. The broker removes it.
pub const RESTORED: [u8; ENTRY_LEN] = *b"r00000000";
/// An entry that says that the record was a timer, although it has lost all headers that say so. A forward job reads it.
pub const TIMER: [u8; ENTRY_LEN] = *b"h00000000";

/// Returns the entry of a command.
pub fn entry(letter: u8, value: &[u8]) -> [u8; ENTRY_LEN] {
    let crc = crc32c::crc32c(unquoted(value));
    let mut entry = [letter; ENTRY_LEN];
    for (digit, shift) in entry.iter_mut().rev().zip((0..32).step_by(4)) {
        *digit = match (crc >> shift).to_le_bytes()[0] & 0xf {
            nibble @ ..10 => b'0' + nibble,
            nibble => b'a' + nibble - 10,
        };
    }
    entry
}

/// Returns whether the value of the header has the entry [`RESTORED`].
pub fn is_restored(applied: Option<&[u8]>) -> bool {
    applied.is_some_and(|applied| applied.as_chunks().0.contains(&RESTORED))
}

/// Returns whether the value of the header has the entry [`TIMER`].
pub fn was_timer(applied: Option<&[u8]>) -> bool {
    applied.is_some_and(|applied| applied.as_chunks().0.contains(&TIMER))
}

/// Returns whether a command has acted before, by the value of the header.
pub fn is_copied(applied: Option<&[u8]>, letter: u8, value: Option<&[u8]>) -> bool {
    applied.zip(value).is_some_and(|(applied, value)| {
        let (entries, _) = unquoted(applied).as_chunks();
        entries.contains(&entry(letter, value))
    })
}
