//! The settings of a cluster of several nodes.

use super::key::{Key, dynamic, key};
use crate::{
    kind::{I64, Kind},
    shared_names::{COPY_RATE, FOLLOWER_RATE, LEADER_RATE, UPGRADE_WITHOUT},
};

pub(super) const KEYS: [Key; 16] = [
    key(
        "cluster.seeds",
        Kind::Text,
        "",
        "Addresses of the nodes that form the cluster: HOST:PORT, separated by commas, the same on each node. One name can stand for all nodes. Without them, the node runs alone.",
    ),
    key(
        "cluster.listen",
        Kind::Text,
        "",
        "Address for the other nodes: ADDRESS:PORT. Needed if it does not follow from cluster.seeds, because several or none of them belong to this machine.",
    ),
    key(
        "cluster.advertised",
        Kind::Text,
        "",
        "Address at which the other nodes reach this one: HOST:PORT. By default it is the seed of this node, or else cluster.listen. Needed behind NAT.",
    ),
    key(
        "cluster.secret",
        Kind::Secret,
        "",
        "Secret that all nodes of the cluster know, or file:PATH or env:NAME to read it from there. Needed if cluster.listen or cluster.advertised is not a loopback address.",
    ),
    key(
        "cluster.accepted.secret",
        Kind::Secret,
        "",
        "A second secret that this node accepts from other nodes while cluster.secret is being changed. It can be file:PATH or env:NAME, too.",
    ),
    key(
        UPGRADE_WITHOUT,
        Kind::Text,
        "",
        "Ids of nodes that never return, separated by commas. The migration of a cluster below level 4 does not wait for them. One node with this setting is enough.",
    ),
    key(
        "cluster.clock.skew.max.ms",
        Kind::Long(1, I64),
        "1000",
        "How far the clock of a node may be from those of the others, in milliseconds. A node whose clock is further off uses the time of the others, and leads a partition only if no other node can. If only two clocks are known and they differ by more, the node delivers by the slower one.",
    ),
    key(
        "cluster.heartbeat.interval.ms",
        Kind::Long(10, 10_000),
        "100",
        "Interval of the controller's heartbeats to the other voters, in milliseconds. At most half of cluster.election.timeout.ms.",
    ),
    key(
        "cluster.election.timeout.ms",
        Kind::Long(100, 60_000),
        "300",
        "Time for one round of an election of the controller, in milliseconds. It must be longer than a round trip and two syncs together.",
    ),
    key(
        "cluster.session.timeout.ms",
        Kind::Long(2_000, 300_000),
        "2000",
        "How long a node may be silent or unreachable before it counts as lost, in milliseconds. A node that reaches no majority for this time stops serving clients.",
    ),
    key(
        "replica.lag.time.max.ms",
        Kind::Long(1, I64),
        "10000",
        "How long a replica may lack records of its leader before it is no longer in sync, in milliseconds.",
    ),
    key(
        "broker.rack",
        Kind::Text,
        "",
        "Rack of this node. The replicas of a partition are placed in different racks.",
    ),
    key(
        "replica.selector.class",
        Kind::Text,
        "",
        "With org.apache.kafka.common.replica.RackAwareReplicaSelector, consumers read from a replica whose broker.rack is their client.rack.",
    ),
    dynamic(
        COPY_RATE,
        Kind::LongOrUnset(1_000, I64),
        "",
        "Most bytes per second that a node sends to replicas that are not in sync, and the most that it receives for its own. chronosctl cluster throttle sets it for all nodes.",
    ),
    dynamic(
        LEADER_RATE,
        Kind::Long(0, I64),
        "9223372036854775807",
        "Most bytes per second that this node sends to replicas that are not in sync, for the partitions in leader.replication.throttled.replicas of their topic.",
    ),
    dynamic(
        FOLLOWER_RATE,
        Kind::Long(0, I64),
        "9223372036854775807",
        "Most bytes per second that this node receives for replicas that are not in sync, and are in follower.replication.throttled.replicas of their topic.",
    ),
];
