//! The settings of listeners, connections and requests.

use super::key::{Key, dynamic, key};
use crate::kind::{I32, I64, Kind};

pub(super) const KEYS: [Key; 15] = [
    key(
        "listeners",
        Kind::Text,
        "PLAINTEXT://127.0.0.1:9092",
        "Addresses that Kafka clients connect to: NAME://ADDRESS:PORT, separated by commas. Port 0 selects a free port.",
    ),
    key(
        "advertised.listeners",
        Kind::Text,
        "",
        "Addresses that the node tells the clients of each listener: NAME://HOST:PORT, separated by commas. A listener without an entry has the address that it listens on.",
    ),
    key(
        "insecure.listen.anywhere",
        Kind::Bool,
        "false",
        "Allow listeners off loopback that need no login, or that take passwords or tokens without TLS.",
    ),
    key(
        "http.listen",
        Kind::Text,
        "127.0.0.1:9644",
        "Address of the HTTP server for the console, /metrics, /healthz and /readyz.",
    ),
    key(
        "grpc.listen",
        Kind::Text,
        "127.0.0.1:9095",
        "Address of the gRPC admin API.",
    ),
    key(
        "socket.request.max.bytes",
        Kind::Int(1, I32),
        "104857600",
        "Largest request, in bytes.",
    ),
    dynamic(
        "max.connections",
        Kind::Int(0, I32),
        "2147483647",
        "Largest number of open connections.",
    ),
    key(
        "connections.max.idle.ms",
        Kind::Long(1, I64),
        "600000",
        "Close a connection that was idle for this time, in milliseconds.",
    ),
    key(
        "fetch.max.bytes",
        Kind::Int(1024, I32),
        "57671680",
        "Largest response to a fetch request, in bytes.",
    ),
    key(
        "max.request.partition.size.limit",
        Kind::Int(1, I32),
        "2000",
        "Largest number of partitions in a response to DescribeTopicPartitions.",
    ),
    dynamic(
        "max.connections.per.ip",
        Kind::Int(0, I32),
        "2147483647",
        "Largest number of open connections from one IP address.",
    ),
    dynamic(
        "max.connections.per.ip.overrides",
        Kind::Text,
        "",
        "Addresses with another limit than max.connections.per.ip: a comma-separated list of HOST:COUNT.",
    ),
    key(
        "queued.max.request.bytes",
        Kind::Long(-1, I64),
        "-1",
        "Total size of the requests that the node receives at the same time, in bytes. If it is exceeded, a request waits if more than 65536 of its bytes are still to be received. One user gets half of it. -1 stands for a quarter of the memory of the node.",
    ),
    key(
        "max.incremental.fetch.session.cache.slots",
        Kind::Int(0, I32),
        "1000",
        "Largest number of incremental fetch sessions (KIP-227).",
    ),
    key(
        "socket.listen.backlog.size",
        Kind::Int(1, I32),
        "50",
        "Largest number of connections that wait to be accepted.",
    ),
];
