//! Hashes keys and records, so that the hash can stand for them.

use siphasher::sip128::SipHasher13;

/// A hash of 128 bits. **It must not change between releases**: the message ids of imported records are made of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Digest([u8; 16]);

impl Digest {
    /// Hashes some bytes, and a number that belongs to them.
    pub(super) fn of(number: i64, bytes: &[u8]) -> Self {
        let hasher = SipHasher13::new_with_keys(number.cast_unsigned(), 0);
        Self(hasher.hash(bytes).as_bytes())
    }
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}
