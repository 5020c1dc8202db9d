//! Writes and reads the messages between a replica and its leader. Each batch costs two of them for each replica.
//!
//! The format is postcard. It has no names, so any change of a message needs a new kind of call, and a level.

use bytes::Bytes;
use peers::{Kind, Payload};
use replication::push::Position;
use serde::{Serialize, de::DeserializeOwned};
use storage::log::LogDescription;

use super::messages::FetchResult;

/// The encoding of the responses to a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// The fetch has one response.
    Single,
    /// The fetch can have several responses. Each begins with its [`Position`].
    Pushed,
}

/// A response to a fetch, as a replica has received it.
#[derive(Debug)]
pub(super) struct Received {
    pub(super) head: FetchResult,
    pub(super) log: LogDescription,
    pub(super) position: Position,
    pub(super) units: Bytes,
}

impl Encoding {
    pub(super) fn fetch_kind(self) -> Kind {
        match self {
            Self::Single => Kind::Fetch,
            Self::Pushed => Kind::PushedFetch,
        }
    }

    /// Writes a response to a fetch.
    pub(super) fn write_fetched(
        self,
        head: FetchResult,
        log: LogDescription,
        position: Position,
        units: Bytes,
    ) -> Result<Payload, String> {
        match self {
            Self::Single => write(&(head, log), units),
            Self::Pushed => write(&(position, head, log), units),
        }
    }

    /// Reads a response to a fetch. `only` is its position if the encoding has none.
    pub(super) fn read_fetched(self, payload: &Bytes, only: Position) -> Result<Received, String> {
        let (position, rest) = match self {
            Self::Single => (only, &payload[..]),
            Self::Pushed => read(payload)?,
        };
        let ((head, log), units) = read(rest)?;
        Ok(Received {
            head,
            log,
            position,
            units: payload.slice_ref(units),
        })
    }
}

/// Writes a fetch or an ack.
pub(super) fn write_call(call: &impl Serialize) -> Result<Payload, String> {
    write(call, Bytes::new())
}

/// Reads a fetch or an ack.
pub(super) fn read_call<T: DeserializeOwned>(payload: &[u8]) -> Result<T, String> {
    read(payload).map(|(call, _)| call)
}

fn write(head: &impl Serialize, body: Bytes) -> Result<Payload, String> {
    /// Enough for most messages.
    const CAPACITY: usize = 128;
    let mut bytes = Vec::with_capacity(CAPACITY);
    postcard::to_extend(head, &mut bytes).map_err(|error| error.to_string())?;
    Ok(Payload { head: bytes, body })
}

/// Returns the value at the start of `bytes`, and the rest.
fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), String> {
    postcard::take_from_bytes(bytes).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use common::units::NodeId;

    use std::time::Duration;

    use common::units::{LeaderEpoch, Offset, TopicId};
    use replication::{
        epochs::EpochEnd,
        fetch::{Ack, FetchOutcome, FetchRefusal, FetchRequest, FetchResponse},
    };
    use storage::log::AppendMark;

    use super::{
        super::messages::{AckCall, FetchCall, KnownOffsets},
        *,
    };

    const TOPIC: TopicId = TopicId::from_bytes([9; 16]);

    fn bytes_of(payload: Result<Payload, String>) -> Bytes {
        let Payload { head, body } = payload.unwrap();
        [&head[..], &body].concat().into()
    }

    #[test]
    fn the_calls_keep_their_bytes() {
        let request = FetchRequest {
            node: NodeId(2),
            broker_epoch: 3,
            leader_epoch: 4,
            number: 5,
            offset: 6,
            last_epoch: Some(7),
            acked_end: 8,
            confirmed: 9,
        };
        let fetch = FetchCall {
            topic: TOPIC,
            partition: 1,
            request,
            bytes_max: Some(10),
            prepaid: Some(11),
            is_first: true,
        };
        let known = KnownOffsets {
            high_watermark: 12,
            log_start: Some(13),
            version: 1,
        };
        let place = [&[16][..], &[9; 16], &[2]].concat();
        let rest = [4, 6, 8, 5, 12, 1, 14, 16, 9, 1, 10, 1, 11, 1, 24, 1, 26, 1];
        let written = bytes_of(write_call(&(fetch, known)));
        assert_eq!(written, [&place[..], &rest].concat());

        let ack = AckCall {
            topic: TOPIC,
            partition: 1,
            ack: Ack {
                node: NodeId(2),
                broker_epoch: 3,
                leader_epoch: 4,
                acked_end: 5,
            },
        };
        let written = bytes_of(write_call(&ack));
        assert_eq!(written, [&place[..], &[4, 6, 8, 10]].concat());
    }

    #[test]
    fn the_responses_keep_their_bytes() {
        let log = LogDescription {
            first_kept: Offset(0),
            first_kept_ms: Some(1),
            epoch_before: Some((LeaderEpoch(2), Offset(3))),
            log_start: Offset(4),
            deleted_to: Offset(5),
            compacted_to: Offset(6),
            replicated_to: Offset(7),
            message_ids: true,
            forgets_end: Offset(8),
            append_times: vec![AppendMark {
                offset: Offset(9),
                ms: 10,
            }],
            begins_segment: Some(false),
        };
        let log_bytes = [1, 2, 1, 4, 6, 8, 10, 12, 14, 1, 16, 1, 18, 20, 1, 0];
        let response = |outcome| FetchResponse {
            broker_epoch: 1,
            leader_epoch: 2,
            number: 3,
            confirm: 4,
            high_watermark: 5,
            first_kept: 6,
            outcome,
        };
        let diverging = FetchOutcome::Diverging(EpochEnd { epoch: 7, end: 8 });
        let results: [(_, &[u8]); 6] = [
            (Ok(FetchOutcome::Append), &[0, 2, 4, 3, 4, 10, 12, 0]),
            (Ok(diverging), &[0, 2, 4, 3, 4, 10, 12, 1, 14, 16]),
            (
                Ok(FetchOutcome::BelowFirstKept),
                &[0, 2, 4, 3, 4, 10, 12, 2],
            ),
            (Err(FetchRefusal::FencedLeaderEpoch), &[1, 0]),
            (Err(FetchRefusal::UnknownLeaderEpoch), &[1, 1]),
            (Err(FetchRefusal::NotAReplica), &[1, 2]),
        ];
        for (result, result_bytes) in results {
            let head = FetchResult {
                result: result.map(response),
                pause: Some(Duration::new(1, 2)),
                announced: Some(3),
                is_urgent: true,
            };
            let units = Bytes::from_static(b"units");
            let position = Position {
                offset: 7,
                is_last: true,
            };
            for (encoding, start) in [(Encoding::Single, &[][..]), (Encoding::Pushed, &[14, 1])] {
                let written =
                    encoding.write_fetched(head.clone(), log.clone(), position, units.clone());
                let written = bytes_of(written);
                let expected = [start, result_bytes, &[1, 1, 2, 1, 3, 1], &log_bytes, &units];
                assert_eq!(written, expected.concat());
                let read = encoding.read_fetched(&written, position).unwrap();
                assert_eq!(
                    (&read.head.result, &read.log, &read.units),
                    (&head.result, &log, &units)
                );
            }
        }
    }
}
