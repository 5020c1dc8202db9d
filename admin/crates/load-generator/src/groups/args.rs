//! Defines the options of `chronosctl bench groups` and `bench txn`.

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

/// A benchmark of a group coordinator. One broker must coordinate all groups.
#[derive(Debug, Subcommand)]
pub enum GroupsCommand {
    /// Measure the time until all members of a group have joined and have their partitions
    Join(JoinArgs),
    /// Measure offset commits of groups without members: rate, latency, CPU
    Commit(CommitArgs),
    /// Measure the time until offsets that `commit` committed can be fetched
    Ready(ReadyArgs),
}

/// The topic and the broker of a benchmark.
#[derive(Clone, Debug, Args, Serialize)]
pub struct Subject {
    /// The topic; created if it does not exist
    #[arg(short, long, default_value = "bench-groups")]
    pub topic: String,
    /// Number of partitions of a created topic
    #[arg(short, long, default_value_t = 100, value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: i32,
    /// Process id of a node or a Kafka broker on this machine; the result then shows its CPU time
    #[arg(long, value_name = "PID")]
    pub broker_pid: Option<u32>,
}

/// The options of `bench groups join`.
#[derive(Debug, Args, Serialize)]
pub struct JoinArgs {
    /// The topic and the broker.
    #[command(flatten)]
    #[serde(flatten)]
    pub subject: Subject,
    /// Number of members; each has its own connection
    #[arg(short, long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub members: u32,
    /// Number of groups, one after the other
    #[arg(short, long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Group protocol of the members
    #[arg(long, value_enum, default_value_t = Protocol::Classic)]
    pub protocol: Protocol,
    /// Time between two heartbeats in milliseconds. Real clients use three seconds, which would hide the time that is measured
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..))]
    pub heartbeat_ms: u64,
}

/// A group protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// `JoinGroup`, `SyncGroup`
    Classic,
    /// `ConsumerGroupHeartbeat` (KIP-848)
    Consumer,
}

/// The options of `bench groups commit`.
#[derive(Debug, Args, Serialize)]
pub struct CommitArgs {
    /// The topic and the broker.
    #[command(flatten)]
    #[serde(flatten)]
    pub subject: Subject,
    /// Number of groups; commits go to them in turn
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub groups: u64,
    /// Number of commits of all groups together
    #[arg(short = 'n', long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub commits: u64,
    /// Number of partitions in each commit
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..))]
    pub offsets: i32,
    /// Number of connections
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub connections: u32,
    /// Number of unanswered commits on each connection
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub in_flight: u32,
}

/// The options of `bench groups ready`.
#[derive(Debug, Args, Serialize)]
pub struct ReadyArgs {
    /// The topic and the broker.
    #[command(flatten)]
    #[serde(flatten)]
    pub subject: Subject,
    /// Number of groups that `commit` created
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub groups: u64,
    /// Number of groups to check
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..))]
    pub sample: u64,
    /// Give up after this many seconds
    #[arg(long, default_value_t = 120)]
    pub patience_seconds: u64,
}

/// The options of `bench txn`.
#[derive(Debug, Args, Serialize)]
pub struct TxnArgs {
    /// The topic and the broker.
    #[command(flatten)]
    #[serde(flatten)]
    pub subject: Subject,
    /// Number of transactions of all producers together
    #[arg(short = 'n', long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub transactions: u64,
    /// Number of producers; each has its own connection
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub producers: u32,
    /// Number of records in a transaction
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(i32).range(1..=100_000))]
    pub records: i32,
    /// Number of partitions; records go to them in turn
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(i32).range(1..))]
    pub over: i32,
    /// Size of a value in bytes
    #[arg(long = "size", default_value_t = 100)]
    pub value_bytes: usize,
}
