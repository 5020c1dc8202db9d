//! Writes and reads the messages between a replica and its leader. Each batch costs two of them for each replica.

use bytes::Bytes;
use metadata::Image;
use peers::{Kind, Payload, json, level::Level, split_head, with_head};
use replication::push::Position;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::log::LogDescription;

use super::messages::FetchResult;

/// The encoding of a call, and of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// For releases of level 1.
    Json,
    /// Postcard. It has no names, so any change of a message needs a new kind of call, and a level.
    Compact,
    /// [`Self::Compact`] for a fetch that can have several responses. Each has its [`Position`].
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

/// The two parts of a message. JSON has their fields in one object; postcard cannot do that.
#[derive(Serialize, Deserialize)]
struct Flat<A, B> {
    #[serde(flatten)]
    first: A,
    #[serde(flatten)]
    second: B,
}

impl Encoding {
    /// Returns the best encoding that all nodes know.
    pub(super) fn of(image: &Image, takes_pushes: bool) -> Self {
        if image.level >= Level::PUSHES && takes_pushes {
            Self::Pushed
        } else if image.level >= Level::COMPACT_FETCHES {
            Self::Compact
        } else {
            Self::Json
        }
    }

    /// Returns the encoding of a fetch of this kind.
    pub(crate) fn of_fetch(kind: Kind) -> Self {
        match kind {
            Kind::PushedFetch => Self::Pushed,
            Kind::CompactFetch => Self::Compact,
            _ => Self::Json,
        }
    }

    pub(super) fn fetch_kind(self) -> Kind {
        match self {
            Self::Json => Kind::Fetch,
            Self::Compact => Kind::CompactFetch,
            Self::Pushed => Kind::PushedFetch,
        }
    }

    pub(super) fn ack_kind(self) -> Kind {
        match self {
            Self::Json => Kind::Ack,
            Self::Compact | Self::Pushed => Kind::CompactAck,
        }
    }

    pub(super) fn write_call(
        self,
        (first, second): (impl Serialize, impl Serialize),
    ) -> Result<Payload, String> {
        match self {
            Self::Json => json(&Flat { first, second }),
            Self::Compact | Self::Pushed => compact(&(first, second), Bytes::new()),
        }
    }

    pub(super) fn read_call<A: DeserializeOwned, B: DeserializeOwned>(
        self,
        payload: &[u8],
    ) -> Result<(A, B), String> {
        match self {
            Self::Json => serde_json::from_slice(payload)
                .map(|Flat { first, second }| (first, second))
                .map_err(|error| error.to_string()),
            Self::Compact | Self::Pushed => {
                postcard::from_bytes(payload).map_err(|error| error.to_string())
            }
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
        if self == Self::Pushed {
            self.write_response((position, (head, log)), units)
        } else {
            self.write_response((head, log), units)
        }
    }

    /// Reads a response to a fetch. `only` is its position if the encoding has none.
    pub(super) fn read_fetched(self, payload: Bytes, only: Position) -> Result<Received, String> {
        let ((position, (head, log)), units) = if self == Self::Pushed {
            self.read_response(payload)?
        } else {
            let (parts, units) = self.read_response(payload)?;
            ((only, parts), units)
        };
        Ok(Received {
            head,
            log,
            position,
            units,
        })
    }

    fn write_response(
        self,
        (first, second): (impl Serialize, impl Serialize),
        units: Bytes,
    ) -> Result<Payload, String> {
        match self {
            Self::Json => with_head(&Flat { first, second }, units),
            Self::Compact | Self::Pushed => compact(&(first, second), units),
        }
    }

    /// Returns the parts of a response, and its units.
    fn read_response<A: DeserializeOwned, B: DeserializeOwned>(
        self,
        payload: Bytes,
    ) -> Result<((A, B), Bytes), String> {
        match self {
            Self::Json => {
                let (Flat { first, second }, units) = split_head(payload)?;
                Ok(((first, second), units))
            }
            Self::Compact | Self::Pushed => postcard::take_from_bytes(&payload)
                .map(|(parts, units)| (parts, payload.slice_ref(units)))
                .map_err(|error| error.to_string()),
        }
    }
}

fn compact(head: &impl Serialize, body: Bytes) -> Result<Payload, String> {
    /// Enough for most messages.
    const CAPACITY: usize = 128;
    let mut bytes = Vec::with_capacity(CAPACITY);
    postcard::to_extend(head, &mut bytes).map_err(|error| error.to_string())?;
    Ok(Payload { head: bytes, body })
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
    use serde_json::Value;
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

    fn assert_has_fields(written: &[u8], old: &str) {
        let written: Value = serde_json::from_slice(written).unwrap();
        let old: Value = serde_json::from_str(old).unwrap();
        for (name, value) in old.as_object().unwrap() {
            assert_eq!(&written[name], value, "{name}");
        }
    }

    #[test]
    fn the_messages_of_level_1_are_read_and_their_fields_are_written() {
        let json = Encoding::Json;
        let old = r#"{"topic":"09090909-0909-0909-0909-090909090909","partition":1,"high_watermark":8,
            "request":{"node":2,"broker_epoch":3,"leader_epoch":4,"number":5,"offset":9,"last_epoch":4,"acked_end":7,"confirmed":0}}"#;
        let fetch: (FetchCall, KnownOffsets) = json.read_call(old.as_bytes()).unwrap();
        assert_has_fields(&bytes_of(json.write_call(fetch)), old);

        let old = r#"{"topic":"09090909-0909-0909-0909-090909090909","partition":1,
            "ack":{"node":2,"broker_epoch":3,"leader_epoch":4,"acked_end":7}}"#;
        let ack: (AckCall, ()) = json.read_call(old.as_bytes()).unwrap();
        assert_has_fields(&bytes_of(json.write_call(ack)), old);

        let old = r#"{"result":{"Err":"NotAReplica"},"log_start":3,"replicated_to":4,"message_ids":false}"#;
        let head: Value = serde_json::from_str(old).unwrap();
        let response = bytes_of(with_head(&head, Bytes::new()));
        let (parts, units): ((FetchResult, LogDescription), _) =
            json.read_response(response).unwrap();
        assert_has_fields(&bytes_of(json.write_response(parts, units))[4..], old);
    }

    #[test]
    fn the_compact_calls_of_level_2_keep_their_bytes() {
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
        let written = bytes_of(Encoding::Compact.write_call((fetch, known)));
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
        let written = bytes_of(Encoding::Compact.write_call((ack, ())));
        assert_eq!(written, [&place[..], &[4, 6, 8, 10]].concat());
    }

    #[test]
    fn the_compact_responses_of_level_2_keep_their_bytes() {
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
            let written = bytes_of(Encoding::Compact.write_response((&head, &log), units.clone()));
            let expected = [result_bytes, &[1, 1, 2, 1, 3, 1], &log_bytes, &units].concat();
            assert_eq!(written, expected);
            let ((read, read_log), read_units): ((FetchResult, LogDescription), _) =
                Encoding::Compact.read_response(written).unwrap();
            assert_eq!(
                (read.result, &read_log, read_units),
                (head.result, &log, units)
            );
        }
    }
}
