//! Writes Fetch responses of versions 4 to 18. The records are not copied into the response: it is a list of small
//! buffers and slices of segment files.
//!
//! Tagged fields with default values are omitted, because librdkafka before 2.2 skips the wrong number of bytes for
//! each tag.

use bytes::{BufMut, BytesMut};
use common::units::TopicId;
use kafka_protocol::messages::TopicName;
use storage::{log::Chunk, varint::put_unsigned_varint};

use crate::fields::FieldWriter;

const FLEXIBLE: i16 = 12;
const TOPIC_IDS: i16 = 13;
const NODE_ENDPOINTS: i16 = 16;

/// A Fetch response.
#[derive(Debug, Default)]
pub struct FetchBody {
    /// For how long the client is throttled.
    pub throttle_time_ms: i32,
    /// An error of the whole request, from v7 on.
    pub error_code: i16,
    /// The fetch session that the client may continue; 0 if there is none.
    pub session_id: i32,
    /// The topics.
    pub topics: Vec<FetchTopicBody>,
    /// The addresses of the leaders that the response names, from v16 on.
    pub nodes: Vec<NodeEndpoint>,
}

/// The address of a broker.
#[derive(Clone, Debug)]
pub struct NodeEndpoint {
    /// The broker's id.
    pub id: i32,
    /// The host that clients connect to.
    pub host: String,
    /// The port that clients connect to.
    pub port: i32,
    /// The broker's rack.
    pub rack: Option<String>,
}

/// The part of a response for one topic.
#[derive(Debug, Default)]
pub struct FetchTopicBody {
    /// The topic's name, up to v12.
    pub name: TopicName,
    /// The topic's id, from v13 on.
    pub topic_id: TopicId,
    /// The partitions.
    pub partitions: Vec<FetchPartitionBody>,
}

/// The part of a response for one partition.
#[derive(Debug)]
pub struct FetchPartitionBody {
    /// The partition's number.
    pub index: i32,
    /// The error code of the partition.
    pub error_code: i16,
    /// The visible end. Clients take it for the high watermark.
    pub high_watermark: i64,
    /// The last stable offset: the end for consumers with `read_committed`.
    pub last_stable_offset: i64,
    /// The log start offset.
    pub log_start_offset: i64,
    /// The epoch and the end offset where the client's log diverges from this one, from v12 on.
    pub diverging_epoch: Option<(i32, i64)>,
    /// The id and the epoch of the leader if the client asked another broker, from v12 on.
    pub current_leader: Option<(i32, i32)>,
    /// The follower from which the client should read instead, from v11 on.
    pub preferred_replica: Option<i32>,
    /// The producer id and the first offset of each aborted transaction with records in `chunks`, in the order in which
    /// the transactions ended. `None` is written as null. As in Kafka, the list is set for `read_committed` consumers
    /// that get records, and for unknown partitions.
    pub aborted: Option<Vec<(i64, i64)>>,
    /// The records.
    pub chunks: Vec<Chunk>,
}

impl Default for FetchPartitionBody {
    fn default() -> Self {
        Self {
            index: 0,
            error_code: 0,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            diverging_epoch: None,
            current_leader: None,
            preferred_replica: None,
            aborted: None,
            chunks: Vec::new(),
        }
    }
}

impl FetchBody {
    /// Returns a response with an error of the whole request.
    pub fn error(code: i16) -> Self {
        Self {
            error_code: code,
            ..Self::default()
        }
    }

    /// Writes the response behind the bytes of `head`.
    pub(crate) fn encode(self, head: BytesMut, version: i16, out: &mut Vec<Chunk>) {
        let mut w = Writer {
            buffer: head,
            flexible: version >= FLEXIBLE,
            out,
        };
        w.buffer.put_i32(self.throttle_time_ms);
        if version >= 7 {
            w.buffer.put_i16(self.error_code);
            w.buffer.put_i32(self.session_id);
        }
        w.length(self.topics.len(), 4);
        for topic in self.topics {
            if version >= TOPIC_IDS {
                w.buffer.put_slice(topic.topic_id.as_bytes());
            } else {
                w.length(topic.name.0.len(), 2);
                w.buffer.put_slice(topic.name.0.as_bytes());
            }
            w.length(topic.partitions.len(), 4);
            for partition in topic.partitions {
                w.partition(partition, version);
            }
            w.no_tags();
        }
        if version >= NODE_ENDPOINTS && !self.nodes.is_empty() {
            w.nodes(&self.nodes);
        } else {
            w.no_tags();
        }
        w.flush();
    }
}

impl FetchPartitionBody {
    /// Returns a partition with an error.
    pub fn error(index: i32, code: i16) -> Self {
        Self {
            index,
            error_code: code,
            ..Self::default()
        }
    }

    /// Returns the response for a partition that does not exist.
    pub fn unknown(index: i32, code: i16) -> Self {
        Self {
            aborted: Some(Vec::new()),
            ..Self::error(index, code)
        }
    }

    /// Returns whether the client must change its next request, so that the response should not wait or be left out.
    pub fn needs_action(&self) -> bool {
        self.error_code != 0 || self.diverging_epoch.is_some() || self.preferred_replica.is_some()
    }

    /// Returns the size of the records in bytes.
    pub fn records_len(&self) -> usize {
        self.chunks.iter().map(Chunk::len).sum()
    }
}

/// Writes the fields between the records. It is not a [`FieldWriter`], because it writes directly into the buffers that
/// are sent: the fetch benchmarks measure this path.
struct Writer<'a> {
    buffer: BytesMut,
    flexible: bool,
    out: &'a mut Vec<Chunk>,
}

impl Writer<'_> {
    fn partition(&mut self, p: FetchPartitionBody, version: i16) {
        self.buffer.put_i32(p.index);
        self.buffer.put_i16(p.error_code);
        self.buffer.put_i64(p.high_watermark);
        self.buffer.put_i64(p.last_stable_offset);
        if version >= 5 {
            self.buffer.put_i64(p.log_start_offset);
        }
        if let Some(aborted) = &p.aborted {
            self.length(aborted.len(), 4);
            for (producer_id, first_offset) in aborted {
                self.buffer.put_i64(*producer_id);
                self.buffer.put_i64(*first_offset);
                if self.flexible {
                    self.buffer.put_u8(0);
                }
            }
        } else if self.flexible {
            self.buffer.put_u8(0);
        } else {
            self.buffer.put_i32(-1);
        }
        if version >= 11 {
            self.buffer.put_i32(p.preferred_replica.unwrap_or(-1));
        }
        // Never null: librdkafka treats null as a broken response.
        self.length(p.records_len(), 4);
        if !p.chunks.is_empty() {
            self.flush();
            self.out.extend(p.chunks);
        }
        if !self.flexible {
            return;
        }
        let tags = u64::from(p.diverging_epoch.is_some()) + u64::from(p.current_leader.is_some());
        put_unsigned_varint(&mut self.buffer, tags);
        if let Some((epoch, end)) = p.diverging_epoch {
            self.buffer.put_slice(&[0, 13]);
            self.buffer.put_i32(epoch);
            self.buffer.put_i64(end);
            self.buffer.put_u8(0);
        }
        if let Some((leader, epoch)) = p.current_leader {
            self.buffer.put_slice(&[1, 9]);
            self.buffer.put_i32(leader);
            self.buffer.put_i32(epoch);
            self.buffer.put_u8(0);
        }
    }

    /// Writes the only tagged field of a response: the addresses of leaders.
    fn nodes(&mut self, nodes: &[NodeEndpoint]) {
        let list = FieldWriter::flexible().array(nodes.iter(), |out, node| {
            out.i32(node.id)
                .string(&node.host)
                .i32(node.port)
                .nullable_string(node.rack.as_deref())
                .tags(None)
        });
        let tags = FieldWriter::flexible().tags(Some((0, list.finish())));
        self.buffer.put_slice(&tags.finish());
    }

    /// Writes a length: as an `UNSIGNED_VARINT` of length + 1 in the flexible form, otherwise in `fixed` bytes.
    fn length(&mut self, len: usize, fixed: usize) {
        if self.flexible {
            put_unsigned_varint(&mut self.buffer, len as u64 + 1);
        } else if fixed == 2 {
            self.buffer.put_i16(i16::try_from(len).unwrap_or(i16::MAX));
        } else {
            self.buffer.put_i32(i32::try_from(len).unwrap_or(i32::MAX));
        }
    }

    fn no_tags(&mut self) {
        if self.flexible {
            self.buffer.put_u8(0);
        }
    }

    fn flush(&mut self) {
        if !self.buffer.is_empty() {
            self.out.push(Chunk::Bytes(self.buffer.split().freeze()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{Buf, Bytes};
    use kafka_protocol::{messages::FetchResponse, protocol::Decodable};

    fn partition(chunks: Vec<Chunk>, is_committed: bool) -> FetchPartitionBody {
        FetchPartitionBody {
            index: 3,
            high_watermark: 40,
            last_stable_offset: 40,
            log_start_offset: 1,
            diverging_epoch: Some((2, 7)),
            current_leader: Some((1, 4)),
            aborted: is_committed.then(|| vec![(9, 12), (8, 20)]),
            chunks,
            ..FetchPartitionBody::default()
        }
    }

    #[test]
    fn every_version_is_what_the_codec_reads() {
        let id = TopicId::from_u128(5);
        for version in 4..=18 {
            let records = vec![
                Chunk::Bytes(Bytes::from(vec![1; 200])),
                Chunk::Bytes(Bytes::from("x")),
            ];
            let topic = FetchTopicBody {
                name: TopicName("topic".into()),
                topic_id: id,
                partitions: vec![
                    partition(records, version % 2 == 0),
                    FetchPartitionBody::error(4, 6),
                ],
            };
            let body = FetchBody {
                session_id: 77,
                topics: vec![topic],
                nodes: vec![NodeEndpoint {
                    id: 1,
                    host: "here".into(),
                    port: 9092,
                    rack: Some("r".into()),
                }],
                ..FetchBody::default()
            };
            let mut chunks = Vec::new();
            body.encode(BytesMut::new(), version, &mut chunks);
            let mut wire = BytesMut::new();
            for chunk in chunks {
                let Chunk::Bytes(bytes) = chunk else { continue };
                wire.put_slice(&bytes);
            }
            let mut wire = wire.freeze();
            let read = FetchResponse::decode(&mut wire, version).unwrap();
            assert_eq!(wire.remaining(), 0, "version {version}");
            let topic = &read.responses[0];
            assert_eq!(topic.topic_id == id, version >= 13, "version {version}");
            assert_eq!(topic.topic.0.is_empty(), version >= 13);
            let p = &topic.partitions[0];
            assert_eq!(
                (p.partition_index, p.high_watermark, p.error_code),
                (3, 40, 0)
            );
            assert_eq!(p.records.as_ref().unwrap().len(), 201);
            assert_eq!(
                p.diverging_epoch.end_offset,
                if version >= 12 { 7 } else { -1 }
            );
            assert_eq!(
                p.current_leader.leader_epoch,
                if version >= 12 { 4 } else { -1 }
            );
            let aborted = p.aborted_transactions.as_ref().map(|all| {
                let all = all.iter().map(|a| (a.producer_id.0, a.first_offset));
                all.collect::<Vec<_>>()
            });
            let expected = (version % 2 == 0).then(|| vec![(9, 12), (8, 20)]);
            assert_eq!(aborted, expected);
            assert_eq!(read.session_id, if version >= 7 { 77 } else { 0 });
            assert_eq!(read.node_endpoints.len(), usize::from(version >= 16));
            assert_eq!(topic.partitions[1].error_code, 6);
            assert_eq!(topic.partitions[1].records.as_ref().unwrap().len(), 0);
        }
    }
}
