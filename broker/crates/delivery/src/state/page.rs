//! Parked records as they are stored: in pages, so that a write has only a few of them. Kafka's tools skip this type of record.
//!
//! ```text
//! key    type 1000 i16 | group | topic uuid | partition i32 | page i32
//! value  version 0 i16 | records (offset i64, failed tries i16, state i8: 0 waits, 1 rejected, 2 exhausted, 3 removed, due time i64, text)
//!        version 1: each record ends with its copy, which can be empty
//! ```

use std::{collections::BTreeMap, sync::Arc};

use kafka_compat::fields::{FieldReader, FieldWriter};
use storage::batch::BatchView;

/// The version of a page with a copy. All others have version 0.
const WITH_COPIES: i16 = 1;

/// Encoded pages by their numbers. An empty one is removed.
pub(crate) type Pages = BTreeMap<u16, Vec<u8>>;

/// Why a record is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Rejected = 1,
    /// Its last try has failed.
    Exhausted = 2,
    /// The log does not have it any more.
    Removed = 3,
}

/// A record that waits for its next try, for its key, or for its dead letter.
#[derive(Clone, Debug)]
pub(crate) struct ParkedRecord {
    pub(crate) offset: i64,
    pub(crate) failures: i16,
    /// The wall time of the next try.
    pub(crate) due: i64,
    pub(crate) given_up: Option<Reason>,
    /// The reason in the words of the member. Few records have one, so it takes only one pointer.
    pub(crate) text: Option<Arc<String>>,
    /// A batch with only this record, if it is redriven and the log may not have it.
    pub(crate) copy: Option<Arc<BatchView>>,
    /// Whether its wait is over: it is free, acquired, or blocked by its key. This is not stored.
    pub(crate) is_offered: bool,
}

impl ParkedRecord {
    /// Returns a record that waits until `due`.
    pub(crate) fn waiting(offset: i64, failures: i16, due: i64) -> Self {
        Self {
            offset,
            failures,
            due,
            given_up: None,
            text: None,
            copy: None,
            is_offered: false,
        }
    }

    /// Returns the bytes of its copy.
    pub(crate) fn copy_bytes(&self) -> &[u8] {
        self.copy.as_ref().map_or(&[], |copy| &copy.bytes)
    }

    /// Encodes a page.
    pub(crate) fn encode(page: &[Self]) -> Vec<u8> {
        if page.is_empty() {
            return Vec::new();
        }
        let has_copies = page.iter().any(|record| record.copy.is_some());
        let out = FieldWriter::flexible()
            .i16(if has_copies { WITH_COPIES } else { 0 })
            .array(page.iter(), |out, record| {
                let state = record.given_up.map_or(0, |reason| reason as i8);
                let out = out
                    .i64(record.offset)
                    .i16(record.failures)
                    .i8(state)
                    .i64(record.due)
                    .nullable_string(record.text.as_deref().map(String::as_str));
                if has_copies {
                    out.bytes(record.copy_bytes())
                } else {
                    out
                }
            });
        out.finish().into()
    }

    /// Decodes a page; `None` if this release does not know its form.
    pub(crate) fn decode(page: Vec<u8>) -> Option<Vec<Self>> {
        let mut from = FieldReader::flexible(page.into());
        let version = from
            .i16()
            .filter(|version| (0..=WITH_COPIES).contains(version))?;
        from.array(|from| {
            let (offset, failures) = (from.i64()?, from.i16()?);
            let given_up = match from.i8()? {
                0 => None,
                1 => Some(Reason::Rejected),
                2 => Some(Reason::Exhausted),
                3 => Some(Reason::Removed),
                _ => return None,
            };
            let (due, text) = (from.i64()?, from.nullable_string()?.map(Arc::new));
            let mut copy = None;
            if version == WITH_COPIES
                && let bytes = from.bytes()?
                && !bytes.is_empty()
            {
                copy = Some(Arc::new(BatchView::parse(bytes).ok()?));
            }
            Some(Self {
                given_up,
                text,
                copy,
                ..Self::waiting(offset, failures, due)
            })
        })
    }
}
