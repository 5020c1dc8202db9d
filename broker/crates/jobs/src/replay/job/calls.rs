//! Calls to the leaders of partitions, and their form between nodes.
//!
//! A message is a JSON head, followed by records:
//! ```text
//! count u32 │ offset i64, timestamp i64 of each record │ the records, encoded as in a batch
//! ```

use bytes::{Buf, BufMut, Bytes};
use common::units::{Offset, PartitionKey};
use metadata::JobProgress;
use peers::{Payload, split_head, with_head};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::record::RecordIter;

use super::{super::Wanted, error::JobError};
use crate::replay::replayed::Replayed;

/// The size of an offset and a timestamp.
const PLACE_BYTES: usize = 16;

/// A request to the leader of a partition. Requests to append come with records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Request {
    Read(ReadRequest),
    Begin(BeginRequest),
    Append(AppendRequest),
    /// Asks for the progress of the jobs that the node runs.
    Progress,
}

/// Asks for the next records of a source partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ReadRequest {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) wanted: Wanted,
}

/// Begins to append to a target partition. From then on, appends of earlier sessions are refused.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct BeginRequest {
    pub(super) job: String,
    /// The producer ids of the job.
    pub(super) producers: Vec<i64>,
    /// The log end when the progress of the job was saved. Later records of the job are behind it.
    pub(super) from: i64,
    /// Whether the log still remembers all producers that have appended behind `from`.
    pub(super) remembers: bool,
}

/// Appends records to a target partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct AppendRequest {
    pub(super) job: String,
    pub(super) session: Session,
    /// The producer ids, each with the number of its records.
    pub(super) counts: Vec<(i64, usize)>,
    /// Whether the records get the time of their append as timestamp.
    pub(super) new_timestamps: bool,
}

/// The right to append to a target partition. The next owner of the job takes it away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Session {
    /// The leader epoch. It changes when the leader restarts and forgets its sessions.
    pub(super) epoch: i32,
    pub(super) number: u64,
}

/// The response to a [`Request`]. That to [`Request::Read`] comes with records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Response {
    /// The next offset to read, and whether the range is complete.
    Read {
        next: i64,
        is_over: bool,
    },
    Begun(Begun),
    /// The records are committed. The end is that of the last one.
    Appended {
        end: i64,
    },
    Progress(Vec<LiveProgress>),
    /// The request has failed.
    Failed {
        why: String,
        is_passing: bool,
    },
}

/// The state of a target partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Begun {
    pub(super) session: Session,
    /// The end of the log. All records of the job are below.
    pub(super) end: i64,
    /// The last sequence number of each producer that has appended behind [`BeginRequest::from`], sorted by producer id.
    pub(super) last: Vec<(i64, i32)>,
}

/// The progress of a running job. It is newer than the one in the metadata.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct LiveProgress {
    pub(super) job: String,
    pub(super) progress: JobProgress,
    /// The stored form of the progress lacks it.
    pub(super) waits_for: String,
}

/// A request, the partition that it is about, and its records.
pub(super) type Call = (Option<PartitionKey>, Request);

/// Returns a message for another node.
pub(super) fn encode(head: &impl Serialize, records: &[Replayed]) -> Result<Payload, JobError> {
    let lens = records.iter().map(|r| PLACE_BYTES + r.record.encoded_len());
    let mut body = Vec::with_capacity(4 + lens.sum::<usize>());
    body.put_u32(u32::try_from(records.len()).unwrap_or(u32::MAX));
    for replayed in records {
        body.put_i64(replayed.offset.0);
        body.put_i64(replayed.timestamp);
    }
    for replayed in records {
        replayed.record.encode(&mut body);
    }
    with_head(head, body.into()).map_err(JobError::Passing)
}

/// Reads a message of another node.
pub(super) fn decode<T: DeserializeOwned>(payload: Bytes) -> Result<(T, Vec<Replayed>), String> {
    let (head, mut body) = split_head(payload)?;
    let cut_off = || "the records are cut off".to_owned();
    let count = body.try_get_u32().map_err(|_short| cut_off())?;
    let places = usize::try_from(count).unwrap_or(usize::MAX);
    let places = places.saturating_mul(PLACE_BYTES);
    if places > body.len() {
        return Err(cut_off());
    }
    let mut places = body.split_to(places);
    let count = i32::try_from(count).map_err(|error| error.to_string())?;
    let records = RecordIter::new(body, count).map(|record| {
        Ok(Replayed {
            partition: 0,
            offset: Offset(places.try_get_i64().map_err(|_short| cut_off())?),
            timestamp: places.try_get_i64().map_err(|_short| cut_off())?,
            record: record.map_err(|error| error.to_string())?,
            is_pending: false,
        })
    });
    let records = records.collect::<Result<_, String>>()?;
    Ok((head, records))
}

#[cfg(test)]
mod tests {
    use storage::record::Record;

    use super::*;

    #[test]
    fn messages_keep_their_records() {
        let replayed = |offset: i64| Replayed {
            partition: 0,
            offset: Offset(offset),
            timestamp: -offset,
            record: Record {
                key: Some(Bytes::from_static(b"k")),
                headers: vec![(Bytes::from_static(b"h"), None)],
                ..Record::default()
            },
            is_pending: false,
        };
        let sent = [replayed(1 << 40), replayed(7)];
        let response = Response::Read {
            next: 9,
            is_over: true,
        };
        let Payload { head, body } = encode(&response, &sent).unwrap();
        let bytes = [&head[..], &body].concat();
        let (head, records) = decode::<Response>(bytes.clone().into()).unwrap();
        assert_eq!(head, response);
        let content = |r: &Replayed| (r.offset, r.timestamp, r.record.clone());
        assert!(records.iter().map(content).eq(sent.iter().map(content)));
        for len in 0..bytes.len() {
            let cut = Bytes::copy_from_slice(&bytes[..len]);
            assert!(decode::<Response>(cut).is_err(), "{len} bytes");
        }
    }
}
