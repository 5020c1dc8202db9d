//! Computes hashes of message ids (header `chronos-message-id`), and finds the message ids of stored batches.

use std::hash::Hasher;

use memchr::memmem;
use siphasher::sip128::{Hasher128, SipHasher13};
use storage::{
    batch::BatchView,
    record::{Header, RecordRef, put_header, put_nullable_header},
};

use crate::{
    record_headers::{CANCEL, MESSAGE_ID, RENAMED, SCHEDULE_KEY, SET_ASIDE, valid_id},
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
    fn in_set(&self, set: IdSet, id: &[u8]) -> MessageId {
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

    /// Returns the hashes that a record of a HOLD frame with these headers takes.
    ///
    /// A cancel, or a record that is set aside, has two. The first is that of the id alone, which a user can forget. The second covers its other
    /// commands, too, since a cancel of another key and a correction are no duplicates. The record is a duplicate if the second was taken since
    /// the first. A cancel has its id as the value of [`CANCEL`], so that earlier releases ignore it.
    pub fn of_held(&self, headers: &[Header]) -> impl Iterator<Item = MessageId> + use<> {
        let with_prefix = |prefix: &[u8], wanted: &str| {
            let is_wanted = |name: &[u8]| name.strip_prefix(prefix) == Some(wanted.as_bytes());
            headers
                .iter()
                .rfind(|(name, _)| is_wanted(name))?
                .1
                .as_deref()
        };
        let value = |wanted| with_prefix(b"", wanted);
        let (set, id) = match (value(CANCEL), value(SET_ASIDE)) {
            (Some(id), _) => (IdSet::Cancels, Some(id)),
            (None, Some(_)) => {
                // The id of a cancel is renamed. So is an invalid id, which unrelated records can have.
                let of_cancel = with_prefix(RENAMED, MESSAGE_ID).filter(|id| valid_id(id).is_ok());
                (IdSet::SetAside, value(MESSAGE_ID).or(of_cancel))
            }
            (None, None) => (IdSet::Records, value(MESSAGE_ID)),
        };
        let with_commands = id.filter(|_| set != IdSet::Records).map(|id| {
            let mut bytes = Vec::new();
            put_header(&mut bytes, MESSAGE_ID.as_bytes(), id);
            for (name, value) in headers {
                if name == SCHEDULE_KEY || name.starts_with(RENAMED) {
                    put_nullable_header(&mut bytes, name, value.as_deref());
                }
            }
            self.in_set(set, &bytes)
        });
        id.map(|id| self.in_set(set, id))
            .into_iter()
            .chain(with_commands)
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_record_that_is_set_aside_takes_only_a_valid_id() {
        let hashes = |id: &[u8]| {
            let renamed = [RENAMED, MESSAGE_ID.as_bytes()].concat();
            let headers = [
                (renamed.into(), Some(Bytes::copy_from_slice(id))),
                (SET_ASIDE.into(), Some("why".into())),
            ];
            MessageIdHash { key: [0; 16] }.of_held(&headers).count()
        };
        let ids: [&[u8]; 4] = [b"cancel-1", b"", b"\"\"", &[b'x'; 257]];
        assert_eq!(ids.map(hashes), [2, 0, 0, 0]);
    }
}
