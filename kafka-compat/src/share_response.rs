//! Writes ShareFetch and ShareAcknowledge responses. The codec lacks version 2 of them.

use std::{collections::BTreeMap, ops::Range};

use common::units::PartitionKey;
use kafka_protocol::{error::ResponseError, messages::ApiKey};

use crate::{fetch_response::NodeEndpoint, fields::FieldWriter, response::Response};

/// The first version of ShareAcknowledge that has the duration of locks.
const ACK_WITH_LOCK_TIME: i16 = 2;

/// A ShareFetch or ShareAcknowledge response.
#[derive(Debug, Default)]
pub struct ShareResponse {
    /// The error of the whole request.
    pub error: Option<ResponseError>,
    /// For how long records are locked, in milliseconds.
    pub lock_ms: i32,
    /// The results by partition.
    pub partitions: BTreeMap<PartitionKey, PartitionResult>,
    /// The addresses of the leaders that the results name.
    pub nodes: Vec<NodeEndpoint>,
}

/// The result for a partition.
#[derive(Debug, Default)]
pub struct PartitionResult {
    /// The error of the fetch.
    pub fetch_error: Option<ResponseError>,
    /// The error of the acknowledgements.
    pub ack_error: Option<ResponseError>,
    /// The message for `ack_error`.
    pub ack_message: Option<String>,
    /// The leader and its epoch, if the client has asked another node.
    pub leader: Option<(i32, i32)>,
    /// The batches that have the acquired records.
    pub records: Vec<u8>,
    /// The offsets that the member has acquired, ascending, with their delivery counts.
    pub acquired: Vec<(Range<i64>, i16)>,
}

impl ShareResponse {
    /// Encodes the response for one of the two APIs.
    pub fn encode(&self, api: ApiKey, version: i16) -> Response {
        let is_fetch = api == ApiKey::ShareFetch;
        let mut out = FieldWriter::flexible().error(self.error, None);
        if is_fetch || version >= ACK_WITH_LOCK_TIME {
            out = out.i32(self.lock_ms);
        }
        let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (key, result) in &self.partitions {
            topics
                .entry(key.topic)
                .or_default()
                .push((key.index, result));
        }
        let out = out.array(topics.into_iter(), |out, (topic, results)| {
            let out = out
                .uuid(topic)
                .array(results.into_iter(), |out, (index, result)| {
                    result.write(out.i32(index), is_fetch)
                });
            out.tags([])
        });
        let out = out.array(self.nodes.iter(), |out, node| {
            let out = out.i32(node.id).string(&node.host).i32(node.port);
            out.nullable_string(node.rack.as_deref()).tags([])
        });
        let of_partition = || {
            self.partitions
                .values()
                .find_map(|result| result.ack_error.or(result.fetch_error))
        };
        Response::encoded(out.tags([]).finish(), self.error.or_else(of_partition))
    }
}

impl PartitionResult {
    fn write(&self, mut out: FieldWriter, is_fetch: bool) -> FieldWriter {
        if is_fetch {
            out = out.error(self.fetch_error, None);
        }
        // Kafka sends zeros in both cases. After a refusal, franz-go 1.21 follows them to a node 0.
        let unknown = if self.ack_error.is_some() { -1 } else { 0 };
        let (leader, epoch) = self.leader.unwrap_or((unknown, unknown));
        out = out.error(self.ack_error, self.ack_message.as_deref());
        out = out.i32(leader).i32(epoch).tags([]);
        if is_fetch {
            out = out
                .bytes(&self.records)
                .array(self.acquired.iter(), |out, (offsets, count)| {
                    out.i64(offsets.start)
                        .i64(offsets.end - 1)
                        .i16(*count)
                        .tags([])
                });
        }
        out.tags([])
    }
}
