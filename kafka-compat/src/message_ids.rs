//! Computes hashes of message ids (header `chronos-message-id`), and finds the message ids of stored batches.

use std::hash::Hasher;

use memchr::memmem;
use siphasher::sip128::{Hasher128, SipHasher13};
use storage::{
    batch::BatchView,
    record::{Record, RecordRef},
};

use crate::{
    record_headers::{CANCEL, MESSAGE_ID, SET_ASIDE},
    records::{self, Unreadable},
};

/// The hash of a message id. It has 128 bits and a secret key, so that two different ids practically never have the
/// same hash.
pub type MessageId = u128;

/// A set of message ids. Each has its own hash function, so an id of one set is no duplicate in another. The numbers are a disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdSet {
    /// The ids of records that are stored or held.
    Records = 0,
    /// The ids of cancels. A cancel often has the id of the record that it cancels.
    Cancels = 1,
    /// The ids of records that are set aside. The producer may correct such a record, and send it with the same id.
    SetAside = 2,
}

impl IdSet {
    /// All sets.
    pub const ALL: [Self; 3] = [Self::Records, Self::Cancels, Self::SetAside];

    /// Returns the header under which a HOLD frame keeps an id of this set. Releases that know only the ids of records ignore that of a cancel.
    pub(crate) fn header(self) -> &'static str {
        match self {
            Self::Records | Self::SetAside => MESSAGE_ID,
            Self::Cancels => CANCEL,
        }
    }
}

/// The key of the hash function for message ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageIdHash {
    /// 16 random bytes that a node creates once.
    pub key: [u8; 16],
}

impl MessageIdHash {
    /// Returns the hash of a record's message id.
    pub fn of(&self, id: &[u8]) -> MessageId {
        self.in_set(IdSet::Records, id)
    }

    /// Returns the hash of a message id in a set.
    pub fn in_set(&self, set: IdSet, id: &[u8]) -> MessageId {
        let mut key = self.key;
        key[0] ^= set as u8;
        let mut hasher = SipHasher13::new_with_key(&key);
        hasher.write(id);
        hasher.finish128().as_u128()
    }

    /// Returns the hashes of a message id in all sets.
    pub fn in_all_sets(&self, id: &[u8]) -> [MessageId; IdSet::ALL.len()] {
        IdSet::ALL.map(|set| self.in_set(set, id))
    }

    /// Returns the hash of the message id that a record of a HOLD frame has taken.
    pub fn of_held(&self, record: &Record) -> Option<MessageId> {
        let value = |name| record.last_header(name)?.as_deref();
        let set = match (value(CANCEL), value(SET_ASIDE)) {
            (Some(_), _) => IdSet::Cancels,
            (None, Some(_)) => IdSet::SetAside,
            (None, None) => IdSet::Records,
        };
        Some(self.in_set(set, value(set.header())?))
    }

    /// Returns the hashes of all message ids in a stored batch, each with the offset delta of its record.
    pub fn of_batch(&self, batch: &BatchView) -> Result<Vec<(i32, MessageId)>, Unreadable> {
        let header = &batch.header;
        let plain = records::plain(batch)?;
        let mut found = Vec::new();
        if memmem::find(&plain, MESSAGE_ID.as_bytes()).is_none() {
            return Ok(found);
        }
        let unreadable = |_| Unreadable(header.base_offset);
        let mut left = &plain[..];
        for _ in 0..header.records_count {
            let record = RecordRef::read(left).map_err(unreadable)?;
            left = left.get(record.encoded.len()..).unwrap_or_default();
            let mut id = None;
            for field in record.headers() {
                let field = field.map_err(unreadable)?;
                if field.name == MESSAGE_ID.as_bytes() {
                    id = field.value;
                }
            }
            found.extend(id.map(|id| (record.offset_delta, self.of(id))));
        }
        Ok(found)
    }
}
