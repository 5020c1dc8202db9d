//! Encodes the keys and values of `__transaction_state` as Apache Kafka 4.3 does: `TransactionLogKey`,
//! `TransactionLogValue`.
//!
//! ```text
//! key    i16 0 | transactional id string
//! value  i16 1 | producer id i64 | epoch i16 | timeout i32 | state i8 | partitions compact array (null where Empty), each
//!        topic compact string, indexes compact array of i32, tags | updated, started i64
//!        | tags: 0 previous producer id, 1 next producer id i64 (each unless -1), 2 client version i16 (unless 0)
//! ```
//! Version 0 of the value can be read as well: it has the fixed form and no tags.

use bytes::{Buf, Bytes};
use kafka_compat::fields::{FieldReader, FieldWriter};

use super::state::{NO_PRODUCER_ID, Partitions, State, Transaction};
use crate::KeyValue;

const KEY_VERSION: i16 = 0;
/// The version of values in the fixed form.
const FIXED_FORM: i16 = 0;
/// The version of values in the flexible form.
const FLEXIBLE: i16 = 1;
const PREVIOUS_ID: u32 = 0;
const NEXT_ID: u32 = 1;
const CLIENT_VERSION: u32 = 2;

/// Returns the record that stores the state of a transactional id; `None` removes the id.
pub(super) fn of(id: &str, transaction: Option<&Transaction>) -> KeyValue {
    KeyValue {
        key: FieldWriter::new().i16(KEY_VERSION).string(id).finish(),
        value: transaction.map(value),
    }
}

fn value(t: &Transaction) -> Bytes {
    let out = FieldWriter::flexible()
        .i16(FLEXIBLE)
        .i64(t.producer_id)
        .i16(t.epoch)
        .i32(t.timeout_ms)
        .i8(number(t.state));
    let out = if t.state == State::Empty {
        out.null()
    } else {
        out.array(t.partitions.iter(), |out, (topic, indexes)| {
            let indexes = indexes.iter();
            let out = out.string(topic);
            out.array(indexes, |out, index| out.i32(*index)).tags(None)
        })
    };
    let id = |tag, id: i64| (id != NO_PRODUCER_ID).then(|| (tag, of_bytes(&id.to_be_bytes())));
    let version = t.client_version;
    let tags = [
        id(PREVIOUS_ID, t.previous_producer_id),
        id(NEXT_ID, t.next_producer_id),
        (version != 0).then(|| (CLIENT_VERSION, of_bytes(&version.to_be_bytes()))),
    ];
    out.i64(t.updated_ms)
        .i64(t.started_ms)
        .tags(tags.into_iter().flatten())
        .finish()
}

fn of_bytes(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// Reads a record: a transactional id, and its state unless the id is removed. Returns `None` if the record has an
/// unknown version.
pub(super) fn read(record: &KeyValue) -> Option<(String, Option<Transaction>)> {
    let mut key = FieldReader::new(record.key.clone());
    if key.i16()? != KEY_VERSION {
        return None;
    }
    let id = key.string()?;
    match &record.value {
        None => Some((id, None)),
        Some(value) => Some((id, Some(read_value(value.clone())?))),
    }
}

fn read_value(mut value: Bytes) -> Option<Transaction> {
    let mut from = match value.try_get_i16().ok()? {
        FIXED_FORM => FieldReader::new(value),
        FLEXIBLE => FieldReader::flexible(value),
        _ => return None,
    };
    let mut read = Transaction {
        producer_id: from.i64()?,
        previous_producer_id: NO_PRODUCER_ID,
        next_producer_id: NO_PRODUCER_ID,
        epoch: from.i16()?,
        last_epoch: -1,
        timeout_ms: from.i32()?,
        state: state(from.i8()?)?,
        partitions: by_topic(from.array(|from| {
            let topic = (from.string()?, from.array(FieldReader::i32)?);
            from.end()?;
            Some(topic)
        })?),
        updated_ms: from.i64()?,
        started_ms: from.i64()?,
        client_version: 0,
    };
    for (tag, mut field) in from.tags()? {
        match tag {
            PREVIOUS_ID => read.previous_producer_id = field.try_get_i64().ok()?,
            NEXT_ID => read.next_producer_id = field.try_get_i64().ok()?,
            CLIENT_VERSION => read.client_version = field.try_get_i16().ok()?,
            _ => {}
        }
    }
    Some(read)
}

fn by_topic(topics: Vec<(String, Vec<i32>)>) -> Partitions {
    let mut partitions = Partitions::new();
    for (topic, indexes) in topics {
        partitions.entry(topic).or_default().extend(indexes);
    }
    partitions
}

fn number(state: State) -> i8 {
    match state {
        State::Empty => 0,
        State::Ongoing => 1,
        State::PrepareCommit => 2,
        State::PrepareAbort => 3,
        State::CompleteCommit => 4,
        State::CompleteAbort => 5,
    }
}

fn state(number_of: i8) -> Option<State> {
    let mut states = super::state::STATES.into_iter();
    states.find(|state| number(*state) == number_of)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transaction() -> Transaction {
        Transaction {
            producer_id: 1_001,
            previous_producer_id: 1_001,
            next_producer_id: NO_PRODUCER_ID,
            epoch: 3,
            last_epoch: -1,
            timeout_ms: 60_000,
            state: State::Ongoing,
            partitions: [("t".to_owned(), [0, 5].into())].into(),
            started_ms: 10,
            updated_ms: 20,
            client_version: 2,
        }
    }

    #[test]
    fn what_is_written_is_read() {
        for state in super::super::state::STATES {
            for next in [NO_PRODUCER_ID, 9] {
                let mut t = Transaction {
                    state,
                    next_producer_id: next,
                    ..transaction()
                };
                if state == State::Empty {
                    t.partitions.clear();
                }
                let record = of("tx", Some(&t));
                assert_eq!(read(&record), Some(("tx".into(), Some(t))));
                // A value that is cut off is refused.
                let value = record.value.unwrap();
                for len in 0..value.len() {
                    assert_eq!(read_value(value.slice(..len)), None, "{len}");
                }
            }
        }
        assert_eq!(read(&of("tx", None)), Some(("tx".into(), None)));
    }

    /// Compares with bytes that were written by hand from the schema of Apache Kafka 4.3.1.
    #[test]
    fn the_bytes_are_kafkas() {
        let bytes = of("tx", Some(&transaction()));
        assert_eq!(&bytes.key[..], b"\0\0\0\x02tx");
        let expected = [
            &b"\0\x01"[..],
            &1_001i64.to_be_bytes(),
            &3i16.to_be_bytes(),
            &60_000i32.to_be_bytes(),
            b"\x01\x02\x02t\x03\0\0\0\0\0\0\0\x05\0",
            &20i64.to_be_bytes(),
            &10i64.to_be_bytes(),
            b"\x02\0\x08",
            &1_001i64.to_be_bytes(),
            b"\x02\x02\0\x02",
        ];
        assert_eq!(bytes.value.unwrap(), expected.concat());
    }

    #[test]
    fn the_first_version_is_read() {
        let value = [
            &b"\0\0"[..],
            &7i64.to_be_bytes(),
            &1i16.to_be_bytes(),
            &500i32.to_be_bytes(),
            b"\x02\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x03",
            &20i64.to_be_bytes(),
            &10i64.to_be_bytes(),
        ];
        let read = read_value(Bytes::from(value.concat())).unwrap();
        assert_eq!((read.producer_id, read.state), (7, State::PrepareCommit));
        assert_eq!(read.partitions, [("t".to_owned(), [3].into())].into());
    }
}
