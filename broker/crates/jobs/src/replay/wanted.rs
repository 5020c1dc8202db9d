//! The filter of a replay. Filters of held records use it for keys and headers, too.

use kafka_compat::record_headers::MESSAGE_ID;
use serde::{Deserialize, Serialize};
use storage::record::Record;

/// The filter of a replay. A record must match all fields that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    /// Records with this timestamp or a later one match.
    pub start_ms: Option<i64>,
    /// Records with an earlier timestamp match.
    pub end_ms: Option<i64>,
    /// Records with this key match.
    pub key: Option<Vec<u8>>,
    /// Records with this header match. With a value, the header must have that value.
    pub header: Option<(String, Option<Vec<u8>>)>,
    /// Records with this message id match.
    pub message_id: Option<String>,
}

impl Wanted {
    pub(super) fn fits(&self, timestamp: i64, record: &Record) -> bool {
        self.is_in_time(timestamp) && self.fits_content(record)
    }

    /// Returns whether the key and the headers of a record match. Of several headers with one name, one must match.
    pub fn fits_content(&self, record: &Record) -> bool {
        let has = |name: &str, value: Option<&[u8]>| {
            let mut headers = record.headers.iter();
            headers.any(|(found, its)| {
                found.as_ref() == name.as_bytes() && (value.is_none() || its.as_deref() == value)
            })
        };
        let header = self.header.as_ref();
        (self.key.is_none() || record.key.as_deref() == self.key.as_deref())
            && header.is_none_or(|(name, value)| has(name, value.as_deref()))
            && (self.message_id.as_ref()).is_none_or(|id| has(MESSAGE_ID, Some(id.as_bytes())))
    }

    pub(super) fn is_in_time(&self, timestamp: i64) -> bool {
        self.start_ms.is_none_or(|start| timestamp >= start)
            && self.end_ms.is_none_or(|end| timestamp < end)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn filters_match_wanted_records() {
        let header =
            |key: &'static str, value: &'static str| (Bytes::from(key), Some(Bytes::from(value)));
        let record = Record {
            key: Some(Bytes::from_static(b"k")),
            headers: vec![header("a", "1"), header("a", "2"), header(MESSAGE_ID, "id")],
            ..Record::default()
        };
        let fits = |wanted: Wanted| wanted.fits(100, &record);
        let named = |name: &str, value: Option<&str>| Wanted {
            header: Some((name.into(), value.map(Into::into))),
            ..Wanted::default()
        };
        assert!(fits(Wanted::default()));
        assert!(
            fits(named("a", Some("1"))) && fits(named("a", Some("2"))) && fits(named("a", None))
        );
        assert!(!fits(named("a", Some("3"))) && !fits(named("b", None)));
        let timed = |start_ms, end_ms| Wanted {
            start_ms,
            end_ms,
            ..Wanted::default()
        };
        assert!(
            fits(timed(Some(100), Some(101)))
                && !fits(timed(Some(101), None))
                && !fits(timed(None, Some(100)))
        );
        let keyed = |key: &str| Wanted {
            key: Some(key.into()),
            ..Wanted::default()
        };
        assert!(fits(keyed("k")) && !fits(keyed("")));
        let with_id = |id: &str| Wanted {
            message_id: Some(id.into()),
            ..Wanted::default()
        };
        assert!(fits(with_id("id")) && !fits(with_id("1")));
    }
}
