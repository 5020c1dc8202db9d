//! The floor of `make bench-cost`: the least work with which nodes can store and replicate the requests of a Kafka producer.
//!
//! `floor FOLDER os|ack NUMBER HOST...` runs node NUMBER (from 0) of the hosts. It appends the produce requests of each read to a file, sends
//! the same bytes to the other nodes, and responds when they have appended them, too. It checks nothing, keeps no index, and has no consumers.

use std::{
    env,
    fs::File,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    thread,
};

use anyhow::{Context, Result, bail};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_compat::{frame, header::RequestHeader};
use kafka_protocol::{
    messages::{
        ApiKey, ApiVersionsResponse, BrokerId, InitProducerIdResponse, MetadataRequest,
        MetadataResponse, ProduceRequest, ProduceResponse,
        api_versions_response::ApiVersion,
        metadata_response::{
            MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
        },
        produce_response::{PartitionProduceResponse, TopicProduceResponse},
    },
    protocol::{Decodable, Encodable, StrBytes},
};

const CLIENT_PORT: u16 = 9092;
const PEER_PORT: u16 = 9093;
/// Each topic exists, and has this many partitions.
const PARTITIONS: i32 = 6;
/// The most bytes of one read, and of one request.
const BUFFER_BYTES: usize = 4 << 20;
/// The highest versions whose responses have a header without tags. librdkafka writes today's batches only to a broker that offers Fetch.
const VERSIONS: [(ApiKey, i16); 5] = [
    (ApiKey::Produce, 7),
    (ApiKey::Fetch, 11),
    (ApiKey::Metadata, 8),
    (ApiKey::ApiVersions, 3),
    (ApiKey::InitProducerId, 1),
];

struct Node {
    folder: PathBuf,
    syncs: bool,
    own: String,
    hosts: Vec<String>,
}

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [folder, policy, number, hosts @ ..] = arguments.as_slice() else {
        bail!("usage: floor FOLDER os|ack NUMBER HOST...");
    };
    let own = hosts.get(number.parse::<usize>()?);
    let node = Node {
        folder: folder.into(),
        syncs: policy == "ack",
        own: own.context("there is no host of that number")?.clone(),
        hosts: hosts.to_vec(),
    };
    let peers = TcpListener::bind((node.own.as_str(), PEER_PORT))?;
    let clients = TcpListener::bind((node.own.as_str(), CLIENT_PORT))?;
    thread::scope(|scope| {
        scope.spawn(|| node.serve(&peers, Node::follow));
        node.serve(&clients, Node::lead);
    });
    Ok(())
}

impl Node {
    /// Gives each connection a thread and a file. An error ends only that connection.
    fn serve(&self, listener: &TcpListener, work: fn(&Self, &TcpStream, &File) -> Result<()>) {
        thread::scope(|scope| {
            for socket in listener.incoming().flatten() {
                scope.spawn(move || {
                    socket.set_nodelay(true)?;
                    let name = format!("{}-{}", socket.local_addr()?, socket.peer_addr()?);
                    work(self, &socket, &File::create(self.folder.join(name))?)
                });
            }
        });
    }

    fn append(&self, mut file: &File, bytes: &[u8]) -> Result<()> {
        file.write_all(bytes)?;
        if self.syncs {
            file.sync_data()?;
        }
        Ok(())
    }

    fn follow(&self, mut socket: &TcpStream, file: &File) -> Result<()> {
        for_each_read(socket, |frames| {
            self.append(file, frames)?;
            let count = split(frames).count();
            Ok(socket.write_all(&vec![0; count])?)
        })
    }

    fn lead(&self, mut socket: &TcpStream, file: &File) -> Result<()> {
        let mut followers = Vec::new();
        for host in self.hosts.iter().filter(|host| **host != self.own) {
            let follower = TcpStream::connect((host.as_str(), PEER_PORT))?;
            follower.set_nodelay(true)?;
            followers.push(follower);
        }
        let mut responses = BytesMut::new();
        for_each_read(socket, |frames| {
            for follower in &mut followers {
                follower.write_all(frames)?;
            }
            self.append(file, frames)?;
            responses.clear();
            for request in split(frames) {
                self.respond(request, &mut responses)?;
            }
            let mut acks = vec![0; split(frames).count()];
            for follower in &mut followers {
                follower.read_exact(&mut acks)?;
            }
            Ok(socket.write_all(&responses)?)
        })
    }

    fn respond(&self, mut request: Bytes, responses: &mut BytesMut) -> Result<()> {
        let header = RequestHeader::take(&mut request)?;
        let (version, mut body) = (header.version, BytesMut::new());
        match ApiKey::try_from(header.api_key) {
            Ok(ApiKey::Produce) => {
                acks(ProduceRequest::decode(&mut request, version)?).encode(&mut body, version)?;
            }
            Ok(ApiKey::Metadata) => self
                .metadata(MetadataRequest::decode(&mut request, version)?)?
                .encode(&mut body, version)?,
            Ok(ApiKey::InitProducerId) => InitProducerIdResponse::default()
                .with_producer_id(1.into())
                .encode(&mut body, version)?,
            Ok(ApiKey::ApiVersions) => versions().encode(&mut body, version)?,
            _ => bail!("API {} is not offered", header.api_key),
        }
        responses.put_u32(u32::try_from(size_of::<i32>() + body.len())?);
        responses.put_i32(header.correlation_id);
        responses.put(body);
        Ok(())
    }

    fn metadata(&self, request: MetadataRequest) -> Result<MetadataResponse> {
        let nodes = i32::try_from(self.hosts.len())?;
        let brokers = (0..).zip(&self.hosts).map(|(id, host)| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(id))
                .with_host(StrBytes::from_string(host.clone()))
                .with_port(CLIENT_PORT.into())
        });
        let partition = |index| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(BrokerId(index % nodes))
        };
        let topics = request.topics.into_iter().flatten().map(|topic| {
            MetadataResponseTopic::default()
                .with_name(topic.name)
                .with_partitions((0..PARTITIONS).map(partition).collect())
        });
        Ok(MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_topics(topics.collect()))
    }
}

/// Passes the complete frames of each read to `work`, without copying them.
fn for_each_read(mut socket: &TcpStream, mut work: impl FnMut(&Bytes) -> Result<()>) -> Result<()> {
    let (mut buffer, mut filled) = (BytesMut::zeroed(BUFFER_BYTES), 0);
    loop {
        match socket.read(buffer.split_at_mut(filled).1)? {
            0 => return Ok(()),
            read => filled += read,
        }
        let all = buffer.freeze();
        let lengths = split(&all.slice(..filled)).map(|frame| frame::LENGTH_LEN + frame.len());
        let complete: usize = lengths.sum();
        if complete > 0 {
            work(&all.slice(..complete))?;
        }
        buffer = all.into();
        buffer.copy_within(complete..filled, 0);
        filled -= complete;
    }
}

/// Returns the complete frames at the start of `bytes`, without their lengths.
fn split(bytes: &Bytes) -> impl Iterator<Item = Bytes> + use<> {
    let mut rest = bytes.clone();
    std::iter::from_fn(move || {
        let length = u32::from_be_bytes(*rest.first_chunk()?);
        let end = frame::LENGTH_LEN + usize::try_from(length).ok()?;
        (end <= rest.len()).then(|| rest.split_to(end).slice(frame::LENGTH_LEN..))
    })
}

fn versions() -> ApiVersionsResponse {
    let version = |(key, max)| {
        ApiVersion::default()
            .with_api_key(key as i16)
            .with_max_version(max)
    };
    ApiVersionsResponse::default().with_api_keys(VERSIONS.map(version).into())
}

fn acks(request: ProduceRequest) -> ProduceResponse {
    let topics = request.topic_data.into_iter().map(|topic| {
        let ack = |index| PartitionProduceResponse::default().with_index(index);
        let partitions = topic.partition_data.iter().map(|data| ack(data.index));
        TopicProduceResponse::default()
            .with_partition_responses(partitions.collect())
            .with_name(topic.name)
    });
    ProduceResponse::default().with_responses(topics.collect())
}
